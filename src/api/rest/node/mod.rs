//! Endpoints with which an operator inspects and configures nodes.

pub(super) mod actors;
pub(super) mod demo;
pub(super) mod log_level;
pub(super) mod nodes;
pub(super) mod requests;
pub(super) mod security;
pub(super) mod settings;
pub(super) mod status;
pub(super) mod trace;
