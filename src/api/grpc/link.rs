//! The `Link` service: hands the bidirectional stream to the link acceptor.
//!
//! The call is finished once the stream is established; from then on the link's own limits apply.

use std::error::Error;

use futures::{StreamExt as _, stream::BoxStream};
use tonic::{Request, Status, Streaming};

use super::{
    Services,
    call::{GrpcCall, GrpcResult},
};
use crate::{
    error::{ApiError, ErrorCode},
    server::body::AuthenticatedFlag,
};
use nomad_proto::link::{Frames, link_server::Link};

#[tonic::async_trait]
impl Link for Services {
    type OpenStream = BoxStream<'static, Result<Frames, Status>>;

    async fn open(&self, request: Request<Streaming<Frames>>) -> GrpcResult<Self::OpenStream> {
        let authenticated =
            request.extensions().get::<AuthenticatedFlag>().cloned().unwrap_or_default();
        let (ctx, messages) = GrpcCall::take(request)?;
        let links = self.links.as_ref().ok_or_else(|| {
            let detail = "this node accepts no links from other nodes";
            ApiError::new(ErrorCode::Unavailable, detail)
        });
        let opened = links.map(|links| {
            let messages = messages.map(|message| message.map_err(|status| root_cause(&status)));
            links.accept(messages.boxed(), Box::new(move || authenticated.set())).map(Ok).boxed()
        });
        ctx.respond(opened)
    }
}

/// Returns the innermost cause of a stream error; the outer ones are uninformative.
fn root_cause(status: &Status) -> String {
    let mut cause = status.source();
    while let Some(inner) = cause.and_then(Error::source) {
        cause = Some(inner);
    }
    cause.map_or_else(|| status.message().to_owned(), ToString::to_string)
}
