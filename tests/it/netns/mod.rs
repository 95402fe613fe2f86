//! Tests with nodes in separate network namespaces, whose links are cut. They need permission to
//! create namespaces.

mod groups;
mod quickstart;
