//! Invalid requests, overload and greedy clients.

mod costly_json;
mod costly_shapes;
mod costly_tiles;
mod floods;
mod grpc;
mod limits;
mod rest;
