//! Tests of a queue's leases, and of the pace of its requests to a webhook.

use std::sync::Arc;

use super::{DispatcherEffect, queue::Queue};
use crate::{
    access::IdSet,
    fixtures::id,
    model::{
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    state_machine::Now,
    trigger::{
        Cause, Event, EventId, EventKind, PostFailure, Rule, RuleSet, RuleSpec, Tracking,
        TriggerLog, Webhook,
    },
};

const TRIGGER: Version = Version { time: 1, node: 1 };
const S: u64 = 1_000_000;

struct Fixture {
    rule: Arc<Rule>,
    queue: Queue,
    now: Now,
}

impl Fixture {
    /// Each subject has the events 1 and 2.
    fn new(subjects: usize, concurrency: u32) -> Self {
        let mut webhook = Webhook::new(String::new(), Vec::new());
        webhook.options.concurrency = concurrency;
        let spec = RuleSpec { webhook: Some(webhook), ..RuleSpec::new("s", "f") };
        let rule = Arc::new(RuleSet::default().put("t", spec, TRIGGER).unwrap());
        let mut this = Self { rule, queue: Queue::new(TRIGGER), now: Now::at(MonotonicUs(0)) };
        (0..subjects).for_each(|number| this.set(&subject(number), &[1, 2]));
        this
    }

    fn set(&mut self, id: &ObjectId, keys: &[u64]) {
        let event = |key: &u64| Event {
            key: *key,
            sequence: *key,
            fields: None,
            kind: EventKind::Enter,
            cause: Cause::Moved,
            fence: None,
            spot: None,
            time: UnixMs(0),
            stored_at: UnixMs(0),
            count: 0,
            range: None,
        };
        let mut log = TriggerLog::new(&self.rule);
        log.events = keys.iter().map(event).collect();
        self.queue.set(self.now.monotonic, id, &Tracking::from(vec![log]));
    }

    /// Returns the subjects whose events are posted at this time.
    fn posts_at(&mut self, us: u64) -> Vec<ObjectId> {
        self.now.monotonic = MonotonicUs(us);
        self.queue.run_timers(self.now.monotonic);
        let mut out = Vec::new();
        self.queue.start_posts(&self.rule, &mut out);
        let id = |effect| {
            if let DispatcherEffect::Post { id, .. } = effect { id } else { panic!("no post") }
        };
        out.into_iter().map(id).collect()
    }

    fn fail(&mut self, id: &ObjectId, status: Option<u16>, retry_after_ms: Option<u64>) {
        self.now.entropy = self.now.entropy.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let failure = PostFailure { status, retry_after_ms, reason: format!("{status:?}") };
        self.queue.on_posted(self.now, id, &[], Some(failure));
    }
}

fn subject(number: usize) -> ObjectId {
    id(&format!("s{number:03}"))
}

#[test]
fn only_refused_subjects_wait_and_are_named_until_their_event_is_discarded() {
    for status in [400, 500] {
        let mut it = Fixture::new(101, 4);
        for _ in 0..25 {
            let posts = it.posts_at(0);
            assert_eq!(posts.len(), 4);
            posts.iter().for_each(|id| it.fail(id, Some(status), None));
        }
        assert_eq!(it.posts_at(0), [subject(100)]);
        let problems = it.queue.status(&IdSet::all()).problems;
        assert_eq!((problems.stuck_count, problems.stuck.len()), (100, 20));
        let first = &problems.stuck[0];
        assert_eq!(
            (&first.event, first.status),
            (&EventId { subject: subject(0), key: 1 }, status)
        );
        it.set(&subject(0), &[2]);
        assert_eq!(
            (it.posts_at(0), it.queue.status(&IdSet::all()).problems.stuck_count),
            (vec![subject(0)], 99)
        );
    }
}

#[test]
fn retries_are_spread_over_the_second_half_of_the_backoff() {
    let mut it = Fixture::new(100, 100);
    it.posts_at(0).iter().for_each(|id| it.fail(id, Some(400), None));
    let counts = [S / 4 - 1, 3 * S / 8, S / 2].map(|us| it.posts_at(us).len());
    assert!(counts[0] == 0 && counts[1] > 25 && counts[2] > 25, "{counts:?}");
}

#[test]
fn receiver_that_is_down_gets_one_request_at_a_time() {
    let mut it = Fixture::new(100, 8);
    it.posts_at(0).iter().for_each(|id| it.fail(id, None, None));
    assert_eq!([it.posts_at(0).len(), it.posts_at(S).len()], [0, 1]);
    assert_eq!(it.queue.status(&IdSet::all()).problems.stuck_count, 0);
}

#[test]
fn retry_after_defers_all_subjects_of_an_overloaded_receiver_and_else_only_one() {
    for (status, meanwhile) in [(429, 0), (503, 0), (409, 1)] {
        let mut it = Fixture::new(2, 1);
        let [first] = &it.posts_at(0)[..] else { panic!("the limit is one request") };
        it.fail(first, Some(status), Some(90_000));
        let others = it.posts_at(90 * S - 1);
        assert!(others.len() == meanwhile && !others.contains(first), "{status}: {others:?}");
        others.iter().for_each(|id| it.fail(id, Some(400), None));
        assert_eq!(it.posts_at(90 * S).len(), 1);
    }
}

#[test]
fn status_410_stops_the_requests_until_the_rule_is_put_again() {
    let mut it = Fixture::new(2, 1);
    it.posts_at(0).iter().for_each(|id| it.fail(id, Some(410), None));
    assert_eq!((it.posts_at(86_400 * S), it.queue.status(&IdSet::all()).waiting), (vec![], 4));
    it.queue.set_version(it.now.monotonic, Version { time: 2, node: 1 });
    assert_eq!(it.posts_at(86_400 * S).len(), 1);
}

#[test]
fn only_an_event_that_was_handed_out_releases_its_subject() {
    let mut it = Fixture::new(1, 1);
    let event = |key| EventId { subject: subject(0), key };
    assert!(!it.queue.release(&event(1)));
    assert_eq!(it.queue.take(&IdSet::all(), 1, Some(MonotonicUs(S))).len(), 1);
    assert_eq!([2, 3, 1].map(|key| it.queue.release(&event(key))), [false, false, true]);
}
