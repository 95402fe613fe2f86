//! Endpoints that read, write and list objects, singly or many at a time.

pub(super) mod backup;
pub(super) mod batch;
pub(super) mod compat;
pub(super) mod conflicts;
pub(super) mod edits;
pub(super) mod listing;
pub(super) mod location;
pub(crate) mod object_json;
pub(super) mod operation;
pub(super) mod pipeline;
pub(super) mod pipeline_spatial;
pub(super) mod resource;
pub(super) mod transaction;
