//! Closed-loop load generator of the spatial bench, with one request in flight per connection. One
//! thread drives all connections, as in `redis-benchmark`, and its CPU use is measured too.

use std::{cell::RefCell, fs, rc::Rc, time::Duration};

use anyhow::{Context as _, Result, bail};
use hdrhistogram::Histogram;
use rand::{SeedableRng as _, rngs::SmallRng};
use tokio::task::LocalSet;

use super::{Kind, Query, grpc::GrpcClient, name, postgis::PostgresClient, redis::RedisClient};
use crate::peers::{
    nodes::{Mode, NodeClient},
    now,
    pipeline::PipelineClient,
};

/// Delay between measurements.
pub const COOLDOWN: Duration = Duration::from_millis(200);
/// Above this fraction of a core, the load generator was the bottleneck.
pub const CLIENT_MAX: f64 = 0.9;

#[derive(Debug, Clone, Copy)]
pub enum Protocol {
    /// `SpatialService`.
    Grpc,
    /// The same, with radii in metres.
    GrpcOnEarth,
    /// Moves on one pipeline, which all clients share.
    Pipeline,
    /// Redis.
    Resp,
    /// PostGIS.
    Postgres,
}

enum AnyClient {
    Grpc(GrpcClient),
    GrpcOnEarth(GrpcClient),
    Pipeline(PipelineClient),
    Redis(RedisClient),
    Postgres(PostgresClient),
}

impl AnyClient {
    async fn connect(protocol: Protocol, address: &str, count: usize) -> Result<Vec<Self>> {
        let mut clients = Vec::new();
        while clients.len() < count {
            match protocol {
                Protocol::Grpc => clients.push(Self::Grpc(GrpcClient::connect(address).await?)),
                Protocol::GrpcOnEarth => {
                    clients.push(Self::GrpcOnEarth(GrpcClient::connect(address).await?));
                }
                Protocol::Resp => clients.push(Self::Redis(RedisClient::connect(address).await?)),
                Protocol::Postgres => {
                    clients.push(Self::Postgres(PostgresClient::connect(address).await?))
                }
                Protocol::Pipeline => {
                    let mut node =
                        NodeClient::connect([address].into_iter(), 1, Some(Mode::Fast)).await?;
                    let shared = PipelineClient::open(node.pop().context("no client")?, count);
                    clients.extend(shared.await?.into_iter().map(Self::Pipeline));
                }
            }
        }
        Ok(clients)
    }

    async fn ask(&mut self, query: Query) -> Result<usize> {
        match self {
            Self::Grpc(client) => client.ask(query).await,
            Self::GrpcOnEarth(client) => client.ask(query.on_earth()).await,
            Self::Pipeline(client) => {
                let Query::Move(number, to) = query else {
                    bail!("no row sends {query:?} on a pipeline")
                };
                client.move_to(name(number), to).await.map(|()| 1)
            }
            Self::Redis(client) => client.ask(query).await,
            Self::Postgres(client) => client.ask(query).await,
        }
    }
}

/// The parameters of one run.
#[derive(Debug, Clone)]
pub struct Load {
    pub kind: Kind,
    pub objects: u64,
    pub connections: u64,
    /// Length of the measured interval. A warm-up of a fifth of it comes first.
    pub duration: Duration,
    /// Seeds the queries, so that they differ between runs.
    pub run: u64,
}

/// The result of one run.
#[derive(Debug, Clone, Copy)]
pub struct RunResult {
    /// Responses per second.
    pub per_second: f64,
    /// Mean number of objects per response.
    pub hits: f64,
    /// Median latency.
    pub p50_us: f64,
    /// 99th percentile latency.
    pub p99_us: f64,
    /// The fraction of a core that the load generator used. Near 1, it was the bottleneck.
    pub client: f64,
    /// Responses, including the warm-up.
    pub done: u64,
}

struct Samples {
    times: Histogram<u64>,
    hits: usize,
    done: u64,
}

/// Runs the load on a dedicated thread. Any failure aborts it.
pub async fn drive(protocol: Protocol, address: String, load: Load) -> Result<RunResult> {
    let driving = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        LocalSet::new().block_on(&runtime, run(protocol, &address, &load))
    });
    driving.await?
}

async fn run(protocol: Protocol, address: &str, load: &Load) -> Result<RunResult> {
    let times = Histogram::new_with_bounds(100, 600_000_000_000, 3)?;
    let tally = Rc::new(RefCell::new(Samples { times, hits: 0, done: 0 }));
    let clients = AnyClient::connect(protocol, address, load.connections as usize).await?;
    let begin = now() + load.duration / 5;
    let end = begin + load.duration;
    let workers: Vec<_> = (0..)
        .zip(clients)
        .map(|(number, mut client)| {
            let (load, tally) = (load.clone(), Rc::clone(&tally));
            let mut rng = SmallRng::seed_from_u64(load.run.rotate_left(32) ^ number);
            tokio::task::spawn_local(async move {
                let mut started = now();
                while started < end {
                    let hits = client.ask(load.kind.query(load.objects, &mut rng)).await?;
                    let back = now();
                    let mut tally = tally.borrow_mut();
                    tally.done += 1;
                    if started >= begin && back < end {
                        tally.times.saturating_record((back - started).as_nanos() as u64);
                        tally.hits += hits;
                    }
                    started = back;
                }
                anyhow::Ok(())
            })
        })
        .collect();
    let before = thread_cpu_time()?;
    for worker in workers {
        worker.await??;
    }
    let took = thread_cpu_time()? - before;
    let tally = tally.borrow();
    let count = tally.times.len() as f64;
    let at = |quantile| tally.times.value_at_quantile(quantile) as f64 / 1_000.0;
    Ok(RunResult {
        per_second: count / load.duration.as_secs_f64(),
        hits: tally.hits as f64 / count.max(1.0),
        done: tally.done,
        p50_us: at(0.5),
        p99_us: at(0.99),
        client: took.as_secs_f64() / (load.duration * 6 / 5).as_secs_f64(),
    })
}

/// Returns the CPU time of the current thread.
fn thread_cpu_time() -> Result<Duration> {
    let path = "/proc/thread-self/schedstat";
    let text = fs::read_to_string(path).with_context(|| format!("{path} cannot be read"))?;
    let nanos = text.split(' ').next().and_then(|nanos| nanos.parse().ok());
    Ok(Duration::from_nanos(nanos.with_context(|| format!("{path} has no time"))?))
}
