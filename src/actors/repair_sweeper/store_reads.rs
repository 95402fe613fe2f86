//! The sweeper's store reads. All of them may block and run on blocking threads.

use std::collections::BTreeSet;

use nomad_core::{
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{UnixMs, UnixSecs},
    },
    register::Value,
    repair::{
        self, Expired, RegisterCursor, RegisterScan, RepairScope, ReplicaHead, ScanHead,
        SharedPart, digest::BucketSet,
    },
    state_machine::NoResponse,
};
use nomad_ports::{
    ObjectStore,
    object_store::{RegisterHead, StoreError},
};

fn log_read_error(error: &StoreError) -> NoResponse {
    tracing::debug!(%error, "repair cannot read the store; retrying");
    NoResponse
}

/// Reads register heads. A corrupt one is reported without a version, so that anti-entropy sees a
/// difference and repairs it.
fn shard_heads(
    store: &dyn ObjectStore,
    shard: u8,
    after: Option<&ObjectId>,
    limit: usize,
) -> Result<Vec<ScanHead>, NoResponse> {
    let heads = store.registers(shard, after, limit).map_err(|error| log_read_error(&error))?;
    let head = |head: RegisterHead| {
        let RegisterHead { id, accepted, version, checksum, is_damaged, forgotten_from, .. } = head;
        let is_live = head.is_live || is_damaged;
        let version = version.filter(|_| !is_damaged);
        let has_pending_transfer = forgotten_from.is_none() && !is_damaged;
        ScanHead { id, accepted, version, checksum, is_live, forgotten_from, has_pending_transfer }
    };
    Ok(heads.into_iter().map(head).collect())
}

/// Scans all registers.
pub(super) fn scan(
    store: &dyn ObjectStore,
    scope: &RepairScope,
    alive: &BTreeSet<NodeId>,
    now: UnixMs,
) -> Result<RegisterScan, NoResponse> {
    let read = |shard, after: Option<&ObjectId>, limit| shard_heads(store, shard, after, limit);
    let scan = RegisterScan::run(scope, alive, now, read)?;
    Ok(scan.keeping_tombstones_of(|id| store.live_index().get(id, now).is_some()))
}

/// Searches the registers after `from` for garbage.
pub(super) fn resume_scan(
    store: &dyn ObjectStore,
    scope: &RepairScope,
    alive: &BTreeSet<NodeId>,
    now: UnixMs,
    from: RegisterCursor,
) -> Result<RegisterScan, NoResponse> {
    let read = |shard, after: Option<&ObjectId>, limit| shard_heads(store, shard, after, limit);
    let scan = RegisterScan::resume(scope, alive, now, from, read)?;
    Ok(scan.keeping_tombstones_of(|id| store.live_index().get(id, now).is_some()))
}

pub(super) struct WalkedPage {
    pub part: SharedPart,
    /// Includes the registers of other buckets and members.
    pub registers_read: usize,
}

/// Reads one page of the registers that this node shares with `other`.
pub(super) fn walk(
    store: &dyn ObjectStore,
    scope: &RepairScope,
    other: NodeId,
    buckets: &BucketSet,
    from: &RegisterCursor,
) -> Result<WalkedPage, NoResponse> {
    let mut registers_read = 0;
    let read = |shard, after: Option<&ObjectId>, limit| {
        shard_heads(store, shard, after, limit).inspect(|heads| registers_read += heads.len())
    };
    let part = repair::walk(scope, other, buckets, from, read)?;
    Ok(WalkedPage { part, registers_read })
}

/// Reads the heads of the given registers.
pub(super) fn heads(
    store: &dyn ObjectStore,
    ids: &[ObjectId],
) -> Result<Vec<Option<ReplicaHead>>, NoResponse> {
    let read_head = |id: &ObjectId| match store.register(id) {
        Ok(register) => Ok(register.and_then(|register| {
            let value_bytes = register.value.len_bytes() as u64;
            let checksum = register.value.checksum();
            let head = ReplicaHead { accepted: register.accepted, checksum, value_bytes };
            (!matches!(register.value, Value::Absent | Value::Damaged(_))).then_some(head)
        })),
        Err(error) => Err(log_read_error(&error)),
    };
    ids.iter().map(read_head).collect()
}

/// Lists expired objects, oldest first.
pub(super) fn expired(
    store: &dyn ObjectStore,
    now: UnixSecs,
    after: Option<&Expired>,
    limit: usize,
) -> Result<Vec<Expired>, NoResponse> {
    store.expired(now, after, limit).map_err(|error| log_read_error(&error))
}

/// Lists corrupt objects.
pub(super) fn damaged(store: &dyn ObjectStore) -> Result<Vec<ObjectId>, NoResponse> {
    store.damaged().map_err(|error| log_read_error(&error))
}
