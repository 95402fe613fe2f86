//! The rows of the group bench: subjects, measurement order and targets.

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use serde::Serialize;

use super::{
    etcd::{Etcd, EtcdClient},
    load::{Client, Kind, Plan, Request, Run, drive, fill},
    nats::{Nats, NatsClient},
    nodes::{Mode, NodeClient, Nodes},
    pipeline::PipelineClient,
    redis::{Redis, RedisClient},
};
use crate::support::{
    allocations,
    processor::{Meter, Usage},
    server::Server,
    stats::{Comparison, Spread},
};

/// Delay between measurements, to let background work finish.
const COOLDOWN: Duration = Duration::from_millis(200);
/// Number of workers that prefill a system.
const FILLERS: usize = 64;

/// All running systems.
pub struct Systems {
    pub group: Nodes,
    /// A group with TLS and tokens.
    pub secure: Option<Nodes>,
    /// A group of an older binary.
    pub before: Option<Nodes>,
    pub single: Option<Server>,
    pub etcd: Option<Etcd>,
    pub redis: Option<Redis>,
    pub nats: Option<Nats>,
    /// Whether clients use all servers of a system or only one.
    pub spread: bool,
}

/// A system and the mode in which it is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Subject {
    /// Three nomad nodes, safe mode.
    Safe,
    /// Three nomad nodes, fast mode.
    Fast,
    /// Three nomad nodes with TLS and tokens, safe mode.
    SecureSafe,
    /// The same in fast mode.
    SecureFast,
    /// Three nomad nodes through one pipeline, safe mode.
    PipelineSafe,
    /// The same in fast mode.
    PipelineFast,
    /// Three nodes of an older binary, safe mode.
    BeforeSafe,
    /// The same in fast mode.
    BeforeFast,
    /// The same through one pipeline, safe mode.
    BeforePipeline,
    /// A single nomad node.
    Single,
    Etcd,
    Redis,
    Nats,
}

impl Subject {
    /// The name shown in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Safe => "nomad safe",
            Self::Fast => "nomad fast",
            Self::SecureSafe => "secure safe",
            Self::SecureFast => "secure fast",
            Self::PipelineSafe => "pipeline safe",
            Self::PipelineFast => "pipeline fast",
            Self::BeforeSafe => "before safe",
            Self::BeforeFast => "before fast",
            Self::BeforePipeline => "before pipeline",
            Self::Single => "single node",
            Self::Etcd => "etcd",
            Self::Redis => "redis",
            Self::Nats => "nats",
        }
    }
}

/// A client of any system.
pub enum AnyClient {
    Node(NodeClient),
    Pipeline(PipelineClient),
    Etcd(EtcdClient),
    Redis(RedisClient),
    Nats(NatsClient),
}

impl Client for AnyClient {
    async fn call(&mut self, request: Request) -> Result<()> {
        match self {
            Self::Node(client) => client.call(request).await,
            Self::Pipeline(client) => client.call(request).await,
            Self::Etcd(client) => client.call(request).await,
            Self::Redis(client) => client.call(request).await,
            Self::Nats(client) => client.call(request).await,
        }
    }
}

impl Systems {
    /// Whether the subject's system is running.
    pub fn has(&self, subject: Subject) -> bool {
        match subject {
            Subject::Safe | Subject::Fast | Subject::PipelineSafe | Subject::PipelineFast => true,
            Subject::SecureSafe | Subject::SecureFast => self.secure.is_some(),
            Subject::BeforeSafe | Subject::BeforeFast | Subject::BeforePipeline => {
                self.before.is_some()
            }
            Subject::Single => self.single.is_some(),
            Subject::Etcd => self.etcd.is_some(),
            Subject::Redis => self.redis.is_some(),
            Subject::Nats => self.nats.is_some(),
        }
    }

    /// Returns the group and the mode of a subject that is a nomad group.
    fn group_of(&self, subject: Subject) -> Option<(&Nodes, Mode)> {
        match subject {
            Subject::Safe | Subject::PipelineSafe => Some((&self.group, Mode::Safe)),
            Subject::Fast | Subject::PipelineFast => Some((&self.group, Mode::Fast)),
            Subject::SecureSafe => Some((self.secure.as_ref()?, Mode::Safe)),
            Subject::SecureFast => Some((self.secure.as_ref()?, Mode::Fast)),
            Subject::BeforeSafe | Subject::BeforePipeline => {
                Some((self.before.as_ref()?, Mode::Safe))
            }
            Subject::BeforeFast => Some((self.before.as_ref()?, Mode::Fast)),
            Subject::Single | Subject::Etcd | Subject::Redis | Subject::Nats => None,
        }
    }

    /// Returns the process ids of a subject or baseline; `None` for NATS.
    fn pids(&self, subject: Subject) -> Option<Vec<u32>> {
        match subject {
            Subject::Single => self.single.as_ref().map(|single| vec![single.pid()]),
            Subject::Etcd => self.etcd.as_ref().map(Etcd::pids),
            Subject::Redis => self.redis.as_ref().map(Redis::pids),
            _ => self.group_of(subject).map(|(group, _)| group.pids()),
        }
    }

    async fn clients(&self, subject: Subject, count: usize) -> Result<Vec<AnyClient>> {
        let missing = || format!("{} is not running", subject.name());
        let nodes = |clients: Vec<NodeClient>| clients.into_iter().map(AnyClient::Node).collect();
        Ok(match subject {
            Subject::Safe
            | Subject::Fast
            | Subject::SecureSafe
            | Subject::SecureFast
            | Subject::BeforeSafe
            | Subject::BeforeFast => {
                let (group, mode) = self.group_of(subject).with_context(missing)?;
                nodes(group.clients(count, mode, self.spread).await?)
            }
            Subject::PipelineSafe | Subject::PipelineFast | Subject::BeforePipeline => {
                let (group, mode) = self.group_of(subject).with_context(missing)?;
                let node = group.clients(1, mode, false).await?.pop().with_context(missing)?;
                PipelineClient::open(node, count)
                    .await?
                    .into_iter()
                    .map(AnyClient::Pipeline)
                    .collect()
            }
            Subject::Single => {
                let address =
                    std::iter::once(self.single.as_ref().with_context(missing)?.storage()?);
                nodes(NodeClient::connect(address, count, Some(Mode::Fast)).await?)
            }
            Subject::Etcd => {
                let etcd = self.etcd.as_ref().with_context(missing)?;
                let clients = etcd.clients(count, self.spread).await?;
                clients.into_iter().map(AnyClient::Etcd).collect()
            }
            Subject::Redis => {
                let redis = self.redis.as_ref().with_context(missing)?;
                redis.clients(count).await?.into_iter().map(AnyClient::Redis).collect()
            }
            Subject::Nats => {
                let nats = self.nats.as_ref().with_context(missing)?;
                let clients = nats.clients(count, self.spread).await?;
                clients.into_iter().map(AnyClient::Nats).collect()
            }
        })
    }

    /// Prefills every system with the keys that are read and updated.
    pub async fn fill(&self, sizes: &[usize], keys: u64) -> Result<()> {
        use Subject::*;
        let all = [Safe, SecureSafe, BeforeSafe, Single, Etcd, Redis, Nats];
        for subject in all.into_iter().filter(|subject| self.has(*subject)) {
            for size in sizes {
                let clients = self.clients(subject, FILLERS).await?;
                let filled = fill(clients, *size, keys).await;
                filled.with_context(|| format!("filling {}", subject.name()))?;
            }
        }
        Ok(())
    }
}

/// One comparison.
#[derive(Debug, Clone)]
pub struct Row {
    pub name: String,
    /// The system under test.
    pub subject: Subject,
    /// The denominator of the ratio.
    pub baseline: Subject,
    /// Systems measured for reference only.
    pub references: Vec<Subject>,
    /// The minimum ratio to pass; 0 if there is none.
    pub target: f64,
    /// The stretch goal for the ratio.
    pub aim: Option<f64>,
    kind: Kind,
    size_bytes: usize,
    concurrency: usize,
}

impl Row {
    /// Whether the row measures a subject.
    pub fn needs(&self, subject: Subject) -> bool {
        self.subject == subject || self.baseline == subject || self.references.contains(&subject)
    }

    /// Replaces the references with an older binary, if that can run the row.
    pub fn compare_with_before(&mut self) {
        self.references = match (self.subject, self.kind) {
            (_, Kind::Increment | Kind::Transaction) => return,
            (Subject::Safe, _) => vec![Subject::BeforeSafe],
            (Subject::Fast, _) => vec![Subject::BeforeFast],
            (Subject::PipelineSafe, _) => vec![Subject::BeforePipeline],
            _ => return,
        };
    }

    /// Whether the row runs on prefilled systems.
    pub fn needs_keys(&self) -> bool {
        self.kind != Kind::Increment
    }
}

pub fn rows(concurrencies: &[usize]) -> Vec<Row> {
    let mut rows = Vec::new();
    let kinds = [(Kind::Create, "create"), (Kind::Update, "update"), (Kind::Get, "get")];
    for (kind, verb) in kinds {
        for (size, size_bytes) in [("100B", 100), ("1KiB", 1024)] {
            for concurrency in concurrencies.iter().copied() {
                let (target, aim) = match (kind, concurrency) {
                    (Kind::Get, _) => (2.5, 3.0),
                    (_, 1) => (1.2, 2.0),
                    _ => (1.5, 2.0),
                };
                rows.push(Row {
                    name: format!("safe-{verb}-{size}-{concurrency}"),
                    subject: Subject::Safe,
                    baseline: Subject::Etcd,
                    references: vec![Subject::Redis, Subject::Nats],
                    target,
                    aim: Some(aim),
                    kind,
                    size_bytes,
                    concurrency,
                });
            }
        }
    }
    rows.push(Row {
        name: "safe-increment-hot-64".to_owned(),
        subject: Subject::Safe,
        baseline: Subject::Etcd,
        references: Vec::new(),
        target: 3.0,
        aim: None,
        kind: Kind::Increment,
        size_bytes: 0,
        concurrency: 64,
    });
    rows.extend([1, 16].map(|concurrency| Row {
        name: format!("safe-transaction-100B-{concurrency}"),
        subject: Subject::Safe,
        baseline: Subject::Etcd,
        references: Vec::new(),
        target: 0.5,
        aim: None,
        kind: Kind::Transaction,
        size_bytes: 100,
        concurrency,
    }));
    // Three replicas share the cores, so a put has no target.
    for (kind, verb, target) in [(Kind::Create, "put", 0.0), (Kind::Get, "get", 0.8)] {
        for concurrency in concurrencies.iter().copied() {
            rows.push(Row {
                name: format!("fast-{verb}-100B-{concurrency}"),
                subject: Subject::Fast,
                baseline: Subject::Single,
                references: Vec::new(),
                target,
                aim: None,
                kind,
                size_bytes: 100,
                concurrency,
            });
        }
    }
    rows.extend(pipeline_rows());
    rows.extend(secure_rows(concurrencies));
    rows
}

/// One pipeline against as many connections to Redis as it has operations in flight.
fn pipeline_rows() -> [Row; 3] {
    let loads = [
        ("safe-create", Subject::PipelineSafe, Kind::Create),
        ("safe-update", Subject::PipelineSafe, Kind::Update),
        ("fast-get", Subject::PipelineFast, Kind::Get),
    ];
    loads.map(|(load, subject, kind)| Row {
        name: format!("pipeline-{load}-100B-64"),
        subject,
        baseline: Subject::Redis,
        references: Vec::new(),
        target: if kind == Kind::Get { 1.0 } else { 0.9 },
        aim: None,
        kind,
        size_bytes: 100,
        concurrency: 64,
    })
}

/// The cost of security: a group with TLS and tokens against an open one.
fn secure_rows(concurrencies: &[usize]) -> Vec<Row> {
    let (safe, fast) = ((Subject::SecureSafe, Subject::Safe), (Subject::SecureFast, Subject::Fast));
    let loads = [
        ("create-100B", safe, Kind::Create, 100),
        ("update-1KiB", safe, Kind::Update, 1024),
        ("get-1KiB", safe, Kind::Get, 1024),
        ("fast-put-100B", fast, Kind::Create, 100),
        ("fast-get-100B", fast, Kind::Get, 100),
    ];
    let concurrencies = concurrencies.iter().copied().filter(|concurrency| *concurrency <= 64);
    let rows = loads.into_iter().flat_map(|(load, (subject, baseline), kind, size_bytes)| {
        concurrencies.clone().map(move |concurrency| Row {
            name: format!("secure-{load}-{concurrency}"),
            subject,
            baseline,
            references: Vec::new(),
            target: 0.85,
            aim: None,
            kind,
            size_bytes,
            concurrency,
        })
    });
    rows.collect()
}

/// The measurements of one subject.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Stats {
    pub subject: Subject,
    pub per_second: Spread,
    pub p50_us: Spread,
    pub p99_us: Spread,
    /// Failed requests in all rounds.
    pub errors: u64,
    pub first_error: Option<String>,
    /// CPU time; `None` for NATS.
    pub usage: Option<Usage>,
    runs: Vec<f64>,
}

impl Stats {
    fn of(subject: Subject, runs: &[Run], usages: Option<&[Usage]>) -> Self {
        Self {
            subject,
            per_second: Spread::of(runs.iter().map(|run| run.per_second)),
            p50_us: Spread::of(runs.iter().map(|run| run.p50_us)),
            p99_us: Spread::of(runs.iter().map(|run| run.p99_us)),
            errors: runs.iter().map(|run| run.errors).sum(),
            first_error: runs.iter().find_map(|run| run.first_error.clone()),
            usage: usages.map(Usage::median),
            runs: runs.iter().map(|run| run.per_second).collect(),
        }
    }
}

/// The group's mean cost per request over a row.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cost {
    /// Fsyncs per request and node.
    pub fsyncs_per_node: f64,
    /// Fsyncs per store batch.
    pub fsyncs_per_batch: f64,
    /// Inter-node messages per request, summed over the nodes.
    pub messages: f64,
    /// Link frames per request; a frame may batch several messages.
    pub frames: f64,
    /// Allocations per request, summed over the nodes; only for gets and updates.
    pub allocations: Option<f64>,
}

/// The result of a row.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RowResult {
    pub name: String,
    /// Ratio of the medians; `None` if the baseline is not running.
    pub ratio: Option<f64>,
    /// Spread of the per-round ratios.
    pub ratio_spread: Spread,
    /// The throughput relative to the older binary's, round by round.
    pub before_ratio: Option<Comparison>,
    /// The CPU time per request relative to the older binary's.
    pub before_cpu_ratio: Option<f64>,
    /// The minimum ratio to pass; 0 if there is none.
    pub target: f64,
    /// The stretch goal for the ratio.
    pub aim: Option<f64>,
    /// Whether the target was met with no failed request.
    pub pass: Option<bool>,
    /// The subject, the baseline, then the references.
    #[serde(rename = "figures")]
    pub stats: Vec<Stats>,
    pub cost: Cost,
}

/// Measures all subjects of a row in turn, reversing the order each round.
pub async fn measure(
    row: &Row,
    systems: &Systems,
    rounds: u32,
    duration: Duration,
    keys: u64,
    run: &mut u64,
) -> Result<RowResult> {
    let all = [row.subject, row.baseline].into_iter().chain(row.references.iter().copied());
    let subjects: Vec<_> = all.filter(|subject| systems.has(*subject)).collect();
    let (group, _) = systems.group_of(row.subject).context("the subject is not a running group")?;
    let mut clients = BTreeMap::new();
    for subject in &subjects {
        clients.insert(*subject, systems.clients(*subject, row.concurrency).await?);
    }
    let mut runs: BTreeMap<Subject, Vec<Run>> = BTreeMap::new();
    let mut usages: BTreeMap<Subject, Vec<Usage>> = BTreeMap::new();
    let mut cost = CostAccumulator::default();
    for round in 0..rounds {
        let mut turn = subjects.clone();
        if round % 2 == 1 {
            turn.reverse();
        }
        for subject in turn {
            tokio::time::sleep(COOLDOWN).await;
            *run += 1;
            let plan = Plan {
                kind: row.kind,
                size_bytes: row.size_bytes,
                keys,
                duration,
                warmup: duration / 5,
                run: *run,
            };
            let own = subject == row.subject;
            let before = if own { Some(group.metrics().await?) } else { None };
            let workers = clients.remove(&subject).unwrap_or_default();
            let meter = systems.pids(subject).map(Meter::begin).transpose()?;
            let measured = drive(workers, &plan).await;
            let (done, workers) = measured.with_context(|| subject.name())?;
            clients.insert(subject, workers);
            if let Some((loaded, Mode::Fast)) = systems.group_of(subject)
                && row.kind != Kind::Get
            {
                loaded.wait_until_drained().await?;
            }
            if let Some(meter) = meter {
                usages.entry(subject).or_default().push(meter.end(done.done as f64)?);
            }
            if let Some(before) = before {
                cost.add(&before, &group.metrics().await?, done.done);
            }
            runs.entry(subject).or_default().push(done);
        }
    }
    let stats: Vec<_> = subjects
        .iter()
        .map(|subject| {
            let runs = runs.get(subject).map_or(&[][..], Vec::as_slice);
            Stats::of(*subject, runs, usages.get(subject).map(Vec::as_slice))
        })
        .collect();
    let cost = cost.per_request(group.nodes.len())?;
    Ok(row_result(row, stats, cost))
}

/// Counts allocations per request, in a separate group because counting slows the nodes. `None` if the
/// row is not one of plain gets or updates by 16 clients.
pub async fn count_allocations(row: &Row, scratch: &Path) -> Result<Option<f64>> {
    const KEYS: u64 = 1_000;
    if !matches!(row.kind, Kind::Get | Kind::Update)
        || row.concurrency != 16
        || !matches!(row.subject, Subject::Safe | Subject::Fast)
    {
        return Ok(None);
    }
    let mode = if row.subject == Subject::Fast { Mode::Fast } else { Mode::Safe };
    let lifecycle = async |duration| {
        let dir = tempfile::tempdir_in(scratch)?;
        let group = Nodes::start_counted(3, dir.path()).await?;
        fill(group.clients(FILLERS, Mode::Safe, false).await?, row.size_bytes, KEYS).await?;
        let (kind, size_bytes, warmup) = (row.kind, row.size_bytes, Duration::ZERO);
        let plan = Plan { kind, size_bytes, keys: KEYS, duration, warmup, run: 0 };
        let (run, _) = drive(group.clients(row.concurrency, mode, false).await?, &plan).await?;
        Ok((run.done, group.end()?))
    };
    allocations::per_request_over_runs("a group", lifecycle).await.map(Some)
}

fn row_result(row: &Row, stats: Vec<Stats>, cost: Cost) -> RowResult {
    let of = |subject| stats.iter().find(|it| it.subject == subject);
    let pair = of(row.subject).zip(of(row.baseline));
    let ratio_of = |a: f64, b: f64| if b > 0.0 { a / b } else { 0.0 };
    let ratio = pair.map(|(a, b)| ratio_of(a.per_second.median, b.per_second.median));
    let rounds = pair.map(|(a, b)| a.runs.iter().zip(&b.runs).map(|(a, b)| ratio_of(*a, *b)));
    let ratio_spread = Spread::of(rounds.into_iter().flatten());
    let clean = pair.is_some_and(|(a, b)| a.errors + b.errors == 0);
    let pass = ratio.filter(|_| row.target > 0.0).map(|ratio| clean && ratio >= row.target);
    let (name, target, aim) = (row.name.clone(), row.target, row.aim);
    let older = [Subject::BeforeSafe, Subject::BeforeFast, Subject::BeforePipeline];
    let before = of(row.subject).zip(older.into_iter().find_map(of));
    let before_cpu_ratio =
        before.and_then(|(own, before)| Some(own.usage?.server_us / before.usage?.server_us));
    let before_ratio = before.map(|(own, before)| Comparison::of(&own.runs, &before.runs));
    RowResult {
        name,
        ratio,
        ratio_spread,
        before_ratio,
        before_cpu_ratio,
        target,
        aim,
        pass,
        cost,
        stats,
    }
}

/// Counter deltas of the nodes while a row's subject was measured.
#[derive(Default)]
struct CostAccumulator {
    added: BTreeMap<String, f64>,
    requests: u64,
}

impl CostAccumulator {
    fn add(
        &mut self,
        before: &BTreeMap<String, f64>,
        after: &BTreeMap<String, f64>,
        requests: u64,
    ) {
        self.requests += requests;
        for (name, value) in after.iter().filter(|(name, _)| name.ends_with("_total")) {
            let before = before.get(name).copied().unwrap_or_default();
            *self.added.entry(name.clone()).or_default() += value - before;
        }
    }

    /// Fails if a metric is missing, since a dash in the table would go unnoticed.
    fn per_request(&self, nodes: usize) -> Result<Cost> {
        let requests = (self.requests as f64).max(1.0);
        let of = |name: &str| {
            self.added.get(name).copied().with_context(|| format!("the nodes have no {name}"))
        };
        let fsyncs = of("nomad_store_fsyncs_total")?;
        Ok(Cost {
            fsyncs_per_node: fsyncs / requests / nodes as f64,
            fsyncs_per_batch: fsyncs / of("nomad_store_batches_total")?.max(1.0),
            messages: of("nomad_link_messages_total")? / requests,
            frames: of("nomad_link_frames_total")? / requests,
            allocations: None,
        })
    }
}
