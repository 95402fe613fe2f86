//! Publisher tests. The harness completes effects immediately and follows the publisher's timer.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::fixtures::node;

const SECOND: u64 = 1_000_000;
const HOUR: u64 = 3_600 * SECOND;
/// The wall clock at monotonic time zero.
const WALL_MS: u64 = 1_000_000_000;
const BANDWIDTH: u64 = 10_000;
/// Size of each publication of a small and of a large value.
const BYTES: u64 = 1_000;
const LARGE_BYTES: u64 = 100_000;

const NON_REPLICA: u8 = 4;

struct Harness {
    publisher: Publisher,
    now: MonotonicUs,
    /// The objects for which the node is the primary.
    own: Vec<ObjectId>,
    /// The time and authors of the last change of its replicas.
    replicas: BTreeMap<ObjectId, (UnixMs, [u64; 2])>,
    /// Objects whose publication fails.
    stuck: BTreeSet<ObjectId>,
    large: BTreeSet<ObjectId>,
    has_holders: bool,
    published: BTreeMap<ObjectId, u32>,
    batches: u32,
    checkpoints: Vec<PublishCheckpoint>,
    complete: Vec<u64>,
    lags: u32,
}

fn id(n: usize) -> ObjectId {
    ObjectId::parse(&format!("{n:05}")).unwrap()
}

fn group(epoch: u64, is_published: bool, is_draining: bool) -> PublisherEvent {
    PublisherEvent::Group(Some(FederatedGroup {
        name: "g".into(),
        epoch,
        layout_epoch: epoch,
        is_published,
        is_draining,
    }))
}

fn outsiders(nodes: impl IntoIterator<Item = u8>) -> Arc<KnownPeers> {
    let known_peers = KnownPeers::new(node(1), nodes.into_iter().map(node));
    Arc::new(known_peers.outside(|other| *other == node(1)))
}

impl Harness {
    fn new(mode: OverlayMode, count: usize) -> Self {
        Self {
            publisher: Publisher::new(mode, BANDWIDTH, node(1).tag(), None, Version::default()),
            now: MonotonicUs(5 * SECOND),
            own: (0..count).map(id).collect(),
            replicas: (0..count).map(|n| (id(n), (UnixMs(0), [node(1).tag(); 2]))).collect(),
            stuck: BTreeSet::new(),
            large: BTreeSet::new(),
            has_holders: true,
            published: BTreeMap::new(),
            batches: 0,
            checkpoints: Vec::new(),
            complete: Vec::new(),
            lags: 0,
        }
    }

    fn wall(&self) -> UnixMs {
        UnixMs(WALL_MS + self.now.0 / 1_000)
    }

    fn federate(&mut self, epoch: u64, is_published: bool) {
        self.step(group(epoch, is_published, false));
    }

    fn change(&mut self, n: usize) {
        let version = Version { time: hlc::from_wall(self.wall()), node: node(1).tag() };
        self.replicas.insert(id(n), (self.wall(), [version.node; 2]));
        self.step(PublisherEvent::Changed { id: id(n), committed: Some(version) });
    }

    /// Replaces the publisher by one that has only the last checkpoint.
    fn restart(&mut self, mode: OverlayMode) {
        let checkpoint = self.checkpoints.last().cloned();
        let last = self.replicas.values().map(|(at, _)| *at).max().unwrap_or_default();
        let last = Version { time: hlc::from_wall(last), node: 0 };
        self.publisher = Publisher::new(mode, BANDWIDTH, node(1).tag(), checkpoint, last);
        self.published.clear();
    }

    fn step(&mut self, event: PublisherEvent) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            let now = Now { wall: self.wall(), ..Now::at(self.now) };
            for effect in self.publisher.step(now, event, &()) {
                events.extend(self.execute(effect));
            }
        }
    }

    fn execute(&mut self, effect: PublisherEffect) -> Option<PublisherEvent> {
        match effect {
            PublisherEffect::Publish(batch) => return Some(self.publish(batch)),
            PublisherEffect::ReportUptime { .. } => {}
            PublisherEffect::List { sweep, after } => {
                let rest = self.own.iter().filter(|id| Some(*id) > after.as_ref());
                let ids: Vec<_> = rest.take(100).cloned().collect();
                let next = ids.last().filter(|last| Some(*last) < self.own.last()).cloned();
                return Some(PublisherEvent::Listed { sweep, ids, next });
            }
            PublisherEffect::Search { search, backlog, after } => {
                // One object per page.
                let read = self.replicas.iter().find(|(id, _)| Some(*id) > after.as_ref());
                let found = read.filter(|(id, (at, authors))| {
                    backlog.contains(
                        id,
                        Some(*at),
                        *authors,
                        || self.own.contains(id),
                        |tag| tag != node(NON_REPLICA).tag(),
                    )
                });
                let [found, next] = [found, read].map(|one| one.map(|(id, _)| id.clone()));
                return Some(PublisherEvent::Searched { search, ids: Vec::from_iter(found), next });
            }
            PublisherEffect::Cleanup { .. } => {
                return Some(PublisherEvent::Cleaned { next: None, held_bytes: 0 });
            }
            PublisherEffect::Checkpoint(checkpoint) => self.checkpoints.push(checkpoint),
            PublisherEffect::AllPublished { epoch } => self.complete.push(epoch),
            PublisherEffect::Lagging { .. } => self.lags += 1,
        }
        None
    }

    fn publish(
        &mut self,
        PublishBatch { tasks, bytes_max, is_large }: PublishBatch,
    ) -> PublisherEvent {
        self.batches += 1;
        let (mut results, mut bytes) = (Vec::new(), 0);
        for PublishTask { id, .. } in tasks {
            let result = if !self.has_holders {
                PublishResult::NoHolders
            } else if bytes >= bytes_max as u64 {
                PublishResult::Deferred
            } else if self.stuck.contains(&id) {
                PublishResult::Failed
            } else if self.large.contains(&id) && !is_large {
                PublishResult::Large
            } else {
                bytes += if is_large { LARGE_BYTES } else { BYTES };
                *self.published.entry(id.clone()).or_default() += 1;
                PublishResult::Done
            };
            results.push((id, result));
        }
        PublisherEvent::Published { results, bytes, is_large }
    }

    /// Advances time by `us`.
    fn run(&mut self, us: u64) {
        let end = self.now.plus_us(us);
        for _ in 0..100_000 {
            let due = self.publisher.next_due().filter(|due| *due <= end);
            self.now = due.map_or(end, |due| due.max(self.now));
            self.step(PublisherEvent::Tick);
            if due.is_none() {
                return;
            }
        }
        panic!("the publisher's timer fires endlessly");
    }

    fn count(&self) -> usize {
        self.published.values().sum::<u32>() as usize
    }
}

#[test]
fn standalone_group_or_mode_off_publishes_nothing() {
    let (standalone, mut off) =
        (Harness::new(OverlayMode::Full, 10), Harness::new(OverlayMode::Off, 10));
    off.federate(1, false);
    for mut harness in [standalone, off] {
        harness.change(1);
        harness.run(HOUR);
        assert_eq!((harness.count(), harness.complete.len(), harness.checkpoints.len()), (0, 0, 0));
    }
}

#[test]
fn publishes_all_then_changes_then_sweeps_periodically() {
    let mut harness = Harness::new(OverlayMode::Full, 250);
    harness.federate(3, false);
    harness.run(30 * SECOND);
    assert_eq!((harness.count(), &harness.complete[..]), (250, &[3][..]));
    (0..5).for_each(|_| harness.change(7));
    harness.run(2 * SECOND);
    assert_eq!((harness.count(), harness.published[&id(7)]), (251, 2));
    harness.federate(4, true);
    harness.run(SWEEP_US - 60 * SECOND);
    assert_eq!(harness.count(), 251);
    harness.run(120 * SECOND);
    assert_eq!((harness.count(), &harness.complete[..]), (501, &[3, 4][..]));
}

#[test]
fn first_sweep_starts_again_only_if_replicas_move() {
    let raised_floor = |epoch| {
        let PublisherEvent::Group(Some(first)) = group(3, false, false) else { unreachable!() };
        PublisherEvent::Group(Some(FederatedGroup { epoch, ..first }))
    };
    let mut harness = Harness::new(OverlayMode::Full, 250);
    harness.federate(3, false);
    harness.run(5 * SECOND);
    assert!((1..250).contains(&harness.count()));
    harness.step(raised_floor(5));
    harness.run(30 * SECOND);
    assert_eq!((harness.count(), &harness.complete[..]), (250, &[5][..]));
    harness.step(raised_floor(7));
    harness.run(30 * SECOND);
    assert_eq!((harness.count(), &harness.complete[..]), (250, &[5, 7][..]));
    harness.federate(9, false);
    harness.run(30 * SECOND);
    assert_eq!((harness.count(), &harness.complete[..]), (500, &[5, 7, 9][..]));
}

#[test]
fn changes_within_a_second_share_a_batch() {
    let mut harness = Harness::new(OverlayMode::Full, 0);
    harness.federate(1, true);
    for n in 0..4 {
        harness.change(n);
        harness.run(SECOND / 4);
    }
    assert_eq!((harness.count(), harness.batches), (4, 1));
}

/// Work begun before the drain has transferred nothing. If it counted, a group could end with
/// objects that exist nowhere else.
#[test]
fn sweep_ignores_work_begun_before_it() {
    let mut publisher = Publisher::new(OverlayMode::Full, BANDWIDTH, 1, None, Version::default());
    let now = MonotonicUs(5 * SECOND);
    let mut step = |event| publisher.step(Now::at(now), event, &());
    let listed = |sweep, n: Option<usize>| PublisherEvent::Listed {
        sweep,
        ids: n.map(id).into_iter().collect(),
        next: None,
    };
    let list = |sweep| PublisherEffect::List { sweep, after: None };
    let publish = |cause| {
        let tasks = vec![PublishTask { id: id(1), cause }];
        PublisherEffect::Publish(PublishBatch { tasks, bytes_max: 5_000, is_large: false })
    };
    let published = || {
        let results = vec![(id(1), PublishResult::Done)];
        PublisherEvent::Published { results, bytes: 0, is_large: false }
    };

    assert_eq!(step(group(1, true, false)), [list(1)]);
    assert_eq!(step(listed(1, Some(1))), [publish(PublishCause::Sweep)]);
    assert_eq!(step(group(2, true, true)), [list(2)]);
    assert_eq!(step(group(3, true, true)), [list(3)]);
    assert_eq!(step(listed(2, None)), [], "the page belongs to an earlier sweep");
    assert_eq!(step(PublisherEvent::ListFailed { sweep: 1 }), []);
    assert_eq!(step(listed(3, Some(1))), [], "the publication is still in flight");
    assert_eq!(step(published()), [], "that publication predates the drain");
    let later = Now::at(now.plus_us(2 * SECOND));
    assert_eq!(publisher.step(later, PublisherEvent::Tick, &()), [publish(PublishCause::Unknown)]);
    assert_eq!(
        publisher.step(later, published(), &()),
        [PublisherEffect::AllPublished { epoch: 3 }]
    );
}

#[test]
fn sweep_completes_only_after_last_object() {
    let mut harness = Harness::new(OverlayMode::Full, 20);
    harness.stuck.insert(id(3));
    harness.federate(1, false);
    harness.run(90 * SECOND);
    assert_eq!((harness.count(), harness.complete.len(), harness.lags), (19, 0, 1));
    harness.stuck.clear();
    harness.run(200 * SECOND);
    assert_eq!((harness.count(), &harness.complete[..]), (20, &[1][..]));
    assert_eq!(harness.publisher.stats().waiting, 0);
}

#[test]
fn respects_bandwidth_and_reports_lag_once() {
    let mut harness = Harness::new(OverlayMode::Full, 0);
    harness.federate(1, true);
    (0..2_000).for_each(|n| harness.change(n));
    for seconds in 1..=100 {
        harness.run(SECOND);
        assert!(harness.publisher.stats().bytes <= (seconds + 2) * BANDWIDTH, "{seconds}");
    }
    assert!(harness.count() > 900 && harness.lags == 1, "{} {}", harness.count(), harness.lags);
}

#[test]
fn large_values_use_spare_bandwidth_and_delay_no_change() {
    let mut harness = Harness::new(OverlayMode::Full, 0);
    harness.federate(1, true);
    harness.large.extend((0..4).map(id));
    (0..4).for_each(|n| harness.change(n));
    for seconds in 1..=40 {
        let small = 100 + seconds as usize;
        harness.change(small);
        harness.run(SECOND);
        assert!(harness.published.contains_key(&id(small)), "{seconds}");
        assert!(harness.publisher.stats().bytes <= LARGE_BYTES + (seconds + 1) * BANDWIDTH);
    }
    assert_eq!(harness.count(), 44);
}

#[test]
fn large_values_delay_no_move() {
    let mut harness = Harness::new(OverlayMode::Full, 0);
    harness.federate(1, true);
    harness.large.extend((0..200).map(id));
    (0..200).for_each(|n| harness.change(n));
    harness.run(5 * SECOND);
    harness.step(PublisherEvent::Moved { id: id(500), versions: Some([Version::default(); 2]) });
    harness.run(30 * SECOND);
    assert!(harness.published.contains_key(&id(500)) && harness.count() < 20);
}

#[test]
fn objects_with_a_new_holder_are_handed_off() {
    let mut harness = Harness::new(OverlayMode::Full, 40);
    let (before, now) = (outsiders(2..=9), outsiders((2..=9).filter(|n| *n != 5)));
    harness.step(PublisherEvent::Outsiders(Arc::clone(&before)));
    harness.federate(1, true);
    harness.run(60 * SECOND);
    harness.published.clear();
    harness.step(PublisherEvent::Outsiders(now));
    harness.run(60 * SECOND);
    let moved = harness.own.iter().filter(|id| before.holders(id).contains(&node(5)));
    assert_eq!(harness.published, moved.map(|id| (id.clone(), 1)).collect());
    assert!(harness.count() > 0 && harness.publisher.stats().handoffs == harness.count() as u64);
}

#[test]
fn handoff_leaves_the_objects_that_the_first_sweep_has_not_reached() {
    let mut harness = Harness::new(OverlayMode::Full, 64_000);
    // Within a shard, the harness has the order of a store.
    harness.own.retain(|id| crate::register::shard_of(id) == 0);
    harness.replicas.retain(|id, _| crate::register::shard_of(id) == 0);
    harness.step(PublisherEvent::Outsiders(outsiders([2])));
    harness.federate(1, false);
    harness.run(WARMUP_US + 10 * SECOND);
    let early: Vec<_> = harness.published.keys().cloned().collect();
    harness.step(PublisherEvent::Outsiders(outsiders([2, 3])));
    harness.run(HOUR);
    assert_eq!(harness.published.len(), harness.own.len());
    assert!(!early.is_empty() && early.iter().all(|id| harness.published[id] == 2));
    // The sweep lists as many objects in advance as the queue takes.
    let unlisted = &harness.own[early.len() + BACKGROUND_QUEUED_MAX + 1_000..];
    assert!(unlisted.len() > 1_000 && unlisted.iter().all(|id| harness.published[id] == 1));
}

#[test]
fn author_hands_off_recent_changes_to_holders_that_it_had_missed() {
    let mut harness = Harness::new(OverlayMode::Full, 0);
    harness.step(PublisherEvent::Outsiders(outsiders([2])));
    harness.federate(1, true);
    harness.change(1);
    harness.run(HOUR);
    harness.change(2);
    // The last two steps add no node that lacks a copy.
    for (last, publications) in [(2, 1), (3, 2), (4, 3), (3, 3), (4, 3)] {
        harness.step(PublisherEvent::Outsiders(outsiders(2..=last)));
        harness.run(5 * SECOND);
        assert_eq!(harness.published, [(id(1), 1), (id(2), publications)].into());
    }
}

#[test]
fn group_without_holders_is_not_blocked_and_hands_off_later() {
    let mut harness = Harness::new(OverlayMode::Full, 5);
    harness.has_holders = false;
    harness.step(PublisherEvent::Outsiders(outsiders([])));
    harness.federate(1, false);
    harness.run(WARMUP_US + 2 * SECOND);
    assert_eq!((&harness.complete[..], harness.publisher.stats().waiting), (&[1][..], 0));
    harness.has_holders = true;
    harness.step(PublisherEvent::Outsiders(outsiders([2])));
    harness.run(5 * SECOND);
    assert_eq!(harness.count(), 5);
}

#[test]
fn restart_resumes_from_watermark_and_retains_sweep_schedule() {
    let mut harness = Harness::new(OverlayMode::Full, 20);
    harness.federate(1, true);
    harness.change(1);
    harness.run(HOUR);
    let written = harness.checkpoints.len();
    harness.run(HOUR);
    assert_eq!(harness.checkpoints.len(), written, "an idle node writes no checkpoint");
    // One change is stuck for long, and one comes just before the crash.
    harness.stuck.insert(id(2));
    harness.change(2);
    harness.run(HOUR);
    harness.change(3);
    harness.stuck.clear();
    harness.restart(OverlayMode::Full);
    harness.federate(2, true);
    harness.run(SWEEP_US - 3 * HOUR - SECOND);
    assert_eq!(harness.published, [2, 3].map(|n| (id(n), 1)).into());
    harness.run(10 * SECOND);
    assert_eq!(harness.count(), 22);
}

#[test]
fn restart_resumes_interrupted_sweep_unless_mode_has_changed() {
    let mut harness = Harness::new(OverlayMode::Full, 500);
    harness.federate(1, false);
    harness.run(35 * SECOND);
    let mut published = harness.published.clone();
    harness.restart(OverlayMode::Full);
    harness.federate(1, false);
    harness.run(60 * SECOND);
    assert!(harness.count() <= 300, "{}", harness.count());
    published.append(&mut harness.published);
    assert_eq!((published.len(), &harness.complete[..]), (500, &[1][..]));
    harness.restart(OverlayMode::Pointer);
    harness.federate(1, true);
    harness.run(60 * SECOND);
    assert_eq!(harness.count(), 500);
}

#[test]
fn restarted_node_publishes_the_last_changes_of_non_replicas() {
    let mut harness = Harness::new(OverlayMode::Full, 0);
    harness.federate(1, true);
    harness.change(0);
    harness.run(10 * SECOND);
    let changes = [(1, 0, 2), (2, 9_000, NON_REPLICA), (3, 600_000, NON_REPLICA)];
    for (n, ago_ms, author) in changes {
        harness
            .replicas
            .insert(id(n), (UnixMs(harness.wall().0 - ago_ms), [node(author).tag(); 2]));
    }
    harness.now = harness.now.plus_us(HOUR);
    harness.restart(OverlayMode::Full);
    harness.federate(1, true);
    harness.run(10 * SECOND);
    assert_eq!(harness.published, [(id(2), 1)].into());
}

#[test]
fn survivors_publish_departed_members_recent_changes() {
    let mut harness = Harness::new(OverlayMode::Full, 0);
    // (age in seconds, author of the version, proposer of the last round). Node 9 is in another
    // group.
    let changes = [(1, 3, 3), (1, 3, 2), (1, 9, 3), (1, 2, 2), (600, 3, 3)];
    for (n, (ago, author, proposer)) in changes.into_iter().enumerate() {
        let authors = [author, proposer].map(|n| node(n).tag());
        harness.replicas.insert(id(n), (UnixMs(WALL_MS - ago * 1_000), authors));
    }
    let members = |last| PublisherEvent::Members((1..=last).map(node).collect());
    harness.federate(1, true);
    harness.step(members(2));
    harness.step(members(3));
    harness.run(10 * SECOND);
    assert_eq!(harness.count(), 0, "a joining member leaves no backlog");
    // The member returns immediately, but has lost its queue.
    harness.step(members(2));
    harness.step(members(3));
    harness.run(5 * SECOND);
    assert_eq!(harness.published, [0, 1, 2].map(|n| (id(n), 1)).into());
    harness.step(PublisherEvent::Uptime { from: node(3), uptime_us: 6 * SECOND });
    harness.step(PublisherEvent::Uptime { from: node(8), uptime_us: 0 });
    harness.run(90 * SECOND);
    assert_eq!(harness.published, [0, 1, 2].map(|n| (id(n), 1)).into());
    // It restarts again, without appearing to leave.
    harness.step(PublisherEvent::Uptime { from: node(3), uptime_us: SECOND });
    harness.run(100 * SECOND);
    assert_eq!(harness.published, [0, 1, 2].map(|n| (id(n), 2)).into());
}

#[test]
fn change_before_the_first_checkpoint_is_published_after_a_restart() {
    let mut harness = Harness::new(OverlayMode::Full, 0);
    harness.federate(1, true);
    harness.change(7);
    assert!(harness.checkpoints.is_empty() && harness.published.is_empty());
    harness.restart(OverlayMode::Full);
    harness.federate(1, true);
    harness.now = harness.now.plus_us(SECOND);
    harness.step(PublisherEvent::Tick);
    assert_eq!(harness.published, [(id(7), 1)].into());
}
