//! The options that calls have in common.

use std::{fmt, time::Duration};

use futures::future::BoxFuture;
use http::{HeaderName, HeaderValue};
use tokio::time::Instant;

use crate::{Client, Error, clock::after, transport::Request};

const MODE: HeaderName = HeaderName::from_static("nomad-mode");

/// The consistency and durability of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Linearizable, on a majority of the replicas.
    Safe,
    /// A write is on one node's disk, and a read may be stale.
    Fast,
    /// Only for moves: acknowledged from memory, and persisted later.
    Live,
}

impl Mode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Safe => "safe",
            Self::Fast => "fast",
            Self::Live => "live",
        }
    }

    pub(crate) fn add_to(self, request: Request) -> Request {
        request.header(MODE, HeaderValue::from_static(self.name()))
    }
}

/// The client of a call, and the settings that the call overrides.
#[derive(Debug, Clone)]
pub struct Target {
    pub(crate) client: Client,
    pub(crate) timeout: Duration,
    pub(crate) mode: Option<Mode>,
}

impl Target {
    pub(crate) fn new(client: &Client) -> Self {
        Self { client: client.clone(), timeout: client.0.settings.timeout, mode: None }
    }

    pub(crate) fn deadline(&self) -> Instant {
        after(self.timeout)
    }

    /// The call's own mode; else safe for a conditional write; else the client's.
    pub(crate) fn mode(&self, is_conditional: bool) -> Mode {
        self.mode.unwrap_or(if is_conditional { Mode::Safe } else { self.client.0.settings.mode })
    }
}

type Start<'a, T> = Box<dyn FnOnce(Target) -> BoxFuture<'a, Result<T, Error>> + Send + 'a>;

/// A call that yields a `T` when it is awaited.
#[must_use = "a call does nothing until it is awaited"]
pub struct Call<'a, T> {
    target: Target,
    start: Start<'a, T>,
}

impl<'a, T> Call<'a, T> {
    pub(crate) fn new<F>(client: &Client, start: impl FnOnce(Target) -> F + Send + 'a) -> Self
    where
        F: Future<Output = Result<T, Error>> + Send + 'a,
    {
        Self { target: Target::new(client), start: Box::new(|target| Box::pin(start(target))) }
    }

    /// Overrides the client's deadline.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.target.timeout = timeout;
        self
    }

    /// Overrides the client's mode. It has no effect on a call that has only one mode.
    pub fn mode(mut self, mode: Mode) -> Self {
        self.target.mode = Some(mode);
        self
    }
}

impl<'a, T> IntoFuture for Call<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        (self.start)(self.target)
    }
}

impl<T> fmt::Debug for Call<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("target", &self.target).finish_non_exhaustive()
    }
}
