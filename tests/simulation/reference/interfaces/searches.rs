//! The adapters of the searches in the history. The error of a refusal begins with its status, as in REST.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;

use super::{
    Client,
    grpc::{self, SPATIAL},
    read_position,
    rest::{escape, parse, text},
};
use crate::reference::{
    request::Id,
    search::{
        Areas, Item, MAX_ACCURACY, Page, Question, SPIKE_SPEED, Search, SearchInterface, Subjects,
    },
    search_model::{Approximate, GAP_MS, STOP_MS, STOP_RADIUS, Sample, Trip, Visit},
    trigger::{FENCES, Fence},
};
use nomad_core::{
    history_jobs::search::{self, HistoryQuery, TripOptions, VisitAreas},
    model::time::UnixMs,
    world::{Area, Bounds, Position, Shape},
};
use nomad_node::Node;
use nomad_proto::{models, spatial};
use nomad_service::ServiceError;

impl Client {
    pub async fn search(&self, search: &Search, cursor: Option<String>) -> Result<Page, String> {
        match search.interface {
            SearchInterface::Rest => self.search_by_rest(search, cursor).await,
            SearchInterface::Grpc => {
                let page = self.search_by_grpc(search, cursor).await;
                page.map_err(|failure| format!("{} {}", failure.status, failure.message))
            }
            SearchInterface::Library => {
                let page = self.machine.call(|node| search_by_library(node, search, cursor)).await;
                page.unwrap().map_err(|error| error.to_string())
            }
        }
    }

    async fn search_by_rest(
        &self,
        search: &Search,
        cursor: Option<String>,
    ) -> Result<Page, String> {
        let question = match &search.question {
            Question::Trips => {
                format!("trips?stopMs={STOP_MS}&stopRadius={STOP_RADIUS}&gapMs={GAP_MS}")
            }
            Question::Visits { areas, exit_buffer } => {
                format!("visits?exitBuffer={exit_buffer}&{}", areas_parameter(areas))
            }
        };
        let mut parameters = vec![format!("/nomad/v1/history/{question}&limit={}", search.limit)];
        parameters.push(match &search.subjects {
            Subjects::Id(id) => format!("id={}", escape(&id.0)),
            Subjects::Prefix(prefix) => format!("prefix={prefix}"),
        });
        parameters
            .extend(search.range.iter().map(|it| format!("from={}&to={}", it.start(), it.end())));
        parameters.extend(cursor.map(|cursor| format!("cursor={cursor}")));
        if search.skips_noise {
            parameters.push(format!("maxAccuracy={MAX_ACCURACY}&spikeSpeed={SPIKE_SPEED}"));
        }
        let head = self.authorized_head(search.has_token).uri(parameters.join("&"));
        let response = self.edges.rest(head.body(Bytes::new()).unwrap()).await?;
        let page = parse(response.body());
        let Some(items) = page["items"].as_array() else {
            return Err(format!("{} {}", response.status().as_u16(), text(&page["detail"])));
        };
        let items = items.iter().map(|item| read_json(&search.question, item)).collect();
        Ok(Page { items, next: page["next"].as_str().map(str::to_owned) })
    }

    async fn search_by_grpc(
        &self,
        search: &Search,
        cursor: Option<String>,
    ) -> Result<Page, grpc::Failure> {
        let query = Some(query_message(search, cursor));
        let head = self.authorized_head(search.has_token);
        let page =
            |items, next: String| Page { items, next: Some(next).filter(|it| !it.is_empty()) };
        let Question::Visits { areas, exit_buffer } = &search.question else {
            let request = spatial::GetTripsRequest {
                query,
                stop_ms: Some(STOP_MS),
                stop_radius: Some(STOP_RADIUS),
                gap_ms: Some(GAP_MS),
                fences: String::new(),
            };
            let spatial::TripPage { items, next, .. } =
                grpc::stream(self, head, format!("{SPATIAL}/GetTrips"), [request]).await?.remove(0);
            return Ok(page(items.into_iter().map(read_trip_message).collect(), next));
        };
        let shape = match areas {
            Areas::AllFences => None,
            Areas::Fence(id) => Some(spatial::area::Shape::Geofence(id.0.clone())),
            Areas::Rectangle(Fence { min, max, .. }) => {
                Some(spatial::area::Shape::Box(spatial::Box {
                    min_x: min.x,
                    min_y: min.y,
                    max_x: max.x,
                    max_y: max.y,
                }))
            }
        };
        let request = spatial::GetVisitsRequest {
            query,
            fences: if shape.is_none() { FENCES.to_owned() } else { String::new() },
            area: shape.map(|shape| spatial::Area { shape: Some(shape) }),
            exit_buffer: Some(*exit_buffer),
        };
        let spatial::VisitPage { items, next, .. } =
            grpc::stream(self, head, format!("{SPATIAL}/GetVisits"), [request]).await?.remove(0);
        Ok(page(items.into_iter().map(read_visit_message).collect(), next))
    }
}

fn areas_parameter(areas: &Areas) -> String {
    match areas {
        Areas::AllFences => format!("fences={FENCES}"),
        Areas::Fence(id) => format!("geofence={}", escape(&id.0)),
        Areas::Rectangle(Fence { min, max, .. }) => {
            format!("bbox={},{},{},{}", min.x, min.y, max.x, max.y)
        }
    }
}

fn read_json(question: &Question, item: &Value) -> Item {
    let id = Id(text(&item["id"]).to_owned());
    let [start_ms, end_ms] = ["start", "end"].map(|name| item[name].as_u64().unwrap());
    match question {
        Question::Trips => Item::Trip(Trip {
            id,
            kind: text(&item["kind"]).to_owned(),
            first: Sample { time_ms: start_ms, at: read_position(&item["first"]).unwrap() },
            last: Sample { time_ms: end_ms, at: read_position(&item["last"]).unwrap() },
            distance: Approximate(item["distance"].as_f64().unwrap()),
            max_speed: Approximate(item["maxSpeed"].as_f64().unwrap()),
            straight_distance: Approximate(item["straightDistance"].as_f64().unwrap()),
            is_cut_at_start: item["cutAtStart"].as_bool().unwrap(),
            is_cut_at_end: item["cutAtEnd"].as_bool().unwrap(),
        }),
        Question::Visits { .. } => Item::Visit(Visit {
            id,
            fence: Id(text(&item["fence"]).to_owned()),
            start_ms,
            end_ms,
            is_cut_at_start: item["cutAtStart"].as_bool().unwrap(),
            is_cut_at_end: item["cutAtEnd"].as_bool().unwrap(),
        }),
    }
}

fn query_message(search: &Search, cursor: Option<String>) -> spatial::HistoryQuery {
    let mut query = spatial::HistoryQuery {
        from_time: search.range.as_ref().map(|range| *range.start()),
        to_time: search.range.as_ref().map(|range| *range.end()),
        limit: search.limit as u32,
        cursor: cursor.unwrap_or_default(),
        max_accuracy: search.skips_noise.then_some(MAX_ACCURACY),
        spike_speed: search.skips_noise.then_some(SPIKE_SPEED),
        ..Default::default()
    };
    match &search.subjects {
        Subjects::Id(id) => query.id.clone_from(&id.0),
        Subjects::Prefix(prefix) => query.prefix = (*prefix).to_owned(),
    }
    query
}

fn read_trip_message(trip: spatial::Trip) -> Item {
    let position = |at: models::Position| Position { x: at.x, y: at.y };
    Item::Trip(Trip {
        id: Id(trip.id),
        kind: trip.kind,
        first: Sample { time_ms: trip.start, at: position(trip.first.unwrap()) },
        last: Sample { time_ms: trip.end, at: position(trip.last.unwrap()) },
        straight_distance: Approximate(trip.straight_distance),
        is_cut_at_start: trip.cut_at_start,
        is_cut_at_end: trip.cut_at_end,
        distance: Approximate(trip.distance),
        max_speed: Approximate(trip.max_speed),
    })
}

fn read_visit_message(visit: spatial::Visit) -> Item {
    Item::Visit(Visit {
        id: Id(visit.id),
        fence: Id(visit.fence),
        start_ms: visit.start,
        end_ms: visit.end,
        is_cut_at_start: visit.cut_at_start,
        is_cut_at_end: visit.cut_at_end,
    })
}

async fn search_by_library(
    node: Arc<Node>,
    search: &Search,
    cursor: Option<String>,
) -> Result<Page, ServiceError> {
    let mut query = match &search.subjects {
        Subjects::Id(id) => HistoryQuery::of_id(&id.0),
        Subjects::Prefix(prefix) => HistoryQuery::of_prefix(*prefix),
    };
    if let Some(range) = &search.range {
        query = query.between(UnixMs(*range.start()), UnixMs(*range.end()));
    }
    query.limit = Some(search.limit);
    query.cursor = cursor;
    query.max_accuracy = search.skips_noise.then_some(MAX_ACCURACY);
    query.spike_speed = search.skips_noise.then_some(SPIKE_SPEED);
    let Question::Visits { areas, exit_buffer } = &search.question else {
        let mut options = TripOptions::default();
        options.stop_ms = Some(STOP_MS);
        options.stop_radius = Some(STOP_RADIUS);
        options.gap_ms = Some(GAP_MS);
        let page = node.trips(query, options).await?;
        return Ok(Page {
            items: page.items.into_iter().map(read_trip).collect(),
            next: page.next,
        });
    };
    let areas = match areas {
        Areas::AllFences => VisitAreas::Fences(FENCES.to_owned()),
        Areas::Fence(id) => VisitAreas::Fence(id.0.parse().unwrap()),
        Areas::Rectangle(Fence { min, max, .. }) => {
            VisitAreas::Area(Area::new(Shape::Box(Bounds { min: *min, max: *max })).unwrap())
        }
    };
    let page = node.visits(query, areas, *exit_buffer).await?;
    Ok(Page { items: page.items.into_iter().map(read_visit).collect(), next: page.next })
}

fn read_trip(trip: search::Trip) -> Item {
    Item::Trip(Trip {
        id: Id(trip.id.to_string()),
        kind: <&str>::from(trip.kind).to_owned(),
        first: Sample { time_ms: trip.start.0, at: trip.first },
        last: Sample { time_ms: trip.end.0, at: trip.last },
        straight_distance: Approximate(trip.straight_distance),
        is_cut_at_start: trip.is_cut_at_start,
        is_cut_at_end: trip.is_cut_at_end,
        distance: Approximate(trip.distance),
        max_speed: Approximate(trip.max_speed),
    })
}

fn read_visit(visit: search::Visit) -> Item {
    Item::Visit(Visit {
        id: Id(visit.id.to_string()),
        fence: Id(visit.fence.map(|fence| fence.to_string()).unwrap_or_default()),
        start_ms: visit.start.0,
        end_ms: visit.end.0,
        is_cut_at_start: visit.is_cut_at_start,
        is_cut_at_end: visit.is_cut_at_end,
    })
}
