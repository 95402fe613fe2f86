//! A tile has all points, although they are on several members of several groups.

use std::collections::BTreeSet;

use regex::bytes::Regex;

use crate::{network::fixture::Network, network::homes::RETRY_TIMEOUT, support::cli::nomad};

/// More than a page of a client, or of a node of 0.3.0, on each of two members.
const GROUP_POINTS: usize = 2_400;

/// Creates points at the site of each group. Each id has `padding` further bytes.
pub async fn create_points(network: &Network, padding: usize) {
    let padding = "x".repeat(padding);
    for (index, group) in network.groups.iter().enumerate() {
        let row = |number| format!("point:{number:04}{index}{padding},{}\n", group.site);
        let rows: String = (0..GROUP_POINTS).map(row).collect();
        nomad(["import", "--mode", "safe"])
            .on(network.node(index))
            .stdin(format!("id,x,y\n{rows}"))
            .ok()
            .await;
    }
}

pub async fn assert_tile_has_all_points(network: &Network, number: usize) {
    let http = network.cluster.node(number).http();
    let read = async || {
        let tile =
            http.call("GET", "/nomad/v1/tiles/0/0/0.mvt").header("nomad-mode", "safe").send().await;
        (tile.status != 503).then_some(tile)
    };
    let tile = network.cluster.eventually("a tile", RETRY_TIMEOUT, read).await.expect(200);
    let pattern = Regex::new("point:[0-9]{5}").unwrap();
    let ids = BTreeSet::from_iter(pattern.find_iter(&tile.body).map(|id| id.as_bytes()));
    assert_eq!(ids.len(), GROUP_POINTS * network.groups.len());
    assert_eq!(tile.header("nomad-thinned"), "false");
}

#[tokio::test]
async fn long_tile_has_all_points_whose_ids_need_several_messages() {
    if crate::support::skip_long() {
        return;
    }
    let network = Network::start(&[2, 2], 1).await;
    create_points(&network, 1_000).await;
    assert_tile_has_all_points(&network, 0).await;
}
