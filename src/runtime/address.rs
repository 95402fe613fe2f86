//! The address of a worker: a handle to its ractor mailbox that stays valid across restarts.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use ractor::ActorRef;
use thiserror::Error;
use tokio::sync::oneshot;

use crate::{
    ActorMessage, ActorSystem, Reply, RequestContext, message::Envelope, stats::ActorStats,
};
use nomad_core::model::time::MonotonicUs;
use nomad_ports::Clock;

/// The timeout of an ask whose request has no deadline.
const ASK_TIMEOUT_US: u64 = 30_000_000;

/// The failure of an ask.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AskError {
    /// The actor is down, or was restarted before it responded.
    #[error("the actor {actor} was restarted before it took the request; try again")]
    Gone { actor: Arc<str> },
    /// No response arrived in time. The outcome is unknown.
    #[error("the actor {actor} did not respond within the deadline")]
    DeadlinePassed { actor: Arc<str> },
}

/// Sends messages to the current generation of a worker. Cheap to clone.
pub struct Address<M: ActorMessage> {
    inner: Arc<AddressInner<M>>,
}

struct AddressInner<M: ActorMessage> {
    stats: Arc<ActorStats>,
    clock: Arc<dyn Clock>,
    /// `None` until the first generation starts.
    current: ArcSwapOption<Mailbox<M>>,
}

/// The mailbox of one generation.
pub(crate) struct Mailbox<M: ActorMessage> {
    actor: ActorRef<Envelope<M>>,
    /// The messages that are in it, or about to be. Unlike the stats, this is exact across a restart.
    pub queued: AtomicUsize,
}

impl<M: ActorMessage> Clone for Address<M> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner) }
    }
}

impl<M: ActorMessage> fmt::Debug for Address<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Address({})", self.inner.stats.name)
    }
}

impl<M: ActorMessage> Address<M> {
    /// Registers a worker under the supervisor `parent`. Messages are refused until it starts.
    pub fn new(system: &ActorSystem, name: &str, parent: &str) -> Self {
        let stats = system.registry.register(name, Some(parent));
        let clock = Arc::clone(&system.clock);
        Self { inner: Arc::new(AddressInner { stats, clock, current: ArcSwapOption::empty() }) }
    }

    /// Directs messages to a new generation. The previous one's mailbox ended with it.
    pub(crate) fn bind(&self, actor: ActorRef<Envelope<M>>) -> Arc<Mailbox<M>> {
        let stats = self.stats();
        stats.taken.store(stats.sent.load(Relaxed), Relaxed);
        let mailbox = Arc::new(Mailbox { actor, queued: AtomicUsize::new(0) });
        self.inner.current.store(Some(Arc::clone(&mailbox)));
        mailbox
    }

    pub fn name(&self) -> &Arc<str> {
        &self.inner.stats.name
    }

    pub fn mailbox_len(&self) -> u64 {
        let ActorStats { sent, taken, .. } = &*self.inner.stats;
        sent.load(Relaxed).saturating_sub(taken.load(Relaxed))
    }

    pub fn stats(&self) -> &Arc<ActorStats> {
        &self.inner.stats
    }

    /// Sends a message without waiting. Returns `false` if the actor is down.
    pub fn tell(&self, from: &Arc<str>, request: RequestContext, message: M) -> bool {
        let inner = &*self.inner;
        let current = inner.current.load();
        let Some(mailbox) = current.as_ref() else { return false };
        let sent = inner.clock.monotonic();
        inner.stats.sent.fetch_add(1, Relaxed);
        let envelope = Envelope { request, from: Arc::clone(from), sent, message };
        mailbox.queued.fetch_add(1, Relaxed);
        let is_delivered = mailbox.actor.send_message(envelope).is_ok();
        if !is_delivered {
            inner.stats.taken.fetch_add(1, Relaxed);
        }
        is_delivered
    }

    /// Sends a message and waits for the response until the request's deadline, or for 30 s if it
    /// has none. A message that the actor has taken is executed even if the ask times out.
    pub async fn ask<T>(
        &self,
        from: &Arc<str>,
        request: RequestContext,
        make: impl FnOnce(Reply<T>) -> M,
    ) -> Result<T, AskError> {
        self.send_ask(from, request, make).await
    }

    /// Like [`ask`](Self::ask), but sends at once. Its future does not hold the message, and so is much smaller.
    pub fn send_ask<'a, T, F: FnOnce(Reply<T>) -> M>(
        &'a self,
        from: &Arc<str>,
        request: RequestContext,
        make: F,
    ) -> impl Future<Output = Result<T, AskError>> + use<'a, M, T, F> {
        let (reply, response) = oneshot::channel();
        let is_sent = self.tell(from, request, make(Reply(reply)));
        self.response(is_sent.then_some(response), request.deadline)
    }

    async fn response<T>(
        &self,
        response: Option<oneshot::Receiver<T>>,
        deadline: Option<MonotonicUs>,
    ) -> Result<T, AskError> {
        let actor = || Arc::clone(self.name());
        let now = || self.inner.clock.monotonic();
        let Some(response) = response else { return Err(AskError::Gone { actor: actor() }) };
        let left_us = deadline.map_or(ASK_TIMEOUT_US, |at| at.since(now()));
        match tokio::time::timeout(Duration::from_micros(left_us), response).await {
            Ok(Ok(response)) => Ok(response),
            // The runtime drops a late message together with its reply channel.
            Ok(Err(_)) if deadline.is_some_and(|at| at <= now()) => {
                Err(AskError::DeadlinePassed { actor: actor() })
            }
            Ok(Err(_)) => Err(AskError::Gone { actor: actor() }),
            Err(_) => Err(AskError::DeadlinePassed { actor: actor() }),
        }
    }
}
