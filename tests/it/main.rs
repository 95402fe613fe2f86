//! Black-box tests of nodes as real processes: the wire contract, the command line, groups, crashes
//! and replication.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

mod api;
mod backup;
mod bad_input;
mod command_line;
mod data_limits;
mod defaults;
mod earth;
mod embedded;
mod erasure;
mod groups;
mod harness;
mod monitoring;
mod netns;
mod network;
mod recovery;
mod replicas;
mod rolling_upgrade;
mod security;
mod spatial;
mod transactions;
mod triggers;
mod watches;

use nomad_oracles::earth as earth_oracle;
use nomad_test_support as support;
