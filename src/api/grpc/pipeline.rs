//! `GroupStorageService.pipeline`: conversion between its messages and [`crate::pipeline`].

use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use tonic::{Request, Streaming};

use super::{
    batch::to_proto,
    call::{GrpcCall, GrpcResult, MessageStream},
    operation::decode_operation,
    spatial, status,
};
use crate::{
    batch,
    error::ApiError,
    pipeline::{Key, Operation, Output, Pipeline, RequestMessage, Results, Tag, Work},
    server::session::SessionContext,
    spatial::Search,
};
use nomad_core::model::trace::IdempotencyKey;
use nomad_proto::groupstorage::{
    PipelineOperation, PipelineRequest, PipelineResponse, PipelineResult,
    batch_operation::Operation as InBatch, pipeline_operation::Spatial,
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
        let mut content = operation.encode_to_vec();
        message.spatial.iter().for_each(|spatial| spatial.encode(&mut content));
        IdempotencyKey::new(id, &[b"PipelineOperation", &content])
    })?;
    let work = match (operation.operation, message.spatial) {
        (Some(operation), None) => Work::Item(decode_operation(operation)?),
        (None, Some(Spatial::Move(request))) => {
            Work::Item(decode_operation(InBatch::Move(request))?)
        }
        (None, Some(Spatial::Nearby(request))) => Work::Query(Box::new(spatial::nearby(request)?)),
        (None, Some(Spatial::Within(request))) => {
            Work::Query(Box::new(spatial::in_area(Search::Within, request)?))
        }
        (None, Some(Spatial::Intersects(request))) => {
            Work::Query(Box::new(spatial::in_area(Search::Intersects, request)?))
        }
        (None, None) => {
            let detail = "the operation is empty; set put, get, delete or another";
            return Err(ApiError::invalid("operation", detail));
        }
        (Some(_), Some(_)) => {
            let detail = "operation is set beside move, nearby, within or intersects; set only one";
            return Err(ApiError::invalid("operation", detail));
        }
    };
    Operation::new(work, &message.mode, key)
}

fn encode(results: Results) -> PipelineResponse {
    let encode = |(tag, (result, page)): (Tag, Output)| PipelineResult {
        tag: tag.number,
        result: Some(to_proto(result)),
        page: page.map(|page| spatial::encode_page(*page)),
    };
    PipelineResponse { results: results.into_iter().map(encode).collect() }
}
