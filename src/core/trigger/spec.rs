//! A rule's definition.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{EventKind, Hours, Webhook, encoding::rule::EncodedSpec, event_fields};
use crate::{
    filter::Filter,
    history::HistorySpec,
    model::{
        edit::device::ALARM,
        object::{Object, ObjectId},
        time::UnixMs,
        trigger_error::TriggerError,
        truncate::truncate,
        wire::Feature,
    },
    world::Geometry,
};

const DAY_MS: u64 = 86_400_000;
pub const RETENTION_DEFAULT_MS: u64 = 7 * DAY_MS;
const RETENTION_MIN_MS: u64 = 1_000;
/// A new subject is first examined after this time (trigger rule 3).
const SILENT_MIN_MS: u64 = 2_000;
pub(super) const RETENTION_MAX_MS: u64 = 30 * DAY_MS;
pub const EXIT_BUFFER_MAX: f64 = 1e6;

/// The fields that describe one fix. A device's report removes those that its fix lacks.
const MEASURES: [&str; 3] = ["accuracy", "heading", "speed"];

/// Returns the exit buffer that applies unless one is given. On Earth, it exceeds the jitter of a parked phone.
pub fn default_exit_buffer(geometry: Geometry) -> f64 {
    match geometry {
        Geometry::Earth => 30.0,
        Geometry::Plane => 0.0,
    }
}

/// The options that a put of a trigger has left out. They retain their stored values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OmittedOptions {
    pub exit_buffer: bool,
    pub retention: bool,
    pub webhook_headers: bool,
}

impl OmittedOptions {
    pub const ALL: Self = Self { exit_buffer: true, retention: true, webhook_headers: true };

    /// Gives the omitted options their stored values, or else their defaults.
    pub fn fill(self, spec: &mut RuleSpec, stored: Option<&RuleSpec>, geometry: Geometry) {
        if self.exit_buffer && !spec.fences.is_empty() {
            let stored = stored.filter(|it| !it.fences.is_empty());
            spec.exit_buffer = stored.map_or(default_exit_buffer(geometry), |it| it.exit_buffer);
        }
        if let Some(stored) = stored.filter(|_| self.retention) {
            spec.retention_ms = stored.retention_ms;
        }
        // Another URL may have another owner, also on the same host.
        if let Some((webhook, stored)) =
            spec.webhook.as_mut().zip(stored.and_then(|it| it.webhook.as_ref()))
            && self.webhook_headers
            && webhook.url == stored.url
        {
            webhook.headers.clone_from(&stored.headers);
        }
    }
}

/// The definition of a rule: what a trigger reports and where to, or what a history rule records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "EncodedSpec", into = "EncodedSpec")]
pub struct RuleSpec {
    /// The prefix of the objects that move.
    pub subjects: String,
    /// The prefix of the objects whose values are the areas; empty if the trigger reports only silence, or is an alert.
    pub fences: String,
    /// The property by which a fence names the subjects that it applies to; `None` = each applies to all.
    pub pair_by: Option<String>,
    /// The fields of a subject's value that its events carry.
    pub fields: BTreeSet<String>,
    /// A subject whose value does not match is in no fence.
    pub filter: Option<Filter>,
    /// Ends an alert, in place of a filter that no longer matches.
    pub until: Option<Filter>,
    /// At other times, the filter counts as not matching.
    pub hours: Option<Hours>,
    /// The kinds of events to store, besides the notices.
    pub kinds: Vec<EventKind>,
    /// The stay after which a visit has a `dwell` event; 0 = never.
    pub dwell_ms: u64,
    /// The time without a new position after which a subject is silent; 0 = never.
    pub silent_ms: u64,
    /// How far a subject must be from a fence to have left it.
    pub exit_buffer: f64,
    pub retention_ms: u64,
    pub webhook: Option<Webhook>,
    /// Set for a history rule. Only `subjects` then counts beside it.
    pub history: Option<HistorySpec>,
}

impl RuleSpec {
    /// Returns a trigger for entries and exits, with the default retention.
    pub fn new(subjects: impl Into<String>, fences: impl Into<String>) -> Self {
        Self {
            subjects: subjects.into(),
            fences: fences.into(),
            pair_by: None,
            fields: BTreeSet::new(),
            filter: None,
            until: None,
            hours: None,
            kinds: vec![EventKind::Enter, EventKind::Exit],
            dwell_ms: 0,
            silent_ms: 0,
            exit_buffer: 0.0,
            retention_ms: RETENTION_DEFAULT_MS,
            webhook: None,
            history: None,
        }
    }

    /// Returns a trigger without fences, for subjects that have had no new position for this long.
    pub fn of_silence(subjects: impl Into<String>, silent_ms: u64) -> Self {
        Self { silent_ms, ..Self::new(subjects, "") }.with_default_kinds()
    }

    /// Returns a trigger without fences, for subjects that begin and cease to match.
    pub fn of_values(subjects: impl Into<String>, filter: Filter) -> Self {
        Self { filter: Some(filter), ..Self::new(subjects, "") }
    }

    /// Returns a trigger with an event for each report.
    pub fn of_reports(subjects: impl Into<String>) -> Self {
        Self { kinds: vec![EventKind::Report], ..Self::new(subjects, "") }
    }

    /// Selects all kinds of events that the other options provide for.
    #[must_use]
    pub fn with_default_kinds(mut self) -> Self {
        self.kinds.clear();
        if self.has_fences() || self.is_alert() {
            self.kinds.extend([EventKind::Enter, EventKind::Exit]);
        }
        if self.dwell_ms > 0 {
            self.kinds.push(EventKind::Dwell);
        }
        if self.silent_ms > 0 {
            self.kinds.extend([EventKind::Silent, EventKind::Resumed]);
        }
        self
    }

    pub fn has_fences(&self) -> bool {
        !self.fences.is_empty()
    }

    /// Returns whether a subject enters when its value matches, wherever it is (trigger rule 18).
    pub fn is_alert(&self) -> bool {
        !self.has_fences()
            && self.silent_ms == 0
            && self.filter.is_some()
            && !self.has_only_reports()
    }

    fn has_only_reports(&self) -> bool {
        !self.kinds.is_empty() && self.kinds.iter().all(|kind| *kind == EventKind::Report)
    }

    /// Returns the options in use that release 0.5.0 lacks, each with the feature that all nodes need for it.
    pub fn new_options(&self) -> impl Iterator<Item = (&'static str, Feature)> {
        let has_headers = self.webhook.as_ref().is_some_and(|it| !it.headers.is_empty());
        let options = [
            ("until", Feature::TaggedOptions, self.until.is_some()),
            ("hours", Feature::TaggedOptions, self.hours.is_some()),
            ("the kind report", Feature::TaggedOptions, self.kinds.contains(&EventKind::Report)),
            ("webhookHeaders", Feature::TaggedOptions, has_headers),
            (
                "fields",
                Feature::TaggedOptions,
                self.history.as_ref().is_some_and(|it| it.has_texts),
            ),
        ];
        options.into_iter().filter_map(|(name, feature, is_set)| is_set.then_some((name, feature)))
    }

    pub(super) fn reads_alarm(&self) -> bool {
        self.filter.as_ref().is_some_and(|filter| filter.tests(ALARM))
    }

    /// Returns whether an alert holds; `None` leaves it as it is (trigger rule 22).
    pub(super) fn alert_verdict(
        &self,
        object: &Object,
        reported_at: Option<UnixMs>,
    ) -> Option<bool> {
        let by_value = match &self.until {
            Some(until) if until.matches(&object.value) => Some(false),
            Some(_) => self.admits(object).filter(|matches| *matches),
            None => self.admits(object),
        };
        match self.hours.as_ref().map_or(Some(true), |hours| Some(hours.contains(reported_at?))) {
            Some(true) => by_value,
            Some(false) => Some(false),
            None => by_value.filter(|matches| !*matches),
        }
    }

    /// Returns whether a subject passes the filter; `None` if that depends on a measure which its last fix lacks (trigger rule 21).
    pub(super) fn admits(&self, object: &Object) -> Option<bool> {
        let awaited = if object.spot().is_some() { &MEASURES[..] } else { &[] };
        self.filter.as_ref().map_or(Some(true), |filter| filter.verdict(&object.value, awaited))
    }

    /// Validates all but the webhook's URL, which depends on the node's configuration.
    pub fn check(&self) -> Result<(), TriggerError> {
        if let Some(history) = &self.history {
            return history.check();
        }
        let invalid = |field, reason: String| Err(TriggerError::invalid(field, reason));
        let is_without_place =
            |kind: &EventKind| kind.is_of_silence() || *kind == EventKind::Report;
        let needs_fences = self.has_fences()
            || self.exit_buffer != 0.0
            || self.pair_by.is_some()
            || !self.is_alert()
                && !self.has_only_reports()
                && (self.silent_ms == 0 || !self.kinds.iter().all(is_without_place));
        let fences = needs_fences.then_some(("fences", &self.fences));
        for (field, prefix) in [("subjects", &self.subjects)].into_iter().chain(fences) {
            if prefix.is_empty() {
                return invalid(field, "is missing; give the start of the objects' ids".into());
            }
            if let Err(error) = ObjectId::parse(prefix) {
                return invalid(field, format!("cannot start an id: {error}"));
            }
        }
        let Self { dwell_ms, silent_ms, exit_buffer, retention_ms, .. } = *self;
        if self.kinds.is_empty() || self.kinds.iter().any(|kind| kind.is_notice()) {
            return invalid("kinds", format!("must have some of {}", EventKind::selectable_text()));
        }
        if self.has_only_reports() && self.has_fences() {
            return invalid("fences", "has no effect on the kind report; leave it out".into());
        }
        let alert = "goes with an alert: give where, and neither fences nor silentMs";
        if self.until.is_some() && !self.is_alert() {
            return invalid("until", alert.into());
        }
        if self.hours.is_some() && !self.is_alert() && !self.has_only_reports() {
            return invalid("hours", alert.into());
        }
        if self.kinds.contains(&EventKind::Dwell) != (dwell_ms > 0) {
            return invalid("kinds", "must have dwell exactly if dwellMs is given".into());
        }
        if self.kinds.iter().any(|kind| kind.is_of_silence()) != (silent_ms > 0) {
            return invalid(
                "kinds",
                "must have silent or resumed exactly if silentMs is given".into(),
            );
        }
        if silent_ms > 0 && !(SILENT_MIN_MS..=RETENTION_MAX_MS).contains(&silent_ms) {
            return invalid(
                "silentMs",
                format!("is {silent_ms}; give {SILENT_MIN_MS} to {RETENTION_MAX_MS}"),
            );
        }
        if dwell_ms > RETENTION_MAX_MS {
            return invalid("dwellMs", format!("is {dwell_ms}; at most {RETENTION_MAX_MS}"));
        }
        if !(0.0..=EXIT_BUFFER_MAX).contains(&exit_buffer) {
            return invalid("exitBuffer", format!("is {exit_buffer}; give 0 to {EXIT_BUFFER_MAX}"));
        }
        if !(RETENTION_MIN_MS..=RETENTION_MAX_MS).contains(&retention_ms) {
            return invalid("retention", format!("is {retention_ms} ms; give 1s to 30d"));
        }
        let name_bytes = 1..=event_fields::NAME_BYTES_MAX;
        if let Some(name) = self.pair_by.as_ref().filter(|name| !name_bytes.contains(&name.len())) {
            let reason = format!(
                "is {:?}; give the property of the fences that names their subjects, in at most {} bytes",
                truncate(name, 80),
                name_bytes.end()
            );
            return invalid("pairBy", reason);
        }
        event_fields::check_names(&self.fields)?;
        self.webhook.as_ref().map_or(Ok(()), Webhook::check)
    }

    /// Checks that a subject which moves in mode live, and is stored at this interval, does not count as silent.
    pub fn check_persist_interval(&self, persist_ms: u64) -> Result<(), TriggerError> {
        let least_ms = 2 * persist_ms;
        if (1..least_ms).contains(&self.silent_ms) {
            let reason = format!(
                "is {}; give at least {least_ms}, which is twice spatial.persistEvery",
                self.silent_ms
            );
            return Err(TriggerError::invalid("silentMs", reason));
        }
        Ok(())
    }

    pub fn covers(&self, id: &ObjectId) -> bool {
        id.as_str().starts_with(&self.subjects)
    }
}
