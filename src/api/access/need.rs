//! What a REST route or an RPC needs of its caller. Each row of the route tables has one.
//!
//! A verb only admits the call. The service then checks each id, and filters the results.

use nomad_core::access::{Access, Denied, Verb};

/// The requirement of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Nothing, not even TLS.
    Probe,
    /// No credential. The response holds no data.
    Public,
    /// Any valid credential.
    Credential,
    /// One of these verbs, on some id.
    Objects(&'static [Verb]),
    /// Like `Objects`, or the grant `position` on some object.
    Positions(&'static [Verb]),
    /// `events`, on some trigger.
    Events,
    /// `history`, on some id.
    History,
    /// `report` or `move`, on some id.
    Report,
    Metrics,
    Admin,
    /// `admin`, and the call leaves an audit line.
    AdminChange,
    /// A node certificate, once security is enforced. No client's credential counts.
    Node,
}

pub const READ: Need = Need::Objects(&[Verb::Read]);
pub const WRITE: Need = Need::Objects(&[Verb::Write]);
pub const MOVE: Need = Need::Objects(&[Verb::Move]);
pub const DELETE: Need = Need::Objects(&[Verb::Delete]);
/// For a transaction.
pub const OPERATE: Need = Need::Objects(&[Verb::Read, Verb::Write, Verb::Delete]);
/// For a batch or a pipeline.
pub const OPERATE_OR_MOVE: Need =
    Need::Objects(&[Verb::Read, Verb::Write, Verb::Delete, Verb::Move]);
/// For a stream of watches and moves.
pub const READ_OR_MOVE: Need = Need::Positions(&[Verb::Read, Verb::Move]);
pub const READ_POSITION: Need = Need::Positions(&[Verb::Read]);

impl Need {
    /// Checks a client's grants.
    pub fn check(self, access: &Access) -> Result<(), Denied> {
        match self {
            Self::Probe | Self::Public | Self::Credential => Ok(()),
            Self::Positions(_) if access.has_position_grant() => Ok(()),
            Self::Objects(verbs) | Self::Positions(verbs) => {
                let is_granted = verbs.iter().any(|verb| !access.ids(*verb).is_empty());
                let missing = verbs.first().filter(|_| !is_granted);
                missing.map_or(Ok(()), |verb| access.check_any(*verb))
            }
            Self::Events => access.check_any_events(),
            Self::History => access.check_any_history(),
            Self::Report => access.check_any_report(),
            Self::Metrics => access.check_metrics(),
            Self::Admin | Self::AdminChange | Self::Node => access.check_admin(),
        }
    }
}
