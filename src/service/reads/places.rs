//! Answers which objects are near a point or in an area: from this node alone where it keeps a copy of every object, else from all members
//! of the group.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all, stream};

use super::ReadPath;
use crate::ServiceError;
use nomad_actors::{Context, replica_reader::ReplicaReaderMsg};
use nomad_core::{
    group::{RetrievalMode, replication::NotDone},
    listing::{ListingAnswer, ListingRequest, covers},
    model::time::MonotonicUs,
    spatial::{
        Density, PLACED_MAX, PlacedObject, SpatialMerge, SpatialPage, SpatialQuery,
        shows_all_writes,
    },
};

/// How many objects are read at a time whose replicas differ.
const READS_MAX: usize = 32;
/// How many questions one page may take: what members name may turn out to stand elsewhere.
const PARTS_MAX: usize = 8;
/// How long to wait before asking again a node that has just started.
const STARTING_PAUSE: Duration = Duration::from_millis(50);

/// What was found, and why there may be more.
#[derive(Debug, Default)]
pub struct PlacesFound {
    /// The objects.
    pub page: SpatialPage,
    /// Who has not answered; `None` = enough members have, for every object.
    pub missing: Option<ServiceError>,
}

impl ReadPath {
    /// Reads a page of the objects that a question wants.
    ///
    /// # Errors
    /// When not even this node can answer.
    pub async fn places(
        &self,
        from: &Arc<str>,
        cx: Context,
        query: SpatialQuery,
        mode: RetrievalMode,
    ) -> Result<PlacesFound, ServiceError> {
        let mut whole = PlacesFound::default();
        let mut part = query.clone();
        for _ in 0..query.limit.div_ceil(PLACED_MAX) + PARTS_MAX {
            part.limit = query.limit.saturating_sub(whole.page.items.len()).min(PLACED_MAX);
            let found = self.places_part(from, cx, &part, mode == RetrievalMode::Safe).await?;
            whole.missing = whole.missing.or(found.missing);
            whole.page.items.extend(found.page.items);
            whole.page.next = found.page.next;
            if whole.page.next.is_none() || whole.page.items.len() >= query.limit {
                break;
            }
            part.after.clone_from(&whole.page.next);
        }
        Ok(whole)
    }

    /// Reads a part that each member can answer at once.
    async fn places_part(
        &self,
        from: &Arc<str>,
        cx: Context,
        query: &SpatialQuery,
        is_safe: bool,
    ) -> Result<PlacesFound, ServiceError> {
        let view = self.view.load_full();
        let Some(table) = view.group() else { return Err(NotDone::NotReady.into()) };
        let (now, this) = (self.kit.clock.wall(), view.this.node);
        let own = self.own_places(cx, query).await?;
        let configuration = table.configuration();
        let is_alone = table.seats.len() == 1;
        if is_alone || (!is_safe && covers(configuration, &[this].into())) {
            return Ok(PlacesFound { page: own, missing: None });
        }
        let mut merge = SpatialMerge::new(query.clone(), now);
        merge.take(this, own);
        let question = ListingRequest::Places { group: table.name.clone(), query: query.clone() };
        let others = table.seats.keys().filter(|node| **node != this);
        let mut asks: stream::FuturesUnordered<_> =
            others.map(|node| self.ask_member(cx, &view, *node, &question)).collect();
        while let Some((node, answer)) = asks.next().await {
            let is_taken = match answer {
                Some(ListingAnswer::Places(Some(page))) => merge.take(node, page),
                _ => false,
            };
            if !is_taken {
                tracing::debug!(%node, "a member does not say where its objects stand");
            }
        }
        drop(asks);
        let is_complete = if is_safe {
            shows_all_writes(configuration, merge.answered())
        } else {
            covers(configuration, merge.answered())
        };
        let (answered, members) = (merge.answered().len(), table.seats.len());
        let mut missing =
            (!is_complete).then(|| NotDone::TooFewMembers { answered, members }.into());
        let disputed = merge.settle(configuration);
        let mut reads = stream::iter(disputed)
            .map(async |newest| {
                match self.read_safe(from, cx, &newest.id).await {
                    Ok((object, _)) => (object.as_ref().and_then(PlacedObject::of), None),
                    // What the members have said is the best that there is.
                    Err(error) => (Some(newest), Some(error)),
                }
            })
            .buffer_unordered(READS_MAX);
        while let Some((placed, error)) = reads.next().await {
            merge.learn(placed);
            missing = missing.or(error);
        }
        drop(reads);
        Ok(PlacesFound { page: merge.page(), missing })
    }

    /// Counts the objects of the group by where they stand: about, as long as they move.
    ///
    /// # Errors
    /// When not even this node can answer.
    pub async fn density(&self, from: &Arc<str>, cx: Context) -> Result<Density, ServiceError> {
        let view = self.view.load_full();
        let Some(table) = view.group() else { return Err(NotDone::NotReady.into()) };
        let (world, this) = (view.world, view.this.node);
        let make = |reply| ReplicaReaderMsg::Density { world, reply };
        let mut all = self.actor.ask(from, cx, make).await??;
        let configuration = table.configuration();
        if covers(configuration, &[this].into()) {
            return Ok(all);
        }
        let question = ListingRequest::Density { group: table.name.clone() };
        let others = table.seats.keys().filter(|node| **node != this);
        let asked = others.map(|node| self.ask_member(cx, &view, *node, &question));
        let mut answered = 1;
        for (_, answer) in join_all(asked).await {
            if let Some(ListingAnswer::Density(density)) = answer {
                answered += 1;
                all.add(&density);
            }
        }
        // Each object was counted at each of its replicas that has answered.
        let members = configuration.members.len().max(1);
        let replicas = members.min(configuration.replication_factor as usize).max(1);
        all.scale(members as f64 / (answered * replicas) as f64);
        Ok(all)
    }

    /// Returns the time that is so much later than now.
    pub(crate) fn until_us(&self, us: u64) -> MonotonicUs {
        self.kit.clock.monotonic().plus_us(us)
    }

    /// Asks the own store, which may have been opened a moment ago.
    async fn own_places(
        &self,
        cx: Context,
        query: &SpatialQuery,
    ) -> Result<SpatialPage, ServiceError> {
        loop {
            if let Some(page) = self.store.places(query, self.kit.clock.wall()) {
                return Ok(page);
            }
            let now = self.kit.clock.monotonic();
            let left = cx.deadline.map_or(0, |deadline| deadline.since(now));
            if Duration::from_micros(left) <= STARTING_PAUSE {
                return Err(nomad_ports::object_store::StoreError::Reopening.into());
            }
            tokio::time::sleep(STARTING_PAUSE).await;
        }
    }
}
