//! A group and who belongs to it: the table that its members agree on, what a node sees of it, what clients may ask of it, and
//! the membership protocol.

pub mod advert;
pub mod advert_signature;
pub mod clock_skew;
pub mod control;
pub mod credentials;
pub mod directory;
pub mod log_state;
pub mod rejected_peers;
mod settings;
pub mod table;
pub mod view;
pub mod view_change;

pub use settings::{
    Member, ModeError, PeerError, ReplicationFactorError, RetrievalMode, SettingChange, Settings,
    StorageMode, founded_name,
};
