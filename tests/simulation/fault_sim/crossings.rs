//! Fast moves with idempotency keys, as the clients send them, across the border of a fence.

use std::sync::Arc;

use futures::future::join_all;

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, ids, keyed_call, move_to, retry, run, seconds},
};
use crate::{Machine, until};
use nomad_core::{
    model::{object::ObjectId, position::Spot},
    trigger::{EventKind, SubjectEvent, TriggerSpec},
    world::Position,
    write::WriteMode,
};
use nomad_node::Node;
use nomad_service::{EventQuery, Frontend, ServiceCall};

pub const TRIGGER: &str = "visits";
const FENCE: &str = r#"{"type":"Polygon","coordinates":[[[2,0],[3,0],[3,3],[2,3],[2,0]]]}"#;
/// The x of the positions after the start, which is outside: two visits, and a last move without a crossing.
const TRACK: [f64; 5] = [2.5, 3.5, 2.6, 1.5, 1.4];
const EVENTS: [EventKind; 4] =
    [EventKind::Enter, EventKind::Exit, EventKind::Enter, EventKind::Exit];

pub fn call(node: &Node) -> ServiceCall {
    ServiceCall::begin(&node.backend().service, Frontend::Embedded, "trigger", None, None)
}

async fn create_trigger(group: &Group) {
    group.put(&["site:1".into()], FENCE, None).await;
    let create = async |node: Arc<Node>| {
        call(&node)
            .put_trigger(TRIGGER, TriggerSpec::new("van:", "site:"), Default::default())
            .await
    };
    while !retry(&group.members[0], &create).await.0.report.is_loaded {}
}

/// Sends each move as soon as the previous one is acknowledged.
async fn drive(machine: &Machine, id: &str, first_key: u128) {
    for (key, x) in (first_key..).zip(TRACK) {
        let op = move_to(Spot::of(Position { x, y: 1.0 }));
        let send = |node: Arc<Node>| async move {
            let (id, mode) = (ObjectId::parse(id).unwrap(), Some(WriteMode::Fast));
            keyed_call(&node, key, None).execute(&id, op, mode).await.written()
        };
        machine.call(send).await.unwrap().unwrap();
    }
}

/// Acknowledges events until none has come for some seconds.
pub async fn take_all(machine: &Machine) -> Vec<SubjectEvent> {
    let mut events = Vec::new();
    loop {
        let query = EventQuery { limit: 1_000, wait_ms: 4_000, ..EventQuery::default() };
        let page = retry(machine, async |node| call(&node).take_events(TRIGGER, query).await).await;
        assert_eq!(page.missing, [""; 0]);
        if page.events.is_empty() {
            return events;
        }
        let taken: Vec<_> = page.events.iter().map(SubjectEvent::id).collect();
        retry(machine, async |node| call(&node).acknowledge(TRIGGER, taken.clone()).await).await;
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
            join_all(tracks.map(|((id, sender), first_key)| drive(sender, id, first_key))).await;
            let is_drained = || {
                let queued = senders.iter().filter_map(|it| it.read(Node::status));
                let count: u64 = queued.map(|status| status.outbox.entries).sum();
                (count == 0).then_some(()).ok_or(format!("{count} moves are queued"))
            };
            until(SETTLE_TIMEOUT, is_drained).await.unwrap();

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
