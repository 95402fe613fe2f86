//! What is erased is in no file of any node.

mod fixture;
mod forget;
mod marks;
mod purge;
mod schedule;
