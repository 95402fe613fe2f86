//! The `ledger` actor: tracks which member stores which object.
//!
//! Drives [`LedgerSync`] with local changes and other members' notifications, sends its requests,
//! and serves ledger queries. A node without the full ledger forwards queries to the super-peer.
//! After a restart the ledger is rebuilt from the local store, then from the other members.

mod requests;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use strum::IntoStaticStr;

use super::{
    membership::ControlReply,
    rpc::handler::{self, PeerMessage, RpcHandler},
    shared::group_view::GroupView,
};
use nomad_core::{
    group::control::ControlError,
    ledger::{
        HeldObject, LedgerChange, LedgerEffect, LedgerEvent, LedgerNotification, LedgerPage,
        LedgerRequest, LedgerResponse, LedgerScope, LedgerSync, LedgerSyncStatus,
    },
    model::{node_id::NodeId, object::ObjectId},
    state_machine::{NoResponse, Ticket},
};
use nomad_ports::{
    ObjectStore, PeerTransport,
    object_store::{RegisterHead, StoreError},
    peer_transport::Service,
};
use nomad_runtime::{
    ActorContext, ActorMessage, Address, HandlerResult, Outcome, Reply, RequestContext, StatusCell,
    Traceable, Worker,
    driver::{DrivenMessage, Driver, DriverEvent, DriverMessage},
};

/// Timeout of a request between members.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Registers read per page.
const SCAN_MAX: usize = 1_000;
/// Delay for batching local changes, so that the ledger does not step for every write.
const BATCH_DELAY_US: u64 = 10_000;

#[derive(Debug, IntoStaticStr)]
pub enum LedgerMsg {
    /// Tell: local replicas have changed durably.
    Changed(PendingChanges),
    /// Tell: rereads the local inventory from the store.
    Recount,
    /// Tell: a notification from another member.
    PeerNotification {
        /// The authenticated sender.
        from: NodeId,
        notification: LedgerNotification,
    },
    /// Ask: a request from another member.
    PeerRequest {
        /// The authenticated sender.
        from: NodeId,
        request: LedgerRequest,
        reply: Reply<LedgerResponse>,
    },
    /// Ask: one page of the ledger.
    List {
        /// The page starts after this id.
        after: Option<String>,
        /// Maximum number of replicas, at most [`ENTRIES_MAX`](nomad_core::ledger::ENTRIES_MAX).
        limit: usize,
        reply: Reply<Result<LedgerPage, ControlError>>,
    },
    /// Ask: records that a member stores an object.
    AddReference {
        id: ObjectId,
        /// The member's id, or one of its addresses.
        peer: String,
        /// `false` if it was already recorded.
        reply: ControlReply,
    },
    /// Ask: removes all entries of a peer.
    Forget {
        /// The peer's id, or one of its addresses.
        peer: String,
        /// Whether it had any.
        reply: ControlReply,
    },
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<LedgerEvent>),
}

impl Traceable for LedgerMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::PeerRequest { request, .. } => request.kind(),
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::AddReference { id, .. } => Some(id),
            _ => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Changed(pending) => format!("{} changes", pending.0.lock().changes.len()),
            Self::PeerNotification {
                from,
                notification: LedgerNotification::Changed { seq, changes, .. },
            } => {
                format!("{} changes in notification {seq} from {from}", changes.len())
            }
            Self::PeerNotification {
                from,
                notification: LedgerNotification::Forget { member, .. },
            } => {
                format!("{from}: forget {member}")
            }
            Self::PeerRequest { from, .. } => format!("{} from {from}", self.kind()),
            Self::List { after, limit, .. } => format!("at most {limit} after {after:?}"),
            Self::AddReference { peer, .. } | Self::Forget { peer, .. } => format!("peer {peer:?}"),
            _ => self.kind().to_owned(),
        }
    }
}

impl ActorMessage for LedgerMsg {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::PeerRequest { reply, .. } => reply.is_closed(),
            Self::List { reply, .. } => reply.is_closed(),
            Self::AddReference { reply, .. } | Self::Forget { reply, .. } => reply.is_closed(),
            _ => false,
        }
    }
}

impl DrivenMessage for LedgerMsg {
    type Completion = LedgerEvent;

    fn from_driver(driver_message: DriverMessage<LedgerEvent>) -> Self {
        Self::Driver(driver_message)
    }
}

impl PeerMessage for LedgerMsg {
    type Request = LedgerRequest;
    type Response = LedgerResponse;
    const SERVICE: Service = Service::Ledger;
    /// Fits the largest batch of changes with the longest ids.
    const BODY_BYTES_MAX: usize = 2 << 20;

    fn timeout(_: &LedgerRequest) -> Duration {
        REQUEST_TIMEOUT
    }

    fn from_request(from: NodeId, request: LedgerRequest, reply: Reply<LedgerResponse>) -> Self {
        Self::PeerRequest { from, request, reply }
    }

    /// Anti-entropy recovers a notification that is dropped because the mailbox is too long.
    fn from_notification(from: NodeId, body: &[u8]) -> Result<Self, String> {
        Ok(Self::PeerNotification { from, notification: handler::decode::<Self, _>(body)? })
    }
}

/// RPC handler for other members' ledger requests and notifications.
pub type LedgerRpcHandler = RpcHandler<LedgerMsg>;

/// Callback for durable changes of the local replicas. An empty list means that unspecified
/// registers were removed.
pub type InventoryListener = Arc<dyn Fn(Vec<LedgerChange>) + Send + Sync>;

/// Changes that the ledger has not applied yet, oldest first.
#[derive(Debug, Default)]
struct LedgerBacklog {
    changes: Vec<LedgerChange>,
    /// Whether a message that refers to this backlog is in flight. Further changes then need none.
    is_notified: bool,
}

/// Handle to the backlog, which keeps growing until the ledger takes it.
#[derive(Debug)]
pub struct PendingChanges(Arc<Mutex<LedgerBacklog>>);

impl From<Vec<LedgerChange>> for PendingChanges {
    fn from(changes: Vec<LedgerChange>) -> Self {
        Self(Arc::new(Mutex::new(LedgerBacklog { changes, is_notified: true })))
    }
}

impl PendingChanges {
    fn take(self) -> Vec<LedgerChange> {
        let mut pending = self.0.lock();
        pending.is_notified = false;
        std::mem::take(&mut pending.changes)
    }
}

impl Drop for PendingChanges {
    /// Also runs when the ledger is killed, so that the next change sends a new message.
    fn drop(&mut self) {
        self.0.lock().is_notified = false;
    }
}

/// Returns the callback that reports local changes to the ledger.
pub fn inventory_listener(ledger: Address<LedgerMsg>) -> InventoryListener {
    let from: Arc<str> = "writer".into();
    let pending = Arc::<Mutex<LedgerBacklog>>::default();
    Arc::new(move |mut changes| {
        if changes.is_empty() {
            ledger.tell(&from, RequestContext::default(), LedgerMsg::Recount);
            return;
        }
        let was_notified = {
            let mut pending = pending.lock();
            pending.changes.append(&mut changes);
            std::mem::replace(&mut pending.is_notified, true)
        };
        let message = || LedgerMsg::Changed(PendingChanges(Arc::clone(&pending)));
        if !was_notified && !ledger.tell(&from, RequestContext::default(), message()) {
            // A ledger that is down rereads the store when it restarts.
            pending.lock().changes.clear();
        }
    })
}

#[derive(Clone)]
pub struct LedgerArgs {
    pub store: Arc<dyn ObjectStore>,
    pub transport: Arc<dyn PeerTransport>,
    pub view: GroupView,
    /// Interval of anti-entropy and of the removal of expired entries.
    pub cleanup: Duration,
    pub status_cell: Arc<LedgerStatusCell>,
}

/// The ledger's published status.
pub type LedgerStatusCell = StatusCell<LedgerSyncStatus>;

pub struct LedgerActor {
    driver: Driver<LedgerSync>,
    args: LedgerArgs,
    pending: Vec<PendingChanges>,
}

type LedgerCx<'a> = ActorContext<'a, LedgerMsg>;

impl Worker for LedgerActor {
    type Msg = LedgerMsg;
    type Args = LedgerArgs;

    fn start(args: &LedgerArgs, cx: &LedgerCx<'_>) -> Result<Self, String> {
        let this = args.view.load().this.node;
        let cleanup_us = args.cleanup.as_micros() as u64;
        let run_id = cx.system.entropy.next_u64();
        let machine = LedgerSync::new(this, run_id, cleanup_us, cx.system.clock.monotonic());
        let mut driver = Driver::new(cx, machine);
        driver.watch_view(cx, args.view.watch());
        let mut actor = Self { driver, args: args.clone(), pending: Vec::new() };
        actor.on_view_changed(cx);
        Ok(actor)
    }

    fn handle(&mut self, cx: &LedgerCx<'_>, message: LedgerMsg) -> HandlerResult {
        if !matches!(message, LedgerMsg::Changed(_)) {
            self.apply_pending_changes(cx);
        }
        let event = match message {
            LedgerMsg::Changed(pending) => {
                self.pending.push(pending);
                self.driver.wake_after(cx, BATCH_DELAY_US);
                return Ok(Outcome::Done("batched"));
            }
            LedgerMsg::Recount => LedgerEvent::Recount,
            LedgerMsg::PeerNotification { from, notification } => {
                LedgerEvent::Notification { from, notification }
            }
            LedgerMsg::PeerRequest { from, request, reply } => {
                return Ok(self.on_peer_request(cx, from, request, reply));
            }
            LedgerMsg::List { after, limit, reply } => {
                return Ok(self.on_list(cx, after, limit, reply));
            }
            LedgerMsg::AddReference { id, peer, reply } => {
                return Ok(self.on_add_reference(cx, id, &peer, reply));
            }
            LedgerMsg::Forget { peer, reply } => return Ok(self.on_forget(cx, &peer, reply)),
            LedgerMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::ViewChanged) => {
                    self.on_view_changed(cx);
                    return Ok(Outcome::Done("view applied"));
                }
                Ok(DriverEvent::Completed(event)) => event,
                Ok(DriverEvent::Due) => LedgerEvent::Tick,
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl LedgerActor {
    /// Applies the local changes now, so that a request does not wait for the batch delay.
    fn apply_pending_changes(&mut self, cx: &LedgerCx<'_>) {
        let changes: Vec<_> = self.pending.drain(..).flat_map(PendingChanges::take).collect();
        if !changes.is_empty() {
            self.step(cx, LedgerEvent::Changed(changes));
        }
    }

    fn on_view_changed(&mut self, cx: &LedgerCx<'_>) {
        let scope = LedgerScope::from_view(&self.args.view.load());
        self.step(cx, LedgerEvent::ViewChanged(scope));
    }

    fn step(&mut self, cx: &LedgerCx<'_>, event: LedgerEvent) {
        let effects = self.driver.step(cx, event, &());
        self.execute(cx, effects);
    }

    fn execute(&mut self, cx: &LedgerCx<'_>, effects: Vec<LedgerEffect>) {
        for effect in effects {
            match effect {
                LedgerEffect::Tell { to, notification } => self.notify(cx, to, &notification),
                LedgerEffect::Ask { ticket, to, request } => {
                    self.execute_request(cx, ticket, to, &request)
                }
                LedgerEffect::Scan { ticket, shard, after } => self.scan(cx, ticket, shard, after),
            }
        }
        self.args.status_cell.set(self.driver.machine().status());
    }

    /// Reads one page of the store on a blocking thread.
    fn scan(&self, cx: &LedgerCx<'_>, ticket: Ticket, shard: u8, after: Option<ObjectId>) {
        let store = Arc::clone(&self.args.store);
        let read = move || {
            scan_page(&*store, shard, after.as_ref()).map_err(|error| {
                tracing::debug!(%error, "the ledger cannot read the store; retrying");
                NoResponse
            })
        };
        self.driver.spawn_blocking(cx, read, move |part| LedgerEvent::Scanned { ticket, part });
    }
}

/// Reads the live objects in one page of a shard. Also returns the last id read; `None` at the end
/// of the shard.
fn scan_page(
    store: &dyn ObjectStore,
    shard: u8,
    after: Option<&ObjectId>,
) -> Result<(Vec<HeldObject>, Option<ObjectId>), StoreError> {
    let heads = store.registers(shard, after, SCAN_MAX)?;
    let until = heads.last().map(|head| head.id.clone());
    let held = |head: RegisterHead| {
        let RegisterHead { id, version, is_live, expires_at, is_damaged, .. } = head;
        let version = version.filter(|_| is_live && !is_damaged && !id.is_hidden())?;
        Some(HeldObject { id, version, expires_at })
    };
    Ok((heads.into_iter().filter_map(held).collect(), until))
}
