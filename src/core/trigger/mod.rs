//! Triggers: stored rules that turn the moves of subjects into events about fences.
//!
//! | module | job |
//! |---|---|
//! | `spec` | a trigger's definition |
//! | `hours` | the hours in which an alert applies |
//! | `rule` | the set of definitions that nodes exchange |
//! | `lineage` | what two rules of one name amount to |
//! | `spec_format`, `tagged_options` | the encoding of a rule |
//! | `webhook` | the options of a trigger's webhook |
//! | `fences` | the areas under one prefix, with an index |
//! | `pairing` | the subjects that a fence names |
//! | `follower` | keeps them equal to their objects |
//! | `catalog` | the rules and their fences, as an input of rounds |
//! | `event`, `tracking` | what a subject's register stores |
//! | `tracking_delta` | what a round changes in that |
//! | `event_fields` | the members of a value that an event carries |
//! | `evaluation` | the events that follow from a subject's state |
//! | `reports` | the events of the kind `report` |
//! | `union` | unites the logs that a subject has had in two places |
//! | `silence` | when a subject is silent |
//! | `recording` | history rules, and their pending lists |
//! | `backup` | a subject's logs in a snapshot |
//! | `message` | requests between nodes |
//! | `coverage` | whom a request concerns, and when a trigger is ready |
//! | `dispatcher` | checks the local replicas, and hands out their events |
//!
#![doc = include_str!("triggers.md")]

mod backup;
mod catalog;
mod coverage;
mod dispatcher;
mod encoding;
mod evaluation;
mod event;
mod event_fields;
mod fences;
mod follower;
mod hours;
mod lineage;
mod message;
mod pairing;
mod recording;
mod reports;
mod rule;
mod silence;
mod spec;
#[cfg(test)]
mod tests;
mod tracking;
mod tracking_delta;
mod union;
mod webhook;

pub use self::{
    catalog::{Catalog, CatalogWait, JoinRecord},
    coverage::{Coverage, READY_REPORTS},
    dispatcher::{
        ChosenTracking, Dispatcher, DispatcherEffect, DispatcherEnv, DispatcherEvent, QueueStatus,
        Replica, ScanCursor, StuckSubject, Sweep, WebhookProblems,
    },
    evaluation::{Advance, Doubt, Observation},
    event::{Cause, Event, EventId, EventKind, SubjectEvent},
    event_fields::{EVENT_FIELDS_BYTES_MAX, EventFields},
    fences::{Fence, FenceIndex, FenceRecord, FenceSet},
    follower::{FenceChange, FenceRead, Follower, FollowerEffect, FollowerEvent},
    hours::Hours,
    lineage::RuleLineage,
    message::{
        PAGE_EVENTS_MAX, RestrictedRequest, RuleExchange, TriggerReport, TriggerRequest,
        TriggerResponse,
    },
    reports::OwnReport,
    rule::{RULE_OPTIONS, RULES_MAX, Rule, RuleSet, RuleState, check_name},
    spec::{EXIT_BUFFER_MAX, OmittedOptions, RETENTION_DEFAULT_MS, RuleSpec, default_exit_buffer},
    tracking::{EVENTS_MAX, Tracking, TriggerLog, TriggerStep},
    tracking_delta::TrackingDelta,
    union::{Arrival, Union},
    webhook::{PostFailure, SECRET_OVERLAP_DEFAULT_MS, Webhook, WebhookOptions},
};
pub use crate::model::trigger_error::{TRIGGERS_MAX, TriggerError};

/// Planted bugs that the simulation must catch. Only tests can set them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TriggerFaults {
    /// Trigger rule 1: a change is decided without its events, which a later round adds.
    pub events_apart: bool,
    /// Trigger rule 2: subjects change before the fences are loaded.
    pub evaluates_unloaded: bool,
    /// Trigger rule 2: a node that has joined changes subjects while it loads the fences.
    pub serves_after_join: bool,
    /// Trigger rule 2: after a start, the stored fences are used unconfirmed.
    pub trusts_stored_fences: bool,
    /// Trigger rule 11: a trigger is ready without the members that are unreachable.
    pub ignores_absent_members: bool,
    /// Trigger rule 3: a changed fence starts no sweep.
    pub no_sweep: bool,
    /// Trigger rule 4: only the last change of a round is evaluated.
    pub coalesces_visits: bool,
    /// Trigger rule 5: a value is announced as chosen when it is proposed.
    pub announces_on_accept: bool,
    /// Trigger rule 6: a tombstone is purged with its events.
    pub purges_events: bool,
    /// History rule 2: the round that merges samples into a segment discards the stored ones.
    pub merge_ignores_segment: bool,
}
