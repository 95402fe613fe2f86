//! Subjects of a trigger and a history rule whose moves ask for `fast`. The previous release keeps such
//! moves in the outbox, and orders them only at one node, so each courier stays with its node.

use std::cell::Cell;

use futures::future::join_all;
use serde_json::{Value, json};

use super::{
    NODES,
    checks::items,
    fleet::{FENCE, MOVE_INTERVAL_MS},
    model::CELL_X,
    requests::{create_rule, result_in, result_of},
    tracks::read_track,
};
use crate::{
    network::homes::RETRY_TIMEOUT,
    support::{
        cluster::Cluster,
        http::Http,
        objects::{Mode, resource_path},
        unix_now,
    },
};

const TRIGGER: &str = "/nomad/v1/triggers/deliveries";
const RULE: &str = "/nomad/v1/history/rules/couriers";
/// The number of moves that a node takes just before it is replaced.
const LAST_MOVES: usize = 5;

struct Courier {
    id: String,
    start_ms: i64,
    /// The number of acknowledged moves. The odd ones enter the fence.
    moves: Cell<i64>,
}

/// Two couriers for each node, by its number.
pub struct Couriers {
    /// These move in each step of the upgrade.
    regular: Vec<Courier>,
    /// These move only before their node is replaced. Until then they have no position, so they stay
    /// in the node's group.
    departing: Vec<Courier>,
}

impl Courier {
    async fn create(http: &Http, id: String) -> Self {
        let put = || http.call("PUT", &resource_path(&id)).body("parcels");
        assert!(result_of(put).await.status < 300);
        Self { id, start_ms: unix_now() * 1_000, moves: Cell::new(0) }
    }

    fn time_ms(&self, number: i64) -> i64 {
        self.start_ms + number * MOVE_INTERVAL_MS
    }

    /// The body of a move. It has a recorded time, so that a resend changes nothing.
    fn report(&self, number: i64) -> Value {
        let x = CELL_X[usize::from(number % 2 == 0)];
        json!({ "x": x, "y": 2.0, "recordedAt": self.time_ms(number) })
    }

    async fn cross_fence(&self, http: &Http) {
        let number = self.moves.get() + 1;
        let path = format!("{}/position", resource_path(&self.id));
        let call = || http.call("PUT", &path).json(&self.report(number));
        result_in(Mode::Fast, call).await.expect(204);
        self.moves.set(number);
    }

    /// Waits until each acknowledged move has exactly one event, and one position in the track.
    async fn assert_complete(&self, cluster: &Cluster, http: &Http) {
        let numbers = 1..=self.moves.get();
        let event = |number: i64| {
            let kind = if number % 2 == 1 { "enter" } else { "exit" };
            json!([number, kind, FENCE, self.time_ms(number)])
        };
        let events: Vec<_> = numbers.clone().map(event).collect();
        let has_events = async || (self.events(http).await == events).then_some(());
        let what = format!("{} has the events {events:?}", self.id);
        cluster.eventually(&what, RETRY_TIMEOUT, has_events).await;

        let track = read_track(http, &self.id, self.start_ms, self.time_ms(*numbers.end())).await;
        let reports: Vec<_> = numbers.map(|number| self.report(number)).collect();
        assert_eq!(track, reports, "the track of {}", self.id);
    }

    /// Asserts that a search in the track finds a visit for each entry and exit.
    async fn assert_visits(&self, http: &Http) {
        let moves = self.moves.get();
        let range = format!("from={}&to={}", self.start_ms, self.time_ms(moves));
        let path = format!("/nomad/v1/history/visits?id={}&fences=site:&{range}", self.id);
        let visits = items(http, &path, Mode::Safe).await;
        let found: Vec<_> = visits.iter().map(|it| json!([it["start"], it["end"]])).collect();
        let visit = |entry: i64| json!([self.time_ms(entry), self.time_ms(entry + 1)]);
        assert_eq!(found, (1..moves).step_by(2).map(visit).collect::<Vec<_>>(), "of {}", self.id);
    }

    /// The sequence number, kind, fence and time of each event, in order. None is acknowledged.
    async fn events(&self, http: &Http) -> Vec<Value> {
        let path = format!("{TRIGGER}/events?leaseMs=0&limit=1000");
        let page = result_of(|| http.call("GET", &path)).await.ok();
        let own = page["events"].as_array().unwrap().iter().filter(|it| it["subject"] == self.id);
        let mut own: Vec<_> =
            own.map(|it| json!([it["sequence"], it["kind"], it["fence"], it["time"]])).collect();
        own.sort_by_key(|event| event[0].as_u64());
        own
    }
}

impl Couriers {
    /// The fleet's fence must exist.
    pub async fn create(cluster: &Cluster) -> Self {
        let mut couriers = Self { regular: Vec::new(), departing: Vec::new() };
        for number in 0..NODES {
            let http = cluster.node(number).http();
            let id = format!("courier:regular-{number}");
            couriers.regular.push(Courier::create(&http, id).await);
            let id = format!("courier:departing-{number}");
            couriers.departing.push(Courier::create(&http, id).await);
        }
        let http = cluster.node(0).http();
        create_rule(&http, TRIGGER, &json!({ "subjects": "courier:", "fences": "site:" })).await;
        let interval = format!("{MOVE_INTERVAL_MS}ms");
        let rule = json!({ "subjects": "courier:", "retention": "1d", "minInterval": interval });
        create_rule(&http, RULE, &rule).await;
        couriers
    }

    /// Sends moves to a node of the previous release, which acknowledges them even without a quorum.
    pub async fn send_last_moves(&self, cluster: &Cluster, number: usize) {
        let http = cluster.node(number).http();
        for _ in 0..LAST_MOVES {
            self.departing[number].cross_fence(&http).await;
        }
    }

    /// Sends an entry and an exit to each node, and compares all events and tracks at `http`.
    pub async fn assert_works(&self, cluster: &Cluster, http: &Http) {
        let visits = self.regular.iter().enumerate().map(|(number, courier)| async move {
            let own = cluster.node(number).http();
            courier.cross_fence(&own).await;
            courier.cross_fence(&own).await;
        });
        join_all(visits).await;
        self.assert_complete(cluster, http).await;
        self.regular[0].assert_visits(http).await;
    }

    pub async fn assert_complete(&self, cluster: &Cluster, http: &Http) {
        for courier in self.regular.iter().chain(&self.departing) {
            courier.assert_complete(cluster, http).await;
        }
    }
}
