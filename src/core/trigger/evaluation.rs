//! Compares a subject's state with its visits, and appends the difference as events (trigger rules 1, 3
//! and 7).
//!
//! Invariant: for each fence, the entries and exits in a log alternate.

use std::{borrow::Cow, sync::Arc};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Catalog, Cause, Event, EventFields, EventKind, Fence, FenceSet, Rule, RuleSpec, Tracking,
    TriggerLog,
    silence::{Silence, SilenceEvent},
    spec::RETENTION_MAX_MS,
    tracking::{EVENT_BYTES_MAX, EVENTS_MAX, EXITS_MAX, VISIT_BYTES_MAX, Visit},
};
use crate::{
    history::TimeRange,
    model::{
        object::{Object, ObjectId, Version},
        position::Position,
        time::UnixMs,
    },
};

/// A subject's state, and how it came about.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a> {
    pub id: &'a ObjectId,
    /// `None` if it is deleted or has expired.
    pub object: Option<&'a Object>,
    /// [`Cause::Area`] if the subject itself has not changed.
    pub cause: Cause,
    /// When the change happened.
    pub time: UnixMs,
    /// The time of the report or the write; `None` if the subject has not changed.
    pub reported_at: Option<UnixMs>,
    /// Whether only the alarm is of that time, and the rest of the value is of another.
    pub is_only_alarm: bool,
    pub now: UnixMs,
    /// The seed of the events' keys.
    pub entropy: u64,
}

impl<'a> Observation<'a> {
    /// Returns the observation of a subject that has not changed.
    pub fn at(
        id: &'a ObjectId,
        object: Option<&'a Object>,
        cause: Cause,
        now: UnixMs,
        entropy: u64,
    ) -> Self {
        Self { id, object, cause, time: now, reported_at: None, is_only_alarm: false, now, entropy }
    }
}

/// A fence of which a register shows a newer version than this node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Doubt {
    pub prefix: String,
    pub fence: ObjectId,
    pub version: Version,
}

/// The result of an evaluation.
#[derive(Debug, Default)]
pub struct Advance {
    /// `None` if nothing changes.
    pub tracking: Option<Tracking>,
    /// The first fence that was left undecided.
    pub doubt: Option<Doubt>,
    /// The number of events that were dropped at a limit.
    pub dropped: u64,
}

impl Catalog {
    /// Evaluates a subject for all triggers. The logs of unknown triggers stay as they are.
    pub fn advance(&self, tracking: &Tracking, seen: Observation<'_>) -> Advance {
        let taken_over = self.take_over(seen.id, tracking).map(|union| union.announced(&seen));
        let (taken_over, dropped) = taken_over.unzip();
        let advance = self.edit_logs(taken_over.as_ref().unwrap_or(tracking), seen, |editor| {
            editor.expire_events();
            let grace_end = self.availability.grace_end(editor.rule, seen.now);
            editor.change_silence(|silence, spec, seen| silence.advance(spec, seen, grace_end));
            match editor.rule.spec.is_alert() {
                true => editor.compare_value(),
                false => editor.compare(self.loaded_fences(editor.rule)),
            }
        });
        let dropped = advance.dropped + dropped.unwrap_or(0);
        Advance { tracking: advance.tracking.or(taken_over), dropped, ..advance }
    }

    /// Ends or postpones a subject's silences (trigger rule 16).
    pub fn add_heartbeat(&self, tracking: &Tracking, seen: Observation<'_>) -> Advance {
        self.edit_logs(tracking, seen, |editor| editor.change_silence(Silence::on_heartbeat))
    }

    /// Announces that events may be missing or repeated (trigger rule 7).
    pub fn add_gap(&self, tracking: &Tracking, seen: Observation<'_>) -> Advance {
        self.edit_logs(tracking, seen, |editor| {
            let last = editor.log.as_ref().and_then(|log| log.events.last());
            // A union has just appended one.
            if last.is_none_or(|last| last.kind != EventKind::Gap || last.stored_at != seen.now) {
                editor.push(EventKind::Gap, seen.cause, None, seen.now);
            }
        })
    }

    /// Returns whether a tombstone has events that must still be delivered (trigger rule 6), or pending samples.
    pub fn has_events(&self, tracking: &Tracking) -> bool {
        let is_current = |log: &&TriggerLog| !self.rules().has_ended(&log.name, log.created);
        // A node that lacked the trigger has left the visits open.
        let has_work = |log: &TriggerLog| {
            !log.events.is_empty()
                || !log.visits.is_empty()
                || log.state.pending.as_ref().is_some_and(|list| !list.is_empty())
        };
        tracking.logs().iter().filter(is_current).any(has_work)
    }

    /// Returns the next time at which an unchanged subject gains or loses an event.
    pub(super) fn next_deadline(
        &self,
        tracking: &Tracking,
        object: Option<&Object>,
        now: UnixMs,
    ) -> Option<UnixMs> {
        let expiry = object.and_then(|object| object.expires_at).filter(|_| tracking.has_visits());
        let expiry =
            expiry.map(|at| UnixMs(at.secs.saturating_mul(1_000).saturating_add(at.ms.into())));
        let logs =
            self.triggers().iter().filter_map(|rule| Some((rule, tracking.log(rule.created)?)));
        let deadlines = logs.flat_map(|(rule, log)| {
            let dwells = log.visits.iter().filter_map(|visit| visit.dwell_at(rule));
            dwells.chain(log.events.iter().take(2).map(|event| expires_at(event, rule)))
        });
        let silences = object.into_iter().flat_map(|object| {
            self.covering(&object.id).filter_map(|rule| {
                let silence = tracking.log(rule.created).map(|log| log.state.silence);
                let deadline = silence.unwrap_or_default().deadline(&rule.spec, object)?;
                Some(deadline.max(self.availability.grace_end(rule, now)))
            })
        });
        deadlines.chain(expiry).chain(silences).min()
    }

    fn edit_logs(
        &self,
        tracking: &Tracking,
        seen: Observation<'_>,
        edit: impl Fn(&mut Editor<'_>),
    ) -> Advance {
        let (mut advance, mut changed) = (Advance::default(), Vec::new());
        for rule in self.covering(seen.id) {
            let log = tracking.log(rule.created).map(Cow::Borrowed);
            let mut editor = Editor { rule, seen, log, advance: &mut advance };
            edit(&mut editor);
            if let Some(Cow::Owned(log)) = editor.log {
                changed.push(log);
            }
        }
        let has_ended = |log: &TriggerLog| self.rules().has_ended(&log.name, log.created);
        if changed.is_empty() && !tracking.logs().iter().any(has_ended) {
            return advance;
        }
        let is_kept = |log: &&TriggerLog| {
            !has_ended(log) && changed.iter().all(|new| new.created != log.created)
        };
        let mut logs: Vec<_> = tracking.logs().iter().filter(is_kept).cloned().collect();
        logs.append(&mut changed);
        logs.sort_unstable_by_key(|log| log.created);
        advance.dropped += enforce_limits(&mut logs, &seen);
        Advance { tracking: Some(logs.into()), ..advance }
    }
}

/// A `dropped` event outlasts the events around it, so that it is seen.
fn expires_at(event: &Event, rule: &Rule) -> UnixMs {
    let is_notice = event.kind == EventKind::Dropped;
    let retention_ms = if is_notice { RETENTION_MAX_MS } else { rule.spec.retention_ms };
    UnixMs(event.stored_at.0.saturating_add(retention_ms))
}

/// Drops the oldest events of the logs that are too long. Returns their number.
pub(super) fn enforce_limits(logs: &mut [TriggerLog], seen: &Observation<'_>) -> u64 {
    let mut dropped = 0;
    for log in logs.iter_mut().filter(|log| log.events.len() > EVENTS_MAX) {
        dropped += log.drop_oldest(log.events.len() - EVENTS_MAX + 1, Cause::Limit, seen);
    }
    while logs.iter().map(TriggerLog::event_bytes).sum::<usize>() > EVENT_BYTES_MAX {
        let longer = logs.iter_mut().filter(|log| log.events.len() > 1);
        let Some(log) = longer.max_by_key(|log| log.event_bytes()) else { break };
        dropped += log.drop_oldest(2, Cause::Limit, seen);
    }
    dropped
}

impl TriggerLog {
    pub(super) fn new_event(
        &self,
        sequence: u64,
        (kind, cause): (EventKind, Cause),
        seen: &Observation<'_>,
    ) -> Event {
        let numbers = [self.created.time, sequence, kind as u64].map(u64::to_le_bytes);
        let seed = xxh3_64_with_seed(seen.id.as_str().as_bytes(), seen.entropy);
        Event {
            key: xxh3_64_with_seed(numbers.as_flattened(), seed),
            sequence,
            kind,
            cause,
            fence: None,
            spot: None,
            time: seen.now,
            stored_at: seen.now,
            count: 0,
            range: None,
            fields: None,
        }
    }

    /// Replaces the first `len` events with one that counts them. Returns how many were not counted before.
    fn drop_oldest(&mut self, len: usize, cause: Cause, seen: &Observation<'_>) -> u64 {
        let removed: Vec<_> = self.events.drain(..len).collect();
        let Some(last) = removed.last() else { return 0 };
        let count =
            removed.iter().fold(0, |sum: u64, event| sum.saturating_add(event.count.max(1)));
        let notice = self.new_event(last.sequence, (EventKind::Dropped, cause), seen);
        let times = |it: &Event| {
            it.range
                .or((it.kind == EventKind::Report)
                    .then_some(TimeRange { from: it.time, to: it.time }))
        };
        let range = removed
            .iter()
            .filter_map(times)
            .reduce(|a, b| TimeRange { from: a.from.min(b.from), to: a.to.max(b.to) });
        self.events.insert(0, Event { count, range, ..notice });
        removed.iter().filter(|event| event.kind != EventKind::Dropped).count() as u64
    }
}

/// Changes one trigger's log, which is copied at the first change.
struct Editor<'a> {
    rule: &'a Arc<Rule>,
    seen: Observation<'a>,
    log: Option<Cow<'a, TriggerLog>>,
    advance: &'a mut Advance,
}

impl Editor<'_> {
    fn log_mut(&mut self) -> &mut TriggerLog {
        self.log.get_or_insert_with(|| Cow::Owned(TriggerLog::new(self.rule))).to_mut()
    }

    fn visits(&self) -> &[Visit] {
        self.log.as_ref().map_or(&[], |log| &log.visits)
    }

    fn push(&mut self, kind: EventKind, cause: Cause, fence: Option<ObjectId>, time: UnixMs) {
        if kind.is_notice() || self.rule.spec.kinds.contains(&kind) {
            let seen = self.seen;
            let object = seen.object.filter(|_| !kind.is_notice());
            let fields = object.and_then(|it| EventFields::of(&it.value, &self.rule.spec.fields));
            // The visit of an alert has the subject in place of a fence.
            let fence = fence.filter(|fence| fence != seen.id);
            let log = self.log_mut();
            log.sequence += 1;
            // A move that shows a stay is later than the end of the dwell time, and may lie outside.
            let is_current = kind != EventKind::Dwell || seen.cause != Cause::Moved;
            let spot = seen.object.and_then(Object::spot).filter(|_| is_current).cloned();
            let event = Event {
                fence,
                spot,
                time,
                fields,
                ..log.new_event(log.sequence, (kind, cause), &seen)
            };
            log.events.reserve_exact(1);
            log.events.push(event);
        }
    }

    fn expire_events(&mut self) {
        let (rule, seen) = (self.rule, self.seen);
        let events = self.log.as_ref().map_or(&[][..], |log| &log.events);
        let is_over = |event: &Event| expires_at(event, rule) <= seen.now;
        let is_notice = |event: &Event| event.kind == EventKind::Dropped;
        let len = events.iter().take_while(|event| is_notice(event) || is_over(event)).count();
        if events.iter().take(len).any(|event| !is_notice(event)) {
            self.advance.dropped += self.log_mut().drop_oldest(len, Cause::Retention, &seen);
        } else if events.first().is_some_and(is_over) {
            self.log_mut().events.remove(0);
        }
    }

    fn change_silence(
        &mut self,
        change: impl FnOnce(&mut Silence, &RuleSpec, &Observation<'_>) -> Option<SilenceEvent>,
    ) {
        let before = self.log.as_ref().map(|log| log.state.silence).unwrap_or_default();
        let mut silence = before;
        if let Some(SilenceEvent { kind, cause, time }) =
            change(&mut silence, &self.rule.spec, &self.seen)
        {
            self.push(kind, cause, None, time);
        }
        if silence != before {
            self.log_mut().state.silence = silence;
        }
    }

    /// Trigger rules 18 and 22.
    fn compare_value(&mut self) {
        let Observation { id, object, cause, time, reported_at, is_only_alarm, now, .. } =
            self.seen;
        let spec = &self.rule.spec;
        let reported_at = reported_at.filter(|_| !is_only_alarm || spec.reads_alarm());
        let matches = object.map_or(Some(false), |it| spec.alert_verdict(it, reported_at));
        // The patch of a report has changed the value.
        let cause = if cause == Cause::Moved { Cause::Filter } else { cause };
        self.add_dwells();
        if matches == Some(false) {
            self.exit_all(cause);
        } else if matches == Some(true) && self.visits().is_empty() {
            let version = Version::default();
            let visit = Visit {
                fence: id.clone(),
                version,
                since: time,
                stored_at: now,
                has_dwelled: false,
            };
            self.log_mut().visits.push(visit);
            self.push(EventKind::Enter, cause, None, time);
        }
    }

    /// `fences` is `None` while they are loading. Only what needs none is decided then.
    fn compare(&mut self, fences: Option<&FenceSet>) {
        let Observation { id, object, cause, .. } = self.seen;
        let at = object.and_then(Object::spot).map(|spot| spot.at);
        let counts = |fence: &Fence| fence.counts_for(id, &self.rule.spec);
        let inside = at.zip(fences).map(|(at, it)| it.containing(at, counts)).unwrap_or_default();
        if inside.is_empty() && self.visits().is_empty() {
            return;
        }
        self.add_dwells();
        let matches = object.and_then(|object| self.rule.spec.admits(object));
        match (at, fences) {
            (Some(_), _) if matches == Some(false) => self.exit_all(Cause::Filter),
            (None, _) => self.exit_all(cause),
            // The trigger has been an alert.
            _ if !self.rule.spec.has_fences() => self.exit_all(Cause::Area),
            (Some(at), Some(fences)) => {
                self.add_exits(fences, at, &inside);
                if matches.is_some() {
                    self.add_entries(fences, &inside);
                }
            }
            (Some(_), None) => {}
        }
    }

    /// A move counts by its own time, so that a buffered track has the stays that it would have had.
    fn add_dwells(&mut self) {
        let (rule, Observation { cause, time, now, .. }) = (self.rule, self.seen);
        let stayed_at = |visit: &Visit| UnixMs(visit.since.0.saturating_add(rule.spec.dwell_ms));
        let is_due = |visit: &Visit| {
            let is_over =
                |at| if cause == Cause::Moved { stayed_at(visit) <= time } else { at <= now };
            visit.dwell_at(rule).is_some_and(is_over)
        };
        while self.visits().iter().any(is_due) {
            let Some(visit) = self.log_mut().visits.iter_mut().find(|it| is_due(it)) else { break };
            visit.has_dwelled = true;
            let (fence, time) = (visit.fence.clone(), stayed_at(visit));
            self.push(EventKind::Dwell, Cause::Stayed, Some(fence), time);
        }
    }

    fn exit_all(&mut self, cause: Cause) {
        if !self.visits().is_empty() {
            self.log_mut().state.is_overfull = false;
            for visit in std::mem::take(&mut self.log_mut().visits) {
                self.push_exit(cause, visit);
            }
        }
    }

    /// A buffered move may be older than an entry that a changed fence or value has caused.
    fn push_exit(&mut self, cause: Cause, Visit { fence, since, .. }: Visit) {
        self.push(EventKind::Exit, cause, Some(fence), self.seen.time.max(since));
    }

    /// Returns this node's version of a fence, unless that is older than one which has decided before.
    fn version_since(
        &mut self,
        fences: &FenceSet,
        fence: &ObjectId,
        version: Version,
    ) -> Option<Version> {
        let known = fences.known_version(fence).filter(|known| *known >= version);
        if known.is_none() {
            let prefix = self.rule.spec.fences.clone();
            self.advance.doubt.get_or_insert(Doubt { prefix, fence: fence.clone(), version });
        }
        known
    }

    fn add_exits(&mut self, fences: &FenceSet, at: Position, inside: &[&Fence]) {
        let spec = &self.rule.spec;
        let buffer = spec.exit_buffer;
        let subject = self.seen.id;
        let counting = |id: &ObjectId| fences.get(id).filter(|it| it.counts_for(subject, spec));
        let is_outside = |visit: &&Visit| {
            inside.binary_search_by(|fence| fence.id.cmp(&visit.fence)).is_err()
                && (buffer == 0.0
                    || counting(&visit.fence).is_none_or(|it| !it.is_near(at, buffer)))
        };
        let left: Vec<_> = self.visits().iter().filter(is_outside).cloned().collect();
        for visit in left {
            let Visit { fence, version, .. } = &visit;
            let Some(known) = self.version_since(fences, fence, *version) else { continue };
            let log = self.log_mut();
            log.visits.retain(|visit| visit.fence != *fence);
            if known > *version {
                log.exits.drain(..log.exits.len().saturating_sub(EXITS_MAX - 1));
                log.exits.push((fence.clone(), known));
            }
            // A new value that still matches is no reason to leave.
            let is_moved = self.seen.cause == Cause::Moved && counting(fence).is_some();
            let cause = if is_moved { Cause::Moved } else { Cause::Area };
            self.push_exit(cause, visit);
        }
    }

    fn add_entries(&mut self, fences: &FenceSet, inside: &[&Fence]) {
        let Observation { cause, time, now, .. } = self.seen;
        let is_area = cause == Cause::Filter && self.rule.spec.filter.is_none();
        let (cause, mut skipped) = (if is_area { Cause::Area } else { cause }, 0);
        let mut is_visited = vec![false; inside.len()];
        let mut bytes = 0;
        for Visit { fence, .. } in self.visits() {
            bytes += Visit::size_bytes(fence);
            let index = inside.binary_search_by(|it| it.id.cmp(fence)).ok();
            if let Some(is_visited) = index.and_then(|index| is_visited.get_mut(index)) {
                *is_visited = true;
            }
        }
        for (Fence { id, .. }, _) in inside.iter().zip(is_visited).filter(|(_, it)| !it) {
            let exit = self.log.iter().flat_map(|log| &log.exits).find(|(fence, _)| fence == id);
            let least = exit.map(|(_, version)| *version).unwrap_or_default();
            let Some(version) = self.version_since(fences, id, least) else { continue };
            if bytes + Visit::size_bytes(id) > VISIT_BYTES_MAX {
                skipped += 1;
                continue;
            }
            bytes += Visit::size_bytes(id);
            let (fence, log) = (id.clone(), self.log_mut());
            log.exits.retain(|(fence, _)| fence != id);
            log.visits.push(Visit {
                fence,
                version,
                since: time,
                stored_at: now,
                has_dwelled: false,
            });
            self.push(EventKind::Enter, cause, Some(id.clone()), time);
        }
        self.set_skipped(skipped);
    }

    /// Announces it once when entries begin to be skipped.
    fn set_skipped(&mut self, count: u64) {
        if self.log.as_ref().is_some_and(|log| log.state.is_overfull) == (count > 0) {
            return;
        }
        self.log_mut().state.is_overfull = count > 0;
        if count > 0 {
            self.push(EventKind::Dropped, Cause::Overlap, None, self.seen.time);
            self.log_mut().events.last_mut().into_iter().for_each(|event| event.count = count);
            self.advance.dropped += count;
        }
    }
}
