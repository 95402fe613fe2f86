//! Tests of one membership state machine, driven by scripted events.

pub(crate) mod admin;
pub(crate) mod groups;
pub(crate) mod harness;
