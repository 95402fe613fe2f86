//! One operation of a pipeline, which is a request of its own.

use std::{sync::Arc, time::Duration};

use http::StatusCode;

use crate::{
    access::lease::Lease,
    backend::{Backend, Call},
    batch::{self, Item, OperationResult},
    error::ApiError,
    request_id,
    spatial::{self, SpatialHits, SpatialParams},
};
use nomad_core::{
    group::{ModeError, RetrievalMode, StorageMode},
    model::{
        object::ObjectId,
        trace::{IdempotencyKey, TraceContext, TraceId},
    },
};
use nomad_service::Frontend;

/// The name of an operation in traces and metrics.
const KIND: &str = "PipelineOperation";

/// What an operation does.
pub enum Work {
    Item(Item),
    Query(Box<SpatialParams>),
}

/// The result of an operation, and the page of a query.
pub type Output = (OperationResult, Option<Box<SpatialHits>>);

pub struct Operation {
    work: Work,
    mode: Option<StorageMode>,
    key: Option<Box<Key>>,
}

/// An idempotency key, and what goes with it.
pub struct Key {
    trace: TraceContext,
    resend: Option<(Duration, Option<TraceId>)>,
}

impl Operation {
    /// An empty `mode` stands for the stream's.
    pub fn new(work: Work, mode: &str, key: Option<Key>) -> Result<Self, ApiError> {
        let mode = (!mode.is_empty()).then(|| mode.parse()).transpose();
        let mode = mode.map_err(|error: ModeError| ApiError::invalid("mode", error.to_string()))?;
        Ok(Self { work, mode, key: key.map(Box::new) })
    }

    /// Returns its object; `None` for a query.
    pub(super) fn id(&self) -> Option<&ObjectId> {
        if let Work::Item((id, _)) = &self.work { Some(id) } else { None }
    }

    /// Checks the stream's credential, counts the operation towards its rate, and runs it.
    pub(super) fn start(
        self,
        backend: &Arc<Backend>,
        frontend: Frontend,
        lease: Option<&Lease>,
        default_mode: Option<StorageMode>,
    ) -> impl Future<Output = Output> + use<> {
        let Self { work, mode, key } = self;
        let mut call = Call::begin(backend, frontend, KIND, key.as_ref().map(|it| it.trace), None);
        if let Work::Item((id, _)) = &work {
            call.set_object(id);
        }
        if let Some((age, previous)) = key.and_then(|key| key.resend) {
            call.set_resend(age, previous);
        }
        let admitted = lease.map(Lease::admit).transpose().map(|caller| call.set_caller(caller));
        async move {
            let mode = mode.or(default_mode);
            let (result, page) = match admitted.map(|()| work) {
                Ok(Work::Item(item)) => (batch::run_one(&mut call, item, mode).await, None),
                Ok(Work::Query(params)) => Box::pin(query(&mut call, *params, mode)).await,
                Err(error) => (batch::failed(error, call.durability()), None),
            };
            call.finish(match frontend {
                Frontend::Grpc => result.error.as_ref().map_or(0, |it| it.code.grpc() as u16),
                _ => result.status.as_u16(),
            });
            (result, page)
        }
    }
}

async fn query(call: &mut Call, params: SpatialParams, mode: Option<StorageMode>) -> Output {
    let mode = mode.map(|mode| match mode {
        StorageMode::Fast => RetrievalMode::Fast,
        StorageMode::Safe => RetrievalMode::Safe,
    });
    let found = spatial::find(call, params, mode).await;
    call.record_denial(found.as_ref().err());
    match found {
        Ok(page) => (batch::bare(StatusCode::OK, call.durability()), Some(Box::new(page))),
        Err(error) => (batch::failed(error, call.durability()), None),
    }
}

impl Key {
    /// Parses the fields `requestId` and `resend`. `with_content` makes the key from the request id and
    /// the operation.
    pub fn parse(
        request_id: &str,
        resend: &str,
        with_content: impl FnOnce(TraceId) -> IdempotencyKey,
    ) -> Result<Option<Self>, ApiError> {
        if request_id.is_empty() && resend.is_empty() {
            return Ok(None);
        }
        let mut trace = TraceContext::parse_request_id(request_id)
            .ok_or_else(|| request_id::key_error("requestId", request_id.as_bytes()))?;
        trace.idempotency_key = Some(with_content(trace.trace));
        let parsed = request_id::parse_resend(resend);
        if parsed.is_none() && !resend.is_empty() {
            return Err(request_id::resend_error("resend", resend.as_bytes()));
        }
        Ok(Some(Self { trace, resend: parsed }))
    }
}
