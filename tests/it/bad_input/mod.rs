//! Invalid requests, overload and greedy clients.

mod costly_imports;
mod costly_json;
mod costly_shapes;
mod costly_tiles;
mod costly_visits;
mod floods;
mod grpc;
mod limits;
mod rest;
