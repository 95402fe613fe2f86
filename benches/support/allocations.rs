//! Counts a server's allocations per request, from the statistics that jemalloc prints at exit.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Deserializer, Value};

use super::server::{Kind, Server};

/// A short and a long run. Their difference excludes the cost of startup.
const LOAD_DURATIONS: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(800)];
/// The file in a server's directory that receives the allocator statistics.
const STATS_FILE: &str = "allocations.json";

/// Returns a server's allocations per request. `load` loads it for a duration and returns the
/// request count.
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

/// Like [`per_request`], for any set of servers. `lifecycle` starts them, loads them for a
/// duration, stops them, and returns the counts of requests and allocations.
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
    ensure!(many > few && most > least, "{name} did no more work in the longer run");
    Ok((most - least) / (many - few))
}

/// Makes a server print its allocator statistics at exit, as JSON merged over all arenas.
pub fn count(command: &mut Command, dir: &Path) -> Result<()> {
    command.env("_RJEM_MALLOC_CONF", "stats_print:true,stats_print_opts:Jdablxehgc");
    command.stderr(File::create(dir.join(STATS_FILE))?);
    Ok(())
}

/// Reads the allocation count of a server that has exited.
pub fn read(dir: &Path) -> Result<u64> {
    let mut printed = fs::read_to_string(dir.join(STATS_FILE))?;
    let begin = printed.find("{\"jemalloc\"").context("the allocator printed no statistics")?;
    let stats = printed.split_off(begin);
    let stats = Deserializer::from_str(&stats).into_iter::<Value>().next();
    let stats = stats.context("the allocator's statistics are empty")??;
    let of = |size: &str| {
        let path = format!("/jemalloc/stats.arenas/merged/{size}/nrequests");
        stats.pointer(&path).and_then(Value::as_u64).with_context(|| format!("no {path}"))
    };
    Ok(of("small")? + of("large")?)
}
