//! The sweeper's store reads. All of them may block and run on blocking threads.

use std::{collections::BTreeSet, sync::Arc};

use nomad_core::{
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{UnixMs, UnixSecs},
        work_budget::Work,
    },
    register::{Ballot, Value},
    repair::{
        self, Expired, RegisterCursor, RegisterScan, RepairScope, ReplicaHead, SLOW_SCAN_US,
        ScanHead, SharedPart, digest::BucketSet,
    },
    state_machine::NoResponse,
};
use nomad_ports::{
    ObjectStore,
    object_store::{RegisterHead, StoreError},
    page_len, spawn_blocking,
};
use nomad_runtime::ActorSystem;

/// Registers that a scan reads on one blocking thread.
const SCAN_PART_LEN: usize = 20_000;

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
        ScanHead {
            id,
            accepted,
            version,
            checksum,
            is_live,
            forgotten_from,
            has_pending_transfer,
            last_recorded_at: head.last_recorded_at,
        }
    };
    Ok(heads.into_iter().map(head).collect())
}

/// Scans all registers, in parts. Once no comparison waits for the scan any more, the work budget paces it.
pub(super) async fn scan(
    store: Arc<dyn ObjectStore>,
    system: ActorSystem,
    scope: RepairScope,
    alive: BTreeSet<NodeId>,
) -> Result<RegisterScan, NoResponse> {
    let now = system.clock.wall();
    let paced_from = system.clock.monotonic().plus_us(SLOW_SCAN_US);
    let mut scan = RegisterScan::begin(&scope);
    let reader = Arc::clone(&store);
    let advance = Arc::new(move |mut scan: RegisterScan, cursor| {
        let read =
            |shard, after: Option<&ObjectId>, limit| shard_heads(&*reader, shard, after, limit);
        scan.advance(&scope, &alive, now, cursor, page_len(SCAN_PART_LEN), read)
            .map(|next| (scan, next))
    });
    let mut next = Some(RegisterCursor::default());
    while let Some(cursor) = next {
        let advance = Arc::clone(&advance);
        let before = scan.registers;
        (scan, next) =
            spawn_blocking(move || advance(scan, cursor)).await.map_err(|_| NoResponse)??;
        system.pacer.spend(Work::Scan, (scan.registers - before) as usize);
        if system.clock.monotonic() >= paced_from {
            system.pacer.wait(Work::Scan, u64::MAX).await;
        }
    }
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

pub(super) fn ballots(
    store: &dyn ObjectStore,
    ids: &[ObjectId],
) -> Result<Vec<Ballot>, NoResponse> {
    let read_ballot = |id| {
        let head = store.register_head(id).map_err(|error| log_read_error(&error))?;
        Ok(head.filter(|it| !it.is_damaged).map_or(Ballot::NONE, |it| it.accepted))
    };
    ids.iter().map(read_ballot).collect()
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
