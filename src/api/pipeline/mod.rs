//! A pipeline: a stream of operations whose results return as they complete. Shared by gRPC and the WebSocket.
//!
//! Invariants:
//! - Each operation runs as a batch of one, with its own deadline, trace and idempotency key.
//! - Operations on one object run in the order of the stream. Queries wait for none.
//! - Every operation that was read gets its result before the stream ends with an error of the node.
//! - A message holds its admission permit until its last result is passed to the connection.

mod operation;

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    future::ready,
    mem,
    pin::pin,
    sync::Arc,
};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, FuturesUnordered},
};
use tokio::{sync::mpsc, time::sleep};

pub use self::operation::{Key, Operation, Output, Work};
use crate::{
    access::{Caller, lease::Lease},
    backend::{Backend, Call},
    batch,
    error::{ApiError, ErrorCode},
    server::{admission::Permit, session::SessionContext},
};
use nomad_core::{group::StorageMode, model::object::ObjectId};
use nomad_service::{BATCH_MAX, DurabilityScope, Frontend};

/// Maximum number of operations that run at once.
const RUNNING_MAX: usize = 256;
/// Maximum size of a response with several results. While more than this is unsent, no operation starts.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// While more than this is unsent, the reads that were already running lose their values and fail.
const UNSENT_BYTES_MAX: usize = 16 << 20;
/// The estimated size of a result or a hit without its value and texts.
const RESULT_BYTES: usize = 256;

/// A message of the client.
pub struct RequestMessage {
    /// At most [`BATCH_MAX`].
    pub operations: Vec<(Tag, Result<Operation, ApiError>)>,
    /// Unless it is empty, it replaces the stream's credential.
    pub token: String,
    pub size_bytes: usize,
}

/// What an operation's result repeats.
pub struct Tag {
    pub number: u64,
    /// The fields of the operation that were ignored.
    pub warnings: Vec<String>,
}

/// The results of one response.
pub type Results = Vec<(Tag, Output)>;

type Requests<'a> = BoxStream<'a, Result<RequestMessage, ApiError>>;
type Responses = mpsc::Sender<Result<Results, ApiError>>;

/// An operation's tag, and the permit of its message unless that was refused.
type Origin = (Tag, Option<Arc<Permit>>);

pub struct Pipeline {
    backend: Arc<Backend>,
    frontend: Frontend,
    context: SessionContext,
    /// `None` if the client has no credential, and so has full access.
    lease: Option<Arc<Lease>>,
    /// The mode of the operations that name none.
    mode: Option<StorageMode>,
    /// For each object with a ready or running operation, those that follow it.
    blocked: HashMap<ObjectId, VecDeque<(Origin, Operation)>>,
    ready: VecDeque<(Origin, Operation)>,
    running: FuturesUnordered<BoxFuture<'static, (Origin, Option<ObjectId>, Output)>>,
    /// The results that are not sent yet, with their sizes.
    unsent: VecDeque<(Origin, Output, usize)>,
    unsent_bytes: usize,
    /// The number of operations in all of the above.
    pending: usize,
}

impl Pipeline {
    /// # Errors
    /// The caller has too many pipelines.
    pub fn new(
        call: &Call,
        frontend: Frontend,
        context: SessionContext,
        mode: Option<StorageMode>,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            backend: Arc::clone(call.backend()),
            frontend,
            context,
            mode,
            lease: call.caller().map(Caller::open_pipeline_lease).transpose()?.flatten(),
            blocked: HashMap::new(),
            ready: VecDeque::new(),
            running: FuturesUnordered::new(),
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            pending: 0,
        })
    }

    /// Returns the future that executes the requests, and their results. An error is the last item.
    pub fn start(
        self,
        requests: Requests<'_>,
    ) -> (BoxFuture<'_, ()>, impl Stream<Item = Result<Results, ApiError>> + Unpin + use<>) {
        let (sender, mut receiver) = mpsc::channel(1);
        (self.run(requests, sender).boxed(), stream::poll_fn(move |cx| receiver.poll_recv(cx)))
    }

    async fn run(mut self, mut requests: Requests<'_>, responses: Responses) {
        let mut interrupted = pin!(interruption(self.context.clone(), self.lease.clone()).fuse());
        let idle_timeout = self.backend.config.limits.idle_timeout;
        // Set once no more requests are read.
        let mut end: Option<Result<(), ApiError>> = None;
        while end.is_none() || self.pending > 0 {
            tokio::select! {
                biased;
                Some((origin, id, result)) = self.running.next() => {
                    id.into_iter().for_each(|id| self.unblock(id));
                    self.on_result(origin, result);
                }
                // One at a time, so that reads of large values stop at the limit.
                () = ready(()), if self.can_start() => self.start_next(),
                Ok(slot) = responses.reserve(), if !self.unsent.is_empty() => slot.send(Ok(self.take_response())),
                error = &mut interrupted => {
                    self.refuse_queued(&error);
                    end = Some(Err(error));
                }
                () = responses.closed() => return,
                request = requests.next(), if end.is_none() && self.pending < BATCH_MAX => {
                    end = match request {
                        Some(Ok(request)) => self.on_request(request).await.err().map(Err),
                        Some(Err(error)) => Some(Err(error)),
                        None => Some(Ok(())),
                    };
                }
                () = async { sleep(idle_timeout).await }, if self.pending == 0 => {
                    let detail = format!(
                        "the stream has had no request for {idle_timeout:?} (limits.idleTimeout); open it again"
                    );
                    end = Some(Err(ApiError::new(ErrorCode::RequestTimeout, detail)));
                }
            }
        }
        if let Some(Err(error)) = end {
            let _ = responses.send(Err(error)).await;
        }
    }

    /// Queues the operations of a message.
    ///
    /// # Errors
    /// The message has a token that is refused; none of its operations runs.
    async fn on_request(&mut self, request: RequestMessage) -> Result<(), ApiError> {
        self.context.on_message();
        if let Some(lease) = self.lease.clone().filter(|_| !request.token.is_empty()) {
            Box::pin(lease.renew(&request.token, false)).await?;
        }
        let charge = |permit: Permit| permit.grow(request.size_bytes as u64).map(|()| permit);
        let permit = self.context.admit().and_then(charge).map(Arc::new);
        self.pending += request.operations.len();
        for (tag, operation) in request.operations {
            let origin = (tag, permit.as_ref().ok().cloned());
            match permit.as_ref().map_err(Clone::clone).and(operation) {
                Ok(operation) => self.enqueue(origin, operation),
                Err(error) => self.refuse(origin, error),
            }
        }
        Ok(())
    }

    fn enqueue(&mut self, origin: Origin, operation: Operation) {
        let Some(id) = operation.id() else { return self.ready.push_back((origin, operation)) };
        match self.blocked.entry(id.clone()) {
            Entry::Occupied(mut blocked) => blocked.get_mut().push_back((origin, operation)),
            Entry::Vacant(vacant) => {
                vacant.insert(VecDeque::new());
                self.ready.push_back((origin, operation));
            }
        }
    }

    fn can_start(&self) -> bool {
        !self.ready.is_empty()
            && self.running.len() < RUNNING_MAX
            && self.unsent_bytes < RESPONSE_BYTES_MAX
    }

    fn start_next(&mut self) {
        let Some((origin, operation)) = self.ready.pop_front() else { return };
        let id = operation.id().cloned();
        let result =
            operation.start(&self.backend, self.frontend, self.lease.as_deref(), self.mode);
        self.running.push(result.map(move |result| (origin, id, result)).boxed());
    }

    /// Lets the next operation on an object start.
    fn unblock(&mut self, id: ObjectId) {
        let Entry::Occupied(mut blocked) = self.blocked.entry(id) else { return };
        match blocked.get_mut().pop_front() {
            Some(next) => self.ready.push_back(next),
            None => drop(blocked.remove()),
        }
    }

    fn on_result(&mut self, origin: Origin, result: Output) {
        let is_read = result.0.object.is_some() || result.1.is_some();
        if !is_read || self.unsent_bytes <= UNSENT_BYTES_MAX {
            return self.push_result(origin, result);
        }
        let detail = format!(
            "the stream has more than {UNSENT_BYTES_MAX} bytes of unsent results; read fewer large values at once"
        );
        self.refuse(origin, ApiError::new(ErrorCode::ResourceExhausted, detail));
    }

    /// Fails the operations that have not started.
    fn refuse_queued(&mut self, error: &ApiError) {
        let blocked = mem::take(&mut self.blocked).into_values().flatten();
        for (origin, _) in mem::take(&mut self.ready).into_iter().chain(blocked) {
            self.refuse(origin, error.clone());
        }
    }

    fn refuse(&mut self, origin: Origin, error: ApiError) {
        let durability = self.backend.service.durability(DurabilityScope::Local);
        self.push_result(origin, (batch::failed(error, durability), None));
    }

    fn push_result(&mut self, origin: Origin, result: Output) {
        let hits = result.1.iter().flat_map(|page| &page.items);
        let hits = hits.map(|it| {
            RESULT_BYTES + it.object.id.as_str().len() + it.value.as_ref().map_or(0, |it| it.len())
        });
        let size_bytes = RESULT_BYTES
            + hits.sum::<usize>()
            + result.0.object.as_ref().map_or(0, |it| it.id.as_str().len() + it.value.len())
            + result.0.error.as_ref().map_or(0, |it| it.detail.len());
        if let (_, Some(permit)) = &origin {
            permit.hold(size_bytes as u64);
        }
        self.unsent_bytes += size_bytes;
        self.unsent.push_back((origin, result, size_bytes));
    }

    fn take_response(&mut self) -> Results {
        let (mut results, mut total_bytes) = (Vec::with_capacity(self.unsent.len()), 0);
        while let Some(((tag, permit), result, size_bytes)) =
            self.unsent.pop_front_if(|(.., size_bytes)| {
                total_bytes == 0 || total_bytes + *size_bytes <= RESPONSE_BYTES_MAX
            })
        {
            permit.inspect(|permit| permit.release(size_bytes as u64));
            total_bytes += size_bytes;
            results.push((tag, result));
        }
        self.unsent_bytes -= total_bytes;
        self.pending -= results.len();
        results
    }
}

/// Completes when the credential is no longer valid, or the node closes its connections.
async fn interruption(context: SessionContext, lease: Option<Arc<Lease>>) -> ApiError {
    tokio::select! {
        biased;
        error = Lease::ended(lease.as_deref()) => error,
        () = context.closing() => {
            let detail = "the node is closing its connections; open the stream at another node";
            ApiError::new(ErrorCode::Unavailable, detail)
        }
    }
}
