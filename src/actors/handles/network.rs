//! This node's copy of the network table, and the handle through which the node uses it.

use std::{io, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;

use crate::{messages::network_table::NetworkTableMsg, rpc::group_client::GroupClient};
use nomad_core::{
    home::{
        GroupName,
        group_message::{GroupRequest, GroupResponse},
        lost_groups::LostGroups,
    },
    model::time::UnixMs,
    network::{
        command::NetworkCommand,
        status::{NetworkError, NetworkStatus},
        table::NetworkTable,
    },
    network_node::update::SignedTable,
};
use nomad_runtime::{Address, AskError, RequestContext};

/// Durably stores a table, or removes the stored one. May block.
pub type TableWriter = Box<dyn Fn(Option<&SignedTable>) -> io::Result<()> + Send + Sync>;

/// Holds the table across restarts of the actor. A table is used before it is on disk: an older one
/// after a crash costs only time, since a group's table floor is durable.
pub struct TableStore {
    signed: watch::Sender<Option<Arc<SignedTable>>>,
    status: watch::Sender<Arc<NetworkStatus>>,
    /// The writer, and what it has last stored. Locked for the duration of a write.
    disk: Mutex<(TableWriter, Option<Arc<SignedTable>>)>,
    /// A group that this node has seen end as the last one of its network.
    ended: Mutex<Option<GroupName>>,
    /// The lost and ended groups that a release without a table has stored.
    pub(crate) former: LostGroups,
    /// The number of lost groups when the last complete adoption pass of this node began.
    pub(crate) adopted: std::sync::atomic::AtomicU32,
    /// The number of replicas that this node has reported in the last pass over all slots.
    pub(crate) reported: std::sync::atomic::AtomicU64,
}

impl TableStore {
    /// Creates the store from what is on disk.
    pub fn new(signed: Option<SignedTable>, former: LostGroups, write: TableWriter) -> Arc<Self> {
        let signed = signed.map(Arc::new);
        let table = signed.as_ref().map(|signed| Arc::clone(&signed.table));
        Arc::new(Self {
            status: watch::Sender::new(Arc::new(NetworkStatus { table, ..Default::default() })),
            disk: Mutex::new((write, signed.clone())),
            signed: watch::Sender::new(signed),
            ended: Mutex::default(),
            former,
            reported: Default::default(),
            adopted: Default::default(),
        })
    }

    pub fn status(&self) -> Arc<NetworkStatus> {
        Arc::clone(&self.status.borrow())
    }

    /// See [`NetworkTable::aging_time`].
    pub fn aging_time(&self, now: UnixMs) -> UnixMs {
        self.status.borrow().table.as_ref().map_or(now, |table| table.aging_time(now))
    }

    pub fn watch(&self) -> watch::Receiver<Arc<NetworkStatus>> {
        self.status.subscribe()
    }

    /// Forgets the table if a group that has dissolved was the only one in it. Nobody else could
    /// record that, and the node's next group would wait for it.
    pub fn on_dissolved(&self, group: &str) {
        if self.status().table.as_ref().is_some_and(|table| lists_only(table, group)) {
            *self.ended.lock() = Some(group.into());
            self.install(None);
        }
    }

    /// Writes the current table, unless the disk has it. May block.
    pub fn flush(&self) {
        let mut disk = self.disk.lock();
        let signed = self.signed();
        if disk.1.as_ref().map(Arc::as_ptr) == signed.as_ref().map(Arc::as_ptr) {
            return;
        }
        match (disk.0)(signed.as_deref()) {
            Ok(()) => disk.1 = signed,
            Err(error) => {
                warn!(%error, "cannot store the network table; a restart will use an older one")
            }
        }
    }

    pub(crate) fn signed(&self) -> Option<Arc<SignedTable>> {
        self.signed.borrow().clone()
    }

    /// Takes the table of a group again that this node has given up, and has joined once more.
    pub(crate) fn on_joined(&self, group: &str) {
        self.ended.lock().take_if(|ended| **ended == *group);
    }

    pub(crate) fn install(&self, signed: Option<Arc<SignedTable>>) {
        // A group that this node has only given up may have continued, and lists the node's next group.
        let ended = self.ended.lock().clone();
        let signed = signed.filter(|it| ended.is_none_or(|group| !lists_only(&it.table, &group)));
        if signed.is_none() && self.signed.borrow().is_none() {
            return;
        }
        let table = signed.as_ref().map(|signed| Arc::clone(&signed.table));
        self.status.send_modify(|status| Arc::make_mut(status).table = table);
        self.signed.send_replace(signed);
    }

    pub(crate) fn set_unreachable(&self, group: GroupName, since: Option<UnixMs>) {
        self.status.send_modify(|status| {
            let unreachable = &mut Arc::make_mut(status).unreachable;
            unreachable.remove(&group);
            unreachable.extend(since.map(|since| (group, since)));
        });
    }

    pub(crate) fn clear_unreachable(&self) {
        self.status.send_modify(|status| Arc::make_mut(status).unreachable.clear());
    }

    /// Writes each new table. Those that arrive during a write share the next one.
    pub(crate) async fn persist_changes(self: Arc<Self>) {
        let mut changes = self.signed.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let store = Arc::clone(&self);
            // `flush` logs its own failure.
            let _ = nomad_ports::spawn_blocking(move || store.flush()).await;
        }
    }
}

fn lists_only(table: &NetworkTable, group: &str) -> bool {
    table.live_groups().all(|(it, _)| **it == *group)
}

/// Access to the network table. Cheap to clone.
#[derive(Clone)]
pub struct NetworkHandle {
    tables: Arc<TableStore>,
    actor: Address<NetworkTableMsg>,
    from: Arc<str>,
}

impl NetworkHandle {
    pub fn new(tables: Arc<TableStore>, actor: Address<NetworkTableMsg>) -> Self {
        Self { tables, actor, from: "client".into() }
    }

    /// Returns this node's copy of the table, and the groups that do not respond.
    pub fn status(&self) -> Arc<NetworkStatus> {
        self.tables.status()
    }

    pub fn watch(&self) -> watch::Receiver<Arc<NetworkStatus>> {
        self.tables.watch()
    }

    /// Returns how many of this node's replicas the last import has covered.
    pub fn imported_replicas(&self) -> u64 {
        self.tables.reported.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Returns a table that was current after the call began (network rule 7).
    ///
    /// # Errors
    /// The root does not respond, or does not list this node's group.
    pub async fn confirm(&self, cx: RequestContext) -> Result<Arc<NetworkTable>, NetworkError> {
        match self.actor.ask(&self.from, cx, |reply| NetworkTableMsg::Confirm { reply }).await {
            Ok(Err(NetworkError::OutcomeUnknown)) | Err(AskError::Gone { .. }) => {
                Err(NetworkError::Busy)
            }
            Ok(result) => result,
            Err(AskError::DeadlinePassed { .. }) => Err(match &self.status().table {
                Some(table) => NetworkError::Unreachable { group: table.root().clone() },
                None => NetworkError::NotJoined,
            }),
        }
    }

    /// Declares groups lost (network rule 8), and returns the table that says so. Idempotent.
    ///
    /// # Errors
    /// One of them responds, or a group that is needed does not: the root, or, if the root is among
    /// them, any other one.
    pub async fn declare_lost(
        &self,
        cx: RequestContext,
        groups: Vec<GroupName>,
    ) -> Result<Arc<NetworkTable>, NetworkError> {
        let make = |reply| NetworkTableMsg::DeclareLost { groups, reply };
        self.actor.ask(&self.from, cx, make).await.unwrap_or(Err(NetworkError::OutcomeUnknown))
    }

    /// Has the root apply a command about balancing, and returns the table that shows it.
    ///
    /// # Errors
    /// The root does not respond or refuses it, or the network is not upgraded.
    pub async fn commit(
        &self,
        cx: RequestContext,
        command: NetworkCommand,
    ) -> Result<Arc<NetworkTable>, NetworkError> {
        let make = |reply| NetworkTableMsg::Commit { command: Box::new(command), reply };
        self.actor.ask(&self.from, cx, make).await.unwrap_or(Err(NetworkError::OutcomeUnknown))
    }

    /// Has this node probe a group, and compare tables with it.
    pub fn report_unreachable(&self, group: &GroupName) {
        let check = NetworkTableMsg::Check { group: group.clone() };
        self.actor.tell(&self.from, RequestContext::default(), check);
    }
}

/// Returns whether a quorum of the group responds. A group that has only a minority left may be
/// declared lost.
pub async fn is_group_reachable(
    groups: &GroupClient,
    cx: RequestContext,
    group: &GroupName,
) -> bool {
    let response = groups.ask(cx, group, &GroupRequest::probe()).await;
    matches!(response, Ok(GroupResponse::Ownership(_)))
}
