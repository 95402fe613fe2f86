//! Black-box tests of the local store: objects, registers and the outbox on a real disk, with
//! crashes, corruption and disk failures.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

mod compaction;
mod corruption;
mod damaged_tables;
mod disk_space;
mod holders;
mod inline_commits;
mod lookups;
mod objects;
mod outbox;
mod registers;
mod registers_corruption;
mod released_shards;
mod shapes;
mod stores;
