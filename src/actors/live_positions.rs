//! The `live_positions` actor: takes live moves, spreads them and persists them.
//!
//! Drives [`LivePositions`]. Its moves are in memory only: a killed actor loses those that are not
//! persisted, and has the feed's subscribers resynchronise.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};

use crate::{
    group_view::GroupView,
    handles::change_feed::ChangeFeed,
    messages::live_positions::{LivePositionsMsg, MoveRequest, MoveResults, Persisted},
    rpc::{
        codec::{self, ENCODING},
        group_client::LINK,
        group_server::GroupService,
    },
    write_order::EarlierWrites,
};
use nomad_core::{
    home::GroupName,
    live::{
        KnownObject, LiveEffect, LiveEnv, LiveEvent, LiveMove, LiveOptions, LivePositions,
        LiveStats, PersistOutcome, ReplicaPositions,
    },
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        speed::{SpeedLimit, Waypoint},
        time::UnixMs,
        trace::TraceContext,
    },
    order::WriteOrder,
    register::ReplicaSet,
    state_machine::NoResponse,
    trigger::Catalog,
};
use nomad_ports::{Clock, ObjectStore, PeerHandler, PeerTransport, peer_transport::Service};
use nomad_runtime::{
    ActorContext, Address, HandlerResult, Outcome, Reply, RequestContext, StatusCell, Traceable,
    Worker,
    driver::{Driver, DriverEvent},
};

/// Maximum number of moves in one message to another node.
const MESSAGE_MOVES_MAX: usize = 1_024;
/// The mailbox length at which other groups' moves are refused.
const MAILBOX_LEN_MAX: u64 = 1_024;
const PERSIST_TIMEOUT_US: u64 = 3_000_000;
/// Moves that are older than this have been replaced.
const FORWARD_TIMEOUT_US: u64 = 500_000;
/// The number of moves that are taken under one lock of the write order, for which other writes wait.
const LOCKED_MOVES_MAX: usize = 64;

#[derive(Clone)]
pub struct LivePositionsArgs {
    pub options: LiveOptions,
    pub store: Arc<dyn ObjectStore>,
    pub transport: Arc<dyn PeerTransport>,
    pub view: GroupView,
    pub feed: ChangeFeed,
    pub writes: Arc<EarlierWrites>,
    pub status_cell: Arc<StatusCell<LiveStats>>,
}

pub struct LivePositionsActor {
    driver: Driver<LivePositions>,
    args: LivePositionsArgs,
    stats_before: LiveStats,
    stopping: Option<Reply<()>>,
}

impl Drop for LivePositionsActor {
    fn drop(&mut self) {
        *self.args.writes.order.lock() = WriteOrder::default();
        if self.driver.machine().stats().objects > 0 {
            self.args.feed.report_loss();
        }
    }
}

/// Puts moves into the index, and counts them as work.
fn apply(store: &dyn ObjectStore, moves: &[LiveMove], now: UnixMs) {
    store.live_index().put(moves, now);
    store.work().record(moves.iter().map(|it| &it.id));
}

struct StoreEnv<'a> {
    store: &'a dyn ObjectStore,
    now: UnixMs,
    catalog: Option<&'a Catalog>,
    latest_write: Version,
}

impl LiveEnv for StoreEnv<'_> {
    fn replica(&self, id: &ObjectId) -> Option<KnownObject> {
        self.store.live_index().known(id, self.now)
    }

    fn positions(&self, id: &ObjectId) -> Option<ReplicaPositions> {
        self.store.live_index().positions(id, self.now)
    }

    fn read_waypoint(&self, id: &ObjectId) -> Option<Waypoint> {
        let register = self.store.register(id).ok()??;
        let position = register.value.object()?.position.as_ref()?;
        let recorded = register.lineage.reached_at_ns(position.version);
        Some(Waypoint::new(position.spot.clone()?, position.version).with_record(recorded))
    }

    fn latest_write(&self) -> Version {
        self.latest_write
    }

    fn catalog(&self) -> Option<&Catalog> {
        self.catalog
    }
}

type LiveCx<'a> = ActorContext<'a, LivePositionsMsg>;

fn new_context(cx: &LiveCx<'_>, timeout_us: u64) -> RequestContext {
    let deadline = Some(cx.system.clock.monotonic().plus_us(timeout_us));
    RequestContext { deadline, ..cx.system.new_context() }
}

impl Worker for LivePositionsActor {
    type Msg = LivePositionsMsg;
    type Args = LivePositionsArgs;

    fn start(args: &LivePositionsArgs, cx: &LiveCx<'_>) -> Result<Self, String> {
        let machine = LivePositions::new(args.options, args.view.load().this.node.tag());
        let (driver, stats_before) = (Driver::new(cx, machine), args.status_cell.read());
        Ok(Self { driver, args: args.clone(), stats_before, stopping: None })
    }

    fn handle(&mut self, cx: &LiveCx<'_>, message: LivePositionsMsg) -> HandlerResult {
        let event = match message {
            LivePositionsMsg::Move { moves, limit, reply } => {
                for id in cx.system.recorder.followed() {
                    // The step of the whole batch names the first object.
                    if moves.iter().skip(1).any(|(moved, ..)| *moved == id) {
                        let sender = (cx.me.name(), cx.request.trace);
                        cx.handle_part(sender, FollowedMove(id), |_, _| {
                            Outcome::Done("in a batch")
                        });
                    }
                }
                let results = self.take(cx, moves, limit);
                // The local replicas have the moves before the caller learns of them.
                self.step(cx, LiveEvent::Tick);
                return Ok(reply.end(results, Outcome::Done("taken")));
            }
            LivePositionsMsg::Locate { id, reply } => {
                let env = StoreEnv {
                    store: &*self.args.store,
                    now: cx.system.clock.wall(),
                    catalog: None,
                    latest_write: Version::default(),
                };
                return Ok(
                    reply.end(self.driver.machine().waypoint(&id, &env), Outcome::Done("located"))
                );
            }
            LivePositionsMsg::Forwarded(moves) => LiveEvent::Forwarded(moves),
            LivePositionsMsg::Deleted(id) => LiveEvent::Deleted(id),
            LivePositionsMsg::Stop { reply } => {
                self.stopping = Some(reply);
                LiveEvent::Stop
            }
            LivePositionsMsg::Driver(driver_message) => {
                match self.driver.accept(cx, driver_message) {
                    Err(outcome) => return Ok(outcome),
                    Ok(DriverEvent::Completed(Persisted(id, outcome))) => {
                        LiveEvent::Persisted { id, outcome }
                    }
                    Ok(DriverEvent::Due | DriverEvent::ViewChanged) => LiveEvent::Tick,
                }
            }
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

/// The move of an object whose trace an operator is looking for.
struct FollowedMove(ObjectId);

impl Traceable for FollowedMove {
    fn kind(&self) -> &'static str {
        "Move"
    }

    fn object(&self) -> Option<&ObjectId> {
        Some(&self.0)
    }
}

impl LivePositionsActor {
    fn take(
        &mut self,
        cx: &LiveCx<'_>,
        moves: Vec<MoveRequest>,
        limit: Option<SpeedLimit>,
    ) -> MoveResults {
        let EarlierWrites { catalog, order, .. } = &*self.args.writes;
        let (store, catalog) = (&*self.args.store, catalog.read());
        self.driver.with_machine(cx, |machine, now| {
            let (catalog, latest_write) = (catalog.as_deref(), order.latest_write());
            let env = StoreEnv { store, now: now.wall, catalog, latest_write };
            let (mut results, mut moves) = (Vec::with_capacity(moves.len()), moves.into_iter());
            while moves.len() > 0 {
                let mut order = order.lock();
                results.extend(moves.by_ref().take(LOCKED_MOVES_MAX).map(|(id, spot, found)| {
                    let taken = match limit {
                        Some(limit) => {
                            machine.take_limited(now, &id, &spot, limit, &mut order, &env)
                        }
                        None => machine.take(now, (&id, &spot), found, &mut order, &env),
                    };
                    taken.map_err(|refusal| Box::new(((id, spot, None), refusal)))
                }));
            }
            results
        })
    }

    fn step(&mut self, cx: &LiveCx<'_>, event: LiveEvent) {
        for effect in self.driver.step(cx, event, &()) {
            self.execute(cx, effect);
        }
        let (stats, before) = (self.driver.machine().stats(), self.stats_before);
        let (moves, persists) = (before.moves + stats.moves, before.persists + stats.persists);
        self.args.status_cell.set(LiveStats { moves, persists, ..stats });
        if let Some(reply) = self.stopping.take_if(|_| stats.objects == 0) {
            reply.send(());
        }
    }

    fn execute(&self, cx: &LiveCx<'_>, effect: LiveEffect) {
        let LivePositionsArgs { store, feed, writes, .. } = &self.args;
        match effect {
            LiveEffect::Report(moves) => {
                apply(&**store, &moves, cx.system.clock.wall());
                feed.report_moves(cx.me.name(), moves);
            }
            LiveEffect::Send { home: None, moves } => self.send_to_replicas(&moves),
            LiveEffect::Send { home: Some(home), moves } => {
                for part in moves.chunks(MESSAGE_MOVES_MAX) {
                    let (writes, home, moves) =
                        (Arc::clone(writes), Arc::clone(&home), part.to_vec());
                    let request = new_context(cx, FORWARD_TIMEOUT_US);
                    cx.tasks.spawn_to_completion(async move {
                        if let Some(remote) = writes.homes.remote() {
                            let _ = remote.live_moves.ask::<_, ()>(request, &home, &moves).await;
                        }
                    });
                }
            }
            LiveEffect::Forget(id) => writes.order.lock().forget(&id),
            LiveEffect::Persist { id, spot, version } => {
                let (writes, from, object) =
                    (Arc::clone(writes), Arc::clone(cx.me.name()), id.clone());
                let request = new_context(cx, PERSIST_TIMEOUT_US);
                let round = async move {
                    Ok::<_, NoResponse>(
                        writes.persist_live(&from, request, &object, spot, version).await,
                    )
                };
                // The round is not part of the request whose move happens to start it.
                let cx = &cx.with_request(RequestContext::default());
                self.driver.spawn(cx, round, move |outcome| {
                    Persisted(id.clone(), outcome.unwrap_or(PersistOutcome::Failed))
                });
            }
        }
    }

    fn send_to_replicas(&self, moves: &[LiveMove]) {
        let view = self.args.view.load();
        let Some(table) = view.group().filter(|table| table.entries.len() > 1) else { return };
        let mut by_node: BTreeMap<NodeId, Vec<&LiveMove>> = BTreeMap::new();
        for taken in moves {
            let replicas = ReplicaSet::of(&taken.id, table.configuration());
            for (_, node) in replicas.nodes().filter(|(_, node)| *node != view.this.node) {
                by_node.entry(node).or_default().push(taken);
            }
        }
        for (node, moves) in by_node {
            let bodies = moves.chunks(MESSAGE_MOVES_MAX).map(|part| codec::encode(ENCODING, &part));
            for body in bodies.flatten() {
                // A lost move is replaced by the next one, or by its persisted position.
                drop(self.args.transport.tell(node, Service::Live, TraceContext::default(), body));
            }
        }
    }
}

/// RPC handler for live moves from other nodes. Those of members go straight to the local replicas,
/// and those of other groups to the actor.
#[derive(Clone)]
pub struct LiveRpcHandler {
    pub actor: Address<LivePositionsMsg>,
    pub store: Arc<dyn ObjectStore>,
    pub view: GroupView,
    pub clock: Arc<dyn Clock>,
}

impl LiveRpcHandler {
    /// Drops the moves that no correct node sends.
    fn valid(&self, mut moves: Vec<LiveMove>) -> Vec<LiveMove> {
        let (world, now, skew) = (self.view.load().world, self.clock.wall(), self.clock.skew());
        moves.truncate(MESSAGE_MOVES_MAX);
        moves.retain(|LiveMove { id, spot, version, previous, persisted }| {
            let mut positions = [Some(spot.at), *previous, *persisted].into_iter().flatten();
            !id.is_hidden()
                && spot.is_valid()
                && skew.allows(*version, now)
                && positions.all(|at| world.position(at.x, at.y).is_ok())
        });
        moves
    }
}

impl PeerHandler for LiveRpcHandler {
    fn handle_request(
        &self,
        _: NodeId,
        _: TraceContext,
        _: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        std::future::ready(Err("live moves are notifications".to_owned())).boxed()
    }

    fn handle_notification(&self, from: NodeId, _: TraceContext, body: Bytes) {
        match codec::decode(ENCODING, &body) {
            Ok(moves) => apply(&*self.store, &self.valid(moves), self.clock.wall()),
            Err(reason) => tracing::debug!(%from, reason, "cannot decode a member's live moves"),
        }
    }
}

impl GroupService for LiveRpcHandler {
    type Request = Vec<LiveMove>;
    type Response = ();

    async fn serve(
        &self,
        _: GroupName,
        cx: RequestContext,
        moves: Vec<LiveMove>,
    ) -> Result<(), String> {
        let message = LivePositionsMsg::Forwarded(self.valid(moves));
        let is_taken =
            self.actor.mailbox_len() < MAILBOX_LEN_MAX && self.actor.tell(&LINK, cx, message);
        is_taken.then_some(()).ok_or_else(|| "the node is busy".to_owned())
    }
}
