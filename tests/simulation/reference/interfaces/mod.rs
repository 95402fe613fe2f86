//! The public interfaces of a node. Each adapter only translates a request and its response.

mod grpc;
mod grpc_messages;
mod library;
mod rest;
mod searches;
mod triggers;

use std::sync::Arc;

pub use self::rest::read_position;
use super::request::{Action, Condition, Expiry, Mode, Move, Operation, Request, Response};
use crate::Machine;
use nomad_api::server::in_process::InProcessEdges;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interface {
    Rest,
    RestBatch,
    RestPositions,
    RestTransaction,
    Grpc,
    GrpcBatch,
    GrpcTransaction,
    Pipeline,
    PositionStream,
    Library,
    LibraryMoves,
    LibraryLiveBatch,
    LibraryTransaction,
}

/// A client of one process of a node.
pub struct Client {
    machine: Arc<Machine>,
    edges: InProcessEdges,
    token: Option<String>,
}

impl Interface {
    pub const ALL: [Self; 13] = [
        Self::Rest,
        Self::RestBatch,
        Self::RestPositions,
        Self::RestTransaction,
        Self::Grpc,
        Self::GrpcBatch,
        Self::GrpcTransaction,
        Self::Pipeline,
        Self::PositionStream,
        Self::Library,
        Self::LibraryMoves,
        Self::LibraryLiveBatch,
        Self::LibraryTransaction,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Rest => "REST",
            Self::RestBatch => "REST batch",
            Self::RestPositions => "REST positions",
            Self::RestTransaction => "REST transaction",
            Self::Grpc => "gRPC",
            Self::GrpcBatch => "gRPC batch",
            Self::GrpcTransaction => "gRPC transaction",
            Self::Pipeline => "pipeline",
            Self::PositionStream => "position stream",
            Self::Library => "library",
            Self::LibraryMoves => "library moves",
            Self::LibraryLiveBatch => "library live batch",
            Self::LibraryTransaction => "library transaction",
        }
    }

    pub fn is_transaction(self) -> bool {
        matches!(self, Self::RestTransaction | Self::GrpcTransaction | Self::LibraryTransaction)
    }

    /// The library has neither idempotency keys nor tokens.
    pub fn is_library(self) -> bool {
        matches!(
            self,
            Self::Library | Self::LibraryMoves | Self::LibraryLiveBatch | Self::LibraryTransaction
        )
    }

    pub fn takes_tracks(self) -> bool {
        matches!(
            self,
            Self::RestBatch
                | Self::RestPositions
                | Self::GrpcBatch
                | Self::PositionStream
                | Self::LibraryMoves
        )
    }

    pub fn reports_creates(self, request: &Request) -> bool {
        self != Self::PositionStream && request.mode_of(&request.operations[0]) != Mode::Live
    }

    fn takes_filter(self, action: &Action) -> bool {
        match action {
            Action::Get => self.is_transaction(),
            Action::Put { .. } => self.is_transaction() || self == Self::Rest,
            _ => true,
        }
    }

    /// Returns whether the interface can express these operations in one request.
    pub fn supports(self, mode: Mode, operations: &[Operation]) -> bool {
        if operations.iter().any(|it| it.filter.is_some() && !self.takes_filter(&it.action)) {
            return false;
        }
        let actions = Vec::from_iter(operations.iter().map(|operation| &operation.action));
        let is_single = actions.len() == 1;
        let is_live = mode == Mode::Live;
        let moves: Vec<_> = actions.iter().filter_map(|action| action.as_move()).collect();
        let all_moves = |check: fn(&Move) -> bool| moves.iter().all(|report| check(report));
        let is_timed = !all_moves(|report| report.recorded_ms.is_none());
        let is_upsert = !all_moves(|report| !report.is_upsert);
        let has_update = actions.iter().any(|action| *action.condition() == Condition::Present);
        // Such a request has one `upsert` and one expiry for all its moves.
        let is_track = moves.len() == actions.len()
            && moves.iter().all(|report| {
                report.to.is_some()
                    && report.is_upsert == moves[0].is_upsert
                    && report.expiry == moves[0].expiry
            });
        match self {
            Self::Rest | Self::Grpc => is_single,
            // In `WriteOptions`, no expiry means that a move retains the present one.
            Self::Library | Self::LibraryMoves
                if !all_moves(|report| report.expiry != Some(Expiry::Never)) =>
            {
                false
            }
            Self::Library => is_single && !(is_live && (is_timed || is_upsert)),
            Self::LibraryMoves => is_track && !is_live,
            Self::RestBatch if !all_moves(|report| report.to.is_some() || report.is_heartbeat) => {
                false
            }
            Self::RestBatch | Self::GrpcBatch | Self::Pipeline => !is_live && !has_update,
            Self::RestPositions => is_track,
            Self::PositionStream => is_track && is_live,
            Self::LibraryLiveBatch => is_track && is_live && !is_timed && !is_upsert,
            Self::RestTransaction | Self::GrpcTransaction | Self::LibraryTransaction => {
                moves.is_empty() && mode == Mode::Safe
            }
        }
    }
}

impl Client {
    pub fn connect(machine: &Arc<Machine>, token: Option<String>) -> Self {
        let edges = machine.read(|node| InProcessEdges::new(node.backend())).unwrap();
        Self { machine: Arc::clone(machine), edges, token }
    }

    pub async fn send(&self, request: &Request) -> Response {
        match request.interface {
            Interface::Rest => rest::single(self, request).await,
            Interface::RestBatch | Interface::RestTransaction => rest::batch(self, request).await,
            Interface::RestPositions => rest::positions(self, request).await,
            Interface::Grpc => grpc::single(self, request).await,
            Interface::GrpcBatch => grpc::batch(self, request).await,
            Interface::GrpcTransaction => grpc::transaction(self, request).await,
            Interface::Pipeline => grpc::pipeline(self, request).await,
            Interface::PositionStream => grpc::position_stream(self, request).await,
            Interface::Library
            | Interface::LibraryMoves
            | Interface::LibraryLiveBatch
            | Interface::LibraryTransaction => {
                self.machine.call(|node| library::send(node, request)).await.unwrap()
            }
        }
    }

    /// Begins an HTTP request with the headers that REST and gRPC share.
    fn head(&self, request: &Request) -> http::request::Builder {
        let mut head = self.authorized_head(request.has_token);
        if request.interface != Interface::PositionStream {
            head = head.header("nomad-mode", request.mode.name());
        }
        if let Some(key) = request.key.filter(|_| request.interface != Interface::Pipeline) {
            head = head.header("nomad-request-id", format!("{key:032x}"));
        }
        head
    }

    fn authorized_head(&self, has_token: bool) -> http::request::Builder {
        let head = http::Request::builder().header("host", "localhost");
        match self.token.as_ref().filter(|_| has_token) {
            Some(token) => head.header("authorization", format!("Bearer {token}")),
            None => head,
        }
    }
}

/// Returns the text of a header, which is empty if the header is absent.
fn header<'a, B>(response: &'a http::Response<B>, name: &str) -> &'a str {
    response.headers().get(name).map_or("", |value| value.to_str().unwrap())
}
