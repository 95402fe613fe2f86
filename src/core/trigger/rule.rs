//! The set of rules that all nodes converge on (trigger rule 2).

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    RuleExchange, RuleLineage, RuleSpec, TriggerResponse, encoding::rule::EncodedRule,
    lineage::MergedRules,
};
use crate::{
    model::{
        hlc,
        object::Version,
        time::UnixMs,
        trigger_error::{TRIGGERS_MAX, TriggerError},
        truncate::truncate,
    },
    replicated_set::{Difference, SetContent, SetOptions},
};

/// Maximum number of rules, including deleted ones. The oldest deletions are forgotten.
pub const RULES_MAX: usize = 512;
pub(super) const NAME_BYTES_MAX: usize = 64;
/// The name of the deleted rule whose version tells all nodes when history was last erased (history rule 16).
const ERASURE_NAME: &str = "_nomad_last_erasure";

/// Changes wait while a node starts, so that wait is shorter than the time of a round.
pub const RULE_OPTIONS: SetOptions =
    SetOptions { has_joins: true, group_wait_us: None, majority_wait_us: 1_000_000 };

// Variant order is part of the format. Before wire version 10, this was a flag for the deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RuleState {
    Created,
    Deleted,
    /// All nodes have had the trigger and its fences at one time. Any node that sees this records it under the rule's
    /// version, so that it overrides no change.
    Ready,
}

/// The last change of a trigger.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "EncodedRule", into = "EncodedRule")]
pub struct Rule {
    pub name: Arc<str>,
    /// Identifies the trigger. One that is created after its deletion is another.
    pub created: Version,
    pub version: Version,
    pub state: RuleState,
    pub spec: RuleSpec,
    pub lineage: RuleLineage,
}

impl Rule {
    /// Returns the entry that records an erasure at the time of `version`.
    pub fn of_erasure(version: Version) -> Self {
        let spec = RuleSpec::new(ERASURE_NAME, ERASURE_NAME);
        Self { state: RuleState::Deleted, ..Self::create(ERASURE_NAME, spec, version, None) }
    }

    pub fn is_deleted(&self) -> bool {
        self.state == RuleState::Deleted
    }

    pub fn is_ready(&self) -> bool {
        self.state == RuleState::Ready
    }

    #[must_use]
    pub fn marked_ready(&self) -> Self {
        Self { state: RuleState::Ready, ..self.clone() }
    }
}

/// Checks the name of a trigger, which is part of URLs and of metrics.
pub fn check_name(name: &str) -> Result<(), TriggerError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let name = truncate(name, 80);
    let reason = format!("is {name:?}; use 1 to {NAME_BYTES_MAX} ASCII letters, digits, - and _");
    Err(TriggerError::invalid("name", reason))
}

/// The rule of each name. Nodes that exchange their rules end with equal sets.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RuleSet(BTreeMap<Arc<str>, Arc<Rule>>);

impl RuleSet {
    /// Returns the rules of all names, including deleted triggers.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Rule>> {
        self.0.values()
    }

    pub fn triggers(&self) -> impl Iterator<Item = &Arc<Rule>> {
        self.all().filter(|rule| !rule.is_deleted() && rule.spec.history.is_none())
    }

    pub fn trigger(&self, name: &str) -> Result<&Arc<Rule>, TriggerError> {
        let rule = self.0.get(name).filter(|rule| !rule.is_deleted());
        rule.ok_or_else(|| TriggerError::Missing { name: truncate(name, 80).into_owned() })
    }

    /// Returns the time of the last [recorded](Rule::of_erasure) erasure.
    pub fn last_erasure(&self) -> Option<UnixMs> {
        self.0.get(ERASURE_NAME).map(|rule| hlc::to_wall(rule.version))
    }

    /// Returns a hash that differs between sets with other rules.
    pub fn digest(&self) -> u64 {
        self.all().fold(0, |sum, rule| {
            let numbers = [rule.version.time, rule.version.node].map(u64::to_le_bytes);
            let sum = xxh3_64_with_seed(numbers.as_flattened(), sum ^ u64::from(rule.is_ready()));
            // Uniting two rules changes no version.
            match rule.lineage == RuleLineage::default() {
                true => sum,
                false => xxh3_64_with_seed(&postcard::to_vec(rule).unwrap_or_default(), sum),
            }
        })
    }

    /// Returns the rule that a log belongs to. It may be deleted, or have another name by now.
    pub(super) fn owner(&self, name: &str, created: Version) -> Option<&Arc<Rule>> {
        let is_owner = |rule: &&Arc<Rule>| rule.has_identity(created);
        self.0.get(name).filter(is_owner).or_else(|| self.all().find(is_owner))
    }

    /// Returns whether a log's rule is known to be deleted.
    pub(super) fn has_ended(&self, name: &str, created: Version) -> bool {
        match self.owner(name, created) {
            Some(rule) => rule.is_deleted(),
            None => self.0.get(name).is_some_and(|rule| created < rule.ended_before()),
        }
    }

    /// Returns a rule that follows the name's last deletion.
    pub(super) fn create(&self, name: &str, spec: RuleSpec, version: Version) -> Rule {
        Rule::create(name, spec, version, self.0.get(name).map(|rule| &**rule))
    }

    /// Returns the rules that replace this set's if it takes `rule`.
    fn changes_by(&self, rule: &Arc<Rule>) -> Vec<Arc<Rule>> {
        let Some(own) = self.0.get(&rule.name) else { return vec![Arc::clone(rule)] };
        let MergedRules { rule, renamed } = own.merged(rule);
        let renamed = renamed.and_then(|renamed| match self.0.get(&renamed.name) {
            Some(known) => Some(known.merged(&renamed).rule).filter(|it| *it != **known),
            None => Some(renamed),
        });
        Some(rule).filter(|rule| *rule != **own).into_iter().chain(renamed).map(Arc::new).collect()
    }

    /// Takes what is new in the valid rules. Returns the changed rules, and the ones that they replace.
    pub fn merge(&mut self, rules: impl IntoIterator<Item = Arc<Rule>>) -> Vec<Arc<Rule>> {
        let is_valid = |rule: &Arc<Rule>| {
            check_name(rule.short_name()).and(rule.spec.check()).is_ok() && rule.lineage.is_valid()
        };
        let mut changed = Vec::new();
        for rule in rules.into_iter().filter(is_valid) {
            for rule in self.changes_by(&rule) {
                changed.extend(self.0.insert(Arc::clone(&rule.name), Arc::clone(&rule)));
                changed.push(rule);
            }
        }
        while self.0.len() > RULES_MAX {
            let oldest = self
                .all()
                .min_by_key(|rule| (!rule.is_deleted(), rule.spec.history.is_some(), rule.version))
                .cloned();
            let Some(oldest) = oldest else { break };
            self.0.remove(&oldest.name);
            changed.retain(|rule| *rule != oldest);
        }
        changed
    }

    /// Returns the rule that creates or changes a trigger. `version` must be above all in the set.
    pub fn put(&self, name: &str, spec: RuleSpec, version: Version) -> Result<Rule, TriggerError> {
        check_name(name).and(spec.check())?;
        if name == ERASURE_NAME {
            return Err(TriggerError::invalid("name", format!("is {name:?}, which is reserved")));
        }
        self.check_apart_from_segments(&spec)?;
        let Ok(rule) = self.trigger(name) else {
            return (self.triggers().count() < TRIGGERS_MAX)
                .then(|| self.create(name, spec, version))
                .ok_or(TriggerError::Full);
        };
        let RuleSpec { subjects, fences, .. } = rule.spec.clone();
        if (&subjects, &fences) != (&spec.subjects, &spec.fences) {
            return Err(TriggerError::OtherPrefixes { name: name.to_owned(), subjects, fences });
        }
        // A new version resumes a webhook that is paused.
        let is_same = spec == rule.spec && spec.webhook.is_none();
        let version = if is_same { rule.version } else { version };
        Ok(Rule { version, spec, ..Rule::clone(rule) })
    }

    /// Returns the rule that deletes a trigger. It retains only the prefixes.
    pub fn delete(&self, name: &str, version: Version) -> Result<Rule, TriggerError> {
        let rule = self.trigger(name)?;
        let RuleSpec { subjects, fences, .. } = &rule.spec;
        // Without its options, a definition is valid only with some prefix of fences.
        let spec = RuleSpec::new(subjects, if fences.is_empty() { subjects } else { fences });
        Ok(Rule { version, state: RuleState::Deleted, spec, ..Rule::clone(rule) })
    }
}

impl SetContent for RuleSet {
    type Entry = Arc<Rule>;
    type Request = RuleExchange;
    type Response = TriggerResponse;

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn includes(&self, rule: &Arc<Rule>) -> bool {
        self.changes_by(rule).is_empty()
    }

    fn add(&mut self, rules: Vec<Arc<Rule>>) -> bool {
        !self.merge(rules).is_empty()
    }

    fn request(&self, rules: Vec<Arc<Rule>>) -> RuleExchange {
        RuleExchange { rules, digest: self.digest() }
    }

    fn take_entries(request: &mut RuleExchange) -> Vec<Arc<Rule>> {
        std::mem::take(&mut request.rules)
    }

    fn respond(&self, request: &RuleExchange, has_joined: bool) -> TriggerResponse {
        let rules = (self.digest() != request.digest).then(|| self.all().cloned().collect());
        TriggerResponse { is_ready: has_joined, rules, ..TriggerResponse::default() }
    }

    fn read(&self, response: TriggerResponse) -> Difference<Self> {
        let mut requests = Vec::new();
        if let Some(rules) = &response.rules {
            let mut theirs = Self::default();
            theirs.merge(rules.iter().cloned());
            let lacking: Vec<_> = self.all().filter(|it| !theirs.includes(it)).cloned().collect();
            requests.extend((!lacking.is_empty()).then(|| self.request(lacking)));
        }
        let entries = response.rules.unwrap_or_default();
        Difference { entries, requests, has_joined: response.is_ready }
    }
}
