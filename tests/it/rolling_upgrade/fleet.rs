//! Vans that cross a fence and the groups' border, and a consumer of their trigger's events.

use std::{cell::RefCell, collections::BTreeMap};

use futures::future::join_all;
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use super::{
    NODES,
    load::Load,
    model::CELL_X,
    requests::{attempt, result_of},
};
use crate::{
    network::RETRY_TIMEOUT,
    support::{cluster::Cluster, eventually, http::Http, objects::resource_path, unix_now},
};

pub const FENCE: &str = "site:depot";
const TRIGGER: &str = "/nomad/v1/triggers/visits";
const VANS: usize = 2;

pub struct Fleet {
    /// A van's moves are recorded a millisecond apart from this time, which follows its creation.
    start_ms: i64,
    /// The number of acknowledged moves of each van. The odd ones enter the fence.
    moves: RefCell<[i64; VANS]>,
    /// The delivered events, by id.
    events: RefCell<BTreeMap<String, Value>>,
}

fn van_id(van: usize) -> String {
    format!("van:{van}")
}

/// Creates a trigger on the vans and the fence, and waits until every node has both.
async fn create_trigger(http: &Http, path: &str) {
    let rule = json!({ "subjects": "van:", "fences": "site:", "where": "busy = true" });
    let created = result_of(|| http.call("PUT", path).json(&rule)).await;
    assert!(created.status < 300, "{}", created.text());
    eventually(&format!("{path} is ready"), RETRY_TIMEOUT, async || {
        let trigger = result_of(|| http.call("GET", path)).await.ok();
        (trigger["ready"] == true && trigger["fenceCount"] == 1).then_some(())
    })
    .await;
}

impl Fleet {
    pub async fn create(http: &Http) -> Self {
        let ring = [[0, 1], [1, 1], [1, 3], [0, 3], [0, 1]];
        let fence = json!({ "type": "Polygon", "coordinates": [ring] }).to_string();
        let put_fence = || {
            let call = http.call("PUT", &resource_path(FENCE)).body(fence.clone());
            call.header("content-type", "application/geo+json")
        };
        assert!(result_of(put_fence).await.status < 300);
        for van in 0..VANS {
            let put = || http.call("PUT", &resource_path(&van_id(van))).body(r#"{"busy":true}"#);
            assert!(result_of(put).await.status < 300);
        }
        create_trigger(http, TRIGGER).await;
        let start_ms = (unix_now() + 1) * 1_000;
        Self { start_ms, moves: RefCell::default(), events: RefCell::default() }
    }

    /// Moves the vans and consumes their events, through any node, until the load ends.
    pub async fn run_during(&self, load: &Load, seed: u64) {
        let mut seeds = SmallRng::seed_from_u64(seed);
        let mut rng = || SmallRng::from_rng(&mut seeds);
        let vans = join_all((0..VANS).map(|van| self.run_van(load, van, rng())));
        tokio::join!(vans, self.run_consumer(load, rng()));
    }

    /// Waits until each van's next entry and exit are delivered, and a trigger can be created and
    /// deleted through `http`.
    pub async fn assert_works(&self, cluster: &Cluster, http: &Http) {
        let path = "/nomad/v1/triggers/other";
        create_trigger(http, path).await;
        // After a timeout, the repeat finds the trigger deleted.
        let deleted = result_of(|| http.call("DELETE", path)).await;
        assert!([204, 404].contains(&deleted.status), "{}", deleted.text());

        let wanted = self.moves.borrow().map(|count| count + 3);
        let are_delivered = async || {
            (0..VANS).all(|van| self.events_of(van).len() as i64 >= wanted[van]).then_some(())
        };
        cluster.eventually("more events of each van", RETRY_TIMEOUT, are_delivered).await;
    }

    /// Asserts that each acknowledged move has had exactly one event.
    pub async fn assert_events_match_moves(&self, http: &Http) {
        eventually("a trigger without waiting events", RETRY_TIMEOUT, async || {
            self.consume(http).await?;
            let trigger = attempt(http.call("GET", TRIGGER)).await?.ok();
            let count = self.events.borrow().len() as i64;
            (trigger["waiting"] == 0 && count >= self.moves.borrow().iter().sum::<i64>())
                .then_some(())
        })
        .await;
        for (van, count) in self.moves.borrow().iter().enumerate() {
            let expected = (1..=*count).map(|number| {
                let kind = if number % 2 == 1 { "enter" } else { "exit" };
                json!([number, kind, FENCE, self.start_ms + number])
            });
            assert_eq!(self.events_of(van), expected.collect::<Vec<_>>(), "of van {van}");
        }
    }

    /// The sequence number, kind, fence and time of a van's events, in order.
    fn events_of(&self, van: usize) -> Vec<Value> {
        let events = self.events.borrow();
        let own = events.values().filter(|event| event["subject"] == van_id(van));
        let mut own: Vec<_> =
            own.map(|it| json!([it["sequence"], it["kind"], it["fence"], it["time"]])).collect();
        own.sort_by_key(|event| event[0].as_u64());
        own
    }

    /// A move has a recorded time, so that an attempt which arrives late changes nothing.
    async fn run_van(&self, load: &Load, van: usize, mut rng: SmallRng) {
        let path = format!("{}/position", resource_path(&van_id(van)));
        let mut turns = Load::turns();
        while load.next_turn(&mut turns).await {
            let number = self.moves.borrow()[van] + 1;
            let x = CELL_X[usize::from(number % 2 == 0)];
            let report = json!({ "x": x, "y": 2, "recordedAt": self.start_ms + number });
            let response = eventually("a move with a result", RETRY_TIMEOUT, async || {
                let http = load.client(rng.random_range(0..NODES))?;
                attempt(http.call("PUT", &path).json(&report)).await
            });
            response.await.expect(204);
            self.moves.borrow_mut()[van] = number;
        }
    }

    async fn run_consumer(&self, load: &Load, mut rng: SmallRng) {
        let mut turns = Load::turns();
        while load.next_turn(&mut turns).await {
            if let Some(http) = load.client(rng.random_range(0..NODES)) {
                self.consume(&http).await;
            }
        }
    }

    /// Takes and acknowledges a page of events. Returns `None` if a request has had no result.
    async fn consume(&self, http: &Http) -> Option<()> {
        let page = attempt(http.call("GET", &format!("{TRIGGER}/events?leaseMs=500"))).await?.ok();
        let mut ids = Vec::new();
        for event in page["events"].as_array().unwrap() {
            let id = event["id"].as_str().unwrap();
            let earlier = self.events.borrow_mut().insert(id.to_owned(), event.clone());
            assert!(earlier.as_ref().is_none_or(|it| it == event), "{earlier:?} became {event}");
            ids.push(id);
        }
        let acknowledge = http.call("POST", &format!("{TRIGGER}/acks"));
        attempt(acknowledge.json(&json!({ "ids": ids }))).await?.expect(204);
        Some(())
    }
}
