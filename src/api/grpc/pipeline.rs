//! `GroupStorageService.pipeline`: a stream of operations whose results return as they complete.
//!
//! Invariants:
//! - Each operation runs as a batch of one, with its own deadline, trace and idempotency key.
//! - Operations on one object run in the order of the stream.
//! - Every operation that was read gets its result before the stream ends with a status of the node.
//! - A message holds its admission permit until its last result is passed to the connection.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    future::ready,
    mem,
    pin::pin,
    sync::Arc,
};

use futures::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, FuturesUnordered},
};
use prost::Message as _;
use tokio::{sync::mpsc, time::sleep};
use tonic::{Request, Streaming};

use super::{
    batch::to_proto,
    call::{GrpcCall, GrpcResult, MessageStream},
    pipeline_operation::Operation,
    status,
};
use crate::{
    access::lease::Lease,
    backend::Backend,
    batch,
    error::{ApiError, ErrorCode},
    server::{admission::Permit, session::SessionContext},
};
use nomad_core::{group::StorageMode, model::object::ObjectId};
use nomad_proto::groupstorage::{BatchResult, PipelineRequest, PipelineResponse, PipelineResult};
use nomad_service::{BATCH_MAX, DurabilityScope};

/// Maximum number of operations that run at once.
const RUNNING_MAX: usize = 256;
/// Maximum size of a response with several results. While more than this is unsent, no operation starts.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// While more than this is unsent, the reads that were already running lose their values and fail.
const UNSENT_BYTES_MAX: usize = 16 << 20;

type Responses = mpsc::Sender<Result<PipelineResponse, ApiError>>;

/// An operation's tag, and the permit of its message unless that was refused.
type Origin = (u64, Option<Arc<Permit>>);

struct Pipeline {
    backend: Arc<Backend>,
    context: SessionContext,
    /// `None` if the client has no credential, and so has full access.
    lease: Option<Arc<Lease>>,
    /// The mode of the operations that name none.
    mode: Option<StorageMode>,
    /// For each object with a ready or running operation, those that follow it.
    blocked: HashMap<ObjectId, VecDeque<(Origin, Operation)>>,
    ready: VecDeque<(Origin, Operation)>,
    running: FuturesUnordered<BoxFuture<'static, (Origin, ObjectId, BatchResult)>>,
    /// The results that are not sent yet, with their sizes.
    unsent: VecDeque<(Origin, BatchResult, usize)>,
    unsent_bytes: usize,
    /// The number of operations in all of the above.
    pending: usize,
}

pub(super) fn open(
    request: Request<Streaming<PipelineRequest>>,
) -> GrpcResult<MessageStream<PipelineResponse>> {
    let context = request.extensions().get().cloned();
    let (ctx, requests) = GrpcCall::take(request)?;
    let responses = Pipeline::new(&ctx, context).map(|pipeline| {
        let (sender, mut receiver) = mpsc::channel(1);
        // A future of its own, because the response body is not polled while the client is not reading.
        pipeline.context.clone().spawn(pipeline.run(requests, sender));
        stream::poll_fn(move |cx| receiver.poll_recv(cx))
    });
    ctx.stream(responses)
}

impl Pipeline {
    fn new(ctx: &GrpcCall, context: Option<SessionContext>) -> Result<Self, ApiError> {
        Ok(Self {
            backend: Arc::clone(ctx.call.backend()),
            context: SessionContext::require(context)?,
            mode: ctx.mode()?,
            lease: ctx.call.caller().map(|caller| caller.open_lease(|| {})).transpose()?.flatten(),
            blocked: HashMap::new(),
            ready: VecDeque::new(),
            running: FuturesUnordered::new(),
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            pending: 0,
        })
    }

    async fn run(mut self, mut requests: Streaming<PipelineRequest>, responses: Responses) {
        let mut interrupted = pin!(interruption(self.context.clone(), self.lease.clone()).fuse());
        let idle_timeout = self.backend.config.limits.idle_timeout;
        // Set once no more requests are read.
        let mut end: Option<Result<(), ApiError>> = None;
        while end.is_none() || self.pending > 0 {
            tokio::select! {
                biased;
                Some((origin, id, result)) = self.running.next() => {
                    self.unblock(id);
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
                        Some(Err(error)) => Some(Err(status::decode_error(&error))),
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
    /// The message has too many operations, or a token that is refused; none of them runs.
    async fn on_request(&mut self, request: PipelineRequest) -> Result<(), ApiError> {
        self.context.on_message();
        batch::check_count(request.operations.len().max(1))?;
        if let Some(lease) = self.lease.clone().filter(|_| !request.token.is_empty()) {
            Box::pin(lease.renew(&request.token, false)).await?;
        }
        let charge = |permit: Permit| permit.grow(request.encoded_len() as u64).map(|()| permit);
        let permit = self.context.admit().and_then(charge).map(Arc::new);
        self.pending += request.operations.len();
        for operation in request.operations {
            let origin = (operation.tag, permit.as_ref().ok().cloned());
            let admitted = permit.as_ref().map_err(Clone::clone);
            match admitted.and_then(|_| Operation::decode(operation, self.mode)) {
                Ok(operation) => self.enqueue(origin, operation),
                Err(error) => self.refuse(origin, error),
            }
        }
        Ok(())
    }

    fn enqueue(&mut self, origin: Origin, operation: Operation) {
        match self.blocked.entry(operation.id().clone()) {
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
        let id = operation.id().clone();
        let result = operation.start(&self.backend, self.lease.as_deref());
        self.running.push(result.map(move |result| (origin, id, to_proto(result))).boxed());
    }

    /// Lets the next operation on an object start.
    fn unblock(&mut self, id: ObjectId) {
        let Entry::Occupied(mut blocked) = self.blocked.entry(id) else { return };
        match blocked.get_mut().pop_front() {
            Some(next) => self.ready.push_back(next),
            None => drop(blocked.remove()),
        }
    }

    fn on_result(&mut self, origin: Origin, result: BatchResult) {
        if result.object.is_none() || self.unsent_bytes <= UNSENT_BYTES_MAX {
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
        self.push_result(origin, to_proto(batch::failed(error, durability)));
    }

    fn push_result(&mut self, origin: Origin, result: BatchResult) {
        let size_bytes = result.encoded_len();
        if let (_, Some(permit)) = &origin {
            permit.hold(size_bytes as u64);
        }
        self.unsent_bytes += size_bytes;
        self.unsent.push_back((origin, result, size_bytes));
    }

    fn take_response(&mut self) -> PipelineResponse {
        let (mut results, mut total_bytes) = (Vec::with_capacity(self.unsent.len()), 0);
        while let Some(((tag, permit), result, size_bytes)) =
            self.unsent.pop_front_if(|(.., size_bytes)| {
                total_bytes == 0 || total_bytes + *size_bytes <= RESPONSE_BYTES_MAX
            })
        {
            permit.inspect(|permit| permit.release(size_bytes as u64));
            total_bytes += size_bytes;
            results.push(PipelineResult { tag, result: Some(result) });
        }
        self.unsent_bytes -= total_bytes;
        self.pending -= results.len();
        PipelineResponse { results }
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
