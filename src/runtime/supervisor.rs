//! One-for-one supervisors: start their children in order, restart a failed child, and escalate if
//! it fails too often.
//!
//! The policy is in `restart.rs`. ractor's default supervisor would stop at the first failure of a
//! child. A failed start raises no supervision event, so it is handled where the child is spawned.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use parking_lot::{Mutex, MutexGuard};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SupervisionEvent};
use tracing::{error, warn};

use super::{
    ActorSystem,
    stats::{ActorFailure, ActorRegistry, ActorStats},
};
use crate::TaskScope;
use crate::restart::{RestartDecision, RestartIntensity, RestartTracker};

type Spawned = Pin<Box<dyn Future<Output = Result<ActorCell, String>> + Send>>;

/// A child's start function and restart intensity.
#[derive(Clone)]
pub struct ChildSpec {
    stats: Arc<ActorStats>,
    intensity: RestartIntensity,
    spawn: Arc<dyn Fn(ActorCell) -> Spawned + Send + Sync>,
}

impl ChildSpec {
    pub fn new<F>(
        stats: Arc<ActorStats>,
        intensity: RestartIntensity,
        spawn: impl Fn(ActorCell) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<ActorCell, String>> + Send + 'static,
    {
        Self { stats, intensity, spawn: Arc::new(move |supervisor| Box::pin(spawn(supervisor))) }
    }

    /// Returns whether both specs describe the same child, not just the same name.
    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.spawn, &other.spawn)
    }
}

/// A handle that adds and removes a supervisor's children at run time. It holds the desired set,
/// which survives a restart of the supervisor; the supervisor reconciles its children with it.
#[derive(Clone)]
pub struct DynamicChildren {
    registry: Arc<ActorRegistry>,
    desired: Arc<DesiredChildren>,
}

#[derive(Default)]
struct DesiredChildren {
    specs: Mutex<BTreeMap<Arc<str>, ChildSpec>>,
    supervisor: ArcSwapOption<ActorRef<SupervisorMsg>>,
}

impl DesiredChildren {
    fn specs(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, ChildSpec>> {
        self.specs.lock()
    }
}

impl DynamicChildren {
    /// Starts a child, replacing any of the same name.
    pub fn start(&self, spec: ChildSpec) {
        self.desired.specs().insert(Arc::clone(&spec.stats.name), spec);
        self.reconcile();
    }

    /// Stops and unregisters a child, if it exists.
    pub fn stop(&self, name: &str) {
        if self.desired.specs().remove(name).is_some() {
            self.registry.remove(name);
            self.reconcile();
        }
    }

    fn reconcile(&self) {
        // A supervisor that is down reconciles when it restarts.
        if let Some(supervisor) = &*self.desired.supervisor.load() {
            let _ = supervisor.send_message(SupervisorMsg::Reconcile);
        }
    }
}

/// The messages of a supervisor.
#[derive(Debug)]
pub enum SupervisorMsg {
    /// Restart this child: its backoff has elapsed.
    Restart(Arc<str>),
    /// The desired set of children has changed.
    Reconcile,
    /// Stop this child permanently.
    Stop(&'static str),
}

#[derive(Clone)]
pub struct SupervisorArgs {
    system: ActorSystem,
    name: Arc<str>,
    children: Vec<ChildSpec>,
    /// The desired set of dynamic children.
    desired: Option<Arc<DesiredChildren>>,
    /// Receives the reason when the whole tree fails. Only the root has it.
    fatal: Option<Arc<OnceLock<String>>>,
}

struct Child {
    spec: ChildSpec,
    restarts: RestartTracker,
    cell: Option<ActorCell>,
}

impl Child {
    fn new(spec: ChildSpec) -> Self {
        Self { restarts: RestartTracker::new(spec.intensity), spec, cell: None }
    }
}

pub struct SupervisorState {
    args: SupervisorArgs,
    children: Vec<Child>,
}

impl SupervisorState {
    fn child(&mut self, name: &str) -> Option<&mut Child> {
        self.children.iter_mut().find(|child| &*child.spec.stats.name == name)
    }

    /// Starts a child, unless it is running.
    async fn spawn(&mut self, name: &str, me: &ActorRef<SupervisorMsg>) -> Result<(), String> {
        let Some(child) = self.child(name).filter(|child| child.cell.is_none()) else {
            return Ok(());
        };
        match (child.spec.spawn)(me.get_cell()).await {
            Ok(cell) => {
                child.spec.stats.on_started(cell.clone());
                child.cell = Some(cell);
                Ok(())
            }
            Err(reason) => self.on_failure(name, format!("it did not start: {reason}"), me),
        }
    }

    /// Stops the children that are no longer desired, and starts the new ones.
    async fn reconcile(&mut self, me: &ActorRef<SupervisorMsg>) -> Result<(), String> {
        let Some(desired) = self.args.desired.clone() else { return Ok(()) };
        let specs = desired.specs().clone();
        let is_static = |child: &Child| self.args.children.iter().any(|s| s.is_same(&child.spec));
        self.children.retain(|child| {
            let is_desired = |spec: &ChildSpec| spec.is_same(&child.spec);
            let retain =
                is_static(child) || specs.get(&child.spec.stats.name).is_some_and(is_desired);
            if !retain {
                child.spec.stats.on_stopped();
                child.cell.iter().for_each(|cell| cell.stop(None));
            }
            retain
        });
        for (name, spec) in specs {
            if self.child(&name).is_none() {
                self.children.push(Child::new(spec));
                self.spawn(&name, me).await?;
            }
        }
        Ok(())
    }

    /// Stops a child permanently.
    async fn stop(&mut self, name: &str) {
        let Some(at) = self.children.iter().position(|child| &*child.spec.stats.name == name)
        else {
            return;
        };
        let child = self.children.remove(at);
        child.spec.stats.on_stopped();
        if let Some(cell) = child.cell {
            // Its own children stop with it. An error means that it has already stopped.
            let _ = cell.stop_and_wait(None, None).await;
        }
    }

    /// Schedules the restart of a failed child. An error escalates: this supervisor fails too.
    fn on_failure(
        &mut self,
        name: &str,
        cause: String,
        me: &ActorRef<SupervisorMsg>,
    ) -> Result<(), String> {
        let (at, now) = (self.args.system.clock.wall(), self.args.system.clock.monotonic());
        let Some(child) = self.child(name) else { return Ok(()) };
        let name = Arc::clone(&child.spec.stats.name);
        child.cell = None;
        child.spec.stats.on_failed(ActorFailure { at, text: cause.clone() });
        match child.restarts.on_failure(now) {
            RestartDecision::RestartAfter { backoff_ms } => {
                warn!(actor = %name, %cause, pause_ms = backoff_ms, "an actor failed and will be restarted");
                me.send_after(Duration::from_millis(backoff_ms), || SupervisorMsg::Restart(name));
                Ok(())
            }
            RestartDecision::Escalate => {
                let reason = format!("the actor {name} failed too often; last cause: {cause}");
                error!(supervisor = %self.args.name, %reason, "a supervisor gives up");
                if let Some(fatal) = &self.args.fatal {
                    let _ = fatal.set(reason.clone());
                }
                Err(reason)
            }
        }
    }

    fn child_name(&self, cell: &ActorCell) -> Option<Arc<str>> {
        let is_it =
            |child: &&Child| child.cell.as_ref().is_some_and(|c| c.get_id() == cell.get_id());
        self.children.iter().find(is_it).map(|child| Arc::clone(&child.spec.stats.name))
    }
}

/// The supervisor actor, configured by [`SupervisorArgs`].
#[derive(Debug)]
pub struct Supervisor;

impl Actor for Supervisor {
    type Msg = SupervisorMsg;
    type State = SupervisorState;
    type Arguments = SupervisorArgs;

    async fn pre_start(
        &self,
        me: ActorRef<SupervisorMsg>,
        args: SupervisorArgs,
    ) -> Result<SupervisorState, ActorProcessingErr> {
        if let Some(desired) = &args.desired {
            desired.supervisor.store(Some(Arc::new(me.clone())));
        }
        let mut state = SupervisorState { children: Vec::new(), args };
        for spec in state.args.children.clone() {
            let name = Arc::clone(&spec.stats.name);
            state.children.push(Child::new(spec));
            state.spawn(&name, &me).await?;
        }
        state.reconcile(&me).await?;
        Ok(state)
    }

    async fn handle(
        &self,
        me: ActorRef<SupervisorMsg>,
        message: SupervisorMsg,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        let done = match message {
            SupervisorMsg::Restart(name) => state.spawn(&name, &me).await,
            SupervisorMsg::Reconcile => state.reconcile(&me).await,
            SupervisorMsg::Stop(name) => {
                state.stop(name).await;
                Ok(())
            }
        };
        Ok(done?)
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<SupervisorMsg>,
        event: SupervisionEvent,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        let (cell, cause) = match event {
            SupervisionEvent::ActorFailed(cell, error) => (cell, error.to_string()),
            SupervisionEvent::ActorTerminated(cell, _, reason) => {
                (cell, reason.unwrap_or_else(|| "it ended".into()))
            }
            _ => return Ok(()),
        };
        let Some(name) = state.child_name(&cell) else { return Ok(()) };
        Ok(state.on_failure(&name, cause, &me)?)
    }

    async fn post_stop(
        &self,
        _: ActorRef<SupervisorMsg>,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        for child in &state.children {
            child.spec.stats.on_stopped();
            // ractor would kill them too, but in the random order of a hash map.
            child.cell.iter().for_each(ActorCell::kill);
        }
        Ok(())
    }
}

/// Returns the spec of a supervisor that is the child of another.
pub fn nested(
    system: &ActorSystem,
    name: &str,
    parent: &str,
    children: Vec<ChildSpec>,
) -> ChildSpec {
    nested_with(system, name, parent, children, None)
}

/// Returns the handle and the spec of a supervisor with dynamic children.
pub fn dynamic(system: &ActorSystem, name: &str, parent: &str) -> (DynamicChildren, ChildSpec) {
    let desired = Arc::new(DesiredChildren::default());
    let children =
        DynamicChildren { registry: Arc::clone(&system.registry), desired: Arc::clone(&desired) };
    (children, nested_with(system, name, parent, Vec::new(), Some(desired)))
}

fn nested_with(
    system: &ActorSystem,
    name: &str,
    parent: &str,
    children: Vec<ChildSpec>,
    desired: Option<Arc<DesiredChildren>>,
) -> ChildSpec {
    let stats = system.registry.register(name, Some(parent));
    let args = SupervisorArgs {
        system: system.clone(),
        name: name.into(),
        children,
        desired,
        fatal: None,
    };
    // Fewer restarts than for a worker: a supervisor fails only after a child has used up its own.
    let intensity = RestartIntensity { restarts_max: 3, ..RestartIntensity::default() };
    ChildSpec::new(stats, intensity, move |supervisor| {
        let args = args.clone();
        async move {
            let (actor, _) = Actor::spawn_linked(None, Supervisor, args, supervisor)
                .await
                .map_err(|error| error.to_string())?;
            Ok(actor.get_cell())
        }
    })
}

/// Permanently stops a sibling of a worker, with all actors below it.
pub fn stop_sibling(of: &TaskScope, name: &'static str) {
    if let Some(supervisor) = of.actor.try_get_supervisor() {
        // A supervisor that has stopped has no children left.
        let _ = supervisor.send_message(SupervisorMsg::Stop(name));
    }
}

/// The running root of a supervision tree.
#[derive(Debug)]
pub struct RootSupervisor {
    actor: ActorRef<SupervisorMsg>,
    pub ended: tokio::task::JoinHandle<()>,
    fatal: Arc<OnceLock<String>>,
    stats: Arc<ActorStats>,
}

impl RootSupervisor {
    /// Starts the tree. Fails if a child exceeds its restart intensity while starting.
    pub async fn start(
        system: &ActorSystem,
        name: &str,
        children: Vec<ChildSpec>,
    ) -> Result<Self, String> {
        let fatal = Arc::new(OnceLock::new());
        let stats = system.registry.register(name, None);
        let args = SupervisorArgs {
            system: system.clone(),
            name: name.into(),
            children,
            desired: None,
            fatal: Some(Arc::clone(&fatal)),
        };
        let (actor, ended) =
            Actor::spawn(None, Supervisor, args).await.map_err(|error| error.to_string())?;
        stats.on_started(actor.get_cell());
        Ok(Self { actor, ended, fatal, stats })
    }

    /// Waits until the tree has ended, and returns the reason for its failure.
    pub async fn ended(&mut self) -> String {
        if !self.ended.is_finished() {
            let _ = (&mut self.ended).await;
        }
        self.stats.on_stopped();
        let killed = || "the root supervisor was killed".to_owned();
        self.fatal.get().cloned().unwrap_or_else(killed)
    }

    /// Stops all actors and waits until they have ended.
    pub async fn stop(mut self) {
        self.actor.stop(None);
        let _ = self.ended().await;
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        ActorContext, HandlerResult, Outcome, Worker,
        stats::{ActorSnapshot, ActorState},
        supervisor::{DynamicChildren, RootSupervisor, dynamic, nested},
        testing::test_system,
        worker,
    };

    /// Fails at every start.
    struct FailsOnStart;

    struct Poke;

    crate::actor_message!(Poke, kind: |_| "Poke");

    impl Worker for FailsOnStart {
        type Msg = Poke;
        type Args = ();

        fn start((): &(), _: &ActorContext<'_, Poke>) -> Result<Self, String> {
            Err("it never starts".into())
        }

        fn handle(&mut self, _: &ActorContext<'_, Poke>, _: Poke) -> HandlerResult {
            Ok(Outcome::Done("unreached"))
        }
    }

    /// Panics on its first message, in every generation.
    struct PanicsOnMessage;

    impl Worker for PanicsOnMessage {
        type Msg = Poke;
        type Args = ();

        fn start((): &(), me: &ActorContext<'_, Poke>) -> Result<Self, String> {
            me.me.tell(me.me.name(), me.request, Poke);
            Ok(Self)
        }

        fn handle(&mut self, _: &ActorContext<'_, Poke>, _: Poke) -> HandlerResult {
            panic!("it breaks")
        }
    }

    #[tokio::test(start_paused = true)]
    async fn child_that_never_starts_stops_tree_with_cause() {
        let system = test_system();
        let child = worker::<FailsOnStart>(&system, "unstartable", "node", ()).1;
        let mut root = RootSupervisor::start(&system, "node", vec![child]).await.unwrap();
        let cause = root.ended().await;
        assert!(cause.contains("unstartable") && cause.contains("it never starts"), "{cause}");
    }

    #[tokio::test(start_paused = true)]
    async fn failures_escalate_to_root() {
        let system = test_system();
        let child = worker::<PanicsOnMessage>(&system, "fragile", "storage", ()).1;
        let storage = nested(&system, "storage", "node", vec![child]);
        let mut root = RootSupervisor::start(&system, "node", vec![storage]).await.unwrap();
        let cause = root.ended().await;
        assert!(cause.contains("storage"), "{cause}");
        let actors = system.registry.read();
        let fragile = actors.iter().find(|actor| &*actor.name == "fragile").unwrap();
        assert!(fragile.restarts > 10, "{fragile:?}");
        assert!(fragile.failed > 10, "{fragile:?}");
    }

    /// Does nothing until it is stopped or killed.
    struct Idle;

    impl Worker for Idle {
        type Msg = Poke;
        type Args = ();

        fn start((): &(), _: &ActorContext<'_, Poke>) -> Result<Self, String> {
            Ok(Self)
        }

        fn handle(&mut self, _: &ActorContext<'_, Poke>, _: Poke) -> HandlerResult {
            Ok(Outcome::Done("nothing"))
        }
    }

    /// A root above one supervisor with dynamic children. Waits by polling the actor registry.
    struct Harness {
        system: crate::ActorSystem,
        children: DynamicChildren,
        root: RootSupervisor,
    }

    impl Harness {
        async fn start() -> Self {
            let system = test_system();
            let (children, spec) = dynamic(&system, "links", "node");
            let root = RootSupervisor::start(&system, "node", vec![spec]).await.unwrap();
            Self { system, children, root }
        }

        fn add(&self, name: &str) {
            self.children.start(worker::<Idle>(&self.system, name, "links", ()).1);
        }

        fn read(&self, name: &str) -> Option<ActorSnapshot> {
            self.system.registry.read().into_iter().find(|actor| &*actor.name == name)
        }

        async fn until(&self, name: &str, condition: impl Fn(Option<ActorSnapshot>) -> bool) {
            let wait = async {
                while !condition(self.read(name)) {
                    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                }
            };
            tokio::time::timeout(std::time::Duration::from_secs(60), wait)
                .await
                .expect("timed out");
        }

        async fn until_running(&self, name: &str, restarts: u64) {
            let condition = |actor: Option<ActorSnapshot>| {
                actor.is_some_and(|a| a.state == ActorState::Running && a.restarts >= restarts)
            };
            self.until(name, condition).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn dynamic_children_restart_until_stopped() {
        let harness = Harness::start().await;
        harness.add("a");
        harness.add("b");
        harness.until_running("a", 0).await;
        harness.until_running("b", 0).await;
        assert!(harness.system.registry.kill("a"));
        harness.until_running("a", 1).await;
        harness.children.stop("a");
        assert!(harness.read("a").is_none(), "a stopped child is unregistered");
        assert!(!harness.system.registry.kill("a"));
        assert_eq!(harness.read("links").unwrap().restarts, 0);
        harness.until_running("b", 0).await;
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn restarted_supervisor_starts_currently_desired_children() {
        let harness = Harness::start().await;
        harness.add("a");
        harness.add("b");
        harness.until_running("b", 0).await;
        assert!(harness.system.registry.kill("links"));
        harness.children.stop("a");
        harness.add("c");
        harness.until_running("links", 1).await;
        harness.until_running("b", 0).await;
        harness.until_running("c", 0).await;
        assert!(harness.read("a").is_none());
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn replaced_child_runs_once() {
        let harness = Harness::start().await;
        for _ in 0..10 {
            harness.add("a");
            harness.children.stop("a");
        }
        harness.add("a");
        harness.until_running("a", 0).await;
        assert_eq!(harness.read("a").unwrap().restarts, 0);
        assert!(harness.system.registry.kill("a"));
        harness.until_running("a", 1).await;
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn repeatedly_failing_child_fails_its_supervisor() {
        let harness = Harness::start().await;
        harness
            .children
            .start(worker::<PanicsOnMessage>(&harness.system, "fragile", "links", ()).1);
        let mut root = harness.root;
        let cause = root.ended().await;
        assert!(cause.contains("links"), "{cause}");
    }
}
