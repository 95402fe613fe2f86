//! Membership: the shell around `machine::membership`, which decides everything. Turns messages into events and effects into
//! sends, timers and a published view.
//!
//! Every effect that wants an answer gets exactly one, also when the actor that was to give it is killed: see
//! [`CompletionGuard`](nomad_runtime::driver::CompletionGuard).

mod effects;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use strum::IntoStaticStr;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{
    group_table::GroupTableMsg,
    losses::LostGroupStore,
    replica_writer::{FormerGroups, RescanProgress},
    rpc::handler::{PeerMessage, RpcHandler},
    settler::GroupExtent,
    shared::group_view::GroupView,
};
use nomad_core::{
    group::{
        SettingChange,
        advert::GroupAdvert,
        clock_skew::ClockStatus,
        control::{
            ControlError, ControlRequest,
            decide::{ControlDecision, decide, decide_setting},
        },
        log_state::LogState,
        view::{LivenessObservation, View},
    },
    home::lost_groups::LostGroups,
    membership::{
        AdminCommand, Membership, MembershipConfig, MembershipEvent, MembershipHardState,
        MembershipRequest, MembershipResponse, RequestId,
    },
    model::{node_id::NodeId, time::MonotonicUs},
    position::{PositionUpdate, Surroundings},
    world::World,
};
use nomad_ports::{
    MembershipStore, Overlay, PeerTransport,
    peer_transport::{LinkEvent, Service},
};
use nomad_runtime::{
    ActorContext, ActorMessage, Address, HandlerResult, Outcome, Reply, Traceable, Worker,
    driver::{DrivenMessage, Driver, DriverEvent, DriverMessage},
};

/// The longest that a question waits for the core's answer: as long as its sender does.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for an order that is passed on, which the super-peer may have to ask others about.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The most questions that wait for an answer of the core.
const IN_FLIGHT_MAX: usize = 1_024;

// ---- messages ----

/// Takes whether a change was made; `false` = there was nothing to do.
pub type ControlReply = Reply<Result<bool, ControlError>>;

/// What membership can be asked and told.
#[derive(Debug, IntoStaticStr)]
pub enum MembershipMsg {
    /// Ask: what a client or an older node wants of the group.
    Control {
        /// What it wants.
        request: ControlRequest,
        /// Takes what became of it: `true` = done, `false` = there was nothing to do.
        reply: ControlReply,
    },
    /// Ask: change a setting, of this node or of its group.
    Set {
        /// The change.
        change: SettingChange,
        /// Takes whether it was done.
        reply: ControlReply,
    },
    /// Ask: another node's question.
    PeerRequest {
        /// The node; it has proved that.
        from: NodeId,
        /// Its question.
        request: MembershipRequest,
        /// Takes the answer.
        reply: Reply<MembershipResponse>,
    },
    /// Tell: a link stands, or stands no more.
    Link(LinkEvent),
    /// Tell: the log has changed.
    LogChanged(LogState),
    /// Tell: other groups are known than before.
    AdvertsChanged,
    /// Tell: these groups were declared lost.
    LostGroupsChanged(Arc<LostGroups>),
    /// Tell: of this group the holders know all that this node has to tell them, since this epoch began.
    Published(Option<(String, u64)>),
    /// Where the objects stand that this node keeps.
    ExtentReported(GroupExtent),
    /// Tell: what its own work has brought.
    Driver(DriverMessage<MembershipEvent>),
    /// Tell: the durable state cannot be kept.
    PersistFailed {
        /// Why.
        reason: String,
    },
    /// Tell: what this node keeps of its group is too old to go on from.
    LeftBehind,
    /// Tell: a decision of `position_updater`.
    Position(PositionUpdate),
    /// Tell: the process stops.
    Stop,
}

impl Traceable for MembershipMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Control { request, .. } => request.kind(),
            Self::PeerRequest { request: req, .. } => req.kind(),
            Self::Link(LinkEvent::Up(_)) => "LinkUp",
            Self::Link(LinkEvent::Down { .. }) => "LinkDown",
            Self::Link(LinkEvent::Clock) => "ClockChanged",
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Control { request, .. } => format!("{request:?}"),
            Self::Set { change, .. } => format!("{change:?}"),
            Self::PeerRequest { from, request: req, .. } => format!("{from}: {req:?}"),
            Self::Position(update) => format!("{update:?}"),
            Self::Link(event) => format!("{event:?}"),
            Self::Driver(driver_message) => driver_message.detail(),
            Self::PersistFailed { reason } => reason.clone(),
            Self::LogChanged(log) => format!("term {}, applied {}", log.term, log.applied),
            Self::Published(what) => format!("{what:?}"),
            Self::ExtentReported(of) => format!("{:?}", of.as_ref().map(|(group, _)| group)),
            Self::LostGroupsChanged(groups) => format!("{} groups", groups.len()),
            Self::AdvertsChanged | Self::LeftBehind | Self::Stop => self.kind().to_owned(),
        }
    }
}

impl ActorMessage for MembershipMsg {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Control { reply, .. } | Self::Set { reply, .. } => reply.is_closed(),
            Self::PeerRequest { reply, .. } => reply.is_closed(),
            _ => false,
        }
    }
}

impl DrivenMessage for MembershipMsg {
    type Completion = MembershipEvent;

    fn from_driver(driver_message: DriverMessage<MembershipEvent>) -> Self {
        Self::Driver(driver_message)
    }
}

impl PeerMessage for MembershipMsg {
    type Request = MembershipRequest;
    type Response = MembershipResponse;
    const SERVICE: Service = Service::Membership;
    const VERSION: u8 = 6;
    /// As much as a link carries.
    const BODY_BYTES_MAX: usize = usize::MAX;

    fn timeout(request: &MembershipRequest) -> Duration {
        match request {
            MembershipRequest::Admin { .. } => ADMIN_TIMEOUT,
            _ => RESPONSE_TIMEOUT,
        }
    }

    fn from_request(
        from: NodeId,
        request: MembershipRequest,
        reply: Reply<MembershipResponse>,
    ) -> Self {
        Self::PeerRequest { from, request, reply }
    }
}

/// Where other nodes' questions about membership come in.
pub type MembershipRpcHandler = RpcHandler<MembershipMsg>;

// ---- arguments ----

/// What the actor is started with.
#[derive(Clone)]
pub struct MembershipArgs {
    /// The core's configuration.
    pub config: MembershipConfig,
    /// The view that it publishes; what it says of the node itself is what it starts from, also after a failure.
    pub view: GroupView,
    /// What the node has kept of its membership.
    pub store: Arc<dyn MembershipStore>,
    /// The log.
    pub log: watch::Receiver<LogState>,
    /// Who writes to the log.
    pub group_table: Address<GroupTableMsg>,
    /// The way to other nodes.
    pub transport: Arc<dyn PeerTransport>,
    /// The network.
    pub overlay: Arc<dyn Overlay>,
    /// Says which rescans of the node's objects are done.
    pub rescans: Arc<RescanProgress>,
    /// Is told which groups are no more.
    pub former_groups: Arc<FormerGroups>,
    /// Of which group the holders know all that this node has to tell them, and since the beginning of which epoch.
    pub published: watch::Receiver<Option<(String, u64)>>,
    /// Where the objects stand that this node keeps.
    pub extent_watch: watch::Receiver<GroupExtent>,
    /// Which groups were declared lost, or have ended.
    pub lost_groups: Arc<LostGroupStore>,
    /// The input of `position_updater`, which this actor publishes.
    pub surroundings: watch::Sender<Option<Surroundings>>,
}

// ---- state ----

/// A client that waits for what it ordered.
struct PendingAdmin {
    /// The address or the node that the order is about.
    subject: String,
    reply: ControlReply,
}

/// The actor.
pub struct MembershipActor {
    driver: Driver<Membership>,
    args: MembershipArgs,
    log: LogState,
    persister: effects::Persister,
    /// Clients that wait for what they ordered.
    pending_admin: BTreeMap<RequestId, PendingAdmin>,
    /// Nodes that wait for an answer.
    pending_requests: BTreeMap<RequestId, Reply<MembershipResponse>>,
    next_request_id: u64,
    /// Waits for the end of the running rescan.
    rescan: Option<AbortOnDropHandle<()>>,
}

// ---- handler ----

/// What a step of this actor has at hand.
type MembershipCx<'a> = ActorContext<'a, MembershipMsg>;

impl Worker for MembershipActor {
    type Msg = MembershipMsg;
    type Args = MembershipArgs;

    fn start(args: &MembershipArgs, cx: &MembershipCx<'_>) -> Result<Self, String> {
        let hard_state: MembershipHardState =
            args.store.load().map_err(|error| error.to_string())?.unwrap_or_default();
        let (this, permanent) = {
            let view = args.view.load();
            (view.this.clone(), view.permanent)
        };
        let seed = cx.system.entropy.next_u64();
        let machine = Membership::new(args.config.clone(), this, permanent, hard_state, seed);
        let mut watched = args.log.clone();
        let log = watched.borrow_and_update().clone();
        let mut driver = Driver::new(cx, machine);
        driver.watch(cx, watched, MembershipMsg::LogChanged);
        driver.watch(cx, args.overlay.advert_changes(), |_| MembershipMsg::AdvertsChanged);
        let mut published = args.published.clone();
        cx.tell(cx.me, MembershipMsg::Published(published.borrow_and_update().clone()));
        driver.watch(cx, published, MembershipMsg::Published);
        let mut extent_watch = args.extent_watch.clone();
        cx.tell(cx.me, MembershipMsg::ExtentReported(extent_watch.borrow_and_update().clone()));
        driver.watch(cx, extent_watch, MembershipMsg::ExtentReported);
        let mut lost = args.lost_groups.watch();
        let known_lost = Arc::clone(&lost.borrow_and_update());
        driver.watch(cx, lost, MembershipMsg::LostGroupsChanged);
        let persister = effects::Persister::start(Arc::clone(&args.store), cx);
        let mut actor = Self {
            driver,
            args: args.clone(),
            log: log.clone(),
            persister,
            pending_admin: BTreeMap::new(),
            pending_requests: BTreeMap::new(),
            next_request_id: 0,
            rescan: None,
        };
        actor.step(cx, MembershipEvent::Lost(known_lost));
        let migration = args.view.load().settings.migration;
        actor.step(cx, MembershipEvent::MigrationSet(migration));
        actor.step(cx, MembershipEvent::AdvertsReceived(actor.known_adverts()));
        actor.step(cx, MembershipEvent::Started { log });
        // Links outlive this actor, and what stands is not told again.
        let links_up =
            args.transport.link_stats().into_iter().filter(|link| link.up_since.is_some());
        for link in links_up {
            actor.step(cx, MembershipEvent::LinkUp(link.node));
        }
        Ok(actor)
    }

    fn handle(&mut self, cx: &MembershipCx<'_>, message: MembershipMsg) -> HandlerResult {
        let event = match message {
            MembershipMsg::Control { request: request_id, reply } => {
                return Ok(self.on_control(cx, request_id, reply));
            }
            MembershipMsg::Set { change, reply } => {
                let decision = decide_setting(change, &self.args.view.load());
                return Ok(self.on_decision(cx, decision, reply));
            }
            MembershipMsg::PeerRequest { from, request, reply } => {
                let Some(request_id) = self.next_id_if_capacity() else {
                    reply.send(MembershipResponse::Later { after_ms: 1_000 });
                    return Ok(Outcome::Refused("too many questions wait"));
                };
                self.pending_requests.insert(request_id, reply);
                MembershipEvent::Request { from, request_id, request }
            }
            MembershipMsg::Link(LinkEvent::Up(node)) => MembershipEvent::LinkUp(node),
            MembershipMsg::Link(LinkEvent::Down { node, .. }) => MembershipEvent::LinkDown(node),
            // It stands in the view.
            MembershipMsg::Link(LinkEvent::Clock) => MembershipEvent::Tick,
            MembershipMsg::LogChanged(log) => {
                self.log = log.clone();
                MembershipEvent::LogChanged(log)
            }
            MembershipMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(event)) => {
                    self.sync_log_state(cx);
                    event
                }
                Ok(DriverEvent::Due | DriverEvent::ViewChanged) => MembershipEvent::Tick,
            },
            MembershipMsg::AdvertsChanged => MembershipEvent::AdvertsReceived(self.known_adverts()),
            MembershipMsg::LostGroupsChanged(groups) => MembershipEvent::Lost(groups),
            MembershipMsg::Published(None) | MembershipMsg::ExtentReported(None) => {
                return Ok(Outcome::Done("nothing to be told"));
            }
            MembershipMsg::ExtentReported(Some((group, extent))) => {
                MembershipEvent::ExtentReported { group: group.as_ref().to_owned(), extent }
            }
            MembershipMsg::Published(Some((group, epoch))) => {
                MembershipEvent::PublishedSince { group, epoch }
            }
            MembershipMsg::PersistFailed { reason } => return Err(reason),
            MembershipMsg::Position(update) => MembershipEvent::Position(update),
            MembershipMsg::LeftBehind => MembershipEvent::LeftBehind,
            MembershipMsg::Stop => MembershipEvent::Stopping,
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl MembershipActor {
    /// Takes in what the log says by now, which the result of a task may rest on.
    fn sync_log_state(&mut self, cx: &MembershipCx<'_>) {
        let log = self.args.log.borrow().clone();
        if log != self.log {
            self.log = log.clone();
            self.step(cx, MembershipEvent::LogChanged(log));
        }
    }

    /// Returns the groups that this node has heard of.
    fn known_adverts(&self) -> Vec<GroupAdvert> {
        self.args.overlay.known(self.args.view.load().this.position)
    }

    fn on_control(
        &mut self,
        cx: &MembershipCx<'_>,
        request: ControlRequest,
        reply: ControlReply,
    ) -> Outcome {
        let decision = decide(&request, &self.args.view.load(), &self.known_adverts());
        self.on_decision(cx, decision, reply)
    }

    fn on_decision(
        &mut self,
        cx: &MembershipCx<'_>,
        decision: Result<ControlDecision, ControlError>,
        reply: ControlReply,
    ) -> Outcome {
        let command = match decision {
            Err(error) => return reply.end(Err(error), Outcome::Refused("not granted")),
            Ok(ControlDecision::Respond(response)) => {
                return reply.end(Ok(response), Outcome::Done("answered at once"));
            }
            Ok(ControlDecision::Settings(settings)) => {
                self.update_view(|view| view.settings = settings);
                self.step(cx, MembershipEvent::MigrationSet(settings.migration));
                return reply.end(Ok(true), Outcome::Done("changed"));
            }
            Ok(ControlDecision::Admin(command)) => command,
        };
        self.submit_admin(cx, command, reply)
    }

    fn submit_admin(
        &mut self,
        cx: &MembershipCx<'_>,
        command: AdminCommand,
        reply: ControlReply,
    ) -> Outcome {
        let Some(request_id) = self.next_id_if_capacity() else {
            let busy = ControlError::Busy { what: "much else".to_owned() };
            return reply.end(Err(busy), Outcome::Refused("too many orders wait"));
        };
        let subject = match &command {
            AdminCommand::AddPeer { address } => address.clone(),
            AdminCommand::Migrate { node, .. }
            | AdminCommand::RemovePeer(node)
            | AdminCommand::PeerLeaves(node)
            | AdminCommand::Probe(node)
            | AdminCommand::SetPosition { node, .. } => node.to_string(),
            AdminCommand::Leave | AdminCommand::SuperPeerLeave | AdminCommand::Write(_) => {
                String::new()
            }
        };
        self.pending_admin.insert(request_id, PendingAdmin { subject, reply });
        self.step(cx, MembershipEvent::Admin { request_id, command });
        Outcome::Done("stepped")
    }

    /// Draws the number of a question, unless too many wait already.
    fn next_id_if_capacity(&mut self) -> Option<RequestId> {
        self.pending_admin.retain(|_, command| !command.reply.is_closed());
        self.pending_requests.retain(|_, reply| !reply.is_closed());
        if self.pending_admin.len() + self.pending_requests.len() >= IN_FLIGHT_MAX {
            return None;
        }
        self.next_request_id += 1;
        Some(RequestId(self.next_request_id))
    }

    fn step(&mut self, cx: &MembershipCx<'_>, event: MembershipEvent) {
        let effects = self.driver.step(cx, event, &());
        self.publish_view(cx);
        let surroundings = self.driver.machine().surroundings();
        if *self.args.surroundings.borrow() != surroundings {
            self.args.surroundings.send_replace(surroundings);
        }
        for effect in effects {
            self.execute(cx, effect);
        }
    }

    /// Changes what the node says of itself, which outlives this actor in the view.
    fn update_view(&self, change: impl FnOnce(&mut View)) {
        let mut view = View::clone(&self.args.view.load());
        change(&mut view);
        self.args.view.publish(view);
    }

    /// Returns the world that its group is in; without a group, the one of this node's configuration.
    fn world(&self) -> World {
        let has_group = self.driver.machine().hard_state().group.is_some();
        let table = self.log.table.as_ref().filter(|_| has_group);
        table.and_then(|table| table.world).unwrap_or(self.args.config.world)
    }

    fn publish_view(&self, cx: &MembershipCx<'_>) {
        let (now, wall) = (cx.system.clock.monotonic(), cx.system.clock.wall());
        let at = |received_at: MonotonicUs| {
            nomad_core::model::time::UnixMs(wall.0.saturating_sub(now.since(received_at) / 1_000))
        };
        let machine = self.driver.machine();
        let seen = machine.observations();
        let observations = seen.iter().map(|(node, seen)| {
            let last_seen = seen.last_seen.map(at);
            (*node, LivenessObservation { liveness: seen.liveness, last_seen })
        });
        let old = self.args.view.load();
        let has_group = machine.hard_state().group.is_some();
        let view = View {
            this: machine.this().clone(),
            permanent: old.permanent,
            state: machine.state(),
            waits_for: machine.waits_for(),
            refused: machine.refused().cloned(),
            away: machine.away().cloned(),
            table: self.log.table.clone().filter(|_| has_group),
            super_peer: self.log.leader.filter(|_| has_group),
            term: self.log.term,
            voters: self.log.stable_voters.clone(),
            observations: observations.collect(),
            has_majority: machine.has_majority(),
            has_wrong_clock: cx.system.clock.status() == ClockStatus::Skewed,
            has_voters: machine.has_voters(),
            lease: machine.lease(),
            world: self.world(),
            settings: old.settings,
        };
        if **old != view {
            drop(old);
            self.args.view.publish(view);
        }
    }
}
