//! Counts what a server takes from its allocator for each request: from the figures that jemalloc prints when a process ends.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Deserializer, Value};

use super::server::{Kind, Server};

/// A short load and a longer one. Their difference is what requests cost, without the start.
const LOAD_DURATIONS: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(800)];
/// The file in the directory of a server that its allocator's figures go to.
const STATS_FILE: &str = "allocations.json";

/// Returns the allocations of a server for each request. `load` loads it for a time, and says with how many requests.
pub async fn per_request(
    kind: Kind,
    scratch: &Path,
    load: impl AsyncFn(&Server, Duration) -> Result<u64>,
) -> Result<f64> {
    let lifecycle = async |length| {
        let server = Server::start_counted(kind, scratch)?;
        let requests = load(&server, length).await?;
        Ok((requests, server.end()?))
    };
    per_request_over_runs(kind.name(), lifecycle).await
}

/// The same of any servers. `lifecycle` starts them, loads them for a time and ends them; it says how many requests and allocations there were.
pub async fn per_request_over_runs(
    name: &str,
    lifecycle: impl AsyncFn(Duration) -> Result<(u64, u64)>,
) -> Result<f64> {
    let mut seen = Vec::new();
    for length in LOAD_DURATIONS {
        let (requests, allocations) = lifecycle(length).await?;
        seen.push((requests as f64, allocations as f64));
    }
    let [(few, least), (many, most)] = seen[..] else { unreachable!("there are two loads") };
    ensure!(many > few && most > least, "{name} did not more in a longer time");
    Ok((most - least) / (many - few))
}

/// Has a server print the figures of its allocator when it ends: as JSON, those of all arenas together.
pub fn count(command: &mut Command, dir: &Path) -> Result<()> {
    command.env("_RJEM_MALLOC_CONF", "stats_print:true,stats_print_opts:Jdablxehgc");
    command.stderr(File::create(dir.join(STATS_FILE))?);
    Ok(())
}

/// Reads how many allocations a server has made that has ended.
pub fn read(dir: &Path) -> Result<u64> {
    let mut printed = fs::read_to_string(dir.join(STATS_FILE))?;
    let begin = printed.find("{\"jemalloc\"").context("the allocator has printed no figures")?;
    let stats = printed.split_off(begin);
    let stats = Deserializer::from_str(&stats).into_iter::<Value>().next();
    let stats = stats.context("the allocator's figures are empty")??;
    let of = |size: &str| {
        let path = format!("/jemalloc/stats.arenas/merged/{size}/nrequests");
        stats.pointer(&path).and_then(Value::as_u64).with_context(|| format!("no {path}"))
    };
    Ok(of("small")? + of("large")?)
}
