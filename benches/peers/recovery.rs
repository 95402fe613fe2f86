//! Measures how long a group takes to restore full replication after a member is replaced, and the
//! impact on client throughput.

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde::Serialize;
use serde_json::Value;

use super::{
    load::{Kind, Plan, drive, fill, key},
    nodes::{Mode, NodeClient, Nodes, REMOVE_AFTER},
    now,
};
use crate::support::{counters, stats::Spread};

const SIZE_BYTES: usize = 1024;
const REPLICAS: usize = 3;
/// Number of readers, and of writers.
const WORKERS: usize = 8;
/// Throughput samples taken before the failure, and after the recovery.
const SAMPLES: usize = 16;
const SAMPLE: Duration = Duration::from_millis(250);
/// Ledger entries checked after each sample.
const LEDGER_SAMPLE_SIZE: usize = 500;
/// Deadline for the recovery.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The fraction of their throughput that clients must retain.
const SHARE_MIN: f64 = 0.5;
const JOIN_SHARE_MIN: f64 = 0.7;

/// A replacement scenario and its target.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Replacement {
    /// Objects in the group.
    pub objects: u64,
    /// Whether the old member is removed explicitly. Otherwise the group waits for `REMOVE_AFTER`.
    #[serde(rename = "isTold")]
    pub is_notified: bool,
    /// Whether no member is lost: a third one joins a group of two.
    pub is_join: bool,
    /// Target time from the failure to full replication.
    pub seconds_max: f64,
}

impl Replacement {
    /// The row name.
    pub fn name(self) -> String {
        if self.is_join {
            return format!("join-{}", self.objects);
        }
        format!(
            "recovery-{}-{}",
            self.objects,
            if self.is_notified { "removed" } else { "timeout" }
        )
    }

    pub fn share_min(self) -> f64 {
        if self.is_join { JOIN_SHARE_MIN } else { SHARE_MIN }
    }

    /// How long the group waits for the old member.
    pub fn wait_seconds(self) -> f64 {
        if self.is_notified || self.is_join { 0.0 } else { REMOVE_AFTER.as_secs_f64() }
    }
}

/// The result of one replacement.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Recovery {
    pub replacement: Replacement,
    /// Time from the failure to full replication.
    pub seconds: f64,
    /// Requests per second before the failure.
    pub before: Spread,
    /// Requests per second during the recovery.
    pub during: Spread,
    /// Requests per second afterwards.
    pub after: Spread,
    /// Ratio of the medians of `during` and `before`; for a join, which adds a replica, of `during` and `after`.
    pub share: f64,
    /// Requests that failed during the recovery.
    pub errors: u64,
    pub first_error: Option<String>,
    /// Whether both targets were met.
    pub pass: bool,
}

struct Load {
    readers: Vec<NodeClient>,
    writers: Vec<NodeClient>,
    keys: u64,
    errors: u64,
    first_error: Option<String>,
}

impl Load {
    async fn samples(&mut self) -> Result<Spread> {
        let mut rates = Vec::new();
        for _ in 0..SAMPLES {
            rates.push(self.sample().await?);
        }
        Ok(Spread::of(rates))
    }

    /// Takes one sample: reads plus updates per second.
    async fn sample(&mut self) -> Result<f64> {
        let plan = |kind| Plan {
            kind,
            size_bytes: SIZE_BYTES,
            keys: self.keys,
            duration: SAMPLE,
            warmup: Duration::ZERO,
            run: 0,
        };
        let (reads, writes) = (plan(Kind::Get), plan(Kind::Update));
        let readers = drive(std::mem::take(&mut self.readers), &reads);
        let writers = drive(std::mem::take(&mut self.writers), &writes);
        let (readers, writers) = tokio::try_join!(readers, writers)?;
        let (read, written);
        ((read, self.readers), (written, self.writers)) = (readers, writers);
        self.errors += read.errors + written.errors;
        let first = read.first_error.or(written.first_error);
        self.first_error = self.first_error.take().or(first);
        Ok(read.per_second + written.per_second)
    }
}

/// Fills a group, kills one member unless the row is a join, adds a new one, and waits for full
/// replication.
pub async fn recover(dir: &Path, replacement: Replacement) -> Result<Recovery> {
    let objects = replacement.objects;
    let mut group = Nodes::start(REPLICAS - usize::from(replacement.is_join), dir).await?;
    let fillers = group.clients(64, Mode::Safe, true).await?;
    fill(fillers, SIZE_BYTES, objects).await.context("filling the group")?;
    let clients = |count| group.clients(count, Mode::Safe, false);
    let (readers, writers) = (clients(WORKERS).await?, clients(WORKERS).await?);
    let mut load = Load { readers, writers, keys: objects, errors: 0, first_error: None };
    let before = load.samples().await?;
    load.errors = 0;
    let lost = now();
    if !replacement.is_join {
        let old = group.kill_permanently(2)?;
        if replacement.is_notified {
            group.remove(old).await?;
        }
    }
    let mut group = tokio::task::spawn_blocking(move || group.add().map(|()| group)).await??;
    let new = group.nodes.pop().context("no new node")?;
    let rest = group.nodes.first().context("no node")?.rest.clone();
    let (mut during, mut rng) = (Vec::new(), SmallRng::seed_from_u64(objects));
    loop {
        during.push(load.sample().await?);
        let from = rng.random_range(0..objects);
        // Reading the ledger pauses the load, so it waits until the group has finished its change.
        let status: Value = serde_json::from_str(&counters::get(&rest, "/nomad/v1/status").await?)?;
        if status.get("change").is_none_or(Value::is_null)
            && ledger_is_complete(&rest, from, &new.id).await?
            && whole_ledger_is_complete(&rest, objects, &new.id).await?
        {
            break;
        }
        if lost.elapsed() > TIMEOUT {
            bail!("not every object has {REPLICAS} replicas after {TIMEOUT:?}");
        }
    }
    let seconds = lost.elapsed().as_secs_f64();
    let during = Spread::of(during);
    let after = load.samples().await?;
    let baseline = if replacement.is_join { after.median } else { before.median };
    let share = if baseline > 0.0 { during.median / baseline } else { 0.0 };
    Ok(Recovery {
        replacement,
        seconds,
        before,
        during,
        after,
        share,
        errors: load.errors,
        first_error: load.first_error,
        pass: seconds <= replacement.seconds_max && share >= replacement.share_min(),
    })
}

/// Whether one ledger page, starting after object `from`, shows full replication that includes the
/// new member.
async fn ledger_is_complete(rest: &str, from: u64, new: &str) -> Result<bool> {
    let after = URL_SAFE_NO_PAD.encode(key(SIZE_BYTES, from));
    let path =
        format!("/nomad/storage/get/object-ledger?limit={LEDGER_SAMPLE_SIZE}&cursor={after}");
    let page: BTreeMap<String, Vec<Value>> =
        serde_json::from_str(&counters::get(rest, &path).await?)?;
    Ok(page.values().all(|replicas| is_fully_replicated(replicas, new)))
}

fn is_fully_replicated(replicas: &[Value], new: &str) -> bool {
    let has_new =
        replicas.iter().any(|replica| replica.get("id").and_then(Value::as_str) == Some(new));
    replicas.len() == REPLICAS && has_new
}

/// Like [`ledger_is_complete`], for the whole ledger.
async fn whole_ledger_is_complete(rest: &str, objects: u64, new: &str) -> Result<bool> {
    let (mut after, mut seen) = (String::new(), 0);
    loop {
        let path = format!("/nomad/storage/get/object-ledger?limit=5000&cursor={after}");
        let page: BTreeMap<String, Vec<Value>> =
            serde_json::from_str(&counters::get(rest, &path).await?)?;
        let Some((last, _)) = page.last_key_value() else { return Ok(seen >= objects) };
        if !page.values().all(|replicas| is_fully_replicated(replicas, new)) {
            return Ok(false);
        }
        seen += page.len() as u64;
        after = URL_SAFE_NO_PAD.encode(last);
    }
}
