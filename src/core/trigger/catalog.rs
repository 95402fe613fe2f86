//! The rules and their fences as one node knows them. They are an input of its rounds, like the time
//! (trigger rule 2).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{FenceSet, Rule, RuleSet};
use crate::model::{
    hlc,
    object::{Object, ObjectId, Version},
    position::Position,
    time::UnixMs,
};

/// A node that learns of a trigger this soon after its creation goes on serving its subjects while it loads the fences.
const NEW_TRIGGER_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub struct Catalog {
    rules: RuleSet,
    /// The rules that are not deleted.
    triggers: Vec<Arc<Rule>>,
    /// By prefix. Each trigger has one.
    fences: BTreeMap<String, FenceSet>,
    /// The triggers whose subjects do not wait for the fences.
    new_triggers: BTreeSet<Version>,
    /// Set after a start until the node has asked another for the rules.
    pub lacks_rules: bool,
}

impl Catalog {
    pub fn rules(&self) -> &RuleSet {
        &self.rules
    }

    pub fn triggers(&self) -> &[Arc<Rule>] {
        &self.triggers
    }

    /// Returns whether rounds can ignore the catalog.
    pub fn is_empty(&self) -> bool {
        !self.lacks_rules && self.rules.all().next().is_none()
    }

    /// Merges rules, as [`RuleSet::merge`] does. `now` is `None` for those from the node's disk.
    pub fn merge(&mut self, rules: Vec<Arc<Rule>>, now: Option<UnixMs>) -> Vec<Arc<Rule>> {
        let changed = self.rules.merge(rules);
        let before =
            std::mem::replace(&mut self.triggers, self.rules.triggers().cloned().collect());
        let is_new = |created: &Version| {
            let is_recent = |now: UnixMs| now.0 < hlc::to_wall(*created).0 + NEW_TRIGGER_MS;
            self.new_triggers.contains(created)
                || now.is_some_and(is_recent) && before.iter().all(|it| it.created != *created)
        };
        self.new_triggers = self.triggers.iter().map(|rule| rule.created).filter(is_new).collect();
        let mut unused = std::mem::take(&mut self.fences);
        for Rule { spec, created, .. } in self.triggers.iter().map(|rule| &**rule) {
            let set = || unused.remove(&spec.fences).unwrap_or_else(|| FenceSet::new(*created));
            self.fences.entry(spec.fences.clone()).or_insert_with(set);
        }
        changed
    }

    pub fn fence_sets(&self) -> impl Iterator<Item = (&String, &FenceSet)> {
        self.fences.iter()
    }

    pub fn fences(&self, prefix: &str) -> Option<&FenceSet> {
        self.fences.get(prefix)
    }

    pub fn fences_mut(&mut self, prefix: &str) -> Option<&mut FenceSet> {
        self.fences.get_mut(prefix)
    }

    pub(super) fn loaded_fences(&self, rule: &Rule) -> Option<&FenceSet> {
        self.fences(&rule.spec.fences).filter(|fences| fences.is_loaded())
    }

    pub(super) fn covering<'a>(&'a self, id: &'a ObjectId) -> impl Iterator<Item = &'a Arc<Rule>> {
        self.triggers.iter().filter(|rule| rule.spec.covers(id))
    }

    pub fn is_subject(&self, id: &ObjectId) -> bool {
        self.covering(id).next().is_some()
    }

    /// Returns whether this node must not change an object yet, because it might miss an event.
    pub fn must_wait(&self, id: &ObjectId) -> bool {
        let is_pending = |rule: &Arc<Rule>| {
            self.loaded_fences(rule).is_none() && !self.new_triggers.contains(&rule.created)
        };
        self.lacks_rules && !id.is_hidden() || self.covering(id).any(is_pending)
    }

    /// Returns whether no trigger can tell two positions of an object apart (trigger rule 4).
    pub fn is_same_place(&self, id: &ObjectId, a: Option<Position>, b: Option<Position>) -> bool {
        let is_same = |rule: &Arc<Rule>| {
            let Some(fences) = self.loaded_fences(rule) else { return false };
            fences.is_same_place(a, b, rule.spec.exit_buffer)
        };
        a == b || self.covering(id).all(is_same)
    }

    /// Returns whether no trigger can tell two states of an object apart.
    pub fn is_same_state(&self, id: &ObjectId, a: Option<&Object>, b: Option<&Object>) -> bool {
        let at = |object: Option<&Object>| Some(object?.spot()?.at);
        self.is_same_place(id, at(a), at(b)) && self.matches_alike(id, a, b)
    }

    /// Returns whether a trigger with a filter has the object as a subject.
    pub fn has_filter(&self, id: &ObjectId) -> bool {
        self.covering(id).any(|rule| rule.spec.filter.is_some())
    }

    /// Returns whether each trigger's filter has the same result for two values of an object.
    pub fn matches_alike(&self, id: &ObjectId, a: Option<&Object>, b: Option<&Object>) -> bool {
        let mut filters = self.covering(id).filter_map(|rule| rule.spec.filter.as_ref());
        filters.all(|filter| {
            let matches = |object: &Object| filter.matches(&object.value);
            a.is_some_and(matches) == b.is_some_and(matches)
        })
    }
}
