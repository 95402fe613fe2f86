//! The commands that run, configure and inspect one node.

pub(super) mod actors;
pub(super) mod configuration;
pub(super) mod debug;
pub(super) mod log_level;
pub(super) mod reset;
pub(super) mod signals;
pub(super) mod start;
pub(super) mod stateful_set;
pub(super) mod status;
pub(super) mod systemd;
pub(super) mod trace;
