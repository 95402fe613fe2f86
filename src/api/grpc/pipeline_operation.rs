//! One operation of a pipeline, which is a request of its own.

use std::{sync::Arc, time::Duration};

use prost::Message as _;
use tonic::Code;

use super::{batch::decode_operation, call};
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
        trace::{TraceContext, TraceId},
    },
};
use nomad_proto::groupstorage::PipelineOperation;
use nomad_service::Frontend;

/// The name of an operation in traces and metrics.
const KIND: &str = "PipelineOperation";

pub(super) struct Operation {
    item: BatchItem,
    mode: Option<StorageMode>,
    key: Option<Box<Key>>,
}

/// An idempotency key, and what goes with it.
struct Key {
    trace: TraceContext,
    resend: Option<(Duration, Option<TraceId>)>,
    /// The encoded operation, for its fingerprint.
    bytes: Vec<u8>,
}

impl Operation {
    pub(super) fn decode(
        message: PipelineOperation,
        default_mode: Option<StorageMode>,
    ) -> Result<Self, ApiError> {
        let key = Key::decode(&message)?;
        let mode = (!message.mode.is_empty()).then(|| message.mode.parse()).transpose();
        let mode = mode.map_err(|error: ModeError| ApiError::invalid("mode", error.to_string()))?;
        let operation = message.operation.and_then(|it| it.operation).ok_or_else(|| {
            ApiError::invalid(
                "operation",
                "the operation is empty; set put, get, delete or another",
            )
        })?;
        Ok(Self { item: decode_operation(operation)?, mode: mode.or(default_mode), key })
    }

    pub(super) fn id(&self) -> &ObjectId {
        &self.item.0
    }

    /// Checks the stream's credential, counts the operation towards its rate, and runs it.
    pub(super) fn start(
        self,
        backend: &Arc<Backend>,
        lease: Option<&Lease>,
    ) -> impl Future<Output = OperationResult> + use<> {
        let Self { item, mode, key } = self;
        let mut call =
            Call::begin(backend, Frontend::Grpc, KIND, key.as_ref().map(|it| it.trace), None);
        call.set_object(&item.0);
        if let Some(key) = key {
            call.set_fingerprint(&[&key.bytes]);
            if let Some((age, previous)) = key.resend {
                call.set_resend(age, previous);
            }
        }
        let admitted = lease.map(Lease::admit).transpose().map(|caller| call.set_caller(caller));
        async move {
            let result = match admitted {
                Ok(()) => batch::run_one(&mut call, item, mode).await,
                Err(error) => batch::failed(error, call.durability()),
            };
            call::finish(call, result.error.as_ref().map_or(Code::Ok, |error| error.code.grpc()));
            result
        }
    }
}

impl Key {
    fn decode(message: &PipelineOperation) -> Result<Option<Box<Self>>, ApiError> {
        let PipelineOperation { request_id, resend, operation, .. } = message;
        if request_id.is_empty() && resend.is_empty() {
            return Ok(None);
        }
        let trace = TraceContext::parse_request_id(request_id)
            .ok_or_else(|| request_id::key_error("requestId", request_id.as_bytes()))?;
        let parsed = request_id::parse_resend(resend);
        if parsed.is_none() && !resend.is_empty() {
            return Err(request_id::resend_error("resend", resend.as_bytes()));
        }
        let bytes = operation.as_ref().map(|it| it.encode_to_vec()).unwrap_or_default();
        Ok(Some(Box::new(Self { trace, resend: parsed, bytes })))
    }
}
