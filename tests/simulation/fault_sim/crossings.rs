//! Moves with idempotency keys, as the clients send them, across the border of a fence.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::{join, join_all};
use tokio::time::{sleep, timeout};

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, heal, ids, isolate, keyed_call, move_to, retry, run, seconds},
};
use crate::{Machine, World, network::ALL_SIDES};
use nomad_core::{
    model::{change::Condition, object::ObjectId, position::Spot},
    trigger::{EventKind, RuleSpec, SubjectEvent},
    world::Position,
    write::OpMode,
};
use nomad_node::Node;
use nomad_service::{EventQuery, Frontend, ServiceCall, WriteOptions};

pub const TRIGGER: &str = "visits";
const FENCE: &str = r#"{"type":"Polygon","coordinates":[[[2,0],[3,0],[3,3],[2,3],[2,0]]]}"#;
/// The x of the positions after the start, which is outside: two visits, and a last move without a crossing.
const TRACK: [f64; 5] = [2.5, 3.5, 2.6, 1.5, 1.4];
const EVENTS: [EventKind; 4] =
    [EventKind::Enter, EventKind::Exit, EventKind::Enter, EventKind::Exit];

pub fn call(node: &Node) -> ServiceCall {
    ServiceCall::begin(&node.backend().service, Frontend::Embedded, "trigger", None, None)
}

pub async fn create_trigger(group: &Group) {
    group.put(&["site:1".into()], FENCE, None).await;
    let create = async |node: Arc<Node>| {
        call(&node)
            .triggers()
            .put(TRIGGER, RuleSpec::new("van:", "site:"), Default::default(), Default::default())
            .await
    };
    while !retry(&group.members[0], &create).await.0.report.is_loaded {}
}

/// Sends each move as soon as the previous one is acknowledged.
async fn drive(machine: &Machine, id: &str, first_key: u128, mode: OpMode) {
    for (key, x) in (first_key..).zip(TRACK) {
        let op = move_to(Spot::of(Position { x, y: 1.0 }));
        let send = |node: Arc<Node>| async move {
            let id = ObjectId::parse(id).unwrap();
            keyed_call(&node, key, None).execute(&id, op, Some(mode)).await.written()
        };
        machine.call(send).await.unwrap().unwrap();
    }
}

/// Acknowledges events until none has come for some seconds.
pub async fn take_all(machine: &Machine) -> Vec<SubjectEvent> {
    let mut events = Vec::new();
    loop {
        let query = EventQuery { limit: 1_000, wait_ms: 4_000, ..EventQuery::default() };
        let page =
            retry(machine, async |node| call(&node).triggers().take_events(TRIGGER, query).await)
                .await;
        assert_eq!(page.missing, [""; 0]);
        if page.events.is_empty() {
            return events;
        }
        let taken: Vec<_> = page.events.iter().map(SubjectEvent::id).collect();
        retry(machine, async |node| {
            call(&node).triggers().acknowledge(TRIGGER, taken.clone()).await
        })
        .await;
        events.extend(page.events);
    }
}

#[test]
fn keyed_fast_moves_through_a_fence_keep_every_event_and_the_last_position() {
    run(
        |_| {},
        async |_, [home, other]: [Group; 2]| {
            let vans = ids("van", 12);
            home.put(&vans, "", Some(home.site)).await;
            create_trigger(&home).await;
            // Longer than the clocks differ.
            seconds(1).await;
            // Half of the vans report to a node of another group than their home.
            let senders = [&home.members[1], &other.members[1]];
            let tracks = vans.iter().zip(senders.iter().cycle()).zip((1..).step_by(TRACK.len()));
            join_all(
                tracks.map(|((id, sender), first_key)| drive(sender, id, first_key, OpMode::Fast)),
            )
            .await;

            let events = take_all(&home.members[0]).await;
            let outcome = async |id: &String| {
                let object = home.get(std::slice::from_ref(id)).await.remove(0).unwrap();
                let own = events.iter().filter(|it| it.subject.as_str() == id);
                (object.spot().unwrap().at.x, Vec::from_iter(own.map(|it| it.event.kind)))
            };
            let expected = (TRACK[TRACK.len() - 1], EVENTS.to_vec());
            assert_eq!(join_all(vans.iter().map(outcome)).await, vec![expected; vans.len()]);
        },
    );
}

/// Acknowledges events until a page is empty. Returns whether that page is complete.
async fn take_available(machine: &Machine, events: &mut BTreeSet<(ObjectId, u64)>) -> bool {
    loop {
        let query = EventQuery { limit: 1_000, wait_ms: 200, ..EventQuery::default() };
        let page =
            retry(machine, async |node| call(&node).triggers().take_events(TRIGGER, query).await)
                .await;
        if page.events.is_empty() {
            return page.missing.is_empty();
        }
        let taken: Vec<_> = page.events.iter().map(SubjectEvent::id).collect();
        retry(machine, async |node| {
            call(&node).triggers().acknowledge(TRIGGER, taken.clone()).await
        })
        .await;
        events.extend(page.events.into_iter().map(|it| (it.subject, it.event.key)));
    }
}

/// A partition that ends in two steps. The members are numbered from the super-peer.
#[derive(Debug, Clone, Copy)]
struct Partition {
    cut_off: usize,
    reached_first: usize,
    /// The time until the node reaches all.
    partial_ms: u64,
}

/// Makes live visits at the node that is cut off, and then a safe write of each subject. Returns the number of subjects that lack
/// events when a poll first finds a page empty and complete.
async fn subjects_without_events(world: &World, group: &Group, partition: Partition) -> usize {
    let vans = ids("van", 24);
    group.put(&vans, "", Some(group.site)).await;
    create_trigger(group).await;
    seconds(1).await;
    let cut_off = &group.members[partition.cut_off];
    isolate(world, std::slice::from_ref(cut_off));
    let tracks = vans.iter().zip((1..).step_by(TRACK.len()));
    join_all(tracks.map(|(id, first_key)| drive(cut_off, id, first_key, OpMode::Live))).await;
    seconds(6).await;

    let reconnect = async {
        world.network.set_sides(group.members[partition.reached_first].host, ALL_SIDES);
        sleep(Duration::from_millis(partition.partial_ms)).await;
        heal(world);
    };
    let last = WriteOptions { spot: Some(Spot::of(group.site)), ..WriteOptions::safe() };
    let last = last.when(Condition::Any);
    let put = async |id: &String| {
        retry(cut_off, async |node| node.put(id, "last", last.clone()).await).await
    };
    let mut events = BTreeSet::new();
    let drain = async {
        join_all(vans.iter().map(put)).await;
        while !take_available(cut_off, &mut events).await {}
    };
    timeout(SETTLE_TIMEOUT, join(reconnect, drain)).await.unwrap();
    let count = |van: &String| events.iter().filter(|(id, _)| id.as_str() == van).count();
    vans.iter().filter(|van| count(van) < EVENTS.len()).count()
}

/// The rounds after the first step miss the third member, which is responsible for some of the subjects.
#[test]
fn no_page_is_complete_while_events_wait_behind_a_partition() {
    let mut failures = Vec::new();
    for (cut_off, reached_first) in [(2, 0), (2, 1), (0, 1)] {
        for partial_ms in [0, 300, 600, 1_000, 2_000, 10_000] {
            let partition = Partition { cut_off, reached_first, partial_ms };
            run(
                |_| {},
                async |world, [group]: [Group; 1]| {
                    let count = subjects_without_events(&world, &group, partition).await;
                    failures
                        .extend((count > 0).then(|| format!("{partition:?}: {count} subjects")));
                },
            );
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
