//! Makes an actor of a core: the life that makes late answers stale, the one timer, the watches, and what is owed to it.
//!
//! An actor's own file is left with its translation of messages into events, and with carrying effects out.

use std::{fmt, time::Duration};

use futures::FutureExt as _;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{ActorContext, ActorMessage, Address, Outcome, RequestContext, Traceable};
use nomad_core::{
    model::{object::ObjectId, time::MonotonicUs},
    state_machine::{NoResponse, Now, StateMachine},
};
use nomad_ports::clock::ClockReading;

/// What an actor with a driver learns in its mailbox from its own work.
#[derive(Debug)]
pub enum DriverMessage<N> {
    /// What became of an effect. Later lives leave it unread.
    Completed {
        /// The life of the actor that it is owed to.
        generation: u64,
        /// What.
        completion: N,
    },
    /// The node's view of its group has changed.
    ViewChanged,
    /// The time that the core wanted to be woken at has come.
    Tick,
}

impl<N: Traceable> Traceable for DriverMessage<N> {
    fn kind(&self) -> &'static str {
        match self {
            Self::Completed { completion, .. } => completion.kind(),
            Self::ViewChanged => "ViewChanged",
            Self::Tick => "Tick",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Completed { completion, .. } => completion.object(),
            Self::ViewChanged | Self::Tick => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Completed { completion, .. } => completion.detail(),
            Self::ViewChanged | Self::Tick => self.kind().to_owned(),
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

/// A message of an actor that has a driver.
pub trait DrivenMessage: ActorMessage {
    /// What its effects bring.
    type Completion: Traceable + fmt::Debug + Send + 'static;

    /// Makes the message of what the driver tells.
    fn from_driver(driver_message: DriverMessage<Self::Completion>) -> Self;
}

/// What belongs to this life and is to be looked at now.
#[derive(Debug)]
pub enum DriverEvent<N> {
    /// What became of an effect.
    Completed(N),
    /// The view has changed.
    ViewChanged,
    /// A time has come that was waited for.
    Due,
}

/// A core in its actor. It ends with it.
pub struct Driver<C: StateMachine> {
    machine: C,
    generation: u64,
    /// When the actor itself wants to be woken, beside its core.
    wake_at: Option<MonotonicUs>,
    timer: Option<(MonotonicUs, AbortOnDropHandle<()>)>,
}

impl<C: StateMachine> Driver<C> {
    /// Begins a life.
    pub fn new<M: DrivenMessage>(cx: &ActorContext<'_, M>, machine: C) -> Self {
        let generation = cx.system.entropy.next_u64();
        Self { machine, generation, wake_at: None, timer: None }
    }

    /// Begins another life with another core: nothing reaches it any more of what is under way.
    pub fn reset<M: DrivenMessage>(&mut self, cx: &ActorContext<'_, M>, machine: C) {
        self.machine = machine;
        self.generation = cx.system.entropy.next_u64();
        self.wake_at = None;
        self.timer = None;
    }

    /// Tells the actor of each new view.
    pub fn watch_view<M: DrivenMessage>(
        &mut self,
        cx: &ActorContext<'_, M>,
        changes: watch::Receiver<()>,
    ) {
        self.watch(cx, changes, |()| M::from_driver(DriverMessage::ViewChanged));
    }

    /// Tells the actor of each change of something.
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

    /// Returns the core, to look at.
    pub fn machine(&self) -> &C {
        &self.machine
    }

    /// Takes in what was told, or says why there is nothing to be done about it.
    pub fn accept<M: DrivenMessage>(
        &mut self,
        cx: &ActorContext<'_, M>,
        driver_message: DriverMessage<M::Completion>,
    ) -> Result<DriverEvent<M::Completion>, Outcome> {
        match driver_message {
            DriverMessage::Completed { generation, .. } if generation != self.generation => {
                Err(Outcome::Dropped("it was owed to an earlier life"))
            }
            DriverMessage::Completed { completion, .. } => Ok(DriverEvent::Completed(completion)),
            DriverMessage::ViewChanged => Ok(DriverEvent::ViewChanged),
            DriverMessage::Tick => {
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

    /// Advances the core by an event. The effects are to be carried out in order.
    pub fn step<M: DrivenMessage>(
        &mut self,
        cx: &ActorContext<'_, M>,
        event: C::Event,
        env: &C::Env<'_>,
    ) -> Vec<C::Effect> {
        self.with_machine(cx, |machine, now| machine.step(now, event, env))
    }

    /// Lets the core do something that is no event.
    pub fn with_machine<M: DrivenMessage, T>(
        &mut self,
        cx: &ActorContext<'_, M>,
        change: impl FnOnce(&mut C, Now) -> T,
    ) -> T {
        let ClockReading { monotonic, wall, status: clock_status } = cx.system.clock.reading();
        let now = Now {
            monotonic,
            wall,
            clock: clock_status,
            skew: cx.system.clock.skew(),
            entropy: cx.system.entropy.next_u64(),
        };
        let changed = change(&mut self.machine, now);
        self.arm_timer(cx);
        changed
    }

    /// Has the actor woken after a pause, whatever its core says.
    pub fn wake_after<M: DrivenMessage>(&mut self, cx: &ActorContext<'_, M>, delay_us: u64) {
        let until = cx.system.clock.monotonic().plus_us(delay_us);
        self.wake_at = Some(self.wake_at.map_or(until, |set| set.min(until)));
        self.arm_timer(cx);
    }

    // ---- what is owed ----

    /// Owes this life news: they come once, as `failure` if nobody pays.
    pub fn completion_guard<M: DrivenMessage>(
        &self,
        cx: &ActorContext<'_, M>,
        failure: M::Completion,
    ) -> CompletionGuard<M> {
        let mut guard = self.optional_guard(cx);
        guard.completion = Some(failure);
        guard
    }

    /// The same for news that need not come.
    pub fn optional_guard<M: DrivenMessage>(&self, cx: &ActorContext<'_, M>) -> CompletionGuard<M> {
        // Whoever caused the step may have gone by the time it is paid; the step itself still wants the answer.
        let context = RequestContext { deadline: None, ..cx.request };
        CompletionGuard {
            to: cx.me.clone(),
            cx: context,
            generation: self.generation,
            completion: None,
        }
    }

    /// Tells this life something at once, as a message: its core is in the middle of a step.
    pub fn complete_now<M: DrivenMessage>(
        &self,
        cx: &ActorContext<'_, M>,
        completion: M::Completion,
    ) {
        self.optional_guard(cx).complete(completion);
    }

    /// Waits for an answer on a task of its own; `news` says what it means.
    pub fn spawn<M: DrivenMessage, T>(
        &self,
        cx: &ActorContext<'_, M>,
        result: impl Future<Output = Result<T, NoResponse>> + Send + 'static,
        to_completion: impl Fn(Result<T, NoResponse>) -> M::Completion + Send + 'static,
    ) {
        let guard = self.completion_guard(cx, to_completion(Err(NoResponse)));
        cx.tasks
            .spawn_to_completion(result.map(move |result| guard.complete(to_completion(result))));
    }

    /// Reads something on a thread that may wait; `news` says what it means.
    pub fn spawn_blocking<M: DrivenMessage, T>(
        &self,
        cx: &ActorContext<'_, M>,
        read: impl FnOnce() -> Result<T, NoResponse> + Send + 'static,
        to_completion: impl Fn(Result<T, NoResponse>) -> M::Completion + Send + 'static,
    ) {
        let guard = self.completion_guard(cx, to_completion(Err(NoResponse)));
        cx.tasks.spawn_blocking(move || guard.complete(to_completion(read())));
    }

    // ---- the timer ----

    fn next_due(&self) -> Option<MonotonicUs> {
        self.machine.next_due().into_iter().chain(self.wake_at).min()
    }

    /// Has the timer ring when something is due, or before: then it is set again. It would cost more to set it at each step.
    fn arm_timer<M: DrivenMessage>(&mut self, cx: &ActorContext<'_, M>) {
        let Some(due) = self.next_due() else { return };
        if self.timer.as_ref().is_some_and(|(at, _)| *at <= due) {
            return;
        }
        let delay = Duration::from_micros(due.since(cx.system.clock.monotonic()));
        let task = cx.tick_after(delay, M::from_driver(DriverMessage::Tick));
        self.timer = Some((due, AbortOnDropHandle::new(task)));
    }
}

/// News that are owed to one life of an actor. Dropped unpaid, also by an actor that is killed, they tell of a failure.
pub struct CompletionGuard<M: DrivenMessage> {
    to: Address<M>,
    cx: RequestContext,
    generation: u64,
    completion: Option<M::Completion>,
}

impl<M: DrivenMessage> fmt::Debug for CompletionGuard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Owed({:?})", self.completion)
    }
}

impl<M: DrivenMessage> CompletionGuard<M> {
    /// Pays.
    pub fn complete(mut self, completion: M::Completion) {
        self.completion = Some(completion);
    }
}

impl<M: DrivenMessage> Drop for CompletionGuard<M> {
    fn drop(&mut self) {
        // An actor that is down starts a new life, which is owed nothing.
        if let Some(completion) = self.completion.take() {
            let message = M::from_driver(DriverMessage::Completed {
                generation: self.generation,
                completion,
            });
            self.to.tell(self.to.name(), self.cx, message);
        }
    }
}

// ---- tests ----

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        ActorSystem, HandlerResult, Reply, Worker,
        supervisor::{RootSupervisor, nested},
        testing::test_system,
        trace_recorder::TraceFilter,
        worker,
    };

    const SECOND: Duration = Duration::from_secs(1);

    /// Wants to be woken at one time, and counts its steps.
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
        /// Wakes it after so many microseconds.
        Set(u64),
        /// Pays after a second, or panics then.
        Work(&'static str),
        /// Owes something, and forgets it.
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

    impl ActorMessage for TimerMsg {}

    impl DrivenMessage for TimerMsg {
        type Completion = Label;

        fn from_driver(driver_message: DriverMessage<Label>) -> Self {
            Self::Driver(driver_message)
        }
    }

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
            let (actor, spec) = worker::<TimerActor>(&system, "ringer", "storage", ());
            let storage = nested(&system, "storage", "node", vec![spec]);
            let root = RootSupervisor::start(&system, "node", vec![storage]).await.unwrap();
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
        assert_eq!(harness.outcomes("late"), [Outcome::Dropped("it was owed to an earlier life")]);
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn timer_fires_when_due_and_not_before() {
        let harness = Harness::start().await;
        harness.tell(TimerMsg::Set(1_000_000));
        // The timer stays where it is set, and is set again when it has rung.
        harness.tell(TimerMsg::Set(3_000_000));
        tokio::time::sleep(2 * SECOND).await;
        assert_eq!(harness.state().await.1, 2);
        tokio::time::sleep(2 * SECOND).await;
        assert_eq!(harness.state().await.1, 3);
        assert_eq!(harness.outcomes("Tick").len(), 2);
        // One that is wanted sooner than the timer rings sets it at once.
        harness.tell(TimerMsg::Set(9_000_000));
        harness.tell(TimerMsg::Set(1_000_000));
        tokio::time::sleep(2 * SECOND).await;
        assert_eq!(harness.state().await.1, 6);
        harness.root.stop().await;
    }
}
