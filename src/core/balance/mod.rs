//! Balancing: spreads the objects over the groups by planned sites and shares.
//!
//! It is policy on top of the transfer between homes. An object is found wherever it lives, so no guarantee
//! depends on a plan, or on nodes having the same one.
//!
//! | module | runs on | job |
//! |---|---|---|
//! | `plan` | every node | the sites and shares, and which group they give an object |
//! | `selector` | every node | combines that with the cells of pinned groups |
//! | `load` | every node | a group's load, estimated from one member's replicas |
//! | `assessment` | any node | whether the load is even, or why nothing moves |
//! | `balancer` | the root's super-peer | collects the loads, and commits a new plan when one is due |
//! | `planner`, `sites` | the same | compute shares and sites from sampled objects |
//!
#![doc = include_str!("balance.md")]

mod assessment;
pub mod balancer;
mod load;
mod plan;
mod planner;
mod selector;
mod sites;

pub use assessment::{
    Assessment, BALANCED_GROUPS_MAX, BalanceFloor, BalanceState, balanced_groups,
};
pub use load::{Census, GroupLoad, SAMPLES_MAX, SampledObject, Stratum, WorkSample, WorkSampler};
pub use plan::id_hash;
pub use planner::PlanInput;
pub use selector::HomeSelector;

pub use crate::network::assignment::{Assignment, BalanceMode, BalanceSettings, Share};
