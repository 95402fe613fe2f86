//! The sending half of a link's stream, on both the dialing and the accepting node.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::Stream;
use tokio::sync::mpsc;

use super::link::{CLOSED, Link};
use nomad_ports::TaskYield;
use nomad_proto::link::Frames;

/// Input of a send stream: the handshake messages, then the link.
pub(super) enum SendItem {
    /// A message of the handshake.
    Message(Box<Frames>),
    /// The handshake is over.
    Link(Arc<Link>),
}

/// The stream of outgoing messages. It is dropped with the connection, which closes the link.
pub(super) struct SendStream {
    handshake: mpsc::Receiver<SendItem>,
    link: Option<Arc<Link>>,
    task_yield: TaskYield,
    /// Whether the queue was empty at the last poll.
    was_idle: bool,
}

impl SendStream {
    /// Returns the stream and the sender for its few handshake messages.
    pub(super) fn new() -> (mpsc::Sender<SendItem>, Self) {
        let (sender, handshake) = mpsc::channel(4);
        (sender, Self { handshake, link: None, task_yield: TaskYield::default(), was_idle: false })
    }

    /// Polls the next batch. Under load it yields first, so that runnable tasks can add their
    /// messages.
    fn poll_batch(&mut self, link: &Link, cx: &Context<'_>) -> Poll<Option<Frames>> {
        if self.was_idle && link.should_coalesce() {
            ready!(self.task_yield.poll(cx));
        }
        let batch = link.poll_batch(cx);
        self.was_idle = batch.is_pending();
        batch
    }
}

impl Stream for SendStream {
    type Item = Frames;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Frames>> {
        let link = match &self.link {
            Some(link) => Arc::clone(link),
            None => match ready!(self.handshake.poll_recv(cx)) {
                None => return Poll::Ready(None),
                Some(SendItem::Message(frames)) => return Poll::Ready(Some(*frames)),
                Some(SendItem::Link(link)) => Arc::clone(self.link.insert(link)),
            },
        };
        self.poll_batch(&link, cx)
    }
}

impl Drop for SendStream {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            link.close(CLOSED);
        }
    }
}
