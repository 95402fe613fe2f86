//! Watches and live moves for programs that embed a node.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    vec,
};

use futures::{Stream, StreamExt as _};

use super::{Node, client_api::end};
use nomad_core::watch::{Selector, WatchEvent, WatchSpec};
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
}
