//! Snapshots and restores.

mod concatenated;
mod creation_time;
mod gzip;
mod options;
mod progress;
mod revocations;
mod round_trip;
mod snapshots;
