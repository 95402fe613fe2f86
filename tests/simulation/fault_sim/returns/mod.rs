//! Former members return with the replicas that they had when they were cut off or died.

mod fixture;
mod lone_commits;
mod schedules;
