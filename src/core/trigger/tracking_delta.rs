//! The differences between a subject's tracking and that of the round before (rule 24).

use serde::{Deserialize, Serialize};

use super::{Tracking, TriggerLog};
use crate::history::Pending;

/// One entry for each log of the base.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackingDelta(Vec<LogDelta>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum LogDelta {
    Unchanged,
    /// These samples follow the pending list.
    Appended(Pending),
    /// The log, without its first events. Those are the last `retained_events` of the base.
    Replaced {
        log: Box<TriggerLog>,
        retained_events: usize,
    },
}

impl LogDelta {
    fn between(before: &TriggerLog, after: &TriggerLog) -> Self {
        if before == after {
            return Self::Unchanged;
        }
        if let (Some(list), Some(earlier)) = (&after.state.pending, &before.state.pending)
            && let Some(tail) = list.after(earlier)
            && before.with_pending(list.clone()) == *after
        {
            return Self::Appended(tail);
        }
        let first = after.events.first();
        let start = before.events.iter().position(|event| Some(event) == first);
        let retained = start.and_then(|start| before.events.get(start..)).unwrap_or_default();
        let added = after.events.strip_prefix(retained).unwrap_or(&after.events);
        Self::Replaced {
            log: Box::new(after.with_events(added.to_vec())),
            retained_events: after.events.len() - added.len(),
        }
    }

    fn apply(&self, before: &TriggerLog) -> Option<TriggerLog> {
        match self {
            Self::Unchanged => Some(before.clone()),
            Self::Appended(tail) => {
                Some(before.with_pending(before.state.pending.as_ref()?.followed_by(tail)?))
            }
            Self::Replaced { log, retained_events } => {
                let retained =
                    before.events.get(before.events.len().checked_sub(*retained_events)?..)?;
                log.is_valid().then(|| log.with_events([retained, &log.events].concat()))
            }
        }
    }
}

impl TrackingDelta {
    /// Returns `None` if the number of logs differs.
    pub(crate) fn between(before: &Tracking, after: &Tracking) -> Option<Self> {
        let logs = before.logs().iter().zip(after.logs());
        (before.logs().len() == after.logs().len())
            .then(|| Self(logs.map(|(before, after)| LogDelta::between(before, after)).collect()))
    }

    /// Returns `None` if the delta does not fit the tracking, or the result is invalid.
    pub(crate) fn apply(&self, before: &Tracking) -> Option<Tracking> {
        if self.0.len() != before.logs().len() {
            return None;
        }
        // The spare capacity would stay in the cache of registers.
        let mut logs = Vec::with_capacity(self.0.len());
        for (delta, log) in self.0.iter().zip(before.logs()) {
            logs.push(delta.apply(log)?);
        }
        Some(Tracking::from(logs)).filter(Tracking::is_within_size_limit)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let size = |delta: &LogDelta| match delta {
            LogDelta::Unchanged => 0,
            LogDelta::Appended(tail) => tail.size_bytes(),
            LogDelta::Replaced { log, .. } => log.size_bytes(),
        };
        self.0.iter().map(size).sum()
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

    use super::*;
    use crate::{
        fixtures::id,
        history::{HistorySpec, Sample},
        model::{
            object::Version,
            position::{Position, Spot},
            time::UnixMs,
        },
        trigger::{Cause, Event, EventKind, RuleSet, RuleSpec},
    };

    const TRIGGER: Version = Version { time: 1, node: 1 };
    const HISTORY: Version = Version { time: 2, node: 1 };
    const NOW: UnixMs = UnixMs(1_800_000_000_000);

    fn event(key: u64) -> Event {
        Event {
            key,
            sequence: key,
            fields: None,
            kind: EventKind::Enter,
            cause: Cause::Moved,
            fence: None,
            spot: None,
            time: NOW,
            stored_at: NOW,
            count: 0,
            range: None,
        }
    }

    impl Tracking {
        /// Returns the tracking of one trigger, whose events have these keys and sequence numbers.
        pub(crate) fn with_events(keys: &[u64]) -> Self {
            let trigger = RuleSet::default().put("t", RuleSpec::new("s", "f"), TRIGGER).unwrap();
            let mut tracking = Self::default();
            let log = tracking.log_mut(&trigger);
            log.events = keys.iter().copied().map(event).collect();
            log.sequence = keys.last().copied().unwrap_or_default();
            tracking
        }
    }

    #[test]
    fn delta_rebuilds_each_change_and_its_size_does_not_grow_with_the_backlog() {
        let trigger = RuleSet::default().put("t", RuleSpec::new("s", "f"), TRIGGER).unwrap();
        let history = RuleSet::default()
            .put_history("h", HistorySpec::new("s", 86_400_000), HISTORY)
            .unwrap();
        let record = |tracking: &mut Tracking, step: u64| {
            let sample = Sample {
                time: UnixMs(NOW.0 + 1_000 * step),
                spot: Spot::of(Position { x: step as f64, y: 0.5 }),
            };
            assert!(tracking.record(&history, &id("s1"), sample.into(), NOW));
        };
        for seed in 0..20 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut before = Tracking::default();
            before.log_mut(&trigger);
            record(&mut before, 0);
            for step in 1..200 {
                let mut after = before.clone();
                let events = &mut after.log_mut(&trigger).events;
                let action = rng.random_range(0..20);
                match action {
                    0 => events.retain(|_| rng.random_bool(0.9)),
                    1 => {
                        let list = after.pending(HISTORY).unwrap();
                        let keys = Vec::from_iter(list.samples().step_by(2).map(|it| it.key()));
                        after.remove_flushed(HISTORY, &keys, NOW);
                    }
                    2 => drop(events.drain(..events.len() / 4)),
                    3..10 => events.push(event(step)),
                    _ => record(&mut after, step),
                }
                let delta = TrackingDelta::between(&before, &after).unwrap();
                let sent = postcard::to_vec(&delta).unwrap();
                assert!(action < 2 || sent.len() <= 64, "seed {seed}: {delta:?}");
                let received: TrackingDelta = postcard::from_bytes(&sent).unwrap();
                assert_eq!(
                    received.apply(&before).as_ref(),
                    Some(&after),
                    "seed {seed}, step {step}"
                );
                assert_eq!(received.apply(Tracking::NONE), None);
                before = after;
            }
        }
    }
}
