//! How rules and events are stored and sent. Each has a positional part that never changes, and tagged fields for all that is added.
//!
//! A value that release 0.5.0 can read retains that release's bytes. Its variants are converted here, and no other module sees them.
//! A new field needs only a new tag, and a [`Feature`](crate::model::wire::Feature): a node ignores the tags that it does not know.

pub(super) mod event;
pub(super) mod rule;
mod rule_options;
