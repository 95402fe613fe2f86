//! A trigger's webhook, and the ways in which a request to it fails.

use std::{collections::BTreeMap, fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use super::TriggerError;
use crate::model::{time::UnixMs, truncate::truncate};

const TIMEOUT_MS: RangeInclusive<u64> = 1_000..=60_000;
const REQUESTS: RangeInclusive<u32> = 1..=256;
pub const SECRET_OVERLAP_DEFAULT_MS: u64 = 86_400_000;
/// Maximum number of headers, and size of their names and values.
const HEADERS_MAX: usize = 8;
const HEADER_BYTES_MAX: usize = 8 << 10;
/// The headers that describe the request itself, its signature or its connection.
const RESERVED_HEADERS: [&str; 14] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    pub url: String,
    /// The key of the signatures.
    pub secret: Vec<u8>,
    pub options: WebhookOptions,
    /// By name, in lower case. The values are secret. Only tagged options have them.
    #[serde(skip)]
    pub headers: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookOptions {
    /// The time until a response's status.
    pub timeout_ms: u64,
    /// Maximum number of one node's requests in flight.
    pub concurrency: u32,
    pub previous: Option<PreviousSecret>,
}

/// A secret that was replaced, and signs beside the new one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousSecret {
    pub secret: Vec<u8>,
    pub until: UnixMs,
}

impl Default for WebhookOptions {
    fn default() -> Self {
        Self { timeout_ms: 15_000, concurrency: 32, previous: None }
    }
}

impl WebhookOptions {
    fn check(&self) -> Result<(), TriggerError> {
        let Self { timeout_ms, concurrency, .. } = self;
        if !TIMEOUT_MS.contains(timeout_ms) {
            let reason = format!("is {timeout_ms} ms; give 1s to 60s");
            return Err(TriggerError::invalid("webhookTimeout", reason));
        }
        if !REQUESTS.contains(concurrency) {
            let reason = format!("is {concurrency}; give 1 to {}", REQUESTS.end());
            return Err(TriggerError::invalid("webhookConcurrency", reason));
        }
        Ok(())
    }
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").finish_non_exhaustive()
    }
}

impl Webhook {
    /// Checks all but the URL. No error has a header's value.
    pub(super) fn check(&self) -> Result<(), TriggerError> {
        self.options.check()?;
        let invalid = |reason: String| Err(TriggerError::invalid("webhookHeaders", reason));
        let count = self.headers.len();
        let size_bytes: usize =
            self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        if count > HEADERS_MAX || size_bytes > HEADER_BYTES_MAX {
            return invalid(format!(
                "has {count} headers with {size_bytes} bytes; give at most {HEADERS_MAX}, with {HEADER_BYTES_MAX} bytes"
            ));
        }
        for (name, value) in &self.headers {
            let is_of_name = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
            if name.is_empty() || !name.bytes().all(is_of_name) {
                // A whole line in place of the name would include the value.
                let start = truncate(name.split([':', ' ', '=']).next().unwrap_or_default(), 20);
                return invalid(format!(
                    "has a name that begins with {start:?}; give only ASCII letters, digits, - and _"
                ));
            }
            if RESERVED_HEADERS.contains(&name.as_str()) {
                return invalid(format!("has {name}, which the node sets itself; leave it out"));
            }
            if value.is_empty() || !value.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
                return invalid(format!(
                    "has an unusable value for {name}; give printable ASCII on one line"
                ));
            }
        }
        Ok(())
    }

    pub fn set_headers(&mut self, headers: impl IntoIterator<Item = (String, String)>) {
        let normalized =
            |(name, value): (String, String)| (name.to_ascii_lowercase(), value.trim().to_owned());
        self.headers = headers.into_iter().map(normalized).collect();
    }

    /// Removes the keys, and the values of the headers.
    pub fn hide_secrets(&mut self) {
        self.secret.clear();
        self.options.previous = None;
        self.headers.values_mut().for_each(String::clear);
    }

    /// Returns whether both post to one host, which may then know the secret of either.
    pub fn has_same_host(&self, other: &Self) -> bool {
        let host = |url: &str| {
            let authority =
                url.split(['/', '?', '#']).nth(2).unwrap_or_default().to_ascii_lowercase();
            let port = authority.rfind(':').filter(|_| !authority.ends_with(']'));
            authority.split_at(port.unwrap_or(authority.len())).0.to_owned()
        };
        host(&self.url) == host(&other.url)
    }

    pub fn new(url: String, secret: Vec<u8>) -> Self {
        Self { url, secret, options: WebhookOptions::default(), headers: BTreeMap::new() }
    }

    /// Returns the keys that sign a request, the newest first.
    pub fn secrets(&self, now: UnixMs) -> impl Iterator<Item = &[u8]> {
        let previous = self.options.previous.iter().filter(move |it| now < it.until);
        [&self.secret[..]].into_iter().chain(previous.map(|it| &it.secret[..]))
    }

    /// Lets the secret of the webhook that this one replaces sign until `until`. Another URL gets no such signature,
    /// since its receiver could replay the request to the first.
    pub fn succeed(&mut self, before: &Self, until: UnixMs) {
        self.options.previous = match before {
            _ if before.url != self.url => None,
            _ if before.secret != self.secret => {
                Some(PreviousSecret { secret: before.secret.clone(), until })
            }
            _ => before
                .options
                .previous
                .clone()
                .map(|it| PreviousSecret { until: it.until.min(until), ..it }),
        };
    }
}

/// A request that the receiver has not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostFailure {
    /// `None` without a response.
    pub status: Option<u16>,
    /// From the header `Retry-After`.
    pub retry_after_ms: Option<u64>,
    /// For people.
    pub reason: String,
}

impl PostFailure {
    pub fn without_response(reason: String) -> Self {
        Self { status: None, retry_after_ms: None, reason }
    }

    /// Returns whether the receiver is down or overloaded. Any other failure may concern only this event.
    pub fn is_outage(&self) -> bool {
        matches!(self.status, None | Some(429 | 502..=504))
    }

    /// Returns whether the receiver wants no further requests.
    pub fn is_gone(&self) -> bool {
        self.status == Some(410)
    }
}
