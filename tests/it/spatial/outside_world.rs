//! A query for an area that has no point in the world succeeds, with a warning.

use nomad_proto::spatial::{
    Area, Corner, Polygon, WithinRequest, area::Shape, spatial_service_client::SpatialServiceClient,
};
use serde_json::json;

use crate::support::{assert_mentions, cli::nomad, grpc, node::Node};

const WARNING: &str = "outside the world";

#[tokio::test]
async fn area_outside_world_is_empty_with_warning() {
    let node = Node::builder().env("BOOTSTRAP_DISCOVERYWINDOW", "50ms").started().await;
    let http = node.http();
    // The world is 10 by 10. The bounding boxes of the last two areas overlap it.
    for area in [
        json!({ "polygon": [[-80, 40], [-79, 40], [-79, 41]] }),
        json!({ "bbox": [11, 0, 12, 10] }),
        json!({ "polygon": [[9, 12], [12, 9], [12, 12]] }),
        json!({ "circle": { "x": 11, "y": 11, "radius": 1.2 } }),
    ] {
        let page = http.post("/nomad/v1/within", &area).await.ok();
        assert_eq!((&page["items"], &page["complete"]), (&json!([]), &json!(true)), "{area}");
        assert_mentions(&page["warnings"][0].to_string(), WARNING);
    }
    // These have a point in the world, although no polygon has a corner there.
    for area in [
        json!({ "polygon": [[8, 12], [12, 8], [12, 12]] }),
        json!({ "polygon": [[-50, -50], [90, -50], [-50, 90]] }),
        json!({ "bbox": [10, 10, 12, 12] }),
        json!({ "circle": { "x": 11, "y": 5, "radius": 1 } }),
    ] {
        let page = http.post("/nomad/v1/within", &area).await.ok();
        assert!(page["warnings"][0].is_null(), "{area}: {page}");
    }

    let corners = [(-80.0, 40.0), (-79.0, 40.0), (-79.0, 41.0)].map(|(x, y)| Corner { x, y });
    let shape = Some(Shape::Polygon(Polygon { corners: corners.into() }));
    let request = WithinRequest { area: Some(Area { shape }), ..Default::default() };
    let mut spatial = SpatialServiceClient::new(grpc::channel(&node.storage).await);
    let response = spatial.within(request).await.unwrap().into_inner();
    assert_mentions(&format!("{response:?}"), WARNING);

    let output = nomad(["within", "--bbox", "11,0,12,10"]).on(&node).ok().await;
    assert_eq!(output.text(), "");
    assert_mentions(&output.stderr, WARNING);
}
