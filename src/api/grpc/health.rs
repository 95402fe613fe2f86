//! Health checks: `grpc.health.v1.Health` and the equivalent methods of `GroupStorageService`.
//!
//! A service is `SERVING` while the node is ready. Watches end when the node drains.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{Stream, StreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_stream::wrappers::WatchStream;
use tonic::Request;
use tonic_health::pb::{
    self, HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus,
};

use super::{
    Services,
    call::{GrpcCall, GrpcResult, MessageStream},
};
use crate::{
    backend::{Backend, NodePhase},
    error::{ApiError, ErrorCode},
};
use nomad_actors::group_view::GroupView;

#[tonic::async_trait]
impl pb::health_server::Health for Services {
    async fn check(&self, request: Request<HealthCheckRequest>) -> GrpcResult<HealthCheckResponse> {
        let (ctx, request) = GrpcCall::take(request)?;
        let status = self.health.check(&request.service).map(Into::into);
        ctx.respond(status.map(|status| HealthCheckResponse { status }))
    }

    type WatchStream = MessageStream<HealthCheckResponse>;

    async fn watch(&self, request: Request<HealthCheckRequest>) -> GrpcResult<Self::WatchStream> {
        let (ctx, request) = GrpcCall::take(request)?;
        let message = |status: ServingStatus| HealthCheckResponse { status: status.into() };
        ctx.stream(self.health.watch(&request.service, message))
    }
}

/// Health state of one listener's services.
pub(super) struct HealthService {
    services: Arc<[&'static str]>,
    phase: watch::Receiver<NodePhase>,
    view: GroupView,
    /// Watches hold no admission permit, so they have a separate limit.
    watch_slots: Arc<Semaphore>,
    watches_max: usize,
}

impl HealthService {
    pub(super) fn new(backend: &Backend, services: Arc<[&'static str]>) -> Self {
        let watches_max = backend.config.limits.requests;
        Self {
            services,
            phase: backend.phase.clone(),
            view: Arc::clone(&backend.service.view),
            watch_slots: Arc::new(Semaphore::new(watches_max)),
            watches_max,
        }
    }

    fn serves(&self, service: &str) -> bool {
        service.is_empty() || self.services.contains(&service)
    }

    /// Returns the current status of a service.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`] when this listener does not serve it.
    pub(super) fn check(&self, service: &str) -> Result<ServingStatus, ApiError> {
        if !self.serves(service) {
            let detail = format!(
                "this listener does not serve {service:?}; it serves {}",
                self.services.join(", ")
            );
            return Err(ApiError::new(ErrorCode::NotFound, detail));
        }
        Ok(serving_status(*self.phase.borrow(), &self.view))
    }

    /// Streams the status of a service, now and on every change, wrapped by `message`. A service
    /// that this listener does not serve stays `SERVICE_UNKNOWN`.
    ///
    /// # Errors
    /// [`ErrorCode::ResourceExhausted`] if the limit on watches is reached.
    pub(super) fn watch<M: 'static>(
        &self,
        service: &str,
        message: fn(ServingStatus) -> M,
    ) -> Result<impl Stream<Item = Result<M, ApiError>> + Send + use<M>, ApiError> {
        let slot = Arc::clone(&self.watch_slots).try_acquire_owned().map_err(|_| {
            let detail = format!(
                "{} clients watch this listener's health, as many as limits.requests allows",
                self.watches_max
            );
            ApiError::new(ErrorCode::ResourceExhausted, detail)
        })?;
        let watch = HealthWatch {
            phases: WatchStream::new(self.phase.clone()),
            phase: *self.phase.borrow(),
            views: WatchStream::new(self.view.watch()),
            view: Arc::clone(&self.view),
            is_known: self.serves(service),
            last: None,
            is_ending: false,
            _slot: slot,
        };
        Ok(watch.map(move |status| Ok(message(status))))
    }
}

fn serving_status(phase: NodePhase, view: &GroupView) -> ServingStatus {
    match phase {
        NodePhase::Serving if view.load().unready_reason().is_none() => ServingStatus::Serving,
        _ => ServingStatus::NotServing,
    }
}

/// The status stream of one watch.
struct HealthWatch {
    phases: WatchStream<NodePhase>,
    /// The latest item of `phases`.
    phase: NodePhase,
    views: WatchStream<()>,
    view: GroupView,
    is_known: bool,
    last: Option<ServingStatus>,
    is_ending: bool,
    _slot: OwnedSemaphorePermit,
}

impl Stream for HealthWatch {
    type Item = ServingStatus;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ServingStatus>> {
        while !self.is_ending {
            match self.phases.poll_next_unpin(cx) {
                Poll::Ready(Some(phase)) => self.phase = phase,
                Poll::Ready(None) => break,
                // The view outlives the watch, so `views` never ends.
                Poll::Pending => {
                    ready!(self.views.poll_next_unpin(cx));
                }
            }
            self.is_ending = self.phase == NodePhase::Draining;
            let status = match self.is_known {
                true => serving_status(self.phase, &self.view),
                false => ServingStatus::ServiceUnknown,
            };
            if self.last.replace(status) != Some(status) {
                return Poll::Ready(Some(status));
            }
        }
        Poll::Ready(None)
    }
}
