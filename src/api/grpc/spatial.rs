//! `SpatialService`: spatial queries, moves, watches and the world map.

use tonic::{Request, Streaming};

use super::{
    Services,
    call::{GrpcCall, GrpcResult, MessageStream, unary_service},
    history, object,
    operation::decode_move,
    trigger_events, triggers, watch,
};
use crate::{
    area,
    error::{ApiError, ErrorCode},
    groups, moves,
    spatial::{self, Search, SpatialHit, SpatialHits, SpatialParams},
    status::PositionStatus,
    world::{self, CellStatus, LostGroupStatus, PlacedNode, WorldStatus},
};
use nomad_core::{
    group::StorageMode,
    model::{change::WriteRefusal, object::ObjectId},
    world::Position,
    write::OpMode,
};
use nomad_proto::spatial::{
    Area, Cell, Corner, DeleteHistoryRuleRequest, DeleteHistoryRuleResponse, DeleteTriggerRequest,
    DeleteTriggerResponse, EraseHistoryRequest, Filter, GetHistoryRequest, GetTripTotalsRequest,
    GetTripsRequest, GetVisitTotalsRequest, GetVisitsRequest, GetWorldRequest, Group,
    HistoryErasure, HistoryPage, HistoryRule, HistoryRuleList, HistoryRuleStatus, Item,
    ListHistoryRulesRequest, ListTriggersRequest, LostGroup, NearbyRequest, NetworkGroup, Node,
    PositionAck, PositionBatch, QueryResponse, SetPositionRequest, SetPositionResponse, Trigger,
    TriggerEventsRequest, TriggerEventsResponse, TriggerList, TriggerStatus, TripPage,
    TripTotalPage, VisitPage, VisitTotalPage, WatchRequest, WatchResponse, WithinRequest, World,
    area::Shape, spatial_service_server::SpatialService,
};

unary_service! {
    SpatialService, ctx {
        nearby(request: NearbyRequest) -> QueryResponse = find(ctx, nearby(request));
        within(request: WithinRequest) -> QueryResponse = find(ctx, in_area(Search::Within, request));
        intersects(request: WithinRequest) -> QueryResponse = find(ctx, in_area(Search::Intersects, request));
        set_position(request: SetPositionRequest) -> SetPositionResponse { result, position_version, created, ignored } =
            set_position(ctx, request);
        get_world(request: GetWorldRequest) -> World = get_world(ctx, request);
        get_history(request: GetHistoryRequest) -> HistoryPage = history::get(ctx, request);
        get_trips(request: GetTripsRequest) -> TripPage = super::history_search::trips(ctx, request);
        get_visits(request: GetVisitsRequest) -> VisitPage = super::history_search::visits(ctx, request);
        get_trip_totals(request: GetTripTotalsRequest) -> TripTotalPage = super::history_search::trip_totals(ctx, request);
        get_visit_totals(request: GetVisitTotalsRequest) -> VisitTotalPage = super::history_search::visit_totals(ctx, request);
        erase_history(request: EraseHistoryRequest) -> HistoryErasure = history::erase(ctx, request);
        put_history_rule(request: HistoryRule) -> HistoryRuleStatus = history::put_rule(ctx, request);
        delete_history_rule(request: DeleteHistoryRuleRequest) -> DeleteHistoryRuleResponse = history::delete_rule(ctx, request);
        list_history_rules(_request: ListHistoryRulesRequest) -> HistoryRuleList = history::rules(ctx);
        put_trigger(request: Trigger) -> TriggerStatus = triggers::put(ctx, request);
        delete_trigger(request: DeleteTriggerRequest) -> DeleteTriggerResponse = triggers::delete(ctx, request);
        list_triggers(_request: ListTriggersRequest) -> TriggerList = triggers::list(ctx);
    } {
        type WatchStream = MessageStream<WatchResponse>;
        type StreamPositionsStream = MessageStream<PositionAck>;
        type TriggerEventsStream = MessageStream<TriggerEventsResponse>;

        async fn trigger_events(
            &self,
            request: Request<Streaming<TriggerEventsRequest>>,
        ) -> GrpcResult<Self::TriggerEventsStream> {
            trigger_events::open(request)
        }

        async fn watch(
            &self,
            request: Request<Streaming<WatchRequest>>,
        ) -> GrpcResult<Self::WatchStream> {
            watch::watch(request, |encoded| {
                prost::Message::decode(&encoded[..])
                    .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))
            })
        }

        async fn stream_positions(
            &self,
            request: Request<Streaming<PositionBatch>>,
        ) -> GrpcResult<Self::StreamPositionsStream> {
            watch::stream_positions(request)
        }
    }
}

pub(super) fn nearby(request: NearbyRequest) -> Result<SpatialParams, ApiError> {
    let NearbyRequest { x, y, radius, limit, filter, around } = request;
    let search = match around.as_str() {
        "" => Search::Near { point: Position { x, y }, radius },
        _ if x != 0.0 || y != 0.0 => {
            return Err(ApiError::invalid("around", "around and a point are both set; set one"));
        }
        id => Search::Around { id: area::id("around", id)?, radius },
    };
    Ok(params(search, limit, filter))
}

pub(super) fn in_area(
    search: fn(Shape) -> Search,
    request: WithinRequest,
) -> Result<SpatialParams, ApiError> {
    let WithinRequest { area, limit, filter } = request;
    let shape = area.and_then(|Area { shape }| shape).ok_or_else(|| {
        let detail = "the request has no area; set a box, a circle, a polygon, geojson or geofence";
        ApiError::invalid("area", detail)
    })?;
    Ok(params(search(shape), limit, filter))
}

fn params(search: Search, limit: u32, filter: Option<Filter>) -> SpatialParams {
    SpatialParams {
        search,
        limit: (limit > 0).then_some(limit as usize),
        filter: filter.unwrap_or_default(),
    }
}

async fn find(
    ctx: &mut GrpcCall,
    params: Result<SpatialParams, ApiError>,
) -> Result<QueryResponse, ApiError> {
    let (params, mode) = (params?, ctx.mode()?);
    let found = spatial::find(&mut ctx.call, params, mode).await?;
    let bytes = found.items.iter().filter_map(|item| item.value.as_ref()).map(|value| value.len());
    ctx.set_value_bytes(bytes.sum());
    Ok(encode_page(found))
}

pub(super) fn encode_page(found: SpatialHits) -> QueryResponse {
    let item = |SpatialHit { object: hit, position_time, distance, home, value, sort_key }| Item {
        sort_key: sort_key.map(|key| key.to_string()).unwrap_or_default(),
        id: hit.id.as_str().to_owned(),
        version: hit.version.text(),
        position: Some(object::point(hit.at, hit.z)),
        position_version: hit.moved.text(),
        position_live: hit.has_live_position(),
        position_time: position_time.unwrap_or_default().0,
        distance,
        home: home.as_ref().to_owned(),
        value,
    };
    let group = |(name, state): (std::sync::Arc<str>, &str)| Group {
        name: name.as_ref().to_owned(),
        state: state.to_owned(),
    };
    QueryResponse {
        items: found.items.into_iter().map(item).collect(),
        next: found.next.unwrap_or_default(),
        complete: found.is_complete,
        groups: found.groups.into_iter().map(group).collect(),
        directory_age_ms: found.directory_age_ms,
        warnings: found.warnings,
        count: found.count,
    }
}

/// Moves an object. Returns whether it exists, the version of its position, whether it is new, and whether the move was ignored.
async fn set_position(
    ctx: &mut GrpcCall,
    request: SetPositionRequest,
) -> Result<(bool, String, bool, bool), ApiError> {
    let (id, write) = (ObjectId::parse(&request.id)?, decode_move(request)?);
    let mode = match ctx.has_live_mode() {
        true => Some(OpMode::Live),
        false => ctx.mode::<StorageMode>()?.map(Into::into),
    };
    moves::check_mode("position", &write, mode)?;
    let outcome = ctx.call.execute(&id, write.into(), mode).await;
    if outcome.is_live {
        ctx.set_live();
    }
    match outcome.written_or_refused()? {
        Ok(written) => {
            let version = written.version().unwrap_or_default().text();
            Ok((true, version, written.is_created(), written.is_late()))
        }
        Err(WriteRefusal::Missing) => Ok(Default::default()),
        Err(refusal) => Err(refusal.into()),
    }
}

async fn get_world(ctx: &mut GrpcCall, _: GetWorldRequest) -> Result<World, ApiError> {
    let WorldStatus { world, node_id, group, cells, lost, groups } =
        world::world_status(&mut ctx.call).await;
    let lost = lost.into_iter().map(|LostGroupStatus { group, site, silent_ms }| LostGroup {
        group,
        site: Some(corner(&site)),
        silent_ms,
    });
    Ok(World {
        kind: world.kind.to_owned(),
        min_x: world.min_x,
        min_y: world.min_y,
        width: world.width,
        height: world.height,
        node_id,
        group: group.unwrap_or_default(),
        cells: cells.into_iter().map(cell).collect(),
        lost: lost.collect(),
        groups: groups.into_iter().map(network_group).collect(),
    })
}

fn network_group(group: groups::NetworkGroup) -> NetworkGroup {
    NetworkGroup {
        name: group.name,
        state: group.state.to_owned(),
        slots: group.slots,
        member_count: group.member_count,
        reachable: group.reachable,
        unreachable_since: group.unreachable_since.unwrap_or(0),
    }
}

fn corner(at: &PositionStatus) -> Corner {
    Corner { x: at.x, y: at.y }
}

fn cell(cell: CellStatus) -> Cell {
    let CellStatus {
        group, super_peer, members, capacity, site, corners, neighbours, nodes, ..
    } = cell;
    let node = |node: PlacedNode| Node {
        node_id: node.node_id,
        name: node.name.unwrap_or_default(),
        role: node.role.to_owned(),
        state: node.state.to_owned(),
        position: Some(corner(&node.position)),
        cell: node.cell.unwrap_or_default(),
    };
    Cell {
        group,
        super_peer: super_peer.unwrap_or_default(),
        members,
        capacity,
        site: Some(corner(&site)),
        corners: corners.iter().map(corner).collect(),
        neighbours,
        answers: nodes.is_some(),
        nodes: nodes.into_iter().flatten().map(node).collect(),
    }
}
