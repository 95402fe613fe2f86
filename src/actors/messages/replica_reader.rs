//! The messages of the `replica_reader` actor.

use strum::IntoStaticStr;

use crate::shared::local_read::Fetched;
use nomad_core::{
    group::RetrievalMode,
    history_jobs::search::{CandidatePage, CandidateQuery},
    model::object::ObjectId,
    read::listing::{
        Evaluation, ListingEntry, ListingPage, ListingQuery, MemberSpatialPage, QueuedWrites,
    },
    spatial::{Density, Positions, SpatialSearch},
    world::{Extent, World},
};
use nomad_ports::object_store::StoreError;
use nomad_runtime::{Reply, Traceable, actor_message};

/// The fast writes, the replicas and the locked objects in a page of a listing.
pub type LocalPage = (QueuedWrites, ListingPage, Vec<ObjectId>);

#[derive(Debug, IntoStaticStr)]
pub enum ReplicaReaderMsg {
    /// Ask: reads one object.
    Get { id: ObjectId, mode: RetrievalMode, reply: Reply<Result<Fetched, StoreError>> },
    /// Ask: lists one page of the local replicas.
    List {
        listing_query: ListingQuery,
        /// Whether to include the fast writes in the outbox.
        with_queued: bool,
        reply: Reply<Result<LocalPage, StoreError>>,
    },
    /// Ask: the local state of the given objects of the group.
    Lookup {
        ids: Vec<ObjectId>,
        /// One entry per id, in the same order.
        reply: Reply<Result<Vec<ListingEntry>, StoreError>>,
    },
    /// Ask: a spatial query over the local replicas.
    Spatial {
        search: Box<SpatialSearch>,
        positions: Positions,
        reply: Reply<Result<MemberSpatialPage, StoreError>>,
    },
    /// Ask: counts the local replicas by area.
    Density { world: World, reply: Reply<Result<Density, StoreError>> },
    /// Ask: where the local replicas have shapes; `None` until those are indexed.
    ShapeExtent { world: World, reply: Reply<Result<Option<Extent>, StoreError>> },
    /// Ask: tests values of the local replicas.
    Evaluate { evaluation: Box<Evaluation>, reply: Reply<Result<Vec<Option<bool>>, StoreError>> },
    /// Ask: the local candidates of a search in the history; `None` until the segments are indexed.
    Candidates {
        query: Box<CandidateQuery>,
        reply: Reply<Result<Option<CandidatePage>, StoreError>>,
    },
}

impl Traceable for ReplicaReaderMsg {
    fn kind(&self) -> &'static str {
        self.into()
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Get { id, .. } => Some(id),
            Self::List { .. }
            | Self::Lookup { .. }
            | Self::Spatial { .. }
            | Self::Density { .. }
            | Self::ShapeExtent { .. }
            | Self::Candidates { .. }
            | Self::Evaluate { .. } => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Get { mode, .. } => format!("mode {}", mode.as_str()),
            Self::List { listing_query: ListingQuery { prefix, after, limit }, .. } => {
                format!("prefix {prefix:?}, after {after:?}, at most {limit}")
            }
            Self::Lookup { ids, .. } => format!("{} objects", ids.len()),
            Self::Evaluate { evaluation, .. } => format!("{} objects", evaluation.objects.len()),
            Self::Candidates { query, .. } => format!("{:?} from {:?}", query.source, query.start),
            Self::Density { .. } | Self::ShapeExtent { .. } => self.kind().to_owned(),
            Self::Spatial { search, .. } => {
                let query = &search.query;
                format!("from {:?}, in {:?}, at most {}", query.from, query.area, query.limit)
            }
        }
    }
}

actor_message!(ReplicaReaderMsg, asks: Get | List | Lookup | Spatial | Density | ShapeExtent | Evaluate | Candidates);
