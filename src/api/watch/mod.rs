//! Watches, holds and live moves, shared by gRPC, WebSocket and SSE.
//!
//! A transport [opens](open) a session, passes its client's requests to the [`RequestHandler`], and
//! sends what [`Responses`] yields. It runs the two concurrently, so that a client that reads slowly
//! can still move.
//!
//! Invariants:
//! - Requests are handled one at a time, in order. A refused request ends no other watch.
//! - Replies wait in a queue of [`REPLY_BYTES_MAX`]. While it is full, no request is read; the
//!   connection's timeouts then close a client that does not read.
//! - Events are taken from the node only when the transport can send them.
//! - Once the client's credential has expired or is revoked, the session only reports that.

mod handler;
mod holds;
mod request;
mod response;
mod responses;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use self::holds::Holds;
pub(crate) use self::{
    handler::RequestHandler,
    holds::NODE_HOLDS_MAX,
    response::{EventView, ObjectView, Response},
    responses::Responses,
};
use crate::{
    access::{Caller, lease::Lease},
    backend::{Backend, Call},
    error::{ApiError, ErrorCode},
    server::session::SessionContext,
};
use nomad_proto::spatial::{HoldStatus, PositionAck};
use nomad_service::Frontend;

/// Maximum size of one message from a client: enough for GeoJSON of 100,000 vertices with all their
/// digits.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Maximum number and size of the replies that wait for the client. A larger reply waits alone.
const REPLIES_MAX: usize = 256;
const REPLY_BYTES_MAX: usize = 64 << 10;

/// The options of a watch that affect only the encoding of its events.
#[derive(Debug, Clone, Copy, Default)]
struct EventOptions {
    with_values: bool,
    /// Whether moves include the versions.
    with_versions: bool,
}

/// The running watches by number. Copied on write, because each response holds it.
type Watches = Arc<BTreeMap<u32, EventOptions>>;

/// The state that the two halves of a session share.
#[derive(Debug, Default)]
struct State {
    watches: Watches,
    holds: Holds,
    is_handling: bool,
    /// Ticks of the idle timer since the last request or watch ended.
    idle_ticks: u32,
}

/// A refused request.
#[derive(Debug)]
struct RequestError {
    watch: u32,
    error: ApiError,
    /// Whether no watch with this number is running.
    is_ended: bool,
}

#[derive(Debug)]
enum Reply {
    Ack(PositionAck),
    Hold(HoldStatus),
    Refused(RequestError),
    /// Ends the session.
    End(ApiError),
}

/// A reply with its share of [`REPLY_BYTES_MAX`].
type QueuedReply = (Reply, OwnedSemaphorePermit);

/// What the handler of a session shares with the tasks of its holds.
#[derive(Clone)]
struct Session {
    backend: Arc<Backend>,
    frontend: Frontend,
    /// `None` if the client has no credential, and so has full access.
    lease: Option<Arc<Lease>>,
    replies: ReplyQueue,
}

impl Session {
    fn begin(&self, kind: &'static str) -> Call {
        Call::begin(&self.backend, self.frontend, kind, None, None)
    }
}

/// The sending end of a session's replies.
#[derive(Clone)]
struct ReplyQueue {
    sender: mpsc::Sender<QueuedReply>,
    /// One permit per byte that the queue can still take.
    bytes: Arc<Semaphore>,
}

impl ReplyQueue {
    /// Queues a reply, waiting for space. The reply is dropped if the session has ended.
    async fn push(&self, reply: Reply, size_bytes: usize) {
        let permits = size_bytes.min(REPLY_BYTES_MAX) as u32;
        if let Ok(share) = Arc::clone(&self.bytes).acquire_many_owned(permits).await {
            let _ = self.sender.send((reply, share)).await;
        }
    }

    /// Completes when the responses have been dropped.
    async fn closed(&self) {
        self.sender.closed().await;
    }
}

impl State {
    /// Returns the number of watches and holds, which count towards one limit of their subject.
    fn running_count(&mut self) -> usize {
        self.watches.len() + self.holds.count()
    }
}

/// Returns the error for a message over [`MESSAGE_BYTES_MAX`].
pub(crate) fn too_large_error() -> ApiError {
    let detail = format!(
        "a message has more than the {MESSAGE_BYTES_MAX} bytes that a stream allows; send fewer \
         moves or operations at once, or GeoJSON without spaces"
    );
    ApiError::new(ErrorCode::TooLarge, detail)
}

/// Opens a session. Dropping the handler means that the client sends no more requests; dropping the
/// responses ends the watches and the holds.
///
/// # Errors
/// The caller has too many streams.
pub(crate) fn open(
    backend: &Arc<Backend>,
    frontend: Frontend,
    context: SessionContext,
    caller: Option<&Caller>,
) -> Result<(RequestHandler, Responses), ApiError> {
    let (control, batches) = backend.service.open_watches(frontend);
    let batches = Arc::new(Mutex::new(Some(batches)));
    let unread = Arc::downgrade(&batches);
    let end_watches = move || drop(unread.upgrade().and_then(|batches| batches.lock().take()));
    let state = Arc::<Mutex<State>>::default();
    let counted = Arc::clone(&state);
    let watches = move || counted.lock().running_count();
    let lease = caller.map(|caller| caller.open_lease(end_watches, watches)).transpose()?.flatten();
    let (sender, receiver) = mpsc::channel(REPLIES_MAX);
    let idle_timeout = backend.config.limits.idle_timeout;
    let responses = Responses::new(
        (batches, lease.clone()),
        receiver,
        Arc::clone(&state),
        &context,
        idle_timeout,
    );
    let replies = ReplyQueue { sender, bytes: Arc::new(Semaphore::new(REPLY_BYTES_MAX)) };
    let session = Session { backend: Arc::clone(backend), frontend, lease, replies };
    Ok((RequestHandler::new(session, context, control, state), responses))
}
