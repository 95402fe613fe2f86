//! Fault flags: planted bugs that the simulation of transactions must detect.

/// The registers and the coordinator each take a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TransactionFaults {
    /// Transaction rule 1: single writes and merges change a locked object.
    pub writer_ignores_intent: bool,
    /// Transaction rule 1: a locked object expires.
    pub locked_object_expires: bool,
    /// Transaction rule 2: a transaction has the same name in each lock of its primary.
    pub named_by_client: bool,
    /// Transaction rule 4: a commit succeeds without the intent.
    pub commit_without_intent: bool,
    /// Transaction rule 5: any intent of the transaction is applied.
    pub apply_any_lock: bool,
    /// Transaction rule 6: the primary is applied along with the secondaries.
    pub release_primary_early: bool,
    /// Transaction rule 7: a secondary is rolled back after a timeout, without its primary.
    pub roll_back_on_timeout: bool,
    /// Transaction rule 8: a safe read returns the old value.
    pub reader_ignores_intent: bool,
    /// Transaction rule 8: a safe read returns the old value if the primary has no intent.
    pub reader_trusts_missing_primary: bool,
    /// Transaction rule 9: a commit without a response counts as not done.
    pub unknown_reported_as_aborted: bool,
    /// Transaction rule 11: the idempotency records are not consulted.
    pub forgets_keys: bool,
    /// Transaction rule 11: a refusal is reported without aborting the primary first.
    pub refuses_without_abort: bool,
    /// Transaction rule 12: the tombstone of a locked absent object has a new version.
    pub placeholder_is_newest: bool,
    /// Transaction rule 12: a locked object is transferred without its intent.
    pub transfer_ignores_intent: bool,
}
