//! The `network_table` actor: keeps this node's copy of the network table, and does its group's
//! work in the network protocol.
//!
//! Drives [`NetworkNode`], which runs only while the node's group is federated.

mod environment;
pub(crate) mod scan;

use std::{sync::Arc, time::Duration};

use rustc_hash::FxHashMap;
use tracing::{debug, info, warn};

use self::environment::Environment;
use crate::{
    handles::{network::TableStore, shard_router::ShardRouter},
    messages::{
        homes::HomesMsg,
        membership::MembershipMsg,
        network_table::{NetworkTableMsg, TableReply},
    },
    rpc::{
        group_client::{GroupClient, LocalGroup},
        handler,
    },
};
use nomad_core::{
    balance::BalanceMode,
    home::{GroupName, group_message::GroupRequest, remote_groups::Contact},
    model::{
        time::{MonotonicUs, UnixMs},
        work_budget::Work,
    },
    network::status::NetworkError,
    network_node::{
        NetworkNode, NetworkOptions,
        event::{NetworkEffect, NetworkEvent},
        message::{NetworkRequest, NetworkResponse, Peer, TableSync},
        update::SignedTable,
    },
    register::{OpId, RegisterOutcome},
    state_machine::{NoResponse, Ticket},
};
use nomad_ports::{LocationStore, Overlay, PeerTransport};
use nomad_runtime::{
    ActorContext, Address, HandlerResult, Outcome, Reply, RequestContext, Worker,
    driver::{Driver, DriverEvent},
};

/// Time for which a group may be too small before that is logged. Its members may still be joining.
const UNDERSIZED_WARNING_US: u64 = 3_000_000;

#[derive(Clone)]
pub struct NetworkTableArgs {
    pub own: LocalGroup,
    pub tables: Arc<TableStore>,
    /// The client for other groups' `network_table` actors, and the one for their `homes` actors.
    pub groups: GroupClient,
    pub remote_homes: GroupClient,
    /// The transport to the other members.
    pub transport: Arc<dyn PeerTransport>,
    pub overlay: Arc<dyn Overlay>,
    pub store: Arc<dyn LocationStore>,
    pub router: ShardRouter,
    pub homes: Address<HomesMsg>,
    pub membership: Address<MembershipMsg>,
    /// `network.balance`.
    pub balance: BalanceMode,
    /// Returns the number of the group's objects that this node knows of.
    pub object_count: Arc<dyn Fn() -> u64 + Send + Sync>,
}

pub struct NetworkTableActor {
    args: NetworkTableArgs,
    /// Holds a state machine while the node's group is federated.
    driver: Driver<Option<NetworkNode>>,
    env: Option<Environment>,
    callers: FxHashMap<OpId, TableReply>,
    peers: FxHashMap<OpId, Reply<NetworkResponse>>,
    last_op: OpId,
    /// Since when the group has been too small to host objects, and whether that is logged.
    undersized: Option<(MonotonicUs, bool)>,
}

type NetworkCx<'a> = ActorContext<'a, NetworkTableMsg>;

impl Worker for NetworkTableActor {
    type Msg = NetworkTableMsg;
    type Args = NetworkTableArgs;

    fn start(args: &NetworkTableArgs, cx: &NetworkCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, None);
        driver.watch_view(cx, args.own.view.watch());
        driver.watch(cx, args.overlay.advert_changes(), |_| NetworkTableMsg::AdvertsChanged);
        cx.tasks.spawn(Arc::clone(&args.tables).persist_changes());
        args.tables.clear_unreachable();
        let (callers, peers) = Default::default();
        let mut actor = Self {
            args: args.clone(),
            driver,
            env: None,
            callers,
            peers,
            last_op: 0,
            undersized: None,
        };
        actor.sync_group(cx);
        actor.step(cx, NetworkEvent::Tick);
        Ok(actor)
    }

    fn handle(&mut self, cx: &NetworkCx<'_>, message: NetworkTableMsg) -> HandlerResult {
        self.sync_group(cx);
        self.last_op += 1;
        let op = self.last_op;
        let event = match message {
            NetworkTableMsg::Confirm { reply }
            | NetworkTableMsg::DeclareLost { reply, .. }
            | NetworkTableMsg::Commit { reply, .. }
                if self.env.is_none() =>
            {
                let refused = Outcome::Refused("the group is not federated");
                return Ok(reply.end(Err(NetworkError::NotJoined), refused));
            }
            NetworkTableMsg::PeerRequest { request, reply, .. } if self.env.is_none() => {
                // A group that is about to found a network must learn that this one has none, and its version.
                let response = match (*request, self.args.own.view.load().group()) {
                    (NetworkRequest::WireVersion, Some(own)) => {
                        NetworkResponse::WireVersion(own.wire_version())
                    }
                    _ => NetworkResponse::Synced(TableSync::default()),
                };
                return Ok(reply.end(response, Outcome::Refused("the group is not federated")));
            }
            NetworkTableMsg::Confirm { reply } => {
                self.callers.insert(op, reply);
                NetworkEvent::Confirm { op }
            }
            NetworkTableMsg::DeclareLost { groups, reply } => {
                self.callers.insert(op, reply);
                NetworkEvent::DeclareLost { op, groups }
            }
            NetworkTableMsg::Commit { command, reply } => {
                self.callers.insert(op, reply);
                NetworkEvent::Commit { op, command }
            }
            NetworkTableMsg::PeerRequest { from, request, reply } => {
                self.peers.insert(op, reply);
                NetworkEvent::Request { op, from, request }
            }
            NetworkTableMsg::Check { group } => NetworkEvent::Check { group },
            NetworkTableMsg::AdvertsChanged => {
                self.env.iter_mut().for_each(Environment::expire_adverts);
                NetworkEvent::Tick
            }
            NetworkTableMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message)
            {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(event)) => event,
                Ok(DriverEvent::Due | DriverEvent::ViewChanged) => NetworkEvent::Tick,
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl NetworkTableActor {
    /// Replaces the state machine if the node's group has changed or become federated.
    fn sync_group(&mut self, cx: &NetworkCx<'_>) {
        let view = self.args.own.view.load_full();
        if view.group().is_some() && !view.is_federated() {
            // The table of a network that the node was in before says nothing about this group.
            self.args.tables.install(None);
        }
        let group = view.group().filter(|_| view.is_federated()).map(|table| table.name.as_str());
        if self.env.as_ref().map(|env| &*env.group) == group {
            return;
        }
        group.inspect(|group| self.args.tables.on_joined(group));
        self.env = Environment::new(&view, &self.args);
        self.peers.clear();
        for (_, reply) in self.callers.drain() {
            reply.send(Err(NetworkError::OutcomeUnknown));
        }
        self.args.tables.clear_unreachable();
        let options = group.map(|group| NetworkOptions {
            balance: self.args.balance,
            ..NetworkOptions::new(group.into(), view.this.node)
        });
        let machine = options.map(|options| NetworkNode::new(options, self.args.tables.signed()));
        self.driver.reset(cx, machine);
    }

    fn step(&mut self, cx: &NetworkCx<'_>, event: NetworkEvent) {
        let Some(env) = &mut self.env else { return };
        env.refresh(&self.args, cx.system.clock.monotonic());
        let group = env.group.clone();
        for effect in self.driver.step(cx, event, &*env) {
            self.execute(cx, &group, effect);
        }
        self.warn_if_undersized(cx, &group);
    }

    fn execute(&mut self, cx: &NetworkCx<'_>, own: &GroupName, effect: NetworkEffect) {
        match effect {
            NetworkEffect::Ask { ticket, to, request, timeout_us } => {
                self.ask(cx, (ticket, to, request), timeout_us);
            }
            NetworkEffect::AskHomes { ticket, group, request, timeout_us } => {
                self.ask_homes(cx, (ticket, group == *own, group, request), timeout_us);
            }
            NetworkEffect::Execute { ticket, id, operation } => {
                let (router, from) = (self.args.router.clone(), Arc::clone(cx.me.name()));
                let round_cx = RequestContext::default();
                let ran =
                    async move { Ok(router.run_to_outcome(&from, round_cx, &id, operation).await) };
                let event = move |outcome: Result<_, NoResponse>| NetworkEvent::Executed {
                    ticket,
                    outcome: outcome.unwrap_or(RegisterOutcome::Unknown),
                };
                self.driver.spawn(cx, ran, event);
            }
            NetworkEffect::Scan { ticket, request } => {
                let (store, tables) = (Arc::clone(&self.args.store), Arc::clone(&self.args.tables));
                let group = own.clone();
                let read = move || {
                    scan::read_page(&*store, &group, &request, &tables).map_err(|error| {
                        warn!(%error, "cannot read the store for the directory");
                        NoResponse
                    })
                };
                let event = move |page: Result<_, _>| NetworkEvent::Scanned {
                    ticket,
                    page: page.ok().flatten(),
                };
                self.driver.spawn_blocking(cx, read, event);
            }
            NetworkEffect::RaiseFloor(floor) => {
                let (tables, membership) =
                    (Arc::clone(&self.args.tables), self.args.membership.clone());
                let (group, from) = (own.to_string(), Arc::clone(cx.me.name()));
                cx.tasks.spawn_blocking(move || {
                    // After a crash, a group with a floor and no table could not even be adopted.
                    tables.flush();
                    let wanted = MembershipMsg::TableFloorWanted { group, floor };
                    membership.tell(&from, RequestContext::default(), wanted);
                });
            }
            NetworkEffect::Release => {
                cx.tell(&self.args.membership, MembershipMsg::Released { group: own.to_string() });
            }
            NetworkEffect::Install(signed) => self.install(own, signed),
            NetworkEffect::AddContacts { group, contacts } => {
                let contacts =
                    contacts.into_iter().map(|it| Contact { node: it.node, peer: it.peer });
                self.args.groups.add_contacts(&group, contacts);
            }
            NetworkEffect::Reachability { group, since } => self.set_reachability(group, since),
            NetworkEffect::Complete { op, result } => {
                if let Some(reply) = self.callers.remove(&op) {
                    reply.send(result);
                }
            }
            NetworkEffect::Respond { op, response } => {
                if let Some(reply) = self.peers.remove(&op) {
                    reply.send(*response);
                }
            }
        }
    }

    fn ask(
        &self,
        cx: &NetworkCx<'_>,
        (ticket, to, request): (Ticket, Peer, Box<NetworkRequest>),
        timeout_us: u64,
    ) {
        let (groups, transport) = (self.args.groups.clone(), Arc::clone(&self.args.transport));
        let deadline = Some(cx.system.clock.monotonic().plus_us(timeout_us));
        let request_cx = RequestContext { deadline, ..RequestContext::default() };
        let asked = async move {
            let response = match &to {
                Peer::Group(group) => {
                    groups.ask(request_cx, group, &request).await.map_err(|error| error.to_string())
                }
                Peer::Member(node) => {
                    let (trace, timeout) = (request_cx.trace, Duration::from_micros(timeout_us));
                    handler::ask::<NetworkTableMsg>(&transport, *node, trace, &request, timeout)
                        .await
                }
            };
            response.map(Box::new).map_err(|reason| {
                debug!(?to, reason, "request about the network table failed");
                NoResponse
            })
        };
        self.driver.spawn(cx, asked, move |response| NetworkEvent::Responded { ticket, response });
    }

    fn ask_homes(
        &self,
        cx: &NetworkCx<'_>,
        (ticket, is_own, group, request): (Ticket, bool, GroupName, Box<GroupRequest>),
        timeout_us: u64,
    ) {
        let (groups, homes) = (self.args.remote_homes.clone(), self.args.homes.clone());
        let (system, sender) = (cx.system.clone(), Arc::clone(cx.me.name()));
        // Clients wait for a rebuild.
        let is_rebuilding = self
            .args
            .tables
            .status()
            .table
            .as_ref()
            .is_some_and(|it| it.unreported().next().is_some());
        let entries = if is_rebuilding { 0 } else { request.directory_entries() };
        let asked = async move {
            if entries > 0 {
                system.pacer.pace(Work::DirectoryEntry, entries).await;
            }
            let deadline = Some(system.clock.monotonic().plus_us(timeout_us));
            let request_cx = RequestContext { deadline, ..RequestContext::default() };
            if is_own {
                let make = |reply| HomesMsg::GroupRequest { from: group, request, reply };
                return homes.ask(&sender, request_cx, make).await.map_err(|_| NoResponse);
            }
            groups.ask(request_cx, &group, &request).await.map_err(|_| NoResponse)
        };
        let event = move |response| NetworkEvent::HomesResponded { ticket, response };
        self.driver.spawn(cx, asked, event);
    }

    fn install(&self, own: &GroupName, signed: Arc<SignedTable>) {
        let (before, table) = (self.args.tables.status().table.clone(), Arc::clone(&signed.table));
        self.args.tables.install(Some(signed));
        let (network, root) = (table.network(), table.root());
        let before = before.filter(|before| before.network() == network);
        if table.is_live(own) && before.as_ref().is_none_or(|before| !before.is_live(own)) {
            info!(%network, %root, group = %own, "the group is in a network");
        }
        let Some(before) = before else { return };
        if before.root() != root {
            info!(%network, %root, "the network has a new root group");
        }
        for (group, _) in before.live_groups().filter(|(group, _)| table.is_gone(group)) {
            match table.lost_at(group) {
                Some(at) => {
                    warn!(%group, said_at = %at, "a group is declared lost; other groups adopt its objects")
                }
                None => info!(%group, "a group has ended; all its objects were transferred"),
            }
        }
    }

    fn set_reachability(&self, group: GroupName, since: Option<UnixMs>) {
        let table = self.args.tables.status().table.clone();
        match since {
            Some(since) => warn!(
                %group, %since,
                "a group does not respond: its objects and new ids of its slots are unavailable until it is back; `nomad status` says what to do if this lasts"
            ),
            None if table.is_some_and(|table| table.is_live(&group)) => {
                info!(%group, "a group responds again");
            }
            None => {}
        }
        self.args.tables.set_unreachable(group, since);
    }

    fn warn_if_undersized(&mut self, cx: &NetworkCx<'_>, own: &GroupName) {
        let (status, now) = (self.args.tables.status(), cx.system.clock.monotonic());
        let entry =
            status.table.as_ref().filter(|it| !it.can_host(own)).and_then(|it| it.entry(own));
        let info = entry.filter(|entry| entry.is_live()).and_then(|entry| entry.info.as_ref());
        let Some(info) = info.filter(|info| !info.is_draining) else {
            self.undersized = None;
            return;
        };
        let (since, is_logged) = self.undersized.get_or_insert((now, false));
        match UNDERSIZED_WARNING_US.checked_sub(now.since(*since)) {
            _ if *is_logged => {}
            Some(left_us) => self.driver.wake_after(cx, left_us + 1),
            None => {
                *is_logged = true;
                warn!(
                    group = %own, members = info.member_count, replication_factor = info.replication_factor,
                    "the group has fewer members than replicas, so other groups store its new objects; start more nodes"
                );
            }
        }
    }
}
