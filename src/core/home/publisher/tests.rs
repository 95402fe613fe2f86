//! A publisher with a shell that answers at once, driven by its own timer.

use std::collections::BTreeMap;

use super::*;
use crate::{
    home::message::HOLDERS,
    model::{hlc, object::Version, time::UnixMs},
    register::Ballot,
};

const SECOND: u64 = 1_000_000;
/// What the wall clock shows, all the time.
const WALL: UnixMs = UnixMs(1_000_000_000);
const BANDWIDTH: u64 = 10_000;
/// What each publication costs.
const BYTES: u64 = 1_000;

struct Shell {
    core: Publisher,
    now: MonotonicUs,
    /// What the node publishes.
    own: Vec<ObjectId>,
    /// What its replicas have accepted.
    replicas: BTreeMap<ObjectId, (Version, Ballot)>,
    /// Those that too few holders take.
    stuck: BTreeSet<ObjectId>,
    published: BTreeMap<ObjectId, u32>,
    complete: Vec<u64>,
    lags: u32,
    walks: u32,
    handed: Vec<Legacy>,
}

fn id(n: usize) -> ObjectId {
    ObjectId::parse(&format!("{n:05}")).unwrap()
}

impl Shell {
    fn new(mode: OverlayMode, count: usize) -> Self {
        Self {
            core: Publisher::new(mode, BANDWIDTH),
            now: MonotonicUs(5 * SECOND),
            own: (0..count).map(id).collect(),
            replicas: BTreeMap::new(),
            stuck: BTreeSet::new(),
            published: BTreeMap::new(),
            complete: Vec::new(),
            lags: 0,
            walks: 0,
            handed: Vec::new(),
        }
    }

    fn open(&mut self, epoch: u64, is_published: bool) {
        self.step(PublisherEvent::Group(Some(OpenGroup {
            epoch,
            is_published,
            is_closing: false,
        })));
    }

    fn step(&mut self, event: PublisherEvent) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            for effect in self.core.step(Now { wall: WALL, ..Now::at(self.now) }, event, &()) {
                events.extend(self.perform(effect));
            }
        }
    }

    fn perform(&mut self, effect: PublisherEffect) -> Option<PublisherEvent> {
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
                // One on each page.
                let read = self.replicas.iter().find(|(id, _)| Some(*id) > after.as_ref());
                let found = read.filter(|(_, (version, ballot))| backlog.has(*version, *ballot));
                let [found, next] = [found, read].map(|one| one.map(|(id, _)| id.clone()));
                return Some(PublisherEvent::Searched { ids: Vec::from_iter(found), next });
            }
            PublisherEffect::Walk { before, now, .. } => {
                self.walks += 1;
                let me = node(1);
                let legacies = self.own.iter().filter_map(|id| Legacy::of(id, me, &before, &now));
                return Some(PublisherEvent::Walked { legacies: legacies.collect(), next: None });
            }
            PublisherEffect::HandOver(legacy) => {
                self.handed.push(legacy.clone());
                let legacy = Legacy { to: Vec::new(), ..legacy };
                return Some(PublisherEvent::HandedOver { legacy, bytes: BYTES });
            }
            PublisherEffect::AllPublished { epoch } => self.complete.push(epoch),
            PublisherEffect::Lags { .. } => self.lags += 1,
        }
        None
    }

    /// Lets time pass.
    fn run(&mut self, us: u64) {
        let end = self.now.plus_us(us);
        for _ in 0..100_000 {
            let due = self.core.next_due().filter(|due| *due <= end);
            self.now = due.map_or(end, |due| due.max(self.now));
            self.step(PublisherEvent::Tick);
            if due.is_none() {
                return;
            }
        }
        panic!("it wakes up again and again");
    }

    fn count(&self) -> usize {
        self.published.values().sum::<u32>() as usize
    }
}

fn node(n: u8) -> NodeId {
    NodeId::from_key([n; 32])
}

fn roster(nodes: impl IntoIterator<Item = u8>) -> Arc<Roster> {
    Arc::new(Roster::new(node(1), nodes.into_iter().map(node)))
}

#[test]
fn a_group_that_is_alone_publishes_nothing_and_one_that_must_not_neither() {
    let mut alone = Shell::new(OverlayMode::Full, 10);
    alone.step(PublisherEvent::Changed(id(1)));
    let mut off = Shell::new(OverlayMode::Off, 10);
    off.open(1, false);
    off.step(PublisherEvent::Changed(id(1)));
    for shell in [&mut alone, &mut off] {
        assert_eq!(shell.core.next_due(), None);
        shell.run(100 * SECOND);
        assert_eq!((shell.count(), shell.complete.len()), (0, 0));
    }
}

#[test]
fn all_is_published_once_then_what_changes_and_all_again_every_eight_hours() {
    let mut shell = Shell::new(OverlayMode::Full, 250);
    shell.open(3, false);
    shell.run(30 * SECOND);
    assert_eq!((shell.count(), &shell.complete[..]), (250, &[3][..]));
    for _ in 0..5 {
        shell.step(PublisherEvent::Changed(id(7)));
    }
    shell.run(2 * SECOND);
    assert_eq!((shell.count(), shell.published[&id(7)]), (251, 2));
    shell.open(4, true);
    shell.run(SWEEP_US - 60 * SECOND);
    assert_eq!(shell.count(), 251);
    shell.run(120 * SECOND);
    assert_eq!((shell.count(), &shell.complete[..]), (501, &[3, 4][..]));
}

/// What was read or published before a group began to end is not given away: a group would end with objects that are nowhere else.
#[test]
fn only_what_began_with_a_sweep_counts_for_it() {
    let mut core = Publisher::new(OverlayMode::Full, BANDWIDTH);
    let now = MonotonicUs(5 * SECOND);
    let mut step = |event| core.step(Now::at(now), event, &());
    let group = |epoch, is_closing| {
        PublisherEvent::Group(Some(OpenGroup { epoch, is_published: true, is_closing }))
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
    assert_eq!(step(listed(2, None)), [], "that was for another sweep");
    assert_eq!(step(PublisherEvent::ListFailed { sweep: 1 }), []);
    assert_eq!(step(listed(3, Some(1))), [], "it is still being published");
    assert_eq!(step(published()), [], "that was not yet given away");
    let later = Now::at(now.plus_us(2 * SECOND));
    assert_eq!(core.step(later, PublisherEvent::Tick, &()), [PublisherEffect::Publish(id(1))]);
    assert_eq!(core.step(later, published(), &()), [PublisherEffect::AllPublished { epoch: 3 }]);
}

#[test]
fn it_is_complete_only_once_the_last_object_is_held() {
    let mut shell = Shell::new(OverlayMode::Full, 20);
    shell.stuck.insert(id(3));
    shell.open(1, false);
    shell.run(90 * SECOND);
    assert_eq!((shell.count(), shell.complete.len(), shell.lags), (19, 0, 1));
    shell.stuck.clear();
    shell.run(200 * SECOND);
    assert_eq!((shell.count(), &shell.complete[..]), (20, &[1][..]));
    assert_eq!(shell.core.figures().waiting, 0);
}

#[test]
fn it_sends_no_more_bytes_than_it_may_and_says_once_that_it_lags() {
    let mut shell = Shell::new(OverlayMode::Full, 0);
    shell.open(1, true);
    (0..2_000).for_each(|n| shell.step(PublisherEvent::Changed(id(n))));
    for seconds in 1..=100 {
        shell.run(SECOND);
        let most = (seconds + 2) * BANDWIDTH + ACTIVE_MAX as u64 * BYTES;
        assert!(shell.core.figures().bytes <= most, "{seconds}");
    }
    assert!(shell.count() > 900 && shell.lags == 1, "{} {}", shell.count(), shell.lags);
}

#[test]
fn what_is_held_goes_to_the_node_that_replaces_one_that_has_gone() {
    let mut shell = Shell::new(OverlayMode::Full, 40);
    shell.step(PublisherEvent::Nodes(roster(1..=9)));
    shell.run(20 * SECOND);
    assert_eq!((shell.walks, shell.handed.len()), (1, 0), "it has only learnt who is there");
    shell.step(PublisherEvent::Nodes(roster((1..=9).filter(|n| *n != 5))));
    shell.run(20 * SECOND);
    let (before, now) = (roster(1..=9), roster((1..=9).filter(|n| *n != 5)));
    let mut expected = 0;
    for id in &shell.own {
        let (was, is) = (before.holders(id), now.holders(id));
        if !was.contains(&node(1)) || !was.contains(&node(5)) {
            continue;
        }
        expected += 1;
        let legacy = shell.handed.iter().find(|legacy| legacy.id == *id).unwrap();
        assert_eq!(legacy.to, [is[HOLDERS - 1]]);
        assert_eq!(legacy.with_record, *was.iter().find(|n| **n != node(5)).unwrap() == node(1));
    }
    assert!(expected > 0 && shell.handed.len() == expected);
}

#[test]
fn what_a_member_has_changed_lately_is_published_by_the_others_when_it_goes() {
    let mut shell = Shell::new(OverlayMode::Full, 0);
    // Seconds ago, who gave the version, who ran the last round. Node 9 is of another group.
    let changes = [(1, 3, 3), (1, 3, 2), (1, 9, 3), (1, 2, 2), (600, 3, 3)];
    for (n, (ago, author, proposer)) in changes.into_iter().enumerate() {
        let time = hlc::time_of(UnixMs(WALL.0 - ago * 1_000));
        let ballot = Ballot { node: node(proposer).tag(), ..Ballot::NONE };
        shell.replicas.insert(id(n), (Version { time, node: node(author).tag() }, ballot));
    }
    let there = |last| PublisherEvent::Members((1..=last).map(node).collect());
    shell.open(1, true);
    shell.step(there(2));
    shell.step(there(3));
    shell.run(10 * SECOND);
    assert_eq!(shell.count(), 0, "who comes leaves nothing");
    // It is back at once, but remembers nothing.
    shell.step(there(2));
    shell.step(there(3));
    shell.run(5 * SECOND);
    assert_eq!(shell.published, [0, 1, 2].map(|n| (id(n), 1)).into());
    shell.run(100 * SECOND);
    assert_eq!(shell.count(), 3);
}
