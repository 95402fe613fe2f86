//! What a subject's register stores for the triggers: its visits, and its unacknowledged events
//! (trigger rule 1).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Event, EventFields, Observation, Rule, evaluation::enforce_limits, silence::Silence};
use crate::{
    history::{Pending, SampleFormat},
    model::{
        object::{ObjectId, Version},
        position::Spot,
        time::UnixMs,
    },
};

/// Maximum number of a subject's unacknowledged events for one trigger.
pub const EVENTS_MAX: usize = 1_000;
/// Maximum size of its events for all triggers together.
pub(super) const EVENT_BYTES_MAX: usize = 256 << 10;
/// Maximum size of its visits for one trigger.
pub(super) const VISIT_BYTES_MAX: usize = 8 << 10;
/// Number of exits for which the fence's version is retained.
pub(super) const EXITS_MAX: usize = 4;
/// Above all of these for twice the number of triggers, and below what a message may have beside its value.
const TRACKING_BYTES_MAX: usize = 1_536 << 10;

/// A subject's logs, one for each trigger that has had an event, and one for its history rule. Clones share them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tracking(Option<Arc<Vec<TriggerLog>>>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerLog {
    pub name: Arc<str>,
    /// See [`Rule::created`].
    pub created: Version,
    /// That of the last event.
    pub sequence: u64,
    pub(super) visits: Vec<Visit>,
    /// The last fences that the subject has left under a newer version than it had entered.
    pub(super) exits: Vec<(ObjectId, Version)>,
    pub(super) state: SubjectState,
    /// Oldest first.
    pub events: Vec<Event>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedState", into = "EncodedState")]
pub(super) struct SubjectState {
    /// Whether the subject is in more fences than its visits have room for.
    pub is_overfull: bool,
    pub silence: Silence,
    /// Set in the log of a history rule, which has nothing else.
    pub pending: Option<Pending>,
}

// The first two variants have the bytes of a `bool`.
#[derive(Serialize, Deserialize)]
enum EncodedState {
    Plain,
    Overfull,
    WithSilence { is_overfull: bool, silence: Silence },
    Pending(Pending),
    CompactPending(Pending),
}

impl From<SubjectState> for EncodedState {
    fn from(SubjectState { is_overfull, silence, pending }: SubjectState) -> Self {
        match silence {
            _ if let Some(pending) = pending => match pending.format {
                SampleFormat::Plain => Self::Pending(pending),
                SampleFormat::Compact => Self::CompactPending(pending),
            },
            Silence::Reporting if is_overfull => Self::Overfull,
            Silence::Reporting => Self::Plain,
            _ => Self::WithSilence { is_overfull, silence },
        }
    }
}

impl From<EncodedState> for SubjectState {
    fn from(encoded: EncodedState) -> Self {
        match encoded {
            EncodedState::Plain => Self::default(),
            EncodedState::Overfull => Self { is_overfull: true, ..Self::default() },
            EncodedState::WithSilence { is_overfull, silence } => {
                Self { is_overfull, silence, pending: None }
            }
            EncodedState::Pending(pending) => Self { pending: Some(pending), ..Self::default() },
            EncodedState::CompactPending(mut pending) => {
                pending.format = SampleFormat::Compact;
                Self { pending: Some(pending), ..Self::default() }
            }
        }
    }
}

/// A subject's stay in a fence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Visit {
    pub fence: ObjectId,
    /// The version of the fence that decided the entry.
    pub version: Version,
    pub since: UnixMs,
    /// When the entry was written, which is later for a buffered move.
    pub stored_at: UnixMs,
    pub has_dwelled: bool,
}

impl Visit {
    pub fn size_bytes(fence: &ObjectId) -> usize {
        40 + fence.as_str().len()
    }

    /// Returns when the visit counts as a stay although no further move has come.
    pub fn dwell_at(&self, rule: &Rule) -> Option<UnixMs> {
        let at = self.stored_at.max(self.since).0.saturating_add(rule.spec.dwell_ms);
        (rule.spec.dwell_ms > 0 && !self.has_dwelled).then_some(UnixMs(at))
    }
}

/// A round that changes only the tracking. Each is idempotent, and ends with the chosen tracking.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
pub enum TriggerStep {
    /// Adds the events that changed fences and passed deadlines call for.
    Evaluate,
    /// Removes the events with these keys.
    Acknowledge { trigger: Version, keys: Vec<u64> },
    /// Changes nothing.
    Read,
    /// Removes the pending samples with these keys.
    Flushed { rule: Version, keys: Vec<Version> },
}

impl TriggerLog {
    pub(super) fn new(rule: &Rule) -> Self {
        Self::empty(Arc::clone(&rule.name), rule.created)
    }

    /// Returns the log of a history rule with another list.
    pub(super) fn with_pending(&self, list: Pending) -> Self {
        let state = SubjectState { pending: Some(list), ..SubjectState::default() };
        Self { state, ..Self::empty(Arc::clone(&self.name), self.created) }
    }

    fn empty(name: Arc<str>, created: Version) -> Self {
        let (visits, exits, events) = Default::default();
        Self { name, created, sequence: 0, visits, exits, state: SubjectState::default(), events }
    }

    /// Returns the log with other events.
    pub(super) fn with_events(&self, events: Vec<Event>) -> Self {
        Self {
            name: Arc::clone(&self.name),
            visits: self.visits.clone(),
            exits: self.exits.clone(),
            state: self.state.clone(),
            events,
            ..*self
        }
    }

    /// Returns an upper bound on the encoded size.
    pub(super) fn size_bytes(&self) -> usize {
        let fences =
            self.visits.iter().map(|it| &it.fence).chain(self.exits.iter().map(|it| &it.0));
        72 + self.name.len()
            + fences.map(Visit::size_bytes).sum::<usize>()
            + self.event_bytes()
            + self.state.pending.as_ref().map_or(0, Pending::size_bytes)
    }

    /// Checks a log from another node.
    pub(super) fn is_valid(&self) -> bool {
        self.sequence < u64::MAX / 2
            && self.state.pending.as_ref().is_none_or(Pending::is_valid)
            && self.events.iter().flat_map(|event| &event.fields).all(EventFields::is_valid)
            && self.events.iter().flat_map(|event| &event.spot).all(Spot::is_valid)
    }

    pub(super) fn event_bytes(&self) -> usize {
        self.events.iter().map(Event::size_bytes).sum()
    }
}

impl From<Vec<TriggerLog>> for Tracking {
    fn from(logs: Vec<TriggerLog>) -> Self {
        Self((!logs.is_empty()).then(|| Arc::new(logs)))
    }
}

impl Tracking {
    pub const NONE: &Self = &Self(None);

    pub fn logs(&self) -> &[TriggerLog] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    pub fn log(&self, trigger: Version) -> Option<&TriggerLog> {
        self.logs().iter().find(|log| log.created == trigger)
    }

    /// Returns a rule's log, which is created if there is none.
    #[expect(clippy::indexing_slicing, reason = "the log was found or inserted there")]
    pub(super) fn log_mut(&mut self, rule: &Rule) -> &mut TriggerLog {
        let logs = Arc::make_mut(self.0.get_or_insert_default());
        let index =
            logs.binary_search_by_key(&rule.created, |log| log.created).unwrap_or_else(|index| {
                logs.reserve_exact(1);
                logs.insert(index, TriggerLog::new(rule));
                index
            });
        &mut logs[index]
    }

    /// Drops the oldest events of the logs that are too long. Returns their number.
    pub(super) fn enforce_limits(&mut self, seen: &Observation<'_>) -> u64 {
        self.0.as_mut().map_or(0, |logs| enforce_limits(Arc::make_mut(logs).as_mut_slice(), seen))
    }

    /// Returns the unacknowledged events for a trigger.
    pub fn events(&self, trigger: Version) -> &[Event] {
        self.log(trigger).map_or(&[], |log| &log.events)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn has_events(&self) -> bool {
        self.logs().iter().any(|log| !log.events.is_empty())
    }

    /// Returns whether the same events wait in both.
    pub(crate) fn has_events_of(&self, other: &Self) -> bool {
        fn keys(tracking: &Tracking) -> impl Iterator<Item = u64> {
            tracking.logs().iter().flat_map(|log| &log.events).map(Event::mark)
        }
        keys(self).eq(keys(other))
    }

    pub fn has_visits(&self) -> bool {
        self.logs().iter().any(|log| !log.visits.is_empty())
    }

    /// Returns whether a log has state that ends with the subject.
    pub fn has_subject_state(&self) -> bool {
        self.has_visits() || self.logs().iter().any(|log| log.state.silence != Silence::Reporting)
    }

    /// Returns the tracking without these events; `None` if it has none of them.
    pub fn acknowledged(&self, trigger: Version, keys: &[u64]) -> Option<Self> {
        self.events(trigger).iter().find(|event| keys.contains(&event.key))?;
        let mut logs = self.logs().to_vec();
        for log in logs.iter_mut().filter(|log| log.created == trigger) {
            log.events.retain(|event| !keys.contains(&event.key));
            log.events.shrink_to_fit();
        }
        Some(logs.into())
    }

    /// Returns the steps that remove all events, and the pending samples of all rules but one.
    pub fn discarding_steps(&self, except_rule: Option<Version>) -> Vec<TriggerStep> {
        let of_log = |log: &TriggerLog| match &log.state.pending {
            Some(list) => (!list.is_empty() && Some(log.created) != except_rule).then(|| {
                TriggerStep::Flushed {
                    rule: log.created,
                    keys: list.samples().map(|it| it.key()).collect(),
                }
            }),
            None => (!log.events.is_empty()).then(|| TriggerStep::Acknowledge {
                trigger: log.created,
                keys: log.events.iter().map(|event| event.key).collect(),
            }),
        };
        self.logs().iter().filter_map(of_log).collect()
    }

    /// Returns an upper bound on the encoded size.
    pub fn size_bytes(&self) -> usize {
        self.logs().iter().map(TriggerLog::size_bytes).sum()
    }

    pub(super) fn is_within_size_limit(&self) -> bool {
        self.size_bytes() <= TRACKING_BYTES_MAX
    }

    /// Checks a tracking from another node.
    pub fn is_valid(&self) -> bool {
        self.is_within_size_limit() && self.logs().iter().all(TriggerLog::is_valid)
    }
}
