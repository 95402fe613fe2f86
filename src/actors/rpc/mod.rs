//! RPC between the actors of different nodes: codec, handlers, the member filter, and the client
//! and server for other groups.

pub mod codec;
pub mod group_client;
pub(crate) mod group_server;
pub mod handler;
pub mod member_filter;
