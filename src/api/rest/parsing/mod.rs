//! Parsers for the parameters and JSON bodies that several endpoints share.

pub(super) mod area_json;
pub(super) mod common;
pub(super) mod coordinates;
pub(super) mod fields;
pub(crate) mod json;
pub mod near;
pub mod query;
