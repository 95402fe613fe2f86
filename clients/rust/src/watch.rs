//! Watches and their options.

use std::{
    fmt,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{Area, Client, Error, Event, EventKind, Target, session::Session};

/// The objects that a watch or a view follows.
#[derive(Debug, Clone, PartialEq)]
pub enum Selector {
    /// Up to 1,000 objects, whether or not they exist yet.
    Ids(Vec<String>),
    /// All objects whose ids begin with this.
    Prefix(String),
    Area(Area),
}

impl From<Area> for Selector {
    fn from(area: Area) -> Self {
        Self::Area(area)
    }
}

/// The options of a [`Watch`] or a [`View`](crate::View). Awaiting it starts that.
#[derive(Debug, Clone)]
#[must_use = "a watch does nothing until it is awaited"]
pub struct WatchBuilder<S> {
    /// The members of the message `start`, and of its `filter`.
    start: serde_json::Map<String, Value>,
    filter: serde_json::Map<String, Value>,
    pub(crate) target: Target,
    stream: PhantomData<fn() -> S>,
}

impl Client {
    /// Yields a snapshot of the selected objects, and then their changes.
    pub fn watch(&self, selector: impl Into<Selector>) -> WatchBuilder<Watch> {
        WatchBuilder::new(self, selector.into())
    }
}

impl<S> WatchBuilder<S> {
    pub(crate) fn new(client: &Client, selector: Selector) -> Self {
        let (start, filter) = Default::default();
        let builder = Self { start, filter, target: Target::new(client), stream: PhantomData };
        match selector {
            Selector::Ids(ids) => builder.with("ids", ids),
            Selector::Prefix(prefix) => builder.prefix(prefix),
            Selector::Area(area) => builder.with("area", area.for_watch()),
        }
    }

    fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.start.insert(name.to_owned(), value.into());
        self
    }

    /// Only the objects whose ids begin with this.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.filter.insert("prefix".to_owned(), prefix.into().into());
        self
    }

    /// Whether to include values of up to 16 KiB.
    pub fn values(mut self, values: bool) -> Self {
        self.filter.insert("value".to_owned(), values.into());
        self
    }

    /// At most this many changes per second and object. The last one always arrives.
    pub fn max_hz(self, max_hz: f64) -> Self {
        self.with("maxHz", max_hz)
    }

    /// An object exits a circle only at its radius times one plus this.
    pub fn margin(self, margin: f64) -> Self {
        self.with("margin", margin)
    }

    /// Overrides the client's deadline, for the start.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.target.timeout = timeout;
        self
    }

    pub(crate) async fn start(self, deadline: Instant) -> Result<Watch, Error> {
        let Self { mut start, filter, target: Target { client, .. }, .. } = self;
        let with_values = filter.get("value") == Some(&Value::Bool(true));
        start.insert("filter".to_owned(), filter.into());
        let session = Session::start(client, start, with_values, deadline).await?;
        let events = stream::try_unfold(session, |mut session| async move {
            Ok(Some((session.next().await?, session)))
        });
        Ok(Watch(events.fuse().boxed()))
    }
}

impl WatchBuilder<Watch> {
    /// Whether to report the objects that match at the start, as by default.
    pub fn snapshot(self, snapshot: bool) -> Self {
        self.with("snapshot", snapshot)
    }

    /// Reports only these kinds of events about objects.
    pub fn kinds(self, kinds: impl IntoIterator<Item = EventKind>) -> Self {
        self.with("kinds", kinds.into_iter().map(|kind| json!(kind)).collect::<Value>())
    }

    /// An object enters or exits only after it has stayed on the other side this long.
    pub fn dwell(self, dwell: Duration) -> Self {
        self.with("dwellMs", u64::try_from(dwell.as_millis()).unwrap_or(u64::MAX))
    }
}

impl IntoFuture for WatchBuilder<Watch> {
    type Output = Result<Watch, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let deadline = self.target.deadline();
        Box::pin(self.start(deadline))
    }
}

/// A stream of events. It reconnects and resumes until it is dropped, and ends only after an error
/// that another node would repeat. It reads from its socket only as fast as it is consumed.
pub struct Watch(BoxStream<'static, Result<Event, Error>>);

impl Watch {
    /// Returns the next event. It is safe to cancel.
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        self.0.next().await
    }
}

impl Stream for Watch {
    type Item = Result<Event, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
