//! The `feed` actor: this node's change feed, to which watchers subscribe.
//!
//! Drives [`Feed`]. Changes reach it, and the publisher, through [`ChangeFeed`].

use std::sync::{Arc, atomic::Ordering::SeqCst};

use rustc_hash::FxHashMap;

use crate::{
    group_view::GroupView,
    handles::{change_feed::ChangeFeed, shard_router::ShardRouter},
    messages::feed::{FeedMsg, Resolved},
};
use nomad_core::{
    feed::{Feed, FeedEffect, FeedEvent, FeedGroup, FeedOptions, FeedResponse, MemberLinks},
    home::{HomeEpoch, OwnershipChange, remote_groups::Contact},
    model::object::ObjectId,
    register::{OpId, RegisterOp, RegisterOutcome},
    state_machine::{NoResponse, StateMachine as _},
};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, Reply, Worker,
    driver::{Driver, DriverEvent},
};

#[derive(Clone)]
pub struct FeedArgs {
    pub options: FeedOptions,
    pub feed: ChangeFeed,
    pub view: GroupView,
    pub router: ShardRouter,
}

pub struct FeedActor {
    driver: Driver<Feed>,
    args: FeedArgs,
    /// The polls that wait, at most one per session.
    replies: FxHashMap<OpId, Reply<FeedResponse>>,
    last_op: OpId,
}

type FeedCx<'a> = ActorContext<'a, FeedMsg>;

impl Worker for FeedActor {
    type Msg = FeedMsg;
    type Args = FeedArgs;

    fn start(args: &FeedArgs, cx: &FeedCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, Feed::new(args.options, cx.system.entropy.next_u64()));
        driver.watch_view(cx, args.view.watch());
        let mut actor =
            Self { driver, args: args.clone(), replies: FxHashMap::default(), last_op: 0 };
        actor.step(cx, actor.group_event());
        actor.take_reports(cx);
        Ok(actor)
    }

    fn handle(&mut self, cx: &FeedCx<'_>, message: FeedMsg) -> HandlerResult {
        if self.args.feed.flags.is_broken.swap(false, SeqCst) {
            self.step(cx, FeedEvent::ChangesLost);
        }
        // Before any message, so that a request sees all that was reported before it.
        self.take_reports(cx);
        let event = match message {
            FeedMsg::Reported => return Ok(Outcome::Done("taken")),
            FeedMsg::Request { request, reply } => {
                self.last_op += 1;
                self.replies.insert(self.last_op, reply);
                FeedEvent::Request { op: self.last_op, request }
            }
            FeedMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(Resolved(id, value))) => {
                    FeedEvent::Resolved { id, value }
                }
                Ok(DriverEvent::ViewChanged) => self.group_event(),
                Ok(DriverEvent::Due) => FeedEvent::Tick,
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl FeedActor {
    fn group_event(&self) -> FeedEvent {
        let view = self.args.view.load();
        let members = view.members().map(|it| Contact { node: it.node, peer: it.peer.clone() });
        let unlinked = view.observations.iter().filter(|(_, seen)| !seen.is_linked);
        let unlinked = unlinked.map(|(node, _)| *node).collect();
        FeedEvent::Group(view.group().map(|table| FeedGroup {
            name: table.name.as_str().into(),
            epoch: table.epoch(),
            members: members.collect(),
            links: MemberLinks { unlinked, opened: view.links_opened },
        }))
    }

    fn take_reports(&mut self, cx: &FeedCx<'_>) {
        let reports = std::mem::take(&mut *self.args.feed.flags.reports.lock());
        if !reports.is_empty() {
            self.step_all(cx, reports);
        }
    }

    fn step(&mut self, cx: &FeedCx<'_>, event: FeedEvent) {
        self.step_all(cx, [event]);
    }

    fn step_all(&mut self, cx: &FeedCx<'_>, events: impl IntoIterator<Item = FeedEvent>) {
        let effects: Vec<_> = self.driver.with_machine(cx, |feed, now| {
            events.into_iter().flat_map(|event| feed.step(now, event, &())).collect()
        });
        // Before a subscription is confirmed, so that no later change is skipped.
        self.args.feed.flags.is_recording.store(self.driver.machine().is_recording(), SeqCst);
        for effect in effects {
            match effect {
                FeedEffect::Respond { op, response } => {
                    if let Some(reply) = self.replies.remove(&op) {
                        reply.send(response);
                    }
                }
                FeedEffect::Resolve { id } => self.resolve(cx, id),
            }
        }
    }

    fn resolve(&self, cx: &FeedCx<'_>, id: ObjectId) {
        let (router, from) = (self.args.router.clone(), Arc::clone(cx.me.name()));
        let (request, object) = (cx.system.new_context(), id.clone());
        let round = async move {
            // Unlike a read, the query of an ownership always runs phase 1.
            let query =
                RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
            match router.run_to_outcome(&from, request, &object, query).await {
                RegisterOutcome::Ownership(state) => Ok(state.value),
                _ => Err(NoResponse),
            }
        };
        self.driver.spawn(cx, round, move |value| Resolved(id.clone(), value.ok()));
    }
}
