//! Triggers: stored rules that turn the moves of subjects into events about fences.
//!
//! | module | job |
//! |---|---|
//! | `rule` | a trigger's definition, and the set of them that nodes exchange |
//! | `fences` | the areas under one prefix, with an index |
//! | `catalog` | the rules and their fences, as an input of rounds |
//! | `event`, `tracking` | what a subject's register stores |
//! | `evaluation` | the events that follow from a subject's state |
//! | `message` | requests between nodes |
//! | `dispatcher` | checks the local replicas, and hands out their events |
//!
#![doc = include_str!("triggers.md")]

mod catalog;
mod dispatcher;
mod evaluation;
mod event;
mod fences;
mod message;
mod rule;
#[cfg(test)]
mod tests;
mod tracking;

pub use self::{
    catalog::Catalog,
    dispatcher::{
        Dispatcher, DispatcherEffect, DispatcherEnv, DispatcherEvent, QueueStatus, Replica,
        ScanCursor, Sweep,
    },
    evaluation::{Advance, Doubt, Observation},
    event::{Cause, Event, EventId, EventKind, SubjectEvent},
    fences::{Fence, FenceIndex, FenceSet},
    message::{PAGE_EVENTS_MAX, TriggerReport, TriggerRequest, TriggerResponse},
    rule::{
        RETENTION_DEFAULT_MS, RULES_MAX, Rule, RuleSet, TRIGGERS_MAX, TriggerError, TriggerSpec,
        Webhook, check_name,
    },
    tracking::{EVENTS_MAX, Tracking, TriggerLog, TriggerStep},
};

/// Planted bugs that the simulation must catch. Only tests can set them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TriggerFaults {
    /// Trigger rule 1: a change is decided without its events, which a later round adds.
    pub events_apart: bool,
    /// Trigger rule 2: subjects change before the fences are loaded.
    pub evaluates_unloaded: bool,
    /// Trigger rule 3: a changed fence starts no sweep.
    pub no_sweep: bool,
    /// Trigger rule 4: only the last change of a round is evaluated.
    pub coalesces_visits: bool,
    /// Trigger rule 6: a tombstone is purged with its events.
    pub purges_events: bool,
}
