//! Lifecycle of the group's Raft log, and the `Consensus` implementation.

use std::{
    collections::BTreeSet,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use openraft::{
    Instant as _,
    async_runtime::WatchReceiver as _,
    errors::{ChangeMembershipError, ClientWriteError, Fatal, ForwardReason, RaftError},
};
use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::{Notify, watch},
    task::AbortHandle,
    time::{Instant, timeout},
};
use tracing::{info, warn};

use super::{
    election,
    eligibility::{self, BootAcks},
    handler::Handler,
    leader_transfer::{self, TransferTarget},
    log_store::LogStore,
    network::RaftClient,
    observer,
    options::{LogOpenError, RaftOptions, RaftTimes},
    recovery,
    snapshot_receiver::SnapshotReceiver,
    state_machine::{AppliedState, TableStateMachine},
    store::RaftStore,
    types::{
        self, Participant, Raft, RaftEntry, RaftInstant, RaftLogId, RaftMembership, RaftMetrics,
        RaftRecord, RaftVote, Types,
    },
};
use nomad_core::{
    group::{
        credentials::GroupCredentials,
        log_state::LogState,
        rejected_peers::RejectedPeers,
        table::{Applied, GroupIncarnation, GroupTable, TableCommand},
    },
    membership::RecoveryEntries,
    model::node_id::NodeId,
};
use nomad_ports::{Consensus, PeerHandler, PeerTransport, consensus::ConsensusError};

/// Time to wait for openraft to shut down; after that its tasks are left to end on their own.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// Delay before a write that came too early is repeated.
const WRITE_RETRY: Duration = Duration::from_millis(20);

type WriteError = RaftError<Types, ClientWriteError<Types>>;

/// Handle to the Raft log. Cheap to clone; the log stops when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct RaftConsensus(pub(super) Arc<RaftInner>);

pub struct RaftInner {
    options: RaftOptions,
    transport: Arc<dyn PeerTransport>,
    log_state: watch::Sender<LogState>,
    rejected_peers: Arc<Mutex<RejectedPeers>>,
    running: RwLock<Option<Arc<RunningLog>>>,
    /// Locked while the log starts, stops or switches group. `None` after close or a failed reopen.
    store: tokio::sync::Mutex<Option<Arc<RaftStore>>>,
    /// Set once the log may be started.
    acknowledgers: OnceLock<BootAcks>,
}

impl std::fmt::Debug for RaftInner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftInner").field("options", &self.options).finish_non_exhaustive()
    }
}

/// A running Raft instance. Dropping it aborts its background tasks.
#[derive(Debug)]
pub struct RunningLog {
    pub context: Arc<RaftContext>,
    tasks: Vec<AbortHandle>,
}

impl Drop for RunningLog {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

/// State shared by the tasks of a running log.
pub struct RaftContext {
    pub caller: RaftClient,
    pub raft: Raft,
    pub store: Arc<RaftStore>,
    pub times: RaftTimes,
    pub applied: watch::Receiver<AppliedState>,
    pub campaign: Notify,
    pub paused: watch::Sender<bool>,
    /// Held while a peer's message is validated and submitted to openraft.
    pub inbound_lock: tokio::sync::Mutex<()>,
    /// Senders of messages that no correct member sends.
    pub rejected_peers: Arc<Mutex<RejectedPeers>>,
    pub opened: Instant,
    pub incoming: tokio::sync::Mutex<SnapshotReceiver>,
    pub membership_lock: tokio::sync::Mutex<()>,
    /// Last sender to act as leader: a joining node hears from it before it knows the membership.
    last_leader: Mutex<Option<Participant>>,
    pub transfer_target: Mutex<Option<TransferTarget>>,
}

impl RaftReading {
    /// Returns the time since the vote was cast or its leader was last heard from.
    pub fn vote_age(&self) -> Duration {
        self.since.map_or(Duration::MAX, |since| since.elapsed())
    }
}

impl std::fmt::Debug for RaftContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RaftContext({})", self.group())
    }
}

/// A point-in-time copy of openraft's state.
#[derive(Debug)]
pub struct RaftReading {
    pub vote: RaftVote,
    /// Time the vote was cast or its leader was last heard from.
    pub since: Option<RaftInstant>,
    pub leads: bool,
    pub committed: Option<RaftLogId>,
    pub membership: RaftMembership,
}

impl RaftContext {
    pub fn group(&self) -> &str {
        &self.caller.group
    }

    /// Reads openraft's state; `None` once it has stopped.
    pub async fn read_state(&self) -> Option<RaftReading> {
        let reading = self.raft.with_raft_state(|state| RaftReading {
            vote: *state.vote_ref(),
            since: state.vote_last_modified(),
            leads: state.server_state.is_leader(),
            committed: state.local_committed().copied(),
            membership: state.membership_state.effective().membership().clone(),
        });
        reading.await.ok()
    }

    pub fn record_leader(&self, leader: Participant) {
        *self.last_leader.lock() = Some(leader);
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.leader_in(&self.raft.metrics().borrow_watched())
    }

    pub fn leader_in(&self, metrics: &RaftMetrics) -> Option<NodeId> {
        let number = metrics.current_leader?;
        let last_leader = *self.last_leader.lock();
        let named = metrics.membership_config.membership().get_node(&number).copied();
        named.or(last_leader).filter(|leader| leader.raft_id() == number).map(|leader| leader.node)
    }

    pub fn pause(&self, paused: bool) {
        self.paused.send_replace(paused);
    }

    /// Returns the reason the log has stopped.
    pub fn failure(&self) -> String {
        let fatal = self.raft.metrics().borrow_watched().running_state.clone().err();
        let fatal = fatal.map_or_else(|| "a Raft task panicked".into(), |why| why.to_string());
        self.store.failure().unwrap_or(fatal)
    }

    pub fn stopped_error(&self) -> ConsensusError {
        ConsensusError::Failed { reason: self.failure() }
    }

    /// Repeats a write while this node leads but cannot append yet: no majority has acknowledged it lately, or an
    /// earlier entry must commit first. The caller limits the time.
    pub async fn write<T, F>(&self, write: impl Fn() -> F) -> Result<T, ConsensusError>
    where
        F: Future<Output = Result<T, WriteError>>,
    {
        use ChangeMembershipError::{InProgress, UncommittedLeaderLog};
        loop {
            match write().await {
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))
                    if to.reason == ForwardReason::LeaseExpired => {}
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    InProgress(_) | UncommittedLeaderLog(_),
                ))) => {}
                written => return written.map_err(|error| self.write_error(error)),
            }
            tokio::time::sleep(WRITE_RETRY).await;
        }
    }

    fn write_error(&self, error: WriteError) -> ConsensusError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => {
                let leader = to.leader_node.map(|participant| participant.node);
                ConsensusError::NotLeader { leader: leader.or_else(|| self.leader()) }
            }
            // Another leader may still commit the entry.
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ConsensusError::Unknown,
            RaftError::APIError(error) => {
                warn!(%error, "Raft write rejected");
                ConsensusError::Unknown
            }
            RaftError::Fatal(Fatal::Stopped) if self.store.failure().is_none() => {
                ConsensusError::Unknown
            }
            RaftError::Fatal(_) => self.stopped_error(),
        }
    }
}

impl RaftConsensus {
    /// Opens the log's directory. Nothing runs until [`start`](Self::start).
    pub async fn open(
        options: RaftOptions,
        transport: Arc<dyn PeerTransport>,
    ) -> Result<Self, LogOpenError> {
        let store = RaftStore::open(&options, false).await?;
        let inner = Arc::new(RaftInner {
            log_state: watch::Sender::default(),
            rejected_peers: Arc::default(),
            running: RwLock::new(None),
            store: tokio::sync::Mutex::new(Some(store)),
            acknowledgers: OnceLock::new(),
            options,
            transport,
        });
        Ok(Self(inner))
    }

    /// Resumes the persisted group, if any: immediately, or once enough other voters have
    /// acknowledged this node's boot (rule 18).
    pub fn start(&self, acknowledgers: BootAcks) -> BoxFuture<'_, Result<(), LogOpenError>> {
        // Boxed, or the calling crate would compile all of openraft again.
        Box::pin(async move {
            let held = self.0.store.lock().await;
            // Set once: a process has exactly one boot.
            if self.0.acknowledgers.set(acknowledgers.clone()).is_ok() {
                tokio::spawn(wait_for_boot_acks(Arc::downgrade(&self.0), acknowledgers));
            }
            let Some(store) = held.as_ref().filter(|_| self.0.running().is_none()) else {
                return Ok(());
            };
            let unusable =
                |reason| LogOpenError::Unusable { dir: self.0.options.dir.clone(), reason };
            self.0.start(store).await.map_err(unusable)
        })
    }

    /// Returns whether a group is persisted.
    pub async fn has_group(&self) -> bool {
        let store = self.0.store.lock().await;
        store.as_ref().is_some_and(|store| store.read(|persisted| persisted.binding.is_some()))
    }

    /// Returns the RPC handler for [`Service::Log`](nomad_ports::peer_transport::Service::Log).
    pub fn handler(&self) -> Arc<dyn PeerHandler> {
        Arc::new(Handler::new(Arc::downgrade(&self.0)))
    }

    /// Returns the number of messages refused because no correct member sends them.
    pub fn refused(&self) -> u64 {
        self.0.rejected_peers.lock().refused()
    }

    /// Stops Raft and closes the database, leaving the log on disk.
    pub async fn close(&self) {
        let mut store = self.0.store.lock().await;
        self.0.stop().await;
        if let Some(store) = store.take() {
            store.close().await;
        }
    }
}

impl RaftInner {
    pub fn running(&self) -> Option<Arc<RunningLog>> {
        self.running.read().clone()
    }

    fn require_running(&self) -> Result<Arc<RunningLog>, ConsensusError> {
        if let Some(running) = self.running() {
            return Ok(running);
        }
        match &self.log_state.borrow().failed {
            Some(reason) => Err(ConsensusError::Failed { reason: reason.clone() }),
            None => Err(ConsensusError::NoGroup),
        }
    }

    fn set_running(&self, running: Option<RunningLog>) {
        let mut slot = self.running.write();
        *slot = running.map(Arc::new);
    }

    /// Starts Raft for the persisted group, if any.
    async fn start(&self, store: &Arc<RaftStore>) -> Result<(), String> {
        let Some(GroupIncarnation { group, incarnation }) =
            store.read(|persisted| persisted.binding.clone())
        else {
            return Ok(());
        };
        let handle = store.handle();
        let me = self.options.node;
        let is_held_back = |acknowledgers: &BootAcks| {
            !store.read(|persisted| eligibility::is_eligible(persisted, me, acknowledgers))
        };
        if self.acknowledgers.get().is_some_and(is_held_back) {
            info!(%group, claim = incarnation, "the group's log waits for other voters to acknowledge this node's boot");
            observer::publish(&self.log_state, eligibility::held_back_state(handle)?);
            return Ok(());
        }
        let (published, applied) = watch::channel(AppliedState::default());
        let machine = TableStateMachine::new(handle.clone(), published)?;
        let (me, times) =
            (Participant { node: self.options.node, incarnation }, self.options.times);
        let token = store.read(|persisted| {
            persisted.credentials.as_ref().map_or(0, |credentials| credentials.token())
        });
        let transport = Arc::clone(&self.transport);
        let caller = RaftClient {
            me,
            group: group.as_str().into(),
            token,
            transport,
            learners: Arc::default(),
        };
        let config = Arc::new(times.config(&group).validate().map_err(|error| error.to_string())?);
        let (network, log) = (caller.clone(), LogStore::new(handle));
        // Spawned so that openraft's tracing spans do not nest under the caller's.
        let made = async move { Raft::new(me.raft_id(), config, network, log, machine).await };
        let made = tokio::spawn(made).await.map_err(|error| error.to_string())?;
        let raft = made.map_err(|error| error.to_string())?;
        let context = Arc::new(RaftContext {
            caller,
            raft,
            store: Arc::clone(store),
            times,
            applied,
            campaign: Notify::new(),
            paused: watch::Sender::new(false),
            inbound_lock: tokio::sync::Mutex::default(),
            rejected_peers: Arc::clone(&self.rejected_peers),
            opened: leader_transfer::now(),
            incoming: tokio::sync::Mutex::default(),
            membership_lock: tokio::sync::Mutex::default(),
            last_leader: Mutex::default(),
            transfer_target: Mutex::default(),
        });
        info!(%group, claim = incarnation, "the group's log is open");
        // Publish the recovered state before returning, so that it never appears to regress.
        let (metrics, state) = (context.raft.metrics(), context.applied.borrow().clone());
        let first = context.log_state(&metrics.borrow_watched(), &state, None);
        observer::publish(&self.log_state, first);
        let observer = observer::run(Arc::clone(&context), self.log_state.clone());
        let tasks = vec![
            spawn_supervised(&context, &self.log_state, observer),
            spawn_supervised(&context, &self.log_state, election::run(Arc::clone(&context))),
            spawn_supervised(&context, &self.log_state, election::end_pauses(Arc::clone(&context))),
            spawn_supervised(
                &context,
                &self.log_state,
                election::send_heartbeats(Arc::clone(&context)),
            ),
        ];
        self.set_running(Some(RunningLog { context, tasks }));
        Ok(())
    }

    /// Stops Raft if it is running.
    pub async fn stop(&self) {
        let Some(running) = self.running() else { return };
        self.set_running(None);
        running.tasks.iter().for_each(AbortHandle::abort);
        if timeout(STOP_LIMIT, running.context.raft.shutdown()).await.is_err() {
            warn!("the group's log did not stop within {STOP_LIMIT:?}");
        }
    }

    /// Replaces the persisted log with one for another group or incarnation, or with none, and
    /// starts it.
    async fn rebind(
        &self,
        binding: Option<&GroupIncarnation>,
        credentials: Option<GroupCredentials>,
        entries: &[RaftEntry],
    ) -> Result<(), ConsensusError> {
        let held = self.store.lock().await;
        let failed = |reason| ConsensusError::Failed { reason };
        let store = held.as_ref().ok_or_else(|| failed("the log is closed".into()))?;
        let is_persisted = store.read(|persisted| persisted.binding.as_ref() == binding);
        if is_persisted && (binding.is_none() || self.running().is_some()) {
            return Ok(());
        }
        self.stop().await;
        // Never recreate the state of the same participant: it may have voted.
        let made = if is_persisted {
            store.failure().map_or(Ok(()), Err)
        } else {
            store.replace(binding, credentials, entries).await
        };
        let changed = match made {
            Ok(()) => self.start(store).await,
            Err(reason) => Err(reason),
        };
        if let Err(reason) = changed {
            let state = LogState { failed: Some(reason.clone()), ..LogState::default() };
            observer::publish(&self.log_state, state);
            return Err(failed(reason));
        }
        if binding.is_none() {
            observer::publish(&self.log_state, LogState::default());
        }
        Ok(())
    }

    async fn recover(&self, entries: RecoveryEntries) -> Result<(), ConsensusError> {
        let held = self.store.lock().await;
        let failed = |reason| ConsensusError::Failed { reason };
        let store = held.as_ref().ok_or_else(|| failed("the log is closed".into()))?;
        self.stop().await;
        let recovered = match recovery::write(store.handle(), self.options.node, entries).await {
            Ok(()) => self.start(store).await,
            Err(reason) => Err(reason),
        };
        recovered.map_err(|reason| {
            // The `group_table` actor reopens a failed log.
            self.log_state.send_modify(|state| state.failed = Some(reason.clone()));
            failed(reason)
        })
    }

    async fn resume(&self) -> Result<(), ConsensusError> {
        let mut held = self.store.lock().await;
        let is_healthy = held.as_ref().is_some_and(|store| store.failure().is_none());
        if is_healthy && self.log_state.borrow().failed.is_none() {
            return Ok(());
        }
        self.stop().await;
        if let Some(store) = held.take() {
            store.close().await;
        }
        let resumed = match RaftStore::open(&self.options, true).await {
            Ok(store) => {
                let store = held.insert(store);
                if store.read(|persisted| persisted.binding.is_none()) {
                    observer::publish(&self.log_state, LogState::default());
                }
                self.start(store).await
            }
            Err(error) => Err(error.to_string()),
        };
        resumed.map_err(|reason| {
            let failed = Some(reason.clone());
            self.log_state.send_modify(|state| state.failed = failed);
            ConsensusError::Failed { reason }
        })
    }
}

/// Spawns a task of the running log. If it panics, the log is published as failed, and the
/// `group_table` actor reopens it.
fn spawn_supervised(
    context: &RaftContext,
    log_state: &watch::Sender<LogState>,
    task: impl Future<Output = ()> + Send + 'static,
) -> AbortHandle {
    let (raft, log_state) = (context.raft.clone(), log_state.clone());
    let supervised = async move {
        if AssertUnwindSafe(task).catch_unwind().await.is_err() {
            // Stopped first, so that the observer does not publish it as healthy again.
            let _ = raft.shutdown().await;
            log_state.send_modify(|state| state.failed = Some("a task of the log panicked".into()));
        }
    };
    tokio::spawn(supervised).abort_handle()
}

/// Starts a held-back log once enough voters have acknowledged the boot.
async fn wait_for_boot_acks(log: Weak<RaftInner>, mut acknowledgers: BootAcks) {
    while acknowledgers.changed().await.is_ok() {
        let Some(log) = log.upgrade() else { return };
        let held = log.store.lock().await;
        let Some(store) = held.as_ref().filter(|_| log.running().is_none()) else { continue };
        if let Err(reason) = log.start(store).await {
            log.log_state.send_modify(|state| state.failed = Some(reason));
        }
    }
}

impl Consensus for RaftConsensus {
    fn watch(&self) -> watch::Receiver<LogState> {
        self.0.log_state.subscribe()
    }

    fn found(&self, table: GroupTable) -> BoxFuture<'static, Result<(), ConsensusError>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move {
            let me = inner.options.node;
            let binding =
                table.incarnation_of(&me).ok_or(ConsensusError::NotAMember { node: me })?;
            let founder = Participant { node: me, incarnation: binding.incarnation };
            let credentials = inner
                .options
                .credentials_factory
                .as_ref()
                .map(|make| make(binding.incarnation))
                .transpose();
            let credentials = credentials.map_err(|reason| ConsensusError::Failed { reason })?;
            inner
                .rebind(Some(&binding), credentials, &types::first_entries(founder, table))
                .await?;
            let running = inner.require_running()?;
            // The sole voter elects itself and applies the initial entries.
            let mut metrics = running.context.raft.metrics();
            let mut log_state = inner.log_state.subscribe();
            let leads = async {
                let _ =
                    metrics.wait_until(|m| m.state.is_leader() || m.running_state.is_err()).await;
                let _ = log_state.wait_for(|s| s.table.is_some() || s.failed.is_some()).await;
            };
            match timeout(inner.options.times.propose_limit, leads).await {
                Err(_) => Err(ConsensusError::Unknown),
                Ok(()) => match &inner.log_state.borrow().failed {
                    Some(reason) => Err(ConsensusError::Failed { reason: reason.clone() }),
                    None => Ok(()),
                },
            }
        })
    }

    fn follow(
        &self,
        group: String,
        incarnation: u64,
        credentials: Option<Box<GroupCredentials>>,
    ) -> BoxFuture<'static, Result<(), ConsensusError>> {
        let inner = Arc::clone(&self.0);
        let credentials = credentials.map(|credentials| *credentials);
        let binding = GroupIncarnation { group, incarnation };
        Box::pin(async move { inner.rebind(Some(&binding), credentials, &[]).await })
    }

    fn recover(&self, entries: RecoveryEntries) -> BoxFuture<'static, Result<(), ConsensusError>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move { inner.recover(entries).await })
    }

    fn propose(
        &self,
        command: TableCommand,
    ) -> BoxFuture<'static, Result<Applied, ConsensusError>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move {
            let running = inner.require_running()?;
            let context = &running.context;
            let written =
                context.write(|| context.raft.client_write(RaftRecord::Command(command.clone())));
            match timeout(context.times.propose_limit, written).await {
                Err(_) => Err(ConsensusError::Unknown),
                Ok(Ok(written)) => {
                    // Read-your-writes: wait until the watched state includes the entry.
                    let mut state = inner.log_state.subscribe();
                    let shown = state.wait_for(|state| {
                        state.applied >= written.log_id.index || state.failed.is_some()
                    });
                    let _ = timeout(context.times.propose_limit, shown).await;
                    Ok(written.data)
                }
                Ok(Err(error)) => Err(error),
            }
        })
    }

    fn change_membership(
        &self,
        voters: BTreeSet<NodeId>,
        learners: BTreeSet<NodeId>,
    ) -> BoxFuture<'static, Result<(), ConsensusError>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move {
            let running = inner.require_running()?;
            let changed = running.context.change_membership(&voters, &learners);
            let limit = running.context.times.propose_limit;
            timeout(limit, changed).await.unwrap_or(Err(ConsensusError::Unknown))
        })
    }

    fn campaign(&self) {
        if let Some(running) = self.0.running() {
            running.context.campaign.notify_one();
        }
    }

    fn pause_heartbeats(&self, transfer_target: Option<NodeId>) {
        if let Some(running) = self.0.running() {
            running.context.set_transfer_target(transfer_target);
        }
    }

    fn leave(&self) -> BoxFuture<'static, Result<(), ConsensusError>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move { inner.rebind(None, None, &[]).await })
    }

    fn resume(&self) -> BoxFuture<'static, Result<(), ConsensusError>> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move { inner.resume().await })
    }

    fn group(&self) -> Option<String> {
        self.0.running().map(|running| running.context.group().to_owned())
    }
}
