//! Sends a proposal as its differences from a value that the replica has (rule 24).

pub(super) mod base;
pub(super) mod value;
