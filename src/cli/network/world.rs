//! `nomad world` and `nomad position`: the groups' cells and nodes, and a node's position.

use std::fmt;

use clap::Args;
use http::Method;
use serde::{Deserialize, Serialize};

use super::groups;
use crate::{
    args::{
        ConnectionArgs, ShowArgs,
        point::{LonLatArgs, PointArg},
    },
    client::{ApiClient, CliRequest},
    error::CliError,
    output::format::{columns, one_line},
};
use nomad_client::operator::{self, Cell, PlacedNode, PositionStatus, WorldSides};
use nomad_core::world::{Bounds, Geometry, Position, World};

pub(crate) const WORLD_HELP: &str = "\
Examples:
  nomad world
  nomad world --output json | jq '.cells[] | {group, corners}'

For a live map, open /nomad/world on any node in a browser.";

pub(crate) const POSITION_HELP: &str = "\
Examples:
  nomad position                        show the node's position
  nomad position 2.5,4                  set it until the node restarts

With node.group.migration on, a node positioned in another group's cell migrates to that group.";

/// `nomad position`.
#[derive(Debug, Args)]
pub(crate) struct PositionArgs {
    /// New position of the node, inside the world's bounds
    #[arg(id = "point", value_name = "X,Y", allow_hyphen_values = true)]
    pub to: Option<PointArg>,
    #[command(flatten)]
    pub lon_lat: LonLatArgs,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const HEADINGS: [&str; 8] =
    ["group", "stands at", "members", "node", "role", "state", "position", "in the cell of"];

/// The kind and the dimensions of a world, as a snapshot stores them. An older snapshot has only the last two.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct WorldJson {
    kind: String,
    min_x: f64,
    min_y: f64,
    width: f64,
    height: f64,
}

impl WorldJson {
    /// Asks a node for its world.
    pub(crate) async fn fetch(client: &ApiClient) -> Result<Self, CliError> {
        let request = || CliRequest::get("/nomad/v1/world", "get the size of the world");
        let page: operator::World =
            crate::snapshot::send_with_retry(client, request).await?.json()?;
        if page.world == WorldSides::default() {
            return Err(client.unexpected("the response has no world"));
        }
        Ok(Self::from(&page.world))
    }

    pub(crate) fn to_world(&self) -> World {
        let (min, width, height) =
            (Position { x: self.min_x, y: self.min_y }, self.width, self.height);
        World { geometry: self.kind.parse().unwrap_or(Geometry::Plane), min, width, height }
    }
}

impl From<&WorldSides> for WorldJson {
    fn from(&WorldSides { ref kind, min_x, min_y, width, height }: &WorldSides) -> Self {
        Self { kind: kind.clone(), min_x, min_y, width, height }
    }
}

impl fmt::Display for WorldJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let world = self.to_world();
        let Bounds { min, max } = world.bounds();
        match world.geometry {
            Geometry::Earth => f.write_str("earth: longitude and latitude, distances in metres"),
            Geometry::Plane => {
                write!(f, "plane from ({}, {}) to ({}, {})", min.x, min.y, max.x, max.y)
            }
        }
    }
}

pub(crate) async fn run(client: &ApiClient, args: &ShowArgs) -> Result<Vec<u8>, CliError> {
    client.show(CliRequest::get("/nomad/v1/world", "show the world"), args.output, page).await
}

/// Sets the node's position if one is given, and returns the current position.
pub(crate) async fn position(client: &ApiClient, args: &PositionArgs) -> Result<Vec<u8>, CliError> {
    const PATH: &str = "/nomad/v1/position";
    let request = match args.lon_lat.or_point(args.to) {
        None => CliRequest::get(PATH, "get the position"),
        Some(to) => CliRequest::new(Method::PUT, PATH, "set the position")
            .json(serde_json::json!({ "x": to.x, "y": to.y }).to_string()),
    };
    let position: PositionStatus = client.send(request).await?.json()?;
    Ok(format!("{}\n", point(&position)).into_bytes())
}

pub(crate) fn point(PositionStatus { x, y }: &PositionStatus) -> String {
    format!("({x}, {y})")
}

/// Shows at most four decimals, for a table.
pub(crate) fn rounded(at: &PositionStatus) -> String {
    let round = |number: f64| (number * 1e4).round() / 1e4;
    point(&PositionStatus { x: round(at.x), y: round(at.y) })
}

fn page(world: &operator::World) -> String {
    let mut rows = vec![HEADINGS.map(str::to_owned).to_vec()];
    for Cell { group, members, capacity, site, corners, nodes, .. } in &world.cells {
        let note = if corners.is_empty() { ", no cell" } else { "" };
        let site = format!("{}{note}", rounded(site));
        let mut head = [one_line(group), site, format!("{members} of {capacity}")];
        let silent = PlacedNode { node_id: "not reported".into(), ..PlacedNode::default() };
        let listed_nodes = nodes.as_deref().unwrap_or(std::slice::from_ref(&silent));
        for node in listed_nodes {
            let at = if nodes.is_some() { rounded(&node.position) } else { String::new() };
            let name = node.name.as_ref().unwrap_or(&node.node_id);
            let cell = node.cell.as_deref().unwrap_or("");
            let texts: [&str; 5] = [name, &node.role, &node.state, &at, cell];
            rows.push(std::mem::take(&mut head).into_iter().chain(texts.map(one_line)).collect());
        }
    }
    let mut lines = columns(&rows, HEADINGS.len());
    if world.groups.len() > 1 {
        lines.extend(["\n".to_owned(), groups::table(&world.groups)]);
    }
    lines.push(format!("\nworld: {}\n", WorldJson::from(&world.world)));
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn world_renders_table_of_groups_and_nodes() {
        let document = serde_json::json!({ "world": { "minX": -5, "width": 15, "height": 4 }, "cells": [
            { "group": "group-a", "members": 2, "capacity": 5, "site": { "x": 1.0, "y": 2.0 }, "corners": [{}], "nodes": [
                { "nodeId": "n1", "name": "one", "role": "super-peer", "state": "alive", "position": { "x": 1.0, "y": 2.0 } },
                { "nodeId": "n2", "role": "peer", "state": "dead", "position": { "x": 9.0, "y": 2.5 }, "cell": "group-b" },
            ] },
            { "group": "group-b", "members": 1, "capacity": 5, "site": { "x": 8.0, "y": 2.0 }, "corners": [{}], "nodes": null },
            { "group": "group-c", "members": 1, "capacity": 5, "site": { "x": 8.0, "y": 2.0 }, "corners": [], "nodes": null },
        ], "groups": [
            { "name": "group-a", "state": "active", "slots": 9, "memberCount": 2, "reachable": true },
            { "name": "group-b", "state": "active", "slots": 7, "memberCount": 1, "unreachableSince": 0 },
        ] });
        let shown = page(&serde_json::from_value(document).unwrap());
        let expected = "\
group    stands at        members  node          role        state  position  in the cell of
group-a  (1, 2)           2 of 5   one           super-peer  alive  (1, 2)
                                   n2            peer        dead   (9, 2.5)  group-b
group-b  (8, 2)           1 of 5   not reported
group-c  (8, 2), no cell  1 of 5   not reported

group    state   slots  members  answers
group-a  active  9      2        yes
group-b  active  7      1        not since 1970-01-01T00:00:00.000Z

world: plane from (-5, 0) to (10, 4)
";
        assert_eq!(shown, expected);
    }
}
