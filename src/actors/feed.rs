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
    feed::{Feed, FeedEffect, FeedEvent, FeedGroup, FeedOptions, FeedResponse},
    home::{HomeEpoch, OwnershipChange, remote_groups::Contact},
    model::object::ObjectId,
    register::{OpId, RegisterOp, RegisterOutcome},
    state_machine::NoResponse,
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
        Ok(actor)
    }

    fn handle(&mut self, cx: &FeedCx<'_>, message: FeedMsg) -> HandlerResult {
        if self.args.feed.flags.is_broken.swap(false, SeqCst) {
            self.step(cx, FeedEvent::ChangesLost);
        }
        let event = match message {
            FeedMsg::Changed(change) => FeedEvent::Changed(change),
            FeedMsg::Moved(moves) => FeedEvent::Moved(moves),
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
        FeedEvent::Group(view.group().map(|table| FeedGroup {
            name: table.name.as_str().into(),
            epoch: table.epoch(),
            members: members.collect(),
        }))
    }

    fn step(&mut self, cx: &FeedCx<'_>, event: FeedEvent) {
        let effects = self.driver.step(cx, event, &());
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
