//! Hosts a [`Worker`] as a ractor actor.
//!
//! Each worker type is a ractor actor type of its own, whose mailbox carries the worker's message enum
//! in an [`Envelope`]. The host drops a message that is late or abandoned, and handles the others
//! inside a span that leaves a trace record.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use futures::FutureExt as _;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio_util::sync::DropGuard;

use crate::{
    ActorContext, ActorMessage, ActorSystem, Address, Outcome, RequestContext, StepGuard,
    TaskScope, Traceable as _, message::Envelope, restart::RestartIntensity, supervisor::ChildSpec,
};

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
struct Generation<W> {
    worker: W,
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
        self.address.bind(myself);
        let worker = W::start(&args, &self.context(self.system.new_context(), &tasks))?;
        Ok(Generation { worker, tasks, _cancel_tasks: cancel_tasks })
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        envelope: Self::Msg,
        generation: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        Ok(self.deliver(generation, envelope)?)
    }
}

impl<W: Worker> WorkerHost<W> {
    fn context<'a>(
        &'a self,
        request: RequestContext,
        tasks: &'a TaskScope,
    ) -> ActorContext<'a, W::Msg> {
        ActorContext { request, me: &self.address, system: &self.system, tasks }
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
        let handled = generation.worker.handle(&self.context(request, &generation.tasks), message);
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
        AskError, Reply, Traceable,
        supervisor::{RootSupervisor, nested},
        testing::{test_system, until_restarted},
    };

    /// Stores the numbers that it receives.
    struct Collector(Vec<u32>);

    enum CollectorMsg {
        Push(u32),
        Read(Reply<Vec<u32>>),
        Fail,
        Run(Box<dyn FnOnce(&TaskScope) + Send>),
    }

    impl Traceable for CollectorMsg {
        fn kind(&self) -> &'static str {
            "Test"
        }
    }

    impl ActorMessage for CollectorMsg {}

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
            let children = vec![nested(&system, "storage", "node", vec![spec])];
            let root = RootSupervisor::start(&system, "node", children).await.unwrap();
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
}
