//! Reads, listings and searches, with their caches.

pub(crate) mod cache;
pub(crate) mod corruption;
pub(crate) mod listing;
pub(crate) mod reader;
pub(crate) mod search;
pub(crate) mod search_cache;
pub(crate) mod warming;
