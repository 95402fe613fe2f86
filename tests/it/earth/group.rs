//! A group of three on Earth: large shapes, watches, geofences and upserts. The tests share the
//! group, and each has its own prefix.

use futures::future::{join, join_all};
use nomad_proto::spatial::{
    Circle, Corner, Polygon,
    area::Shape,
    event::{Cause, Kind},
};
use rand::{SeedableRng as _, rngs::SmallRng};
use serde_json::json;

use crate::{
    earth::fixture::{create, earth_cluster, find, move_all, named, read_pages},
    earth_oracle::{self as oracle, Objects, Point, Region, Ring, Search},
    network::homes::{get, put},
    support::{
        RESPONSE_TIMEOUT, assert_mentions,
        cluster::{Cluster, Role},
        objects::resource_path,
        seed,
        shared::SharedCluster,
        watch::{self, Mirror, Mover, Watcher, around, on_area, rectangle},
        within,
    },
};

fn group() -> &'static Cluster {
    static GROUP: SharedCluster = SharedCluster::new();
    GROUP.get(async || {
        let mut cluster = earth_cluster();
        cluster.add_group(Role::SuperPeer, 3).await;
        cluster
    })
}

fn square((west, south): Point, (east, north): Point) -> Ring {
    vec![(west, south), (east, south), (east, north), (west, north)]
}

/// Waits until a watch holds exactly the objects of a region, at their positions.
async fn wait_until_mirrored(watcher: &mut Watcher, region: &Region, objects: &Objects) {
    let inside = objects.iter().filter(|(_, at)| region.contains(**at).unwrap());
    let inside: Vec<_> = inside.collect();
    assert!((1..objects.len()).contains(&inside.len()), "{region:?} has {inside:?}");
    let is_mirrored = |mirror: &Mirror| {
        mirror.is_current
            && mirror.objects.len() == inside.len()
            && inside.iter().all(|(id, at)| mirror.position(id) == Some(**at))
    };
    watcher.until(&format!("{region:?} has {inside:?}"), is_mirrored).await;
}

#[tokio::test]
async fn shape_of_100_000_vertices_is_exact_in_mode_safe() {
    let [first, second, third] = [0, 1, 2].map(|number| group().node(number).http());
    let rng = &mut SmallRng::seed_from_u64(seed());
    let rings = oracle::large_polygon(rng);
    let corners = rings.iter().flatten().step_by(2_500);
    let objects = named("large:", corners.map(|corner| oracle::step(rng, *corner, 0.01)));
    create(&first, &objects).await;
    let polygons = vec![rings];
    put(&first, "large", oracle::geojson(&polygons).to_string(), "safe", &[]).await.expect(201);

    let search = Search::within(Region::Polygons(polygons));
    let hits = find(&second, "safe", "large:", &search).await.hits;
    search.check(&objects, &hits).unwrap();
    assert!((1..objects.len()).contains(&hits.len()), "{hits:?}");
    let query = "within?geofence=large&prefix=large:";
    assert_eq!(read_pages(&third, "safe", query, None, usize::MAX).await.hits, hits);
}

#[tokio::test]
async fn watches_follow_objects_across_antimeridian_and_poles() {
    let (cluster, rng) = (group(), &mut SmallRng::seed_from_u64(seed()));
    let http = cluster.node(0).http();
    let circle =
        |(x, y), radius| (Shape::Circle(Circle { x, y, radius }), Region::Circle((x, y), radius));
    let bbox = |min, max| (rectangle(min, max), Region::Box(min, max));
    let polygon = |rings: Vec<Ring>| {
        let polygons = vec![rings];
        (Shape::Geojson(oracle::geojson(&polygons).to_string()), Region::Polygons(polygons))
    };
    let triangle = vec![(179.0, -1.0), (180.0, -1.0), (180.0, 1.0)];
    let corners = triangle.iter().map(|&(x, y)| Corner { x, y }).collect();
    let cap = |lat| vec![(0.0, lat), (120.0, lat), (-120.0, lat)];
    let areas = [
        circle((179.8, 0.0), 80_000.0),
        circle((30.0, 89.8), 60_000.0),
        bbox((179.5, -0.5), (-179.5, 0.5)),
        bbox((100.0, -90.0), (-100.0, -89.2)),
        (Shape::Polygon(Polygon { corners }), Region::Polygons(vec![vec![triangle]])),
        polygon(vec![vec![(179.0, -1.0), (-179.0, -1.0), (180.0, 1.0)]]),
        polygon(vec![cap(89.5)]),
        polygon(vec![cap(-89.0), cap(-89.7)]),
    ];
    let spots = [(180.0, 0.0), (-180.0, 0.0), (-75.0, 90.0), (15.0, -90.0)];
    let mut scatter = || {
        let near = spots.iter().cycle().take(80).map(|at| oracle::step(rng, *at, 1.0));
        let near: Vec<_> = near.collect();
        // Polar objects get any longitude.
        let spread = |(lon, lat): Point| match lat.abs() > 80.0 {
            true => (oracle::uniform_point(rng).0, lat),
            false => (lon, lat),
        };
        named("watched:", near.into_iter().map(spread).chain(spots))
    };
    let mut objects = scatter();
    create(&http, &objects).await;
    create(&http, &named("centre:", [(179.9, 0.1)])).await;
    let start = |number: usize, shape| {
        Watcher::start(&cluster.node(number % 3).storage, on_area("watched:", shape))
    };
    let watchers = areas.iter().enumerate().map(|(number, area)| start(number, area.0.clone()));
    let mut watchers = join_all(watchers).await;
    let mut follower = start(1, around("centre:0", 70_000.0)).await;
    let mut mover = Mover::connect(&cluster.node(2).storage).await.unwrap();

    for (round, centre) in
        [(-179.9, 0.1), (0.0, 89.9), (180.0, 89.9), (0.0, -90.0)].iter().enumerate()
    {
        mover.move_to("centre:0", *centre).await;
        wait_until_mirrored(&mut follower, &Region::Circle(*centre, 70_000.0), &objects).await;
        for (watcher, (_, region)) in watchers.iter_mut().zip(&areas) {
            wait_until_mirrored(watcher, region, &objects).await;
        }
        match round {
            0 => {
                objects = scatter();
                move_all(&http, &objects).await;
            }
            1 | 2 => {
                objects = scatter();
                let moves = objects.iter().map(|(id, at)| (id.as_str(), *at));
                assert_eq!(mover.send(moves).await.unwrap().refused, []);
            }
            _ => {}
        }
    }

    create(&http, &named("watched:last", [(-179.9, 0.2)])).await;
    let event = watchers[0].wait_for(Kind::Enter).await;
    let metres = oracle::distance((179.8, 0.0), (-179.9, 0.2));
    assert!((event.distance.unwrap() - metres).abs() <= 1e-6, "{event:?} is not at {metres}");
}

#[tokio::test]
async fn watch_on_geofence_follows_its_shape_resumes_and_ends_with_it() {
    let cluster = group();
    let http = cluster.node(0).http();
    let set_fence = async |ring: Ring| {
        let polygons = vec![vec![ring]];
        let feature =
            json!({ "type": "Feature", "properties": {}, "geometry": oracle::geojson(&polygons) });
        let response = put(&http, "fence", feature.to_string(), "safe", &[]).await;
        assert!([200, 201, 204].contains(&response.status), "{}", response.text());
        Region::Polygons(polygons)
    };
    set_fence(square((179.0, 10.0), (-179.0, 12.0))).await;
    create(&http, &named("ship:", [(179.5, 11.0), (170.0, 11.0), (-175.0, 11.0)])).await;
    let start = on_area("ship:", Shape::Geofence("fence".to_owned()));
    let mut watcher = Watcher::start(&cluster.node(1).storage, start.clone()).await;
    assert_eq!(watcher.mirror.ids(), ["ship:0"]);

    let sail = async |id: &str, to| move_all(&http, &Objects::from([(id.to_owned(), to)])).await;
    sail("ship:1", (-179.5, 11.0)).await;
    watcher.expect(Kind::Enter, "ship:1").await;
    sail("ship:1", (-178.5, 11.0)).await;
    assert_eq!(watcher.expect(Kind::Exit, "ship:1").await.cause(), Cause::Moved);

    set_fence(square((179.0, 10.0), (-178.0, 12.0))).await;
    watcher.expect(Kind::Enter, "ship:1").await;
    set_fence(square((180.0, 10.0), (-178.0, 12.0))).await;
    assert_eq!(watcher.expect(Kind::Exit, "ship:0").await.cause(), Cause::Area);

    // While the client is away, the fence leaves one ship and reaches another, neither of which
    // moves.
    let (start, mirror) = watcher.disconnect();
    assert!(mirror.token.is_some());
    let fence = set_fence(square((-176.0, 10.0), (-174.0, 12.0))).await;
    let mut watcher = Watcher::resume(&cluster.node(2).storage, start.clone(), mirror).await;
    let ships = named("ship:", [(179.5, 11.0), (-178.5, 11.0), (-175.0, 11.0)]);
    wait_until_mirrored(&mut watcher, &fence, &ships).await;

    let mut stream = watch::open(&cluster.node(1).storage, &start, None).await.unwrap();
    let mut wait_for = async |kind: Kind| loop {
        let response = within(kind.as_str_name(), RESPONSE_TIMEOUT, stream.message()).await;
        let events = response.unwrap().unwrap().events;
        if let Some(event) = events.into_iter().find(|event| event.kind() == kind) {
            return event;
        }
    };
    wait_for(Kind::SnapshotEnd).await;
    http.delete(&resource_path("fence")).await.expect(204);
    let error = wait_for(Kind::Error).await;
    assert_eq!((error.code.as_str(), error.ended), ("INVALID_ARGUMENT", true), "{error:?}");
    assert_mentions(&error.message, "fence");
}

#[tokio::test]
async fn concurrent_upserts_create_once_and_never_erase_value() {
    let clients = [0, 1, 2].map(|number| group().node(number).http());
    for round in 0..24 {
        let (id, mode) = (format!("tracker:{round}"), ["safe", "fast", "live"][round % 3]);
        let path = format!("{}/position?upsert=true", resource_path(&id));
        let upserts = clients.iter().zip([1, 2, 3]).map(async |(http, lon)| {
            let call = http.call("PUT", &path).header("nomad-mode", mode);
            call.json(&json!({ "lon": -lon, "lat": 50 })).send().await
        });
        let value = if round % 4 == 0 { "" } else { "driver" };
        let write = async {
            let http = &clients[round / 3 % 3];
            if value.is_empty() { None } else { Some(put(http, &id, value, "safe", &[]).await) }
        };
        let (upserts, write) = join(join_all(upserts), write).await;

        let responses: Vec<_> = upserts.into_iter().chain(write).collect();
        assert!(responses.iter().all(|it| it.status < 300), "{id}: {responses:?}");
        // A live move does not tell whether it has created the object.
        let created = responses.iter().filter(|response| response.status == 201).count();
        assert!(created == 1 || (created == 0 && mode == "live"), "{id}: {responses:?}");
        for http in &clients {
            assert_eq!(get(http, &id, "safe").await.expect(200).text(), value, "{id}");
        }
        let has_position = async || {
            let call = clients[0].call("GET", path.trim_end_matches("?upsert=true"));
            let response = call.header("nomad-mode", "safe").send().await;
            (response.status == 200 && response.json()["y"] == 50.0).then_some(())
        };
        group().eventually(&format!("{id} has a position"), RESPONSE_TIMEOUT, has_position).await;
    }
}
