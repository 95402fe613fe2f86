//! Group state: the replicated group table, a node's view of it, adverts and control requests.

pub mod advert;
pub mod advert_cache;
pub mod advert_signature;
pub mod announcement;
pub mod clock_skew;
pub mod control;
pub mod credentials;
pub mod exclusion;
pub mod founding;
pub mod layout;
pub mod log_state;
mod member_status;
mod outage;
pub mod profile;
pub mod rejected_peers;
pub mod released;
#[deny(missing_docs, reason = "part of the library API")]
mod settings;
pub mod table;
pub mod view;
pub mod view_change;

pub use settings::{
    Member, ModeError, PeerError, ReplicationFactorError, RetrievalMode, SettingChange, Settings,
    StorageMode, founded_name, group_name,
};
