//! The encoding of a trigger's definition. One that the previous release can read has positional options, and any other
//! [tagged](super::rule_options) ones.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::rule_options;
use crate::{
    filter::Filter,
    history::HistorySpec,
    model::object::Version,
    trigger::{EventKind, Rule, RuleLineage, RuleSpec, RuleState, Webhook, WebhookOptions},
};

#[derive(Serialize, Deserialize)]
pub(in crate::trigger) struct EncodedSpec {
    subjects: String,
    fences: String,
    filter: Option<Filter>,
    kinds: Vec<EventKind>,
    dwell_ms: u64,
    exit_buffer: f64,
    retention_ms: u64,
    options: EncodedOptions,
}

// The first two variants have the bytes of an `Option`.
#[derive(Serialize, Deserialize)]
enum EncodedOptions {
    None,
    PlainWebhook {
        url: String,
        secret: Vec<u8>,
    },
    Webhook(Webhook),
    Silence {
        silent_ms: u64,
        webhook: Option<Webhook>,
    },
    History(HistorySpec),
    HistoryWithFields(HistorySpec, BTreeSet<String>),
    Fleet {
        silent_ms: u64,
        webhook: Option<Webhook>,
        pair_by: Option<String>,
        fields: BTreeSet<String>,
    },
    Tagged(Vec<u8>),
}

impl From<RuleSpec> for EncodedSpec {
    fn from(spec: RuleSpec) -> Self {
        let tagged = spec.new_options().next().map(|_| rule_options::encode(&spec));
        let RuleSpec {
            subjects,
            fences,
            filter,
            kinds,
            dwell_ms,
            silent_ms,
            exit_buffer,
            retention_ms,
            webhook,
            history,
            pair_by,
            fields,
            ..
        } = spec;
        let options = match webhook {
            _ if let Some(tagged) = tagged => EncodedOptions::Tagged(tagged),
            _ if let Some(mut history) = history => match std::mem::take(&mut history.fields) {
                fields if fields.is_empty() => EncodedOptions::History(history),
                fields => EncodedOptions::HistoryWithFields(history, fields),
            },
            webhook if pair_by.is_some() || !fields.is_empty() => {
                EncodedOptions::Fleet { silent_ms, webhook, pair_by, fields }
            }
            webhook if silent_ms > 0 => EncodedOptions::Silence { silent_ms, webhook },
            None => EncodedOptions::None,
            Some(Webhook { url, secret, options, .. }) if options == WebhookOptions::default() => {
                EncodedOptions::PlainWebhook { url, secret }
            }
            Some(webhook) => EncodedOptions::Webhook(webhook),
        };
        Self { subjects, fences, filter, kinds, dwell_ms, exit_buffer, retention_ms, options }
    }
}

impl From<EncodedSpec> for RuleSpec {
    fn from(encoded: EncodedSpec) -> Self {
        let EncodedSpec {
            subjects,
            fences,
            filter,
            kinds,
            dwell_ms,
            exit_buffer,
            retention_ms,
            options,
        } = encoded;
        let plain = Self {
            filter,
            kinds,
            dwell_ms,
            exit_buffer,
            retention_ms,
            ..Self::new(subjects, fences)
        };
        match options {
            EncodedOptions::None => plain,
            EncodedOptions::PlainWebhook { url, secret } => {
                Self { webhook: Some(Webhook::new(url, secret)), ..plain }
            }
            EncodedOptions::Webhook(webhook) => Self { webhook: Some(webhook), ..plain },
            EncodedOptions::Silence { silent_ms, webhook } => Self { silent_ms, webhook, ..plain },
            EncodedOptions::History(history) => history.into(),
            EncodedOptions::HistoryWithFields(history, fields) => {
                HistorySpec { fields, ..history }.into()
            }
            EncodedOptions::Fleet { silent_ms, webhook, pair_by, fields } => {
                Self { silent_ms, webhook, pair_by, fields, ..plain }
            }
            // A set of rules takes none without subjects.
            EncodedOptions::Tagged(bytes) => {
                rule_options::decode(&bytes, plain).unwrap_or_else(|| Self::new("", ""))
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Rule")]
pub(in crate::trigger) struct EncodedRule {
    name: Arc<str>,
    created: Version,
    version: Version,
    state: EncodedState,
    spec: RuleSpec,
}

// The first three variants have the bytes of a `RuleState`.
#[derive(Serialize, Deserialize)]
enum EncodedState {
    Created,
    Deleted,
    Ready,
    WithLineage(RuleState, RuleLineage),
}

impl From<Rule> for EncodedRule {
    fn from(Rule { name, created, version, state, spec, lineage }: Rule) -> Self {
        let state = match state {
            _ if lineage != RuleLineage::default() => EncodedState::WithLineage(state, lineage),
            RuleState::Created => EncodedState::Created,
            RuleState::Deleted => EncodedState::Deleted,
            RuleState::Ready => EncodedState::Ready,
        };
        Self { name, created, version, state, spec }
    }
}

impl From<EncodedRule> for Rule {
    fn from(EncodedRule { name, created, version, state, spec }: EncodedRule) -> Self {
        let (state, lineage) = match state {
            EncodedState::Created => (RuleState::Created, RuleLineage::default()),
            EncodedState::Deleted => (RuleState::Deleted, RuleLineage::default()),
            EncodedState::Ready => (RuleState::Ready, RuleLineage::default()),
            EncodedState::WithLineage(state, lineage) => (state, lineage),
        };
        Self { name, created, version, state, spec, lineage }
    }
}
