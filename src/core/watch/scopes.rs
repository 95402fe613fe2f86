//! The scopes that this node follows, and their synchronisation: subscribe, query, then read what
//! is unknown or unaccounted for (watch rules 3 and 5).

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use rustc_hash::{FxHashMap, FxHashSet};

use super::{
    ScopePage, Topology, WatchId, Watcher, WatcherEffect,
    objects::{Slot, Waiter},
};
use crate::{
    feed::{Scope, ScopeId, ScopeIndex, ScopeRange},
    home::GroupName,
    model::{object::ObjectId, time::MonotonicUs},
    state_machine::Ticket,
    world::{Bounds, Extent, Position},
};

/// Maximum number of concurrent queries. Retries may use half of them.
const QUERIES_MAX: usize = 32;
/// How long a scope stays after its last watch, for the next one.
const LINGER_US: u64 = 5_000_000;

#[derive(Debug, Default)]
pub(super) struct Scopes {
    pub index: ScopeIndex,
    pub states: FxHashMap<ScopeId, ScopeState>,
    ids: BTreeMap<Scope, ScopeId>,
    last_id: ScopeId,
    /// The scopes that wait for their subscriptions, and whether those may have been confirmed.
    subscribing: BTreeSet<ScopeId>,
    pub may_be_subscribed: bool,
    /// The queries that wait to start: first attempts, then retries.
    queued: [VecDeque<Query>; 2],
    running: BTreeMap<Ticket, Query>,
}

#[derive(Debug)]
struct Query {
    scope: ScopeId,
    /// The synchronisation that it belongs to.
    started: Ticket,
    group: GroupName,
    after: Option<ObjectId>,
}

#[derive(Debug, Default)]
pub(super) struct ScopeState {
    pub with_values: bool,
    /// Whether it has had a watch with a filter, which needs values of any size.
    pub is_filtered: bool,
    pub watches: BTreeSet<WatchId>,
    pub objects: FxHashSet<Slot>,
    /// The objects that have changed since the last tick, including those that have left.
    pub changed: Vec<Slot>,
    /// The groups that it is subscribed to.
    pub groups: BTreeSet<GroupName>,
    /// The homes of its objects, which count even if their extents are elsewhere.
    homes: BTreeSet<GroupName>,
    /// The start of the last synchronisation; `None` while it waits for its subscriptions.
    started: Option<Ticket>,
    /// The groups whose queries are queued or running.
    querying: BTreeSet<GroupName>,
    /// The groups whose last query has failed.
    pub failed: BTreeSet<GroupName>,
    /// The groups whose feeds have had a gap since the synchronisation began.
    pub outdated: BTreeSet<GroupName>,
    /// The number of pending reads for the synchronisation, and for reported changes.
    pub sync_reads: usize,
    pub other_reads: usize,
    /// The objects whose last read has failed.
    pub unreadable: BTreeSet<Slot>,
    unused_since: MonotonicUs,
}

impl ScopeState {
    /// Returns the start of the synchronisation, once all groups have responded or failed.
    pub fn queried_since(&self) -> Option<Ticket> {
        self.started.filter(|_| self.querying.is_subset(&self.failed))
    }

    /// Returns whether everything is known that can be, with the groups that respond.
    pub fn is_synchronised(&self) -> bool {
        self.queried_since().is_some() && self.sync_reads == 0
    }
}

impl Topology {
    /// Returns the groups that may have objects of a scope. `homes` are those of its known objects;
    /// for an id, `None` if it was found to be absent.
    fn groups_of(
        &self,
        range: &ScopeRange,
        homes: Option<&BTreeSet<GroupName>>,
        counts_spills: bool,
    ) -> BTreeSet<GroupName> {
        let is_listed = |home| self.groups.contains_key(home);
        let rectangles = match (range, homes) {
            (ScopeRange::Id(_), Some(homes)) if homes.iter().all(is_listed) => {
                return homes.clone();
            }
            (ScopeRange::Id(_) | ScopeRange::Prefix(_), _) => {
                return self.groups.keys().cloned().collect();
            }
            (ScopeRange::Region(rectangle, _), _) => {
                // With padding, groups are subscribed to before their objects arrive.
                let (Bounds { min, max }, (x, y)) =
                    (rectangle.bounds(), Extent::resolution(self.world));
                let min = Position { x: min.x - x, y: min.y - y };
                let max = Position { x: max.x + x, y: max.y + y };
                self.world.geometry.rectangles(Bounds { min, max })
            }
        };
        let matters = |(group, own): &(&GroupName, &Extent)| {
            let cell = self.unspilled.get(&***group).filter(|_| !counts_spills);
            cell.unwrap_or(own).touches(self.world, &rectangles)
                || homes.is_some_and(|homes| homes.contains(*group))
        };
        self.groups.iter().filter(matters).map(|(group, _)| Arc::clone(group)).collect()
    }

    /// Returns the number of groups that these scopes need at first, without those that they only spill to.
    pub(super) fn count_groups<'a>(&self, scopes: impl IntoIterator<Item = &'a Scope>) -> usize {
        let none = BTreeSet::new();
        let groups =
            scopes.into_iter().flat_map(|scope| self.groups_of(&scope.range, Some(&none), false));
        groups.collect::<BTreeSet<_>>().len()
    }
}

impl Watcher {
    /// Adds a watch to a scope, which is created if needed.
    pub(super) fn acquire_scope(&mut self, scope: Scope, watch: WatchId) -> ScopeId {
        let known = self.scopes.ids.get(&scope).copied();
        let id = known.unwrap_or_else(|| self.create_scope(scope));
        self.scopes.states.entry(id).or_default().watches.insert(watch);
        id
    }

    /// Has a scope follow values of any size.
    pub(super) fn filter_scope(&mut self, id: ScopeId) {
        if self
            .scopes
            .states
            .get_mut(&id)
            .is_some_and(|it| !std::mem::replace(&mut it.is_filtered, true))
        {
            self.resynchronise(id);
        }
    }

    fn create_scope(&mut self, scope: Scope) -> ScopeId {
        let scopes = &mut self.scopes;
        scopes.last_id += 1;
        let (id, with_values) = (scopes.last_id, scope.with_values);
        scopes.states.insert(id, ScopeState { with_values, ..ScopeState::default() });
        scopes.ids.insert(scope.clone(), id);
        scopes.index.insert(id, scope);
        self.assign_groups(id);
        self.resynchronise(id);
        id
    }

    pub(super) fn release_scope(&mut self, now: MonotonicUs, id: ScopeId, watch: WatchId) {
        if let Some(state) = self.scopes.states.get_mut(&id) {
            state.watches.remove(&watch);
            state.unused_since = now;
        }
    }

    /// Drops the scopes that have had no watch for a while; with `at_once`, all that have none.
    pub(super) fn drop_unused_scopes(&mut self, now: MonotonicUs, at_once: bool) {
        let is_unused = |_: &ScopeId, state: &mut ScopeState| {
            state.watches.is_empty() && (at_once || now.since(state.unused_since) >= LINGER_US)
        };
        let unused: Vec<_> = self.scopes.states.extract_if(is_unused).collect();
        for (id, state) in unused {
            self.scopes.index.remove(id).and_then(|scope| self.scopes.ids.remove(&scope));
            self.scopes.subscribing.remove(&id);
            state.groups.iter().for_each(|group| self.sources.remove_scope(group, id));
            state.objects.into_iter().for_each(|slot| self.objects.mark_changed(slot));
        }
    }

    /// Subscribes a scope to the groups that matter now. A change needs a resynchronisation.
    pub(super) fn assign_groups(&mut self, id: ScopeId) {
        let (Some(state), Some(scope)) =
            (self.scopes.states.get_mut(&id), self.scopes.index.get(id))
        else {
            return;
        };
        let is_absent = matches!(&scope.range, ScopeRange::Id(id) if self.objects.is_absent(id));
        let groups =
            self.topology.groups_of(&scope.range, (!is_absent).then_some(&state.homes), true);
        if groups == state.groups {
            return;
        }
        let is_grown = !groups.is_subset(&state.groups);
        groups.difference(&state.groups).for_each(|group| self.sources.add_scope(group, id));
        state.groups.difference(&groups).for_each(|group| self.sources.remove_scope(group, id));
        // An id that has appeared only stops listening to the groups that are not its home.
        let is_narrowed = !is_grown && matches!(scope.range, ScopeRange::Id(_)) && !is_absent;
        state.groups = groups;
        self.stale_statuses.extend(&state.watches);
        self.scopes.may_be_subscribed = true;
        if !is_narrowed {
            self.resynchronise(id);
        }
    }

    /// Records the home of one of a scope's objects; `None` if that is absent.
    pub(super) fn observe_home(&mut self, id: ScopeId, home: Option<&GroupName>) {
        let (Some(state), Some(scope)) =
            (self.scopes.states.get_mut(&id), self.scopes.index.get(id))
        else {
            return;
        };
        let is_new = match scope.range {
            ScopeRange::Id(_) => {
                state.homes = home.into_iter().cloned().collect();
                true
            }
            ScopeRange::Prefix(_) => false,
            ScopeRange::Region(..) => home.is_some_and(|home| state.homes.insert(Arc::clone(home))),
        };
        if is_new {
            self.assign_groups(id);
        }
    }

    /// Restarts a scope's synchronisation.
    pub(super) fn resynchronise(&mut self, id: ScopeId) {
        let Some(state) = self.scopes.states.get_mut(&id) else { return };
        state.started = None;
        self.is_status_changed |= !std::mem::take(&mut state.outdated).is_empty();
        state.querying.clear();
        self.scopes.subscribing.insert(id);
        self.scopes.may_be_subscribed = true;
    }

    /// Marks a group's scopes as outdated. Restarting their synchronisation at once would never let
    /// it finish under a load that causes gaps.
    pub(super) fn on_gap(&mut self, group: &GroupName) {
        self.stats.resyncs += 1;
        for id in self.sources.scopes_of(group) {
            let state = self.scopes.states.get_mut(&id).filter(|state| state.started.is_some());
            self.is_status_changed |= state.is_some_and(|it| it.outdated.insert(Arc::clone(group)));
        }
    }

    pub(super) fn resynchronise_outdated(&mut self) {
        let states = self.scopes.states.iter();
        let outdated = states.filter(|(_, it)| !it.outdated.is_empty() && it.is_synchronised());
        let outdated: Vec<_> = outdated.map(|(id, _)| *id).collect();
        outdated.into_iter().for_each(|id| self.resynchronise(id));
    }

    /// Repeats the failed queries to groups that respond.
    pub(super) fn retry_queries(&mut self) {
        let Scopes { states, queued: [_, retries], .. } = &mut self.scopes;
        for (id, state) in states {
            let Some(started) = state.started else { continue };
            for group in state.failed.iter().filter(|group| !self.sources.is_down(group)) {
                if state.querying.insert(Arc::clone(group)) {
                    retries.push_back(Query {
                        scope: *id,
                        started,
                        group: Arc::clone(group),
                        after: None,
                    });
                }
            }
        }
    }

    /// Starts the synchronisations whose subscriptions are confirmed, and the queries that may run.
    pub(super) fn advance_scopes(&mut self) {
        if std::mem::take(&mut self.scopes.may_be_subscribed) {
            let (Scopes { subscribing, states, .. }, sources) = (&mut self.scopes, &self.sources);
            let is_hasty = self.faults.queries_first;
            let is_ready = |id: &ScopeId| {
                let mut groups = states.get(id).into_iter().flat_map(|state| &state.groups);
                is_hasty || groups.all(|group| sources.is_subscribed(group, *id))
            };
            let ready: Vec<_> = subscribing.extract_if(.., is_ready).collect();
            ready.into_iter().for_each(|id| self.synchronise(id));
        }
        while let Some(query) = self.next_query() {
            let Some(scope) = self.scopes.index.get(query.scope) else { continue };
            let (group, range, after) =
                (query.group.clone(), scope.range.clone(), query.after.clone());
            let ticket =
                self.out.start(|ticket| WatcherEffect::Query { ticket, group, range, after });
            self.scopes.running.insert(ticket, query);
        }
    }

    fn next_query(&mut self) -> Option<Query> {
        let Scopes { queued: [first, retries], running, states, .. } = &mut self.scopes;
        let mut next = || match running.len() {
            len if len < QUERIES_MAX / 2 => first.pop_front().or_else(|| retries.pop_front()),
            len if len < QUERIES_MAX => first.pop_front(),
            _ => None,
        };
        let is_current = |query: &Query| {
            states.get(&query.scope).is_some_and(|state| state.started == Some(query.started))
        };
        std::iter::from_fn(&mut next).find(is_current)
    }

    fn synchronise(&mut self, id: ScopeId) {
        let (Some(state), Some(scope)) =
            (self.scopes.states.get_mut(&id), self.scopes.index.get(id))
        else {
            return;
        };
        let started = self.out.last_ticket.issue();
        state.started = Some(started);
        if let ScopeRange::Id(object) = &scope.range {
            let slot = self.objects.slot_of(object);
            self.read(slot, [Waiter::Sync(id)]);
            return;
        }
        let (down, up): (BTreeSet<_>, _) =
            state.groups.iter().cloned().partition(|group| self.sources.is_down(group));
        let [queued, _] = &mut self.scopes.queued;
        queued.extend(up.iter().cloned().map(|group| Query {
            scope: id,
            started,
            group,
            after: None,
        }));
        self.is_status_changed |= state.failed != down;
        (state.failed, state.querying) = (down, up);
        self.read_unaccounted(id);
    }

    pub(super) fn on_queried(&mut self, ticket: Ticket, page: Option<ScopePage>) {
        let Some(query) = self.scopes.running.remove(&ticket) else { return };
        let Query { scope, started, ref group, .. } = query;
        let state = self.scopes.states.get(&scope).filter(|state| state.started == Some(started));
        let Some(&ScopeState { with_values, is_filtered, .. }) = state else { return };
        let (has_failed, page) = (page.is_none(), page.unwrap_or_default());
        for (id, versions) in page.objects.into_iter().filter(|(id, _)| !id.is_hidden()) {
            let slot = self.objects.slot_of(&id);
            if !self.confirm(slot, versions, (with_values, is_filtered), group, started) {
                self.read(slot, [Waiter::Sync(scope)]);
            }
        }
        // A cursor that does not advance would repeat the query for ever.
        if page.next > query.after {
            let [queued, _] = &mut self.scopes.queued;
            return queued.push_front(Query { after: page.next, ..query });
        }
        let Some(state) = self.scopes.states.get_mut(&scope) else { return };
        state.querying.remove(group);
        self.is_status_changed |= match has_failed {
            true => state.failed.insert(Arc::clone(group)),
            false => state.failed.remove(group),
        };
        self.read_unaccounted(scope);
    }

    /// After the queries, reads the objects that they did not confirm: these may have been moved,
    /// deleted or transferred.
    fn read_unaccounted(&mut self, id: ScopeId) {
        let Some(state) = self.scopes.states.get(&id) else { return };
        let Some(started) = state.queried_since() else { return };
        let is_unaccounted = |slot: &Slot| {
            self.objects.get(*slot).is_some_and(|object| {
                let is_down = object.home.as_ref().is_some_and(|home| state.failed.contains(home));
                object.verified < started && !is_down
            })
        };
        let unaccounted: Vec<_> = state.objects.iter().copied().filter(is_unaccounted).collect();
        for slot in unaccounted {
            self.read(slot, [Waiter::Sync(id)]);
        }
        self.wake_watches_of(id);
    }
}
