//! Starts a network of groups, and waits for its replication and publication.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use super::{nodes::Nodes, now, retry_until_ok};
use crate::support::counters;

pub const GROUP_SIZE: usize = 3;
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(250);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

/// Starts the nodes one by one, so that each group is full before the next is founded.
pub async fn start(groups: usize, mut network: Nodes) -> Result<Nodes> {
    eprintln!("starting {} nodes ...", groups * GROUP_SIZE);
    for _ in 0..groups * GROUP_SIZE {
        network.add()?;
    }
    retry_until_ok("a settled network", async || {
        for node in &network.nodes {
            ensure_settled(&node.rest, groups).await.context(node.rest.clone())?;
        }
        Ok(())
    })
    .await?;
    Ok(network)
}

/// Fails unless a node is in a full group, and knows `groups` active groups that all have slots.
async fn ensure_settled(rest: &str, groups: usize) -> Result<()> {
    let get = async |path| anyhow::Ok(serde_json::from_str(&counters::get(rest, path).await?)?);
    let status: Value = get("/nomad/v1/status").await?;
    let is_set = |key| status.get(key).and_then(Value::as_bool) == Some(true);
    let members = status.get("members").and_then(Value::as_array).map_or(0, Vec::len);
    ensure!(is_set("ready") && members == GROUP_SIZE, "{members} members, or not ready");
    ensure!(status.get("change").is_none_or(Value::is_null), "the members are changing");
    if groups == 1 {
        return Ok(());
    }
    let known: Value = get("/nomad/v1/groups").await?;
    let entries = known.get("groups").and_then(Value::as_array).context("no groups")?;
    let is_active = |entry: &&Value| match entry.get("slots").and_then(Value::as_u64) {
        Some(slots) => slots > 0 && entry.get("state").is_some_and(|state| state == "active"),
        // Releases without a directory have no slots.
        None => is_set("open"),
    };
    let active = entries.iter().filter(is_active).count();
    ensure!(active == groups, "{active} of {groups} groups are active");
    Ok(())
}

/// Waits until no node has a write to forward or publish, in two polls in a row: a write that
/// leaves one node's outbox enters another's publication queue. Returns the bytes of the polls.
pub async fn wait_until_drained(network: &Nodes) -> Result<u64> {
    let (begin, mut bytes, mut was_drained) = (now(), 0, false);
    while begin.elapsed() < DRAIN_TIMEOUT {
        let mut is_drained = true;
        for node in &network.nodes {
            let text = counters::get(&node.rest, "/metrics").await?;
            bytes += text.len() as u64;
            for name in ["nomad_outbox_entries", "nomad_overlay_waiting_objects"] {
                let count = counters::sample(&text, name);
                is_drained &= count.with_context(|| format!("{} has no {name}", node.rest))? == 0;
            }
            if !is_drained {
                break;
            }
        }
        if is_drained && was_drained {
            return Ok(bytes);
        }
        was_drained = is_drained;
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
    bail!("writes still await replication or publication after {DRAIN_TIMEOUT:?}")
}
