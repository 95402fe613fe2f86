//! Black-box tests of nodes as real processes: the wire contract, the command line, groups, crashes
//! and replication.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

mod actors;
mod adverts;
mod api_grpc;
mod api_grpc_control;
mod api_grpc_standard;
mod api_rest;
mod api_rest_docs;
mod api_rest_node;
mod api_rest_objects;
mod bad_input;
mod bad_input_grpc;
mod bad_input_limits;
mod bit_flips;
mod boots;
mod browsers;
mod byte_order_mark;
mod clocks;
mod cluster_harness;
mod command_line;
mod command_line_files;
mod command_line_keys;
mod command_line_process;
mod command_line_secure;
mod command_line_watch;
mod conditional_mode;
mod crash;
mod crash_actors;
mod damaged_disk;
mod dashboard;
mod distant_members;
mod edits;
mod embedded;
mod embedded_move_expiry;
mod exact_floats;
mod exact_radius;
mod floods;
mod full_disk;
mod groups;
mod groups_actors;
mod groups_bad_input;
mod groups_control;
mod groups_dev;
mod groups_founding;
mod hostile;
mod lagging_replica;
mod metrics;
mod netns;
mod network;
mod network_copies;
mod network_fixture;
mod network_lies;
mod network_operations;
mod network_outages;
mod network_sizes;
mod operating;
mod otlp;
mod outside_world;
mod permissions;
mod polygon_file;
mod polygons;
mod removed_outbox;
mod replicas;
mod replicas_lifecycle;
mod replicas_promises;
mod restore_concatenated;
mod restore_creation_time;
mod restore_gzip;
mod restore_progress;
mod secure_network;
mod secure_network_changes;
mod secure_network_relay;
mod secure_network_revocation;
mod snapshot_round_trip;
mod snapshots;
mod spatial_pages;
mod stalled_calls;
#[path = "../support/mod.rs"]
mod support;
mod tls;
mod tls_limits;
mod transactions;
mod transactions_bank;
mod transactions_crash;
mod watch_edges;
mod watch_network;
mod watches;
mod world;
