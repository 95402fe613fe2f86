//! Nodes that take a fleet's reports, with a history rule and a trigger.

use std::{collections::HashSet, ops::Range, path::Path};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use nomad::proto::models::GameObjectGrpc;
use nomad_client::{Client, Mode, op};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use super::{
    city::{self, FENCES, Point},
    counts::wait_until_quiet,
    fleet::{Fleet, Report, Vehicle},
    http1::HttpClient,
};
use crate::{
    peers::{
        network::{self, GROUP_SIZE},
        nodes::Nodes,
        retry_until_ok,
    },
    positions::fill::fill_with,
};

const SETTINGS: [(&str, &str); 3] =
    [("NODE_WORLD_KIND", "earth"), ("TRACKERS_OSMAND", "true"), ("GROUP_REMOVEAFTER", "5m")];
/// With three groups, each has a third of the city's width.
const SITES: [[f64; 2]; 3] = [site(1.0 / 6.0), site(0.5), site(5.0 / 6.0)];
const TRIGGER: &str = "/nomad/v1/triggers/visits";
const HISTORY_RULE: &str = "/nomad/v1/history/rules/fleet";
/// The number of waiting positions at which the nodes flush them to a segment.
const FLUSH_LEN: u32 = 32;
const TRACKS_PER_REQUEST: usize = 50;
const READS_PER_REQUEST: usize = 250;

const fn site(east: f64) -> [f64; 2] {
    let Point { x, y } = Point::in_city(east, 0.5);
    [x, y]
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History {
    Off,
    /// Release 0.4.0 records no fields.
    Positions,
    WithFields,
}

/// To which node a report is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    OwnNode,
    AnyNode,
}

#[derive(Debug, Clone, Copy)]
pub struct Setup<'a> {
    /// 1 or 3.
    pub groups: usize,
    pub vehicles: u32,
    pub history: History,
    /// Replaces the binary of this run.
    pub binary: Option<&'a Path>,
    pub settings: &'a [(&'a str, &'a str)],
}

impl Setup<'_> {
    pub fn one_group(vehicles: u32) -> Self {
        Self { groups: 1, vehicles, history: History::WithFields, binary: None, settings: &[] }
    }
}

pub struct Nomad {
    pub nodes: Nodes,
    history: History,
}

/// Returns the index of a vehicle's own node, in the group that has the centre of its circle.
fn own_node(vehicle: Vehicle, nodes: usize) -> usize {
    let group = (vehicle.east * (nodes / GROUP_SIZE) as f64) as usize;
    group * GROUP_SIZE + vehicle.number as usize % GROUP_SIZE
}

impl Nomad {
    /// Starts the nodes in the steady state: each vehicle has a segment, and the numbers of waiting
    /// positions are evenly spread, so one report in [`FLUSH_LEN`] causes a flush from the start.
    pub async fn start(setup: Setup<'_>, dir: &Path) -> Result<(Self, Fleet)> {
        let mut nodes =
            Nodes::empty(GROUP_SIZE, dir)?.with_settings(&SETTINGS).with_settings(setup.settings);
        if setup.groups > 1 {
            nodes = nodes.with_sites(&SITES);
        }
        if let Some(binary) = setup.binary {
            nodes = nodes.with_binary(binary)?;
        }
        let this =
            Self { nodes: network::start(setup.groups, nodes).await?, history: setup.history };
        this.put_fences().await?;
        let rule = match setup.history {
            History::Off => None,
            History::Positions => Some(json!({ "subjects": "device:", "retention": "30d" })),
            History::WithFields => Some(
                json!({ "subjects": "device:", "retention": "30d", "fields": ["speed", "heading", "accuracy"] }),
            ),
        };
        if let Some(rule) = rule {
            this.put_rule(HISTORY_RULE, &rule).await?;
        }
        let fleet = Fleet::new(setup.vehicles, |number| FLUSH_LEN - 1 + number % FLUSH_LEN)?;
        this.put_tracks(&fleet, |_| 0..FLUSH_LEN).await?;
        this.put_tracks(&fleet, |last| FLUSH_LEN..last.step + 1).await?;
        this.put_rule(TRIGGER, &json!({ "subjects": "device:", "fences": "fence:" })).await?;
        if setup.groups > 1 {
            this.wait_until_published().await?;
            this.learn_homes(&fleet).await?;
        }
        Ok((this, fleet))
    }

    async fn put_fences(&self) -> Result<()> {
        let fence = |number: u64| GameObjectGrpc {
            id: format!("fence:{number}"),
            value: city::fence(number as u32).geojson().into(),
            content_type: "application/geo+json".into(),
            ..Default::default()
        };
        let first = self.nodes.nodes.first().context("no node")?;
        fill_with(&first.storage, FENCES.into(), fence).await?;
        self.nodes.wait_until_drained().await
    }

    async fn put_rule(&self, path: &str, rule: &Value) -> Result<()> {
        retry_until_ok(path, async || {
            let mut client = HttpClient::connect(self.nodes.first_rest()?).await?;
            let state = client.send("PUT", path, &rule.to_string()).await?.json()?;
            ensure!(state.get("ready") == Some(&Value::Bool(true)), "not ready: {state}");
            Ok(())
        })
        .await
    }

    /// Sends some steps of each vehicle to its own node, and waits for the flushes.
    async fn put_tracks(&self, fleet: &Fleet, steps: fn(Report) -> Range<u32>) -> Result<()> {
        let nodes = &self.nodes.nodes;
        let send = async |(index, rest): (usize, &str)| {
            let mut own = fleet.last_reports();
            own.retain(|last| own_node(last.vehicle, nodes.len()) == index);
            for chunk in own.chunks(TRACKS_PER_REQUEST) {
                let track = |last: &Report| {
                    let vehicle = last.vehicle;
                    steps(*last).map(move |step| as_move(vehicle.report(step)))
                };
                let moves = format!("[{}]", Vec::from_iter(chunk.iter().flat_map(track)).join(","));
                retry_until_ok("the first tracks", async || post_moves(rest, &moves).await).await?;
            }
            anyhow::Ok(())
        };
        try_join_all(nodes.iter().map(|node| node.rest.as_str()).enumerate().map(send)).await?;
        wait_until_quiet(&self.nodes.pids()).await
    }

    /// Reads each vehicle at each node. A node looks up a home only once, which is no part of the steady state.
    async fn learn_homes(&self, fleet: &Fleet) -> Result<()> {
        let reports = fleet.last_reports();
        for node in &self.nodes.nodes {
            let client = Client::builder([&node.rest]).discover(false).pipeline(false).build()?;
            for chunk in reports.chunks(READS_PER_REQUEST) {
                retry_until_ok("the vehicles' homes", async || {
                    let gets = chunk.iter().map(|last| op::get(last.vehicle.id()).into());
                    let results = client.batch(gets).mode(Mode::Safe).await?;
                    Ok(results.into_iter().try_for_each(|result| result.map(drop))?)
                })
                .await?;
            }
        }
        Ok(())
    }

    /// Waits until everything is published.
    pub async fn wait_until_published(&self) -> Result<()> {
        if self.nodes.nodes.len() > GROUP_SIZE {
            network::wait_until_drained(&self.nodes).await?;
        }
        Ok(())
    }

    /// Fails unless some vehicles have their last position and patch, and every report in their history.
    pub async fn verify(&self, fleet: &Fleet) -> Result<()> {
        let client = Client::new(self.nodes.first_rest()?)?;
        for last in fleet.sample() {
            let id = last.vehicle.id();
            let object = client.get(&id).mode(Mode::Safe).await?;
            let object = object.with_context(|| format!("there is no {id}"))?;
            let value: Value = serde_json::from_slice(&object.value)?;
            let is_current = object.position_time == Some(last.time())
                && value == serde_json::from_str::<Value>(&last.patch())?;
            ensure!(is_current, "{object:?} lacks the report {last:?}");
            if self.history == History::Off {
                continue;
            }
            let start = last.vehicle.report(0).time();
            let track = client.history(&id, Some(start), Some(last.time())).await?;
            let stored = track.iter().map(|it| Point { x: it.position.x, y: it.position.y });
            let sent = (0..=last.step).map(|step| last.vehicle.report(step).position());
            let has_fields = track.iter().all(|it| it.fields.contains_key("speed"));
            ensure!(
                stored.eq(sent) && has_fields == (self.history == History::WithFields),
                "the {} positions in the history of {id} differ from its {} reports",
                track.len(),
                last.step + 1,
            );
        }
        Ok(())
    }
}

fn as_move(report: Report) -> String {
    let Point { x, y } = report.position();
    format!(
        r#"{{"id":"{}","x":{x},"y":{y},"recordedAt":{},"patch":{}}}"#,
        report.vehicle.id(),
        report.time_s() * 1_000,
        report.patch(),
    )
}

async fn post_moves(rest: &str, moves: &str) -> Result<()> {
    let mut client = HttpClient::connect(rest).await?;
    let response = client.send("POST", "/nomad/v1/positions?upsert=true", moves).await?.json()?;
    let results = response.get("results").and_then(Value::as_array).context("no results")?;
    let refused = results.iter().find(|it| it.get("code").is_some_and(|code| !code.is_null()));
    ensure!(refused.is_none(), "a move was refused: {refused:?}");
    Ok(())
}

/// One client, with a connection to each node.
pub struct NomadReporter {
    connections: Vec<HttpClient>,
}

impl NomadReporter {
    pub async fn connect(nodes: &Nodes) -> Result<Self> {
        let connections = nodes.nodes.iter().map(|node| HttpClient::connect(&node.rest));
        Ok(Self { connections: try_join_all(connections).await? })
    }

    /// The outer error is a broken connection, and the inner one a refusal.
    pub async fn send(&mut self, report: Report, routing: Routing) -> Result<Result<()>> {
        let nodes = self.connections.len();
        let node = match routing {
            Routing::OwnNode => own_node(report.vehicle, nodes),
            Routing::AnyNode => {
                let seed = (u64::from(report.vehicle.number) << 32) | u64::from(report.step);
                SmallRng::seed_from_u64(!seed).random_range(0..nodes)
            }
        };
        let Point { x, y } = report.position();
        let path = format!(
            "/nomad/v1/trackers/osmand?id={}&lat={y}&lon={x}&timestamp={}&speed={}&speedUnit=mps&bearing={}&accuracy={}&batt={}",
            report.vehicle.number,
            report.time_s(),
            report.speed_mps(),
            report.heading_degrees(),
            report.accuracy_m(),
            report.battery_percent(),
        );
        let response = self.connections.get_mut(node).context("no node")?.get(path).await?;
        Ok(response.success().and_then(|body| {
            ensure!(body == br#"{"stored":true}"#, "{}", String::from_utf8_lossy(body));
            Ok(())
        }))
    }
}

/// Takes and acknowledges a page of events, and returns the number of new ones. An event can come more than once.
pub async fn consume(client: &mut HttpClient, seen: &mut HashSet<String>) -> Result<usize> {
    let page = client.get(format!("{TRIGGER}/events?limit=1000")).await?.json()?;
    let events = page.get("events").and_then(Value::as_array).context("no events")?;
    let ids = Vec::from_iter(events.iter().filter_map(|event| event.get("id")?.as_str()));
    if !ids.is_empty() {
        let body = json!({ "ids": ids }).to_string();
        client.send("POST", &format!("{TRIGGER}/acks"), &body).await?.success()?;
    }
    Ok(ids.into_iter().filter(|id| seen.insert((*id).to_owned())).count())
}
