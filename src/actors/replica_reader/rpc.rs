//! RPC handler for other members' listings, lookups and spatial queries. Its input is untrusted.

use std::{
    future::ready,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::{
    group_view::GroupView,
    handles::shared_state::RepairStatusCell,
    messages::{outbox::OutboxMsg, replica_reader::ReplicaReaderMsg},
    rpc::codec,
    shared::local_read,
};
use nomad_core::{
    filter::FILTER_BYTES_MAX,
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
    read::{
        compaction::{CompactionProgress, CompactionRequest},
        inspection::{Findings, Inspection},
        listing::{
            CurrentQuery, LISTED_MAX, ListingQuery, ListingRequest, ListingResponse,
            MemberSpatialPage,
        },
        node_summary::NodeSummary,
        report_problems::ReportProblems,
    },
    register::error::ensure_member,
    spatial::{Effort, LONG_PAGE_MAX, Positions, SpatialSearch, Target, fit_into_message},
    world::AREA_BYTES_MAX,
};
use nomad_ports::{InlinePause, ObjectStore, PeerHandler};
use nomad_runtime::{ActorSystem, Address, Outcome, RequestContext, StepGuard, Traceable};

/// Deadline of a request; its sender waits no longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum request size: the largest area with a prefix, a cursor, a filter and an order. A list of ids is smaller.
const BODY_BYTES_MAX: usize = AREA_BYTES_MAX + 4 * ObjectId::BYTES_MAX + 3 * FILTER_BYTES_MAX;
const _: () =
    assert!(BODY_BYTES_MAX >= LISTED_MAX * (ObjectId::BYTES_MAX + 32) + 3 * FILTER_BYTES_MAX);

/// The first byte of a [`CurrentQuery`].
pub const CURRENT_QUERY_ENCODING: u8 = 9;

type Summarize = dyn Fn() -> Option<NodeSummary> + Send + Sync;
type Compact = dyn Fn(CompactionRequest) -> BoxFuture<'static, CompactionProgress> + Send + Sync;
type Inspect = dyn Fn(&Inspection) -> Option<Findings> + Send + Sync;

/// What other nodes may ask about this one. The edge provides it, because only the edge sees all parts of the node.
#[derive(Default)]
pub struct EdgeHooks {
    pub summary: OnceLock<Box<Summarize>>,
    /// Runs a step of a requested compaction.
    pub compaction: OnceLock<Box<Compact>>,
    /// Inspects the actors or the traces.
    pub inspection: OnceLock<Box<Inspect>>,
    pub report_problems: Mutex<ReportProblems>,
}

/// A query that is served on the link's task, as a step of the actor.
struct ShortQuery;

impl Traceable for ShortQuery {
    fn kind(&self) -> &'static str {
        "Spatial"
    }
}

/// Decodes requests, passes them to `replica_reader`, and encodes the responses.
pub struct ListingRpcHandler {
    system: ActorSystem,
    actor: Address<ReplicaReaderMsg>,
    outbox: Address<OutboxMsg>,
    view: GroupView,
    store: Arc<dyn ObjectStore>,
    repair: Arc<RepairStatusCell>,
    from: Arc<str>,
    /// Limits the time that queries take on a link's task, which also reads the frames of replication.
    inline_pause: InlinePause,
    pub edge: Arc<EdgeHooks>,
}

impl ListingRpcHandler {
    pub fn new(
        system: ActorSystem,
        (actor, outbox): (Address<ReplicaReaderMsg>, Address<OutboxMsg>),
        view: GroupView,
        (store, repair): (Arc<dyn ObjectStore>, Arc<RepairStatusCell>),
    ) -> Self {
        Self {
            system,
            actor,
            outbox,
            view,
            store,
            repair,
            from: "link".into(),
            inline_pause: InlinePause::default(),
            edge: Arc::default(),
        }
    }

    /// Decodes a request, and checks that both nodes are members of the group that it names. Every spatial query
    /// becomes a search.
    fn decode_request(&self, from: NodeId, body: &[u8]) -> Result<ListingRequest, String> {
        if body.len() > BODY_BYTES_MAX {
            let len = body.len();
            return Err(format!("the request has {len} bytes; the limit is {BODY_BYTES_MAX}"));
        }
        let request = if body.first() == Some(&CURRENT_QUERY_ENCODING) {
            let CurrentQuery { group, query } = codec::decode(CURRENT_QUERY_ENCODING, body)?;
            ListingRequest::Search {
                group,
                search: query.into(),
                positions: Positions::Live,
                needs_current: true,
            }
        } else {
            codec::decode(codec::ENCODING, body)?
        };
        let view = self.view.load();
        let group = request.group();
        let table = view.group().filter(|table| table.name == group);
        if table.is_none_or(|table| !table.entries.contains_key(&from)) {
            return Err(format!("the two nodes are not both members of {group:?}"));
        }
        match request {
            ListingRequest::Lookup { ids, .. } if ids.len() > LISTED_MAX => {
                Err(format!("the lookup names {} objects; the limit is {LISTED_MAX}", ids.len()))
            }
            ListingRequest::Candidates { query, .. } if !query.is_valid() => {
                Err("the search in the history exceeds a limit".to_owned())
            }
            ListingRequest::Spatial { group, query, positions } => Ok(ListingRequest::Search {
                group,
                search: query.into(),
                positions,
                needs_current: false,
            }),
            request => Ok(request),
        }
    }

    /// Runs a query if that is likely to take less time than handing it to a blocking thread.
    fn query_inline(
        &self,
        trace: TraceContext,
        search: &SpatialSearch,
    ) -> Option<MemberSpatialPage> {
        let Self { system, actor, store, from, inline_pause, .. } = self;
        let start = system.clock.monotonic();
        if !(search.is_short() && (search.query.is_short() || search.target == Target::Shapes))
            || !inline_pause.is_over(start)
        {
            return None;
        }
        let (cx, times) = (RequestContext { trace, deadline: None }, (start, None));
        let mut step =
            StepGuard::begin(system, actor.stats(), cx, Arc::clone(from), times, &ShortQuery);
        let found = local_read::query(
            &**store,
            search,
            system.clock.wall(),
            (Positions::Live, Effort::Brief),
        );
        step.end(Outcome::Done("queried"));
        inline_pause.on_work(start, system.clock.monotonic());
        found.page.is_some().then_some(found)
    }
}

impl PeerHandler for ListingRpcHandler {
    fn handle_request(
        &self,
        from: NodeId,
        trace: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let request = self.decode_request(from, &body);
        if matches!(&request, Ok(ListingRequest::Search { search, .. }) if search.target == Target::Shapes)
        {
            // A new member may not have begun yet.
            self.store.index_shapes(self.view.load().world.geometry);
        }
        if let Ok(ListingRequest::Search {
            search,
            positions: Positions::Live,
            needs_current,
            ..
        }) = &request
        {
            let is_refused = *needs_current && !self.repair.read().is_current;
            let found = match is_refused {
                true => Some(MemberSpatialPage {
                    page: None,
                    locked: Vec::new(),
                    departure_age_ms: u64::MAX,
                }),
                false => self.query_inline(trace, search),
            };
            if let Some(found) = found {
                return Box::pin(ready(codec::encode(
                    codec::ENCODING,
                    &ListingResponse::Spatial(found),
                )));
            }
        }
        let deadline = self.system.clock.monotonic().plus_us(REQUEST_TIMEOUT.as_micros() as u64);
        let (actor, name) = (self.actor.clone(), Arc::clone(&self.from));
        let (view, world) = (self.view.clone(), self.view.load().world);
        let outbox = self.outbox.clone();
        let edge = Arc::clone(&self.edge);
        Box::pin(async move {
            let cx = RequestContext { trace, deadline: Some(deadline) };
            let request = request?;
            let group = request.group().to_owned();
            let response = match request {
                ListingRequest::Page { wanted: listing_query, .. } => {
                    let listing_query = ListingQuery {
                        limit: listing_query.limit.min(LISTED_MAX),
                        ..listing_query
                    };

                    let make =
                        |reply| ReplicaReaderMsg::List { listing_query, with_queued: false, reply };
                    let listed = actor.ask(&name, cx, make).await;
                    listed.map(|listed| {
                        listed.map(|(_, page, locked)| ListingResponse::Page(page, locked))
                    })
                }
                ListingRequest::Lookup { ids, .. } => {
                    let make = |reply| ReplicaReaderMsg::Lookup { ids, reply };
                    let known = actor.ask(&name, cx, make).await;
                    known.map(|known| known.map(ListingResponse::Entries))
                }
                ListingRequest::Spatial { .. } => unreachable!("it is decoded as a search"),
                ListingRequest::ShapeExtent { .. } => {
                    let make = |reply| ReplicaReaderMsg::ShapeExtent { world, reply };
                    let found = actor.ask(&name, cx, make).await;
                    found.map(|found| found.map(ListingResponse::ShapeExtent))
                }
                ListingRequest::Evaluate { evaluation, .. } => {
                    let make =
                        |reply| ReplicaReaderMsg::Evaluate { evaluation: evaluation.into(), reply };
                    let verdicts = actor.ask(&name, cx, make).await;
                    verdicts.map(|verdicts| verdicts.map(ListingResponse::Verdicts))
                }
                ListingRequest::Search { mut search, positions, .. } => {
                    search.query.limit = search.query.limit.min(LONG_PAGE_MAX);
                    let query = search.query.clone();
                    let make = |reply| ReplicaReaderMsg::Spatial {
                        search: search.into(),
                        positions,
                        reply,
                    };
                    let mut found = actor.ask(&name, cx, make).await;
                    if let Ok(Ok(member)) = &mut found
                        && let Some(page) = &mut member.page
                    {
                        fit_into_message(page, &query);
                    }
                    found.map(|found| found.map(ListingResponse::Spatial))
                }
                ListingRequest::Summary { .. } => Ok(Ok(ListingResponse::Summary(
                    edge.summary.get().and_then(|build| build()).map(Box::new),
                ))),
                ListingRequest::Inspect { inspection, .. } => Ok(Ok(ListingResponse::Findings(
                    edge.inspection.get().and_then(|inspect| inspect(&inspection)).map(Box::new),
                ))),
                ListingRequest::Compaction { request, .. } => {
                    let run = edge.compaction.get().ok_or("this node is starting")?;
                    Ok(Ok(ListingResponse::Compaction(run(request).await)))
                }
                ListingRequest::ReportProblems { prefix, .. } => Ok(Ok(
                    ListingResponse::ReportProblems(edge.report_problems.lock().page(&prefix)),
                )),
                ListingRequest::Candidates { query, .. } => {
                    let make = |reply| ReplicaReaderMsg::Candidates { query: query.into(), reply };
                    let named = actor.ask(&name, cx, make).await;
                    named.map(|named| named.map(ListingResponse::Candidates))
                }
                ListingRequest::Flush { id, .. } => {
                    let make = |reply| OutboxMsg::Flush { id, until: deadline, reply };
                    let flushed = outbox.ask(&name, cx, make).await;
                    flushed.map(|is_flushed| Ok(ListingResponse::Flushed(is_flushed)))
                }
                ListingRequest::Density { .. } => {
                    let make = |reply| ReplicaReaderMsg::Density { world, reply };
                    let counted = actor.ask(&name, cx, make).await;
                    counted.map(|counted| counted.map(ListingResponse::Density))
                }
            };
            ensure_member(&view.load(), &group).map_err(|error| error.to_string())?;
            let response = response.map_err(|error| error.to_string())?;
            codec::encode(codec::ENCODING, &response.map_err(|error| error.to_string())?)
        })
    }

    /// This service has no notifications.
    fn handle_notification(&self, _: NodeId, _: TraceContext, _: Bytes) {}
}
