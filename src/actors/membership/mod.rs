//! The `membership` actor: group discovery, joining and leaving, failure detection, and the
//! super-peer's changes to the members.
//!
//! Drives [`Membership`], translating messages into its events and its effects into requests,
//! timers and the published view. An effect that expects a result gets exactly one, even if the
//! actor that was to deliver it is killed: see
//! [`CompletionGuard`](nomad_runtime::driver::CompletionGuard).

mod effects;

use std::{collections::BTreeMap, sync::Arc};

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    group_view::GroupView,
    handles::{
        boot_registry::SharedBootRegistry, network::TableStore, rescan_progress::RescanProgress,
        shared_state::HardStateCell,
    },
    messages::{
        group_table::GroupTableMsg,
        membership::{ControlReply, GroupExtent, MembershipMsg},
    },
    peer_links::PeerLinks,
};
use nomad_core::{
    group::{
        advert::GroupAdvert,
        control::{ControlError, ControlRequest},
        log_state::LogState,
        view::{LivenessObservation, View},
    },
    membership::{
        AdminCommand, Membership, MembershipConfig, MembershipEvent, MembershipHardState,
        MembershipRequest, MembershipResponse, RequestId,
        decide::{ControlDecision, decide, decide_setting},
    },
    model::{hlc::ClockStatus, node_id::NodeId, time::MonotonicUs, wire::CommonVersion},
    position::Surroundings,
    world::World,
};
use nomad_ports::{MembershipStore, Overlay, PeerTransport, peer_transport::LinkEvent};
use nomad_runtime::{
    ActorContext, Address, HandlerResult, Outcome, Reply, Worker,
    driver::{Driver, DriverEvent},
};

/// Maximum pending requests and admin commands, in total.
const IN_FLIGHT_MAX: usize = 1_024;

#[derive(Clone)]
pub struct MembershipArgs {
    pub config: MembershipConfig,
    /// The view that this actor publishes. Each generation starts from the view's data about this
    /// node.
    pub view: GroupView,
    /// Persists the hard state.
    pub store: Arc<dyn MembershipStore>,
    /// State of the Raft log.
    pub log: watch::Receiver<LogState>,
    /// Runs operations on the Raft log.
    pub group_table: Address<GroupTableMsg>,
    pub boots: Arc<SharedBootRegistry>,
    pub transport: Arc<dyn PeerTransport>,
    pub peer_links: Arc<PeerLinks>,
    pub overlay: Arc<dyn Overlay>,
    /// Reports finished rescans.
    pub rescans: Arc<RescanProgress>,
    /// Gets each hard state, for the replica writers.
    pub hard_state: Arc<HardStateCell>,
    /// The group and epoch since which this node has published everything to the holders.
    pub published: watch::Receiver<Option<(String, u64)>>,
    /// The extent of this node's objects.
    pub extent_watch: watch::Receiver<GroupExtent>,
    /// This node's copy of the network table.
    pub tables: Arc<TableStore>,
    /// The input of `position_updater`, which this actor publishes.
    pub surroundings: watch::Sender<Option<Surroundings>>,
}

/// A client that waits for the result of an admin command.
struct PendingAdmin {
    /// The address or node that the command refers to.
    subject: String,
    reply: ControlReply,
}

pub struct MembershipActor {
    driver: Driver<Membership>,
    args: MembershipArgs,
    log: LogState,
    persister: effects::Persister,
    pending_admin: BTreeMap<RequestId, PendingAdmin>,
    pending_requests: BTreeMap<RequestId, Reply<MembershipResponse>>,
    next_request_id: u64,
    /// The task that waits for the current rescan.
    rescan: Option<AbortOnDropHandle<()>>,
    is_stopping: bool,
}

type MembershipCx<'a> = ActorContext<'a, MembershipMsg>;

impl Worker for MembershipActor {
    type Msg = MembershipMsg;
    type Args = MembershipArgs;

    fn start(args: &MembershipArgs, cx: &MembershipCx<'_>) -> Result<Self, String> {
        let hard_state: MembershipHardState =
            args.store.load().map_err(|error| error.to_string())?.unwrap_or_default();
        args.hard_state.set(hard_state.clone());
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
        let mut network = args.tables.watch();
        let table = network.borrow_and_update().table.clone();
        driver.watch(cx, network, MembershipMsg::NetworkChanged);
        let persister = effects::Persister::start(Arc::clone(&args.store), cx);
        let mut actor = Self {
            driver,
            args: args.clone(),
            log: log.clone(),
            persister,
            is_stopping: false,
            pending_admin: BTreeMap::new(),
            pending_requests: BTreeMap::new(),
            next_request_id: 0,
            rescan: None,
        };
        // These publish no view: a machine that has not started has the role of one that has stopped.
        for event in [
            MembershipEvent::NetworkChanged(table),
            MembershipEvent::MigrationSet(args.view.load().settings.migration),
            MembershipEvent::AdvertsReceived(actor.known_adverts()),
        ] {
            for effect in actor.driver.step(cx, event, &()) {
                actor.execute(cx, effect);
            }
        }
        actor.step(cx, MembershipEvent::Started { log });
        // Links outlive this actor, and those that are already up are not reported again.
        let links_up =
            args.transport.link_stats().into_iter().filter(|link| link.up_since.is_some());
        for link in links_up {
            actor.sync_wire_version(cx, link.node);
            actor.step(cx, MembershipEvent::LinkUp(link.node));
        }
        Ok(actor)
    }

    fn handle(&mut self, cx: &MembershipCx<'_>, message: MembershipMsg) -> HandlerResult {
        let event = match message {
            MembershipMsg::Control { request, reply } => {
                return Ok(self.on_control(cx, request, reply));
            }
            MembershipMsg::Set { change, reply } => {
                let decision = decide_setting(change, &self.args.view.load());
                return Ok(self.on_decision(cx, decision, reply));
            }
            MembershipMsg::PeerRequest { from, request, reply } => {
                let Some(request_id) = self.next_id_if_capacity() else {
                    reply.send(MembershipResponse::Later { after_ms: 1_000 });
                    return Ok(Outcome::Refused("too many pending requests"));
                };
                self.pending_requests.insert(request_id, reply);
                if matches!(
                    request,
                    MembershipRequest::Join { .. } | MembershipRequest::Confirm { .. }
                ) {
                    // The request may have overtaken the event of its link.
                    self.sync_wire_version(cx, from);
                }
                MembershipEvent::Request { from, request_id, request }
            }
            MembershipMsg::Link(LinkEvent::Up(node)) => {
                self.sync_wire_version(cx, node);
                MembershipEvent::LinkUp(node)
            }
            MembershipMsg::Link(LinkEvent::Down { node, .. }) => MembershipEvent::LinkDown(node),
            // The step publishes the new clock status in the view.
            MembershipMsg::Link(LinkEvent::Clock) => MembershipEvent::Tick,
            // The message's state is only for the trace: `sync_log_state` may have read a later one.
            MembershipMsg::LogChanged(_) => {
                self.log = self.args.log.borrow().clone();
                MembershipEvent::LogChanged(self.log.clone())
            }
            MembershipMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(event)) => {
                    self.sync_log_state(cx);
                    event
                }
                Ok(DriverEvent::Due | DriverEvent::ViewChanged) => {
                    self.sync_members_during_upgrade(cx);
                    MembershipEvent::Tick
                }
            },
            MembershipMsg::AdvertsChanged => MembershipEvent::AdvertsReceived(self.known_adverts()),
            MembershipMsg::NetworkChanged(status) => {
                MembershipEvent::NetworkChanged(status.table.clone())
            }
            MembershipMsg::TableFloorWanted { group, floor } => {
                MembershipEvent::TableFloorWanted { group, floor }
            }
            MembershipMsg::Released { group } => MembershipEvent::Released { group },
            MembershipMsg::Published(None) | MembershipMsg::ExtentReported(None) => {
                return Ok(Outcome::Done("nothing to report"));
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
            MembershipMsg::Stop => {
                self.is_stopping = true;
                MembershipEvent::Stopping
            }
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl MembershipActor {
    /// Applies the log's current state, on which a task's result may depend.
    fn sync_log_state(&mut self, cx: &MembershipCx<'_>) {
        let log = self.args.log.borrow().clone();
        if log != self.log {
            self.log = log.clone();
            self.step(cx, MembershipEvent::LogChanged(log));
        }
    }

    fn sync_wire_version(&mut self, cx: &MembershipCx<'_>, node: NodeId) {
        let known = self.driver.machine().negotiated(node);
        if let Some(version) =
            self.args.transport.wire_version(node).filter(|it| Some(*it) != known)
        {
            self.step(cx, MembershipEvent::Negotiated(node, version));
        }
    }

    /// The link of a restarted member may replace its old one, which causes no event.
    fn sync_members_during_upgrade(&mut self, cx: &MembershipCx<'_>) {
        if let Some(table) =
            self.log.table.clone().filter(|it| it.wire_version() < CommonVersion::NEWEST)
        {
            table.entries.keys().for_each(|node| self.sync_wire_version(cx, *node));
        }
    }

    /// Refuses links of older releases once both tables record a newer one (network rule 14). A
    /// standalone group refuses none, since it may yet meet a network that is being upgraded.
    fn require_wire_version(&self) {
        let network = self.args.tables.status().table.as_ref().map(|it| it.header.wire_version);
        let group = self.log.table.as_ref().map(|table| table.wire_version());
        self.args.transport.require_wire_version(group.min(network).unwrap_or_default());
    }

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
            Err(error) => return reply.end(Err(error), Outcome::Refused("rejected")),
            Ok(ControlDecision::Respond(response)) => {
                return reply.end(Ok(response), Outcome::Done("responded immediately"));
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
            let busy = ControlError::Busy { what: "too much other work".to_owned() };
            return reply.end(Err(busy), Outcome::Refused("too many pending admin commands"));
        };
        let subject = match &command {
            AdminCommand::AddPeer { address } => address.clone(),
            AdminCommand::Migrate { node, .. }
            | AdminCommand::RemovePeer(node)
            | AdminCommand::PeerLeaves(node)
            | AdminCommand::Probe(node)
            | AdminCommand::SetPosition { node, .. } => node.to_string(),
            AdminCommand::Leave
            | AdminCommand::SuperPeerLeave
            | AdminCommand::Write(_)
            | AdminCommand::Init
            | AdminCommand::ConfirmRestart
            | AdminCommand::Recover(_) => String::new(),
        };
        self.pending_admin.insert(request_id, PendingAdmin { subject, reply });
        self.step(cx, MembershipEvent::Admin { request_id, command });
        Outcome::Done("stepped")
    }

    /// Allocates a request id, unless too many requests are pending.
    fn next_id_if_capacity(&mut self) -> Option<RequestId> {
        self.pending_admin.retain(|_, pending| !pending.reply.is_closed());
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
        self.require_wire_version();
        let surroundings = self.driver.machine().surroundings();
        if *self.args.surroundings.borrow() != surroundings {
            self.args.surroundings.send_replace(surroundings);
        }
        for effect in effects {
            self.execute(cx, effect);
        }
    }

    /// Updates this node's own data in the view, where it survives a restart of the actor.
    fn update_view(&self, change: impl FnOnce(&mut View)) {
        let mut view = View::clone(&self.args.view.load());
        change(&mut view);
        self.args.view.publish(view);
    }

    /// Returns the group's world, or the configured one if the node has no group.
    fn world(&self) -> World {
        let has_group = self.driver.machine().hard_state().group.is_some();
        let table = self.log.table.as_ref().filter(|_| has_group);
        table.and_then(|table| table.world()).unwrap_or(self.args.config.world)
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
            (
                *node,
                LivenessObservation {
                    liveness: seen.liveness,
                    last_seen,
                    is_linked: seen.is_linked,
                },
            )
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
            links_opened: machine.links_opened(),
            has_majority: machine.has_majority(),
            has_wrong_clock: cx.system.clock.status() == ClockStatus::Skewed,
            has_voters: machine.has_voters(),
            // A shard that opens only during the drain needs the last lease too.
            lease: if self.is_stopping { old.lease } else { machine.lease() },
            forbids_split: machine.forbids_split(),
            founding_wait: machine.founding_wait(),
            is_drained: machine.is_drained(),
            world: self.world(),
            settings: old.settings,
        };
        if **old != view {
            drop(old);
            self.args.view.publish(view);
        }
    }
}
