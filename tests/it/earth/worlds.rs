//! The kind and origin of a world: across a restart, and between nodes that disagree.

use serde_json::json;

use crate::{
    earth::fixture::{create, earth_cluster, find, named},
    earth_oracle::{Region, Search},
    network::fixture::{table, wait_for_warning},
    support::{
        assert_mentions,
        cluster::{CONVERGE_TIMEOUT, Role, status},
        node::Node,
    },
};

#[tokio::test]
async fn plane_with_negative_origin_has_plane_distances_and_borders() {
    let node = Node::builder()
        .env("NODE_WORLD_MINX", -500)
        .env("NODE_WORLD_MINY", -200)
        .env("NODE_WORLD_WIDTH", 1_000)
        .env("NODE_WORLD_HEIGHT", 300)
        .start();
    let http = node.http();
    let world = http.get("/nomad/v1/world").await.ok();
    let expected = json!({ "kind": "plane", "minX": -500.0, "minY": -200.0, "width": 1000.0, "height": 300.0 });
    assert_eq!(world["world"], expected);
    create(&http, &named("o", [(-500.0, -200.0), (-3.0, -4.0), (5.0, 12.0), (500.0, 100.0)])).await;
    for mode in ["safe", "fast"] {
        let near = find(&http, mode, "o", &Search::radius((0.0, 0.0), 13.0)).await.hits;
        assert_eq!(near, [("o1".to_owned(), Some(5.0)), ("o2".to_owned(), Some(13.0))]);
        let corner = Search::within(Region::Box((-500.0, -200.0), (-499.0, -199.0)));
        assert_eq!(find(&http, mode, "o", &corner).await.hits, [("o0".to_owned(), None)]);
    }
    for (x, y) in [(-500.5, 0.0), (500.5, 0.0), (0.0, -200.5), (0.0, 100.5)] {
        let moved = http.put("/nomad/v1/objects/o1/position", &json!({ "x": x, "y": y })).await;
        assert_mentions(&moved.problem(400, "INVALID_ARGUMENT"), "-500");
    }
    // Only on Earth does a box wrap around.
    http.get("/nomad/v1/within?bbox=170,0,-170,5").await.problem(400, "INVALID_ARGUMENT");
}

#[tokio::test]
async fn restarted_node_stays_on_earth_whatever_its_settings() {
    let mut cluster = earth_cluster();
    cluster.add(Role::SuperPeer).await;
    let mut objects = named("o", [(179.9, -16.8), (-179.9, -16.8), (-180.0, -16.7), (-0.1, 51.5)]);
    create(&cluster.node(0).http(), &objects).await;
    cluster.kill_9(0);
    cluster.reconfigure(0, |builder| builder.env("NODE_WORLD_KIND", "plane"));
    cluster.start([0]).await;
    cluster.wait_for_group([0], CONVERGE_TIMEOUT).await;

    let http = cluster.node(0).http();
    assert_eq!(http.get("/nomad/v1/world").await.ok()["world"]["kind"], "earth");
    wait_for_warning(cluster.node(0), &["node.world"]).await;
    let added = named("other", [(-179.95, -16.9)]);
    create(&http, &added).await;
    objects.extend(added);
    let search = Search::radius((179.95, -16.8), 20_000.0);
    let hits = find(&http, "safe", "o", &search).await.hits;
    assert_eq!((search.check(&objects, &hits), hits.len()), (Ok(()), 4));
}

#[tokio::test]
async fn plane_node_and_plane_group_do_not_join_earth_and_say_why() {
    let mut cluster = earth_cluster();
    cluster.add(Role::SuperPeer).await;
    let earth = cluster.node(0).http();
    create(&earth, &named("o", [(-0.1, 51.5)])).await;
    let on_plane = |role| cluster.builder(role).env("NODE_WORLD_KIND", "plane");

    let peer = on_plane(Role::Peer).listening().await;
    let is_refused = async || {
        let view = status(&peer.http()).await?;
        let reason = view.reason.to_lowercase();
        (!view.ready && view.group.is_empty() && reason.contains("earth")).then_some(reason)
    };
    let reason = cluster.eventually("the node is refused", CONVERGE_TIMEOUT, is_refused).await;
    assert_mentions(&reason, "10 x 10");
    assert_mentions(&reason, "node.world");
    drop(peer);

    let group = on_plane(Role::SuperPeer).listening().await;
    wait_for_warning(&group, &["Earth", "node.world"]).await;
    assert_eq!(table(&earth).await["groups"].as_array().unwrap().len(), 1);
    let found = find(&earth, "safe", "o", &Search::nearest((0.0, 0.0), 5)).await;
    assert_eq!((found.hits.len(), found.groups.len()), (1, 1));
}
