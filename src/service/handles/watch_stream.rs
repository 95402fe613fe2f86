//! A client's stream of watches: its requests, and its batches of events.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use futures::Stream;
use tokio::sync::{mpsc, watch};

use crate::ServiceError;
use nomad_actors::{
    handles::catalog::SharedCatalog,
    messages::watcher::{ClientSink, EventBatch, WatcherMsg},
};
use nomad_core::{
    access::Access,
    history::{Hour, SEGMENT_MEDIA_TYPE},
    watch::{ConnectionId, ResumeToken, Selector, WatchCommand, WatchError, WatchEvent, WatchSpec},
};
use nomad_runtime::{Address, RequestContext};

/// The number of batches that may wait for a client. The second is for a stopping node's bookmark.
const BATCHES_MAX: usize = 2;

/// Starts, updates and cancels the watches of one stream. Cheap to clone.
#[derive(Debug, Clone)]
pub struct WatchControl {
    watcher: Address<WatcherMsg>,
    from: &'static Arc<str>,
    connection: ConnectionId,
    /// The client's grants, unless it may see everything.
    access: Option<Arc<Access>>,
    /// Whether a watch of the stream has had grants that exclude segments of history.
    hides_segments: Arc<AtomicBool>,
}

/// The events of one stream. An error is the last item. Dropping it ends the watches.
///
/// While it is not polled, no events are queued: the next batch then has only the newest state.
#[derive(Debug)]
pub struct WatchBatches {
    control: WatchControl,
    batches: mpsc::Receiver<EventBatch>,
    closed: watch::Receiver<Option<WatchError>>,
    catalog: SharedCatalog,
    is_ended: bool,
}

impl WatchControl {
    pub(crate) fn open(
        watcher: Address<WatcherMsg>,
        from: &'static Arc<str>,
        connection: ConnectionId,
    ) -> (Self, WatchBatches) {
        let control =
            Self { watcher, from, connection, access: None, hides_segments: Arc::default() };
        let ((sender, batches), (reason, closed)) =
            (mpsc::channel(BATCHES_MAX), watch::channel(None));
        control.tell(WatcherMsg::Open {
            connection,
            sink: ClientSink { batches: sender, closed: reason },
        });
        (
            control.clone(),
            WatchBatches {
                control,
                batches,
                closed,
                catalog: SharedCatalog::default(),
                is_ended: false,
            },
        )
    }

    /// Restricts the watches that start from now on to a client's grants.
    #[must_use]
    pub fn with_access(self, access: Arc<Access>) -> Self {
        self.hides_segments.fetch_or(!access.may_read_segments(), Relaxed);
        Self { access: Some(access).filter(|access| !access.sees_everything()), ..self }
    }

    /// Starts a watch under a number that is not in use on this stream. Returns a token from which it
    /// continues with a gap.
    pub async fn start(
        &self,
        watch: u32,
        mut spec: WatchSpec,
    ) -> Result<ResumeToken, ServiceError> {
        spec.access.clone_from(&self.access);
        let token = spec.gap_token();
        self.command(watch, WatchCommand::Start(Box::new(spec))).await.map(|()| token)
    }

    /// Replaces a watch's area.
    pub async fn update(&self, watch: u32, selector: Selector) -> Result<(), ServiceError> {
        self.command(watch, WatchCommand::Update(selector)).await
    }

    pub async fn cancel(&self, watch: u32) -> Result<(), ServiceError> {
        self.command(watch, WatchCommand::Cancel).await
    }

    async fn command(&self, watch: u32, command: WatchCommand) -> Result<(), ServiceError> {
        let make =
            |reply| WatcherMsg::Command { connection: self.connection, watch, command, reply };
        match self.watcher.ask(self.from, RequestContext::default(), make).await? {
            Err(WatchError::Denied(denied)) => Err(denied.into()),
            result => Ok(result?),
        }
    }

    fn tell(&self, message: WatcherMsg) {
        self.watcher.tell(self.from, RequestContext::default(), message);
    }
}

impl WatchBatches {
    /// Lets the stream recognize segments of history.
    pub(crate) fn with_catalog(mut self, catalog: SharedCatalog) -> Self {
        self.catalog = catalog;
        self
    }

    /// Removes the events about segments (history rule 7). A rule may be newer than the watch.
    fn hide_segments(&self, batch: &mut EventBatch) {
        let Some(catalog) = self.catalog.read() else { return };
        batch.retain(|(_, event)| match event {
            WatchEvent::Put { object, .. }
            | WatchEvent::Move { object, .. }
            | WatchEvent::Enter { object, .. }
            | WatchEvent::Inside { object, .. } => {
                let id = object.id.as_str();
                let is_of_unknown_rule = object.content_type.as_deref() == Some(SEGMENT_MEDIA_TYPE)
                    && Hour::split(id).is_some();
                catalog.segment_prefix(id).is_none() && !is_of_unknown_rule
            }
            WatchEvent::Delete { id }
            | WatchEvent::Expire { id }
            | WatchEvent::Exit { id, .. }
            | WatchEvent::Mismatch { id } => catalog.segment_prefix(id.as_str()).is_none(),
            _ => true,
        });
    }
}

impl Stream for WatchBatches {
    type Item = Result<EventBatch, WatchError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(match ready!(self.batches.poll_recv(cx)) {
            Some(mut batch) if self.control.hides_segments.load(Relaxed) => {
                self.hide_segments(&mut batch);
                if batch.is_empty() {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Some(Ok(batch))
            }
            Some(batch) => Some(Ok(batch)),
            None if std::mem::replace(&mut self.is_ended, true) => None,
            None => Some(Err(self.closed.borrow().clone().unwrap_or(WatchError::Interrupted))),
        })
    }
}

impl Drop for WatchBatches {
    fn drop(&mut self) {
        self.control.tell(WatcherMsg::Close { connection: self.control.connection });
    }
}
