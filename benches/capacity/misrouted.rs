//! The row `misrouted`: moves at the nodes of another group, against those at the objects' home.

use std::path::Path;

use anyhow::{Context as _, Result};
use nomad_client::{Client, Position};

use super::{
    Scale,
    cost::{Comparisons, Cost},
    fleet::{self, Work},
};
use crate::{
    GROUP_SIZE,
    peers::nodes::{Node, Nodes},
    support::stats::Target,
};

pub const NAME: &str = "misrouted";
/// All objects are at the first site.
const SITES: [[f64; 2]; 3] = [[2.0, 2.0], [8.0, 2.0], [5.0, 8.0]];
/// Calls in flight at each of a group's nodes: a light load, one that saturates, and twice that.
const WORKERS: [usize; 3] = [4, 64, 128];
const CPU_RATIO_MAX: f64 = 1.5;
const OVERLOAD_RATE_MIN: f64 = 0.8;
const SETTINGS: [(&str, &str); 1] = [("GROUP_REMOVEAFTER", "5m")];

/// Returns a client that stays with each node.
fn clients(nodes: Option<&[Node]>) -> Result<Vec<Client>> {
    let client =
        |node: &Node| Client::builder([&node.rest]).discover(false).pipeline(false).build();
    Ok(nodes.context("no group")?.iter().map(client).collect::<Result<_, _>>()?)
}

pub async fn measure(dir: &Path, scale: Scale, results: &mut Comparisons) -> Result<()> {
    let nodes = Nodes::empty(GROUP_SIZE, dir)?.with_settings(&SETTINGS).with_sites(&SITES);
    let network = crate::start(SITES.len(), nodes).await?;
    let [[x, y], ..] = SITES;
    let site = Position::from((x, y));
    let filler = Client::new(network.first_rest()?)?;
    fleet::fill_in_batches(&filler, 0..scale.objects, |_| Some(site)).await?;
    crate::wait_until_drained(&network).await?;
    let mut groups = network.nodes.chunks(GROUP_SIZE);
    let home = clients(groups.next())?;
    let other = clients(groups.next())?;

    let mut costs = Vec::new();
    for workers in WORKERS {
        let (mut at_home, mut misrouted) = (Vec::new(), Vec::new());
        for _ in 0..scale.rounds {
            for (clients, rounds) in [(&home, &mut at_home), (&other, &mut misrouted)] {
                let work = Work::FastMove(site);
                rounds.push(fleet::run(&network, clients, work, workers, scale).await?);
            }
        }
        let (at_home, misrouted) = (Cost::median(&at_home), Cost::median(&misrouted));
        let calls = workers * GROUP_SIZE;
        results.add_cost(format!("move, {calls:3} calls, at the home"), at_home);
        results.add_cost(format!("move, {calls:3} calls, misrouted"), misrouted);
        let name = format!("cpu µs of a move with {calls} calls, misrouted / at the home");
        results.add_ratio(&name, misrouted.cpu_us, at_home.cpu_us, Target::AtMost(CPU_RATIO_MAX));
        costs.push(misrouted);
    }
    if let [_, saturated, overloaded] = costs[..] {
        let (name, target) =
            ("misrouted moves/s, twice the load / saturated", Target::AtLeast(OVERLOAD_RATE_MIN));
        results.add_ratio(name, overloaded.per_second, saturated.per_second, target);
    }
    Ok(())
}
