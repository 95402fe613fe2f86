//! The network of a run, and the clients that report and search.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc, time::Duration};

use super::oracle::{AREA, Found, Report, Tracks};
use crate::{
    Machine, World, base_config,
    fault_sim::{
        SETTLE_TIMEOUT,
        scenario::{Group, retry},
        setup::{random_position, start_at_sites},
    },
    until,
};
use nomad_core::{
    history_jobs::search::{HistoryPage, HistoryQuery, TripOptions, VisitAreas},
    model::{position::Spot, time::UnixMs},
    world::{Area, Position, Shape},
};
use nomad_node::{HistoryRule, Move, Node};
use nomad_service::{ErrorKind, ServiceError, WriteOptions};

const SITES: [Position; 3] =
    [Position { x: 1.0, y: 1.0 }, Position { x: 9.0, y: 1.0 }, Position { x: 5.0, y: 9.0 }];
const FENCE: &str = r#"{"type":"Polygon","coordinates":[[[4,4],[5,4],[5,5],[4,5],[4,4]]]}"#;
/// The time that the tracks and the searches cover.
const RANGE: Duration = Duration::from_secs(8 * 3_600);
const STEP_MS_MAX: u64 = 240_000;

#[derive(Debug, Clone, Copy)]
pub enum Question {
    VisitsToArea,
    VisitsToFences,
    Trips,
}

pub struct Fleet {
    pub world: World,
    pub groups: Vec<Group>,
    from: UnixMs,
    pub sent: RefCell<Tracks>,
    pub acknowledged: RefCell<Tracks>,
    pub counts: RefCell<BTreeMap<&'static str, u64>>,
}

impl Fleet {
    /// Starts up to three groups with these numbers of members, a history rule, and a fence around the area.
    pub async fn start(world: &World, sizes: &[usize]) -> Result<Self, String> {
        let mut config = base_config();
        config.node.max_peers = 4;
        config.node.group.voronoi_grouping = true;
        start_at_sites(world, &config, &SITES[..sizes.len()], 1).await?;
        let mut groups = Vec::new();
        for (founder, size) in world.machines().into_iter().zip(sizes) {
            let site = founder.config.node.position;
            let name = founder.group().unwrap().name.clone();
            let mut members = vec![founder];
            for _ in 1..*size {
                let member = world.add(&config, site, false, &members);
                member.start().await;
                members.push(member);
            }
            groups.push(Group { name, site, members });
        }
        until(SETTLE_TIMEOUT, || world.check_settled()).await?;
        let rule = HistoryRule::new("van:", 2 * RANGE);
        let create = async |node: Arc<Node>| node.put_history_rule("fleet", rule.clone()).await;
        while !retry(&groups[0].members[0], &create).await.is_ready {}
        groups[0].put(&["site:1".into()], FENCE, None).await;
        Ok(Self {
            world: world.clone(),
            groups,
            from: UnixMs(world.wall().0 - RANGE.as_millis() as u64),
            sent: RefCell::default(),
            acknowledged: RefCell::default(),
            counts: RefCell::default(),
        })
    }

    pub fn count(&self, kind: &'static str) {
        *self.counts.borrow_mut().entry(kind).or_default() += 1;
    }

    /// Continues a track with random positions. Visits are rare, so that most hours have none.
    pub fn draw_reports(&self, id: &str, count: usize) -> Vec<Report> {
        let random = &self.world.random;
        let mut reports = Vec::<Report>::new();
        let known = self.sent.borrow().get(id).and_then(|track| track.last().copied());
        for _ in 0..count {
            let last = reports.last().copied().or(known);
            let stays = last.is_some_and(|last| last.is_inside()) && random.chance(0.5);
            let at = match stays || random.chance(0.04) {
                true => Position {
                    x: AREA.min.x + random.fraction(),
                    y: AREA.min.y + random.fraction(),
                },
                false => random_position(random),
            };
            let step_ms = random.millis(1_000..STEP_MS_MAX).as_millis() as u64;
            reports.push(Report {
                time: UnixMs(last.map_or(self.from, |it| it.time).0 + step_ms),
                at,
            });
        }
        reports.retain(|report| report.time < self.world.wall());
        reports
    }

    /// Sends a van's next reports, or those again that are not acknowledged. Returns whether all are acknowledged.
    pub async fn report(&self, machine: &Machine, id: &str, reports: &[Report]) -> bool {
        let acknowledged = self.acknowledged.borrow().get(id).cloned().unwrap_or_default();
        let track = [&acknowledged[..], reports].concat();
        self.sent.borrow_mut().insert(id.to_owned(), track.clone());
        let moves = Vec::from_iter(reports.iter().map(|report| {
            (id.parse().unwrap(), Move::to(Spot::of(report.at)).recorded_at(report.time).upsert())
        }));
        let send = async |node: Arc<Node>| node.apply_moves(moves, WriteOptions::safe()).await;
        let is_acknowledged =
            matches!(machine.call(send).await, Some(Ok(all)) if all.iter().all(Result::is_ok));
        if is_acknowledged {
            self.acknowledged.borrow_mut().insert(id.to_owned(), track);
        }
        is_acknowledged
    }

    /// Returns the ids of the segments; none if the listing fails.
    pub async fn segments(&self, machine: &Machine) -> Vec<String> {
        let list = async |node: Arc<Node>| node.list_network("history:", None, 100).await;
        let page = machine.call(list).await.and_then(Result::ok);
        page.into_iter().flat_map(|page| page.items).map(|item| item.id.to_string()).collect()
    }

    /// Searches all vans, and checks the result. Returns whether there is one.
    pub async fn search(
        &self,
        machine: &Machine,
        question: Question,
        limit: usize,
    ) -> Result<bool, String> {
        let acknowledged = self.acknowledged.borrow().clone();
        let mut query = HistoryQuery::of_prefix("van:");
        query.from = Some(self.from);
        query.limit = Some(limit);
        let found = match machine.call(|node| find(node, question, query)).await {
            Some(Ok(found)) => found,
            Some(Err(error)) if !is_transient(&error) => {
                return Err(format!("wrong error: {} has {error}", machine.host));
            }
            _ => {
                self.count("failed search");
                return Ok(false);
            }
        };
        self.count("complete search");
        let checked = found.check(&acknowledged, &self.sent.borrow());
        let time = self.world.elapsed();
        checked.map_err(|error| {
            format!("{error}, in {question:?} at {} after {time:?}", machine.host)
        })?;
        Ok(true)
    }
}

fn is_transient(error: &ServiceError) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Busy | ErrorKind::OutcomeUnknown)
}

async fn find(
    node: Arc<Node>,
    question: Question,
    query: HistoryQuery,
) -> Result<Found, ServiceError> {
    let areas = match question {
        Question::VisitsToArea => VisitAreas::Area(Area::new(Shape::Box(AREA)).unwrap()),
        Question::VisitsToFences => VisitAreas::Fences("site:".into()),
        Question::Trips => {
            let mut options = TripOptions::default();
            options.stop_radius = Some(1e-9);
            let trips = read_pages(query, async |query| node.trips(query, options).await);
            return trips.await.map(Found::Trips);
        }
    };
    let visits = read_pages(query, async |query| node.visits(query, areas.clone(), 0.0).await);
    visits.await.map(Found::Visits)
}

async fn read_pages<T>(
    mut query: HistoryQuery,
    read: impl AsyncFn(HistoryQuery) -> Result<HistoryPage<T>, ServiceError>,
) -> Result<Vec<T>, ServiceError> {
    let mut items = Vec::new();
    loop {
        let page = read(query.clone()).await?;
        items.extend(page.items);
        query.cursor = page.next;
        if query.cursor.is_none() {
            return Ok(items);
        }
    }
}
