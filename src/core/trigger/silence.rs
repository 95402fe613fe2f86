//! Decides when a subject is silent, and when it has resumed (trigger rule 13).

use serde::{Deserialize, Serialize};

use super::{Cause, EventKind, Observation, Rule, RuleSpec};
use crate::model::{hlc, object::Object, time::UnixMs};

/// A report's arrival is recorded only if that postpones the deadline by more than `silent_ms` divided by this.
const DELAY_DIVISOR: u64 = 10;

/// The longest time that devices get to report after an outage. Tracking apps wait up to five minutes between attempts.
const GRACE_MS_MAX: u64 = 600_000;

/// Whether this node's group has been able to take reports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Availability {
    #[default]
    Always,
    /// Since the node's start, or since its group has regained its majority.
    Since(UnixMs),
    Unavailable,
}

impl Availability {
    #[must_use]
    pub fn updated(self, is_available: bool, now: UnixMs) -> Self {
        match self {
            _ if !is_available => Self::Unavailable,
            Self::Unavailable => Self::Since(now),
            available => available,
        }
    }

    /// Returns the earliest time at which this node records a silence.
    pub fn grace_end(self, rule: &Rule, now: UnixMs) -> UnixMs {
        let start = match self {
            Self::Since(start) if hlc::to_wall(rule.created) < start => start,
            Self::Always | Self::Since(_) => return UnixMs(0),
            Self::Unavailable => now,
        };
        UnixMs(start.0.saturating_add(rule.spec.silent_ms.min(GRACE_MS_MAX)))
    }
}

/// What a subject's log stores about its reports. Variant order is part of the format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Silence {
    /// The deadline follows from the position's time.
    #[default]
    Reporting,
    /// A heartbeat has arrived, or a report long after its time. The deadline follows from that arrival.
    Delayed {
        arrived_at: UnixMs,
    },
    Silent {
        since: UnixMs,
        position_time: UnixMs,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SilenceEvent {
    pub kind: EventKind,
    pub cause: Cause,
    pub time: UnixMs,
}

impl Silence {
    /// Returns when the subject becomes silent unless it changes.
    pub fn deadline(self, spec: &RuleSpec, object: &Object) -> Option<UnixMs> {
        let position_time = object.position_time().filter(|_| spec.silent_ms > 0)?;
        let reported_at = self.reported_at(position_time)?;
        let matches = spec.filter.as_ref().is_none_or(|filter| filter.matches(&object.value));
        matches.then(|| UnixMs(reported_at.0.saturating_add(spec.silent_ms)))
    }

    fn reported_at(self, position_time: UnixMs) -> Option<UnixMs> {
        match self {
            Self::Reporting => Some(position_time),
            Self::Delayed { arrived_at } => Some(position_time.max(arrived_at)),
            Self::Silent { .. } => None,
        }
    }

    /// Updates the state, and returns the event of that transition. No silence begins before `grace_end`.
    pub fn advance(
        &mut self,
        spec: &RuleSpec,
        seen: &Observation<'_>,
        grace_end: UnixMs,
    ) -> Option<SilenceEvent> {
        let Some(position_time) = seen.object.and_then(Object::position_time) else {
            *self = Self::Reporting;
            return None;
        };
        match *self {
            // The state stays, since another node may have a version of the rule that reports silence.
            _ if spec.silent_ms == 0 => None,
            Self::Silent { position_time: last, .. } if position_time <= last => None,
            Self::Silent { since, .. } => {
                *self = Self::Reporting;
                if seen.cause == Cause::Moved {
                    self.on_report(spec, position_time, seen.now);
                }
                let time = self.reported_at(position_time)?.max(since);
                Some(SilenceEvent { kind: EventKind::Resumed, cause: Cause::Moved, time })
            }
            _ if seen.cause == Cause::Moved => {
                self.on_report(spec, position_time, seen.now);
                None
            }
            _ if seen.now < grace_end => None,
            _ => {
                let since = self.deadline(spec, seen.object?).filter(|at| *at <= seen.now)?;
                *self = Self::Silent { since, position_time };
                Some(SilenceEvent { kind: EventKind::Silent, cause: Cause::Timeout, time: since })
            }
        }
    }

    /// Lets the deadline count from now. Returns the event that ends a silence.
    pub fn on_heartbeat(
        &mut self,
        spec: &RuleSpec,
        seen: &Observation<'_>,
    ) -> Option<SilenceEvent> {
        seen.object?.position_time().filter(|_| spec.silent_ms > 0)?;
        match std::mem::replace(self, Self::Delayed { arrived_at: seen.now }) {
            Self::Silent { since, .. } => Some(SilenceEvent {
                kind: EventKind::Resumed,
                cause: Cause::Moved,
                time: seen.now.max(since),
            }),
            Self::Reporting | Self::Delayed { .. } => None,
        }
    }

    fn on_report(&mut self, spec: &RuleSpec, position_time: UnixMs, now: UnixMs) {
        let is_delayed = |at: UnixMs| now.0.saturating_sub(at.0) > spec.silent_ms / DELAY_DIVISOR;
        if self.reported_at(position_time).is_some_and(is_delayed) {
            *self = Self::Delayed { arrived_at: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::id,
        model::object::Version,
        model::{
            position::{ObjectPosition, Position, Spot},
            time::UnixSecs,
        },
        trigger::{Catalog, RuleSet, Tracking},
    };

    const CREATED: Version = Version { time: 1, node: 1 };

    /// A subject under a trigger with ten seconds. All times are in seconds.
    struct Subject {
        catalog: Catalog,
        tracking: Tracking,
        object: Object,
    }

    impl Subject {
        fn new(filter: Option<&str>) -> Self {
            let filter = filter.map(|text| text.parse().unwrap());
            let spec = RuleSpec { filter, ..RuleSpec::of_silence("s", 10_000) };
            let mut catalog = Catalog::default();
            catalog.merge(vec![RuleSet::default().put("t", spec, CREATED).unwrap().into()]);
            let object = Object::plain(id("s1"), "{}".into(), CREATED, UnixSecs(1));
            Self { catalog, tracking: Tracking::default(), object }
        }

        fn evaluate(&mut self, cause: Cause, now: u64) {
            let now = UnixMs(now * 1_000);
            let object = (cause != Cause::Deleted).then_some(&self.object);
            let seen = Observation::at(&self.object.id, object, cause, now, now.0);
            if let Some(tracking) = self.catalog.advance(&self.tracking, seen).tracking {
                self.tracking = postcard::from_bytes(&tracking.encode()).unwrap();
            }
        }

        fn report(&mut self, recorded: u64, now: u64) {
            let spot = Spot::of(Position::default());
            let version = spot.recorded_version(UnixMs(recorded * 1_000));
            self.object.position =
                Some(ObjectPosition::new(&self.object.id, Some(spot), version).into());
            self.evaluate(Cause::Moved, now);
        }

        fn heartbeat(&mut self, now: u64) {
            let now = UnixMs(now * 1_000);
            let Self { catalog, tracking, object } = self;
            let seen = Observation::at(&object.id, Some(object), Cause::Moved, now, now.0);
            if let Some(changed) = catalog.add_heartbeat(tracking, seen).tracking {
                *tracking = changed;
            }
        }

        /// Evaluates the subject in each of these seconds.
        fn wait(&mut self, seconds: std::ops::Range<u64>) {
            seconds.for_each(|now| self.evaluate(Cause::Area, now));
        }

        fn deadline(&self) -> Option<UnixMs> {
            self.catalog.next_deadline(&self.tracking, Some(&self.object), UnixMs(0))
        }

        fn events(&self) -> Vec<String> {
            let events = self.tracking.events(CREATED).iter();
            events.map(|it| format!("{} {}", <&str>::from(it.kind), it.time.0 / 1_000)).collect()
        }
    }

    #[test]
    fn each_silence_has_one_pair_of_events_and_prompt_reports_store_nothing() {
        let mut subject = Subject::new(None);
        subject.wait(0..100);
        subject.report(100, 101);
        subject.wait(101..110);
        assert!(subject.tracking.is_empty());
        assert_eq!(subject.deadline(), Some(UnixMs(110_000)));
        subject.wait(110..200);
        subject.report(100, 200);
        subject.report(201, 201);
        subject.wait(201..300);
        assert_eq!(subject.events(), ["silent 110", "resumed 201", "silent 211"]);
    }

    #[test]
    fn buffered_reports_count_from_their_arrival() {
        let mut subject = Subject::new(None);
        subject.report(100, 100);
        subject.wait(100..500);
        for step in 0..20 {
            let now = 500 + 5 * step;
            subject.report(101 + step, now);
            subject.wait(now..now + 5);
        }
        subject.wait(600..700);
        assert_eq!(subject.events(), ["silent 110", "resumed 500", "silent 605"]);
    }

    #[test]
    fn heartbeat_postpones_a_silence_and_ends_one() {
        let mut subject = Subject::new(None);
        subject.heartbeat(50);
        assert!(subject.tracking.is_empty(), "the subject has no position");
        subject.report(100, 100);
        for now in (109..200).step_by(9) {
            subject.heartbeat(now);
            subject.wait(now..now + 9);
        }
        subject.wait(208..300);
        subject.heartbeat(300);
        subject.wait(300..400);
        subject.report(400, 400);
        assert_eq!(subject.events(), ["silent 209", "resumed 300", "silent 310", "resumed 400"]);
    }

    #[test]
    fn outage_makes_only_the_subject_silent_that_does_not_report_after_it() {
        for (reports, events) in [(true, &[][..]), (false, &["silent 110"])] {
            let mut subject = Subject::new(None);
            subject.report(100, 100);
            subject.catalog.set_available(false, UnixMs(105_000));
            subject.wait(105..500);
            subject.catalog.set_available(true, UnixMs(500_000));
            assert_eq!(subject.deadline(), Some(UnixMs(510_000)));
            subject.wait(500..510);
            assert!(subject.tracking.is_empty());
            if reports {
                subject.report(509, 509);
            }
            subject.wait(510..515);
            assert_eq!(subject.events(), events);
        }
    }

    #[test]
    fn grace_has_a_limit_and_applies_to_no_later_trigger() {
        let spec = RuleSpec::of_silence("s", 86_400_000);
        let created = Version { time: hlc::from_wall(UnixMs(5_000)), node: 1 };
        let rule = RuleSet::default().put("t", spec, created).unwrap();
        let end = |start| Availability::Since(UnixMs(start)).grace_end(&rule, UnixMs(9_000)).0;
        assert_eq!([4_000, 6_000].map(end), [0, 6_000 + GRACE_MS_MAX]);
    }

    #[test]
    fn only_a_matching_subject_becomes_silent_and_a_deleted_one_never_resumes() {
        let mut subject = Subject::new(Some("active = true"));
        subject.report(100, 100);
        subject.wait(100..200);
        assert!(subject.deadline().is_none() && subject.tracking.is_empty());
        subject.object.value = r#"{"active":true}"#.into();
        subject.evaluate(Cause::Filter, 200);
        subject.evaluate(Cause::Deleted, 201);
        subject.report(202, 202);
        assert_eq!(subject.events(), ["silent 110"]);
    }

    #[test]
    fn trigger_without_fences_follows_none_and_can_be_deleted() {
        let mut catalog = Subject::new(None).catalog;
        assert_eq!(catalog.fence_sets().count(), 0);
        assert!(catalog.is_same_place(&id("s1"), None, Some(Position::default())));
        let deletion = catalog.rules().delete("t", Version { time: 2, node: 1 }).unwrap();
        catalog.merge(vec![deletion.into()]);
        assert!(catalog.triggers().is_empty());
    }

    #[test]
    fn silence_is_from_two_seconds_to_thirty_days() {
        let is_valid = |silent_ms| RuleSpec::of_silence("s", silent_ms).check().is_ok();
        let max_ms = 30 * 86_400_000;
        assert_eq!([1_999, 2_000, max_ms, max_ms + 1].map(is_valid), [false, true, true, false]);
    }

    #[test]
    fn invalid_definition_names_its_field() {
        let valid = || RuleSpec::of_silence("s", 10_000);
        for (field, spec) in [
            ("silentMs", RuleSpec::of_silence("s", 999)),
            ("silentMs", RuleSpec::of_silence("s", 9_999)),
            ("silentMs", RuleSpec::of_silence("s", u64::MAX)),
            ("fences", RuleSpec::of_silence("s", 0)),
            ("fences", RuleSpec { dwell_ms: 5, ..valid() }.with_default_kinds()),
            ("fences", RuleSpec { exit_buffer: 1.0, ..valid() }),
            ("kinds", RuleSpec { silent_ms: 10_000, ..RuleSpec::new("s", "f") }),
        ] {
            let error = spec.check().and(spec.check_persist_interval(5_000)).unwrap_err();
            assert!(error.to_string().starts_with(field), "{error}");
        }
        assert_eq!(valid().check_persist_interval(5_000), Ok(()));
    }
}
