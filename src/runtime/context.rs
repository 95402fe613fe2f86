//! The actor system, and the context that a handler receives beside its message.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::FutureExt as _;
use tokio::task::JoinHandle;

use crate::{
    ActorMessage, Address, Outcome, Pacer, Reply, RequestContext, StepGuard, TaskScope,
    TraceRecorder, Traceable, stats::ActorRegistry,
};
use nomad_core::{model::trace::TraceContext, state_machine::Now};
use nomad_ports::{Clock, Entropy};

/// The resources that all actors of a node share.
#[derive(Clone)]
pub struct ActorSystem {
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub recorder: Arc<TraceRecorder>,
    /// The node's actors by name. ractor's own registry is unused: it is process-global, and one
    /// process may run several nodes.
    pub registry: Arc<ActorRegistry>,
    pub pacer: Arc<Pacer>,
}

impl ActorSystem {
    pub fn new(
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        recorder: Arc<TraceRecorder>,
    ) -> Self {
        let pacer = Pacer::new(Arc::clone(&clock));
        Self { clock, entropy, recorder, registry: Arc::default(), pacer }
    }

    /// Starts a trace for background work.
    pub fn new_context(&self) -> RequestContext {
        RequestContext { trace: self.recorder.new_trace(), deadline: None }
    }
}

/// The context of one handler call.
pub struct ActorContext<'a, M: ActorMessage> {
    /// The request that messages sent by the handler belong to.
    pub request: RequestContext,
    pub me: &'a Address<M>,
    pub system: &'a ActorSystem,
    pub tasks: &'a TaskScope,
    pub(crate) first_now: &'a OnceLock<Now>,
}

impl<M: ActorMessage> ActorContext<'_, M> {
    /// Returns the same context for another request.
    pub fn with_request(&self, request: RequestContext) -> ActorContext<'_, M> {
        ActorContext { request, ..*self }
    }

    /// Returns the time and a random number for a step. All steps of a handler call have one time, as in a simulation.
    pub(crate) fn now(&self) -> Now {
        let ActorSystem { clock, entropy, .. } = self.system;
        match self.first_now.get() {
            Some(first) => Now { entropy: entropy.next_u64(), ..*first },
            None => *self.first_now.get_or_init(|| clock.now(&**entropy)),
        }
    }

    /// Handles one part of a batch as a step of its own request. `from` names the batch's sender.
    pub fn handle_part<P: Traceable>(
        &self,
        (from, trace): (&Arc<str>, TraceContext),
        part: P,
        handle: impl FnOnce(&ActorContext<'_, M>, P) -> Outcome,
    ) {
        let (request, times) =
            (RequestContext { trace, deadline: None }, (self.system.clock.monotonic(), None));
        let mut step =
            StepGuard::begin(self.system, self.me.stats(), request, Arc::clone(from), times, &part);
        let span = step.enter(trace, part.kind());
        let request = RequestContext { trace: trace.child(step.span()), ..request };
        let outcome = handle(&self.with_request(request), part);
        drop(span);
        step.end(outcome);
    }

    /// Sends a message as part of the current request. Returns `false` if the actor is down.
    pub fn tell<N: ActorMessage>(&self, to: &Address<N>, message: N) -> bool {
        to.tell(self.me.name(), self.request, message)
    }

    /// Responds to an ask with the result of `response`, which must end by a deadline.
    pub fn reply_later<T: Send + 'static>(
        &self,
        reply: Reply<T>,
        response: impl Future<Output = T> + Send + 'static,
    ) {
        self.tasks.spawn_to_completion(response.map(|response| reply.send(response)));
    }

    /// Sends the result of `work` to this actor, as part of `request`.
    pub fn pipe_to_self(
        &self,
        request: RequestContext,
        work: impl Future<Output = M> + Send + 'static,
    ) -> JoinHandle<()> {
        let me = self.me.clone();
        self.tasks.spawn(work.map(move |message| {
            me.tell(me.name(), request, message);
        }))
    }

    /// Sends a message to this actor after a delay, as part of the current request.
    pub fn tell_self_after(&self, delay: Duration, message: M) {
        self.pipe_to_self(self.request, tokio::time::sleep(delay).map(|()| message));
    }

    /// Sends a message to this actor after a delay, as the start of a new trace.
    pub fn tick_after(&self, delay: Duration, message: M) -> JoinHandle<()> {
        self.pipe_to_self(self.system.new_context(), tokio::time::sleep(delay).map(|()| message))
    }
}
