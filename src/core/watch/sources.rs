//! This node's subscriptions: one session at the feed of each member of each group that matters.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use xxhash_rust::xxh3::Xxh3;

use super::event::{Output, WatcherEffect};
use crate::{
    feed::{
        FeedBatch, FeedCursor, FeedItem, FeedRequest, FeedResponse, MemberLinks,
        REQUEST_SCOPES_MAX, ScopeId, ScopeIndex,
    },
    group::advert::CAPACITY_MAX,
    home::{GroupName, remote_groups::Contact},
    model::{backoff, node_id::NodeId, time::MonotonicUs},
    state_machine::{Now, Ticket},
};

/// The backoff for a feed that does not respond.
const RETRY_US: u64 = 100_000;
const RETRY_MAX_US: u64 = 500_000;
/// The interval at which a group with a failed feed is asked for its members.
const LISTING_INTERVAL_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Sources {
    groups: BTreeMap<GroupName, GroupSources>,
    /// The addressee of each request in flight.
    requests: BTreeMap<Ticket, (GroupName, Option<NodeId>)>,
    /// The time at which there may be something to send.
    due: Option<MonotonicUs>,
}

#[derive(Debug, Default)]
struct GroupSources {
    scopes: BTreeSet<ScopeId>,
    /// The epoch of `members`.
    epoch: u64,
    /// Empty until the group has responded.
    members: BTreeMap<NodeId, Source>,
    listing: Option<Ticket>,
    list_at: MonotonicUs,
    /// Whether the last request for the members has failed.
    has_listing_failed: bool,
}

/// One member's feed.
#[derive(Debug)]
struct Source {
    contact: Contact,
    /// `None` until the session is opened.
    session: Option<u64>,
    /// Whether the feed has confirmed all the scopes that the session was opened for.
    is_open: bool,
    /// The highest of those scopes.
    opening_until: ScopeId,
    unsent: BTreeSet<ScopeId>,
    removed: Vec<ScopeId>,
    /// The request in flight that adds scopes, and those scopes.
    subscribing: Option<(Ticket, BTreeSet<ScopeId>)>,
    polling: Option<Ticket>,
    cursor: Option<FeedCursor>,
    /// The last epoch that the feed has reported.
    epoch: u64,
    /// The number of consecutive failures.
    failures: u32,
    retry_at: MonotonicUs,
    is_in_doubt: bool,
    /// Identifies the period in which the feed has been followed without interruption.
    period: Option<Ticket>,
    /// The member's links, which are asked for while another member fails.
    links: Option<MemberLinks>,
    asking_links: Option<Ticket>,
}

/// What a response means for the rest of the watcher.
#[derive(Debug, Default)]
pub(super) struct SourceUpdate {
    pub items: Vec<FeedItem>,
    /// The period of the feed that reported them.
    pub period: Ticket,
    pub resync: Option<ResyncCause>,
    /// Whether a subscription was confirmed.
    pub is_confirmed: bool,
    /// Whether the list of missing members may have changed.
    pub is_status_changed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResyncCause {
    /// A member was lost, has restarted, has joined or has left.
    Members,
    /// No responding member has a link to a failing one (watch rule 17).
    Isolation,
    Gap,
}

/// A feed and this node's cursor in it.
pub(super) type SourceCursor<'a> = (&'a GroupName, &'a Contact, FeedCursor);

impl Sources {
    pub fn count(&self) -> usize {
        self.groups.values().map(|group| group.members.len()).sum()
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.due
    }

    pub fn add_scope(&mut self, group: &GroupName, scope: ScopeId) {
        let group = self.groups.entry(Arc::clone(group)).or_default();
        group.scopes.insert(scope);
        for source in group.members.values_mut().filter(|source| source.session.is_some()) {
            source.unsent.insert(scope);
        }
        self.due = Some(MonotonicUs(0));
    }

    pub fn remove_scope(&mut self, name: &GroupName, scope: ScopeId) {
        let Some(group) = self.groups.get_mut(name) else { return };
        group.scopes.remove(&scope);
        for source in group.members.values_mut().filter(|source| source.session.is_some()) {
            source.unsent.remove(&scope);
            source.removed.push(scope);
        }
        if group.scopes.is_empty() {
            self.groups.remove(name);
        }
        self.due = Some(MonotonicUs(0));
    }

    pub fn scopes_of(&self, group: &GroupName) -> Vec<ScopeId> {
        self.groups.get(group).into_iter().flat_map(|group| &group.scopes).copied().collect()
    }

    /// Returns whether every member of a group has confirmed a scope, or has failed.
    pub fn is_subscribed(&self, group: &GroupName, scope: ScopeId) -> bool {
        self.groups.get(group).is_some_and(|group| match group.members.is_empty() {
            true => group.has_listing_failed,
            false => group.members.values().all(|source| source.failures > 0 || source.has(scope)),
        })
    }

    /// Returns whether no member of a group responds.
    pub fn is_down(&self, group: &GroupName) -> bool {
        self.groups.get(group).is_some_and(GroupSources::is_down)
    }

    /// Returns whether a feed has been followed without interruption since it reported a change.
    pub fn is_uninterrupted(&self, period: Ticket) -> bool {
        let mut sources = self.groups.values().flat_map(|group| group.members.values());
        sources.any(|source| source.period == Some(period))
    }

    /// Returns the names of a group or its members whose changes may be missing.
    pub fn missing(&self, name: &GroupName) -> Vec<String> {
        match self.groups.get(name) {
            None => Vec::new(),
            Some(group) if group.is_down() || (group.has_listing_failed && group.is_outdated()) => {
                vec![name.as_ref().to_owned()]
            }
            Some(group) => {
                let missing = group.members.iter().filter(|(node, it)| {
                    it.is_in_doubt || (it.failures > 0 && !group.is_isolated(node))
                });
                missing.map(|(node, _)| format!("{name}/{node}")).collect()
            }
        }
    }

    /// Returns the cursors in the feeds of these groups, and a hash that identifies those feeds.
    /// `None` unless all of them are being followed.
    pub fn cursors<'a>(
        &'a self,
        groups: &BTreeSet<&'a GroupName>,
    ) -> Option<(u64, Vec<SourceCursor<'a>>)> {
        let (mut hash, mut cursors) = (Xxh3::new(), Vec::new());
        for name in groups {
            let group = self.groups.get(*name);
            let group = group.filter(|group| !group.members.is_empty() && !group.is_outdated())?;
            hash.update(name.as_bytes());
            hash.update(&group.epoch.to_be_bytes());
            for source in group.members.values() {
                let cursor = source.cursor.filter(|_| source.is_open)?;
                hash.update(&cursor.incarnation.to_be_bytes());
                cursors.push((*name, &source.contact, cursor));
            }
        }
        Some((hash.digest(), cursors))
    }

    /// Sends the requests that are due.
    pub fn send(&mut self, now: Now, scopes: &ScopeIndex, out: &mut Output) {
        let time = now.monotonic;
        if self.due.take_if(|due| *due <= time).is_none() {
            return;
        }
        let Self { groups, requests, due } = self;
        let mut wake_at = |at: MonotonicUs| *due = Some(due.map_or(at, |due| due.min(at)));
        for (name, group) in groups {
            let mut ask = |member: Option<&Contact>, request| {
                let (group, member) = (Arc::clone(name), member.cloned());
                let addressee = (Arc::clone(name), member.as_ref().map(|it| it.node));
                let ticket =
                    out.start(|ticket| WatcherEffect::Ask { ticket, group, member, request });
                requests.insert(ticket, addressee);
                ticket
            };
            match group.listing.is_none() && group.needs_listing() {
                true if group.list_at <= time => {
                    group.listing = Some(ask(None, FeedRequest::Members));
                    let has_failure = group.members.values().any(|it| it.failures > 0);
                    for source in group.members.values_mut().filter(|_| has_failure) {
                        if source.failures == 0 && source.asking_links.is_none() {
                            source.asking_links =
                                Some(ask(Some(&source.contact), FeedRequest::Links));
                        }
                    }
                }
                true => wake_at(group.list_at),
                false => {}
            }
            for source in group.members.values_mut() {
                if source.retry_at > time {
                    wake_at(source.retry_at);
                    continue;
                }
                if let Some((request, added)) = source.subscription(now, &group.scopes, scopes) {
                    source.subscribing = Some((ask(Some(&source.contact), request), added));
                }
                if let (Some(session), Some(FeedCursor { seq, .. })) =
                    (source.session, source.cursor)
                    && source.is_open
                    && source.polling.is_none()
                {
                    let request = FeedRequest::Poll { session, seq, epoch: source.epoch };
                    source.polling = Some(ask(Some(&source.contact), request));
                }
            }
        }
    }

    /// Handles the completion of a request. Returns `None` if it is no longer of interest.
    pub fn on_response(
        &mut self,
        now: MonotonicUs,
        ticket: Ticket,
        response: Option<FeedResponse>,
    ) -> Option<(GroupName, SourceUpdate)> {
        let (name, node) = self.requests.remove(&ticket)?;
        let group = self.groups.get_mut(&name)?;
        self.due = Some(now);
        let mut update = match node {
            None => {
                group.listing.take_if(|listing| *listing == ticket)?;
                group.on_listed(now, response)
            }
            Some(node) => match group.members.get_mut(&node)? {
                source if source.asking_links == Some(ticket) => group.on_links(node, response)?,
                source => source.on_response(now, ticket, response)?,
            },
        };
        // Earlier answers say nothing about a new failure.
        if update.resync == Some(ResyncCause::Members) {
            for source in group.members.values_mut() {
                update.is_status_changed |= source.links.take().is_some();
                source.asking_links = None;
            }
        }
        Some((name, update))
    }
}

impl GroupSources {
    fn is_down(&self) -> bool {
        (self.has_listing_failed || !self.members.is_empty())
            && self.members.values().all(|source| source.failures > 0)
    }

    /// Returns whether a member has reported a later epoch than that of the list.
    fn is_outdated(&self) -> bool {
        self.members.values().any(|source| source.failures == 0 && source.epoch > self.epoch)
    }

    /// Returns whether no responding member has a link to `node`, which therefore cannot complete a round.
    fn is_isolated(&self, node: &NodeId) -> bool {
        let mut responding = self.members.values().filter(|source| source.failures == 0);
        responding.all(|source| source.links.as_ref().is_some_and(|it| it.unlinked.contains(node)))
    }

    fn on_links(&mut self, node: NodeId, response: Option<FeedResponse>) -> Option<SourceUpdate> {
        let links = match response {
            Some(FeedResponse::Links(links)) => Some(links),
            _ => None,
        };
        let source = self.members.get_mut(&node)?;
        let is_changed = source.links != links;
        (source.links, source.asking_links) = (links, None);
        let mut failing = self.members.iter().filter(|(_, source)| source.failures > 0);
        let resync = (is_changed && failing.any(|(node, _)| self.is_isolated(node)))
            .then_some(ResyncCause::Isolation);
        Some(SourceUpdate { resync, is_status_changed: is_changed, ..SourceUpdate::default() })
    }

    fn needs_listing(&self) -> bool {
        self.members.is_empty()
            || self.is_outdated()
            || self.members.values().any(|source| source.failures > 0)
    }

    fn on_listed(&mut self, now: MonotonicUs, response: Option<FeedResponse>) -> SourceUpdate {
        let listed = match response {
            Some(FeedResponse::Members { epoch, members }) => Some((epoch, members)),
            _ => None,
        };
        // A joint configuration has the old and the new members. A lower epoch is that of a member
        // which lags, unless the group was restored from a backup.
        let listed = listed.filter(|(epoch, members)| {
            (1..=2 * CAPACITY_MAX as usize).contains(&members.len())
                && (*epoch >= self.epoch || self.is_down())
        });
        let is_status_changed = self.has_listing_failed != listed.is_none();
        let mut update = SourceUpdate { is_status_changed, ..SourceUpdate::default() };
        self.has_listing_failed = listed.is_none();
        if let Some((epoch, members)) = listed {
            let is_changed = epoch != self.epoch || self.members.is_empty();
            let mut known = std::mem::take(&mut self.members);
            for contact in members {
                let source = known.remove(&contact.node);
                let source = source.unwrap_or_else(|| Source::new(contact.clone(), epoch));
                self.members.insert(contact.node, Source { contact, ..source });
            }
            self.epoch = epoch;
            update.resync = is_changed.then_some(ResyncCause::Members);
            update.is_status_changed |= is_changed;
        }
        let is_urgent = self.members.is_empty() || self.is_outdated();
        self.list_at = now.plus_us(if is_urgent { RETRY_MAX_US / 2 } else { LISTING_INTERVAL_US });
        update
    }
}

impl Source {
    fn new(contact: Contact, epoch: u64) -> Self {
        Self {
            contact,
            session: None,
            is_open: false,
            opening_until: 0,
            unsent: BTreeSet::new(),
            removed: Vec::new(),
            subscribing: None,
            polling: None,
            cursor: None,
            epoch,
            failures: 0,
            retry_at: MonotonicUs(0),
            is_in_doubt: false,
            period: None,
            links: None,
            asking_links: None,
        }
    }

    /// Returns whether the feed has confirmed a scope.
    fn has(&self, scope: ScopeId) -> bool {
        let is_in_flight = self.subscribing.as_ref().is_some_and(|(_, it)| it.contains(&scope));
        self.is_open && !is_in_flight && !self.unsent.contains(&scope)
    }

    /// Returns the next request that changes the session's scopes, and those that it adds.
    fn subscription(
        &mut self,
        now: Now,
        wanted: &BTreeSet<ScopeId>,
        scopes: &ScopeIndex,
    ) -> Option<(FeedRequest, BTreeSet<ScopeId>)> {
        let is_new = self.session.is_none();
        if is_new {
            self.unsent.clone_from(wanted);
            self.opening_until = wanted.last().copied().unwrap_or_default();
        }
        if self.subscribing.is_some() || (self.unsent.is_empty() && self.removed.is_empty()) {
            return None;
        }
        let session = *self.session.get_or_insert(now.entropy);
        let removed: Vec<_> =
            self.removed.drain(..self.removed.len().min(REQUEST_SCOPES_MAX)).collect();
        // A scope that was removed and added again must not overtake its removal.
        let count = if self.removed.is_empty() { REQUEST_SCOPES_MAX } else { 0 };
        let ids: BTreeSet<_> = std::iter::from_fn(|| self.unsent.pop_first()).take(count).collect();
        let added = ids.iter().filter_map(|id| Some((*id, scopes.get(*id)?.clone()))).collect();
        Some((FeedRequest::Subscribe { session, is_new, added, removed }, ids))
    }

    fn on_response(
        &mut self,
        now: MonotonicUs,
        ticket: Ticket,
        response: Option<FeedResponse>,
    ) -> Option<SourceUpdate> {
        let is_poll = self.polling.take_if(|polling| *polling == ticket).is_some();
        if !is_poll {
            self.subscribing.take_if(|(subscribing, _)| *subscribing == ticket)?;
        }
        let mut update = SourceUpdate::default();
        match response {
            Some(FeedResponse::Changes(batch)) if is_poll && is_valid(&batch) => {
                return Some(self.on_changes(ticket, batch));
            }
            Some(FeedResponse::Subscribed { head }) if !is_poll => {
                if self.cursor.is_none_or(|cursor| cursor.incarnation != head.incarnation) {
                    self.cursor = Some(head);
                    update.resync = Some(ResyncCause::Members);
                }
                // Scopes that were added during the failure were synchronised without this feed.
                if let Some(last) = self.unsent.last().filter(|_| self.failures > 0) {
                    self.opening_until = self.opening_until.max(*last);
                }
                // A poll before then would skip the changes of the remaining scopes.
                self.is_open |= self.unsent.first().is_none_or(|next| *next > self.opening_until);
                update.is_confirmed = true;
                update.is_status_changed = std::mem::take(&mut self.failures) > 0;
            }
            Some(FeedResponse::UnknownSession) if self.is_open => {
                update.is_status_changed = self.is_in_doubt;
                self.close();
            }
            _ => {
                self.close();
                update.resync = (self.failures == 0).then_some(ResyncCause::Members);
                update.is_status_changed = self.failures == 0;
                self.retry_at =
                    now.plus_us(backoff::exponential(RETRY_US, self.failures, RETRY_MAX_US));
                self.failures = self.failures.saturating_add(1);
            }
        }
        Some(update)
    }

    fn on_changes(&mut self, ticket: Ticket, batch: FeedBatch) -> SourceUpdate {
        let FeedBatch { items, next, has_gap, epoch, is_in_doubt } = batch;
        let is_status_changed = self.is_in_doubt != is_in_doubt;
        (self.epoch, self.is_in_doubt) = (epoch, is_in_doubt);
        self.cursor = self.cursor.map(|cursor| FeedCursor { seq: next, ..cursor });
        let period = *self.period.get_or_insert(ticket);
        let resync = has_gap.then_some(ResyncCause::Gap);
        SourceUpdate { items, period, resync, is_status_changed, is_confirmed: false }
    }

    /// Ends the session. The cursor stays, so that the next one can continue from it.
    fn close(&mut self) {
        (self.session, self.subscribing, self.polling, self.period) = (None, None, None, None);
        (self.is_open, self.is_in_doubt) = (false, false);
        self.unsent.clear();
        self.removed.clear();
    }
}

fn is_valid(batch: &FeedBatch) -> bool {
    batch.items.iter().all(FeedItem::is_valid)
}
