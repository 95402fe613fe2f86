//! Decides what two rules of one name amount to (trigger rule 14).
//!
//! Nodes that cannot reach each other may each create a rule. The time of its creation identifies a rule, so the two
//! have different identities, and the logs in the registers have either.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Rule, RuleSpec, RuleState, rule::NAME_BYTES_MAX};
use crate::model::{hlc::HybridClock, object::Version};

/// Maximum number of further identities of a rule. The logs of the oldest have long been taken over.
const UNITED_MAX: usize = 16;
/// Precedes the eight digits that end the name of a rule which has lost its own.
const CONFLICT_INFIX: &str = "-conflict-";

/// How a rule relates to the other rules that its name has had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleLineage {
    /// The name's last deletion before this rule; the default version = none is known.
    pub(super) deleted: Version,
    /// The identities of the later rules that are one with this rule, in order.
    pub(super) united: Vec<Version>,
}

/// Two rules of one name, merged.
pub(super) struct MergedRules {
    pub rule: Rule,
    /// The later of two rules that cannot be one, under a name of its own.
    pub renamed: Option<Rule>,
}

impl RuleLineage {
    pub(super) fn is_valid(&self) -> bool {
        self.united.len() <= UNITED_MAX
    }
}

impl Rule {
    /// Returns the clock for changes of rules. Its odd times tell a rule with a lineage from a stored one of 0.4.0 or earlier.
    pub fn clock(node: u64, latest: Option<Version>) -> HybridClock {
        HybridClock::for_outbox(node, latest)
    }

    /// Returns a new rule. `former` is the deleted rule of its name.
    pub(super) fn create(
        name: &str,
        spec: RuleSpec,
        version: Version,
        former: Option<&Self>,
    ) -> Self {
        let state = RuleState::Created;
        let rule = Self {
            name: name.into(),
            created: version,
            version,
            state,
            spec,
            lineage: RuleLineage::default(),
        };
        rule.with_lineage(former.map(|it| it.version).unwrap_or_default(), BTreeSet::new())
    }

    fn has_lineage(&self) -> bool {
        HybridClock::is_fast(self.created)
    }

    pub(super) fn has_identity(&self, identity: Version) -> bool {
        self.created == identity || self.lineage.united.contains(&identity)
    }

    /// Returns the time before which all rules of this name have ended. A rule without a lineage has ended all earlier ones.
    pub(super) fn ended_before(&self) -> Version {
        match self.state {
            RuleState::Deleted => self.version,
            _ if self.has_lineage() => self.lineage.deleted,
            _ => self.created,
        }
    }

    /// Returns whether the rule has lost its name to an earlier one with other prefixes.
    pub fn is_renamed(&self) -> bool {
        self.name.ends_with(&self.conflict_suffix())
    }

    fn conflict_suffix(&self) -> String {
        format!("{CONFLICT_INFIX}{:08x}", (self.created.time >> 16 ^ self.created.node) as u32)
    }

    fn renamed(self) -> Self {
        let suffix = self.conflict_suffix();
        let excess = (self.short_name().len() + suffix.len()).saturating_sub(NAME_BYTES_MAX);
        let start = self.name.get(..self.name.len() - excess).unwrap_or_default();
        Self { name: format!("{start}{suffix}").into(), ..self }
    }

    /// Returns the identities that no deletion up to `deleted` has ended. A change after the deletion creates the rule anew.
    fn identities_since(&self, deleted: Version) -> BTreeSet<Version> {
        let all = self.lineage.united.iter().copied().chain([self.created]);
        let mut identities = BTreeSet::from_iter(all.filter(|identity| *identity >= deleted));
        if identities.is_empty() && self.version > deleted && HybridClock::is_fast(self.version) {
            identities.insert(self.version);
        }
        identities.retain(|_| !self.is_deleted());
        identities
    }

    /// The earliest of the `identities` becomes the rule's own.
    fn with_lineage(mut self, deleted: Version, mut identities: BTreeSet<Version>) -> Self {
        self.created = identities.pop_first().unwrap_or(self.created);
        let forgotten = identities.len().saturating_sub(UNITED_MAX);
        self.lineage = RuleLineage {
            deleted: if self.has_lineage() { deleted } else { Version::default() },
            united: identities.into_iter().skip(forgotten).collect(),
        };
        self
    }

    /// Merges another rule of the same name. Merging either rule into the result changes nothing.
    pub(super) fn merged(&self, other: &Self) -> MergedRules {
        let is_newer = (other.version, other.state) > (self.version, self.state);
        let (newer, older) = if is_newer { (other, self) } else { (self, other) };
        let are_unrelated =
            !newer.has_lineage() && !older.has_lineage() && newer.created != older.created;
        if newer.is_deleted() || are_unrelated {
            return MergedRules { rule: newer.clone(), renamed: None };
        }
        let deleted = newer.ended_before().max(older.ended_before());
        let mut identities = newer.identities_since(deleted);
        let mut older_identities = older.identities_since(deleted);
        let rule = if older_identities.is_empty() {
            newer.clone()
        } else if identities.is_empty() {
            // An older release has changed a rule that was deleted.
            Self { version: newer.version, ..older.clone() }
        } else if !newer.spec.has_prefixes_of(&older.spec) {
            let mut first = newer.clone().with_lineage(deleted, identities);
            let mut second = older.clone().with_lineage(deleted, older_identities);
            if second.created < first.created {
                std::mem::swap(&mut first, &mut second);
            }
            return MergedRules { rule: first.replacing(newer), renamed: Some(second.renamed()) };
        } else if newer.version > older.version && identities.is_superset(&older_identities) {
            newer.clone()
        } else {
            Self { spec: newer.spec.clone().retaining_as_much_as(&older.spec), ..newer.clone() }
        };
        identities.append(&mut older_identities);
        MergedRules { rule: rule.with_lineage(deleted, identities).replacing(newer), renamed: None }
    }

    /// Gives a rule whose identity differs from that of `newer` the next higher version, since older releases go by that.
    fn replacing(mut self, newer: &Self) -> Self {
        if self.created != newer.created {
            self.version = Version { node: newer.version.node.saturating_add(1), ..newer.version };
        }
        self
    }
}

impl RuleSpec {
    fn has_prefixes_of(&self, other: &Self) -> bool {
        let into = |spec: &Self| spec.history.as_ref().map(|history| history.into.clone());
        self.subjects == other.subjects && self.fences == other.fences && into(self) == into(other)
    }

    /// Takes the longer retention, the shorter interval and the fields of both.
    fn retaining_as_much_as(mut self, other: &Self) -> Self {
        self.retention_ms = self.retention_ms.max(other.retention_ms);
        if let Some((own, other)) = self.history.as_mut().zip(other.history.as_ref()) {
            own.retention_ms = own.retention_ms.max(other.retention_ms);
            own.longest_retention_ms = own.longest_retention_ms.max(other.longest_retention_ms);
            own.min_interval_ms = own.min_interval_ms.min(other.min_interval_ms);
            own.has_texts |= other.has_texts;
            own.fields =
                own.fields.union(&other.fields).take(crate::history::FIELDS_MAX).cloned().collect();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;
    use crate::{replicated_set::SetContent as _, trigger::RuleSet};

    fn version(step: u64) -> Version {
        Version { time: step << 16 | 1, node: 1 }
    }

    fn put(set: &mut RuleSet, subjects: &str, days: u64, step: u64) {
        let spec = RuleSpec { retention_ms: days * 86_400_000, ..RuleSpec::new(subjects, "site:") };
        let rule = set.put("visits", spec, version(step));
        set.merge(rule.ok().map(Arc::new));
    }

    fn delete(set: &mut RuleSet, step: u64) {
        let rule = set.delete("visits", version(step));
        set.merge(rule.ok().map(Arc::new));
    }

    fn pull(set: &mut RuleSet, from: &RuleSet) {
        set.merge(from.all().cloned());
    }

    #[test]
    fn rules_without_a_deletion_between_them_are_one_and_a_later_change_can_shorten_the_retention()
    {
        let [mut group, mut new] = [RuleSet::default(), RuleSet::default()];
        put(&mut group, "van:", 30, 1);
        put(&mut new, "van:", 1, 2);
        let stale = group.clone();
        pull(&mut group, &new);
        let rule = group.trigger("visits").unwrap();
        assert_eq!((rule.created, rule.spec.retention_ms), (version(1), 30 * 86_400_000));
        assert!(!group.has_ended("visits", version(1)) && !group.has_ended("visits", version(2)));

        put(&mut group, "van:", 2, 3);
        pull(&mut group, &stale);
        pull(&mut group, &new);
        assert_eq!(group.trigger("visits").unwrap().spec.retention_ms, 2 * 86_400_000);
    }

    #[test]
    fn logs_from_before_a_deletion_stay_ended() {
        let [mut group, mut new] = [RuleSet::default(), RuleSet::default()];
        put(&mut group, "van:", 30, 1);
        let mut stale = group.clone();
        delete(&mut group, 2);
        put(&mut new, "van:", 1, 3);
        put(&mut group, "van:", 1, 4);
        for other in [&new, &group] {
            pull(&mut stale, other);
        }
        let ended = [1, 3, 4].map(|step| stale.has_ended("visits", version(step)));
        assert_eq!(ended, [true, false, false]);
    }

    #[test]
    fn rule_of_an_older_release_ends_all_earlier_ones() {
        let [mut group, mut old] = [RuleSet::default(), RuleSet::default()];
        put(&mut group, "van:", 1, 1);
        let even = Version { time: 2 << 16, node: 1 };
        old.merge([Arc::new(old.put("visits", RuleSpec::new("bus:", "site:"), even).unwrap())]);
        pull(&mut group, &old);
        assert_eq!(group, old);
        assert!(group.has_ended("visits", version(1)));
    }

    #[test]
    fn merged_rule_replaces_both_in_an_older_release() {
        for subjects in ["van:", "bus:"] {
            let [mut group, mut new] = [RuleSet::default(), RuleSet::default()];
            put(&mut group, "van:", 1, 1);
            put(&mut new, subjects, 1, 2);
            pull(&mut group, &new);
            let rule = group.trigger("visits").unwrap();
            assert!(rule.created == version(1) && rule.version > version(2), "{rule:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn nodes_agree_after_any_changes_and_exchanges(
            steps in prop::collection::vec((0..3usize, 0..3usize, 0..6u64), 1..24),
        ) {
            let mut sets = [RuleSet::default(), RuleSet::default(), RuleSet::default()];
            for (step, (node, other, action)) in (1..).zip(steps) {
                let from = sets[other].clone();
                match action {
                    0 => delete(&mut sets[node], step),
                    1 | 2 => put(&mut sets[node], "van:", 1 + other as u64, step),
                    3 => put(&mut sets[node], "bus:", 1, step),
                    _ => pull(&mut sets[node], &from),
                }
            }
            for node in (0..3).cycle().take(12) {
                let from = sets[(node + 1) % 3].clone();
                pull(&mut sets[node], &from);
            }
            for set in &sets {
                prop_assert_eq!(set, &sets[0]);
                prop_assert!(set.all().all(|rule| sets[0].includes(rule)));
            }
        }
    }
}
