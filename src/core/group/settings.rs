//! Group value types: members, storage and retrieval modes, settings and group names.

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

use crate::{model::node_id::NodeId, world::Position};

/// The point at which a write is acknowledged.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, EnumString, IntoStaticStr,
)]
#[strum(serialize_all = "lowercase", parse_err_ty = ModeError, parse_err_fn = no_storage_mode)]
#[serde(rename_all = "lowercase")]
pub enum StorageMode {
    /// Once durable on this node.
    #[default]
    Fast,
    /// Once durable on a quorum of the replica set.
    Safe,
}

/// The way a read is served.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, EnumString, IntoStaticStr,
)]
#[strum(serialize_all = "lowercase", parse_err_ty = ModeError, parse_err_fn = no_retrieval_mode)]
#[serde(rename_all = "lowercase")]
pub enum RetrievalMode {
    /// From the nearest live replica.
    #[default]
    Fast,
    /// From a quorum of replicas that agree.
    Safe,
    /// From the first replica that has the object.
    Parallel,
}

/// An unknown mode name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the mode {given:?} is not one of {allowed}")]
pub struct ModeError {
    /// The rejected name.
    pub given: String,
    /// The allowed names.
    pub allowed: &'static str,
}

fn no_storage_mode(given: &str) -> ModeError {
    ModeError { given: given.into(), allowed: "fast, safe" }
}

fn no_retrieval_mode(given: &str) -> ModeError {
    ModeError { given: given.into(), allowed: "fast, safe, parallel" }
}

impl StorageMode {
    /// Returns the mode's name in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl RetrievalMode {
    /// Returns the mode's name in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Settings that a client may change at runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Default mode for writes.
    pub storage_mode: StorageMode,
    /// Default mode for reads.
    pub retrieval_mode: RetrievalMode,
    /// Whether nodes migrate to the group of the cell they are in.
    pub migration: bool,
    /// Number of replicas of each object, 1 to [`Settings::REPLICATION_FACTOR_MAX`].
    pub replication_factor: u32,
}

impl Settings {
    /// Maximum replication factor.
    pub const REPLICATION_FACTOR_MAX: u32 = 64;

    /// Applies a change.
    ///
    /// # Errors
    /// The replication factor is out of range; the settings are then unchanged.
    pub fn set(&mut self, change: SettingChange) -> Result<(), ReplicationFactorError> {
        match change {
            SettingChange::StorageMode(mode) => self.storage_mode = mode,
            SettingChange::RetrievalMode(mode) => self.retrieval_mode = mode,
            SettingChange::Migration(on) => self.migration = on,
            SettingChange::ReplicationFactor(given) => {
                self.replication_factor = u32::try_from(given)
                    .ok()
                    .filter(|factor| (1..=Self::REPLICATION_FACTOR_MAX).contains(factor))
                    .ok_or(ReplicationFactorError { given })?;
            }
        }
        Ok(())
    }
}

/// A replication factor outside its range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the replication factor {given} is outside 1 to {}", Settings::REPLICATION_FACTOR_MAX)]
pub struct ReplicationFactorError {
    /// The rejected value.
    pub given: i64,
}

/// A change of one setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingChange {
    /// Sets [`Settings::storage_mode`].
    StorageMode(StorageMode),
    /// Sets [`Settings::retrieval_mode`].
    RetrievalMode(RetrievalMode),
    /// Sets [`Settings::migration`].
    Migration(bool),
    /// Sets [`Settings::replication_factor`].
    ReplicationFactor(i64),
}

/// Rejection of a request that refers to a peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The name matches no member of the group.
    #[error("the peer {peer:?} is not a member of {group}, whose members are: {members}")]
    NotAMember {
        /// The name that was given.
        peer: String,
        /// The group's name.
        group: String,
        /// The group's members, separated by commas.
        members: String,
    },
    /// The request states that a member stores an object that it does not have.
    #[error(
        "{node} does not hold the object {id:?}; put the object there, which enters it into the ledger"
    )]
    NotHeld {
        /// The member.
        node: NodeId,
        /// The object's id.
        id: String,
    },
    /// The request would drop a live member from the ledger.
    #[error("{node} is alive and holds its objects, so they stay in the ledger until it leaves")]
    Alive {
        /// The member.
        node: NodeId,
    },
}

/// A member's identity, addresses and position.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// The node's id.
    pub node: NodeId,
    /// Its REST listener, as `host:port`.
    pub rest: String,
    /// Its peer listener, as `host:port`.
    pub peer: String,
    /// Its storage listener, as `host:port`.
    pub storage: String,
    /// Its position in the world.
    pub position: Position,
}

/// Returns the name of the group that `founder` founds: `group-` and the last 8 characters of its
/// id. The leading characters are the same for all keys.
pub fn founded_name(founder: &NodeId) -> String {
    let id = founder.to_string();
    let tail = id.char_indices().rev().nth(7).and_then(|(at, _)| id.get(at..)).unwrap_or(&id);
    format!("group-{tail}")
}

/// Returns the name of the group that `founder` founds in `incarnation`. No name is ever reused.
pub fn group_name(founder: &NodeId, incarnation: u64) -> String {
    let name = founded_name(founder);
    if incarnation > 1 { format!("{name}-{incarnation}") } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_round_trip_and_unknown_names_are_rejected() {
        for mode in [RetrievalMode::Fast, RetrievalMode::Safe, RetrievalMode::Parallel] {
            assert_eq!(mode.as_str().parse(), Ok(mode));
        }
        for mode in [StorageMode::Fast, StorageMode::Safe] {
            assert_eq!(mode.as_str().parse(), Ok(mode));
        }
        let error = "Parallel".parse::<StorageMode>().unwrap_err();
        assert_eq!(error.to_string(), r#"the mode "Parallel" is not one of fast, safe"#);
    }

    #[test]
    fn group_name_ends_with_founder_id_suffix() {
        let founder = NodeId::from_key([7; 32]);
        let name = founded_name(&founder);
        assert!(founder.to_string().ends_with(name.strip_prefix("group-").unwrap()), "{name}");
        assert_eq!(name.len(), "group-".len() + 8);
    }
}
