//! Networks of several groups.

mod balance;
mod copies;
pub mod fixture;
pub mod homes;
mod inspection;
mod lies;
mod operations;
mod outages;
mod sizes;
mod world;
