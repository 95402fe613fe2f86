//! A sweep: one pass over all objects that this node publishes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{PublisherEffect, SweepCursor};
use crate::{
    model::{object::ObjectId, time::MonotonicUs},
    register::RegisterCursor,
};

/// The next page is read once fewer ids than this are left.
const PAGE_LOW: usize = 256;

#[derive(Debug)]
pub(super) struct Sweep {
    /// Sequence number, to discard pages read for an earlier sweep.
    pub number: u64,
    /// When it has begun or, after a restart, resumed.
    pub since: MonotonicUs,
    /// The group epoch for which the sweep counts.
    pub epoch: u64,
    /// Listed objects whose publication has not begun.
    pub ids: VecDeque<ObjectId>,
    /// Objects whose publication was in flight when the sweep began. They are published again,
    /// since the group may be draining or the object changed by now.
    pub in_flight_at_start: BTreeSet<ObjectId>,
    /// Exclusive cursor of the next page.
    after: Option<ObjectId>,
    listing: Listing,
    pages: u64,
    /// Listed objects that are not published yet, with the number and cursor of their page.
    unpublished: BTreeMap<ObjectId, (u64, Option<ObjectId>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Listing {
    Paused,
    Reading,
    Finished,
}

impl Sweep {
    pub fn new(
        number: u64,
        since: MonotonicUs,
        from: SweepCursor,
        in_flight_at_start: BTreeSet<ObjectId>,
    ) -> Self {
        Self {
            number,
            since,
            epoch: from.epoch,
            ids: VecDeque::new(),
            in_flight_at_start,
            after: from.after,
            listing: Listing::Paused,
            pages: 0,
            unpublished: BTreeMap::new(),
        }
    }

    /// Starts reading the next page, if it is needed.
    pub fn list(&mut self) -> Option<PublisherEffect> {
        (self.listing == Listing::Paused && self.ids.len() < PAGE_LOW).then(|| {
            self.listing = Listing::Reading;
            PublisherEffect::List { sweep: self.number, after: self.after.clone() }
        })
    }

    pub fn on_page(&mut self, ids: Vec<ObjectId>, next: Option<ObjectId>) {
        self.pages += 1;
        let page = (self.pages, self.after.clone());
        self.unpublished.extend(ids.iter().map(|id| (id.clone(), page.clone())));
        self.ids.extend(ids);
        self.listing = if next.is_some() { Listing::Paused } else { Listing::Finished };
        self.after = next.or(page.1);
    }

    pub fn on_published(&mut self, id: &ObjectId) {
        self.unpublished.remove(id);
    }

    /// Returns the position up to which the objects are listed; `None` once all are.
    pub fn listed_until(&self) -> Option<RegisterCursor> {
        let until = || self.after.as_ref().map(RegisterCursor::of).unwrap_or_default();
        (self.listing != Listing::Finished).then(until)
    }

    pub fn is_finished(&self) -> bool {
        self.listing == Listing::Finished && self.unpublished.is_empty()
    }

    /// Returns the point up to which everything is published.
    pub fn cursor(&self) -> SweepCursor {
        let first_open = self.unpublished.values().min_by_key(|(page, _)| *page);
        let after = first_open.map_or(&self.after, |(_, after)| after).clone();
        SweepCursor { epoch: self.epoch, after }
    }
}
