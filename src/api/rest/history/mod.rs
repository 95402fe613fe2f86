//! Endpoints for the history of positions.

pub(super) mod backup;
pub(super) mod forget;
pub(super) mod purge;
pub(super) mod replacement;
pub(super) mod rules;
pub(super) mod search;
pub(super) mod totals;
pub(crate) mod tracks;
