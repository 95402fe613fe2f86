//! The `feed` actor: this node's change feed, to which watchers subscribe.
//!
//! Drives [`Feed`]. Changes reach it, and the publisher, through [`ChangeFeed`].

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use rustc_hash::FxHashMap;

use crate::{
    publisher::PublisherHandle,
    replica_writer::ShardRouter,
    rpc::{
        group_client::LINK,
        group_server::GroupService,
        handler::{self, PeerMessage},
    },
    shared::group_view::GroupView,
};
use nomad_core::{
    feed::{
        Feed, FeedEffect, FeedEvent, FeedGroup, FeedOptions, FeedRequest, FeedResponse,
        REQUEST_SCOPES_MAX,
    },
    home::{GroupName, HomeEpoch, OwnershipChange, remote_groups::Contact},
    live::LiveMove,
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
    register::{OpId, RegisterChange, RegisterOp, RegisterOutcome, Value},
    state_machine::NoResponse,
};
use nomad_ports::{PeerTransport, peer_transport::Service};
use nomad_runtime::{
    ActorContext, Address, HandlerResult, Outcome, Reply, RequestContext, Traceable, Worker,
    actor_message,
    driver::{Driver, DriverEvent, DriverMessage},
};

/// The timeout of a request to a feed, which includes the time that a poll waits.
pub const FEED_TIMEOUT: Duration = Duration::from_secs(3);
/// The mailbox length at which changes are dropped, and subscribers resynchronise.
const MAILBOX_LEN_MAX: u64 = 100_000;

#[derive(Debug)]
pub enum FeedMsg {
    /// Tell: a round of this node has ended.
    Changed(Box<RegisterChange>),
    /// Tell: this node has taken live moves.
    Moved(Vec<LiveMove>),
    /// Ask: a subscriber's request.
    Request { request: FeedRequest, reply: Reply<FeedResponse> },
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<Resolved>),
}

/// The end of a round that resolves an object, with the chosen value if it succeeded.
#[derive(Debug)]
pub struct Resolved(ObjectId, Option<Value>);

impl Traceable for Resolved {
    fn kind(&self) -> &'static str {
        "Resolved"
    }

    fn object(&self) -> Option<&ObjectId> {
        Some(&self.0)
    }
}

impl Traceable for FeedMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Changed(_) => "Changed",
            Self::Moved(_) => "Moved",
            Self::Request { request, .. } => request.into(),
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Changed(change) => Some(&change.id),
            Self::Driver(driver_message) => driver_message.object(),
            Self::Moved(_) | Self::Request { .. } => None,
        }
    }
}

actor_message!(FeedMsg, completion: Resolved, asks: Request);

impl PeerMessage for FeedMsg {
    type Request = FeedRequest;
    type Response = FeedResponse;
    const SERVICE: Service = Service::Feed;
    const BODY_BYTES_MAX: usize = REQUEST_SCOPES_MAX * (ObjectId::BYTES_MAX + 128);
    const TIMEOUT: Duration = FEED_TIMEOUT;

    fn from_request(_: NodeId, request: FeedRequest, reply: Reply<FeedResponse>) -> Self {
        Self::Request { request, reply }
    }
}

/// The one way in which changes are reported. Cheap to clone.
#[derive(Clone)]
pub struct ChangeFeed {
    pub publisher: PublisherHandle,
    actor: Address<FeedMsg>,
    flags: Arc<FeedFlags>,
}

#[derive(Default)]
struct FeedFlags {
    /// Whether the feed has subscribers. If not, a change costs only this check.
    is_recording: AtomicBool,
    /// Whether the feed has missed something, and must start a new incarnation.
    is_broken: AtomicBool,
}

impl ChangeFeed {
    /// Creates the handle of the actor that is to run at `actor`.
    pub fn new(actor: Address<FeedMsg>, publisher: PublisherHandle) -> Self {
        Self { publisher, actor, flags: Arc::default() }
    }

    pub fn address(&self) -> &Address<FeedMsg> {
        &self.actor
    }

    /// Reports the end of a round to the publisher and the subscribers.
    pub fn report(&self, from: &Arc<str>, change: Box<RegisterChange>) {
        self.publisher.round_ended(from, &change);
        if change.chosen.is_none() || self.flags.is_recording.load(SeqCst) {
            self.tell(from, FeedMsg::Changed(change));
        }
    }

    /// Reports live moves to the subscribers.
    pub fn report_moves(&self, from: &Arc<str>, moves: Vec<LiveMove>) {
        if self.flags.is_recording.load(SeqCst) {
            self.tell(from, FeedMsg::Moved(moves));
        }
    }

    /// Makes the subscribers resynchronise, at their next poll at the latest.
    pub fn report_loss(&self) {
        self.flags.is_broken.store(true, SeqCst);
    }

    fn tell(&self, from: &Arc<str>, message: FeedMsg) {
        if self.actor.mailbox_len() >= MAILBOX_LEN_MAX {
            return self.report_loss();
        }
        // An actor that is down starts a new incarnation anyway.
        self.actor.tell(from, RequestContext::default(), message);
    }

    /// Sends a request to this node's feed.
    pub async fn ask(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        request: FeedRequest,
    ) -> Result<FeedResponse, String> {
        let asked = self.actor.ask(from, cx, |reply| FeedMsg::Request { request, reply });
        asked.await.map_err(|error| error.to_string())
    }
}

/// Sends a request to the feed of another member.
pub fn ask_member(
    transport: &Arc<dyn PeerTransport>,
    to: NodeId,
    trace: TraceContext,
    request: &FeedRequest,
) -> BoxFuture<'static, Result<FeedResponse, String>> {
    handler::ask::<FeedMsg>(transport, to, trace, request, FEED_TIMEOUT)
}

/// Serves the subscribers in other groups.
impl GroupService for ChangeFeed {
    type Request = FeedRequest;
    type Response = FeedResponse;

    async fn serve(
        &self,
        _: GroupName,
        cx: RequestContext,
        request: FeedRequest,
    ) -> Result<FeedResponse, String> {
        self.ask(&LINK, cx, request).await
    }
}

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
