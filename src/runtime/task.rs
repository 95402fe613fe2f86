//! Supervised tasks. A handler never waits; it spawns a task in its actor's scope. A task that panics
//! fails its actor, which the supervisor then restarts.

use std::{any::Any, panic::AssertUnwindSafe};

use futures::{
    FutureExt as _,
    future::{BoxFuture, RemoteHandle},
};
use ractor::ActorCell;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Spawns the tasks of one generation of a worker. Cheap to clone.
#[derive(Clone)]
pub struct TaskScope {
    pub(crate) actor: ActorCell,
    ended: CancellationToken,
}

impl TaskScope {
    /// Returns a scope, and a guard that ends it when dropped.
    pub(crate) fn new(actor: ActorCell) -> (Self, DropGuard) {
        let ended = CancellationToken::new();
        (Self { actor, ended: ended.clone() }, ended.drop_guard())
    }

    /// Spawns a task that is cancelled when the generation ends: a timer, a watch or a loop.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let ended = self.ended.clone().cancelled_owned();
        self.spawn_to_completion(async move {
            tokio::select! {
                biased;
                () = ended => {}
                () = work => {}
            }
        })
    }

    /// Spawns a task that finishes even if the generation ends first: an operation whose effects
    /// must not be left half done. It must end by a deadline or a stop signal of its own.
    pub fn spawn_to_completion(
        &self,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.spawn_boxed(Box::pin(work))
    }

    /// Not generic, so that tokio's task is compiled once, and not for each caller.
    fn spawn_boxed(&self, work: BoxFuture<'static, ()>) -> JoinHandle<()> {
        let actor = self.actor.clone();
        tokio::spawn(AssertUnwindSafe(work).catch_unwind().map(move |ended| {
            if let Err(panic) = ended {
                fail(&actor, &*panic);
            }
        }))
    }

    /// Runs blocking work to completion on the blocking thread pool.
    pub fn spawn_blocking(&self, work: impl FnOnce() + Send + 'static) {
        let actor = self.actor.clone();
        nomad_ports::spawn_blocking(move || {
            if let Err(panic) = std::panic::catch_unwind(AssertUnwindSafe(work)) {
                fail(&actor, &*panic);
            }
        });
    }
}

/// Spawns a part of the caller's own work, so that another core can run it. The result is part of the caller in every other way:
/// dropping it cancels the work, and awaiting it resumes the work's panic.
pub fn spawn_part<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> RemoteHandle<T> {
    let (task, result) = work.remote_handle();
    tokio::spawn(task);
    result
}

/// Stops the actor with the panic's message. Its supervisor treats that as a failure.
fn fail(actor: &ActorCell, panic: &(dyn Any + Send)) {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
    actor.stop(Some(format!("its task panicked: {}", message.unwrap_or("no message"))));
}
