//! Mistakes that the simulation of homes must catch. Each breaks one home rule.

/// Only tests can switch them on: elsewhere all are off, and the compiler leaves the wrong branches out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HomeFaults {
    /// Home rule 4: the object is served on while its copy travels.
    pub transfers_unsealed: bool,
    /// Home rule 5: an object arrives without a claim.
    pub arrives_unclaimed: bool,
    /// Home rule 5: an object is born without a claim.
    pub creates_unclaimed: bool,
    /// Home rule 5: two grants of five are enough.
    pub few_grants: bool,
    /// Home rule 5: a holder keeps only the newest entry.
    pub newest_claim_only: bool,
    /// Home rule 5: a holder grants every claim with a higher number.
    pub grants_any_higher: bool,
    /// Home rule 5: a holder compares the numbers of the claim and of its entries, not what they name.
    pub compares_epochs_only: bool,
    /// Home rule 6: a group says that it refuses, and does not write it down.
    pub refusal_not_persisted: bool,
    /// Home rule 7: what was refused stays without a claim.
    pub unsealed_unclaimed: bool,
    /// Home rule 7: what was on its way to a lost group stays, whoever has taken it over meanwhile.
    pub unseals_blindly: bool,
    /// Home rule 7: a group that does not answer an install counts as one that refuses it.
    pub timeout_unseals: bool,
    /// Home rule 10: one holder's word is enough in a look-up.
    pub single_holder_lookup: bool,
    /// Home rule 10: a safe read is answered from a record.
    pub safe_reads_from_records: bool,
    /// Home rule 10: nobody looks again after the groups were asked.
    pub no_second_lookup: bool,
    /// Home rule 10: a group that does not answer has nothing.
    pub timeout_means_absent: bool,
    /// Home rule 13: any copy is taken over, not the newest.
    pub adopts_any_copy: bool,
    /// Home rule 16: a record that goes takes its entry along.
    pub claim_expires_with_record: bool,
    /// Home rule 17: a fast write is born again whatever the holders know of later deletions.
    pub merges_blindly: bool,
    /// Home rule 17: a fast write is born however old it is.
    pub merges_of_any_age: bool,
    /// Home rule 18: a home goes on that another one goes before.
    pub ignores_forks: bool,
    /// Home rule 18: what it had is not kept.
    pub drops_fork_loser: bool,
}

impl HomeFaults {
    /// No mistake.
    pub const NONE: Self = Self {
        transfers_unsealed: false,
        arrives_unclaimed: false,
        creates_unclaimed: false,
        few_grants: false,
        newest_claim_only: false,
        grants_any_higher: false,
        compares_epochs_only: false,
        refusal_not_persisted: false,
        unsealed_unclaimed: false,
        unseals_blindly: false,
        timeout_unseals: false,
        single_holder_lookup: false,
        safe_reads_from_records: false,
        no_second_lookup: false,
        timeout_means_absent: false,
        adopts_any_copy: false,
        claim_expires_with_record: false,
        merges_blindly: false,
        merges_of_any_age: false,
        ignores_forks: false,
        drops_fork_loser: false,
    };
}
