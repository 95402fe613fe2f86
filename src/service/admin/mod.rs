//! The requests with which an operator inspects and changes groups, nodes and the homes of objects.

pub(super) mod adopt;
pub(super) mod adoption_report;
pub(super) mod balance;
pub(super) mod compaction;
pub(super) mod conflicts;
pub(super) mod group_reports;
pub(super) mod inspection;
pub(super) mod location;
pub(super) mod node_summaries;
pub(super) mod report_problems;
pub(super) mod revocations;

use crate::ServiceCall;

/// An operator's request about groups, nodes or the homes of objects.
pub struct AdminCall<'a> {
    pub(crate) call: &'a mut ServiceCall,
}

impl ServiceCall {
    pub fn admin(&mut self) -> AdminCall<'_> {
        AdminCall { call: self }
    }
}
