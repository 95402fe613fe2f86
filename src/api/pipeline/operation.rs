//! One operation of a pipeline, which is a request of its own.

use std::{sync::Arc, time::Duration};

use crate::{
    access::lease::Lease,
    backend::{Backend, Call},
    batch::{self, BatchItem, OperationResult},
    error::ApiError,
    request_id,
};
use nomad_core::{
    group::{ModeError, StorageMode},
    model::{
        object::ObjectId,
        trace::{IdempotencyKey, TraceContext, TraceId},
    },
};
use nomad_service::Frontend;

/// The name of an operation in traces and metrics.
const KIND: &str = "PipelineOperation";

pub struct Operation {
    item: BatchItem,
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
    pub fn new(item: BatchItem, mode: &str, key: Option<Key>) -> Result<Self, ApiError> {
        let mode = (!mode.is_empty()).then(|| mode.parse()).transpose();
        let mode = mode.map_err(|error: ModeError| ApiError::invalid("mode", error.to_string()))?;
        Ok(Self { item, mode, key: key.map(Box::new) })
    }

    pub(super) fn id(&self) -> &ObjectId {
        &self.item.0
    }

    /// Checks the stream's credential, counts the operation towards its rate, and runs it.
    pub(super) fn start(
        self,
        backend: &Arc<Backend>,
        frontend: Frontend,
        lease: Option<&Lease>,
        default_mode: Option<StorageMode>,
    ) -> impl Future<Output = OperationResult> + use<> {
        let Self { item, mode, key } = self;
        let mut call = Call::begin(backend, frontend, KIND, key.as_ref().map(|it| it.trace), None);
        call.set_object(&item.0);
        if let Some((age, previous)) = key.and_then(|key| key.resend) {
            call.set_resend(age, previous);
        }
        let admitted = lease.map(Lease::admit).transpose().map(|caller| call.set_caller(caller));
        async move {
            let result = match admitted {
                Ok(()) => batch::run_one(&mut call, item, mode.or(default_mode)).await,
                Err(error) => batch::failed(error, call.durability()),
            };
            call.finish(match frontend {
                Frontend::Grpc => result.error.as_ref().map_or(0, |it| it.code.grpc() as u16),
                _ => result.status.as_u16(),
            });
            result
        }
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
