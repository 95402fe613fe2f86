//! Crashes, damaged and full disks, copied data directories and wrong clocks.

mod bit_flips;
mod boots;
mod clocks;
mod crash;
mod crash_actors;
pub mod damaged_disk;
mod full_disk;
mod lost_majority;
