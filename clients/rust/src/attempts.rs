//! The attempts of one call: which node each goes to, and whether a failure ends the call.

use std::{fmt, sync::Arc, time::Duration};

use http::HeaderValue;
use tokio::time::{Instant, sleep};

use crate::{
    Client, Error, ErrorDetail,
    clock::{FOREVER, after, now, slack, until},
    nodes::Node,
    transport::{Backoff, Failure},
};

/// An idempotency key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key(u128);

impl Key {
    pub fn random() -> Self {
        Self(rand::random::<u128>().max(1))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// What follows an attempt that may have been executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resend {
    /// The call changes nothing, so it is repeated.
    Read,
    /// The write names a version, so it cannot apply twice.
    UntilDeadline,
    /// The object remembers the idempotency key, but not for long.
    WithinWindow,
    /// Other nodes would not recognize the key.
    Never,
}

/// How an attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// Any node would refuse it again.
    Refused,
    NotExecuted,
    /// Not executed, and to be repeated at the same node after at least this long.
    Overloaded(Duration),
    Uncertain,
}

impl Outcome {
    fn of(failure: &Failure) -> Self {
        match failure {
            Failure::InvalidUrl { .. } => Self::Refused,
            Failure::Connection { is_sent: false, .. }
            | Failure::Timeout { is_sent: false, .. } => Self::NotExecuted,
            // Without a code, the response is not a node's.
            Failure::Refused(refusal) if refusal.code.is_some() => match refusal.status.as_u16() {
                429 => Self::Overloaded(refusal.retry_after.unwrap_or_default()),
                408 | 503 => Self::NotExecuted,
                400..=499 | 501 => Self::Refused,
                _ => Self::Uncertain,
            },
            _ => Self::Uncertain,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    pub node: Arc<Node>,
    pub authorization: Option<HeaderValue>,
    pub limit: Duration,
    /// What `limit` would be without the call's deadline.
    pub limit_max: Duration,
    started: Instant,
}

impl Attempt {
    pub fn without_deadline(&self) -> Self {
        Self { limit: self.limit_max, ..self.clone() }
    }

    /// The value of `Nomad-Timeout`, with which the node says what it has waited for before the attempt ends.
    pub fn node_timeout(&self) -> HeaderValue {
        u32::try_from(self.limit.as_millis() * 9 / 10).unwrap_or(u32::MAX).max(1).into()
    }
}

pub(crate) struct Attempts {
    client: Client,
    resend: Resend,
    deadline: Instant,
    /// The idempotency key of a write.
    pub key: Option<Key>,
    backoff: Backoff,
    has_begun: bool,
    has_renewed_token: bool,
    /// The start of the first attempt at a write that may have been executed.
    uncertain_since: Option<Instant>,
    /// What a node has last said. It is reported if the deadline then cuts an attempt short.
    last_refusal: Option<Box<ErrorDetail>>,
    /// Whether a failure of the token callback is followed by another attempt.
    is_reconnection: bool,
}

impl Attempts {
    pub fn new(client: &Client, resend: Resend, deadline: Instant) -> Self {
        Self {
            client: client.clone(),
            resend,
            deadline,
            key: (resend != Resend::Read).then(Key::random),
            backoff: Backoff::default(),
            has_begun: false,
            has_renewed_token: false,
            uncertain_since: None,
            last_refusal: None,
            is_reconnection: false,
        }
    }

    /// The attempts of a stream that has once been open: only a refusal ends them.
    pub fn of_reconnection(client: &Client) -> Self {
        Self { is_reconnection: true, ..Self::new(client, Resend::Read, after(FOREVER)) }
    }

    /// Whether an earlier attempt may have written.
    pub fn is_uncertain(&self) -> bool {
        self.uncertain_since.is_some()
    }

    pub async fn begin(&mut self) -> Result<Attempt, Error> {
        let shared = &self.client.0;
        let authorization = loop {
            match shared.token.header(self.deadline, shared.settings.timeout).await {
                Err(Error::Unauthenticated(detail)) if self.is_reconnection => {
                    tracing::warn!(%detail, "a stream waits for a token");
                    sleep(self.backoff.next_delay()).await;
                }
                Err(error) if self.is_uncertain() => {
                    return Err(self.end(error.detail().clone().into()));
                }
                header => break header?,
            }
        };
        let attempt_timeout = shared.settings.attempt_timeout;
        if !std::mem::replace(&mut self.has_begun, true) && shared.settings.discover {
            let limit = attempt_timeout.min(until(self.deadline) / 2);
            shared.nodes.discover(authorization.clone(), after(limit)).await;
        }
        if self.is_window_over() {
            return Err(self.end(ErrorDetail::new("the resend window has ended")));
        }
        let limit = attempt_timeout.min(until(self.deadline));
        Ok(Attempt {
            node: shared.nodes.current(),
            authorization,
            limit,
            limit_max: attempt_timeout,
            started: now(),
        })
    }

    /// Waits until the next attempt is due, or returns the error that ends the call.
    pub async fn failed(&mut self, attempt: &Attempt, failure: Failure) -> Result<(), Error> {
        let (shared, outcome) = (&self.client.0, Outcome::of(&failure));
        let detail = match &failure {
            Failure::Refused(refusal) if refusal.code.is_some() => {
                self.last_refusal = refusal.is_transient().then(|| ErrorDetail::of(refusal));
                ErrorDetail::of(refusal)
            }
            Failure::Timeout { .. }
                if attempt.limit < attempt.limit_max
                    && let Some(last) = &self.last_refusal =>
            {
                last.clone()
            }
            Failure::InvalidUrl { source, .. } => return Err(Error::invalid(source)),
            _ => ErrorDetail::new(format!("{}: {failure}", attempt.node.transport.url())),
        };
        let mut delay_min = Duration::ZERO;
        match outcome {
            Outcome::Refused => {
                let can_renew = detail.status == Some(401)
                    && shared.token.discard(attempt.authorization.as_ref());
                if !can_renew || std::mem::replace(&mut self.has_renewed_token, true) {
                    return Err(self.end(detail));
                }
            }
            Outcome::Overloaded(retry_after) => delay_min = retry_after,
            Outcome::NotExecuted | Outcome::Uncertain => shared.nodes.leave(&attempt.node),
        }
        if outcome == Outcome::Uncertain && self.resend != Resend::Read {
            self.uncertain_since.get_or_insert(attempt.started);
        }
        let is_damaged = self.resend == Resend::Read && detail.status == Some(500);
        let slack = slack(self.deadline).filter(|slack| delay_min <= *slack);
        let Some(slack) = slack.filter(|_| !is_damaged && !self.is_window_over()) else {
            return Err(self.end(detail));
        };
        sleep(self.backoff.next_delay().min(slack).max(delay_min)).await;
        match self.is_window_over() {
            true => Err(self.end(detail)),
            false => Ok(()),
        }
    }

    /// Whether a write that may have been executed must not be sent again.
    fn is_window_over(&self) -> bool {
        self.uncertain_since.is_some_and(|since| match self.resend {
            Resend::Read | Resend::UntilDeadline => false,
            Resend::WithinWindow => now() - since >= self.client.0.settings.resend_window,
            Resend::Never => true,
        })
    }

    fn end(&self, mut detail: Box<ErrorDetail>) -> Error {
        if let Some(key) = self.key {
            detail.request_id = Some(key.to_string());
        }
        if self.is_uncertain() { Error::OutcomeUnknown(detail) } else { Error::not_done(detail) }
    }
}
