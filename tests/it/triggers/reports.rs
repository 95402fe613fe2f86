//! Reports with a device's time: its forms, clocks that are ahead, and imported tracks.

use super::*;
use crate::support::cli::nomad;

const POSITION: &str = "/nomad/v1/objects/van:1/position";

async fn report(http: &Http, x: f64, time: Value) -> HttpResponse {
    http.put(&format!("{POSITION}?upsert=true"), &json!({ "x": x, "y": 2, "recordedAt": time }))
        .await
}

#[tokio::test]
async fn time_may_have_a_fraction_a_space_or_lower_case_and_a_wrong_unit_is_named() {
    let node = Node::start();
    let http = node.http();
    create(&http, json!({})).await;
    let times = [
        json!(1_779_010_200_120.906),
        json!("2026-05-17 09:30:01+00:00"),
        json!("2026-05-17T11:30:02+0200"),
        json!("2026-05-17t09:30:03z"),
    ];
    for (x, time) in [INSIDE, OUTSIDE].repeat(2).into_iter().zip(times) {
        assert!(report(&http, x, time).await.status < 300);
    }
    let times = Vec::from_iter(
        consume(&http, 4).await.iter().map(|it| it["time"].as_u64().unwrap() - 1_779_010_200_000),
    );
    assert_eq!(times, [120, 1_000, 2_000, 3_000]);
    for (factor, unit) in [(1_000, "microseconds"), (1_000_000, "nanoseconds")] {
        let refused = report(&http, INSIDE, json!(now_ms() * factor)).await;
        assert_mentions(&refused.problem(400, "INVALID_ARGUMENT"), unit);
    }
}

#[tokio::test]
async fn device_whose_clock_is_ahead_keeps_its_order_and_locks_no_writer_out() {
    let mut cluster = Cluster::new().env("CLOCK_MAXDEVICESKEW", "5m");
    cluster.add_group(Role::SuperPeer, 3).await;
    let (http, ahead) = (cluster.node(0).http(), now_ms() + 240_000);
    create(&http, json!({})).await;
    let stored_x = async || {
        http.call("GET", POSITION).header("nomad-mode", "safe").send().await.ok()["x"].clone()
    };
    report(&http, INSIDE, json!(ahead)).await.expect(201);
    report(&cluster.node(1).http(), OUTSIDE, json!(ahead + 2_000)).await.expect(204);
    let late = report(&cluster.node(2).http(), INSIDE, json!(ahead + 1_000)).await;
    assert_eq!(late.header("nomad-ignored"), "true");

    for (mode, x) in [("safe", 5.0), ("fast", ALSO_INSIDE)] {
        drive(&http, mode, "van:1", &[x]).await;
        report(&http, OUTSIDE, json!(ahead + 2_000)).await.expect(204);
        assert_eq!(stored_x().await, x, "a repeat has moved the object");
    }
    report(&http, 6.0, json!(ahead + 2_000)).await.expect(204);
    assert_eq!(stored_x().await, 6.0, "another report with that time");
    let events = consume(&http, 4).await;
    assert_eq!(kinds(&events), ["enter moved", "exit moved"].repeat(2));
    assert!(events.iter().all(|it| it["time"].as_u64() < Some(ahead - 60_000)), "{events:?}");
    let refused = report(&http, INSIDE, json!(now_ms() + 400_000)).await;
    assert_mentions(&refused.problem(400, "INVALID_ARGUMENT"), "clock.maxDeviceSkew");

    http.delete("/nomad/v1/objects/van:1").await.expect(204);
    for (x, at) in [(1.5, now_ms()), (7.0, now_ms() + 1)] {
        report(&http, x, json!(at)).await;
        assert_eq!(stored_x().await, x, "the new object has the time of the deleted one");
    }
}

#[tokio::test]
async fn imported_track_has_its_events_and_an_old_row_changes_nothing() {
    let node = Node::start();
    let http = node.http();
    create(&http, json!({})).await;
    http.call("PUT", "/nomad/v1/objects/van:1")
        .json(&json!({ "driver": "Ada" }))
        .send()
        .await
        .expect(201);
    let import = |rows: &str, flags: &'static str| {
        nomad(flags.split(' ')).on(&node).stdin(format!("id,x,y,recordedAt,fuel\n{rows}"))
    };
    let flags = "import --id-prefix van: --recorded-at recordedAt";
    let track = "1,2,2,2026-05-17 09:30:00+00:00,9\n1,4,2,1779010260000,8\n";
    assert_eq!(import(track, flags).ok().await.text(), "2 rows imported\n");
    let events = consume(&http, 2).await;
    assert_eq!(
        Vec::from_iter(events.iter().map(|it| &it["time"])),
        [1_779_010_200_000_u64, 1_779_010_260_000]
    );

    let ran = import("1,2,2,2026-05-17T09:00:00Z,1\n1,2,2,noon,1\n", flags).run().await;
    assert_eq!((ran.code, &*ran.text()), (1, "0 rows imported, 1 late, 1 bad\n"), "{}", ran.stderr);
    assert_eq!(http.get(POSITION).await.ok()["x"], OUTSIDE);
    assert_eq!(
        http.get("/nomad/v1/objects/van:1").await.json(),
        json!({ "driver": "Ada", "fuel": 8 })
    );
    assert_mentions(&import(track, "import --dry-run").fails(1).await, "--recorded-at recordedAt");
    assert_mentions(
        &import("1,2,2,1779010260000,8\n", "import --dry-run").ok().await.stderr,
        "--recorded-at recordedAt",
    );
}

#[tokio::test]
async fn imported_point_with_a_radius_becomes_a_fence_and_a_bare_one_is_named() {
    let node = Node::start();
    let http = node.http();
    let import = |flags: &'static str| {
        nomad(flags.split(' ')).on(&node).stdin("id,x,y,radius\nsite:2,7,2,0.5\n")
    };
    assert_mentions(&import("import").ok().await.stderr, "--circles makes fences");
    import("import --circles").ok().await;
    let bare = json!({ "type": "Point", "coordinates": [9, 9] });
    http.call("PUT", "/nomad/v1/objects/site:3").json(&bare).send().await.expect(201);
    create(&http, json!({})).await;
    let state = http.get(TRIGGER).await.ok();
    assert_eq!(
        (&state["fenceCount"], &state["invalidFences"][0]["id"]),
        (&json!(2), &json!("site:3"))
    );
    drive(&http, "safe", "van:1", &[7.4]).await;
    assert_eq!(consume(&http, 1).await[0]["fence"], "site:2");
}

#[tokio::test]
async fn visit_does_not_end_before_it_begins() {
    let node = Node::start();
    let (http, start) = (node.http(), now_ms() - 600_000);
    report(&http, INSIDE, json!(start)).await.expect(201);
    create(&http, json!({})).await;
    let enter = consume(&http, 1).await.remove(0);
    report(&http, OUTSIDE, json!(start + 10_000)).await.expect(204);
    assert_eq!(consume(&http, 1).await[0]["time"], enter["time"]);
}
