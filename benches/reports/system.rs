//! A system with its fleet. A round sends reports while a consumer takes the events, and ends when all work is done.

use std::{
    cell::Cell,
    collections::{BTreeMap, HashSet},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;

use super::{
    counts::{FLUSHES_METRIC, Round, Snapshot, wait_until_quiet},
    fleet::Fleet,
    http1::HttpClient,
    in_turn,
    load::{Errors, Load, Plan, Reporter},
    nomad::{self, Nomad, NomadReporter, Routing, Setup},
    postgis::{self, Cluster},
    results::Results,
};
use crate::{
    peers::{Programs, START_TIMEOUT, now, subdir},
    positions::postgis::PostgresClient,
};

/// The consumer's pause between two pages.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const WARM_UP: Duration = Duration::from_millis(300);

enum Servers {
    Nomad(Box<Nomad>),
    Postgis(Cluster),
}

enum Consumer {
    Nomad(HttpClient),
    Postgis(PostgresClient),
}

/// The events that were acknowledged.
#[derive(Default)]
struct Received {
    count: u64,
    ids: HashSet<String>,
}

pub struct System {
    pub label: &'static str,
    pub errors: Errors,
    /// How long after the last round's reports its last event was acknowledged.
    pub event_lag: Duration,
    fleet: Fleet,
    received: Received,
    /// The flushes that earlier rounds have counted. A round also counts those that the last one has missed.
    flushes: Option<f64>,
    reporters: Vec<Reporter>,
    consumer: Option<Consumer>,
    servers: Servers,
}

impl System {
    pub async fn nomad(label: &'static str, setup: Setup<'_>, parent: &Path) -> Result<Self> {
        let (nomad, fleet) = Nomad::start(setup, &subdir(parent, label)?).await.context(label)?;
        Self::warmed_up(label, Servers::Nomad(Box::new(nomad)), fleet).await
    }

    pub async fn postgis(programs: &Programs, vehicles: u32, parent: &Path) -> Result<Self> {
        let (cluster, fleet) = Cluster::start(programs, vehicles, parent).await?;
        Self::warmed_up("PostGIS", Servers::Postgis(cluster), fleet).await
    }

    async fn warmed_up(label: &'static str, servers: Servers, fleet: Fleet) -> Result<Self> {
        let mut this = Self {
            label,
            errors: Errors::default(),
            event_lag: Duration::ZERO,
            fleet,
            received: Received::default(),
            flushes: None,
            reporters: Vec::new(),
            consumer: None,
            servers,
        };
        // The trigger must see the vehicles that are inside a fence before those move on.
        this.connect(0).await?;
        let consumer = this.consumer.as_mut().context("no consumer")?;
        let ended = Cell::new(Some(now()));
        consumer.run(&this.fleet, &mut this.received, &this.errors, &ended).await.context(label)?;
        this.warm_up(1).await?;
        Ok(this)
    }

    /// Runs a round that does not count, in which PostGIS plans the statements of new clients.
    pub async fn warm_up(&mut self, clients: usize) -> Result<()> {
        self.round(Plan::closed(clients, Routing::OwnNode, WARM_UP)).await.map(drop)
    }

    async fn connect(&mut self, clients: usize) -> Result<()> {
        match &self.servers {
            // A node closes idle connections.
            Servers::Nomad(nomad) => {
                let client = HttpClient::connect(nomad.nodes.first_rest()?).await?;
                self.consumer = Some(Consumer::Nomad(client));
                self.reporters.clear();
                for _ in 0..clients {
                    self.reporters
                        .push(Reporter::Nomad(NomadReporter::connect(&nomad.nodes).await?));
                }
            }
            // A connection retains its plans.
            Servers::Postgis(cluster) => {
                if self.consumer.is_none() {
                    self.consumer = Some(Consumer::Postgis(cluster.connect().await?));
                }
                while self.reporters.len() < clients {
                    self.reporters.push(Reporter::Postgis(cluster.connect().await?));
                }
            }
        }
        Ok(())
    }

    /// Runs one round. Its counts include the events, flushes and publication that follow the reports.
    pub async fn round(&mut self, plan: Plan) -> Result<Round> {
        self.connect(plan.clients).await?;
        let mut metrics = self.servers.metrics().await?;
        metrics.extend(self.flushes.map(|count| (FLUSHES_METRIC.to_owned(), count)));
        let before = Snapshot::take(&self.servers.pids()?)?.with_metrics(&metrics);
        let events_before = self.received.count;

        let ended = Cell::new(None);
        let load = async {
            let outcome =
                Load::new(&self.fleet, &self.errors, plan)?.run(&mut self.reporters).await;
            ended.set(Some(now()));
            outcome
        };
        let consumer = self.consumer.as_mut().context("no consumer")?;
        let consumed = consumer.run(&self.fleet, &mut self.received, &self.errors, &ended);
        let (outcome, event_lag) = tokio::try_join!(load, consumed).context(self.label)?;
        self.event_lag = event_lag;
        if let Servers::Nomad(nomad) = &self.servers {
            nomad.wait_until_published().await?;
        }
        let pids = self.servers.pids()?;
        wait_until_quiet(&pids).await?;

        let after = Snapshot::take(&pids)?;
        let metrics = self.servers.metrics().await?;
        self.flushes = metrics.get(FLUSHES_METRIC).copied();
        let after = after.with_metrics(&metrics);
        let reports = outcome.latencies_us.len();
        let mut counts = after.per_operation(&before, reports);
        counts.insert("events", (self.received.count - events_before) as f64 / reports as f64);
        Ok(Round {
            per_second: reports as f64 / outcome.took.as_secs_f64(),
            p50_us: outcome.latencies_us.value_at_quantile(0.5) as f64,
            p99_us: outcome.latencies_us.value_at_quantile(0.99) as f64,
            counts,
        })
    }

    /// Fails unless the reports are stored. Each round has checked its events.
    pub async fn verify(&self) -> Result<()> {
        let verified = match &self.servers {
            Servers::Nomad(nomad) => nomad.verify(&self.fleet).await,
            Servers::Postgis(cluster) => cluster.verify(&self.fleet).await,
        };
        verified.context(self.label)
    }
}

impl Servers {
    fn pids(&self) -> Result<Vec<u32>> {
        match self {
            Self::Nomad(nomad) => Ok(nomad.nodes.pids()),
            Self::Postgis(cluster) => cluster.pids(),
        }
    }

    async fn metrics(&self) -> Result<BTreeMap<String, f64>> {
        match self {
            Self::Nomad(nomad) => nomad.nodes.metrics().await,
            Self::Postgis(_) => Ok(BTreeMap::new()),
        }
    }
}

impl Consumer {
    /// Takes events until the load has ended and exactly its events have come. Returns the time since that end.
    async fn run(
        &mut self,
        fleet: &Fleet,
        received: &mut Received,
        errors: &Errors,
        ended: &Cell<Option<Instant>>,
    ) -> Result<Duration> {
        loop {
            let page = match self {
                Self::Nomad(client) => nomad::consume(client, &mut received.ids).await,
                Self::Postgis(client) => postgis::consume(client).await,
            };
            match page {
                Ok(count) => received.count += count as u64,
                Err(error) => errors.add(&error),
            }
            if let Some(lag) = ended.get().map(|it| it.elapsed()) {
                if received.count == fleet.events() {
                    return Ok(lag);
                }
                ensure!(
                    received.count < fleet.events() && lag < START_TIMEOUT,
                    "{} events have come instead of {}; {}",
                    received.count,
                    fleet.events(),
                    errors.take().as_deref().unwrap_or("no errors"),
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// One system in a row.
pub struct Side<'a> {
    pub system: &'a mut System,
    pub plan: Plan,
}

/// Measures the sides in alternating rounds, verifies their work, and records their counts. Returns the rounds by label.
pub async fn alternate(
    row: &str,
    mut sides: Vec<Side<'_>>,
    rounds: u32,
    results: &mut Results,
) -> Result<BTreeMap<&'static str, Vec<Round>>> {
    eprintln!("measuring {row} ...");
    let mut measured = BTreeMap::<_, Vec<_>>::new();
    for round in 0..rounds {
        for Side { system, plan } in in_turn(round, &mut sides) {
            measured.entry(system.label).or_default().push(system.round(*plan).await?);
        }
    }
    for Side { system, .. } in sides {
        system.verify().await?;
        let name = format!("{row} {}", system.label);
        results.failures.extend(system.errors.take().map(|errors| format!("{name}: {errors}")));
        results.add_costs(name, measured.get(system.label).map_or(&[], Vec::as_slice));
    }
    Ok(measured)
}
