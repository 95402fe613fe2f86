//! The commands that inspect and change groups and the network.

pub(super) mod adopt;
pub(super) mod adoption_report;
pub(super) mod balance;
pub(super) mod groups;
pub(super) mod init;
pub(super) mod leave;
pub(super) mod recover;
pub(super) mod remove;
pub(super) mod repair;
pub(super) mod world;
