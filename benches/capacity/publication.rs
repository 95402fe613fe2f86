//! The row `publication`: safe updates in three groups, with and without publication.

use std::path::Path;

use anyhow::Result;
use nomad_client::Client;

use super::{
    Scale, WORKERS_PER_GROUP,
    cost::{Comparisons, Cost},
    fleet::{self, Load, Work},
};
use crate::{
    GROUP_SIZE,
    peers::{nodes::Nodes, subdir},
    support::stats::Target,
};

pub const NAME: &str = "publication";
const GROUPS: usize = 3;
const CPU_RATIO_MAX: f64 = 1.3;
const PUBLISHED: [(&str, &str); 3] = settings("full");
const UNPUBLISHED: [(&str, &str); 3] = settings("off");

const fn settings(mode: &str) -> [(&str, &str); 3] {
    [("NETWORK_BALANCE", "off"), ("GROUP_REMOVEAFTER", "5m"), ("OVERLAY_MODE", mode)]
}

pub async fn measure(dir: &Path, scale: Scale, results: &mut Comparisons) -> Result<()> {
    let start = |name| Nodes::empty(GROUP_SIZE, &subdir(dir, name)?);
    let published = update(start("full")?.with_settings(&PUBLISHED), scale).await?;
    results.add_cost("safe update, published", published);
    let unpublished = update(start("off")?.with_settings(&UNPUBLISHED), scale).await?;
    results.add_cost("safe update, unpublished", unpublished);
    let name = "cpu µs of a safe update, with publication / without";
    results.add_ratio(name, published.cpu_us, unpublished.cpu_us, Target::AtMost(CPU_RATIO_MAX));
    Ok(())
}

async fn update(nodes: Nodes, scale: Scale) -> Result<Cost> {
    let network = crate::start(GROUPS, nodes).await?;
    // An object without a position lives in the group that has created it.
    for (part, node) in (0..).zip(&network.nodes) {
        let bound = |part: u64| part * scale.objects / network.nodes.len() as u64;
        let ids = bound(part)..bound(part + 1);
        fleet::fill_in_batches(&Client::new(&node.rest)?, ids, |_| None).await?;
    }
    let (client, workers) = (Client::new(network.first_rest()?)?, WORKERS_PER_GROUP * GROUPS);
    Load::learn_homes(&client, scale.objects).await?;
    crate::wait_until_drained(&network).await?;
    let mut rounds = Vec::new();
    for _ in 0..scale.rounds {
        let clients = [client.clone()];
        rounds.push(fleet::run(&network, &clients, Work::Update, workers, scale).await?);
    }
    Ok(Cost::median(&rounds))
}
