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

use crate::{
    Area, Client, Error, Event, EventKind, Target,
    session::{Controls, Session},
    view::OnChange,
};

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
    resume: Option<String>,
    pub(crate) on_change: OnChange,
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
        let (start, filter, resume, on_change) = Default::default();
        let builder = Self {
            start,
            filter,
            resume,
            on_change,
            target: Target::new(client),
            stream: PhantomData,
        };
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

    /// Only the objects whose JSON value meets a condition. They enter and exit as they start and stop to,
    /// also without an area. See [`bind`](crate::bind).
    pub fn matching(mut self, filter: impl Into<String>) -> Self {
        self.filter.insert("where".to_owned(), filter.into().into());
        self
    }

    /// Whether to include values of up to 16 KiB.
    pub fn values(mut self, values: bool) -> Self {
        self.filter.insert("value".to_owned(), values.into());
        self
    }

    /// Only the objects of an area that are at this height or above.
    pub fn min_z(mut self, z: f64) -> Self {
        self.filter.insert("minZ".to_owned(), number(z));
        self
    }

    /// Only the objects of an area that are at this height or below.
    pub fn max_z(mut self, z: f64) -> Self {
        self.filter.insert("maxZ".to_owned(), number(z));
        self
    }

    /// For a circle: pairs of a radius and the changes per second within it, innermost first.
    pub fn rings(self, rings: impl IntoIterator<Item = (f64, f64)>) -> Self {
        let rings = rings.into_iter().map(|(radius, hz)| json!({ "radius": radius, "hz": hz }));
        self.with("rings", rings.collect::<Value>())
    }

    /// An object enters or exits only after it has stayed on the other side this long.
    pub fn dwell(self, dwell: Duration) -> Self {
        self.with("dwellMs", u64::try_from(dwell.as_millis()).unwrap_or(u64::MAX))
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
        let Self { mut start, filter, resume, target: Target { client, .. }, .. } = self;
        let with_values = filter.get("value") == Some(&Value::Bool(true));
        start.insert("filter".to_owned(), filter.into());
        let controls = Controls::default();
        controls.bookmark.send_replace(resume);
        let session =
            Session::start(client, (start, with_values), controls.clone(), deadline).await?;
        let events = stream::try_unfold(session, |mut session| async move {
            Ok(Some((session.next().await?, session)))
        });
        Ok(Watch(events.fuse().boxed(), controls))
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

    /// Continues from the [bookmark](Watch::bookmark) of a watch with the same selector and filters.
    pub fn resume(self, bookmark: impl Into<String>) -> Self {
        Self { resume: Some(bookmark.into()), ..self }
    }
}

/// JSON would turn a number that is not finite into null, which a node takes for none. It refuses text.
fn number(number: f64) -> Value {
    if number.is_finite() { number.into() } else { number.to_string().into() }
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
/// that another node would repeat.
pub struct Watch(BoxStream<'static, Result<Event, Error>>, pub(crate) Controls);

impl Watch {
    /// Returns the next event. It is safe to cancel.
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        self.0.next().await
    }

    /// The token from which another watch can [continue](WatchBuilder::resume) after the events so far.
    pub fn bookmark(&self) -> Option<String> {
        self.1.bookmark.borrow().clone()
    }

    /// Replaces the area, once the watch is next polled. Only the differences are reported. If the node
    /// refuses the area, the watch ends with that error.
    pub fn set_area(&self, area: &Area) {
        self.1.area.send_replace(Some(area.for_watch()));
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
