//! Network-wide listing (network rule 7): merges the groups' pages into one.
//!
//! The directory says which ids may exist, because an id stays in its slot while its object moves.
//! The groups' own listings supply most objects' metadata in bulk. They can miss an object that
//! moves, so each id that no group has listed is then read at its home.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::listing::{LISTED_MAX, ListingEntry, ListingPage, ListingQuery, QueuedWrites};
use crate::{
    model::{
        object::{ObjectId, ObjectMeta},
        time::UnixMs,
    },
    network::slot::SLOTS,
};

/// Number of ids that a group is asked for in addition to its share, to allow for chance.
const SHARE_SLACK: usize = 16;

/// A page from members that include one of every write quorum. It omits no id that existed
/// throughout the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumPage {
    /// The objects on which the replicas agree.
    pub found: Vec<ObjectMeta>,
    /// The ids of objects that may exist.
    pub unresolved: Vec<ObjectId>,
    /// The id up to which the page is complete; `None` means to the end.
    pub next: Option<ObjectId>,
}

impl QuorumPage {
    pub fn id_count(&self) -> usize {
        self.found.len() + self.unresolved.len()
    }

    /// Turns a page of directory entries, whose ids start with `prefix`, into the ids that they
    /// name. Returns `None` if one of them names no valid id.
    pub fn into_entry_ids(self, prefix: &str) -> Option<Self> {
        let named = |entry: ObjectId| ObjectId::parse(entry.as_str().strip_prefix(prefix)?).ok();
        let entries = self.found.into_iter().map(|meta| meta.id).chain(self.unresolved);
        let unresolved = entries.map(named).collect::<Option<_>>()?;
        let next = match self.next {
            Some(next) => Some(named(next)?),
            None => None,
        };
        Some(Self { found: Vec::new(), unresolved, next })
    }
}

/// Returns how many directory entries to request from the owner of `slot_count` slots, for a page
/// of `limit` ids. Too few only make the page short.
pub fn directory_share(limit: usize, slot_count: u32) -> usize {
    limit.min(2 * limit * slot_count as usize / usize::from(SLOTS) + SHARE_SLACK)
}

/// Merges the groups' pages. It holds at most one page of ids at any time.
#[derive(Debug)]
pub struct NetworkMerge {
    wanted: ListingQuery,
    /// The id up to which the result is complete; `None` means to the end.
    until: Option<ObjectId>,
    /// The state of each id; `None` while it is unresolved.
    rows: BTreeMap<ObjectId, Option<ListingEntry>>,
    queued: BTreeMap<ObjectId, ListingEntry>,
}

impl NetworkMerge {
    /// Starts a merge with the fast writes in this node's outbox. Read them before the groups'
    /// pages: an entry leaves the outbox only after its home has it.
    pub fn new(wanted: ListingQuery, queued: QueuedWrites) -> Self {
        let rows = queued.entries.iter().map(|(id, _)| (id.clone(), None)).collect();
        let (until, queued) = (queued.next, queued.entries.into_iter().collect());
        let mut merge = Self { wanted, until, rows, queued };
        merge.trim();
        merge
    }

    /// Returns the last id that can be on the page; `None` if any can.
    pub fn until(&self) -> Option<&ObjectId> {
        self.until.as_ref()
    }

    /// Adds a group's directory entries or objects. Returns `false` and ignores the page if it does
    /// not match the query.
    pub fn add_page(&mut self, page: QuorumPage) -> bool {
        let found = page.found.iter().map(|meta| &meta.id);
        let mut ids = found.chain(&page.unresolved).chain(&page.next);
        if page.id_count() > LISTED_MAX || !ids.all(|id| self.wanted.covers(id)) {
            return false;
        }
        for id in page.unresolved {
            self.rows.entry(id).or_default();
        }
        for meta in page.found {
            // An object in transfer can be in two groups.
            let row = self.rows.entry(meta.id.clone()).or_default();
            if row.as_ref().and_then(ListingEntry::version) < Some(meta.version) {
                *row = Some(ListingEntry::Live(meta));
            }
        }
        self.until = [self.until.take(), page.next].into_iter().flatten().min();
        self.trim();
        true
    }

    fn trim(&mut self) {
        if let Some(until) = &self.until {
            self.rows.retain(|id, _| id <= until);
        }
        while self.rows.len() > self.wanted.limit {
            self.rows.pop_last();
            self.until = self.rows.last_key_value().map(|(id, _)| id.clone());
        }
    }

    /// Returns the ids that must be read at their homes, in order.
    pub fn unresolved(&self) -> Vec<ObjectId> {
        self.rows.iter().filter(|(_, row)| row.is_none()).map(|(id, _)| id.clone()).collect()
    }

    /// Applies the result of such a read.
    pub fn resolve(&mut self, id: &ObjectId, meta: Option<ObjectMeta>) {
        if let Some(row) = self.rows.get_mut(id) {
            *row = Some(meta.map_or(ListingEntry::Nothing, ListingEntry::Live));
        }
    }

    /// Returns the page, which ends before the first unresolved id. `None` if that is the first id.
    pub fn page(mut self, now: UnixMs) -> Option<ListingPage> {
        let (mut items, mut last) = (Vec::new(), None);
        for (id, row) in self.rows {
            let Some(row) = row else {
                return last.map(|last| ListingPage { items, next: Some(last) });
            };
            let states = self.queued.remove(&id).into_iter().chain([row]);
            if let Some(ListingEntry::Live(meta)) = states.max_by_key(ListingEntry::version)
                && meta.expires_at.is_none_or(|at| !at.is_over(now))
            {
                items.push(meta);
            }
            last = Some(id);
        }
        Some(ListingPage { items, next: self.until })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{
        fixtures::{id, meta, wanted},
        model::object::Version,
        network::slot::slot_of,
    };

    const NOW: UnixMs = UnixMs(5);

    fn unresolved(names: &[&str], next: Option<&str>) -> QuorumPage {
        let unresolved = names.iter().map(|name| id(name)).collect();
        QuorumPage { found: Vec::new(), unresolved, next: next.map(id) }
    }

    fn found(name: &str, version: u64) -> QuorumPage {
        QuorumPage { found: vec![meta(&id(name), version)], ..QuorumPage::default() }
    }

    fn names(page: &ListingPage) -> Vec<&str> {
        page.items.iter().map(|item| item.id.as_str()).collect()
    }

    /// Returns the first ids that match a query, and the cursor after them.
    fn first<'a>(
        ids: impl Iterator<Item = &'a ObjectId>,
        query: &ListingQuery,
    ) -> (Vec<ObjectId>, Option<ObjectId>) {
        let mut covered = ids.filter(|id| query.covers(id)).cloned();
        let ids: Vec<_> = covered.by_ref().take(query.limit).collect();
        let next = covered.next().and(ids.last()).cloned();
        (ids, next)
    }

    /// Lists a random network whose objects move between any two requests, and whose directory has
    /// entries of deleted objects. Returns whether the listing is exact.
    fn is_exact(seed: u64, walks_directory: bool) -> bool {
        let mut rng = SmallRng::seed_from_u64(seed);
        let groups: u16 = rng.random_range(1..9);
        let entries: BTreeSet<_> =
            (0..rng.random_range(0..300)).map(|n| id(&format!("o{n}"))).collect();
        let mut homes: BTreeMap<_, _> = entries.iter().map(|id| (id.clone(), 0)).collect();
        homes.retain(|_, _| rng.random_bool(0.8));
        let (mut query, mut listed) = (wanted(rng.random_range(1..120)), Vec::new());
        loop {
            let mut merge = NetworkMerge::new(query.clone(), QueuedWrites::default());
            for group in (0..groups).filter(|_| walks_directory) {
                let limit = directory_share(query.limit, (SLOTS / groups).into());
                let own = entries.iter().filter(|id| slot_of(id) % groups == group);
                let (unresolved, next) = first(own, &ListingQuery { limit, ..query.clone() });
                assert!(merge.add_page(QuorumPage { found: Vec::new(), unresolved, next }));
            }
            for group in 0..groups {
                homes.values_mut().for_each(|home| *home = rng.random_range(0..groups));
                let own = homes.iter().filter(|(_, home)| **home == group).map(|(id, _)| id);
                let (ids, next) = first(own, &query);
                let found = ids.iter().map(|id| meta(id, 1)).collect();
                assert!(merge.add_page(QuorumPage { found, unresolved: Vec::new(), next }));
            }
            for id in merge.unresolved() {
                merge.resolve(&id, homes.contains_key(&id).then(|| meta(&id, 1)));
            }
            let page = merge.page(NOW).unwrap();
            assert!(page.items.len() <= query.limit);
            listed.extend(page.items.into_iter().map(|item| item.id));
            match page.next {
                Some(next) => query.after = Some(next.to_string()),
                None => return listed.iter().eq(homes.keys()),
            }
        }
    }

    #[test]
    fn moving_objects_are_listed_exactly_once() {
        for seed in 0..200 {
            assert!(is_exact(seed, true), "NOMAD_SEED={seed}");
        }
    }

    #[test]
    fn listing_without_directory_misses_moving_objects() {
        assert!((0..20).any(|seed| !is_exact(seed, false)));
    }

    #[test]
    fn newest_of_two_groups_and_outbox_wins() {
        let gone = |time| ListingEntry::Gone(Version { time, node: 1 });
        let entries = vec![
            (id("deleted"), gone(2)),
            (id("new"), ListingEntry::Live(meta(&id("new"), 1))),
            (id("recreated"), gone(2)),
        ];
        let mut merge = NetworkMerge::new(wanted(9), QueuedWrites { entries, next: None });
        for (name, version) in [("deleted", 1), ("recreated", 3), ("twice", 5), ("twice", 4)] {
            assert!(merge.add_page(found(name, version)));
        }
        assert_eq!(merge.unresolved(), [id("new")]);
        merge.resolve(&id("new"), None);
        let page = merge.page(NOW).unwrap();
        assert_eq!(names(&page), ["new", "recreated", "twice"]);
        assert_eq!(page.items[2].version.time, 5);
    }

    #[test]
    fn page_ends_before_first_unresolved_id() {
        let start = || {
            let mut merge = NetworkMerge::new(wanted(9), QueuedWrites::default());
            merge.add_page(unresolved(&["a", "b", "c"], None));
            merge.add_page(found("c", 1));
            merge
        };
        assert_eq!(start().page(NOW), None);
        let mut merge = start();
        merge.resolve(&id("a"), None);
        assert_eq!(merge.page(NOW), Some(ListingPage { items: Vec::new(), next: Some(id("a")) }));
    }

    #[test]
    fn page_not_matching_query_is_ignored() {
        let query = ListingQuery { prefix: "p/".into(), after: Some("p/b".into()), limit: 2 };
        for page in [unresolved(&["p/b"], None), unresolved(&[], Some("p/a")), found("q", 1)] {
            let mut merge = NetworkMerge::new(query.clone(), QueuedWrites::default());
            assert!(!merge.add_page(page));
            assert_eq!(merge.page(NOW), Some(ListingPage::default()));
        }
    }

    #[test]
    fn directory_entries_become_unresolved_ids() {
        let entries =
            QuorumPage { found: found("d/a", 1).found, ..unresolved(&["d/b"], Some("d/c")) };
        assert_eq!(entries.into_entry_ids("d/"), Some(unresolved(&["a", "b"], Some("c"))));
        assert_eq!(unresolved(&["d/"], None).into_entry_ids("d/"), None);
    }
}
