//! Three members take the reports of one object in random order, and publish them (home rule 23).

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::sim::seeds::seeds;

const STEP_MS: u64 = 100;
const START_MS: u64 = 1_000_000_000;
const MINUTES: u64 = 10;
/// The periods that a run touches.
const PERIODS: u64 = 3 * MINUTES + 1;

#[derive(Clone, Copy, Default)]
struct Scenario {
    defers_reports: bool,
    report_interval_ms: u64,
    /// By how much each member's clock is ahead of the previous member's.
    skew_ms: u64,
    /// Whether a fifth of the changes are moves without a patch.
    has_moves: bool,
    faults: HomeFaults,
}

#[derive(Debug, Default)]
struct Outcome {
    reports: u64,
    publications: u64,
    /// The longest time for which a change was unpublished.
    window_ms: u64,
}

struct Run {
    scenario: Scenario,
    members: [Publisher; 3],
    elapsed_ms: u64,
    /// The version of the value, which all replicas have.
    stored: Version,
    unpublished_since_ms: Option<u64>,
    outcome: Outcome,
}

impl Run {
    fn now(&self, member: usize) -> Now {
        let wall = UnixMs(START_MS + self.elapsed_ms + member as u64 * self.scenario.skew_ms);
        Now { wall, ..Now::at(MonotonicUs(self.elapsed_ms * 1_000)) }
    }

    fn step(&mut self, member: usize, event: PublisherEvent) {
        let now = self.now(member);
        for effect in self.members[member].step(now, event, &()) {
            let PublisherEffect::Publish(batch) = effect else { continue };
            let results = batch.tasks.into_iter().map(|it| (it.id, self.publish(&it.cause)));
            let results = results.collect();
            self.step(member, PublisherEvent::Published { results, bytes: 0, is_large: false });
        }
    }

    fn publish(&mut self, cause: &PublishCause) -> PublishResult {
        if cause.is_superseded_by(self.stored) {
            return PublishResult::Superseded;
        }
        self.outcome.publications += 1;
        let waited_ms = self.unpublished_since_ms.take().map_or(0, |since| self.elapsed_ms - since);
        self.outcome.window_ms = self.outcome.window_ms.max(waited_ms);
        PublishResult::Done
    }

    fn report(&mut self, id: ObjectId, draw: u64) {
        let member = (draw % 3) as usize;
        let time = hlc::from_wall(self.now(member).wall).max(self.stored.time + 2);
        let version = Version { time, node: member as u64 };
        self.outcome.reports += 1;
        self.unpublished_since_ms.get_or_insert(self.elapsed_ms);
        if self.scenario.has_moves && draw.is_multiple_of(5) {
            return self.step(
                member,
                PublisherEvent::Moved { id, versions: Some([self.stored, version]) },
            );
        }
        self.stored = version;
        self.step(member, PublisherEvent::Reported { id, versions: [version; 2] });
    }
}

fn run(seed: u64, scenario: Scenario) -> Outcome {
    let member = |tag: usize| {
        let publisher =
            Publisher::new(OverlayMode::Full, 1 << 20, tag as u64, None, Version::default());
        Publisher {
            faults: scenario.faults,
            ..publisher.with_deferred_reports(scenario.defers_reports)
        }
    };
    let mut run = Run {
        scenario,
        members: std::array::from_fn(member),
        elapsed_ms: 0,
        stored: Version::default(),
        unpublished_since_ms: None,
        outcome: Outcome::default(),
    };
    let group = FederatedGroup {
        name: "g".into(),
        epoch: 1,
        layout_epoch: 1,
        is_published: true,
        is_draining: false,
    };
    (0..3).for_each(|member| run.step(member, PublisherEvent::Group(Some(group.clone()))));
    let id = ObjectId::parse(&format!("van:{seed}")).unwrap();
    while run.elapsed_ms < MINUTES * 60_000 + 30_000 {
        if run.elapsed_ms < MINUTES * 60_000
            && run.elapsed_ms.is_multiple_of(scenario.report_interval_ms)
        {
            run.report(id.clone(), xxh3_64_with_seed(&run.elapsed_ms.to_be_bytes(), seed));
        }
        (0..3).for_each(|member| run.step(member, PublisherEvent::Tick));
        run.elapsed_ms += STEP_MS;
    }
    assert_eq!(run.unpublished_since_ms, None, "seed {seed}: the last reports are not published");
    run.outcome
}

#[test]
fn reports_of_one_period_share_a_publication_whichever_members_take_them() {
    for seed in 0..8 {
        let scenario = Scenario { report_interval_ms: 2_000, ..Scenario::default() };
        let prompt = run(seed, scenario);
        assert!(prompt.publications == prompt.reports && prompt.window_ms <= 1_000, "{prompt:?}");
        let deferred = run(seed, Scenario { defers_reports: true, ..scenario });
        assert!(deferred.publications <= PERIODS, "seed {seed}: {deferred:?}");
    }
}

/// Returns the longest wait of a change, with clocks that are up to two seconds apart.
fn window_ms(seed: u64, faults: HomeFaults) -> u64 {
    let scenario = Scenario {
        defers_reports: true,
        report_interval_ms: [200, 700, 3_000, 13_000][seed as usize % 4],
        skew_ms: 1_000,
        has_moves: seed % 16 >= 8,
        faults,
    };
    run(seed, scenario).window_ms
}

/// A period, the skew of the clocks, and the delay of a batch.
const WINDOW_MS_MAX: u64 = 23_000;

#[test]
fn no_report_waits_beyond_its_period() {
    for seed in seeds(160, 0, 1) {
        let window_ms = window_ms(seed, HomeFaults::default());
        assert!(window_ms <= WINDOW_MS_MAX, "NOMAD_SEED={seed}: {window_ms}");
    }
}

#[test]
fn detects_report_left_to_a_later_period() {
    let faults = HomeFaults { leaves_reports_to_any_period: true, ..HomeFaults::default() };
    assert!((0..16).any(|seed| window_ms(seed, faults) > WINDOW_MS_MAX));
}
