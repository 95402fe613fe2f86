//! The parts of HTTP that no single endpoint owns: bodies, headers, origins, proxies and WebSockets.

pub(super) mod body;
pub(super) mod compression;
pub(super) mod cors;
pub(super) mod etag;
pub(super) mod header_check;
pub(super) mod origin;
pub(super) mod preconditions;
pub(super) mod proxy;
pub(super) mod range;
pub(super) mod websocket;
