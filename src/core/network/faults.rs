//! Fault flags: planted bugs that the simulation must detect. Each breaks one network rule.

/// Only tests can set these flags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NetworkFaults {
    /// Network rule 2: a group stands in for a slot's owner that does not respond.
    pub owner_by_reachability: bool,
    /// Network rule 4: the copy made before the fence counts as complete.
    pub copy_before_fence: bool,
    /// Network rule 4: the source does not raise its table floor, so members with an older table
    /// continue to serve.
    pub source_keeps_serving: bool,
    /// Network rule 5: a rebuild ends while one group's report is missing.
    pub rebuild_skips_a_group: bool,
    /// Network rule 5: sealed objects are not reported.
    pub sealed_not_reported: bool,
    /// Network rule 6: registers take grants from below the table floor.
    pub old_grants_accepted: bool,
    /// Network rule 6: a group serves slots by a table from below its table floor.
    pub reporter_keeps_serving: bool,
    /// Network rule 8: a takeover neither waits for promises nor rebuilds the survivors' slots.
    pub takeover_without_promises: bool,
    /// Network rule 9: importing groups are not asked for objects.
    pub ignores_importing: bool,
    /// Network rule 9: a group with objects is listed as empty.
    pub skips_import: bool,
    /// Network rule 15: the liveness watermark rises while a group is silent.
    pub watermark_ignores_silence: bool,
}
