//! The handles that a [`NodeService`](crate::NodeService) holds, besides those of the storage actors. Each creates its actors.

mod fence_watches;
pub(crate) mod realtime;
pub(crate) mod revocations;
pub(crate) mod searches;
pub(crate) mod shape_hints;
pub(crate) mod triggers;
mod watch_sources;
pub(crate) mod watch_stream;
