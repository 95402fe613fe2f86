//! The bidirectional streams of `SpatialService`: `Watch` and `StreamPositions`.
//!
//! A call is finished once its stream is open. Requests are read by a future of their own, because
//! the response body is not polled while the client is not reading.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tonic::{Request, Streaming};

use super::{
    call::{GrpcCall, GrpcResult, MessageStream},
    status,
};
use crate::{
    error::{ApiError, ErrorCode},
    server::session::SessionContext,
    watch::{self, RequestHandler, Response, Responses},
};
use nomad_proto::spatial::{PositionAck, PositionBatch, WatchRequest, WatchResponse};
use nomad_service::Frontend;

pub(super) fn watch(
    request: Request<Streaming<WatchRequest>>,
) -> GrpcResult<MessageStream<WatchResponse>> {
    let context = request.extensions().get().cloned();
    let (ctx, messages) = GrpcCall::take(request)?;
    let responses = open(&ctx, context, |handler| read_requests(handler, messages));
    ctx.stream(responses.map(|responses| responses.map_ok(Response::into_proto)))
}

pub(super) fn stream_positions(
    request: Request<Streaming<PositionBatch>>,
) -> GrpcResult<MessageStream<PositionAck>> {
    let context = request.extensions().get().cloned();
    let (mut ctx, messages) = GrpcCall::take(request)?;
    ctx.set_live();
    let responses = open(&ctx, context, |handler| read_batches(handler, messages));
    let acks = |response: Response| stream::iter(response.acks).map(Ok::<_, ApiError>);
    ctx.stream(responses.map(|responses| responses.map_ok(acks).try_flatten()))
}

/// Opens a session and starts its reader.
fn open<F: Future<Output = ()> + Send + 'static>(
    ctx: &GrpcCall,
    context: Option<SessionContext>,
    read: impl FnOnce(RequestHandler) -> F,
) -> Result<Responses, ApiError> {
    let context = SessionContext::require(context)?;
    let (handler, responses) =
        watch::open(ctx.call.backend(), Frontend::Grpc, context.clone(), ctx.call.caller())?;
    context.spawn(read(handler));
    Ok(responses)
}

async fn read_requests(handler: RequestHandler, mut messages: Streaming<WatchRequest>) {
    while let Some(message) = next(&handler, &mut messages).await {
        match message {
            Ok(request) => handler.handle(request).await,
            Err(error) => return handler.end(error).await,
        }
    }
}

async fn read_batches(handler: RequestHandler, mut messages: Streaming<PositionBatch>) {
    while let Some(message) = next(&handler, &mut messages).await {
        let applied = match message {
            Ok(batch) => handler.move_batch(batch, true).await,
            Err(error) => Err(error),
        };
        if let Err(error) = applied {
            return handler.end(error).await;
        }
    }
}

/// Returns the next message; `None` once the client's side or the session has ended.
async fn next<M>(
    handler: &RequestHandler,
    messages: &mut Streaming<M>,
) -> Option<Result<M, ApiError>> {
    let message = tokio::select! {
        biased;
        () = handler.closed() => None,
        message = messages.next() => message,
    }?;
    handler.context().on_message();
    Some(message.map_err(|status| match status::decode_error(&status) {
        ApiError { code: ErrorCode::TooLarge, .. } => watch::too_large_error(),
        error => error,
    }))
}
