//! Watches and live moves, shared by gRPC, WebSocket and SSE.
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
mod request;
mod response;
mod responses;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

pub(crate) use self::{
    handler::RequestHandler,
    response::{EventView, ObjectView, Response},
    responses::Responses,
};
use crate::{
    access::Caller,
    backend::Backend,
    error::{ApiError, ErrorCode},
    server::session::SessionContext,
};
use nomad_proto::spatial::PositionAck;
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
    Refused(RequestError),
    /// Ends the session.
    End(ApiError),
}

/// A reply with its share of [`REPLY_BYTES_MAX`].
type QueuedReply = (Reply, OwnedSemaphorePermit);

/// Returns the error for a message over [`MESSAGE_BYTES_MAX`].
pub(crate) fn too_large_error() -> ApiError {
    let detail = format!(
        "a message has more than the {MESSAGE_BYTES_MAX} bytes that a stream allows; send fewer \
         moves or operations at once, or GeoJSON without spaces"
    );
    ApiError::new(ErrorCode::TooLarge, detail)
}

/// Opens a session. Dropping the handler means that the client sends no more requests; dropping the
/// responses ends the watches.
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
    let watches = move || counted.lock().watches.len();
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
    let handler =
        RequestHandler::new((backend, frontend), context, (control, lease), sender, state);
    Ok((handler, responses))
}
