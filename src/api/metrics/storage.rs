//! Metrics of the group's storage, read on each scrape: outbox, rounds, hedged reads, ledger and
//! repair.

use std::fmt;

use serde::Serialize;

use crate::metrics::{MetricSource, Scrape};
use nomad_core::{
    ledger::CounterStatus,
    model::{hlc, time::UnixMs},
    outbox::OutboxStats,
    repair::RepairStatus,
};
use nomad_runtime::ActorSystem;
use nomad_service::{ReadPath, StorageStats};

pub struct StorageCollector {
    pub system: ActorSystem,
    pub stats: StorageStats,
    /// Source of the hedge count.
    pub reads: ReadPath,
}

impl MetricSource for StorageCollector {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let StorageStats { outbox, rounds, ledger, repair, conflicts, transactions } = &self.stats;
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
            ("outbox_bytes", "Bytes of the fast writes in the outbox", outbox.bytes as f64),
            (
                "outbox_oldest_seconds",
                "Age of the oldest fast write in the outbox",
                seconds(outbox.oldest.map(hlc::to_wall)),
            ),
            (
                "lost_and_found_values",
                "Values in the lost-and-found of which this node is a replica, up to 1,000",
                conflicts.waiting() as f64,
            ),
            ("outbox_merging", "Fast writes being replicated", outbox.in_flight as f64),
            (
                "ledger_keeps",
                "1 while this node is in a group, whose counts it shows",
                f64::from(u8::from(ledger.has_group)),
            ),
            ("ledger_objects", "Objects in the ledger", ledger.count.objects as f64),
            (
                "ledger_segments",
                "Objects in the ledger that are segments of history",
                ledger.segments.unwrap_or_default() as f64,
            ),
            ("ledger_replicas", "Replicas in the ledger", ledger.count.replicas as f64),
            (
                "under_replicated_objects",
                "Objects whose newest version is on too few members; 0 before the first count",
                ledger.count.under_replicated.as_ref().map_or(0, |it| it.objects) as f64,
            ),
            ("repair_left", "Objects queued for repair or being repaired", repair.left as f64),
            ("repair_oldest_seconds", "Age of the oldest pending repair", seconds(repair.oldest)),
            (
                "repair_kept_tombstones",
                "Tombstones that wait for a watermark or for resends before they can be purged",
                repair.retained_tombstones as f64,
            ),
        ];
        scrape.gauges(gauges)?;
        let counters = [
            ("outbox_drained", "Fast writes that were replicated", outbox.drained),
            ("outbox_retried", "Retries of fast write replication", outbox.retried),
            (
                "outbox_discarded",
                "Fast writes that were too old to create their object, and became conflict losers",
                conflicts.outdated(),
            ),
            ("rounds_prepares", "Prepare phases started", rounds.prepares),
            ("rounds_accepts", "Accept phases started", rounds.accepts),
            ("rounds_piggybacks", "Accept phases that skipped prepare", rounds.piggybacks),
            ("rounds_combined", "Rounds that sent prepare and accept at once", rounds.combined),
            (
                "rounds_baseless",
                "Replicas that lacked the base of a move and were sent the whole object",
                rounds.missing_base,
            ),
            ("rounds_batched", "Changes batched with others of the same object", rounds.batched),
            ("rounds_agreed", "Safe reads that needed no round", rounds.agreed),
            ("rounds_conflicts", "Rounds restarted after a ballot conflict", rounds.conflicts),
            ("rounds_resends", "Round messages retransmitted", rounds.resends),
            ("rounds_rescans", "Objects rescanned for a membership change", rounds.rescans),
            (
                "rounds_forced",
                "Objects copied by force after losing their replica majority in a membership change",
                rounds.forced,
            ),
            ("unknown_outcomes", "Requests for a round whose outcome is unknown", rounds.unknown),
            ("no_quorum", "Requests for a round that had no quorum in time", rounds.no_quorum),
            (
                "rounds_declined",
                "Requests for a round refused by the stores of replicas",
                rounds.declined,
            ),
            ("rounds_busy", "Requests for a round refused as busy", rounds.busy),
            ("rounds_dropped", "Round messages from members dropped", rounds.dropped),
            (
                "rounds_changed_on_the_way",
                "Round messages dropped for a checksum failure of their value",
                rounds.checksum_failures,
            ),
            ("rounds_damaged", "Corrupt local registers encountered by rounds", rounds.damaged),
            (
                "rounds_ahead",
                "Values refused because their versions are from the future",
                rounds.future_versions,
            ),
            (
                "trigger_rounds",
                "Rounds that only evaluated triggers, acknowledged events, or read or removed waiting positions",
                rounds.trigger_steps,
            ),
            (
                "trigger_dropped",
                "Events of triggers that were dropped at a limit",
                rounds.dropped_events,
            ),
            (
                "history_dropped",
                "Positions that history has dropped at a limit",
                rounds.dropped_samples,
            ),
            (
                "late_moves",
                "Moves that were ignored, because the object had a newer position",
                rounds.late_moves,
            ),
            (
                "read_hedges",
                "Fast reads hedged to another member because the first was slow",
                self.reads.hedges(),
            ),
            (
                "ledger_notices",
                "Reports of writes that other members have sent to the ledger",
                ledger.reports,
            ),
            ("ledger_gaps", "Counts of the ledger that lacked a member", ledger.incomplete_counts),
            (
                "ledger_corrected",
                "Counts of the ledger that differed from the one before",
                ledger.changed_counts,
            ),
            ("repair_comparisons", "Anti-entropy comparisons completed", repair.compared),
            ("repair_equal", "Comparisons that found no difference", repair.equal),
            ("repair_interrupted", "Comparisons interrupted", repair.interrupted),
            ("repair_differing", "Objects whose replicas differed", repair.differing),
            ("repair_repaired", "Objects that were repaired", repair.repaired),
            ("repair_repaired_bytes", "Bytes transferred by repairs", repair.repaired_bytes),
            ("repair_expired", "Expired objects replaced by tombstones", repair.expired),
            ("repair_cleared", "Tombstones purged", repair.purged),
            (
                "conflicts",
                "Objects changed concurrently in two groups that merged",
                conflicts.found(),
            ),
            ("repair_failed", "Repair rounds abandoned", repair.failed),
        ];
        scrape.counters(counters)?;
        super::transactions::encode(scrape, &transactions.read())
    }
}

/// This node's fast writes that no quorum has yet.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct OutboxStatus {
    /// Number of objects with such a write.
    pub entries: u64,
    /// Their size in bytes, including ids and a small overhead per entry.
    pub bytes: u64,
    /// Time of the oldest entry, in Unix milliseconds; null if there is none.
    pub oldest: Option<u64>,
    /// Entries currently being replicated.
    pub merging: u64,
    /// Entries replicated since the node started.
    pub drained: u64,
    /// Replication attempts that failed and are retried.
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

/// The last count of the group's ledger.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct LedgerStatus {
    /// Whether the other fields cover a whole group, as they do at every member.
    pub keeps: bool,
    /// Whether all members have reported their inventory.
    pub complete: bool,
    /// Objects in the ledger.
    pub objects: u64,
    /// How many of the objects are segments of history; null if unknown.
    pub segments: Option<u64>,
    /// Replicas in the ledger.
    pub replicas: u64,
    /// Objects whose newest version is on too few members; null if unknown.
    pub under_replicated: Option<u64>,
    /// Since when objects have been under-replicated, in Unix milliseconds; null if none is.
    pub under_replicated_since: Option<u64>,
    /// A sample of the under-replicated objects.
    pub under_replicated_ids: Vec<String>,
}

impl From<CounterStatus> for LedgerStatus {
    fn from(status: CounterStatus) -> Self {
        let under_replicated = status.count.under_replicated.as_ref();
        let ids = under_replicated.iter().flat_map(|it| &it.sample).map(ToString::to_string);
        Self {
            keeps: status.has_group,
            complete: status.count.is_complete,
            objects: status.count.objects,
            segments: status.segments,
            replicas: status.count.replicas,
            under_replicated: under_replicated.map(|it| it.objects),
            under_replicated_since: under_replicated.and_then(|it| it.since).map(|at| at.0),
            under_replicated_ids: ids.collect(),
        }
    }
}

/// Progress of anti-entropy repair, and its totals since the node started.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RepairStatusShown {
    /// Since when repair has been running, in Unix milliseconds; null if idle.
    pub running_since: Option<u64>,
    /// The member currently being compared with; null between comparisons.
    pub comparing_with: Option<String>,
    /// Explicitly requested comparisons that are still pending, one per member.
    pub ordered: u64,
    /// Comparisons completed.
    pub compared: u64,
    /// Time of the last comparison, in Unix milliseconds.
    pub last_compared: Option<u64>,
    /// Objects whose replicas differed.
    pub differing: u64,
    /// Objects that were repaired.
    pub repaired: u64,
    /// Objects queued for repair or being repaired.
    pub left: u64,
    /// Since when the oldest of them has been waiting, in Unix milliseconds.
    pub oldest: Option<u64>,
    /// Expired objects replaced by tombstones.
    pub expired: u64,
    /// Tombstones purged.
    pub cleared: u64,
    /// Tombstones that cannot be collected yet.
    pub kept_tombstones: u64,
    /// The unresponsive member that blocks tombstone collection.
    pub kept_for: Option<String>,
    /// Repair rounds abandoned; the next comparison finds their objects again.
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
