//! A request body with limits on its size, on the bytes of all requests together, and on time.

use std::{
    error::Error,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::time::Sleep;

use super::{admission::Permit, session::SessionContext};
use crate::error::{ApiError, ErrorCode};

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// A body that fails with an [`ApiError`] when it exceeds a limit. A request's further chunks can then be read, in order to discard them.
pub struct LimitedBody<B> {
    inner: B,
    remaining_bytes: u64,
    max_bytes: u64,
    limit: BodyLimit,
    is_refused: bool,
}

/// The limits that apply in addition to size.
enum BodyLimit {
    /// Bytes are charged to the permit. The timer starts when the body first has to wait for the
    /// client.
    Request { permit: Arc<Permit>, timeout: Duration, timer: Option<Pin<Box<Sleep>>> },
    /// No limit once the peer is authenticated.
    Link(AuthenticatedFlag),
    /// No limit on the total. The session's decoder limits each message.
    Session(SessionContext),
}

/// Lifts the size limit of a link's body. Passed in the request's extensions.
#[derive(Debug, Clone, Default)]
pub struct AuthenticatedFlag(Arc<AtomicBool>);

impl AuthenticatedFlag {
    /// Marks the peer as authenticated.
    pub fn set(&self) {
        self.0.store(true, Relaxed);
    }
}

impl<B> LimitedBody<B> {
    /// Limits a body to `max_bytes`, and to `timeout` from the first wait. The permit is held until
    /// the body is dropped.
    pub fn new(inner: B, permit: Arc<Permit>, max_bytes: u64, timeout: Duration) -> Self {
        Self::with_limit(inner, max_bytes, BodyLimit::Request { permit, timeout, timer: None })
    }

    /// Limits the long-lived body of a link to `max_bytes` until `authenticated` is set. The code
    /// that sets the flag enforces the handshake timeout.
    pub fn for_link(inner: B, max_bytes: u64, authenticated: AuthenticatedFlag) -> Self {
        Self::with_limit(inner, max_bytes, BodyLimit::Link(authenticated))
    }

    /// Charges the endless body of a session to its context.
    pub(super) fn for_session(inner: B, session: SessionContext) -> Self {
        Self::with_limit(inner, 0, BodyLimit::Session(session))
    }

    fn with_limit(inner: B, max_bytes: u64, limit: BodyLimit) -> Self {
        Self { inner, remaining_bytes: max_bytes, max_bytes, limit, is_refused: false }
    }

    fn consume(&mut self, len: u64) -> Result<(), ApiError> {
        match &self.limit {
            BodyLimit::Link(authenticated) if authenticated.0.load(Relaxed) => return Ok(()),
            BodyLimit::Session(session) => return session.on_input(len),
            BodyLimit::Request { .. } if self.is_refused => return Ok(()),
            _ => {}
        }
        self.remaining_bytes = self.remaining_bytes.checked_sub(len).ok_or_else(|| {
            let detail =
                format!("the body has more than the {} bytes allowed here", self.max_bytes);
            ApiError::new(ErrorCode::TooLarge, detail)
        })?;
        match &self.limit {
            BodyLimit::Request { permit, .. } => permit.grow(len),
            BodyLimit::Link(_) | BodyLimit::Session(_) => Ok(()),
        }
    }
}

impl<B> Body for LimitedBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        let Poll::Ready(frame) = Pin::new(&mut this.inner).poll_frame(cx) else {
            let BodyLimit::Request { timeout, timer, .. } = &mut this.limit else {
                return Poll::Pending;
            };
            let timeout = *timeout;
            let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
            ready!(timer.as_mut().poll(cx));
            return Poll::Ready(Some(Err(ApiError::body_timeout(timeout).into())));
        };
        let frame = match frame {
            None => return Poll::Ready(None),
            Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
            Some(Ok(frame)) => frame,
        };
        if let Some(data) = frame.data_ref()
            && let Err(error) = this.consume(data.len() as u64)
        {
            this.is_refused = true;
            return Poll::Ready(Some(Err(error.into())));
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
