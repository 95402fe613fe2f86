//! Publisher tests. The harness completes effects immediately and follows the publisher's timer.

use std::collections::BTreeMap;

use super::*;
use crate::{
    home::holder_message::HOLDERS,
    model::{hlc, object::Version, time::UnixMs},
    register::Ballot,
};

const SECOND: u64 = 1_000_000;
/// The wall clock, which is frozen.
const WALL: UnixMs = UnixMs(1_000_000_000);
const BANDWIDTH: u64 = 10_000;
/// Size of each publication.
const BYTES: u64 = 1_000;

struct Harness {
    publisher: Publisher,
    now: MonotonicUs,
    /// The objects that the node publishes.
    own: Vec<ObjectId>,
    /// The accepted state of its replicas.
    replicas: BTreeMap<ObjectId, (Version, Ballot)>,
    /// Objects whose publication does not reach a quorum.
    stuck: BTreeSet<ObjectId>,
    published: BTreeMap<ObjectId, u32>,
    complete: Vec<u64>,
    lags: u32,
    scans: u32,
    handoffs: Vec<HandoffRecord>,
}

fn id(n: usize) -> ObjectId {
    ObjectId::parse(&format!("{n:05}")).unwrap()
}

impl Harness {
    fn new(mode: OverlayMode, count: usize) -> Self {
        Self {
            publisher: Publisher::new(mode, BANDWIDTH),
            now: MonotonicUs(5 * SECOND),
            own: (0..count).map(id).collect(),
            replicas: BTreeMap::new(),
            stuck: BTreeSet::new(),
            published: BTreeMap::new(),
            complete: Vec::new(),
            lags: 0,
            scans: 0,
            handoffs: Vec::new(),
        }
    }

    fn federate(&mut self, epoch: u64, is_published: bool) {
        self.step(PublisherEvent::Group(Some(FederatedGroup {
            epoch,
            is_published,
            is_draining: false,
        })));
    }

    fn step(&mut self, event: PublisherEvent) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            for effect in self.publisher.step(Now { wall: WALL, ..Now::at(self.now) }, event, &()) {
                events.extend(self.execute(effect));
            }
        }
    }

    fn execute(&mut self, effect: PublisherEffect) -> Option<PublisherEvent> {
        match effect {
            PublisherEffect::Publish(id) => {
                let is_done = !self.stuck.contains(&id);
                *self.published.entry(id.clone()).or_default() += u32::from(is_done);
                return Some(PublisherEvent::Published { id, bytes: BYTES, is_done });
            }
            PublisherEffect::List { sweep, after } => {
                let rest = self.own.iter().filter(|id| Some(*id) > after.as_ref());
                let ids: Vec<_> = rest.take(100).cloned().collect();
                let next = ids.last().filter(|last| Some(*last) < self.own.last()).cloned();
                return Some(PublisherEvent::Listed { sweep, ids, next });
            }
            PublisherEffect::Search { backlog, after } => {
                // One object per page.
                let read = self.replicas.iter().find(|(id, _)| Some(*id) > after.as_ref());
                let found =
                    read.filter(|(_, (version, ballot))| backlog.contains(*version, *ballot));
                let [found, next] = [found, read].map(|one| one.map(|(id, _)| id.clone()));
                return Some(PublisherEvent::Searched { ids: Vec::from_iter(found), next });
            }
            PublisherEffect::HolderScan { before, now, .. } => {
                self.scans += 1;
                let me = node(1);
                let handoffs =
                    self.own.iter().filter_map(|id| HandoffRecord::compute(id, me, &before, &now));
                return Some(PublisherEvent::HolderScanned {
                    handoffs: handoffs.collect(),
                    next: None,
                });
            }
            PublisherEffect::Handoff(handoff) => {
                self.handoffs.push(handoff.clone());
                let handoff = HandoffRecord { to: Vec::new(), ..handoff };
                return Some(PublisherEvent::HandoffDone { handoff, bytes: BYTES });
            }
            PublisherEffect::AllPublished { epoch } => self.complete.push(epoch),
            PublisherEffect::Lagging { .. } => self.lags += 1,
        }
        None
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

fn node(n: u8) -> NodeId {
    NodeId::from_key([n; 32])
}

fn known_peers(nodes: impl IntoIterator<Item = u8>) -> Arc<KnownPeers> {
    Arc::new(KnownPeers::new(node(1), nodes.into_iter().map(node)))
}

#[test]
fn standalone_group_or_mode_off_publishes_nothing() {
    let mut standalone = Harness::new(OverlayMode::Full, 10);
    standalone.step(PublisherEvent::Changed(id(1)));
    let mut off = Harness::new(OverlayMode::Off, 10);
    off.federate(1, false);
    off.step(PublisherEvent::Changed(id(1)));
    for harness in [&mut standalone, &mut off] {
        assert_eq!(harness.publisher.next_due(), None);
        harness.run(100 * SECOND);
        assert_eq!((harness.count(), harness.complete.len()), (0, 0));
    }
}

#[test]
fn publishes_all_then_changes_then_sweeps_periodically() {
    let mut harness = Harness::new(OverlayMode::Full, 250);
    harness.federate(3, false);
    harness.run(30 * SECOND);
    assert_eq!((harness.count(), &harness.complete[..]), (250, &[3][..]));
    for _ in 0..5 {
        harness.step(PublisherEvent::Changed(id(7)));
    }
    harness.run(2 * SECOND);
    assert_eq!((harness.count(), harness.published[&id(7)]), (251, 2));
    harness.federate(4, true);
    harness.run(SWEEP_US - 60 * SECOND);
    assert_eq!(harness.count(), 251);
    harness.run(120 * SECOND);
    assert_eq!((harness.count(), &harness.complete[..]), (501, &[3, 4][..]));
}

/// Work begun before the drain has transferred nothing. If it counted, a group could end with
/// objects that exist nowhere else.
#[test]
fn sweep_ignores_work_begun_before_it() {
    let mut publisher = Publisher::new(OverlayMode::Full, BANDWIDTH);
    let now = MonotonicUs(5 * SECOND);
    let mut step = |event| publisher.step(Now::at(now), event, &());
    let group = |epoch, is_draining| {
        PublisherEvent::Group(Some(FederatedGroup { epoch, is_published: true, is_draining }))
    };
    let listed = |sweep, n: Option<usize>| PublisherEvent::Listed {
        sweep,
        ids: n.map(id).into_iter().collect(),
        next: None,
    };
    let list = |sweep| PublisherEffect::List { sweep, after: None };
    let published = || PublisherEvent::Published { id: id(1), bytes: 0, is_done: true };

    assert_eq!(step(group(1, false)), [list(1)]);
    assert_eq!(step(listed(1, Some(1))), [PublisherEffect::Publish(id(1))]);
    assert_eq!(step(group(2, true)), [list(2)]);
    assert_eq!(step(group(3, true)), [list(3)]);
    assert_eq!(step(listed(2, None)), [], "the page belongs to an earlier sweep");
    assert_eq!(step(PublisherEvent::ListFailed { sweep: 1 }), []);
    assert_eq!(step(listed(3, Some(1))), [], "the publication is still in flight");
    assert_eq!(step(published()), [], "that publication predates the drain");
    let later = Now::at(now.plus_us(2 * SECOND));
    assert_eq!(publisher.step(later, PublisherEvent::Tick, &()), [PublisherEffect::Publish(id(1))]);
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
    (0..2_000).for_each(|n| harness.step(PublisherEvent::Changed(id(n))));
    for seconds in 1..=100 {
        harness.run(SECOND);
        let max = (seconds + 2) * BANDWIDTH + IN_FLIGHT_MAX as u64 * BYTES;
        assert!(harness.publisher.stats().bytes <= max, "{seconds}");
    }
    assert!(harness.count() > 900 && harness.lags == 1, "{} {}", harness.count(), harness.lags);
}

#[test]
fn records_are_handed_off_to_replacement_holder() {
    let mut harness = Harness::new(OverlayMode::Full, 40);
    harness.step(PublisherEvent::Nodes(known_peers(1..=9)));
    harness.run(20 * SECOND);
    assert_eq!((harness.scans, harness.handoffs.len()), (1, 0), "the first scan only notes peers");
    harness.step(PublisherEvent::Nodes(known_peers((1..=9).filter(|n| *n != 5))));
    harness.run(20 * SECOND);
    let (before, now) = (known_peers(1..=9), known_peers((1..=9).filter(|n| *n != 5)));
    let mut expected = 0;
    for id in &harness.own {
        let (was, is) = (before.holders(id), now.holders(id));
        if !was.contains(&node(1)) || !was.contains(&node(5)) {
            continue;
        }
        expected += 1;
        let handoff = harness.handoffs.iter().find(|handoff| handoff.id == *id).unwrap();
        assert_eq!(handoff.to, [is[HOLDERS - 1]]);
        assert_eq!(handoff.with_record, *was.iter().find(|n| **n != node(5)).unwrap() == node(1));
    }
    assert!(expected > 0 && harness.handoffs.len() == expected);
}

#[test]
fn survivors_publish_departed_members_recent_changes() {
    let mut harness = Harness::new(OverlayMode::Full, 0);
    // (age in seconds, author of the version, proposer of the last round). Node 9 is in another
    // group.
    let changes = [(1, 3, 3), (1, 3, 2), (1, 9, 3), (1, 2, 2), (600, 3, 3)];
    for (n, (ago, author, proposer)) in changes.into_iter().enumerate() {
        let time = hlc::from_wall(UnixMs(WALL.0 - ago * 1_000));
        let ballot = Ballot { node: node(proposer).tag(), ..Ballot::NONE };
        harness.replicas.insert(id(n), (Version { time, node: node(author).tag() }, ballot));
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
    harness.run(100 * SECOND);
    assert_eq!(harness.count(), 3);
}
