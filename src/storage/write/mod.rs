//! The single writer: it stages jobs into batches, commits them, and updates the indexes.

pub(crate) mod batch;
pub(crate) mod indexer;
pub(crate) mod shared_writer;
pub(crate) mod writer;
