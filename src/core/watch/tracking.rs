//! Applies reports, reads and timers to the followed objects (watch rules 4, 6 and 7).

use std::{collections::BTreeSet, sync::Arc};

use super::{
    ExitCause, FoundObject, WatchedObject, Watcher, WatcherEffect,
    objects::{FollowedObject, LivePosition, Slot, Waiter},
};
use crate::{
    feed::{FeedItem, ScopeId, ScopeMatch},
    home::{GroupName, queues::HomeKey},
    model::{
        object::Version,
        time::{Expiry, MonotonicUs, UnixMs},
    },
    state_machine::{Now, Ticket},
};

/// The delay before a failed read is repeated.
const RETRY_DELAY_US: u64 = 500_000;
/// The interval at which an object is read while it should have expired.
const EXPIRY_RETRY_US: u64 = 250_000;
/// The time after which a live position that is neither replaced nor persisted is checked.
const LIVE_CHECK_US: u64 = 2_000_000;
/// The time after which such a position is dropped, even if its feed still responds.
const LIVE_TIMEOUT_US: u64 = 90_000_000;

/// A read in flight.
#[derive(Debug)]
pub(super) struct RunningRead {
    slot: Slot,
    queue: HomeKey,
    since: MonotonicUs,
    waiters: BTreeSet<Waiter>,
    rewinds: Option<Version>,
}

impl Waiter {
    fn scope(self) -> ScopeId {
        let (Self::Sync(scope) | Self::Change(scope)) = self;
        scope
    }
}

/// Returns the time from `now` until an expiry.
fn us_until(expiry: Expiry, now: UnixMs) -> u64 {
    let at_ms = expiry.secs.saturating_mul(1_000).saturating_add(expiry.ms.into());
    at_ms.saturating_sub(now.0).saturating_mul(1_000)
}

impl Watcher {
    /// Applies a feed's report. It changes only an object that is known to exist; any other is read.
    pub(super) fn on_report(
        &mut self,
        now: MonotonicUs,
        item: FeedItem,
        (group, period): (&GroupName, Ticket),
    ) {
        let positions = [item.spot().map(|spot| spot.at)];
        let slot = self.objects.find(item.id());
        let known = slot.and_then(|slot| self.objects.get(slot));
        let is_known = known.is_some_and(|object| object.chosen.is_some());
        let is_removal = matches!(item, FeedItem::Gone { .. } | FeedItem::Left { .. });
        let mut waiters = Vec::new();
        if !is_known {
            if !is_removal {
                let scopes = self.scopes.index.of_object(item.id(), &positions);
                waiters.extend(scopes.map(|found| Waiter::Change(found.scope)));
            }
            // A running read may have missed the change.
            if waiters.is_empty() && known.is_none_or(|object| !object.read.is_running) {
                return self.on_distant_report(now, slot, item, period);
            }
        }
        let slot = slot.unwrap_or_else(|| self.objects.slot_of(item.id()));
        let Some(object) = self.objects.get_mut(slot) else { return };
        let mut must_read = !is_known;
        object.home.get_or_insert_with(|| Arc::clone(group));
        match (item, object.chosen.as_deref()) {
            (FeedItem::Live { spot, version, .. }, _) => {
                // The read that is pending needs no repetition for a position.
                must_read &= !object.is_being_read();
                object.set_live(LivePosition { spot, version, period, received_at: now });
            }
            (FeedItem::Object(new), None) if self.faults.trusts_reports => {
                object.set_chosen(new);
                (object.verified, must_read) = (Ticket(u64::MAX), false);
            }
            (_, None) => {}
            (FeedItem::Object(new), Some(old)) if new.versions() <= old.versions() => return,
            (FeedItem::Object(new), Some(_)) => {
                object.set_chosen(new);
                object.read.is_overtaken = true;
            }
            (FeedItem::Gone { version, .. }, Some(old)) if version < old.version => return,
            (FeedItem::Gone { version, .. }, Some(old)) => {
                let has_expired = version == old.version;
                object.set_gone(if has_expired { ExitCause::Expired } else { ExitCause::Deleted });
                object.read.is_overtaken = true;
                self.update_homes(slot);
            }
            (FeedItem::Left { .. }, Some(_)) if self.faults.exits_on_transfer => {
                object.set_gone(ExitCause::Deleted);
            }
            (FeedItem::Left { .. }, Some(_)) => must_read = true,
        }
        if must_read {
            self.read(slot, waiters);
        }
        self.objects.mark_changed(slot);
    }

    /// Handles a report that brings an unknown object into no scope. Its live position is still
    /// recorded, so that a late copy of an earlier one is recognised.
    fn on_distant_report(
        &mut self,
        now: MonotonicUs,
        slot: Option<Slot>,
        item: FeedItem,
        period: Ticket,
    ) {
        let object = slot.and_then(|slot| self.objects.get_mut(slot));
        if let (Some(object), FeedItem::Live { spot, version, .. }) = (object, item) {
            object.set_live(LivePosition { spot, version, period, received_at: now });
        }
    }

    /// Applies a query's hit. Returns `false` if the object is not known in this state.
    pub(super) fn confirm(
        &mut self,
        slot: Slot,
        versions: Option<(Version, Version)>,
        (needs_value, is_filtered): (bool, bool),
        home: &GroupName,
        started: Ticket,
    ) -> bool {
        let Some(object) = self.objects.get_mut(slot) else { return false };
        object.home.get_or_insert_with(|| Arc::clone(home));
        let is_same = object.chosen.as_ref().is_some_and(|it| {
            Some(it.versions()) == versions
                && !(needs_value && it.lacks_value()
                    || is_filtered && object.value_of(it).is_none())
        }) && object.home.as_ref() == Some(home);
        if is_same {
            object.verified = object.verified.max(started);
            // It may not be in the new scope yet.
            self.objects.mark_changed(slot);
        }
        is_same
    }

    /// Requests a read that starts from now on.
    pub(super) fn read(&mut self, slot: Slot, waiters: impl IntoIterator<Item = Waiter>) {
        let own = self.own_waiters(slot);
        let Some(object) = self.objects.get_mut(slot) else { return };
        for waiter in waiters.into_iter().chain(own) {
            let Some(state) = self.scopes.states.get_mut(&waiter.scope()) else { continue };
            if object.read.waiters.insert(waiter) {
                match waiter {
                    Waiter::Sync(_) => state.sync_reads += 1,
                    Waiter::Change(_) => state.other_reads += 1,
                }
            }
        }
        if !std::mem::replace(&mut object.read.is_needed, true) && !object.read.is_running {
            let home = object.home.clone();
            self.objects.unread.push(home, slot);
        }
    }

    /// Returns the scopes that contain an object, including those that it has entered in this tick.
    fn own_waiters(&self, slot: Slot) -> BTreeSet<Waiter> {
        let Some(object) = self.objects.get(slot) else { return BTreeSet::new() };
        let (positions, index) = (object.positions(), &self.scopes.index);
        let current = object.chosen.iter().flat_map(|_| index.of_object(&object.id, &positions));
        object
            .scopes
            .iter()
            .copied()
            .chain(current.map(|it| it.scope))
            .map(Waiter::Change)
            .collect()
    }

    pub(super) fn start_reads(&mut self, now: MonotonicUs) {
        while let Some((queue, slot)) = self.objects.unread.start() {
            let object = self.objects.get_mut(slot);
            let Some(object) = object.filter(|it| it.read.is_needed && !it.read.is_running) else {
                self.objects.unread.cancel(&queue);
                continue;
            };
            let read = std::mem::take(&mut object.read);
            object.read.is_running = true;
            let id = object.id.clone();
            let ticket = self.out.start(|ticket| WatcherEffect::Read { ticket, id });
            self.reads.insert(
                ticket,
                RunningRead {
                    slot,
                    queue,
                    since: now,
                    waiters: read.waiters,
                    rewinds: read.rewinds,
                },
            );
        }
    }

    pub(super) fn on_read(&mut self, now: Now, ticket: Ticket, found: Option<FoundObject>) {
        let Some(RunningRead { slot, queue, since, waiters, rewinds }) = self.reads.remove(&ticket)
        else {
            return;
        };
        self.objects.unread.finish(&queue, now.monotonic.since(since), found.is_some());
        if found.is_none() {
            self.report_stalled_reads(&queue);
        }
        let Some(object) = self.objects.get_mut(slot) else { return };
        object.read.is_running = false;
        let is_needed = object.read.is_needed;
        let has_failed = found.is_none();
        let must_repeat =
            found.is_some_and(|found| !object.apply_read(now, (ticket, rewinds), found));
        if is_needed {
            let home = object.home.clone();
            self.objects.unread.push(home, slot);
            // The result may be outdated, so the scopes that it is in wait for the next read.
            self.read(slot, []);
        }
        if must_repeat {
            self.read(slot, waiters.iter().copied());
        }
        if has_failed {
            // Only a read that a scope needs is retried. The object may have entered one since.
            self.set_unreadable(slot, Some(&self.own_waiters(slot)));
            self.objects.wake_at(slot, now.monotonic.plus_us(RETRY_DELAY_US));
        } else {
            self.update_homes(slot);
        }
        self.end_wait(slot, waiters, has_failed);
    }

    /// Counts the reads that wait behind timeouts as failed, so that their watches are told now. They
    /// stay queued.
    fn report_stalled_reads(&mut self, queue: &HomeKey) {
        for slot in Vec::from_iter(self.objects.unread.stalled(queue).copied()) {
            let object = self.objects.get_mut(slot).filter(|object| !object.read.is_running);
            let waiters = object.map(|object| std::mem::take(&mut object.read.waiters));
            if let Some(waiters) = waiters.filter(|waiters| !waiters.is_empty()) {
                self.end_wait(slot, waiters, true);
            }
        }
    }

    fn end_wait(&mut self, slot: Slot, waiters: BTreeSet<Waiter>, has_failed: bool) {
        self.set_unreadable(slot, has_failed.then_some(&waiters));
        for waiter in waiters {
            let Some(state) = self.scopes.states.get_mut(&waiter.scope()) else { continue };
            match waiter {
                Waiter::Change(_) => state.other_reads -= 1,
                Waiter::Sync(_) => state.sync_reads -= 1,
            }
            if state.is_synchronised() && matches!(waiter, Waiter::Sync(_)) {
                self.wake_watches_of(waiter.scope());
            }
        }
        self.objects.mark_changed(slot);
    }

    /// Records that a read has failed for these scopes, or with `None` that one has succeeded.
    fn set_unreadable(&mut self, slot: Slot, waiters: Option<&BTreeSet<Waiter>>) {
        let Some(object) = self.objects.get_mut(slot) else { return };
        let states = &mut self.scopes.states;
        let Some(waiters) = waiters else {
            for scope in object.unreadable_in.drain(..) {
                states.get_mut(&scope).map(|state| state.unreadable.remove(&slot));
                self.is_status_changed = true;
            }
            return;
        };
        for scope in waiters.iter().map(|waiter| waiter.scope()) {
            if states.get_mut(&scope).is_some_and(|state| state.unreadable.insert(slot)) {
                object.unreadable_in.push(scope);
                self.is_status_changed = true;
            }
        }
    }

    /// Has an object's scopes subscribe to its home.
    fn update_homes(&mut self, slot: Slot) {
        let Some(object) = self.objects.get(slot) else { return };
        let (home, positions) = (object.home.clone(), object.positions());
        let scopes: Vec<_> = self.scopes.index.of_object(&object.id, &positions).collect();
        scopes.into_iter().for_each(|found| self.observe_home(found.scope, home.as_ref()));
    }

    /// Starts the reads that timers ask for: retries, expiries and checks of live positions.
    pub(super) fn run_object_timers(&mut self, now: Now) {
        while let Some(slot) = self.objects.pop_due(now.monotonic) {
            let Some(object) = self.objects.get_mut(slot) else { continue };
            let expiry = object.chosen.as_ref().and_then(|chosen| chosen.expires_at);
            let mut must_read =
                !object.unreadable_in.is_empty() || expiry.is_some_and(|at| at.is_over(now.wall));
            if let Some(live) = &object.live
                && let age_us @ LIVE_CHECK_US.. = now.monotonic.since(live.received_at)
                && !self.faults.never_rewinds
            {
                let is_lost =
                    age_us >= LIVE_TIMEOUT_US || !self.sources.is_uninterrupted(live.period);
                object.read.rewinds = is_lost.then_some(live.version);
                if object.chosen.is_some() {
                    must_read = true;
                } else if !must_read && !object.is_being_read() {
                    object.live = None;
                }
            }
            if must_read && !object.read.is_running {
                let waiters: Vec<_> =
                    object.unreadable_in.iter().copied().map(Waiter::Change).collect();
                self.read(slot, waiters);
            } else {
                self.objects.mark_changed(slot);
            }
        }
    }

    /// Adds an object to the scopes that were created since it last changed.
    pub(super) fn attach(&mut self, slot: Slot) {
        let Some(object) = self.objects.get_mut(slot) else { return };
        let positions = object.positions();
        for ScopeMatch { scope, .. } in self.scopes.index.of_object(&object.id, &positions) {
            if self.scopes.states.get_mut(&scope).is_some_and(|state| state.objects.insert(slot)) {
                object.scopes.push(scope);
            }
        }
        object.scopes.sort_unstable();
    }

    /// Brings a changed object's scopes, timer and shown state up to date.
    pub(super) fn refresh(&mut self, now: Now, slot: Slot, matches: &mut Vec<ScopeId>) {
        let Some(object) = self.objects.get_mut(slot) else { return };
        let (positions, index) = (object.positions(), &self.scopes.index);
        matches.clear();
        match object.chosen {
            Some(_) => matches.extend(index.of_object(&object.id, &positions).map(|it| it.scope)),
            None => matches.extend(index.of_id(&object.id).map(|it| it.scope)),
        }
        matches.sort_unstable();
        matches.dedup();
        let (mut wants_value, mut is_unverified, mut entered) = (false, false, Vec::new());
        let mut is_filtered = false;
        let left = object.scopes.iter().filter(|scope| matches.binary_search(scope).is_err());
        for id in left.chain(&*matches) {
            let Some(state) = self.scopes.states.get_mut(id) else { continue };
            if state.changed.is_empty() {
                self.changed_scopes.push(*id);
            }
            state.changed.push(slot);
            if matches.binary_search(id).is_err() {
                state.objects.remove(&slot);
                continue;
            }
            wants_value |= state.with_values;
            is_filtered |= state.is_filtered;
            let is_down = object.home.as_ref().is_some_and(|home| state.failed.contains(home));
            is_unverified |=
                !is_down && state.queried_since().is_some_and(|it| object.verified < it);
            if object.scopes.binary_search(id).is_err() {
                state.objects.insert(slot);
                entered.push(*id);
            }
        }
        object.scopes.clone_from(matches);
        if matches.is_empty() {
            // No feed reports its changes any more.
            object.verified = Ticket::default();
        }
        match &mut object.chosen {
            Some(chosen) if wants_value => is_unverified |= chosen.lacks_value(),
            Some(chosen) if !object.read.is_needed => {
                *chosen = WatchedObject::without_value(chosen)
            }
            _ => {}
        }
        let version = object.chosen.as_ref().map(|chosen| chosen.version);
        object.large_value.take_if(|it| !is_filtered || Some(it.0) != version);
        is_unverified |=
            is_filtered && object.chosen.as_ref().is_some_and(|it| object.value_of(it).is_none());
        let must_read = is_unverified && !object.is_being_read() && object.unreadable_in.is_empty();
        let home = object.home.clone().filter(|_| !entered.is_empty() && object.chosen.is_some());
        self.objects.publish(slot);
        self.objects.update_weight(slot);
        if must_read {
            self.read(slot, []);
        }
        if let Some(home) = home {
            entered.into_iter().for_each(|scope| self.observe_home(scope, Some(&home)));
        }
        self.set_timer_or_drop(now, slot);
    }

    fn set_timer_or_drop(&mut self, now: Now, slot: Slot) {
        let Some(object) = self.objects.get_mut(slot) else { return };
        let states = &self.scopes.states;
        object.read.waiters.retain(|waiter| states.contains_key(&waiter.scope()));
        object.unreadable_in.retain(|scope| states.contains_key(scope));
        if object.scopes.is_empty() && object.watches == 0 && !object.read.is_running {
            (object.chosen, object.gone) = (None, None);
            if object.read.waiters.is_empty()
                && object.unreadable_in.is_empty()
                && object.live.is_none()
            {
                return self.objects.remove(slot);
            }
            self.objects.publish(slot);
        }
        let Some(object) = self.objects.get(slot) else { return };
        let time = now.monotonic;
        let expiry = object.chosen.as_ref().and_then(|chosen| chosen.expires_at);
        let expires_us = expiry.map(|at| us_until(at, now.wall));
        let expires_us = expires_us.map(|us| if us == 0 { EXPIRY_RETRY_US } else { us });
        let live_us = object
            .live
            .as_ref()
            .map(|live| LIVE_CHECK_US - time.since(live.received_at) % LIVE_CHECK_US);
        let retry_us = (!object.unreadable_in.is_empty()).then_some(RETRY_DELAY_US);
        if let Some(us) = [expires_us, live_us, retry_us].into_iter().flatten().min() {
            self.objects.wake_at(slot, time.plus_us(us));
        }
    }
}

impl FollowedObject {
    fn set_live(&mut self, live: LivePosition) {
        let chosen = self.chosen.as_ref().map(|chosen| chosen.position_version);
        if Some(live.version) > chosen.max(self.live.as_ref().map(|own| own.version)) {
            self.live = Some(live);
        }
    }

    /// Applies the result of a read. Returns `false` if it says nothing, because a report has
    /// overtaken it.
    fn apply_read(
        &mut self,
        now: Now,
        (started, rewinds): (Ticket, Option<Version>),
        found: FoundObject,
    ) -> bool {
        let large =
            found.object.as_ref().filter(|it| it.value.len() > crate::feed::WATCH_VALUE_BYTES_MAX);
        if let Some(large) = large {
            self.large_value = Some(Box::new((large.version, large.value.clone())));
        }
        let new = found.object.map(|object| Arc::new(WatchedObject::of(object, true)));
        match (new, &self.chosen) {
            (Some(new), Some(old)) if self.read.is_overtaken && new.versions() < old.versions() => {
            }
            (None, Some(_)) | (Some(_), None) if self.read.is_overtaken => return false,
            // Without a report in between, the read stands even if it is older: the network has
            // lost writes with a group, or resolved a fork.
            (Some(new), old) => {
                // Later moves are reported. The position has no feed, so it is rewound unless it is persisted in time.
                let live = found.live.filter(|_| old.is_none());
                self.set_chosen(new);
                if let Some((spot, version)) = live {
                    let (period, received_at) = (started, now.monotonic);
                    self.set_live(LivePosition { spot, version, period, received_at });
                }
            }
            (None, old) => {
                let expiry = old.as_ref().and_then(|old| old.expires_at);
                let has_expired = expiry.is_some_and(|at| at.is_over(now.wall));
                let cause = if has_expired { ExitCause::Expired } else { ExitCause::Deleted };
                let live = self.live.take().filter(|_| self.read.is_needed);
                self.set_gone(self.gone.unwrap_or(cause));
                // The object may have been created since, and this may be its position.
                self.live = live;
            }
        }
        self.live.take_if(|live| Some(live.version) == rewinds);
        self.home = found.home.filter(|_| self.chosen.is_some());
        self.verified = self.verified.max(started);
        true
    }
}
