//! The bidirectional streams of `SpatialService`: `Watch` and `StreamPositions`.
//!
//! A call is finished once its stream is open. Requests are read by a future of their own, because
//! the response body is not polled while the client is not reading.

use std::{
    convert::Infallible,
    future::{Ready, ready},
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tonic::{
    Request, Streaming,
    body::Body,
    server::{Grpc, StreamingService},
};

use super::{
    call::{GrpcCall, GrpcResult, MessageStream},
    status,
};
use crate::{
    error::{ApiError, ErrorCode},
    server::{body::BoxError, session::SessionContext},
    watch::{self, RequestHandler, Response, Responses},
};
use nomad_proto::{
    EncodedCodec,
    spatial::{PositionAck, PositionBatch, WatchRequest},
};
use nomad_service::Frontend;

/// Serves `Watch` in place of its generated server, which would encode each event once per viewer.
pub(super) async fn serve<B>(request: http::Request<B>) -> Result<http::Response<Body>, Infallible>
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static,
{
    let mut server =
        Grpc::new(EncodedCodec::default()).max_decoding_message_size(watch::MESSAGE_BYTES_MAX);
    Ok(server.streaming(EncodedWatch, request).await)
}

struct EncodedWatch;

impl StreamingService<WatchRequest> for EncodedWatch {
    type Response = Vec<u8>;
    type ResponseStream = MessageStream<Vec<u8>>;
    type Future = Ready<GrpcResult<Self::ResponseStream>>;

    fn call(&mut self, request: Request<Streaming<WatchRequest>>) -> Self::Future {
        ready(watch(request, Ok))
    }
}

/// Opens a stream of encoded responses, which `convert` turns into its messages.
pub(super) fn watch<M: 'static>(
    request: Request<Streaming<WatchRequest>>,
    convert: fn(Vec<u8>) -> Result<M, ApiError>,
) -> GrpcResult<MessageStream<M>> {
    let context = request.extensions().get().cloned();
    let (ctx, messages) = GrpcCall::take(request)?;
    let responses = open(&ctx, context, |handler| read_requests(handler, messages));
    ctx.stream(responses.map(|responses| responses.map(move |it| convert(it?.into_protobuf()))))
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
