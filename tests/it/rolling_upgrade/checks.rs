//! The comparison of the network with the model, once the load has ended.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::{
    GROUPS,
    model::{CELL_X, Model, Object, State},
};
use crate::{
    network::fixture::{Network, wait_for_value},
    network::homes::RETRY_TIMEOUT,
    support::{
        cluster::CONVERGE_TIMEOUT,
        eventually,
        http::{Http, HttpResponse, segment},
        objects::{Mode, resource_path},
    },
};

const CONCURRENCY: usize = 8;
const LISTING: &str = "/nomad/v1/objects?scope=network&prefix=object:";
const QUERY: &str = "/nomad/v1/within?bbox=0,0,10,10&prefix=object:&partial=refuse";

/// Waits until both groups have all their members, and no node has an intent left.
pub async fn wait_until_at_rest(network: &Network) {
    let cluster = &network.cluster;
    for group in &network.groups {
        let view = cluster.wait_for_group(group.nodes.clone(), CONVERGE_TIMEOUT).await;
        assert_eq!(view.group, group.name);
    }
    network.wait_until_settled(0..GROUPS).await;
    for http in clients(network) {
        let is_unlocked = async || (http.metric("nomad_intents ").await == 0).then_some(());
        cluster.eventually("a node without intents", RETRY_TIMEOUT, is_unlocked).await;
    }
}

/// Asserts that reads, and each node's listings and queries, return what was acknowledged.
pub async fn assert_serves(network: &Network, model: &Model) {
    let clients = clients(network);
    let reads = stream::iter(model.objects.iter().zip(clients.iter().cycle()));
    reads.for_each_concurrent(CONCURRENCY, |(object, http)| assert_read(http, object)).await;

    for http in &clients {
        let listed = items(http, LISTING, Mode::Safe).await;
        assert_eq!(violations(model, &listed, |_, _| true), [""; 0], "in the listing");
        let hits = items(http, QUERY, Mode::Safe).await;
        assert_eq!(violations(model, &hits, has_position), [""; 0], "in the safe query");
        eventually("a fast query that agrees with the model", RETRY_TIMEOUT, async || {
            let hits = items(http, QUERY, Mode::Fast).await;
            violations(model, &hits, has_position).is_empty().then_some(())
        })
        .await;
        for accounts in &model.accounts {
            for (id, balance) in accounts.ids.iter().zip([-accounts.payments, accounts.payments]) {
                wait_for_value(http, id, balance.to_string().as_bytes()).await;
            }
        }
    }
}

fn clients(network: &Network) -> Vec<Http> {
    let cluster = &network.cluster;
    cluster.running().into_iter().map(|number| cluster.node(number).http()).collect()
}

/// A fast write may still be in an outbox, so its object gets time. To wait for empty outboxes
/// instead would take over a minute: so long does a move wait for an object that is deleted.
async fn assert_read(http: &Http, object: &Object) {
    eventually(&format!("a read that agrees with {object:?}"), RETRY_TIMEOUT, async || {
        let response = get(http, &resource_path(&object.id), Mode::Safe).await;
        let found = (response.status != 404).then(|| state_of(&response));
        let is_allowed = object.allowed_states().any(|state| *state == found);
        assert!(is_allowed || object.mode == Mode::Fast, "read {found:?} of {object:?}");
        is_allowed.then_some(())
    })
    .await;
}

fn state_of(response: &HttpResponse) -> State {
    assert_eq!(response.status, 200, "{}", response.text());
    let (x, y) = response.header("nomad-position").split_once(',').unwrap();
    let cell = CELL_X.iter().position(|cell_x| x.parse() == Ok(*cell_x)).unwrap();
    State { value: response.text(), cell, y: y.parse().unwrap() }
}

fn has_position(item: &Value, state: &State) -> bool {
    item["position"]["x"] == CELL_X[state.cell] && item["position"]["y"] == state.y
}

/// Describes each object that is missing, deleted, stale, repeated or unknown among `items`.
fn violations(model: &Model, items: &[Value], shows: fn(&Value, &State) -> bool) -> Vec<String> {
    let mut by_id = BTreeMap::<_, Vec<_>>::new();
    for item in items {
        by_id.entry(item["id"].as_str().unwrap()).or_default().push(item);
    }
    let mut violations = Vec::new();
    for object in &model.objects {
        let found = by_id.remove(object.id.as_str()).unwrap_or_default();
        let is_allowed = object.allowed_states().any(|state| match (state, &found[..]) {
            (None, []) => true,
            (Some(state), [item]) => shows(item, state),
            _ => false,
        });
        if !is_allowed {
            violations.push(format!("{found:?} for {object:?}"));
        }
    }
    violations.extend(by_id.keys().map(|id| format!("{id}, which no client has written")));
    violations
}

/// Repeats a request until it has a result.
async fn get(http: &Http, path: &str, mode: Mode) -> HttpResponse {
    eventually(&format!("a result of GET {path}"), RETRY_TIMEOUT, async || {
        let response = http.call("GET", path).header("nomad-mode", mode.name()).send().await;
        (![503, 504].contains(&response.status)).then_some(response)
    })
    .await
}

/// The items of all pages, none of which may be incomplete.
pub async fn items(http: &Http, path: &str, mode: Mode) -> Vec<Value> {
    let (mut items, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = get(http, &format!("{path}{cursor}"), mode).await.ok();
        assert_ne!(page["complete"], false, "{page}");
        items.extend_from_slice(page["items"].as_array().unwrap());
        let Some(next) = page["next"].as_str() else { return items };
        cursor = format!("&cursor={}", segment(next));
    }
}

#[test]
fn violations_are_missing_deleted_stale_repeated_and_unknown_objects() {
    let at = |y| Some(State { value: String::new(), cell: 0, y });
    let hit = |id: &str, y: f64| json!({ "id": id, "position": { "x": CELL_X[0], "y": y } });
    let cases = [
        (at(1.0), None, vec![hit("a", 1.0)], 0),
        (at(1.0), None, vec![], 1),
        (None, None, vec![hit("a", 1.0)], 1),
        (at(1.0), None, vec![hit("a", 2.0)], 1),
        (at(1.0), None, vec![hit("a", 1.0), hit("a", 1.0)], 1),
        (None, None, vec![hit("b", 1.0)], 1),
        (at(1.0), Some(at(2.0)), vec![hit("a", 2.0)], 0),
        (at(1.0), Some(None), vec![], 0),
    ];
    for (acknowledged, uncertain, hits, count) in cases {
        let object = Object { acknowledged, uncertain, ..Object::absent("a".into(), Mode::Safe) };
        let model = Model { objects: vec![object], accounts: Vec::new() };
        let found = violations(&model, &hits, has_position);
        assert_eq!(found.len(), count, "{hits:?} for {:?}", model.objects);
    }
}
