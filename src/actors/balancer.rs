//! The `balancer` actor: on the root's super-peer, plans the groups' sites and shares.
//!
//! Drives [`Balancer`]. On all other nodes it only checks whether that has become its job.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::BoxFuture;
use tracing::{debug, info};

use crate::{
    group_view::GroupView, handles::network::NetworkHandle, messages::balancer::BalancerMsg,
};
use nomad_core::{
    balance::{
        GroupLoad,
        balancer::{Balancer, BalancerEffect, BalancerEnv, BalancerEvent, BalancerOptions},
    },
    home::GroupName,
};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, RequestContext, Worker,
    driver::{Driver, DriverEvent},
};

/// Asks groups for their loads, with a number of samples. Returns those that have reported.
pub type CollectLoads = Arc<
    dyn Fn(Vec<GroupName>, usize) -> BoxFuture<'static, BTreeMap<GroupName, GroupLoad>>
        + Send
        + Sync,
>;

#[derive(Clone)]
pub struct BalancerArgs {
    pub options: BalancerOptions,
    pub view: GroupView,
    pub network: NetworkHandle,
    pub collect: CollectLoads,
}

pub struct BalancerActor {
    driver: Driver<Balancer>,
    args: BalancerArgs,
}

type BalancerCx<'a> = ActorContext<'a, BalancerMsg>;

impl Worker for BalancerActor {
    type Msg = BalancerMsg;
    type Args = BalancerArgs;

    fn start(args: &BalancerArgs, cx: &BalancerCx<'_>) -> Result<Self, String> {
        let driver = Driver::new(cx, Balancer::new(args.options));
        let mut actor = Self { driver, args: args.clone() };
        actor.step(cx, BalancerEvent::Tick);
        Ok(actor)
    }

    fn handle(
        &mut self,
        cx: &BalancerCx<'_>,
        BalancerMsg::Driver(message): BalancerMsg,
    ) -> HandlerResult {
        let event = match self.driver.accept(cx, message) {
            Err(outcome) => return Ok(outcome),
            Ok(DriverEvent::Completed(event)) => event,
            Ok(DriverEvent::ViewChanged | DriverEvent::Due) => BalancerEvent::Tick,
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl BalancerActor {
    fn step(&mut self, cx: &BalancerCx<'_>, event: BalancerEvent) {
        let view = self.args.view.load();
        let led_group =
            view.group().filter(|_| view.state.leads()).map(|it| it.name.as_str().into());
        let env = BalancerEnv { network: self.args.network.status(), led_group };
        for effect in self.driver.step(cx, event, &env) {
            self.execute(cx, effect);
        }
    }

    fn execute(&self, cx: &BalancerCx<'_>, effect: BalancerEffect) {
        match effect {
            BalancerEffect::Collect { groups, samples } => {
                let loads = (self.args.collect)(groups, samples);
                self.driver.spawn(cx, async move { Ok(loads.await) }, |loads| {
                    BalancerEvent::Collected(loads.unwrap_or_default())
                });
            }
            BalancerEffect::Plan(input) => {
                let event = |plan: Result<_, _>| BalancerEvent::Planned(plan.unwrap_or_default());
                self.driver.spawn_blocking(cx, move || Ok(input.plan()), event);
            }
            BalancerEffect::Commit(command) => {
                let network = self.args.network.clone();
                let commit = async move {
                    match network.commit(RequestContext::default(), command).await {
                        Ok(table) => info!(
                            version = table.version().number,
                            "the groups have new sites and shares; `nomad balance` shows them"
                        ),
                        Err(error) => debug!(%error, "a plan was not committed"),
                    }
                    Ok(())
                };
                self.driver.spawn(cx, commit, |_| BalancerEvent::Committed);
            }
        }
    }
}
