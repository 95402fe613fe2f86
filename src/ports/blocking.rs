//! Port for blocking work, such as disk IO and long computations.

use std::{cell::RefCell, rc::Rc, time::Duration};

use tokio::task::JoinHandle;

/// Returns how long the next piece of simulated blocking work takes.
pub type SimulatedDuration = Rc<dyn Fn() -> Duration>;

thread_local! {
    static SIMULATED: RefCell<Option<SimulatedDuration>> = const { RefCell::new(None) };
}

/// Makes this thread run its blocking work as ordinary tasks, after a delay, so that no other thread
/// decides the order of events. `None` restores the thread pool.
pub fn simulate(duration: Option<SimulatedDuration>) {
    SIMULATED.set(duration);
}

/// Runs `work` to completion on the blocking thread pool, unless this thread [simulates](simulate) it.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    // Boxed, so that the tasks are compiled once for each result type.
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    match SIMULATED.with_borrow(|duration| duration.as_ref().map(|duration| duration())) {
        None => tokio::task::spawn_blocking(work),
        Some(duration) => tokio::spawn(after(duration, work)),
    }
}

async fn after<T>(duration: Duration, work: Box<dyn FnOnce() -> T + Send>) -> T {
    tokio::time::sleep(duration).await;
    work()
}
