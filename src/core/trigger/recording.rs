//! History rules in the rule set, and their pending lists in the tracking.

use std::sync::Arc;

use super::{
    Catalog, Rule, RuleSet, RuleSpec, RuleState, Tracking, TriggerError, TriggerLog, check_name,
};
use crate::{
    history::{HistorySpec, Hour, PENDING_MAX, Pending, StoredSample},
    model::{
        object::{ObjectId, Version},
        time::UnixMs,
    },
};

/// Maximum number of history rules in a network.
const HISTORIES_MAX: usize = 32;
/// Precedes a history rule's name in the rule set. No trigger's name has a slash.
const NAME_PREFIX: &str = "history/";

fn overlap(a: &str, b: &str) -> bool {
    !a.is_empty() && !b.is_empty() && (a.starts_with(b) || b.starts_with(a))
}

fn conflict<T>(reason: String) -> Result<T, TriggerError> {
    Err(TriggerError::Conflict { reason })
}

impl From<HistorySpec> for RuleSpec {
    fn from(history: HistorySpec) -> Self {
        let plain = Self::new(&history.subjects, "");
        Self { kinds: Vec::new(), history: Some(history), ..plain }
    }
}

impl Rule {
    /// Returns the name that users know.
    pub fn short_name(&self) -> &str {
        match self.spec.history {
            Some(_) => self.name.strip_prefix(NAME_PREFIX).unwrap_or_default(),
            None => &self.name,
        }
    }
}

impl RuleSet {
    pub fn histories(&self) -> impl Iterator<Item = &Arc<Rule>> {
        self.all().filter(|rule| !rule.is_deleted() && rule.spec.history.is_some())
    }

    pub fn history(&self, name: &str) -> Result<&Arc<Rule>, TriggerError> {
        check_name(name)?;
        let rule = self.histories().find(|rule| rule.short_name() == name);
        rule.ok_or_else(|| TriggerError::NoHistoryRule { name: name.to_owned() })
    }

    /// Returns the prefixes of segments, those of deleted rules included.
    pub(super) fn segment_prefixes(&self) -> impl Iterator<Item = &str> {
        self.all().filter_map(|rule| Some(&*rule.spec.history.as_ref()?.into))
    }

    /// Checks that no segment is a subject or a fence.
    pub(super) fn check_apart_from_segments(&self, spec: &RuleSpec) -> Result<(), TriggerError> {
        let own = spec.history.iter().map(|history| &*history.into);
        let is_overlapped =
            |into: &&str| overlap(into, &spec.subjects) || overlap(into, &spec.fences);
        match self.segment_prefixes().chain(own).find(is_overlapped) {
            Some(into) => conflict(format!(
                "the subjects or fences overlap {into:?}, under which history is stored; use another prefix"
            )),
            None => Ok(()),
        }
    }

    /// Returns the rule that creates or changes a history rule. `version` must be above all in the set.
    pub fn put_history(
        &self,
        name: &str,
        mut history: HistorySpec,
        version: Version,
    ) -> Result<Rule, TriggerError> {
        check_name(name).and(history.check())?;
        let key = format!("{NAME_PREFIX}{name}");
        self.all().try_for_each(|other| check_beside(&history, other, *other.name == key))?;
        for former in self.all().filter_map(|rule| rule.spec.history.as_ref()) {
            if former.into == history.into && overlap(&former.subjects, &history.subjects) {
                history.longest_retention_ms =
                    history.longest_retention_ms.max(former.longest_retention_ms);
            }
        }
        let spec = RuleSpec::from(history);
        self.check_apart_from_segments(&spec)?;
        match self.history(name) {
            Ok(rule) if rule.spec == spec => Ok(Rule::clone(rule)),
            Ok(rule) => Ok(Rule { version, spec, ..Rule::clone(rule) }),
            Err(_) if self.histories().count() >= HISTORIES_MAX => conflict(format!(
                "the network has {HISTORIES_MAX} history rules, which is the limit; delete one first"
            )),
            Err(_) => Ok(self.create(&key, spec, version)),
        }
    }

    /// Returns the rule that deletes a history rule. It retains the definition (history rule 7).
    pub fn delete_history(&self, name: &str, version: Version) -> Result<Rule, TriggerError> {
        Ok(Rule { version, state: RuleState::Deleted, ..Rule::clone(self.history(name)?) })
    }
}

/// Checks that a definition can exist beside another rule, or replace it.
fn check_beside(new: &HistorySpec, other: &Rule, replaces: bool) -> Result<(), TriggerError> {
    let RuleSpec { subjects, fences, history, .. } = &other.spec;
    let name = other.short_name();
    let exists = !other.is_deleted();
    // Reads and flushes would thin what is stored.
    if let Some(old) = history
        .as_ref()
        .filter(|old| replaces && exists && old.min_interval_ms < new.min_interval_ms)
    {
        return conflict(format!(
            "the history rule {name:?} has a minInterval of {} ms, which cannot grow; give that, or a shorter one",
            old.min_interval_ms
        ));
    }
    match history.as_ref().map(|history| &history.into) {
        Some(into) if replaces && (*into != new.into || exists && *subjects != new.subjects) => {
            conflict(format!(
                "the history rule {name:?} was created with the subjects {subjects:?} and into {into:?}, which cannot change; use another name"
            ))
        }
        Some(_) if !replaces && exists && overlap(subjects, &new.subjects) => conflict(format!(
            "the history rule {name:?} records {subjects:?}, which overlaps {:?}; an object can have one rule",
            new.subjects
        )),
        Some(into) if *into != new.into && overlap(into, &new.into) => conflict(format!(
            "into overlaps {into:?} of the history rule {name:?}; give that prefix, or a separate one"
        )),
        _ if exists && (overlap(subjects, &new.into) || overlap(fences, &new.into)) => {
            conflict(format!(
                "into is {:?}, which overlaps the subjects or fences of {name:?}; give another prefix",
                new.into
            ))
        }
        _ => Ok(()),
    }
}

impl Catalog {
    /// Returns the rule that records an object. Only concurrent creations can give it several, and the earliest then applies.
    pub fn history_of(&self, id: &ObjectId) -> Option<&Arc<Rule>> {
        self.histories().iter().filter(|rule| rule.spec.covers(id)).min_by_key(|rule| rule.created)
    }

    /// Returns the earlier history rule that records some of this rule's subjects in its place.
    pub fn overlapping_history(&self, rule: &Rule) -> Option<&Arc<Rule>> {
        let precedes = |other: &&Arc<Rule>| {
            other.created < rule.created && overlap(&other.spec.subjects, &rule.spec.subjects)
        };
        self.histories().iter().filter(|_| rule.spec.history.is_some()).find(precedes)
    }

    /// Returns the prefix of segments under which an id lies.
    pub fn segment_prefix(&self, id: &str) -> Option<&str> {
        self.segment_prefixes().find(id)
    }

    /// Returns whether an id may be a segment of a rule that this node has yet to learn.
    pub fn may_be_segment(&self, id: &str) -> bool {
        self.lacks_rules() && Hour::split(id).is_some()
    }

    /// Returns whether a rule records an object, or one that this node has yet to learn may.
    pub fn may_record(&self, id: &ObjectId) -> bool {
        self.may_be_covered(id) || self.history_of(id).is_some()
    }
}

impl Tracking {
    pub fn pending(&self, rule: Version) -> Option<&Pending> {
        self.log(rule)?.state.pending.as_ref()
    }

    pub(crate) fn lists(&self) -> impl Iterator<Item = &Pending> {
        self.logs().iter().filter_map(|log| log.state.pending.as_ref())
    }

    /// Returns whether events or samples wait.
    pub fn has_backlog(&self) -> bool {
        self.has_events() || self.lists().any(|list| !list.is_empty())
    }

    /// See [`Pending::is_due`].
    pub(crate) fn is_flush_due(&self, now: UnixMs) -> bool {
        self.lists().any(|list| list.is_due(now))
    }

    /// Adds a subject's sample, unless it is too old or thinned. Returns `false` if it is dropped at a limit.
    pub(crate) fn record(
        &mut self,
        rule: &Rule,
        id: &ObjectId,
        sample: StoredSample,
        now: UnixMs,
    ) -> bool {
        let is_wanted = |spec: &&HistorySpec| {
            sample.time >= spec.horizon(now)
                && self.pending(rule.created).is_none_or(|list| list.wants(&sample, spec))
        };
        let Some(spec) = rule.spec.history.as_ref().filter(is_wanted) else { return true };
        let list = self.log_mut(rule).state.pending.get_or_insert_default();
        let fits = list.len() < PENDING_MAX && id.as_str().len() <= spec.subject_bytes_max();
        match fits {
            true => list.push(&sample, now),
            false => list.dropped += 1,
        }
        fits
    }

    /// Removes the samples that are in their segments.
    pub(crate) fn remove_flushed(&mut self, rule: Version, keys: &[Version], now: UnixMs) {
        if let Some(rest) = self.pending(rule).and_then(|list| list.without(keys, now)) {
            *self = self.with_list(|log| (log.created == rule).then(|| rest.clone()));
        }
    }

    /// Returns the tracking with the lists that `replace` returns.
    fn with_list(&self, replace: impl Fn(&TriggerLog) -> Option<Pending>) -> Self {
        let logs = self.logs().iter().map(|log| match replace(log) {
            Some(list) => log.with_pending(list),
            None => log.clone(),
        });
        Vec::from_iter(logs).into()
    }
}
