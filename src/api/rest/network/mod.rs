//! Endpoints with which an operator inspects and changes groups and the network.

pub(super) mod adopt;
pub(super) mod adoption_report;
pub(super) mod balance;
pub(super) mod groups;
pub(super) mod members;
pub(super) mod recovery;
pub(super) mod repair;
pub(super) mod world;
