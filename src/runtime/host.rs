//! Hosts a [`Worker`] as a ractor actor.
//!
//! Each worker type is a ractor actor type of its own, whose mailbox carries the worker's message enum
//! in an [`Envelope`]. The host drops a message that is late or abandoned, and handles the others
//! inside a span that leaves a trace record. A worker may buffer the output of several messages, which the host has it flush
//! once no more of them wait.

use std::sync::{Arc, OnceLock, atomic::Ordering::Relaxed};

use futures::FutureExt as _;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio_util::sync::DropGuard;

use crate::{
    ActorContext, ActorMessage, ActorSystem, Address, Outcome, RequestContext, StepGuard,
    TaskScope, Traceable as _, address::Mailbox, message::Envelope, restart::RestartIntensity,
    supervisor::ChildSpec, yield_backoff::YieldBackoff,
};
use nomad_core::state_machine::Now;

/// Maximum number of messages that are handled between buffering output and flushing it.
const UNFLUSHED_MAX: u32 = 128;

/// The outcome of a handler for the trace, or the reason why the actor must be restarted.
pub type HandlerResult = Result<Outcome, String>;

/// The state and handler of an actor that is not a supervisor.
pub trait Worker: Sized + Send + 'static {
    type Msg: ActorMessage;
    /// The arguments of every generation. State that must survive a restart is shared through them.
    type Args: Send + Sync + 'static;

    /// Creates the state of a generation. After an error the supervisor retries.
    fn start(args: &Self::Args, cx: &ActorContext<'_, Self::Msg>) -> Result<Self, String>;

    /// Handles one message without blocking. A failure of the request goes into its reply; an
    /// `Err` means that the state can no longer be trusted, and restarts the actor.
    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult;

    /// Returns whether output waits for [`flush`](Self::flush).
    fn has_buffered(&self) -> bool {
        false
    }

    /// Sends the buffered output. It is lost if the actor ends first.
    fn flush(&mut self, _: &ActorContext<'_, Self::Msg>) {}
}

/// Registers a worker. Returns its address, and the spec by which its supervisor starts it.
pub fn worker<W: Worker>(
    system: &ActorSystem,
    name: &str,
    parent: &str,
    args: W::Args,
) -> (Address<W::Msg>, ChildSpec) {
    let address = Address::new(system, name, parent);
    let spec = worker_at::<W>(system, &address, args);
    (address, spec)
}

/// Returns the spec of a worker whose address was created earlier, because others depend on it.
pub fn worker_at<W: Worker>(
    system: &ActorSystem,
    address: &Address<W::Msg>,
    args: W::Args,
) -> ChildSpec {
    let stats = Arc::clone(address.stats());
    let (system, address, args) = (system.clone(), address.clone(), Arc::new(args));
    ChildSpec::new(stats, RestartIntensity::default(), move |supervisor: ActorCell| {
        let host = WorkerHost::<W> { system: system.clone(), address: address.clone() };
        Actor::spawn_linked(None, host, Arc::clone(&args), supervisor).map(|spawned| {
            spawned.map(|(actor, _)| actor.get_cell()).map_err(|error| error.to_string())
        })
    })
}

struct WorkerHost<W: Worker> {
    system: ActorSystem,
    address: Address<W::Msg>,
}

/// One run of a worker, from a start to a failure or a stop.
struct Generation<W: Worker> {
    worker: W,
    mailbox: Arc<Mailbox<W::Msg>>,
    /// The messages that were handled while output was buffered.
    unflushed: u32,
    /// Whether the other tasks have had a turn since then, or the backoff has denied it.
    has_yielded: bool,
    backoff: YieldBackoff,
    tasks: TaskScope,
    _cancel_tasks: DropGuard,
}

impl<W: Worker> Actor for WorkerHost<W> {
    type Msg = Envelope<W::Msg>;
    type State = Generation<W>;
    type Arguments = Arc<W::Args>;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        args: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let (tasks, cancel_tasks) = TaskScope::new(myself.get_cell());
        // Bound first, so that a worker can send to itself while it starts.
        let mailbox = self.address.bind(myself);
        let first_now = OnceLock::new();
        let cx = self.context(self.system.new_context(), &tasks, &first_now);
        let mut worker = W::start(&args, &cx)?;
        worker.flush(&cx);
        Ok(Generation {
            worker,
            mailbox,
            unflushed: 0,
            has_yielded: false,
            backoff: YieldBackoff::default(),
            tasks,
            _cancel_tasks: cancel_tasks,
        })
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        envelope: Self::Msg,
        generation: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        generation.mailbox.queued.fetch_sub(1, Relaxed);
        self.deliver(generation, envelope)?;
        let Generation { worker, mailbox, unflushed, has_yielded, backoff, tasks, .. } = generation;
        if !worker.has_buffered() {
            return Ok(());
        }
        *unflushed += 1;
        let is_drained = || mailbox.queued.load(Relaxed) == 0;
        if is_drained() && !std::mem::replace(has_yielded, true) && backoff.should_yield() {
            // tokio runs an actor right after the task that woke it, ahead of others that have messages for it too.
            tokio::task::yield_now().await;
            backoff.on_yielded(!is_drained());
        }
        if is_drained() || *unflushed >= UNFLUSHED_MAX {
            worker.flush(&self.context(RequestContext::default(), tasks, &OnceLock::new()));
            (*unflushed, *has_yielded) = (0, false);
        }
        Ok(())
    }
}

impl<W: Worker> WorkerHost<W> {
    fn context<'a>(
        &'a self,
        request: RequestContext,
        tasks: &'a TaskScope,
        first_now: &'a OnceLock<Now>,
    ) -> ActorContext<'a, W::Msg> {
        ActorContext { request, me: &self.address, system: &self.system, tasks, first_now }
    }

    fn deliver(
        &self,
        generation: &mut Generation<W>,
        envelope: Envelope<W::Msg>,
    ) -> Result<(), String> {
        let Envelope { request, from, sent, message } = envelope;
        let (system, stats) = (&self.system, self.address.stats());
        stats.taken.fetch_add(1, Relaxed);
        let start = system.clock.monotonic();
        if request.trace.is_client_request {
            system.pacer.record_client_wait(start.since(sent));
        }
        let mut step =
            StepGuard::begin(system, stats, request, from, (start, Some(sent)), &message);
        if request.deadline.is_some_and(|deadline| start >= deadline) {
            step.end(Outcome::Dropped("its deadline had passed"));
            return Ok(());
        }
        if message.is_abandoned() {
            step.end(Outcome::Dropped("its caller had gone"));
            return Ok(());
        }
        let span = step.enter(request.trace, message.kind());
        let request = RequestContext { trace: request.trace.child(step.span()), ..request };
        let first_now = OnceLock::new();
        let cx = self.context(request, &generation.tasks, &first_now);
        let handled = generation.worker.handle(&cx, message);
        drop(span);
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

#[cfg(test)]
mod tests {
    use std::{future::pending, time::Duration};

    use tokio::sync::oneshot;

    use super::*;
    use crate::{
        AskError, Reply,
        supervisor::RootSupervisor,
        testing::{start_tree, test_system, until_restarted},
    };

    /// Stores the numbers that it receives.
    struct Collector(Vec<u32>);

    enum CollectorMsg {
        Push(u32),
        Read(Reply<Vec<u32>>),
        Fail,
        Run(Box<dyn FnOnce(&TaskScope) + Send>),
    }

    crate::actor_message!(CollectorMsg, kind: |_| "Test");

    impl Worker for Collector {
        type Msg = CollectorMsg;
        type Args = ();

        fn start((): &(), _: &ActorContext<'_, CollectorMsg>) -> Result<Self, String> {
            Ok(Self(Vec::new()))
        }

        fn handle(
            &mut self,
            cx: &ActorContext<'_, CollectorMsg>,
            message: CollectorMsg,
        ) -> HandlerResult {
            match message {
                CollectorMsg::Push(number) => self.0.push(number),
                CollectorMsg::Read(reply) => reply.send(self.0.clone()),
                CollectorMsg::Fail => return Err("requested".into()),
                CollectorMsg::Run(spawn) => spawn(cx.tasks),
            }
            Ok(Outcome::Done("handled"))
        }
    }

    struct Harness {
        system: ActorSystem,
        address: Address<CollectorMsg>,
        root: RootSupervisor,
    }

    impl Harness {
        async fn start() -> Self {
            let system = test_system();
            let (address, spec) = worker::<Collector>(&system, "collector", "storage", ());
            let root = start_tree(&system, "storage", vec![spec]).await;
            Self { system, address, root }
        }

        fn tell(&self, message: CollectorMsg) {
            assert!(self.address.tell(&"test".into(), RequestContext::default(), message));
        }

        fn run(&self, spawn: impl FnOnce(&TaskScope) + Send + 'static) {
            self.tell(CollectorMsg::Run(Box::new(spawn)));
        }

        async fn read(&self) -> Result<Vec<u32>, AskError> {
            self.address.ask(&"test".into(), RequestContext::default(), CollectorMsg::Read).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn messages_stay_in_order_and_end_with_their_generation() {
        let harness = Harness::start().await;
        (0..200).for_each(|number| harness.tell(CollectorMsg::Push(number)));
        assert_eq!(harness.read().await, Ok((0..200).collect()));
        harness.tell(CollectorMsg::Fail);
        harness.tell(CollectorMsg::Push(1));
        assert_eq!(harness.read().await, Err(AskError::Gone { actor: "collector".into() }));
        until_restarted(&harness.system, "collector", 1).await;
        assert_eq!(harness.read().await, Ok(Vec::new()));
        assert_eq!(harness.address.mailbox_len(), 0);
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn panicking_task_restarts_its_actor() {
        let harness = Harness::start().await;
        harness.run(|tasks| drop(tasks.spawn(async { panic!("in a task") })));
        until_restarted(&harness.system, "collector", 1).await;
        harness.run(|tasks| tasks.spawn_blocking(|| panic!("on a {}", "thread")));
        until_restarted(&harness.system, "collector", 2).await;
        let actors = format!("{:?}", harness.system.registry.read());
        for cause in ["its task panicked: in a task", "its task panicked: on a thread"] {
            assert!(actors.contains(cause), "{actors}");
        }
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn restart_cancels_tasks_except_those_run_to_completion() {
        let harness = Harness::start().await;
        let (held, cancelled) = oneshot::channel::<()>();
        let (finish, finished) = oneshot::channel();
        harness.run(|tasks| {
            tasks.spawn(pending::<()>().map(move |()| drop(held)));
            let delay = tokio::time::sleep(Duration::from_secs(10));
            tasks.spawn_to_completion(delay.map(|()| finish.send(()).unwrap()));
        });
        harness.tell(CollectorMsg::Fail);
        let cancelled = tokio::time::timeout(Duration::from_secs(1), cancelled).await;
        assert!(matches!(cancelled, Ok(Err(_))), "{cancelled:?}");
        assert_eq!(finished.await, Ok(()));
        harness.root.stop().await;
    }

    /// Reports how many messages each flush follows.
    struct Batcher(u32, tokio::sync::mpsc::Sender<u32>);

    impl Worker for Batcher {
        type Msg = CollectorMsg;
        type Args = tokio::sync::mpsc::Sender<u32>;

        fn start(sizes: &Self::Args, _: &ActorContext<'_, CollectorMsg>) -> Result<Self, String> {
            Ok(Self(0, sizes.clone()))
        }

        fn handle(&mut self, _: &ActorContext<'_, CollectorMsg>, _: CollectorMsg) -> HandlerResult {
            self.0 += 1;
            Ok(Outcome::Done("buffered"))
        }

        fn has_buffered(&self) -> bool {
            self.0 > 0
        }

        fn flush(&mut self, _: &ActorContext<'_, CollectorMsg>) {
            self.1.try_send(std::mem::take(&mut self.0)).unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn output_is_flushed_when_the_mailbox_is_empty_or_at_the_limit() {
        let (system, (sender, mut sizes)) = (test_system(), tokio::sync::mpsc::channel(4));
        let (address, spec) = worker::<Batcher>(&system, "batcher", "storage", sender);
        let root = start_tree(&system, "storage", vec![spec]).await;
        assert_eq!(sizes.recv().await, Some(0), "the start is flushed too");
        let tell = |request| address.tell(&"test".into(), request, CollectorMsg::Push(0));
        (0..UNFLUSHED_MAX + 5).for_each(|_| assert!(tell(RequestContext::default())));
        // The last message never reaches the handler.
        tell(RequestContext { deadline: Some(system.clock.monotonic()), ..Default::default() });
        assert_eq!([sizes.recv().await, sizes.recv().await], [Some(UNFLUSHED_MAX), Some(5)]);
        tell(RequestContext::default());
        assert_eq!(sizes.recv().await, Some(1));
        root.stop().await;
    }
}
