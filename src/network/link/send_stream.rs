//! The outgoing side of a stream, on the node that opened it and on the node that accepted it.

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

/// What a stream sends: the handshake's messages, then the link's.
pub(super) enum SendItem {
    /// A message of the handshake.
    Message(Box<Frames>),
    /// The handshake is over.
    Link(Arc<Link>),
}

/// The messages that a stream sends. When it is dropped, so is the connection, and the link has ended.
pub(super) struct SendStream {
    handshake: mpsc::Receiver<SendItem>,
    link: Option<Arc<Link>>,
    task_yield: TaskYield,
    /// Whether everything had been sent when it was asked for more.
    was_idle: bool,
}

impl SendStream {
    /// Starts with a handshake, which takes its messages to the sender. They are few.
    pub(super) fn new() -> (mpsc::Sender<SendItem>, Self) {
        let (sender, handshake) = mpsc::channel(4);
        (sender, Self { handshake, link: None, task_yield: TaskYield::default(), was_idle: false })
    }

    /// Takes the next batch. Where much is said, the first message of one waits until the tasks that are ready have added theirs.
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
