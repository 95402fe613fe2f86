//! The connection's side of a session: a request that lasts as long as its client wants, such as a
//! watch.
//!
//! A session holds no request permit, and has no limit on its duration or total size. Instead the
//! number of sessions is limited, and the buffer of each is charged to admission.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use futures::{FutureExt as _, future::BoxFuture};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::{
    admission::Permit,
    timeouts::{ConnectionTimer, InFlightGuard},
};
use crate::error::{ApiError, ErrorCode};
use nomad_ports::TaskSpawner;

/// The size of a session's input buffer that is not charged to admission: two HTTP/2 frames.
const UNCOUNTED_BYTES: u64 = 32 << 10;

/// Holds the future that serves a connection after an upgrade from HTTP/1.1.
pub(super) type UpgradeSlot = Mutex<Option<BoxFuture<'static, ()>>>;

/// A session's access to its connection. Passed in the request's extensions.
#[derive(Clone)]
pub(crate) struct SessionContext(Arc<Inner>);

struct Inner {
    permit: Permit,
    timer: Arc<ConnectionTimer>,
    task: TaskSpawner,
    /// Weak, because the future in the slot holds this context.
    upgrade_slot: Weak<UpgradeSlot>,
    on_upgrade: Option<OnUpgrade>,
    /// Bytes received since the last complete message.
    partial_bytes: AtomicU64,
    /// The maximum of `partial_bytes`. A decoder's buffer does not shrink.
    buffer_bytes: AtomicU64,
}

impl SessionContext {
    pub(super) fn new(
        permit: Permit,
        timer: &Arc<ConnectionTimer>,
        task: TaskSpawner,
        (upgrade_slot, on_upgrade): (&Arc<UpgradeSlot>, Option<OnUpgrade>),
    ) -> Self {
        Self(Arc::new(Inner {
            permit,
            timer: Arc::clone(timer),
            task,
            upgrade_slot: Arc::downgrade(upgrade_slot),
            on_upgrade,
            partial_bytes: AtomicU64::new(0),
            buffer_bytes: AtomicU64::new(UNCOUNTED_BYTES),
        }))
    }

    /// Returns the context that the listener has passed, or the error for its absence.
    pub(crate) fn require(passed: Option<Self>) -> Result<Self, ApiError> {
        let detail = "the request has no session; it bypassed the listener";
        passed.ok_or_else(|| ApiError::new(ErrorCode::Internal, detail))
    }

    /// Admits one message of the session as a request of its client.
    pub(crate) fn admit(&self) -> Result<Permit, ApiError> {
        self.0.permit.client().admit()
    }

    /// Completes when the listener drains or restarts.
    pub(crate) fn closing(&self) -> WaitForCancellationFutureOwned {
        self.0.timer.closing()
    }

    /// Runs a future on the task of an HTTP/2 connection, until that ends at the latest.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.0.task.spawn(future);
    }

    /// Accounts for received bytes.
    ///
    /// # Errors
    /// [`ErrorCode::ResourceExhausted`] if the input buffer cannot grow.
    pub(super) fn on_input(&self, len: u64) -> Result<(), ApiError> {
        let partial_bytes = self.0.partial_bytes.fetch_add(len, Relaxed) + len;
        let buffer_bytes = self.0.buffer_bytes.fetch_max(partial_bytes, Relaxed);
        match partial_bytes.saturating_sub(buffer_bytes) {
            0 => Ok(()),
            growth => self.0.permit.grow(growth),
        }
    }

    /// Records that the received bytes have been decoded as a message.
    pub(crate) fn on_message(&self) {
        self.0.partial_bytes.store(0, Relaxed);
    }

    /// Records that `len` of the received bytes were no part of a message.
    pub(crate) fn on_control_frame(&self, len: u64) {
        let partial_bytes = &self.0.partial_bytes;
        partial_bytes.store(partial_bytes.load(Relaxed).saturating_sub(len), Relaxed);
    }

    /// Has `serve` take over the connection once a 101 response is sent. The connection keeps its
    /// task, its slot and its timeouts.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidArgument`] if the request is not HTTP/1.1.
    pub(crate) fn upgrade<F>(
        &self,
        serve: impl FnOnce(UpgradedSocket) -> F + Send + 'static,
    ) -> Result<(), ApiError>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let upgrade = self.0.on_upgrade.clone().zip(self.0.upgrade_slot.upgrade());
        let (on_upgrade, slot) = upgrade.ok_or_else(|| {
            ApiError::invalid("Upgrade", "this connection cannot be upgraded; use HTTP/1.1")
        })?;
        let (session, in_flight) = (self.clone(), InFlightGuard::for_session(&self.0.timer));
        let served = async move {
            if let Ok(io) = on_upgrade.await {
                serve(UpgradedSocket { io: TokioIo::new(io), session }).await;
            }
            drop(in_flight);
        };
        *slot.lock() = Some(served.boxed());
        Ok(())
    }
}

/// An upgraded connection. A read fails with an [`ApiError`] inside if admission refuses its bytes.
pub(crate) struct UpgradedSocket {
    io: TokioIo<Upgraded>,
    session: SessionContext,
}

impl UpgradedSocket {
    pub(crate) fn context(&self) -> &SessionContext {
        &self.session
    }

    /// Returns the connection without the accounting, for input that is discarded.
    pub(crate) fn into_inner(self) -> TokioIo<Upgraded> {
        self.io
    }
}

impl AsyncRead for UpgradedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        let len = buf.filled().len() - before;
        Poll::Ready(self.session.on_input(len as u64).map_err(io::Error::other))
    }
}

impl AsyncWrite for UpgradedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
