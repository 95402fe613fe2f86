//! A node of `nomad dev`. In the demo it has a runtime of its own, which a kill shuts down.

use std::{
    thread::{self, JoinHandle},
    time::Duration,
};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};
use tokio_util::context::TokioContext;

use crate::{error::CliError, runtime};
use nomad_node::{Node, StartError, StartOptions};

/// How long a kill waits for the node's threads.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A running node.
pub(super) struct DevNode {
    pub node: Node,
    runtime: NodeRuntime,
}

/// A node's own runtime, if it has one.
struct NodeRuntime(Option<RuntimeThread>);

/// A runtime with one thread, which polls no task once its shutdown has begun. The worker of a
/// multi-threaded runtime goes on for a moment, and could answer a request with 503.
struct RuntimeThread {
    handle: Handle,
    /// Dropping it shuts the runtime down.
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl RuntimeThread {
    fn spawn() -> Result<Self, CliError> {
        let own = runtime(Builder::new_current_thread())?;
        let handle = own.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().spawn(move || {
            let _ = own.block_on(stopped);
            own.shutdown_timeout(KILL_TIMEOUT);
        });
        Ok(Self { handle, stop, thread: thread.map_err(CliError::setup("start a node's thread"))? })
    }
}

impl NodeRuntime {
    /// Makes `future` spawn its tasks and open its sockets on this runtime.
    fn enter<F: Future>(&self, future: F) -> TokioContext<F> {
        let handle = self.0.as_ref().map_or_else(Handle::current, |own| own.handle.clone());
        TokioContext::new(future, handle)
    }
}

impl DevNode {
    /// Starts a node, on a free port wherever the preferred one is in use.
    pub(super) async fn start(
        index: usize,
        mut options: StartOptions,
        is_killable: bool,
    ) -> Result<Self, CliError> {
        let runtime = NodeRuntime(is_killable.then(RuntimeThread::spawn).transpose()?);
        loop {
            let error = match runtime.enter(Node::start(options.clone())).await {
                Ok(node) => return Ok(Self { node, runtime }),
                Err(error) => error,
            };
            let ports = &mut options.config.node.ports;
            let is_taken = |port: u16| match &error {
                StartError::Bind { address, .. } => port != 0 && address.port() == port,
                _ => false,
            };
            let preferred = [&mut ports.rest, &mut ports.storage, &mut ports.peer];
            match preferred.into_iter().find(|port| is_taken(**port)) {
                Some(port) => *port = 0,
                None => return Err(CliError::DevNodeStart { index, reason: error.to_string() }),
            }
        }
    }

    /// Runs a call of the node so that whatever it spawns ends with a kill.
    pub(super) fn enter<F: Future>(&self, call: F) -> TokioContext<F> {
        self.runtime.enter(call)
    }

    /// Stops the node gracefully.
    pub(super) async fn stop(self) {
        self.runtime.enter(self.node.stop()).await;
    }

    /// Drops all tasks of the node at once. Its sockets close without a last message, and what it
    /// has only in memory is lost. Writes that are already queued for the disk still complete.
    pub(super) async fn kill(mut self) {
        if let Some(RuntimeThread { stop, thread, .. }) = self.runtime.0.take() {
            drop(stop);
            // Fails only if the process is exiting.
            let _ = tokio::task::spawn_blocking(|| thread.join()).await;
        }
        // Nothing runs any more: this releases the files and locks, as the end of a process would.
        self.node.stop().await;
    }
}
