//! Group-wide listing: merges the members' pages into one.
//!
//! Each object appears once, with the newest version seen. Replicas that disagree are queried
//! again; otherwise a copy that missed a delete would resurrect the object. Members are not
//! trusted: a page that does not match its request is ignored.
//! A filter is applied to the merged page, because a member may list an older version.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    filter::Criteria,
    group::{layout::Layout, table::Configuration},
    history_jobs::search::{CandidatePage, CandidateQuery},
    model::{
        node_id::NodeId,
        object::{ObjectId, ObjectMeta, Version},
        time::UnixMs,
    },
    register::{ReplicaSet, Value},
    spatial::{Density, Positions, SpatialQuery, SpatialResponse, SpatialSearch},
    world::Extent,
};

/// Maximum number of objects in one member's page, and in one lookup.
pub const LISTED_MAX: usize = 1_000;

/// Selects a page of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListingQuery {
    /// Only ids with this prefix are listed.
    pub prefix: String,
    /// Exclusive cursor: the page starts after this string, which need not be an id.
    pub after: Option<String>,
    /// Maximum number of objects.
    pub limit: usize,
}

/// A page of a listing, sorted by id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListingPage {
    /// The metadata of the page's objects.
    pub items: Vec<ObjectMeta>,
    /// The cursor for the next page; `None` on the last one.
    pub next: Option<ObjectId>,
}

/// An object's state on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListingEntry {
    /// The object exists.
    Live(ObjectMeta),
    /// The object is deleted or expired.
    Gone(Version),
    /// The node has no record of the object.
    Nothing,
}

impl ListingEntry {
    /// Returns the state of `value` at `now`.
    pub fn from_value(value: &Value, now: UnixMs) -> Self {
        match value {
            Value::Live(object) if !object.is_expired(now) => Self::Live(object.meta()),
            value => value.version().map_or(Self::Nothing, Self::Gone),
        }
    }

    /// Returns the entry's version, if it has one.
    pub fn version(&self) -> Option<Version> {
        match self {
            Self::Live(meta) => Some(meta.version),
            Self::Gone(version) => Some(*version),
            Self::Nothing => None,
        }
    }
}

/// A page of the fast writes in a node's outbox, sorted by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueuedWrites {
    /// The state that each write gives its object.
    pub entries: Vec<(ObjectId, ListingEntry)>,
    /// The id up to which the page is complete; `None` if there are no more writes.
    pub next: Option<ObjectId>,
}

/// A listing request from one member of a group to another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ListingRequest {
    /// Asks for a page of the member's objects.
    Page {
        /// The group's name.
        group: String,
        /// The page to return, of at most [`LISTED_MAX`] objects.
        wanted: ListingQuery,
    },
    /// Asks for the state of specific objects.
    Lookup {
        /// The group's name.
        group: String,
        /// At most [`LISTED_MAX`] ids.
        ids: Vec<ObjectId>,
    },
    /// Runs a spatial query over the member's objects.
    Spatial {
        /// The group's name.
        group: String,
        /// The query, with a limit of at most
        /// [`LONG_PAGE_MAX`](crate::spatial::LONG_PAGE_MAX).
        query: SpatialQuery,
        /// The positions that it sees.
        positions: Positions,
    },
    /// Asks for the density of the member's objects.
    Density {
        /// The group's name.
        group: String,
    },
    /// Like `Spatial`, for a search that is not plain.
    Search {
        group: String,
        search: SpatialSearch,
        positions: Positions,
        /// Whether it is answered like a [`CurrentQuery`].
        needs_current: bool,
    },
    /// Asks where the member has shapes.
    ShapeExtent {
        group: String,
    },
    /// Asks which of at most [`LISTED_MAX`] values match.
    Evaluate {
        group: String,
        evaluation: Evaluation,
    },
    /// Asks for the member's summary.
    Summary {
        group: String,
    },
    Compaction {
        group: String,
        request: super::compaction::CompactionRequest,
    },
    /// Asks for the problems of the devices whose ids have a prefix.
    ReportProblems {
        group: String,
        prefix: String,
    },
    /// Asks for the candidates of a search in the history.
    Candidates {
        group: String,
        query: CandidateQuery,
    },
    /// Asks the member to replicate an object's entries in its outbox. Since wire version 12.
    Flush {
        group: String,
        id: ObjectId,
    },
    /// Asks about the member's actors or traces. Since wire version 12.
    Inspect {
        group: String,
        inspection: super::inspection::Inspection,
    },
}

/// A request to test versions of objects. Its response has a verdict for each, or `None` if the version
/// is not at hand.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Evaluation {
    pub criteria: Criteria,
    pub objects: Vec<(ObjectId, Version)>,
}

impl ListingRequest {
    /// Returns the name of the addressed group.
    pub fn group(&self) -> &str {
        match self {
            Self::Page { group, .. }
            | Self::Lookup { group, .. }
            | Self::Spatial { group, .. }
            | Self::Density { group }
            | Self::Search { group, .. }
            | Self::ShapeExtent { group }
            | Self::Summary { group }
            | Self::Compaction { group, .. }
            | Self::ReportProblems { group, .. }
            | Self::Candidates { group, .. }
            | Self::Flush { group, .. }
            | Self::Inspect { group, .. }
            | Self::Evaluate { group, .. } => group,
        }
    }
}

/// A fast spatial query that a member answers only if it knows of no write that it has missed; otherwise its response has no page. Since wire
/// version 9.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CurrentQuery {
    /// The group's name.
    pub group: String,
    pub query: SpatialQuery,
}

/// The response to a [`ListingRequest`] or a [`CurrentQuery`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ListingResponse {
    /// The requested page, and the member's locked objects that belong in it.
    Page(ListingPage, Vec<ObjectId>),
    /// The state of each object, in the order of the request.
    Entries(Vec<ListingEntry>),
    /// Object counts per grid square.
    Density(Density),
    Spatial(MemberSpatialPage),
    /// `None` while the member's index of shapes is loading.
    ShapeExtent(Option<Extent>),
    Verdicts(Vec<Option<bool>>),
    /// `None` while the member starts.
    Summary(Option<Box<super::node_summary::NodeSummary>>),
    Compaction(super::compaction::CompactionProgress),
    ReportProblems(super::report_problems::ProblemPage),
    /// `None` until the member's index of segments is complete.
    Candidates(Option<CandidatePage>),
    /// Whether the entries have been replicated in time.
    Flushed(bool),
    /// `None` while the member starts.
    Findings(Option<Box<super::inspection::Findings>>),
}

/// One member's result of a spatial query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberSpatialPage {
    pub page: SpatialResponse,
    /// The objects that may match and must be read: for persisted positions the locked ones, and those that
    /// the member could not test.
    pub locked: Vec<ObjectId>,
    /// The time since a transferred object last left the member's index.
    pub departure_age_ms: u64,
}

impl ListingQuery {
    /// Returns whether an id matches the prefix and lies after the cursor, regardless of the limit.
    pub fn covers(&self, id: &ObjectId) -> bool {
        id.as_str().starts_with(&self.prefix)
            && self.after.as_ref().is_none_or(|after| id.as_str() > after.as_str())
    }

    /// Returns whether `page` is a valid response to this query.
    pub fn is_valid_page(&self, page: &ListingPage) -> bool {
        let ids = || page.items.iter().map(|item| &item.id);
        page.items.len() <= self.limit
            && ids().zip(ids().skip(1)).all(|(id, next)| id < next)
            && ids().chain(&page.next).all(|id| self.covers(id))
            && page.next.as_ref().is_none_or(|next| ids().all(|id| id <= next))
    }
}

/// Returns whether every object of a group has a replica among the members that responded.
pub fn covers(configuration: &Configuration, responded: &BTreeSet<NodeId>) -> bool {
    let covers = |layout: Layout<'_>| {
        layout.most_replicas_among(|node| !responded.contains(node)) < layout.replica_count()
    };
    match &configuration.old {
        // After a forced change, an object may exist on a single member (rule 14).
        Some(_) if configuration.is_forced() => configuration.participants().is_subset(responded),
        // The new replicas are complete only once the change has finished.
        Some(old) => covers(old.layout()),
        _ => covers(configuration.layout()),
    }
}

/// Returns the fewest other members that cover a stable group together with `this`. They follow it in the order of the ids, so
/// that all members get the same load.
pub fn cover_with(this: NodeId, configuration: &Configuration) -> impl Iterator<Item = NodeId> {
    let Configuration { members, replication_factor, .. } = configuration;
    let ring = members.range(this..).chain(members.range(..this)).filter(move |it| **it != this);
    ring.copied().take(members.len().saturating_sub(*replication_factor as usize))
}

/// Merges several members' pages into one.
#[derive(Debug)]
pub struct ListingMerge {
    wanted: ListingQuery,
    /// The id up to which the result is complete; `None` means to the end.
    until: Option<ObjectId>,
    found: BTreeMap<ObjectId, Candidates>,
    responded: BTreeSet<NodeId>,
    rows: BTreeMap<ObjectId, ListingEntry>,
    /// The objects that have an intent or a seal at some member.
    locked: BTreeSet<ObjectId>,
}

/// All copies found of one object.
#[derive(Debug, Default)]
struct Candidates {
    queued: Option<ListingEntry>,
    copies: Vec<(NodeId, ObjectMeta)>,
}

impl Candidates {
    /// Returns the newest copy, unless it is a delete.
    fn newest(self) -> Option<ObjectMeta> {
        let copies = self.copies.into_iter().map(|(_, meta)| ListingEntry::Live(meta));
        match self.queued.into_iter().chain(copies).max_by_key(ListingEntry::version) {
            Some(ListingEntry::Live(meta)) => Some(meta),
            _ => None,
        }
    }
}

impl ListingMerge {
    /// Starts a merge with the fast writes in this node's outbox. Read them before the members'
    /// pages: an entry leaves the outbox only after a quorum has it.
    pub fn new(wanted: ListingQuery, queued: QueuedWrites) -> Self {
        let mut found = BTreeMap::new();
        for (id, known) in queued.entries {
            found.insert(id, Candidates { queued: Some(known), copies: Vec::new() });
        }
        let (responded, rows, locked) = Default::default();
        Self { wanted, until: queued.next, found, responded, rows, locked }
    }

    /// Adds a member's page. Returns `false` and ignores the page if it does not match the query.
    pub fn add_page(&mut self, from: NodeId, page: ListingPage) -> bool {
        if !self.wanted.is_valid_page(&page) {
            return false;
        }
        self.responded.insert(from);
        for item in page.items {
            self.found.entry(item.id.clone()).or_default().copies.push((from, item));
        }
        let ends = [self.until.take(), page.next];
        self.until = ends.into_iter().flatten().min();
        true
    }

    /// Adds the objects that a member has reported as locked.
    pub fn add_locked(&mut self, ids: Vec<ObjectId>) {
        for id in ids.into_iter().filter(|id| self.wanted.covers(id)).take(LISTED_MAX) {
            self.found.entry(id.clone()).or_default();
            self.locked.insert(id);
        }
    }

    /// Returns the page's locked objects, after [`find_disputed`](Self::find_disputed). Only a safe
    /// read shows their state (transaction rule 8).
    pub fn locked(&self) -> Vec<ObjectId> {
        self.locked.iter().filter(|id| self.rows.contains_key(*id)).cloned().collect()
    }

    /// Applies the safe read of a locked object.
    pub fn resolve_locked(&mut self, id: &ObjectId, read: Option<ObjectMeta>) {
        if let Some(row) = self.rows.get_mut(id) {
            *row = read.map_or(ListingEntry::Nothing, ListingEntry::Live);
        }
    }

    /// Returns the members whose pages were accepted.
    pub fn responded(&self) -> &BTreeSet<NodeId> {
        &self.responded
    }

    /// Finishes collecting pages, and returns the objects to look up at each member: those for
    /// which it is a replica and did not list the newest version. Copies on non-replicas are
    /// ignored.
    pub fn find_disputed(
        &mut self,
        configuration: &Configuration,
    ) -> BTreeMap<NodeId, Vec<ObjectId>> {
        let mut asks: BTreeMap<NodeId, Vec<ObjectId>> = BTreeMap::new();
        for (id, mut found) in std::mem::take(&mut self.found) {
            if self.until.as_ref().is_some_and(|until| id > *until) {
                break;
            }
            if self.rows.len() == self.wanted.limit {
                self.until = self.rows.last_key_value().map(|(id, _)| id.clone());
                break;
            }
            let set = ReplicaSet::of(&id, configuration);
            found.copies.retain(|(node, _)| set.index_of(*node).is_some());
            let shown: Vec<_> =
                found.copies.iter().map(|(node, meta)| (*node, meta.version)).collect();
            let Some(meta) = found.newest() else {
                self.rows.extend(self.locked.contains(&id).then_some((id, ListingEntry::Nothing)));
                continue;
            };
            for (_, node) in set.nodes().filter(|(_, node)| self.responded.contains(node)) {
                if !shown.contains(&(node, meta.version)) {
                    asks.entry(node).or_default().push(id.clone());
                }
            }
            self.rows.insert(id, ListingEntry::Live(meta));
        }
        asks
    }

    /// Applies a member's response to the lookup of `ids`.
    pub fn resolve(&mut self, ids: &[ObjectId], known: Vec<ListingEntry>) {
        for (id, known) in ids.iter().zip(known) {
            if matches!(&known, ListingEntry::Live(meta) if meta.id != *id) {
                continue;
            }
            if let Some(row) = self.rows.get_mut(id)
                && known.version() > row.version()
            {
                *row = known;
            }
        }
    }

    /// Returns the merged page.
    pub fn page(self, now: UnixMs) -> ListingPage {
        let is_live = |meta: &ObjectMeta| meta.expires_at.is_none_or(|at| !at.is_over(now));
        let items = self.rows.into_values().filter_map(|known| match known {
            ListingEntry::Live(meta) if is_live(&meta) => Some(meta),
            _ => None,
        });
        ListingPage { items: items.collect(), next: self.until }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::{id, meta, wanted},
        group::{table::OldConfiguration, view::Founder},
        model::time::UnixSecs,
        register::replicas,
    };

    fn node(key: u8) -> NodeId {
        Founder::example(key).this.node
    }

    fn group(count: u8) -> Configuration {
        let members = (1..=count).map(node).collect();
        Configuration::stable(1, members, 3)
    }

    /// Builds a member's response from its stored objects.
    fn page(stored: &BTreeMap<ObjectId, ObjectMeta>, wanted: &ListingQuery) -> ListingPage {
        let mut covered = stored.values().filter(|meta| wanted.covers(&meta.id)).cloned();
        let items: Vec<_> = covered.by_ref().take(wanted.limit).collect();
        let next = covered.next().and(items.last()).map(|last| last.id.clone());
        ListingPage { items, next }
    }

    type Stored = BTreeMap<NodeId, BTreeMap<ObjectId, ObjectMeta>>;

    fn replicated(configuration: &Configuration, names: &[String]) -> Stored {
        let mut stored: Stored =
            configuration.members.iter().map(|node| (*node, BTreeMap::new())).collect();
        for name in names {
            for node in replicas(&id(name), &configuration.members, 3) {
                stored.entry(node).or_default().insert(id(name), meta(&id(name), 1));
            }
        }
        stored
    }

    fn names(page: &ListingPage) -> Vec<&str> {
        page.items.iter().map(|item| item.id.as_str()).collect()
    }

    #[test]
    fn locked_objects_are_listed_as_their_reads_say() {
        let (configuration, query) = (group(3), wanted(3));
        let stored = replicated(&configuration, &["a", "c", "d"].map(String::from));
        let mut merge = ListingMerge::new(query.clone(), QueuedWrites::default());
        for (node, objects) in &stored {
            assert!(merge.add_page(*node, page(objects, &query)));
        }
        merge.add_locked(vec![id("a"), id("b"), id("e")]);
        assert!(merge.find_disputed(&configuration).is_empty());
        assert_eq!(merge.locked(), [id("a"), id("b")], "e is after the page");
        merge.resolve_locked(&id("a"), None);
        merge.resolve_locked(&id("b"), Some(meta(&id("b"), 2)));
        let page = merge.page(UnixMs(0));
        assert_eq!((names(&page), page.next.clone()), (vec!["b", "c"], Some(id("c"))));
    }

    #[test]
    fn lists_each_object_once_for_any_page_size() {
        let configuration = group(5);
        let names: Vec<_> = (100..140).map(|n| format!("a/{n}")).collect();
        let stored = replicated(&configuration, &names);
        for limit in [1, 2, 7, 39, 40, 100] {
            let (mut wanted, mut listed) = (wanted(limit), Vec::new());
            loop {
                let mut merge = ListingMerge::new(wanted.clone(), QueuedWrites::default());
                for (node, stored) in &stored {
                    assert!(merge.add_page(*node, page(stored, &wanted)));
                }
                assert_eq!(merge.find_disputed(&configuration), BTreeMap::new(), "replicas agree");
                let page = merge.page(UnixMs(5));
                assert!(page.items.len() <= limit);
                listed.extend(page.items.iter().map(|item| item.id.to_string()));
                let Some(next) = page.next else { break };
                wanted.after = Some(next.to_string());
            }
            assert_eq!(listed, names, "pages of {limit}");
        }
    }

    #[test]
    fn newest_version_wins_and_newer_delete_hides() {
        let configuration = group(5);
        let all = ["deleted", "same", "updated"].map(str::to_owned);
        let mut stored = replicated(&configuration, &all);
        let of = |name: &str| replicas(&id(name), &configuration.members, 3);
        stored.get_mut(&of("updated")[1]).unwrap().insert(id("updated"), meta(&id("updated"), 2));
        for node in &of("deleted")[..2] {
            stored.get_mut(node).unwrap().remove(&id("deleted"));
        }
        let mut merge = ListingMerge::new(wanted(10), QueuedWrites::default());
        for (node, stored) in &stored {
            merge.add_page(*node, page(stored, &wanted(10)));
        }
        let asks = merge.find_disputed(&configuration);
        let mut expected: BTreeMap<NodeId, Vec<ObjectId>> = BTreeMap::new();
        for node in &of("deleted")[..2] {
            expected.entry(*node).or_default().push(id("deleted"));
        }
        for node in [of("updated")[0], of("updated")[2]] {
            expected.entry(node).or_default().push(id("updated"));
        }
        assert_eq!(asks, expected);
        for (node, ids) in asks {
            let known = ids.iter().map(|id| match id.as_str() {
                "deleted" => ListingEntry::Gone(Version { time: 2, node: 1 }),
                _ => ListingEntry::Live(stored[&node][id].clone()),
            });
            let known = known.collect();
            merge.resolve(&ids, known);
        }
        let page = merge.page(UnixMs(5));
        assert_eq!(names(&page), ["same", "updated"]);
        assert_eq!(page.items[1].version.time, 2);
    }

    #[test]
    fn outbox_writes_count_and_non_replica_copies_do_not() {
        let configuration = group(5);
        let mut stored = replicated(&configuration, &["gone".to_owned(), "old".to_owned()]);
        let non_replica = |name: &str| {
            let of = replicas(&id(name), &configuration.members, 3);
            *configuration.members.iter().find(|node| !of.contains(node)).unwrap()
        };
        stored.get_mut(&non_replica("left")).unwrap().insert(id("left"), meta(&id("left"), 9));
        stored.get_mut(&non_replica("old")).unwrap().insert(id("old"), meta(&id("old"), 9));
        let queued = QueuedWrites {
            entries: vec![
                (id("gone"), ListingEntry::Gone(Version { time: 2, node: 1 })),
                (id("new"), ListingEntry::Live(meta(&id("new"), 3))),
            ],
            next: None,
        };
        let mut merge = ListingMerge::new(wanted(10), queued);
        for (node, stored) in &stored {
            merge.add_page(*node, page(stored, &wanted(10)));
        }
        let asks = merge.find_disputed(&configuration);
        assert_eq!(asks.values().flatten().collect::<Vec<_>>(), [&id("new"); 3]);
        let page = merge.page(UnixMs(5));
        assert_eq!(names(&page), ["new", "old"]);
        assert_eq!(page.items[1].version.time, 1);
    }

    #[test]
    fn expired_object_is_hidden_by_local_clock() {
        let configuration = group(1);
        let expiring = ObjectMeta { expires_at: Some(UnixSecs(10).into()), ..meta(&id("a"), 1) };
        for (now, count) in [(9_999, 1), (10_000, 0)] {
            let mut merge = ListingMerge::new(wanted(10), QueuedWrites::default());
            merge.add_page(node(1), ListingPage { items: vec![expiring.clone()], next: None });
            merge.find_disputed(&configuration);
            assert_eq!(merge.page(UnixMs(now)).items.len(), count);
        }
    }

    #[test]
    fn page_not_matching_query_is_ignored() {
        let wanted = ListingQuery { prefix: "p/".into(), after: Some("p/b".into()), limit: 2 };
        let of = |names: &[&str], next: Option<&str>| ListingPage {
            items: names.iter().map(|name| meta(&id(name), 1)).collect(),
            next: next.map(id),
        };
        for (page, is_valid_page) in [
            (of(&["p/c", "p/d"], None), true),
            (of(&["p/c"], Some("p/x")), true),
            (of(&[], Some("p/x")), true),
            (of(&["p/c", "p/d", "p/e"], None), false),
            (of(&["p/d", "p/c"], None), false),
            (of(&["p/c", "p/c"], None), false),
            (of(&["p/b"], None), false),
            (of(&["q"], None), false),
            (of(&["p/d"], Some("p/c")), false),
            (of(&[], Some("p/b")), false),
            (of(&[], Some("q")), false),
        ] {
            let mut merge = ListingMerge::new(wanted.clone(), QueuedWrites::default());
            assert_eq!(merge.add_page(node(1), page.clone()), is_valid_page, "{page:?}");
            assert_eq!(merge.responded().len(), usize::from(is_valid_page));
        }
        // An entry for another object than the requested one is ignored.
        let mut merge =
            ListingMerge::new(super::ListingQuery { limit: 5, ..wanted }, QueuedWrites::default());
        merge.add_page(node(1), of(&["p/c"], None));
        merge.find_disputed(&group(1));
        merge.resolve(&[id("p/c")], vec![ListingEntry::Live(meta(&id("p/z"), 9))]);
        assert_eq!(names(&merge.page(UnixMs(1))), ["p/c"]);
    }

    #[test]
    fn coverage_needs_one_replica_of_every_object() {
        let responded = |keys: &[u8]| keys.iter().map(|key| node(*key)).collect::<BTreeSet<_>>();
        let five = group(5);
        assert!(covers(&five, &responded(&[1, 2, 5])));
        assert!(!covers(&five, &responded(&[1, 2])));
        assert!(covers(&group(2), &responded(&[1])));
        assert!(!covers(&group(2), &responded(&[])));
        let old = |lost: &[u8]| {
            let members = (1..=3).map(node).collect();
            Some(OldConfiguration {
                members,
                replication_factor: 3,
                lost: responded(lost),
                zones: Default::default(),
            })
        };
        let joint = Configuration { old: old(&[]), ..group(5) };
        assert!(covers(&joint, &responded(&[3])) && !covers(&joint, &responded(&[4, 5])));
        let mut forced = Configuration { old: old(&[1, 2]), ..group(5) };
        forced.members = responded(&[3, 4, 5]);
        assert!(covers(&forced, &responded(&[3, 4, 5])) && !covers(&forced, &responded(&[3, 4])));
    }

    #[test]
    fn cover_is_sufficient_and_minimal() {
        for (count, replication_factor) in [(3, 3), (4, 3), (5, 3), (7, 3), (5, 1), (2, 3)] {
            let members: BTreeSet<_> = (1..=count).map(|key| NodeId::from_key([key; 32])).collect();
            let configuration =
                Configuration { members, replication_factor, ..Configuration::empty().clone() };
            for this in &configuration.members {
                let mut asked: Vec<_> =
                    [*this].into_iter().chain(cover_with(*this, &configuration)).collect();
                assert!(covers(&configuration, &asked.iter().copied().collect()));
                asked.pop();
                assert!(!covers(&configuration, &asked.into_iter().collect()));
            }
        }
    }
}
