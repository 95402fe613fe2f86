//! Vans that cross a fence and the groups' border, and a consumer of their trigger's events.

use std::{cell::RefCell, collections::BTreeMap};

use futures::future::join_all;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use super::{
    NODES,
    load::Load,
    model::CELL_X,
    requests::{attempt, create_rule, delete_rule, result_of},
};
use crate::{
    network::homes::RETRY_TIMEOUT,
    support::{cluster::Cluster, eventually, http::Http, objects::resource_path, unix_now},
};

pub const FENCE: &str = "site:depot";
const TRIGGER: &str = "/nomad/v1/triggers/visits";
pub const VANS: usize = 2;
/// Each move of this van also writes its number to the value.
const PATCHED_VAN: usize = 1;
/// The shortest interval of a history rule's thinning, so that a track retains every move.
pub const MOVE_INTERVAL_MS: i64 = 100;

pub struct Fleet {
    /// The recorded times of a van's moves count from this time, which follows its creation.
    start_ms: i64,
    /// The number of acknowledged moves of each van. The odd ones enter the fence.
    moves: RefCell<[i64; VANS]>,
    /// The delivered events, by id.
    events: RefCell<BTreeMap<String, Value>>,
}

pub fn van_id(van: usize) -> String {
    format!("van:{van}")
}

/// Creates a trigger on the vans and the fence, and waits until every node has both.
async fn create_trigger(http: &Http, path: &str) {
    let rule = json!({ "subjects": "van:", "fences": "site:", "where": "busy = true" });
    create_rule(http, path, &rule).await;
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

    pub fn move_count(&self, van: usize) -> i64 {
        self.moves.borrow()[van]
    }

    /// The recorded time of a van's move. The first move has the number 1.
    pub fn time_ms(&self, number: i64) -> i64 {
        self.start_ms + number * MOVE_INTERVAL_MS
    }

    /// The body of a van's move, without any patch.
    pub fn report(&self, number: i64) -> Value {
        let x = CELL_X[usize::from(number % 2 == 0)];
        json!({ "x": x, "y": 2.0, "recordedAt": self.time_ms(number) })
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
        delete_rule(http, path).await;
        self.assert_patch_matches_position(http).await;

        let wanted = self.moves.borrow().map(|count| count + 3);
        let are_delivered = async || {
            (0..VANS).all(|van| self.events_of(van).len() as i64 >= wanted[van]).then_some(())
        };
        cluster.eventually("more events of each van", RETRY_TIMEOUT, are_delivered).await;
    }

    /// Asserts that value and position are of the same move, and that no later one was acknowledged.
    pub async fn assert_patch_matches_position(&self, http: &Http) {
        let has_moved = async || Some(self.move_count(PATCHED_VAN)).filter(|count| *count > 0);
        let acknowledged = eventually("a move with a patch", RETRY_TIMEOUT, has_moved).await;
        let path = resource_path(&van_id(PATCHED_VAN));
        let van = result_of(|| http.call("GET", &path)).await.expect(200);
        let value = van.json();
        let number = value["moves"].as_i64().unwrap();
        assert!(number >= acknowledged, "{value} after {acknowledged} moves");
        assert_eq!(van.header("nomad-position-time"), self.time_ms(number).to_string(), "{value}");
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
                json!([number, kind, FENCE, self.time_ms(number)])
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
            let number = self.move_count(van) + 1;
            // A report must not be dated in the future.
            if self.time_ms(number) > unix_now() * 1_000 {
                continue;
            }
            let mut report = self.report(number);
            if van == PATCHED_VAN {
                report["patch"] = json!({ "moves": number });
            }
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
