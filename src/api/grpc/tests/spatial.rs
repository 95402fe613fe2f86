//! Tests of `SpatialService`: nearby and area queries, moves, and invalid requests.

use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::{GROUP, call, call_with, edges};
use crate::{grpc::GrpcEdge, test_backend::TestNode};
use nomad_proto::{
    groupstorage::{PutObjectRequest, PutObjectResponse},
    models::{GameObjectGrpc, Position},
    spatial::{
        Area, Box as Rectangle, Circle, Corner, Filter, GetWorldRequest, NearbyRequest, Polygon,
        QueryResponse, SetPositionRequest, SetPositionResponse, WithinRequest, World, area::Shape,
    },
};

const NEARBY: &str = "/nomad.spatial.v1.SpatialService/Nearby";
const WITHIN: &str = "/nomad.spatial.v1.SpatialService/Within";
const WORLD: &str = "/nomad.spatial.v1.SpatialService/GetWorld";
const MOVE: &str = "/nomad.spatial.v1.SpatialService/SetPosition";

fn at(x: f64, y: f64) -> Option<Position> {
    Some(Position { x, y, z: None })
}

async fn put(edge: &GrpcEdge, id: &str, position: Option<Position>) {
    let value = id.as_bytes().to_vec().into();
    let object = GameObjectGrpc { id: id.into(), value, position, ..GameObjectGrpc::default() };
    let request = PutObjectRequest { object: Some(object) };
    let response: PutObjectResponse = call(edge, &format!("{GROUP}/put"), &request).await.unwrap();
    assert!(response.result);
}

fn ids(response: &QueryResponse) -> Vec<&str> {
    response.items.iter().map(|item| item.id.as_str()).collect()
}

fn near(limit: u32) -> NearbyRequest {
    NearbyRequest { x: 1.0, y: 1.0, limit, ..NearbyRequest::default() }
}

fn within(shape: Shape) -> WithinRequest {
    WithinRequest { area: Some(Area { shape: Some(shape) }), limit: 0, filter: None }
}

#[tokio::test]
async fn spatial_queries_find_objects_before_and_after_move() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    for (id, x) in [("a", 1.0), ("b", 2.0), ("c", 5.0)] {
        put(&edge, id, at(x, 1.0)).await;
    }
    put(&edge, "nowhere", None).await;

    let value = Some(Filter { value: true, ..Filter::default() });
    let request = NearbyRequest { filter: value, ..near(2) };
    let first: QueryResponse = call(&edge, NEARBY, &request).await.unwrap();
    assert_eq!((ids(&first), first.complete), (vec!["a", "b"], true));
    assert_eq!(
        (first.items[1].distance, first.items[1].value.as_deref()),
        (Some(1.0), Some(&b"b"[..]))
    );
    assert_eq!((first.groups.len(), &*first.groups[0].state), (1, "answered"));
    assert_eq!(first.directory_age_ms, 0, "there is no other group");
    let filter = Some(Filter { cursor: first.next, ..Filter::default() });
    let rest: QueryResponse =
        call(&edge, NEARBY, &NearbyRequest { filter, ..near(2) }).await.unwrap();
    assert_eq!((ids(&rest), &*rest.next), (vec!["c"], ""));

    let moved = SetPositionRequest {
        id: "c".into(),
        position: at(1.0, 2.0),
        detail: vec![7].into(),
        ..Default::default()
    };
    let safe = [("nomad-mode", "safe")];
    let response = call_with::<SetPositionResponse>(&edge, MOVE, &safe, &moved).await.1.unwrap();
    assert!(response.result && !response.position_version.is_empty());
    let nobody = SetPositionRequest { id: "nobody".into(), ..moved };
    let response: SetPositionResponse = call(&edge, MOVE, &nobody).await.unwrap();
    assert!(!response.result);

    let shapes = [
        (Shape::Box(Rectangle { min_x: 0.0, min_y: 0.0, max_x: 1.0, max_y: 9.0 }), vec!["a", "c"]),
        (Shape::Circle(Circle { x: 1.0, y: 1.0, radius: 1.0 }), vec!["a", "b", "c"]),
        (
            Shape::Polygon(Polygon {
                corners: [(0.0, 1.5), (3.0, 1.5), (1.0, 9.0)].map(|(x, y)| Corner { x, y }).into(),
            }),
            vec!["c"],
        ),
    ];
    for (shape, wanted) in shapes {
        let found: QueryResponse = call(&edge, WITHIN, &within(shape)).await.unwrap();
        assert_eq!(ids(&found), wanted);
        assert_eq!(found.items[0].distance, None);
    }
    node.stop().await;
}

#[tokio::test]
async fn get_world_lists_cells_and_their_nodes() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let world: World = call(&edge, WORLD, &GetWorldRequest {}).await.unwrap();
    assert_eq!((world.width, world.height, world.lost.len()), (10.0, 10.0, 0));
    let [cell] = &world.cells[..] else { panic!("{world:?}") };
    assert_eq!((&cell.group, cell.corners.len(), cell.answers), (&world.group, 4, true));
    assert_eq!((&cell.nodes[0].node_id, &*cell.nodes[0].state), (&world.node_id, "alive"));
    node.stop().await;
}

#[tokio::test]
async fn invalid_spatial_query_is_rejected_with_field() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let refused = |response: Result<QueryResponse, Status>| {
        let status = response.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
        let fields = status.get_details_bad_request().unwrap().field_violations;
        (fields[0].field.clone(), status.message().to_owned())
    };
    let foreign_cursor = Some(Filter { cursor: "abc".into(), ..Filter::default() });
    for (request, field, named) in [
        (NearbyRequest { x: f64::NAN, ..near(1) }, "position", "NaN"),
        (NearbyRequest { y: f64::INFINITY, ..near(1) }, "position", "inf"),
        (NearbyRequest { x: 11.0, ..near(1) }, "position", "(11, 1)"),
        (NearbyRequest { radius: Some(-1.0), ..near(1) }, "area", "-1"),
        (near(1_001), "limit", "1000"),
        (NearbyRequest { filter: foreign_cursor, ..near(1) }, "cursor", "abc"),
    ] {
        let (actual_field, text) = refused(call(&edge, NEARBY, &request).await);
        assert!(actual_field == field && text.contains(named), "{actual_field}: {text}");
    }
    let corners = |count: u32| {
        let corner = |n: u32| Corner { x: n.into(), y: (n * n).into() };
        Shape::Polygon(Polygon { corners: (0..count).map(corner).collect() })
    };
    let crossed = [(0.0, 0.0), (2.0, 2.0), (2.0, 0.0), (0.0, 2.0)].map(|(x, y)| Corner { x, y });
    for (shape, named) in [
        (corners(1_001), "1001"),
        (Shape::Polygon(Polygon { corners: crossed.into() }), "crosses"),
        (Shape::Box(Rectangle { min_x: 2.0, ..Rectangle::default() }), "no inside"),
    ] {
        let (actual_field, text) = refused(call(&edge, WITHIN, &within(shape)).await);
        assert!(actual_field == "area" && text.contains(named), "{actual_field}: {text}");
    }
    let nothing = WithinRequest { area: None, limit: 0, filter: None };
    assert_eq!(refused(call(&edge, WITHIN, &nothing).await).0, "area");
    node.stop().await;
}

#[tokio::test]
async fn earth_takes_upserts_shapes_counts_and_queries_around_an_object() {
    let node = TestNode::on_earth().await;
    let (edge, _) = edges(&node);
    let upsert = |id: &str, position| SetPositionRequest {
        id: id.into(),
        position,
        upsert: true,
        ..Default::default()
    };
    for (id, x, created) in [("a", 9.0, true), ("a", -1.0, false), ("b", -2.0, true)] {
        let moved: SetPositionResponse = call(&edge, MOVE, &upsert(id, at(x, 0.0))).await.unwrap();
        assert_eq!((moved.result, moved.created), (true, created), "{id}");
    }
    let nowhere: Result<SetPositionResponse, _> = call(&edge, MOVE, &upsert("c", None)).await;
    assert_eq!(nowhere.unwrap_err().code(), Code::InvalidArgument);

    let around = NearbyRequest { around: "a".into(), ..NearbyRequest::default() };
    let found: QueryResponse = call(&edge, NEARBY, &around).await.unwrap();
    assert_eq!((ids(&found), found.count), (vec!["b"], None));
    assert_eq!(found.items[0].distance.map(f64::round), Some(111_195.0));
    let both: Result<QueryResponse, _> =
        call(&edge, NEARBY, &NearbyRequest { x: 1.0, ..around }).await;
    assert_eq!(both.unwrap_err().code(), Code::InvalidArgument);

    let shape = r#"{"type":"Polygon","coordinates":[[[-3,-1],[0,-1],[-2,2],[-3,-1]]]}"#;
    let zone = GameObjectGrpc { id: "zone".into(), value: shape.into(), ..Default::default() };
    let request = PutObjectRequest { object: Some(zone) };
    let _: PutObjectResponse = call(&edge, &format!("{GROUP}/put"), &request).await.unwrap();
    for shape in [Shape::Geojson(shape.into()), Shape::Geofence("zone".into())] {
        let filter = Some(Filter { count: true, ..Filter::default() });
        let found: QueryResponse =
            call(&edge, WITHIN, &WithinRequest { filter, ..within(shape) }).await.unwrap();
        assert_eq!((found.count, found.items.len(), found.complete), (Some(2), 0, true));
    }
    let world: World = call(&edge, WORLD, &GetWorldRequest {}).await.unwrap();
    assert_eq!((&*world.kind, world.min_x, world.min_y), ("earth", -180.0, -90.0));
    node.stop().await;
}

#[tokio::test]
async fn intersects_takes_a_filter_and_an_order() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    for (id, radius) in [("a", 1), ("b", 3), ("c", 4), ("d", 5)] {
        let geometry = r#"{"type":"Point","coordinates":[3,1]}"#;
        let value = format!(
            r#"{{"type":"Feature","geometry":{geometry},"properties":{{"radius":{radius}}}}}"#
        );
        let object = GameObjectGrpc {
            id: id.into(),
            value: value.into(),
            content_type: "application/geo+json".into(),
            ..GameObjectGrpc::default()
        };
        let request = PutObjectRequest { object: Some(object) };
        let _: PutObjectResponse = call(&edge, &format!("{GROUP}/put"), &request).await.unwrap();
    }
    let find = async |condition: &str| -> Result<QueryResponse, Status> {
        let filter = Filter {
            r#where: condition.into(),
            order_by: "radius DESC".into(),
            ..Filter::default()
        };
        let point = within(Shape::Circle(Circle { x: 1.0, y: 1.0, radius: 0.0 }));
        let request = WithinRequest { filter: Some(filter), ..point };
        call(&edge, "/nomad.spatial.v1.SpatialService/Intersects", &request).await
    };
    let found = find("radius < 5").await.unwrap();
    assert_eq!((ids(&found), &*found.items[0].sort_key), (vec!["c", "b"], "4"));
    let refused = find("radius <").await.unwrap_err();
    assert!(
        refused.code() == Code::InvalidArgument && refused.message().contains("column 9"),
        "{refused}"
    );
    node.stop().await;
}
