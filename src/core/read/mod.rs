//! Results that are assembled from several replicas or groups: listings and conflicts.

pub mod adoption_report;
pub mod compaction;
pub mod conflict;
pub mod forgetting;
pub mod group_read;
pub mod inspection;
pub mod listing;
pub mod network_listing;
pub mod node_summary;
pub mod purge_schedule;
pub mod report_problems;
