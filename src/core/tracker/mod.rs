//! Decides which writes a tracking device's reports amount to, and what has become of each. The protocols of the apps are parsed at the edge.

pub mod attributes;
mod plan;
pub mod readings;
mod remark;
mod report;

pub use self::{
    plan::{Planner, ReportPlan, ordered_writes},
    remark::{HeartbeatReason, Remark},
    report::{CLOCK_FIELD, DeviceReport},
};
