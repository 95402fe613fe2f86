//! Watches and live moves through gRPC, in a group of three. Changes enter at other nodes than the
//! one that has the watch. `support::watch` checks the order of every event.

use std::time::Duration;

use nomad_proto::{
    models::GameObjectGrpc,
    spatial::{
        Circle, Corner, Event, Filter, Polygon, Start,
        area::Shape,
        event::{Cause, Kind},
    },
};
use serde_json::json;

use crate::{
    network::fixture::item_ids,
    network::homes::{get, object_path, put},
    support::{
        assert_mentions,
        cli::nomad,
        cluster::{CONVERGE_TIMEOUT, Cluster, Role},
        eventually,
        http::Http,
        json::objects_named,
        node::Node,
        shared::SharedCluster,
        watch::{Mirror, Mover, Point, Watcher, around, on_area, on_prefix, rectangle},
    },
};

static GROUP: SharedCluster = SharedCluster::new();

/// Starts a group that persists live moves only at first and at rest.
async fn start_group() -> Cluster {
    let mut cluster = Cluster::new().env("SPATIAL_PERSISTEVERY", "1m");
    cluster.add_group(Role::Peer, 3).await;
    cluster
}

fn shared_group() -> (&'static Cluster, [Http; 3]) {
    let cluster = GROUP.get(start_group);
    (cluster, [0, 1, 2].map(|number| cluster.node(number).http()))
}

async fn watch(cluster: &Cluster, number: usize, start: Start) -> Watcher {
    Watcher::start(&cluster.node(number).storage, start).await
}

/// Creates an object at a position, in mode safe.
async fn create(http: &Http, id: &str, (x, y): Point) {
    put(http, id, "first", "safe", &[("nomad-position", &format!("{x},{y}"))]).await.expect(201);
}

async fn delete(http: &Http, id: &str) {
    http.call("DELETE", &object_path(id)).header("nomad-mode", "safe").send().await.expect(204);
}

async fn move_to(http: &Http, id: &str, (x, y): Point, mode: &str) {
    let call = http.call("PUT", &format!("{}/position", object_path(id)));
    call.header("nomad-mode", mode).json(&json!({ "x": x, "y": y })).send().await.expect(204);
}

/// Reads a position; `None` if the read fails.
async fn position(http: &Http, id: &str, mode: &str) -> Option<Point> {
    let call = http.call("GET", &format!("{}/position", object_path(id)));
    let at = call.header("nomad-mode", mode).send().await.json();
    Some((at["x"].as_f64()?, at["y"].as_f64()?))
}

/// A transaction sees no live position.
async fn persisted_position(http: &Http, id: &str) -> Option<Point> {
    let get = serde_json::json!({ "operations": [{ "get": { "id": id } }] });
    let response = http.post("/nomad/v1/transaction", &get).await.json();
    let at = &response["results"][0]["object"]["position"];
    Some((at["x"].as_f64()?, at["y"].as_f64()?))
}

fn object(event: Event) -> GameObjectGrpc {
    event.object.unwrap()
}

#[tokio::test]
async fn watch_on_ids_reports_puts_moves_and_deletes_of_these_ids() {
    let (cluster, [_, second, third]) = shared_group();
    create(&second, "ids:a", (1.0, 1.0)).await;
    let ids = vec!["ids:a".to_owned(), "ids:b".to_owned()];
    let filter = Some(Filter { value: true, ..Filter::default() });
    let mut watcher = watch(cluster, 0, Start { ids, filter, ..Start::default() }).await;
    assert_eq!(watcher.mirror.ids(), ["ids:a"]);

    create(&second, "ids:ab", (1.0, 1.0)).await;
    let created = put(&third, "ids:b", "new", "safe", &[]).await.expect(201);
    let shown = object(watcher.expect(Kind::Put, "ids:b").await);
    assert_eq!(shown.value, "new");
    assert_eq!(shown.version, created.header("etag").trim_matches('"'));

    put(&second, "ids:a", "fast", "fast", &[]).await.expect(204);
    assert_eq!(object(watcher.expect(Kind::Put, "ids:a").await).value, "fast");
    move_to(&third, "ids:a", (2.0, 3.0), "safe").await;
    assert_eq!(object(watcher.expect(Kind::Move, "ids:a").await).value, "");
    assert_eq!(watcher.mirror.position("ids:a"), Some((2.0, 3.0)));

    // A refused write is no event.
    put(&second, "ids:a", "refused", "safe", &[("if-none-match", "*")]).await.expect(412);
    delete(&second, "ids:b").await;
    watcher.expect(Kind::Delete, "ids:b").await;
    create(&third, "ids:b", (4.0, 4.0)).await;
    watcher.expect(Kind::Put, "ids:b").await;
}

#[tokio::test]
async fn watch_on_prefix_reports_only_matching_objects() {
    let (cluster, [first, _, third]) = shared_group();
    for id in ["prefix:1", "prefix:2", "prefix"] {
        put(&first, id, id, "safe", &[]).await.expect(201);
    }
    let mut watcher = watch(cluster, 1, on_prefix("prefix:")).await;
    assert_eq!(watcher.mirror.ids(), ["prefix:1", "prefix:2"]);

    delete(&first, "prefix").await;
    put(&third, "prefix;3", "other", "safe", &[]).await.expect(201);
    put(&third, "prefix:3", "third", "fast", &[]).await.expect(201);
    assert_eq!(object(watcher.expect(Kind::Put, "prefix:3").await).value, "third");
    delete(&first, "prefix:1").await;
    watcher.expect(Kind::Delete, "prefix:1").await;
    assert_eq!(watcher.mirror.ids(), ["prefix:2", "prefix:3"]);
}

#[tokio::test]
async fn watch_on_area_reports_enter_and_exit_with_cause() {
    let (cluster, [first, second, _]) = shared_group();
    let corners = [(2.0, 2.0), (6.0, 2.0), (2.0, 6.0)].map(|(x, y)| Corner { x, y }).into();
    // Each area contains (3, 3). The two points are on its border, and just outside.
    let areas = [
        ("box:", rectangle((2.0, 2.0), (4.0, 4.0)), (4.0, 4.0), (4.1, 4.0)),
        ("circle:", Shape::Circle(Circle { x: 3.0, y: 3.0, radius: 1.0 }), (4.0, 3.0), (3.9, 3.9)),
        ("polygon:", Shape::Polygon(Polygon { corners }), (4.0, 4.0), (4.1, 4.1)),
    ];
    for (prefix, shape, border, outside) in areas {
        let [resident, visitor] = ["resident", "visitor"].map(|name| format!("{prefix}{name}"));
        create(&first, &resident, (3.0, 3.0)).await;
        create(&first, &visitor, outside).await;
        let mut watcher = watch(cluster, 2, on_area(prefix, shape)).await;
        assert_eq!(watcher.mirror.ids(), [&resident]);

        put(&second, &visitor, "outside", "safe", &[]).await.expect(204);
        move_to(&second, &visitor, border, "safe").await;
        assert_eq!(object(watcher.expect(Kind::Enter, &visitor).await).value, "outside");
        move_to(&first, &visitor, (3.0, 3.0), "fast").await;
        watcher.expect(Kind::Move, &visitor).await;
        put(&second, &visitor, "inside", "safe", &[]).await.expect(204);
        assert_eq!(object(watcher.expect(Kind::Put, &visitor).await).value, "inside");
        move_to(&second, &visitor, outside, "safe").await;
        assert_eq!(watcher.expect(Kind::Exit, &visitor).await.cause(), Cause::Moved);

        delete(&first, &visitor).await;
        delete(&first, &resident).await;
        assert_eq!(watcher.expect(Kind::Exit, &resident).await.cause(), Cause::Deleted);
    }
}

#[tokio::test]
async fn watch_around_object_follows_it_and_leaves_it_out() {
    let (cluster, [_, second, third]) = shared_group();
    for (id, x) in [("around:west", 1.0), ("around:centre", 2.0), ("around:east", 5.0)] {
        create(&second, id, (x, 8.0)).await;
    }
    let mut watcher = watch(cluster, 0, on_area("around:", around("around:centre", 2.5))).await;
    assert_eq!(watcher.mirror.ids(), ["around:west"]);

    move_to(&third, "around:centre", (3.0, 8.0), "safe").await;
    assert_eq!(watcher.expect(Kind::Enter, "around:east").await.distance, Some(2.0));
    move_to(&second, "around:centre", (4.0, 8.0), "live").await;
    assert_eq!(watcher.expect(Kind::Exit, "around:west").await.cause(), Cause::Area);
    move_to(&third, "around:east", (4.0, 9.5), "live").await;
    assert_eq!(watcher.expect(Kind::Move, "around:east").await.distance, Some(1.5));

    delete(&third, "around:centre").await;
    assert_eq!(watcher.expect(Kind::Exit, "around:east").await.cause(), Cause::Area);
}

#[tokio::test]
async fn expiry_is_reported_without_a_read() {
    let (cluster, [first, ..]) = shared_group();
    let mut by_prefix = watch(cluster, 1, on_prefix("expiry:")).await;
    let mut by_area = watch(cluster, 2, on_area("expiry:", rectangle((0., 0.), (2., 2.)))).await;
    create(&first, "expiry:a", (1.0, 1.0)).await;
    by_prefix.expect(Kind::Put, "expiry:a").await;
    by_area.expect(Kind::Enter, "expiry:a").await;

    // On a slow machine the object may expire before this put is reported.
    put(&first, "expiry:a", "brief", "safe", &[("nomad-ttl", "2")]).await.expect(204);
    assert_eq!(by_prefix.wait_for(Kind::Expire).await.id, "expiry:a");
    assert_eq!(by_area.wait_for(Kind::Exit).await.cause(), Cause::Expired);
}

#[tokio::test]
async fn resume_at_another_node_delivers_missed_put_and_delete_without_gap() {
    let (cluster, [first, second, _]) = shared_group();
    let whole_world = on_area("resume-area:", rectangle((0.0, 0.0), (10.0, 10.0)));
    for (prefix, start) in [("resume:", on_prefix("resume:")), ("resume-area:", whole_world)] {
        let [added, changed, deleted, same] =
            ["added", "changed", "deleted", "same"].map(|name| format!("{prefix}{name}"));
        for id in [&changed, &deleted, &same] {
            create(&first, id, (1.0, 1.0)).await;
        }
        let (start, mirror) = watch(cluster, 0, start).await.disconnect();

        delete(&second, &deleted).await;
        let written = put(&first, &changed, "second", "safe", &[]).await.expect(204);
        let version = written.header("etag").trim_matches('"');
        create(&second, &added, (2.0, 2.0)).await;

        let mut watcher = Watcher::resume(&cluster.node(2).storage, start, mirror).await;
        let has_caught_up = |mirror: &Mirror| {
            mirror.ids() == [&added, &changed, &same] && mirror.objects[&changed].version == version
        };
        watcher.until("the missed changes", has_caught_up).await;
        assert_eq!(watcher.mirror.gaps, 0, "{prefix}");
    }
}

#[tokio::test]
async fn live_move_is_seen_by_watches_fast_reads_and_fast_queries() {
    let (cluster, clients) = shared_group();
    create(&clients[0], "live:a", (1.0, 1.0)).await;
    let mut watcher = watch(cluster, 2, on_prefix("live:")).await;
    let mut mover = Mover::connect(&cluster.node(1).storage).await.unwrap();
    // The first move is persisted at once.
    mover.move_to("live:a", (2.0, 2.0)).await;
    watcher.expect(Kind::Move, "live:a").await;

    // The object never rests, so only its live position is in the area.
    let keep_moving = async {
        for step in (0..100).cycle() {
            mover.move_to("live:a", (8.0, 8.0 + f64::from(step) / 100.0)).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let is_there = |at: Option<Point>| at.is_some_and(|(x, _)| x == 8.0);
    let observe = async {
        watcher.until("the live position", |mirror| is_there(mirror.position("live:a"))).await;
        for http in &clients {
            eventually("a fast read and a fast query see it", CONVERGE_TIMEOUT, async || {
                let query = http.call("GET", "/nomad/v1/within?bbox=7,7,9,9&prefix=live:");
                let found = item_ids(&query.header("nomad-mode", "fast").send().await.ok());
                let read = position(http, "live:a", "fast").await;
                (found == ["live:a"] && is_there(read)).then_some(())
            })
            .await;
        }
    };
    tokio::select! {
        () = keep_moving => unreachable!(),
        () = observe => {}
    }
}

#[tokio::test]
async fn live_move_of_unknown_or_deleted_object_is_refused_per_item() {
    let (cluster, [first, second, _]) = shared_group();
    for id in ["refused:deleted", "refused:present"] {
        create(&first, id, (1.0, 1.0)).await;
    }
    let mut watcher = watch(cluster, 2, on_prefix("refused:")).await;
    let mut mover = Mover::connect(&cluster.node(1).storage).await.unwrap();
    mover.move_to("refused:deleted", (2.0, 2.0)).await;
    delete(&first, "refused:deleted").await;

    // The node that takes the moves may learn of the delete a moment later.
    let ids = ["refused:unknown", "refused:present", "refused:deleted"];
    let refused = eventually("both moves are refused", CONVERGE_TIMEOUT, async || {
        let ack = mover.send(ids.map(|id| (id, (3.0, 3.0)))).await.unwrap();
        (ack.refused.len() > 1).then_some(ack.refused)
    })
    .await;
    let listed: Vec<_> = refused.iter().map(|it| (it.index, &*it.id, &*it.code)).collect();
    assert_eq!(listed, [(0, ids[0], "NOT_FOUND"), (2, ids[2], "NOT_FOUND")]);

    let ack = mover.send([(ids[1], (11.0, 3.0)), (ids[1], (4.0, 4.0))]).await.unwrap();
    let [outside] = &*ack.refused else { panic!("{ack:?}") };
    assert_eq!(outside.index, 0);
    assert_mentions(&outside.message, "world");

    let is_final =
        |mirror: &Mirror| mirror.ids() == [ids[1]] && mirror.position(ids[1]) == Some((4.0, 4.0));
    watcher.until("only the accepted move", is_final).await;
    for id in [ids[0], ids[2]] {
        get(&second, id, "safe").await.expect(404);
    }
}

#[tokio::test]
async fn initial_state_has_a_live_position_that_is_not_yet_persisted() {
    let cluster = start_group().await;
    let http = cluster.node(0).http();
    create(&http, "walker", (1.0, 1.0)).await;
    let mut mover = Mover::connect(&cluster.node(0).storage).await.unwrap();
    eventually("the first move is persisted", CONVERGE_TIMEOUT, async || {
        mover.move_to("walker", (2.0, 1.0)).await;
        persisted_position(&http, "walker").await.filter(|at| *at == (2.0, 1.0))
    })
    .await;
    mover.move_to("walker", (8.0, 1.0)).await;
    let start = on_prefix("");
    let mut watcher = Watcher::resume(&cluster.node(0).storage, start, Mirror::default()).await;
    watcher.until("the walker", |mirror| mirror.position("walker").is_some()).await;
    assert_eq!(watcher.mirror.position("walker"), Some((8.0, 1.0)));
}

#[tokio::test]
async fn watch_recovers_without_a_killed_member_whose_live_moves_end_at_persisted_position() {
    let mut cluster = start_group().await;
    let http = cluster.node(0).http();
    for id in ["resting", "moving"] {
        create(&http, id, (1.0, 1.0)).await;
    }
    let east = on_area("", rectangle((5.0, 0.0), (10.0, 10.0)));
    let mut all = watch(&cluster, 0, on_prefix("")).await;
    let mut area = watch(&cluster, 1, east).await;

    // One object rests until it is persisted. The other one moves until the node is killed.
    let mut mover = Mover::connect(&cluster.node(2).storage).await.unwrap();
    for x in [2.0, 3.0, 4.0] {
        mover.move_to("resting", (x, 1.0)).await;
        mover.move_to("moving", (x, 1.0)).await;
    }
    let mut step = 0.0;
    eventually("the resting object is persisted", CONVERGE_TIMEOUT, async || {
        step += 0.001;
        mover.move_to("moving", (6.0, step)).await;
        all.catch_up();
        area.catch_up();
        let is_persisted = persisted_position(&http, "resting").await == Some((4.0, 1.0));
        let is_shown = all.mirror.position("moving").is_some_and(|(x, _)| x == 6.0);
        (is_persisted && is_shown && area.mirror.ids() == ["moving"]).then_some(())
    })
    .await;
    cluster.kill_9(2);

    create(&cluster.node(1).http(), "meanwhile", (9.0, 9.0)).await;
    let agree = async |all: &mut Watcher, area: &mut Watcher| {
        let Some(persisted) = persisted_position(&http, "moving").await else { return false };
        all.catch_up();
        area.catch_up();
        all.mirror.position("moving") == Some(persisted)
            && area.mirror.position("moving") == Some(persisted).filter(|(x, _)| *x >= 5.0)
            && position(&http, "moving", "fast").await == Some(persisted)
            && position(&http, "moving", "safe").await == Some(persisted)
            && [&all, &area].iter().all(|watcher| watcher.mirror.position("meanwhile").is_some())
    };
    let what = "the watchers agree with a safe read";
    eventually(what, CONVERGE_TIMEOUT, async || agree(&mut all, &mut area).await.then_some(()))
        .await;
    for watcher in [&mut all, &mut area] {
        watcher.until("current without the member", |mirror| mirror.missing.is_empty()).await;
    }

    cluster.start([2]).await;
    create(&cluster.node(2).http(), "afterwards", (9.0, 9.0)).await;
    for watcher in [&mut all, &mut area] {
        let is_followed =
            |it: &Mirror| it.missing.is_empty() && it.position("afterwards").is_some();
        watcher.until("a change through the member", is_followed).await;
    }
    eventually(what, CONVERGE_TIMEOUT, async || agree(&mut all, &mut area).await.then_some(()))
        .await;
    assert_eq!(all.mirror.position("resting"), Some((4.0, 1.0)));
    assert_eq!(position(&cluster.node(2).http(), "resting", "safe").await, Some((4.0, 1.0)));
}

/// The other tests rely on these checks.
#[test]
fn mirror_rejects_falling_versions_and_unpaired_events() {
    let event = |kind: Kind, version: &str, position_version: &str| {
        let (version, position_version) = (version.to_owned(), position_version.to_owned());
        let object = Some(GameObjectGrpc { version, position_version, ..Default::default() });
        Event { kind: kind.into(), id: "a".to_owned(), object, ..Event::default() }
    };
    let is_accepted = |events: &[&Event]| {
        let applied = std::panic::catch_unwind(|| {
            let mut mirror = Mirror::default();
            mirror.reconnect(&on_area("", around("b", 1.0)));
            events.iter().for_each(|event| mirror.apply(event));
        });
        applied.is_ok()
    };
    let (enter, exit) = (event(Kind::Enter, "2", "2"), event(Kind::Exit, "", ""));
    let (old_enter, old_move) = (event(Kind::Enter, "1", "2"), event(Kind::Move, "2", "1"));
    let rewound = Event { cause: Cause::Rewound.into(), ..old_move.clone() };
    assert!(is_accepted(&[&enter, &rewound, &exit, &enter, &event(Kind::Gap, "", ""), &old_enter]));
    assert!(!is_accepted(&[&enter, &enter]));
    assert!(!is_accepted(&[&enter, &exit, &exit]));
    assert!(!is_accepted(&[&old_move]));
    assert!(!is_accepted(&[&enter, &old_move]));
    assert!(!is_accepted(&[&enter, &exit, &old_enter]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_watch_actors_serve_their_streams_within_one_limit() {
    let node = Node::builder().env("SPATIAL_WATCHACTORS", 3).env("LIMITS_WATCHES", 4).start();
    let (http, mut watchers) = (node.http(), Vec::new());
    for _ in 0..4 {
        watchers.push(Watcher::start(&node.storage, on_prefix("p:")).await);
    }
    create(&http, "p:1", (1.0, 1.0)).await;
    move_to(&http, "p:1", (2.0, 1.0), "live").await;
    for watcher in &mut watchers {
        watcher.until("the move", |mirror| mirror.position("p:1") == Some((2.0, 1.0))).await;
    }
    let actors = nomad(["actors", "--output", "json"]).on(&node).ok().await.json();
    for name in ["watcher", "watcher-1", "watcher-2"] {
        assert!(objects_named(&actors, name)[0]["handled"].as_u64().unwrap() > 1, "{name}");
    }
    http.get("/nomad/v1/watch?prefix=p:").await.expect(429);
}
