//! The spatial baseline: `SpatialService` on tonic over an in-memory rstar R-tree, and nothing
//! else.

use std::{
    io::{Write as _, stdin, stdout},
    net::{Ipv4Addr, SocketAddr},
};

use anyhow::Result;
use futures::stream::Empty;
use rstar::{RTree, primitives::GeomWithData};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Server, server::TcpIncoming},
};

use super::{initial_position, name};
use crate::support;
use nomad::proto::{
    models::Position,
    spatial::{
        self, GetWorldRequest, Item, NearbyRequest, PositionAck, PositionBatch, QueryResponse,
        SetPositionRequest, SetPositionResponse, TriggerEventsRequest, TriggerEventsResponse,
        WatchRequest, WatchResponse, WithinRequest, World,
        spatial_service_server::{SpatialService, SpatialServiceServer},
    },
};

/// Placeholders of the same length as a node's values.
const VERSION: &str = "0000019b4a1d0000-0123456789abcdef";
const HOME: &str = "group-0123456789abcdef";

struct Bare(RTree<GeomWithData<[f64; 2], u64>>);

#[tonic::async_trait]
impl SpatialService for Bare {
    type StreamPositionsStream = Empty<Result<PositionAck, Status>>;
    type WatchStream = Empty<Result<WatchResponse, Status>>;
    type TriggerEventsStream = Empty<Result<TriggerEventsResponse, Status>>;

    async fn trigger_events(
        &self,
        _: Request<Streaming<TriggerEventsRequest>>,
    ) -> Result<Response<Self::TriggerEventsStream>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn nearby(
        &self,
        request: Request<NearbyRequest>,
    ) -> Result<Response<QueryResponse>, Status> {
        let NearbyRequest { x, y, radius, limit, .. } = request.into_inner();
        let square = radius.map_or(f64::INFINITY, |radius| radius * radius);
        let near = self.0.nearest_neighbor_iter_with_distance_2([x, y]);
        let items = near.take_while(|(_, distance)| *distance <= square).take(limit as usize);
        let items = items.map(|(point, distance)| {
            let [x, y] = *point.geom();
            Item {
                id: name(point.data),
                version: VERSION.to_owned(),
                position: Some(Position { x, y, z: None }),
                position_version: VERSION.to_owned(),
                distance: Some(distance.sqrt()),
                home: HOME.to_owned(),
                ..Item::default()
            }
        });
        let items = items.collect();
        Ok(Response::new(QueryResponse { items, complete: true, ..QueryResponse::default() }))
    }

    async fn intersects(
        &self,
        _: Request<WithinRequest>,
    ) -> Result<Response<QueryResponse>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn within(&self, _: Request<WithinRequest>) -> Result<Response<QueryResponse>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn get_history(
        &self,
        _: Request<spatial::GetHistoryRequest>,
    ) -> Result<Response<spatial::HistoryPage>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn get_trips(
        &self,
        _: Request<spatial::GetTripsRequest>,
    ) -> Result<Response<spatial::TripPage>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn get_visits(
        &self,
        _: Request<spatial::GetVisitsRequest>,
    ) -> Result<Response<spatial::VisitPage>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn get_trip_totals(
        &self,
        _: Request<spatial::GetTripTotalsRequest>,
    ) -> Result<Response<spatial::TripTotalPage>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn get_visit_totals(
        &self,
        _: Request<spatial::GetVisitTotalsRequest>,
    ) -> Result<Response<spatial::VisitTotalPage>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn put_trigger(
        &self,
        _: Request<spatial::Trigger>,
    ) -> Result<Response<spatial::TriggerStatus>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn delete_trigger(
        &self,
        _: Request<spatial::DeleteTriggerRequest>,
    ) -> Result<Response<spatial::DeleteTriggerResponse>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn list_triggers(
        &self,
        _: Request<spatial::ListTriggersRequest>,
    ) -> Result<Response<spatial::TriggerList>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn erase_history(
        &self,
        _: Request<spatial::EraseHistoryRequest>,
    ) -> Result<Response<spatial::HistoryErasure>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn put_history_rule(
        &self,
        _: Request<spatial::HistoryRule>,
    ) -> Result<Response<spatial::HistoryRuleStatus>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn delete_history_rule(
        &self,
        _: Request<spatial::DeleteHistoryRuleRequest>,
    ) -> Result<Response<spatial::DeleteHistoryRuleResponse>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn list_history_rules(
        &self,
        _: Request<spatial::ListHistoryRulesRequest>,
    ) -> Result<Response<spatial::HistoryRuleList>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn get_world(&self, _: Request<GetWorldRequest>) -> Result<Response<World>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn set_position(
        &self,
        _: Request<SetPositionRequest>,
    ) -> Result<Response<SetPositionResponse>, Status> {
        Err(Status::unimplemented("moves are not comparable without persistence"))
    }

    async fn stream_positions(
        &self,
        _: Request<Streaming<PositionBatch>>,
    ) -> Result<Response<Self::StreamPositionsStream>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }

    async fn watch(
        &self,
        _: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("not used by any row"))
    }
}

/// Prints the listen address and serves until stdin is closed.
pub fn serve(objects: u64) -> Result<()> {
    let points = (0..objects).map(|number| {
        let (x, y) = initial_position(number);
        GeomWithData::new([x, y], number)
    });
    let service = SpatialServiceServer::new(Bare(RTree::bulk_load(points.collect())));
    let runtime = support::runtime()?;
    let incoming = runtime
        .block_on(async { TcpIncoming::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))) })?;
    let incoming = incoming.with_nodelay(Some(true));
    writeln!(stdout(), "{}", incoming.local_addr()?)?;
    runtime.spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
    stdin().lines().for_each(drop);
    Ok(())
}
