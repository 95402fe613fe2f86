//! Bookmarks, and resuming a watch from one (watch rule 8).

use std::collections::BTreeSet;

use super::{
    ResumeToken, WatchId, Watcher, WatcherEffect,
    clients::{Phase, Watch},
    objects::Waiter,
    token::{CURSORS_MAX, ResumePoint},
};
use crate::{
    feed::{FeedCursor, FeedRequest, FeedResponse},
    model::{object::ObjectId, time::MonotonicUs},
    state_machine::{Now, Ticket},
};

/// The delay before the feeds are asked a second time. By then, every round that was in flight
/// during the synchronisation has ended and is in its feed.
const SECOND_PASS_US: u64 = 3_000_000;
/// A token counts as too old this long before one of its objects expires, since clocks differ.
const EXPIRY_MARGIN_SECS: u64 = 10;

/// The state of a watch that continues from a token.
#[derive(Debug)]
pub(super) struct Resumption {
    token: ResumeToken,
    /// The requests of the current pass that are in flight.
    pending: BTreeSet<Ticket>,
    /// The objects that have changed since the token, according to the current pass.
    changed: BTreeSet<ObjectId>,
    /// The start of the second pass, until it has started.
    second_pass_at: Option<MonotonicUs>,
}

impl Resumption {
    pub fn new(token: ResumeToken) -> Self {
        Self { token, pending: BTreeSet::new(), changed: BTreeSet::new(), second_pass_at: None }
    }
}

impl Watch {
    /// Returns whether the objects that the client has follow from the stored state alone.
    fn is_resumable(&self) -> bool {
        !self.is_mobile && self.view.spec.margin == 0.0 && self.view.spec.dwell.is_zero()
    }
}

impl Watcher {
    /// Returns the token for a bookmark. It advances only while the client has everything that
    /// this node has received, and all of that is chosen. An older token is always correct.
    pub(super) fn bookmark(&self, watch: &mut Watch) -> ResumeToken {
        if let Some(point) = self.resume_point(watch) {
            watch.token.point = Some(point);
        }
        watch.token.clone()
    }

    fn resume_point(&self, watch: &Watch) -> Option<ResumePoint> {
        let is_caught_up = |id| {
            self.scopes.states.get(&id).is_some_and(|state| {
                let mut objects = state.objects.iter().filter_map(|slot| self.objects.get(*slot));
                state.is_synchronised()
                    && state.other_reads == 0
                    && state.failed.is_empty()
                    && state.outdated.is_empty()
                    && state.unreadable.is_empty()
                    && objects.all(|object| object.live.is_none())
            })
        };
        let is_caught_up = watch.is_resumable()
            && watch.resumption.is_none()
            && watch.missing.is_empty()
            && watch.deferred.is_empty()
            && watch.scopes().all(is_caught_up);
        let (feeds, cursors) =
            self.sources.cursors(&is_caught_up.then(|| self.groups_of(watch))?)?;
        let seqs: Vec<_> = cursors.into_iter().map(|(.., cursor)| cursor.seq).collect();
        let expiries = watch
            .view
            .members()
            .filter_map(|slot| self.objects.get(slot)?.shown.as_ref()?.expires_at);
        let expires_at = expiries.min().map(|at| at.whole());
        (seqs.len() <= CURSORS_MAX).then_some(ResumePoint { feeds, seqs, expires_at })
    }

    /// Starts to resume a synchronised watch. Returns `false` if it needs a gap.
    pub(super) fn begin_resumption(&mut self, now: Now, id: WatchId, watch: &mut Watch) -> bool {
        let Some(resumption) = &mut watch.resumption else { return false };
        resumption.second_pass_at = Some(now.monotonic.plus_us(SECOND_PASS_US));
        let expiry = resumption.token.point.as_ref().and_then(|point| point.expires_at);
        let has_expired = expiry.is_some_and(|at| at.0 <= now.wall.secs().0 + EXPIRY_MARGIN_SECS);
        watch.token.point.clone_from(&resumption.token.point);
        (watch.phase, watch.view.confirmed) = (Phase::Resuming, Some(BTreeSet::new()));
        watch.is_resumable() && !has_expired && self.ask_for_history(id, watch)
    }

    /// Asks the token's feeds what has changed. Returns `false` if they are not the present ones.
    fn ask_for_history(&mut self, id: WatchId, watch: &mut Watch) -> bool {
        let scopes: Vec<_> =
            watch.scopes().filter_map(|id| self.scopes.index.get(id).cloned()).collect();
        let cursors =
            self.sources.cursors(&self.groups_of(watch)).filter(|_| watch.missing.is_empty());
        let (Some((feeds, cursors)), Some(resumption)) = (cursors, &mut watch.resumption) else {
            return false;
        };
        let point = resumption.token.point.as_ref();
        let is_current = |it: &&ResumePoint| it.feeds == feeds && it.seqs.len() == cursors.len();
        let Some(point) = point.filter(is_current).filter(|_| !cursors.is_empty()) else {
            return false;
        };
        let requests =
            cursors.into_iter().zip(&point.seqs).map(|((group, member, cursor), seq)| {
                let since = FeedCursor { seq: *seq, ..cursor };
                (
                    group.clone(),
                    Some(member.clone()),
                    FeedRequest::History { since, scopes: scopes.clone() },
                )
            });
        for (group, member, request) in requests.collect::<Vec<_>>() {
            let ticket =
                self.out.start(|ticket| WatcherEffect::Ask { ticket, group, member, request });
            resumption.pending.insert(ticket);
            self.histories.insert(ticket, id);
        }
        true
    }

    pub(super) fn on_history(
        &mut self,
        id: WatchId,
        ticket: Ticket,
        response: Option<FeedResponse>,
    ) {
        let Some(mut watch) = self.watches.remove(&id) else { return };
        if let Some(resumption) = &mut watch.resumption
            && resumption.pending.remove(&ticket)
        {
            match response {
                Some(FeedResponse::History(Some(ids))) => {
                    let is_visible =
                        |id: &ObjectId| !id.is_hidden() && watch.view.spec.may_read(id);
                    resumption.changed.extend(ids.into_iter().filter(is_visible));
                    if resumption.pending.is_empty() {
                        self.finish_pass(&mut watch);
                    }
                }
                _ => self.restart_with_gap(&mut watch),
            }
        }
        self.watches.insert(id, watch);
        self.wake(id);
    }

    /// Has the state of each changed object sent, unless it already was.
    fn finish_pass(&mut self, watch: &mut Watch) {
        let (Some(resumption), Some(confirmed)) =
            (&mut watch.resumption, &mut watch.view.confirmed)
        else {
            return;
        };
        let mut changed = std::mem::take(&mut resumption.changed);
        changed.retain(|id| !self.faults.resumes_blindly && confirmed.insert(id.clone()));
        let waiter = if resumption.second_pass_at.is_none() {
            (watch.resumption, watch.view.confirmed) = (None, None);
            Waiter::Change
        } else {
            watch.phase = Phase::Snapshot;
            Waiter::Sync
        };
        for id in changed {
            let slot = self.objects.slot_of(&id);
            let Some(object) = self.objects.get_mut(slot) else { continue };
            self.memberships += usize::from(!watch.view.has(slot));
            watch.view.invalidate(slot, object);
            watch.deferred.push(slot);
            if object.chosen.is_none() && object.gone.is_none() {
                self.read(slot, watch.view.scopes.first().copied().map(waiter));
            }
        }
    }

    /// Starts a watch's second pass if it is due.
    pub(super) fn continue_resumption(&mut self, now: MonotonicUs, id: WatchId) {
        let Some(mut watch) = self.watches.remove(&id) else { return };
        let resumption = watch.resumption.as_mut().filter(|_| watch.phase == Phase::Following);
        let is_due = resumption.and_then(|it| it.second_pass_at.take_if(|at| *at <= now)).is_some();
        let has_failed = is_due && !self.ask_for_history(id, &mut watch);
        if has_failed {
            self.restart_with_gap(&mut watch);
        }
        self.watches.insert(id, watch);
        if has_failed {
            self.wake(id);
        }
    }
}
