//! Watches and live moves for programs that embed a node.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    vec,
};

use futures::{Stream, StreamExt as _};

use super::{Node, client_api::end};
use nomad_core::{
    model::{
        change::WriteRefusal,
        object::{ObjectId, Version},
        position::Spot,
    },
    watch::{Selector, WatchEvent, WatchSpec},
};
use nomad_service::{Frontend, ServiceError, WatchBatches, WatchControl};

/// A running watch: a stream of [`WatchEvent`]s. Dropping it ends the watch.
///
/// If the node ends it, the last event is [`WatchEvent::Failed`]. That includes a stream that is not
/// polled for `limits.watchStall` while it has events.
#[derive(Debug)]
pub struct Watch {
    control: WatchControl,
    /// `None` once the watch has ended.
    batches: Option<WatchBatches>,
    events: vec::IntoIter<(u32, WatchEvent)>,
}

impl Watch {
    /// Replaces the area. Only the differences are reported.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](nomad_service::ErrorKind::Invalid) unless both the watch and
    /// `selector` have an area. The watch goes on unchanged.
    pub async fn update(&self, selector: Selector) -> Result<(), ServiceError> {
        self.control.update(0, selector).await
    }
}

impl Stream for Watch {
    type Item = WatchEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<WatchEvent>> {
        let event = loop {
            if let Some((_, event)) = self.events.next() {
                break event;
            }
            let Some(batches) = &mut self.batches else { return Poll::Ready(None) };
            match ready!(batches.poll_next_unpin(cx)) {
                Some(Ok(batch)) => self.events = batch.into_iter(),
                Some(Err(error)) => break WatchEvent::Failed(error),
                None => self.batches = None,
            }
        };
        if matches!(event, WatchEvent::Failed(_)) {
            self.batches = None;
        }
        Poll::Ready(Some(event))
    }
}

impl Node {
    /// Starts a watch over all groups: a snapshot, then the changes.
    ///
    /// # Errors
    /// [`ServiceError::Watch`] if the spec is invalid or a limit is reached.
    pub async fn watch(&self, spec: WatchSpec) -> Result<Watch, ServiceError> {
        let call = self.begin("watch", None);
        let (control, batches) = self.backend.service.open_watches(Frontend::Embedded);
        end(call, control.start(0, spec).await)?;
        Ok(Watch { control, batches: Some(batches), events: Vec::new().into_iter() })
    }

    /// Moves an object in mode `live`, and returns the version of the position. The move is in this
    /// node's memory, and is persisted within `spatial.persistEvery`.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`](nomad_service::ErrorKind::Missing) if the object does not exist. See
    /// [`ServiceError`] for the others.
    pub async fn move_live(&self, id: &str, spot: Spot) -> Result<Version, ServiceError> {
        let mut results = self.move_live_batch(vec![(ObjectId::parse(id)?, spot)]).await?;
        results.pop().unwrap_or(Err(WriteRefusal::Missing.into()))
    }

    /// Like [`move_live`](Self::move_live) for many objects, with one result per move.
    ///
    /// # Errors
    /// Fails as a whole if the node cannot take live moves now.
    pub async fn move_live_batch(
        &self,
        moves: Vec<(ObjectId, Spot)>,
    ) -> Result<Vec<Result<Version, ServiceError>>, ServiceError> {
        let mut call = self.begin("move", None);
        let results = call.move_live(moves).await;
        end(call, results)
    }
}
