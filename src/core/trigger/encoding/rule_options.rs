//! A rule's options as a protobuf message. A new option needs only a new tag, and a wire version.

use prost::Message;

use crate::{
    filter::Filter,
    history::HistorySpec,
    model::time::UnixMs,
    trigger::{Hours, RuleSpec, Webhook, WebhookOptions, webhook::PreviousSecret},
};

#[derive(Message)]
struct Options {
    #[prost(uint64, tag = "1")]
    silent_ms: u64,
    #[prost(string, optional, tag = "2")]
    pair_by: Option<String>,
    #[prost(string, repeated, tag = "3")]
    fields: Vec<String>,
    #[prost(message, optional, tag = "4")]
    webhook: Option<TaggedWebhook>,
    #[prost(message, optional, tag = "5")]
    history: Option<TaggedHistory>,
    #[prost(string, optional, tag = "6")]
    until: Option<String>,
    #[prost(string, optional, tag = "7")]
    hours: Option<String>,
    #[prost(string, tag = "8")]
    time_zone: String,
}

#[derive(Message)]
struct TaggedWebhook {
    #[prost(string, tag = "1")]
    url: String,
    #[prost(bytes = "vec", tag = "2")]
    secret: Vec<u8>,
    #[prost(uint64, tag = "3")]
    timeout_ms: u64,
    #[prost(uint32, tag = "4")]
    concurrency: u32,
    #[prost(bytes = "vec", optional, tag = "5")]
    previous_secret: Option<Vec<u8>>,
    #[prost(uint64, tag = "6")]
    previous_until: u64,
    #[prost(btree_map = "string, string", tag = "7")]
    headers: std::collections::BTreeMap<String, String>,
}

#[derive(Message)]
struct TaggedHistory {
    #[prost(uint64, tag = "1")]
    retention_ms: u64,
    #[prost(uint64, tag = "2")]
    min_interval_ms: u64,
    #[prost(string, tag = "3")]
    segment_prefix: String,
    #[prost(uint64, tag = "4")]
    longest_retention_ms: u64,
    #[prost(string, repeated, tag = "5")]
    fields: Vec<String>,
    #[prost(bool, tag = "6")]
    has_texts: bool,
}

/// Encodes the options that a definition's positional part lacks.
pub(super) fn encode(spec: &RuleSpec) -> Vec<u8> {
    let RuleSpec {
        subjects: _,
        fences: _,
        filter: _,
        kinds: _,
        dwell_ms: _,
        exit_buffer: _,
        retention_ms: _,
        silent_ms,
        pair_by,
        fields,
        webhook,
        history,
        until,
        hours,
    } = spec.clone();
    let webhook = webhook.map(|Webhook { url, secret, options, headers }| {
        let WebhookOptions { timeout_ms, concurrency, previous } = options;
        TaggedWebhook {
            url,
            secret,
            timeout_ms,
            concurrency,
            previous_until: previous.as_ref().map_or(0, |it| it.until.0),
            previous_secret: previous.map(|it| it.secret),
            headers,
        }
    });
    let history = history.map(|history| TaggedHistory {
        retention_ms: history.retention_ms,
        min_interval_ms: history.min_interval_ms,
        segment_prefix: history.into,
        longest_retention_ms: history.longest_retention_ms,
        fields: history.fields.into_iter().collect(),
        has_texts: history.has_texts,
    });
    let options = Options {
        silent_ms,
        pair_by,
        fields: fields.into_iter().collect(),
        webhook,
        history,
        until: until.map(String::from),
        hours: hours.as_ref().map(|it| it.as_str().to_owned()),
        time_zone: hours.as_ref().map(|it| it.zone_name().to_owned()).unwrap_or_default(),
    };
    options.encode_to_vec()
}

/// Adds the encoded options to a definition. Returns `None` if they are invalid.
pub(super) fn decode(bytes: &[u8], plain: RuleSpec) -> Option<RuleSpec> {
    let Options { silent_ms, pair_by, fields, webhook, history, until, hours, time_zone } =
        Options::decode(bytes).ok()?;
    let webhook = webhook.map(|it| {
        let until = UnixMs(it.previous_until);
        let previous = it.previous_secret.map(|secret| PreviousSecret { secret, until });
        let options =
            WebhookOptions { timeout_ms: it.timeout_ms, concurrency: it.concurrency, previous };
        Webhook { url: it.url, secret: it.secret, options, headers: it.headers }
    });
    let history = history.map(|it| HistorySpec {
        subjects: plain.subjects.clone(),
        retention_ms: it.retention_ms,
        min_interval_ms: it.min_interval_ms,
        into: it.segment_prefix,
        longest_retention_ms: it.longest_retention_ms,
        fields: it.fields.into_iter().collect(),
        has_texts: it.has_texts,
    });
    Some(RuleSpec {
        silent_ms,
        pair_by,
        fields: fields.into_iter().collect(),
        webhook,
        history,
        until: until.map(|text| Filter::parse(&text)).transpose().ok()?,
        hours: hours.map(|text| Hours::parse(&text, &time_zone)).transpose().ok()?,
        ..plain
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_option_has_its_tag() {
        let previous = Some(PreviousSecret { secret: b"p".into(), until: UnixMs(6) });
        let webhook = Webhook {
            options: WebhookOptions { timeout_ms: 3, concurrency: 4, previous },
            headers: [("h".into(), "v".into())].into(),
            ..Webhook::new("u".into(), b"s".into())
        };
        let trigger = RuleSpec {
            silent_ms: 1,
            pair_by: Some("c".into()),
            fields: ["f".into()].into(),
            webhook: Some(webhook),
            until: Filter::parse("a=1").ok(),
            hours: Hours::parse("Mon", "UTC").ok(),
            ..RuleSpec::new("s", "f")
        };
        let history = HistorySpec {
            min_interval_ms: 2,
            into: "i".into(),
            longest_retention_ms: 4,
            fields: ["a.b".into()].into(),
            has_texts: true,
            ..HistorySpec::new("s", 1)
        };
        let of_trigger = b"\x08\x01\x12\x01c\x1a\x01f\x22\x17\x0a\x01u\x12\x01s\x18\x03\x20\x04\x2a\x01p\x30\x06\
            \x3a\x06\x0a\x01h\x12\x01v\x32\x03a=1\x3a\x03Mon\x42\x03UTC";
        let of_history = b"\x2a\x10\x08\x01\x10\x02\x1a\x01i\x20\x04\x2a\x03a.b\x30\x01";
        for (spec, bytes) in [(trigger, &of_trigger[..]), (history.into(), &of_history[..])] {
            let encoded = postcard::to_vec(&spec).unwrap();
            assert!(encoded.ends_with(&[&[7, bytes.len() as u8], bytes].concat()), "{encoded:x?}");
            assert_eq!(postcard::from_bytes(&encoded), Ok(spec));
        }
    }
}
