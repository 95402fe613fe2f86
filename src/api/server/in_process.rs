//! Serves requests without a socket, for the simulation of whole nodes.

use std::{net::Ipv4Addr, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use http_body::Body;
use http_body_util::{BodyExt as _, Full};
use tokio_util::sync::CancellationToken;

use super::{listener::Edge as _, session::SessionContext, timeouts::ConnectionTimer};
use crate::{
    backend::Backend,
    grpc::{self, GrpcEdge},
    rest::{self, RestEdge},
};
use nomad_ports::{SharedTask, TaskSpawner};

/// A whole response, with its trailers among the headers, or the reason why there is none.
pub type BufferedResponse = Result<Response<Bytes>, String>;

/// The REST edge and the storage edge of a node.
#[derive(Clone)]
pub struct InProcessEdges {
    backend: Arc<Backend>,
    rest: RestEdge,
    grpc: GrpcEdge,
}

impl InProcessEdges {
    pub fn new(backend: &Arc<Backend>) -> Self {
        Self {
            backend: Arc::clone(backend),
            rest: rest::edge(Arc::clone(backend)),
            grpc: grpc::storage_edge(Arc::clone(backend)),
        }
    }

    pub fn rest(&self, request: Request<Bytes>) -> BoxFuture<'_, BufferedResponse> {
        async move { buffer(self.rest.handle_request(request.map(Full::new)).await).await }.boxed()
    }

    /// The body of a streaming call has all its messages, after which the client closes its side.
    pub fn grpc(&self, request: Request<Bytes>) -> BoxFuture<'_, BufferedResponse> {
        let task = SharedTask::default();
        let spawner = task.spawner();
        let serve = async move {
            let mut request = request.map(Full::new);
            if self.grpc.is_session(request.uri().path()) {
                request.extensions_mut().insert(self.open_session(spawner)?);
            }
            buffer(self.grpc.handle_request(request).await).await
        };
        task.run(serve).boxed()
    }

    fn open_session(&self, task: TaskSpawner) -> Result<SessionContext, String> {
        let Backend { admission, connection_slots, config, .. } = &*self.backend;
        let client = admission.client(Ipv4Addr::LOCALHOST.into());
        let permit = client.admit_session(connection_slots.max());
        let permit = permit.map_err(|error| error.detail.to_string())?;
        let timer = Arc::new(ConnectionTimer::new(&config.limits, &CancellationToken::new()));
        Ok(SessionContext::new(permit, &timer, task, (&Arc::default(), None)))
    }
}

async fn buffer<B: Body<Error: ToString>>(response: Response<B>) -> BufferedResponse {
    let (mut head, body) = response.into_parts();
    let body = body.collect().await.map_err(|error| error.to_string())?;
    head.headers.extend(body.trailers().cloned().unwrap_or_default());
    Ok(Response::from_parts(head, body.to_bytes()))
}
