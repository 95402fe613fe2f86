//! The figures of the objects of the group: the outbox, the rounds, the hedges, the ledger, repair. Read when they are asked for.

use std::fmt;

use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};
use serde::Serialize;

use crate::metrics::{put_counters, put_gauges};
use nomad_core::{
    ledger::LedgerSyncStatus,
    model::{hlc, time::UnixMs},
    outbox::OutboxStats,
    repair::RepairStatus,
};
use nomad_runtime::ActorSystem;
use nomad_service::{ReadPath, StorageStats};

/// Reads them.
pub struct StorageCollector {
    /// For the time.
    pub system: ActorSystem,
    /// What the actors show of themselves.
    pub stats: StorageStats,
    /// The way to read, which counts hedges.
    pub reads: ReadPath,
}

impl fmt::Debug for StorageCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StorageCollector")
    }
}

impl Collector for StorageCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let StorageStats { outbox, rounds, ledger, repair, conflicts } = &self.stats;
        let (outbox, rounds) = (outbox.read(), rounds.read());
        let (ledger, repair) = (ledger.read(), repair.read());
        let now = self.system.clock.wall().0;
        let seconds = |since: Option<UnixMs>| {
            since.map_or(0.0, |since| now.saturating_sub(since.0) as f64 / 1_000.0)
        };
        let trouble = self.system.clock.fault();
        let gauges = [
            (
                "clock_ahead_seconds",
                "How far this node's clock is ahead of those of its group; 0 = within clock.maxSkew",
                trouble.map_or(0.0, |trouble| trouble.ahead_ms() as f64 / 1_000.0),
            ),
            ("outbox_entries", "Fast writes that wait to be replicated", outbox.entries as f64),
            ("outbox_bytes", "Bytes of these writes", outbox.bytes as f64),
            (
                "outbox_oldest_seconds",
                "Age of the oldest of them",
                seconds(outbox.oldest.map(hlc::to_wall)),
            ),
            ("outbox_merging", "Those that are being replicated", outbox.in_flight as f64),
            (
                "ledger_keeps",
                "1 while this node keeps its group's ledger",
                f64::from(u8::from(ledger.has_full_ledger)),
            ),
            ("ledger_objects", "Objects in the ledger", ledger.objects as f64),
            ("ledger_replicas", "Replicas in the ledger", ledger.holdings as f64),
            (
                "under_replicated_objects",
                "Objects whose newest version too few members hold, where the ledger is kept",
                ledger.totals.map_or(0, |registry| registry.under_replicated) as f64,
            ),
            ("repair_left", "Objects that wait for a repair or are in one", repair.left as f64),
            (
                "repair_oldest_seconds",
                "For how long the oldest of them waits",
                seconds(repair.oldest),
            ),
            (
                "repair_kept_tombstones",
                "Tombstones that have to stay for now",
                repair.retained_tombstones as f64,
            ),
        ];
        put_gauges(&mut encoder, gauges)?;
        let counters = [
            ("outbox_drained", "Fast writes that were replicated", outbox.drained),
            ("outbox_retried", "Times that this failed and is tried again", outbox.retried),
            ("outbox_discarded", "Fast writes dropped as too old", outbox.discarded),
            ("rounds_prepares", "First phases of rounds begun", rounds.prepares),
            ("rounds_accepts", "Second phases of rounds begun", rounds.accepts),
            ("rounds_piggybacks", "Second phases that needed no first one", rounds.piggybacks),
            (
                "rounds_baseless",
                "Replicas that lacked the object which a move builds on, and got all of it",
                rounds.missing_base,
            ),
            ("rounds_batched", "Changes decided along with others of their object", rounds.batched),
            ("rounds_agreed", "Safe reads that needed no round", rounds.agreed),
            ("rounds_conflicts", "Rounds that met another one and began again", rounds.conflicts),
            ("rounds_resends", "Messages of rounds sent again", rounds.resends),
            ("rounds_rescans", "Rounds for a change of the members", rounds.rescans),
            (
                "rounds_forced",
                "Copies of objects that had lost the majority of their replicas in a change",
                rounds.forced,
            ),
            ("unknown_outcomes", "Requests for a round whose outcome is unknown", rounds.unknown),
            ("no_quorum", "Requests for a round that had no quorum in time", rounds.no_quorum),
            (
                "rounds_declined",
                "Requests for a round refused because stores of replicas do not take them",
                rounds.declined,
            ),
            ("rounds_busy", "Requests for a round refused as busy", rounds.busy),
            ("rounds_dropped", "Messages of other members dropped", rounds.dropped),
            (
                "rounds_changed_on_the_way",
                "Messages of other members dropped because the value in them has changed on the way",
                rounds.checksum_failures,
            ),
            (
                "rounds_damaged",
                "Times that a round met a register of this node that does not read back",
                rounds.damaged,
            ),
            (
                "rounds_ahead",
                "Values refused because their versions are from the future",
                rounds.future_versions,
            ),
            (
                "read_hedges",
                "Fast reads that asked another member because one was slow",
                self.reads.hedges(),
            ),
            ("ledger_notices", "Notices of other members taken", ledger.notifications),
            ("ledger_gaps", "Notices of other members that were missing", ledger.gaps),
            ("ledger_corrected", "Entries that a comparison has corrected", ledger.corrected),
            ("repair_comparisons", "Comparisons with other members finished", repair.compared),
            ("repair_equal", "Comparisons that found no difference", repair.equal),
            ("repair_interrupted", "Comparisons that were not finished", repair.interrupted),
            ("repair_differing", "Objects whose replicas differed", repair.differing),
            ("repair_repaired", "Objects that were repaired", repair.repaired),
            ("repair_repaired_bytes", "Bytes that repairs have moved", repair.repaired_bytes),
            ("repair_expired", "Expired objects that were made tombstones", repair.expired),
            ("repair_cleared", "Tombstones that were cleared away", repair.purged),
            (
                "conflicts",
                "Objects that two groups had both changed when they became one",
                conflicts.found(),
            ),
            ("conflicts_dropped", "Those whose losing value is not kept", conflicts.dropped()),
            ("repair_failed", "Rounds of repair that were given up", repair.failed),
        ];
        put_counters(&mut encoder, counters)?;
        Ok(())
    }
}

/// The fast writes of this node that no quorum has yet.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OutboxStatus {
    /// How many objects are written so.
    pub entries: u64,
    /// Their bytes, with those of the ids and a little for each.
    pub bytes: u64,
    /// When the oldest of them was written, in milliseconds since 1970; null when there are none.
    pub oldest: Option<u64>,
    /// How many are being replicated.
    pub merging: u64,
    /// How many were replicated since the node was started.
    pub drained: u64,
    /// How often that failed, to be tried again.
    pub retried: u64,
}

impl From<OutboxStats> for OutboxStatus {
    fn from(stats: OutboxStats) -> Self {
        Self {
            entries: stats.entries,
            bytes: stats.bytes,
            oldest: stats.oldest.map(|oldest| hlc::to_wall(oldest).0),
            merging: stats.in_flight,
            drained: stats.drained,
            retried: stats.retried,
        }
    }
}

/// The ledger of the group, as this node keeps it.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LedgerStatus {
    /// Whether this node keeps it: the super-peer does, and the redundant ones. If not, the rest is of this node alone.
    pub keeps: bool,
    /// Whether all members have said what they hold.
    pub complete: bool,
    /// How many objects are in it.
    pub objects: u64,
    /// How many replicas of them.
    pub replicas: u64,
    /// How many objects have their newest version on fewer members than they should; null where it is not known.
    pub under_replicated: Option<u64>,
    /// Since when there are any, in milliseconds since 1970; null when there are none.
    pub under_replicated_since: Option<u64>,
    /// Some of them.
    pub under_replicated_ids: Vec<String>,
}

impl From<LedgerSyncStatus> for LedgerStatus {
    fn from(status: LedgerSyncStatus) -> Self {
        let ids = status.under_replicated.iter().map(ToString::to_string);
        Self {
            keeps: status.has_full_ledger,
            complete: status.complete,
            objects: status.objects,
            replicas: status.holdings,
            under_replicated: status.totals.map(|registry| registry.under_replicated),
            under_replicated_since: status.under_replicated_since.map(|at| at.0),
            under_replicated_ids: ids.collect(),
        }
    }
}

/// What repair has done since the node was started, and what it is at.
#[derive(Debug, Clone, Serialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RepairStatusShown {
    /// Since when it is at work, in milliseconds since 1970; null when there is nothing to do.
    pub running_since: Option<u64>,
    /// The member that it compares with; null between comparisons.
    pub comparing_with: Option<String>,
    /// The members that are still to be compared with because somebody asked for it.
    pub ordered: u64,
    /// Comparisons finished.
    pub compared: u64,
    /// When the last one was, in milliseconds since 1970.
    pub last_compared: Option<u64>,
    /// Objects whose replicas differed.
    pub differing: u64,
    /// Objects that were repaired.
    pub repaired: u64,
    /// Objects that wait for a repair or are in one.
    pub left: u64,
    /// Since when the oldest of them waits, in milliseconds since 1970.
    pub oldest: Option<u64>,
    /// Expired objects that were made tombstones.
    pub expired: u64,
    /// Tombstones that were cleared away.
    pub cleared: u64,
    /// Tombstones that have to stay for now.
    pub kept_tombstones: u64,
    /// The member that does not answer, for whose sake they stay.
    pub kept_for: Option<String>,
    /// Rounds that were given up; the next comparison finds their objects again.
    pub failed: u64,
}

impl From<RepairStatus> for RepairStatusShown {
    fn from(status: RepairStatus) -> Self {
        Self {
            running_since: status.running_since.map(|at| at.0),
            comparing_with: status.comparing.map(|node| node.to_string()),
            ordered: status.requested,
            compared: status.compared,
            last_compared: status.last_compared.map(|at| at.0),
            differing: status.differing,
            repaired: status.repaired,
            left: status.left,
            oldest: status.oldest.map(|at| at.0),
            expired: status.expired,
            cleared: status.purged,
            kept_tombstones: status.retained_tombstones,
            kept_for: status.gc_blocked_by.map(|node| node.to_string()),
            failed: status.failed,
        }
    }
}
