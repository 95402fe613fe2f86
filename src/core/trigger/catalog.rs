//! The rules and their fences as one node knows them. They are an input of its rounds, like the time
//! (trigger rule 2).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    EventFields, EventKind, FenceSet, Rule, RuleSet, TriggerFaults, silence::Availability,
};
use crate::{
    history::SegmentPrefixes,
    model::{
        object::{Object, ObjectId, Version},
        position::Position,
        time::UnixMs,
    },
    replicated_set::{MembershipId, SetContent as _, SetPhase, SetStatus},
};

#[derive(Debug, Default)]
pub struct Catalog {
    rules: RuleSet,
    /// The triggers and the history rules that are not deleted.
    triggers: Vec<Arc<Rule>>,
    histories: Vec<Arc<Rule>>,
    /// The triggers with the kind `report`.
    feeds: Vec<Arc<Rule>>,
    segment_prefixes: SegmentPrefixes,
    /// By prefix. Each trigger with fences has one.
    fences: BTreeMap<String, FenceSet>,
    status: SetStatus,
    inherited: BTreeSet<Version>,
    pub(super) availability: Availability,
    pub(crate) faults: TriggerFaults,
}

/// What a node stores beside the rules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRecord {
    pub membership: Option<MembershipId>,
    /// The triggers that existed when the node joined. They may have become ready without it.
    pub inherited: BTreeSet<Version>,
}

/// The reason why a node must not change an object yet.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CatalogWait {
    #[error("this node has yet to learn the triggers from another; try again in a moment")]
    Rules,
    #[error("a node is still loading the fences of the trigger {trigger:?}; try again in a moment")]
    Loading { trigger: Arc<str> },
    #[error(
        "a node cannot load the fences of the trigger {trigger:?}, because it has no response from {}; bring that \
         back, or run `nomad trigger delete {trigger}`", missing.join(", ")
    )]
    Unreachable { trigger: Arc<str>, missing: Vec<String> },
}

impl Catalog {
    /// Creates the catalog of a node that starts, from its disk.
    pub fn restore(
        rules: Vec<Arc<Rule>>,
        JoinRecord { membership, inherited }: JoinRecord,
    ) -> Self {
        let phase = if membership.is_some() { SetPhase::Starting } else { SetPhase::Joining };
        let status = SetStatus { phase, joined: membership, is_dirty: false };
        let availability = Availability::Unavailable;
        let mut catalog = Self { status, inherited, availability, ..Self::default() };
        catalog.merge(rules);
        catalog
    }

    /// Records whether this node's group can take reports (trigger rule 13).
    pub fn set_available(&mut self, is_available: bool, now: UnixMs) {
        self.availability = self.availability.updated(is_available, now);
    }

    pub fn rules(&self) -> &RuleSet {
        &self.rules
    }

    pub fn triggers(&self) -> &[Arc<Rule>] {
        &self.triggers
    }

    pub(crate) fn feeds(&self) -> &[Arc<Rule>] {
        &self.feeds
    }

    pub fn histories(&self) -> &[Arc<Rule>] {
        &self.histories
    }

    /// Returns the triggers and the history rules.
    pub fn active_rules(&self) -> impl Iterator<Item = &Arc<Rule>> {
        self.triggers.iter().chain(&self.histories)
    }

    /// Returns the prefixes of segments, those of deleted rules included.
    pub fn segment_prefixes(&self) -> &SegmentPrefixes {
        &self.segment_prefixes
    }

    pub fn status(&self) -> &SetStatus {
        &self.status
    }

    pub fn join_record(&self) -> JoinRecord {
        JoinRecord { membership: self.status.joined.clone(), inherited: self.inherited.clone() }
    }

    /// Returns whether the node has yet to catch up, after a start or a join.
    pub fn lacks_rules(&self) -> bool {
        self.status.phase != SetPhase::Current
    }

    /// Returns whether rounds can ignore the catalog.
    pub fn is_empty(&self) -> bool {
        !self.lacks_rules() && self.rules.is_empty()
    }

    /// Takes what the replicated set has published. Returns the rules whose subjects need a sweep.
    pub fn update(&mut self, rules: &RuleSet, status: SetStatus) -> Vec<Arc<Rule>> {
        let before = self.rules.clone();
        let mut changed = self.merge(rules.all().cloned().collect());
        // A mark of readiness changes no event.
        let version =
            |set: &RuleSet, name: &str| set.trigger(name).ok().map(|it| [it.version, it.created]);
        changed.retain(|rule| version(&before, &rule.name) != version(&self.rules, &rule.name));
        if status.joined != self.status.joined {
            self.inherited = self.triggers.iter().map(|rule| rule.created).collect();
        }
        self.status = status;
        changed
    }

    /// Merges rules, as [`RuleSet::merge`] does.
    pub fn merge(&mut self, rules: Vec<Arc<Rule>>) -> Vec<Arc<Rule>> {
        let changed = self.rules.merge(rules);
        self.triggers = self.rules.triggers().cloned().collect();
        self.feeds.clone_from(&self.triggers);
        self.feeds.retain(|rule| rule.spec.kinds.contains(&EventKind::Report));
        self.histories = self.rules.histories().cloned().collect();
        self.segment_prefixes = self.rules.segment_prefixes().collect();
        let (mut unused, is_awaited) = (std::mem::take(&mut self.fences), self.lacks_rules());
        let with_fences = self.triggers.iter().filter(|rule| rule.spec.has_fences());
        for Rule { spec, created, .. } in with_fences.map(|rule| &**rule) {
            let new = || FenceSet::new(*created, is_awaited);
            let set = || unused.remove(&spec.fences).unwrap_or_else(new);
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

    /// Returns whether a trigger that this node does not know yet may be ready, and cover the object.
    pub(super) fn may_be_covered(&self, id: &ObjectId) -> bool {
        self.status.phase == SetPhase::Joining && !id.is_hidden()
    }

    pub fn is_subject(&self, id: &ObjectId) -> bool {
        self.may_record(id) || self.covering(id).next().is_some()
    }

    /// Returns why this node must not change an object yet, because it might miss an event.
    pub fn wait(&self, id: &ObjectId) -> Option<CatalogWait> {
        if self.lacks_rules() && !id.is_hidden() {
            return Some(CatalogWait::Rules);
        }
        self.covering(id).find_map(|rule| {
            let fences = self.fences(&rule.spec.fences).filter(|it| !it.is_loaded())?;
            // Any other trigger cannot be ready before this node has its fences.
            let may_be_ready = rule.is_ready() || self.inherited.contains(&rule.created);
            let trigger = Arc::clone(&rule.name);
            match fences.missing.clone() {
                _ if self.faults.serves_after_join && self.inherited.contains(&rule.created) => {
                    None
                }
                missing if missing.is_empty() => {
                    (may_be_ready || fences.is_awaited).then_some(CatalogWait::Loading { trigger })
                }
                missing => may_be_ready.then_some(CatalogWait::Unreachable { trigger, missing }),
            }
        })
    }

    /// Returns whether no trigger can tell two positions of an object apart (trigger rule 4).
    pub fn is_same_place(&self, id: &ObjectId, a: Option<Position>, b: Option<Position>) -> bool {
        let is_same = |rule: &Arc<Rule>| {
            let Some(fences) = self.loaded_fences(rule) else { return !rule.spec.has_fences() };
            fences.is_same_place(a, b, rule.spec.exit_buffer, |fence| {
                fence.counts_for(id, &rule.spec)
            })
        };
        a == b || !self.may_be_covered(id) && self.covering(id).all(is_same)
    }

    /// Returns whether each trigger's filter has the same result for two values of an object, and its events the same fields.
    pub fn matches_alike(&self, id: &ObjectId, a: Option<&Object>, b: Option<&Object>) -> bool {
        self.covering(id).map(|rule| &rule.spec).all(|spec| {
            let matches = |object: Option<&Object>| {
                object.filter(|_| spec.filter.is_some()).map_or(Some(false), |it| spec.admits(it))
            };
            let fields = |object: Option<&Object>| EventFields::of(&object?.value, &spec.fields);
            let ends = |object: Option<&Object>| Some(spec.until.as_ref()?.matches(&object?.value));
            matches(a) == matches(b) && ends(a) == ends(b) && fields(a) == fields(b)
        })
    }
}
