//! Port for the membership state that must survive a crash.

use std::io;

use nomad_core::membership::MembershipHardState;

/// Durable storage of the membership hard state. Both calls may block.
pub trait MembershipStore: Send + Sync + 'static {
    /// Returns the last saved state; `None` on a node's first start.
    ///
    /// # Errors
    /// Fails if the state exists but cannot be read. The node must not continue as if it had never
    /// run.
    fn load(&self) -> io::Result<Option<MembershipHardState>>;

    /// Saves the state atomically. A power cut preserves the new state once this returns, and the
    /// previous one until then.
    fn save(&self, hard_state: &MembershipHardState) -> io::Result<()>;
}
