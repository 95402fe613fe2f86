//! Fault flags: planted bugs that the simulation of homes must detect. Each breaks one home rule.

/// Only tests can set these flags. Elsewhere all are off, and the compiler removes the faulty
/// branches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HomeFaults {
    /// Home rule 4: the source continues to serve an object during its transfer.
    pub transfers_unsealed: bool,
    /// Home rule 4: the target confirms a transfer before the holders have a copy.
    pub installs_unpublished: bool,
    /// Home rule 5: a transferred object is installed without a claim.
    pub arrives_unclaimed: bool,
    /// Home rule 5: an object is created without a claim.
    pub creates_unclaimed: bool,
    /// Home rule 5: the directory stores only the newest claim.
    pub newest_claim_only: bool,
    /// Home rule 5: the directory grants every claim with a higher epoch.
    pub grants_any_higher: bool,
    /// Home rule 5: the directory compares only epochs, and not which claims are resolved.
    pub compares_epochs_only: bool,
    /// Home rule 6: a group reports a refusal without persisting it.
    pub refusal_not_persisted: bool,
    /// Home rule 7: an object whose transfer was refused is unsealed without a claim.
    pub unsealed_unclaimed: bool,
    /// Home rule 7: an object sealed for a lost group is unsealed even if another group has adopted
    /// it.
    pub unseals_blindly: bool,
    /// Home rule 7: a timeout of an install request counts as a refusal.
    pub timeout_unseals: bool,
    /// Home rule 10: the lookup is not repeated after the groups were queried.
    pub no_second_lookup: bool,
    /// Home rule 10: an unreachable group is assumed not to have the object.
    pub timeout_means_absent: bool,
    /// Home rule 13: adoption takes any copy instead of the newest.
    pub adopts_any_copy: bool,
    /// Home rule 16: a copy of any age is adopted.
    pub adopts_any_age: bool,
    /// Home rule 17: a fast write recreates an object although the directory knows of a later delete.
    pub merges_blindly: bool,
    /// Home rule 17: a fast write of any age creates an object.
    pub merges_of_any_age: bool,
    /// Home rule 18: a home continues although another one takes precedence.
    pub ignores_forks: bool,
    /// Home rule 18: the value of the yielding home is not persisted as a conflict loser.
    pub drops_fork_loser: bool,
    /// Home rule 22: a request of a batch gets the response to another one.
    pub swaps_responses: bool,
    /// Home rule 22: if the request for a batch's further responses fails, its reports count as not delivered.
    pub lost_rest_means_undelivered: bool,
    /// Home rule 23: a member leaves its reports to the author of a later one, even if that is in a later period.
    pub leaves_reports_to_any_period: bool,
}
