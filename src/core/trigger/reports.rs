//! The kind `report`: an event for each safe report, whether or not it changes its subject (trigger rule 23).

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Catalog, Cause, Event, EventFields, EventKind, Observation, Rule, Tracking};
use crate::model::{object::ObjectId, position::Spot, time::UnixMs};

/// A report as its device has sent it.
#[derive(Debug, Clone, Copy)]
pub struct OwnReport<'a> {
    /// `None` for a heartbeat.
    pub spot: Option<&'a Spot>,
    /// Without it, a resend cannot be told from a new report.
    pub recorded_at: Option<UnixMs>,
    /// Its patch, or the value that it puts.
    pub fields: Option<&'a [u8]>,
}

impl OwnReport<'_> {
    /// Returns the key that every resend has.
    fn key(&self, rule: &Rule, subject: &ObjectId) -> Option<u64> {
        let time = self.recorded_at?;
        let place = self.spot.map_or(0, |spot| spot.recorded_version(time).node);
        let numbers = [rule.created.time, rule.created.node, time.0, place].map(u64::to_le_bytes);
        let parts =
            [numbers.as_flattened(), subject.as_str().as_bytes(), self.fields.unwrap_or_default()];
        Some(parts.into_iter().fold(0, |seed, part| xxh3_64_with_seed(part, seed)))
    }
}

impl Catalog {
    /// Appends a report's events. Returns the number of events that were dropped at a limit.
    pub(crate) fn add_report(
        &self,
        tracking: &mut Tracking,
        report: OwnReport<'_>,
        seen: &Observation<'_>,
    ) -> u64 {
        let fields = report.fields.unwrap_or(b"{}");
        let mut dropped = 0;
        for rule in self.feeds().iter().filter(|rule| rule.spec.covers(seen.id)) {
            let spec = &rule.spec;
            let key = report.key(rule, seen.id);
            if spec.filter.as_ref().is_some_and(|filter| !filter.matches(fields))
                || spec.hours.as_ref().is_some_and(|hours| !hours.contains(seen.time))
                || tracking.events(rule.created).iter().any(|event| Some(event.key) == key)
            {
                continue;
            }
            let log = tracking.log_mut(rule);
            log.sequence += 1;
            let event = log.new_event(log.sequence, (EventKind::Report, Cause::Reported), seen);
            log.events.reserve_exact(1);
            log.events.push(Event {
                key: key.unwrap_or(event.key),
                spot: report.spot.cloned(),
                time: seen.time,
                fields: EventFields::of_patch(fields, &spec.fields),
                ..event
            });
            dropped += tracking.enforce_limits(seen);
        }
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        filter::Filter,
        fixtures::{catalog, id},
        history::TimeRange,
        model::{object::Version, position::Position},
        trigger::{EVENTS_MAX, RuleSpec},
    };

    const FEED: Version = Version { time: 1, node: 1 };

    fn feed() -> Catalog {
        let filter = Some(Filter::parse("speed IS NULL OR speed > 0").unwrap());
        catalog(RuleSpec { filter, fields: ["speed".into()].into(), ..RuleSpec::of_reports("s") })
    }

    fn add(catalog: &Catalog, tracking: &mut Tracking, time: u64, patch: &str) {
        let time = UnixMs(time);
        let spot = Spot::of(Position::default());
        let report = OwnReport {
            spot: Some(&spot),
            recorded_at: Some(time),
            fields: Some(patch.as_bytes()),
        };
        let id = id("s1");
        let seen =
            Observation { time, ..Observation::at(&id, None, Cause::Reported, UnixMs(9_000), 7) };
        catalog.add_report(tracking, report, &seen);
        assert!(tracking.is_valid());
    }

    #[test]
    fn report_is_judged_by_its_own_fields_and_a_resend_has_its_key() {
        let catalog = feed();
        let mut tracking = Tracking::default();
        let moving = r#"{"speed":3}"#;
        for (time, patch) in
            [(5, moving), (6, r#"{"speed":0}"#), (4, r#"{"speed":null}"#), (5, moving)]
        {
            add(&catalog, &mut tracking, time, patch);
        }
        let events = tracking.events(FEED).to_vec();
        let shown = events.iter().map(|it| (it.time.0, &*it.fields.as_ref().unwrap().json));
        assert_eq!(Vec::from_iter(shown), [(5, moving), (4, "{}")]);

        let mut later = tracking.acknowledged(FEED, &[events[0].key]).unwrap();
        add(&catalog, &mut later, 5, moving);
        add(&catalog, &mut later, 5, r#"{"speed":4}"#);
        let [_, resent, other] = later.events(FEED) else { panic!("{later:?}") };
        assert!(resent.key == events[0].key && other.key != resent.key);
        assert_ne!(resent.mark(), events[0].mark());
    }

    #[test]
    fn notice_has_the_times_of_all_dropped_reports() {
        let catalog = feed();
        let mut tracking = Tracking::default();
        for time in [20, 10, 40, 30].into_iter().chain(100..100 + EVENTS_MAX as u64 - 1) {
            add(&catalog, &mut tracking, time, "{}");
        }
        let [notice, first, ..] = tracking.events(FEED) else { panic!("{tracking:?}") };
        assert_eq!((notice.kind, notice.count, first.time), (EventKind::Dropped, 4, UnixMs(100)));
        assert_eq!(notice.range, Some(TimeRange { from: UnixMs(10), to: UnixMs(40) }));
        assert_eq!(postcard::from_bytes(&tracking.encode()), Ok(tracking));
    }
}
