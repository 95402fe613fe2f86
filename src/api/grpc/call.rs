//! Per-call context, passed through tonic's server.
//!
//! The edge stores the call in the request's extensions; the handler takes it out and finishes it.
//! A call that is still there once the server has responded was rejected before it reached its
//! handler.

use std::{
    fmt::Debug,
    pin::Pin,
    str::FromStr,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{Stream, StreamExt as _, stream::BoxStream};
use http::{HeaderMap, HeaderName, HeaderValue};
use prost::Message;
use tokio::time::Sleep;
use tonic::{Code, Extensions, Request, Response, Status, metadata::MetadataMap};

use super::{metadata, status};
use crate::{
    backend::{Call, durability_header, set_placement_headers},
    error::{ApiError, ErrorCode},
    moves,
    server::connection::RetainedBytes,
};
use nomad_core::{group::ModeError, model::trace::TraceId};

pub(super) const DURABILITY: HeaderName = HeaderName::from_static("nomad-durability");

pub(super) type GrpcResult<M> = Result<Response<M>, Status>;

/// Holds a call until its handler takes it.
#[derive(Clone)]
pub(super) struct CallSlot(Arc<PendingCall>);

struct PendingCall {
    call: Mutex<Option<Call>>,
    timeout: Option<Duration>,
}

impl CallSlot {
    pub(super) fn new(call: Call, timeout: Option<Duration>) -> Self {
        Self(Arc::new(PendingCall { call: Mutex::new(Some(call)), timeout }))
    }

    /// Takes the call; `None` if it was already taken.
    pub(super) fn take(&self) -> Option<Call> {
        self.0.call.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// A call whose request message has been decoded.
pub(super) struct GrpcCall {
    pub(super) call: Call,
    headers: HeaderMap,
    timeout: Option<Duration>,
    /// Size of the object values in the response.
    value_bytes: usize,
    /// Whether the response is about live moves.
    is_live: bool,
    /// The metadata `nomad-warning` of the response.
    pub(super) warning: Option<String>,
}

/// Responses with at most this many value bytes are not charged to admission: a message frame costs
/// more.
const UNCOUNTED_BYTES: usize = 16 << 10;

impl GrpcCall {
    /// Splits a request into its call and its message.
    pub(super) fn take<M>(request: Request<M>) -> Result<(Self, M), Status> {
        let (metadata, extensions, message) = request.into_parts();
        let pending = extensions.get::<CallSlot>().map(|slot| (slot.take(), slot.0.timeout));
        let Some((Some(call), timeout)) = pending else {
            return Err(Status::internal("the request has no call; it bypassed the edge"));
        };
        let headers = metadata.into_headers();
        Ok((
            Self { call, headers, timeout, value_bytes: 0, is_live: false, warning: None },
            message,
        ))
    }

    /// Splits a unary request and, if it has an idempotency key, records its fingerprint.
    pub(super) fn read<M: Message + Debug>(request: Request<M>) -> Result<(Self, M), Status> {
        let (mut ctx, message) = Self::take(request)?;
        if ctx.call.has_idempotency_key() {
            ctx.call.set_fingerprint(&[&message.encode_to_vec()]);
        }
        ctx.call.describe(|| format!("{message:?}"));
        Ok((ctx, message))
    }

    /// Parses the `nomad-mode` metadata, if present.
    pub(super) fn mode<M: FromStr<Err = ModeError>>(&self) -> Result<Option<M>, ApiError> {
        metadata::mode(&self.headers)
    }

    /// Returns whether `nomad-mode` is `live`.
    pub(super) fn has_live_mode(&self) -> bool {
        moves::is_live_requested(&self.headers)
    }

    /// Has the response state the durability of a live move.
    pub(super) fn set_live(&mut self) {
        self.is_live = true;
    }

    /// Sets the size of the object values in the response, for admission accounting.
    pub(super) fn set_value_bytes(&mut self, value_bytes: usize) {
        self.value_bytes = value_bytes;
    }

    /// Finishes the call and builds its response.
    pub(super) fn respond<M>(self, result: Result<M, ApiError>) -> GrpcResult<M> {
        let (metadata, (), extensions) = self.respond_empty(result.as_ref().err())?.into_parts();
        let Ok(message) = result else { unreachable!("an error has no response") };
        Ok(Response::from_parts(metadata, message, extensions))
    }

    /// The part of [`respond`](Self::respond) that is not compiled once for each message.
    fn respond_empty(self, error: Option<&ApiError>) -> GrpcResult<()> {
        let Self { call, value_bytes, is_live, warning, .. } = self;
        let mut response_headers = HeaderMap::with_capacity(8);
        let durability = match is_live {
            true => HeaderValue::from_static(moves::LIVE_DURABILITY),
            false => durability_header(call.durability()),
        };
        response_headers.insert(DURABILITY, durability);
        set_placement_headers(&mut response_headers, &call);
        response_headers
            .extend(warning.and_then(|it| Some((crate::backend::WARNING, it.try_into().ok()?))));
        let (code, result) = match error {
            None => {
                let metadata = MetadataMap::from_headers(response_headers);
                let mut extensions = Extensions::new();
                if value_bytes > UNCOUNTED_BYTES {
                    extensions.insert(RetainedBytes(value_bytes as u64));
                }
                (Code::Ok, Ok(Response::from_parts(metadata, (), extensions)))
            }
            Some(error) => {
                call.record_denial([error]);
                let mut status = status::status(error, call.request_id());
                let metadata = std::mem::take(status.metadata_mut());
                let mut headers = metadata.into_headers();
                headers.extend(response_headers);
                *status.metadata_mut() = MetadataMap::from_headers(headers);
                (error.code.grpc(), Err(status))
            }
        };
        finish(call, code);
        result
    }

    /// Finishes the call with a streaming response that ends at the caller's deadline at the
    /// latest.
    pub(super) fn stream<M>(
        self,
        messages: Result<impl Stream<Item = Result<M, ApiError>> + Send + 'static, ApiError>,
    ) -> GrpcResult<MessageStream<M>> {
        let (id, timeout) = (self.call.request_id(), self.timeout);
        self.respond(messages.map(|messages| MessageStream {
            inner: Some(messages.boxed()),
            deadline: timeout.map(|timeout| Box::pin(tokio::time::sleep(timeout))),
            id,
        }))
    }
}

/// Records the call with its gRPC code.
pub(super) fn finish(call: Call, code: Code) {
    // The codes are 0 to 16.
    call.finish(code as i32 as u16);
}

/// A response stream that ends after its first error. Reaching the deadline is an error.
pub(super) struct MessageStream<M> {
    /// `None` once it has ended.
    inner: Option<BoxStream<'static, Result<M, ApiError>>>,
    deadline: Option<Pin<Box<Sleep>>>,
    id: TraceId,
}

impl<M> Stream for MessageStream<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        let Some(open) = this.inner.as_mut() else { return Poll::Ready(None) };
        let late = this.deadline.as_mut().is_some_and(|at| at.as_mut().poll(cx).is_ready());
        let next = if late {
            let detail = "the stream has reached the end of its grpc-timeout; open it again";
            Some(Err(ApiError::new(ErrorCode::DeadlineExceeded, detail)))
        } else {
            ready!(open.poll_next_unpin(cx))
        };
        if !matches!(next, Some(Ok(_))) {
            this.inner = None;
        }
        Poll::Ready(next.map(|next| next.map_err(|error| status::status(&error, this.id))))
    }
}

/// Implements a generated service trait from one row per unary method.
///
/// A row gives the request type, the response type, and an expression that yields the listed
/// response fields, or the whole response if none are listed. Other methods follow in a second pair
/// of braces.
macro_rules! unary_service {
    ($service:ident, $ctx:ident {$(
        $method:ident($request:ident: $request_ty:ty) -> $response_ty:ty $({ $($field:ident),+ })? = $work:expr;
    )+} {$($more:tt)*}) => {
        #[allow(unused_parens, reason = "most responses have one field, some two")]
        #[tonic::async_trait]
        impl $service for Services {
            $(async fn $method(&self, request: Request<$request_ty>) -> GrpcResult<$response_ty> {
                let (mut ctx, $request) = GrpcCall::read(request)?;
                let $ctx = &mut ctx;
                let done = $work.await;
                ctx.respond(done$(.map(|($($field),+)| {
                    type Reply = $response_ty;
                    Reply { $($field),+ }
                }))?)
            })+

            $($more)*
        }
    };
}

pub(super) use unary_service;
