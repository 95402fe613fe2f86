//! The one shell that all actors run in: envelope, address, deadline, span, record, counters.
//!
//! A message travels in an envelope that says which request it belongs to, who sent it and when. The shell drops what is
//! late or has lost its caller before the actor sees it, and records everything else with its times and its outcome.

use std::{fmt, sync::Arc, sync::atomic::Ordering::Relaxed, time::Duration};

use arc_swap::ArcSwapOption;
use futures::FutureExt as _;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use thiserror::Error;
use tokio::{sync::oneshot, task::JoinHandle};
use tracing::span::EnteredSpan;

use super::{
    Outcome, TraceRecorder,
    mailbox::{Mailbox, Wakeup},
    restart::RestartIntensity,
    stats::{ActorRegistry, ActorStats},
    supervisor::ChildSpec,
    trace_recorder::TraceRecord,
};
use nomad_core::model::{
    time::MonotonicUs,
    trace::{SpanId, TraceContext, Traceable},
};
use nomad_ports::{Clock, Entropy};

/// What all actors of a node share.
#[derive(Clone)]
pub struct ActorSystem {
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The randomness.
    pub entropy: Arc<dyn Entropy>,
    /// The trace ring.
    pub recorder: Arc<TraceRecorder>,
    /// All actors by name.
    pub registry: Arc<ActorRegistry>,
}

impl ActorSystem {
    /// Begins a request that nobody outside waits for.
    pub fn new_context(&self) -> RequestContext {
        RequestContext { trace: self.recorder.new_trace(), deadline: None }
    }
}

/// Which request a message belongs to, and until when anybody cares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestContext {
    /// The request, and the step that sends.
    pub trace: TraceContext,
    /// When the caller gives up; `None` for work that nobody waits for.
    pub deadline: Option<MonotonicUs>,
}

/// A message of an actor.
pub trait ActorMessage: Traceable + Send + 'static {
    /// Tells whether nobody waits for its answer any more.
    fn is_abandoned(&self) -> bool {
        false
    }
}

/// The way back to an asker.
#[derive(Debug)]
pub struct Reply<T>(oneshot::Sender<T>);

impl<T> Reply<T> {
    /// Answers. An asker that has gone is no error.
    pub fn send(self, response: T) {
        let _ = self.0.send(response);
    }

    /// Answers, as the last thing that the message wanted.
    pub fn end(self, response: T, outcome: Outcome) -> Outcome {
        self.send(response);
        outcome
    }

    /// Answers with what some work brings, on a task of its own.
    pub fn send_later(self, response: impl Future<Output = T> + Send + 'static)
    where
        T: Send + 'static,
    {
        tokio::spawn(async move { self.send(response.await) });
    }

    /// Tells whether the asker has gone.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// A message on its way.
pub struct Envelope<M> {
    cx: RequestContext,
    from: Arc<str>,
    sent: MonotonicUs,
    message: M,
}

/// Why an ask got no answer.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AskError {
    /// The actor is down or was restarted before it took the message: nothing was done.
    #[error("the actor {actor} was restarted before it took the request; ask again")]
    Gone {
        /// The actor's name.
        actor: Arc<str>,
    },
    /// No answer came in time: the outcome is unknown.
    #[error("the actor {actor} did not answer within the deadline")]
    DeadlinePassed {
        /// The actor's name.
        actor: Arc<str>,
    },
}

/// Where an actor can be reached, also after it was restarted. Cheap to clone.
pub struct Address<M: ActorMessage> {
    inner: Arc<AddressInner<M>>,
}

struct AddressInner<M: ActorMessage> {
    stats: Arc<ActorStats>,
    clock: Arc<dyn Clock>,
    current: ArcSwapOption<Mailbox<Envelope<M>>>,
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
    fn new(system: &ActorSystem, stats: Arc<ActorStats>) -> Self {
        let clock = Arc::clone(&system.clock);
        Self { inner: Arc::new(AddressInner { stats, clock, current: ArcSwapOption::empty() }) }
    }

    /// Returns the actor's name.
    pub fn name(&self) -> &Arc<str> {
        &self.inner.stats.name
    }

    /// Returns how many messages wait for it.
    pub fn mailbox_len(&self) -> u64 {
        let ActorStats { sent, taken, .. } = &*self.inner.stats;
        sent.load(Relaxed).saturating_sub(taken.load(Relaxed))
    }

    pub fn stats(&self) -> &ActorStats {
        &self.inner.stats
    }

    /// Sends a message and does not wait. Returns whether there was an actor to take it.
    pub fn tell(&self, from: &Arc<str>, cx: RequestContext, message: M) -> bool {
        let inner = &*self.inner;
        let current = inner.current.load();
        let Some(mailbox) = current.as_ref() else { return false };
        let sent = inner.clock.monotonic();
        inner.stats.sent.fetch_add(1, Relaxed);
        let envelope = Envelope { cx, from: Arc::clone(from), sent, message };
        let delivered = mailbox.push(envelope);
        if !delivered {
            inner.stats.taken.fetch_add(1, Relaxed);
        }
        delivered
    }

    /// Sends a message and waits for its answer until the deadline of `cx`, or half a minute where it has none. For
    /// edges, `node` and tests only.
    ///
    /// # Errors
    /// When there is no actor, or no answer in time.
    pub async fn ask<T>(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        make: impl FnOnce(Reply<T>) -> M,
    ) -> Result<T, AskError> {
        let actor = || Arc::clone(self.name());
        let (reply, response) = oneshot::channel();
        if !self.tell(from, cx, make(Reply(reply))) {
            return Err(AskError::Gone { actor: actor() });
        }
        let left_us = cx.deadline.map_or(30_000_000, |at| at.since(self.inner.clock.monotonic()));
        match tokio::time::timeout(Duration::from_micros(left_us), response).await {
            Ok(Ok(response)) => Ok(response),
            // The shell drops late messages together with their replies.
            Ok(Err(_)) if cx.deadline.is_some_and(|at| at <= self.inner.clock.monotonic()) => {
                Err(AskError::DeadlinePassed { actor: actor() })
            }
            Ok(Err(_)) => Err(AskError::Gone { actor: actor() }),
            Err(_) => Err(AskError::DeadlinePassed { actor: actor() }),
        }
    }
}

/// How a message was handled.
pub type HandlerResult = Result<Outcome, String>;

/// What an actor does with a message. The whole difference between one actor and another.
pub trait Worker: Sized + Send + 'static {
    /// Its messages.
    type Msg: ActorMessage;
    /// What it is started with, also after a failure.
    type Args: Clone + Send + Sync + 'static;

    /// Makes its state.
    ///
    /// # Errors
    /// When it cannot start; the supervisor tries again.
    fn start(args: &Self::Args, me: &ActorContext<'_, Self::Msg>) -> Result<Self, String>;

    /// Handles one message at once, without waiting for anything. A failure that is the sender's goes back through the
    /// reply; an `Err` here means "restart me".
    ///
    /// # Errors
    /// When its state can no longer be trusted.
    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult;
}

/// What a handler knows beside its message.
pub struct ActorContext<'a, M: ActorMessage> {
    /// The context that what it sends belongs to.
    pub request: RequestContext,
    /// Its own address.
    pub me: &'a Address<M>,
    /// What all actors share.
    pub system: &'a ActorSystem,
}

impl<M: ActorMessage> ActorContext<'_, M> {
    /// Returns the same as part of another request.
    pub fn with_request(&self, request: RequestContext) -> ActorContext<'_, M> {
        ActorContext { request, me: self.me, system: self.system }
    }

    /// Tells another actor something as part of the same request.
    pub fn tell<N: ActorMessage>(&self, to: &Address<N>, message: N) -> bool {
        to.tell(self.me.name(), self.request, message)
    }

    /// Tells this actor what some work brings, as part of a request.
    pub fn pipe_to_self(
        &self,
        cx: RequestContext,
        work: impl Future<Output = M> + Send + 'static,
    ) -> JoinHandle<()> {
        let me = self.me.clone();
        tokio::spawn(async move {
            me.tell(me.name(), cx, work.await);
        })
    }

    /// Tells this actor something later, as part of the same request.
    pub fn tell_self_after(&self, delay: Duration, message: M) {
        self.pipe_to_self(self.request, tokio::time::sleep(delay).map(|()| message));
    }

    /// Tells this actor something later, as the start of a new request of its own.
    pub fn tick_after(&self, delay: Duration, message: M) -> JoinHandle<()> {
        self.pipe_to_self(self.system.new_context(), tokio::time::sleep(delay).map(|()| message))
    }
}

/// Runs a role as a ractor actor.
pub struct WorkerHost<R: Worker> {
    system: ActorSystem,
    address: Address<R::Msg>,
}

impl<R: Worker> WorkerHost<R> {
    /// Begins a life.
    fn begin(
        self,
        args: &R::Args,
        myself: ActorRef<Wakeup>,
    ) -> Result<Box<dyn AnyGeneration>, String> {
        // What waited for an earlier incarnation ended with it.
        let stats = &self.address.inner.stats;
        stats.taken.store(stats.sent.load(Relaxed), Relaxed);
        // The address is set first, so that a role may tell itself something as it starts.
        let mailbox = MailboxGuard(Arc::new(Mailbox::new(myself)));
        self.address.inner.current.store(Some(Arc::clone(&mailbox.0)));
        let worker = R::start(args, &self.actor_context(self.system.new_context()))?;
        Ok(Box::new(WorkerGeneration { host: self, worker, mailbox }))
    }

    fn actor_context(&self, request: RequestContext) -> ActorContext<'_, R::Msg> {
        ActorContext { request, me: &self.address, system: &self.system }
    }

    fn run(&self, worker: &mut R, envelope: Envelope<R::Msg>) -> Result<(), String> {
        let Envelope { cx, from, sent, message } = envelope;
        let (system, stats) = (&self.system, &self.address.inner.stats);
        stats.taken.fetch_add(1, Relaxed);
        let start = system.clock.monotonic();
        let mut step = StepGuard::begin(system, stats, cx, from, (start, Some(sent)), &message);
        let span = step.span();
        if cx.deadline.is_some_and(|deadline| start >= deadline) {
            step.end(Outcome::Dropped("its deadline had passed"));
            return Ok(());
        }
        if message.is_abandoned() {
            step.end(Outcome::Dropped("its caller had gone"));
            return Ok(());
        }
        let guard = step.enter(cx.trace, message.kind());
        let cx = RequestContext { trace: cx.trace.child(span), ..cx };
        let handled = worker.handle(&self.actor_context(cx), message);
        drop(guard);
        match handled {
            Ok(outcome) => {
                step.end(outcome);
                Ok(())
            }
            Err(reason) => {
                step.end(Outcome::Failed(reason.as_str().into()));
                Err(reason)
            }
        }
    }
}

/// The record of a message being handled; also written when the handler panics.
pub struct StepGuard<'a> {
    system: &'a ActorSystem,
    stats: &'a ActorStats,
    start: MonotonicUs,
    record: Option<TraceRecord>,
}

impl<'a> StepGuard<'a> {
    /// Begins a step of the request `cx` at `start`. `sent` is when its message was, if it came through a mailbox.
    pub fn begin(
        system: &'a ActorSystem,
        stats: &'a ActorStats,
        cx: RequestContext,
        from: Arc<str>,
        (start, sent): (MonotonicUs, Option<MonotonicUs>),
        message: &impl Traceable,
    ) -> Self {
        let record = TraceRecord {
            seq: 0,
            trace: cx.trace.trace,
            from_client: cx.trace.is_client_request,
            span: system.recorder.new_span(),
            parent: cx.trace.span,
            from,
            to: Arc::clone(&stats.name),
            kind: message.kind(),
            object: message.object().cloned(),
            at: start,
            wait_us: sent.map_or(0, |sent| start.since(sent)),
            run_us: 0,
            batch_len: 0,
            outcome: Outcome::Done(""),
            detail: system.recorder.wants_detail().then(|| message.detail().into()),
        };
        Self { system, stats, start, record: Some(record) }
    }

    fn span(&self) -> SpanId {
        self.record.as_ref().map(|record| record.span).unwrap_or_default()
    }

    /// Enters the step's span.
    pub fn enter(&self, trace: TraceContext, kind: &'static str) -> EnteredSpan {
        let span = tracing::info_span!(
            target: "nomad::message",
            "message",
            actor = %self.stats.name,
            kind,
            request = %trace.trace,
        );
        nomad_telemetry::attach_to_trace(span, trace, self.span()).entered()
    }

    pub fn end(&mut self, outcome: Outcome) {
        let Some(mut record) = self.record.take() else { return };
        record.run_us = self.system.clock.monotonic().since(self.start);
        let counter = match outcome {
            Outcome::Failed(_) => &self.stats.failed,
            Outcome::Dropped(_) => &self.stats.dropped,
            _ => &self.stats.handled,
        };
        counter.fetch_add(1, Relaxed);
        record.outcome = outcome;
        self.stats.record_times(record.wait_us, record.run_us);
        self.system.recorder.add(record);
    }
}

impl Drop for StepGuard<'_> {
    fn drop(&mut self) {
        self.end(Outcome::Failed("panicked".into()));
    }
}

/// The most messages that an actor takes before ractor may tell it something else, such as to stop.
const BATCH_MAX: usize = 32;

/// One life of an actor: its state, and what waits for it.
struct WorkerGeneration<R: Worker> {
    host: WorkerHost<R>,
    worker: R,
    mailbox: MailboxGuard<R::Msg>,
}

/// Ends the mailbox with the life, however that ends.
struct MailboxGuard<M: ActorMessage>(Arc<Mailbox<Envelope<M>>>);

impl<M: ActorMessage> Drop for MailboxGuard<M> {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// A life of any worker.
trait AnyGeneration: Send {
    /// Handles what waits. An error ends the life.
    fn process_mailbox(&mut self) -> Result<(), String>;
}

impl<R: Worker> AnyGeneration for WorkerGeneration<R> {
    fn process_mailbox(&mut self) -> Result<(), String> {
        for _ in 0..BATCH_MAX {
            let Some(envelope) = self.mailbox.0.pop() else { return Ok(()) };
            self.host.run(&mut self.worker, envelope)?;
        }
        self.mailbox.0.wake();
        Ok(())
    }
}

/// Begins a life.
type StartGeneration =
    dyn Fn(ActorRef<Wakeup>) -> Result<Box<dyn AnyGeneration>, String> + Send + Sync;

/// What ractor runs. It is one type for all workers: for each type, the program has ractor's whole loop once more.
#[derive(Clone)]
struct HostActor(Arc<StartGeneration>);

impl Actor for HostActor {
    type Msg = Wakeup;
    type State = Box<dyn AnyGeneration>;
    type Arguments = ();

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        (): (),
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok((self.0)(myself)?)
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        Wakeup: Self::Msg,
        generation: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        Ok(generation.process_mailbox()?)
    }
}

impl HostActor {
    /// Says how its supervisor starts it.
    fn spec(self, stats: Arc<ActorStats>) -> ChildSpec {
        let spawn = move |supervisor: ActorCell| {
            Actor::spawn_linked(None, self.clone(), (), supervisor).map(|spawned| {
                spawned.map(|(actor, _)| actor.get_cell()).map_err(|error| error.to_string())
            })
        };
        ChildSpec::new(stats, RestartIntensity::default(), spawn)
    }
}

/// Prepares a worker: its address, which outlives its restarts, and how its supervisor starts it.
pub fn worker<R: Worker>(
    system: &ActorSystem,
    name: &str,
    parent: &str,
    args: R::Args,
) -> (Address<R::Msg>, ChildSpec) {
    let stats = system.registry.register(name, Some(parent));
    let address = Address::new(system, Arc::clone(&stats));
    let (system, to) = (system.clone(), address.clone());
    let begin = move |myself| {
        WorkerHost::<R> { system: system.clone(), address: to.clone() }.begin(&args, myself)
    };
    (address, HostActor(Arc::new(begin)).spec(stats))
}
