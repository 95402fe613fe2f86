//! `GroupStorageService.pipeline`: conversion between its messages and [`crate::pipeline`].

use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use tonic::{Request, Streaming};

use super::{
    batch::to_proto,
    call::{GrpcCall, GrpcResult, MessageStream},
    operation::decode_operation,
    status,
};
use crate::{
    batch,
    error::ApiError,
    pipeline::{Key, Operation, Pipeline, RequestMessage, Results, Tag},
    server::session::SessionContext,
};
use nomad_core::model::trace::IdempotencyKey;
use nomad_proto::groupstorage::{
    PipelineOperation, PipelineRequest, PipelineResponse, PipelineResult,
};
use nomad_service::Frontend;

pub(super) fn open(
    request: Request<Streaming<PipelineRequest>>,
) -> GrpcResult<MessageStream<PipelineResponse>> {
    let context = SessionContext::require(request.extensions().get().cloned());
    let (ctx, requests) = GrpcCall::take(request)?;
    let requests = requests.map(|it| decode(it.map_err(|error| status::decode_error(&error))?));
    let responses = context.and_then(|context| {
        let pipeline = Pipeline::new(&ctx.call, Frontend::Grpc, context.clone(), ctx.mode()?)?;
        let (work, results) = pipeline.start(requests.boxed());
        // A future of its own, because the response body is not polled while the client is not reading.
        context.spawn(work);
        Ok(results.map_ok(encode))
    });
    ctx.stream(responses)
}

fn decode(request: PipelineRequest) -> Result<RequestMessage, ApiError> {
    batch::check_count(request.operations.len().max(1))?;
    let size_bytes = request.encoded_len();
    let tagged =
        |it: PipelineOperation| (Tag { number: it.tag, warnings: Vec::new() }, operation(it));
    let operations = request.operations.into_iter().map(tagged).collect();
    Ok(RequestMessage { operations, token: request.token, size_bytes })
}

fn operation(message: PipelineOperation) -> Result<Operation, ApiError> {
    let operation = message.operation.unwrap_or_default();
    let key = Key::parse(&message.request_id, &message.resend, |id| {
        IdempotencyKey::new(id, &[b"PipelineOperation", &operation.encode_to_vec()])
    })?;
    let operation = operation.operation.ok_or_else(|| {
        ApiError::invalid("operation", "the operation is empty; set put, get, delete or another")
    })?;
    Operation::new(decode_operation(operation)?, &message.mode, key)
}

fn encode(results: Results) -> PipelineResponse {
    let encode =
        |(tag, it): (Tag, _)| PipelineResult { tag: tag.number, result: Some(to_proto(it)) };
    PipelineResponse { results: results.into_iter().map(encode).collect() }
}
