//! Invalid requests, overload and greedy clients.

mod costly_shapes;
mod floods;
mod grpc;
mod limits;
mod rest;
