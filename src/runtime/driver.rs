//! Drives a state machine inside an actor: one timer, watches, and completion guards, with a
//! generation number that filters out stale completions.
//!
//! The actor itself only translates messages into events and executes effects.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt as _;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{ActorContext, ActorMessage, Address, Outcome, RequestContext, Traceable};
use nomad_core::{
    model::{object::ObjectId, time::MonotonicUs, work_budget::Work},
    state_machine::{NoResponse, Now, StateMachine},
};

/// A message that a driver sends to its own actor.
#[derive(Debug)]
pub enum DriverMessage<N> {
    /// The result of an effect. Later generations drop it.
    Completed {
        /// The generation that started the effect.
        generation: u64,
        completion: N,
    },
    /// The node's view of its group has changed.
    ViewChanged,
    /// The timer has fired.
    Tick { generation: u64 },
}

impl<N> DriverMessage<N> {
    /// Returns the generation that sent it, which tells the drivers of one actor apart.
    pub fn generation(&self) -> Option<u64> {
        match self {
            Self::Completed { generation, .. } | Self::Tick { generation } => Some(*generation),
            Self::ViewChanged => None,
        }
    }
}

impl<N: Traceable> Traceable for DriverMessage<N> {
    fn kind(&self) -> &'static str {
        match self {
            Self::Completed { completion, .. } => completion.kind(),
            Self::ViewChanged => "ViewChanged",
            Self::Tick { .. } => "Tick",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Completed { completion, .. } => completion.object(),
            Self::ViewChanged | Self::Tick { .. } => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Completed { completion, .. } => completion.detail(),
            Self::ViewChanged | Self::Tick { .. } => self.kind().to_owned(),
        }
    }
}

/// The completion type of a state machine whose effects have no results.
#[derive(Debug)]
pub enum NoCompletion {}

impl Traceable for NoCompletion {
    fn kind(&self) -> &'static str {
        match *self {}
    }
}

/// The message enum of an actor that has a driver.
pub trait DrivenMessage: ActorMessage {
    /// The result type of its effects.
    type Completion: Traceable + fmt::Debug + Send + 'static;

    /// Wraps a driver message.
    fn from_driver(driver_message: DriverMessage<Self::Completion>) -> Self;
}

/// A driver message that is current and must be handled.
#[derive(Debug)]
pub enum DriverEvent<N> {
    /// The result of an effect.
    Completed(N),
    /// The view has changed.
    ViewChanged,
    /// A requested wake-up time has been reached.
    Due,
}

/// A state machine with its timer and generation. It ends with its actor.
pub struct Driver<C: StateMachine> {
    machine: C,
    generation: u64,
    /// A wake-up time that the actor requested, independent of the state machine's.
    wake_at: Option<MonotonicUs>,
    timer: Option<(MonotonicUs, AbortOnDropHandle<()>)>,
}

impl<C: StateMachine> Driver<C> {
    /// Starts a new generation.
    pub fn new<M: DrivenMessage>(cx: &ActorContext<'_, M>, machine: C) -> Self {
        let generation = cx.system.entropy.next_u64();
        Self { machine, generation, wake_at: None, timer: None }
    }

    /// Starts a new generation with another state machine. Completions still in flight will be
    /// dropped.
    pub fn reset<M: DrivenMessage>(&mut self, cx: &ActorContext<'_, M>, machine: C) {
        self.machine = machine;
        self.generation = cx.system.entropy.next_u64();
        self.wake_at = None;
        self.timer = None;
    }

    /// Sends the actor `ViewChanged` whenever the view changes.
    pub fn watch_view<M: DrivenMessage>(
        &mut self,
        cx: &ActorContext<'_, M>,
        changes: watch::Receiver<()>,
    ) {
        self.watch(cx, changes, |()| M::from_driver(DriverMessage::ViewChanged));
    }

    /// Sends the actor a message whenever the watched value changes.
    pub fn watch<M: DrivenMessage, T: Clone + Send + Sync + 'static>(
        &mut self,
        cx: &ActorContext<'_, M>,
        mut changes: watch::Receiver<T>,
        message: fn(T) -> M,
    ) {
        let me = cx.me.clone();
        let watch = async move {
            while changes.changed().await.is_ok() {
                let now = changes.borrow_and_update().clone();
                me.tell(me.name(), RequestContext::default(), message(now));
            }
        };
        cx.tasks.spawn(watch);
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub fn machine(&self) -> &C {
        &self.machine
    }

    /// Converts a driver message into an event. For a stale completion or an early tick, returns
    /// the outcome to record instead.
    pub fn accept<M: DrivenMessage>(
        &mut self,
        cx: &ActorContext<'_, M>,
        driver_message: DriverMessage<M::Completion>,
    ) -> Result<DriverEvent<M::Completion>, Outcome> {
        match driver_message {
            DriverMessage::Completed { generation, .. } if generation != self.generation => {
                Err(Outcome::Dropped("it belongs to an earlier generation"))
            }
            DriverMessage::Completed { completion, .. } => Ok(DriverEvent::Completed(completion)),
            DriverMessage::ViewChanged => Ok(DriverEvent::ViewChanged),
            DriverMessage::Tick { .. } => {
                self.timer = None;
                let now = cx.system.clock.monotonic();
                if self.next_due().is_none_or(|due| now < due) {
                    self.arm_timer(cx);
                    return Err(Outcome::Done("nothing is due"));
                }
                self.wake_at = self.wake_at.filter(|until| now < *until);
                Ok(DriverEvent::Due)
            }
        }
    }

    /// Applies an event to the state machine. The effects must be executed in order.
    pub fn step<M: DrivenMessage>(
        &mut self,
        cx: &ActorContext<'_, M>,
        event: C::Event,
        env: &C::Env<'_>,
    ) -> Vec<C::Effect> {
        self.with_machine(cx, |machine, now| machine.step(now, event, env))
    }

    /// Calls the state machine directly, without an event, and then re-arms the timer.
    pub fn with_machine<M: DrivenMessage, T>(
        &mut self,
        cx: &ActorContext<'_, M>,
        change: impl FnOnce(&mut C, Now) -> T,
    ) -> T {
        let changed = change(&mut self.machine, cx.now());
        self.arm_timer(cx);
        changed
    }

    /// Wakes the actor after `delay_us` at the latest, regardless of the state machine's timer.
    pub fn wake_after<M: DrivenMessage>(&mut self, cx: &ActorContext<'_, M>, delay_us: u64) {
        let until = cx.system.clock.monotonic().plus_us(delay_us);
        self.wake_at = Some(self.wake_at.map_or(until, |set| set.min(until)));
        self.arm_timer(cx);
    }

    /// Returns a guard that delivers one completion to this generation; `failure` if it is dropped.
    pub fn completion_guard<M: DrivenMessage>(
        &self,
        cx: &ActorContext<'_, M>,
        failure: M::Completion,
    ) -> CompletionGuard<M> {
        let mut guard = self.optional_guard(cx);
        guard.completion = Some(failure);
        guard
    }

    /// Returns a guard that delivers nothing if it is dropped.
    pub fn optional_guard<M: DrivenMessage>(&self, cx: &ActorContext<'_, M>) -> CompletionGuard<M> {
        // No deadline: the state machine needs the completion even if the original request has
        // expired.
        let context = RequestContext { deadline: None, ..cx.request };
        CompletionGuard {
            to: cx.me.clone(),
            cx: context,
            generation: self.generation,
            completion: None,
        }
    }

    /// Delivers a completion at once, through the mailbox, because the current step is still being
    /// executed.
    pub fn complete_now<M: DrivenMessage>(
        &self,
        cx: &ActorContext<'_, M>,
        completion: M::Completion,
    ) {
        self.optional_guard(cx).complete(completion);
    }

    /// Awaits `result` in a task, and delivers it as a completion.
    pub fn spawn<M: DrivenMessage, T>(
        &self,
        cx: &ActorContext<'_, M>,
        result: impl Future<Output = Result<T, NoResponse>> + Send + 'static,
        to_completion: impl Fn(Result<T, NoResponse>) -> M::Completion + Send + 'static,
    ) {
        let guard = self.completion_guard(cx, to_completion(Err(NoResponse)));
        let result = AssertUnwindSafe(result).catch_unwind();
        cx.tasks.spawn_to_completion(
            result.map(move |result| {
                guard.complete(to_completion(result.unwrap_or(Err(NoResponse))))
            }),
        );
    }

    /// Runs `read` on a blocking thread, and delivers its result as a completion. A panic counts as
    /// [`NoResponse`], so the state machine retries as after any other failure.
    pub fn spawn_blocking<M: DrivenMessage, T>(
        &self,
        cx: &ActorContext<'_, M>,
        read: impl FnOnce() -> Result<T, NoResponse> + Send + 'static,
        to_completion: impl Fn(Result<T, NoResponse>) -> M::Completion + Send + 'static,
    ) {
        let guard = self.completion_guard(cx, to_completion(Err(NoResponse)));
        cx.tasks.spawn_blocking(move || {
            let result = catch_unwind(AssertUnwindSafe(read)).unwrap_or(Err(NoResponse));
            guard.complete(to_completion(result));
        });
    }

    /// Like [`spawn_blocking`](Self::spawn_blocking), for a page of a background scan. Its completion follows the pause
    /// that pays for the `registers` that it has read.
    pub fn spawn_scan<M: DrivenMessage, T: Send + 'static>(
        &self,
        cx: &ActorContext<'_, M>,
        read: impl FnOnce() -> Result<T, NoResponse> + Send + 'static,
        registers: impl FnOnce(&T) -> usize + Send + 'static,
        to_completion: impl Fn(Result<T, NoResponse>) -> M::Completion + Send + 'static,
    ) {
        let pacer = Arc::clone(&cx.system.pacer);
        let scan = async move {
            let page = nomad_ports::spawn_blocking(read).await.map_err(|_| NoResponse)??;
            pacer.pace(Work::Scan, registers(&page)).await;
            Ok(page)
        };
        self.spawn(cx, scan, to_completion);
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        self.machine.next_due().into_iter().chain(self.wake_at).min()
    }

    /// Arms the timer for the next due time, unless it already fires sooner; an early tick re-arms
    /// it. That is cheaper than resetting it at every step.
    fn arm_timer<M: DrivenMessage>(&mut self, cx: &ActorContext<'_, M>) {
        let Some(due) = self.next_due() else { return };
        if self.timer.as_ref().is_some_and(|(at, _)| *at <= due) {
            return;
        }
        let delay = Duration::from_micros(due.since(cx.system.clock.monotonic()));
        let task = cx
            .tick_after(delay, M::from_driver(DriverMessage::Tick { generation: self.generation }));
        self.timer = Some((due, AbortOnDropHandle::new(task)));
    }
}

/// Delivers at most one completion to one generation of an actor. If it is dropped before
/// [`complete`](Self::complete), even by an actor that is killed, it delivers its failure value, if
/// any.
pub struct CompletionGuard<M: DrivenMessage> {
    to: Address<M>,
    cx: RequestContext,
    generation: u64,
    completion: Option<M::Completion>,
}

impl<M: DrivenMessage> fmt::Debug for CompletionGuard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CompletionGuard({:?})", self.completion)
    }
}

impl<M: DrivenMessage> CompletionGuard<M> {
    /// Delivers `completion` instead of the failure value.
    pub fn complete(mut self, completion: M::Completion) {
        self.completion = Some(completion);
    }
}

impl<M: DrivenMessage> Drop for CompletionGuard<M> {
    fn drop(&mut self) {
        // A failed send is harmless: a restarted actor is a new generation and expects no
        // completion.
        if let Some(completion) = self.completion.take() {
            let message = M::from_driver(DriverMessage::Completed {
                generation: self.generation,
                completion,
            });
            self.to.tell(self.to.name(), self.cx, message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ActorSystem, HandlerResult, Reply, Worker,
        supervisor::RootSupervisor,
        testing::{start_tree, test_system},
        trace_recorder::TraceFilter,
        worker,
    };

    const SECOND: Duration = Duration::from_secs(1);

    /// A state machine that has one due time and counts its steps.
    #[derive(Default)]
    struct TimerMachine {
        due: Option<MonotonicUs>,
        steps: u32,
    }

    impl StateMachine for TimerMachine {
        type Event = Option<MonotonicUs>;
        type Effect = ();
        type Env<'a> = ();

        fn step(&mut self, _: Now, due: Self::Event, (): &()) -> Vec<()> {
            self.due = due;
            self.steps += 1;
            Vec::new()
        }

        fn next_due(&self) -> Option<MonotonicUs> {
            self.due
        }
    }

    #[derive(Debug, Clone, PartialEq)]
    struct Label(&'static str);

    impl Traceable for Label {
        fn kind(&self) -> &'static str {
            self.0
        }
    }

    #[derive(Debug)]
    enum TimerMsg {
        /// Sets the due time this many microseconds ahead.
        Set(u64),
        /// Completes after a second, or panics then if the label is "panic".
        Work(&'static str),
        /// Creates a completion guard and drops it.
        DropGuard,
        Reset,
        GetState(Reply<(Vec<Label>, u32)>),
        Driver(DriverMessage<Label>),
    }

    impl Traceable for TimerMsg {
        fn kind(&self) -> &'static str {
            match self {
                Self::Driver(driver_message) => driver_message.kind(),
                _ => "Other",
            }
        }
    }

    crate::actor_message!(TimerMsg, completion: Label);

    struct TimerActor {
        driver: Driver<TimerMachine>,
        received: Vec<Label>,
    }

    impl Worker for TimerActor {
        type Msg = TimerMsg;
        type Args = ();

        fn start((): &(), cx: &ActorContext<'_, TimerMsg>) -> Result<Self, String> {
            Ok(Self { driver: Driver::new(cx, TimerMachine::default()), received: Vec::new() })
        }

        fn handle(&mut self, cx: &ActorContext<'_, TimerMsg>, message: TimerMsg) -> HandlerResult {
            match message {
                TimerMsg::Set(us) => {
                    let due = cx.system.clock.monotonic().plus_us(us);
                    self.driver.step(cx, Some(due), &());
                }
                TimerMsg::Work(label) => {
                    let work = async move {
                        tokio::time::sleep(SECOND).await;
                        assert_ne!(label, "panic");
                        Ok(label)
                    };
                    let completion =
                        |label: Result<_, NoResponse>| Label(label.unwrap_or("failure"));
                    self.driver.spawn(cx, work, completion);
                }
                TimerMsg::DropGuard => drop(self.driver.completion_guard(cx, Label("forgotten"))),
                TimerMsg::Reset => self.driver.reset(cx, TimerMachine::default()),
                TimerMsg::GetState(reply) => {
                    reply.send((self.received.clone(), self.driver.machine().steps))
                }
                TimerMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                    Err(outcome) => return Ok(outcome),
                    Ok(DriverEvent::Completed(label)) => self.received.push(label),
                    Ok(DriverEvent::Due | DriverEvent::ViewChanged) => {
                        self.driver.step(cx, None, &());
                    }
                },
            }
            Ok(Outcome::Done("handled"))
        }
    }

    struct Harness {
        system: ActorSystem,
        actor: Address<TimerMsg>,
        root: RootSupervisor,
        from: Arc<str>,
    }

    impl Harness {
        async fn start() -> Self {
            let system = test_system();
            let (actor, spec) = worker::<TimerActor>(&system, "timer", "storage", ());
            let root = start_tree(&system, "storage", vec![spec]).await;
            Self { system, actor, root, from: "test".into() }
        }

        fn tell(&self, message: TimerMsg) {
            assert!(self.actor.tell(&self.from, RequestContext::default(), message));
        }

        async fn state(&self) -> (Vec<Label>, u32) {
            self.actor.ask(&self.from, RequestContext::default(), TimerMsg::GetState).await.unwrap()
        }

        fn outcomes(&self, kind: &str) -> Vec<Outcome> {
            let all = self.system.recorder.find(&TraceFilter::default(), 100);
            let of_kind = all.into_iter().filter(|record| record.kind == kind);
            of_kind.map(|record| record.outcome).collect()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn completion_is_delivered_once_even_on_panic() {
        let harness = Harness::start().await;
        for message in [TimerMsg::Work("done"), TimerMsg::Work("panic"), TimerMsg::DropGuard] {
            harness.tell(message);
        }
        tokio::time::sleep(2 * SECOND).await;
        let (mut received, _) = harness.state().await;
        received.sort_by_key(|label| label.0);
        assert_eq!(received, [Label("done"), Label("failure"), Label("forgotten")]);
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn completion_for_earlier_generation_is_dropped() {
        let harness = Harness::start().await;
        harness.tell(TimerMsg::Work("late"));
        harness.tell(TimerMsg::Reset);
        tokio::time::sleep(2 * SECOND).await;
        assert_eq!(harness.state().await.0, []);
        assert_eq!(
            harness.outcomes("late"),
            [Outcome::Dropped("it belongs to an earlier generation")]
        );
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn timer_fires_when_due_and_not_before() {
        let harness = Harness::start().await;
        harness.tell(TimerMsg::Set(1_000_000));
        // The timer is not postponed; it is re-armed when it fires.
        harness.tell(TimerMsg::Set(3_000_000));
        tokio::time::sleep(2 * SECOND).await;
        assert_eq!(harness.state().await.1, 2);
        tokio::time::sleep(2 * SECOND).await;
        assert_eq!(harness.state().await.1, 3);
        assert_eq!(harness.outcomes("Tick").len(), 2);
        // An earlier due time re-arms the timer at once.
        harness.tell(TimerMsg::Set(9_000_000));
        harness.tell(TimerMsg::Set(1_000_000));
        tokio::time::sleep(2 * SECOND).await;
        assert_eq!(harness.state().await.1, 6);
        harness.root.stop().await;
    }
}
