//! The runtime of a run: one thread, a paused clock and a seeded scheduler.

use std::{
    cell::{Cell, RefCell},
    fmt, panic,
    rc::Rc,
    sync::Once,
};

use rustc_hash::FxHashMap;
use tokio::{runtime::Builder, task, time::Instant};
use tracing_subscriber::{
    EnvFilter,
    fmt::{format::Writer, time::FormatTime},
};

use crate::{
    Random, World,
    network::{Conditions, HostId},
};
use nomad_ports::{blocking, paging};

/// Time that an fsync, or any other blocking work, takes.
const BLOCKING_MS: std::ops::Range<u64> = 1..5;

thread_local! {
    static PANICS: Cell<u64> = const { Cell::new(0) };
    /// The host of the running task, and of each task. Tasks inherit it. Only for the log.
    static HOST: Cell<Option<HostId>> = const { Cell::new(None) };
    static HOSTS: RefCell<FxHashMap<task::Id, HostId>> = RefCell::default();
}

/// Runs `main` in a new world. With `NOMAD_TRACE`, which is `1` or a log filter, it prints the nodes'
/// logs.
///
/// # Panics
/// If any task has panicked, even one that a supervisor has restarted.
pub fn run<T>(seed: u64, conditions: Conditions, main: impl AsyncFnOnce(World) -> T) -> T {
    count_panics();
    let filter = std::env::var("NOMAD_TRACE").ok();
    let mut builder = Builder::new_current_thread();
    configure(builder.enable_time().start_paused(true), seed, filter.is_some());
    let (runtime, random) = (builder.build().unwrap(), Random::new(seed));
    // An earlier run on this thread may have shortened them.
    paging::simulate(None);
    let disks = random.fork();
    blocking::simulate(Some(Rc::new(move || disks.millis(BLOCKING_MS))));
    let result = runtime.block_on(async {
        let world = World::new(random, conditions);
        let _log = filter.map(|filter| {
            let filter = EnvFilter::new(if filter == "1" { "nomad=info" } else { &filter });
            let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false);
            let log = log.with_timer(Prefix(world.network.started())).with_test_writer();
            tracing::subscriber::set_default(log.finish())
        });
        main(world).await
    });
    drop(runtime);
    blocking::simulate(None);
    assert_eq!(PANICS.take(), 0, "a task has panicked");
    result
}

/// In debug builds, `.cargo/seeded-tokio` enables this part of tokio.
#[cfg(any(debug_assertions, tokio_unstable))]
fn configure(builder: &mut Builder, seed: u64, is_logged: bool) {
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    if is_logged {
        builder.on_task_spawn(|task| {
            HOSTS.with_borrow_mut(|hosts| hosts.extend(HOST.get().map(|host| (task.id(), host))));
        });
        builder.on_task_terminate(|task| _ = HOSTS.with_borrow_mut(|it| it.remove(&task.id())));
        builder.on_before_task_poll(|task| {
            HOST.set(HOSTS.with_borrow(|it| it.get(&task.id()).copied()))
        });
        builder.on_after_task_poll(|_| HOST.set(None));
    }
}

#[cfg(not(any(debug_assertions, tokio_unstable)))]
fn configure(_: &mut Builder, _: u64, _: bool) {
    HOSTS.take();
    panic!("an optimized build of the simulation needs RUSTFLAGS=\"--cfg tokio_unstable\"");
}

/// Spawns a task whose log lines name a host.
pub(crate) fn spawn_on<T: Send + 'static>(
    host: HostId,
    work: impl Future<Output = T> + Send + 'static,
) -> task::JoinHandle<T> {
    let caller = HOST.replace(Some(host));
    let task = tokio::spawn(work);
    HOST.set(caller);
    task
}

fn count_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANICS.set(PANICS.get() + 1);
            print(info);
        }));
    });
    PANICS.set(0);
}

/// Begins a log line with the virtual time and the host.
struct Prefix(Instant);

impl FormatTime for Prefix {
    fn format_time(&self, out: &mut Writer<'_>) -> fmt::Result {
        let host = HOST.get().map_or_else(String::new, |host| host.to_string());
        write!(out, "{:8.3} {host:>4}", self.0.elapsed().as_secs_f64())
    }
}
