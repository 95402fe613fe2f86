//! Sends a fleet's reports under a closed or an open load, the same for every system.

use std::{
    cell::{Cell, RefCell},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use futures::{TryStreamExt as _, stream::FuturesUnordered};
use hdrhistogram::Histogram;
use tokio::time::{sleep, sleep_until, timeout};

use super::{
    fleet::{Fleet, Report},
    nomad::{NomadReporter, Routing},
    postgis,
};
use crate::{peers::now, positions::postgis::PostgresClient};

/// The bound on the p99 of an open load.
pub const LATENCY_MAX: Duration = Duration::from_millis(100);
/// Like a device, a client repeats a refused report.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long after the end of a load its last report may take.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub clients: usize,
    pub routing: Routing,
    pub duration: Duration,
    /// The reports a second of an open load. Without it, a client sends a report when its last has ended.
    pub rate: Option<f64>,
}

impl Plan {
    pub fn closed(clients: usize, routing: Routing, duration: Duration) -> Self {
        Self { clients, routing, duration, rate: None }
    }
}

pub enum Reporter {
    Nomad(NomadReporter),
    Postgis(PostgresClient),
}

/// The requests that a system has refused.
#[derive(Debug, Default)]
pub struct Errors {
    count: Cell<u64>,
    first: RefCell<Option<String>>,
}

impl Errors {
    pub fn add(&self, error: &anyhow::Error) {
        self.count.update(|count| count + 1);
        self.first.borrow_mut().get_or_insert_with(|| format!("{error:#}"));
    }

    /// Describes and forgets the errors so far.
    pub fn take(&self) -> Option<String> {
        self.first.take().map(|first| format!("{} errors, the first: {first}", self.count.take()))
    }
}

/// A load in progress.
pub struct Load<'a> {
    fleet: &'a Fleet,
    errors: &'a Errors,
    plan: Plan,
    begun: Instant,
    scheduled: Cell<u32>,
    /// The reports that have taken longer than [`LATENCY_MAX`].
    slow: Cell<u32>,
    latencies_us: RefCell<Histogram<u64>>,
}

/// What a load has achieved.
pub struct Outcome {
    pub latencies_us: Histogram<u64>,
    pub took: Duration,
}

impl<'a> Load<'a> {
    pub fn new(fleet: &'a Fleet, errors: &'a Errors, plan: Plan) -> Result<Self> {
        Ok(Self {
            fleet,
            errors,
            plan,
            latencies_us: RefCell::new(Histogram::new_with_bounds(1, 600_000_000, 3)?),
            scheduled: Cell::new(0),
            slow: Cell::new(0),
            begun: now(),
        })
    }

    pub async fn run(self, reporters: &mut [Reporter]) -> Result<Outcome> {
        let clients = reporters.iter_mut().take(self.plan.clients).map(|it| self.run_client(it));
        let all = FuturesUnordered::from_iter(clients).try_collect::<()>();
        let ended = timeout(self.plan.duration + TIMEOUT, all).await;
        ended.with_context(|| format!("a report is not stored: {:?}", self.errors.take()))??;
        Ok(Outcome { took: self.begun.elapsed(), latencies_us: self.latencies_us.into_inner() })
    }

    async fn run_client(&self, reporter: &mut Reporter) -> Result<()> {
        while let Some(due) = self.next_arrival() {
            if due > now() {
                sleep_until(due.into()).await;
            }
            let report = self.fleet.take()?;
            self.send(reporter, report).await?;
            // An open load counts the wait for a free client too.
            let latency = due.elapsed();
            self.slow.update(|count| count + u32::from(latency > LATENCY_MAX));
            self.latencies_us.borrow_mut().saturating_record(latency.as_micros() as u64);
            self.fleet.finish(report);
        }
        Ok(())
    }

    /// Returns when the next report is due. An open load ends early once its p99 must exceed the bound.
    fn next_arrival(&self) -> Option<Instant> {
        let Plan { rate, duration, .. } = self.plan;
        let offset = match rate {
            None => self.begun.elapsed(),
            Some(rate) if f64::from(self.slow.get()) > 0.01 * rate * duration.as_secs_f64() => {
                return None;
            }
            Some(rate) => {
                let index = self.scheduled.replace(self.scheduled.get() + 1);
                Duration::from_secs_f64(f64::from(index) / rate)
            }
        };
        (offset < duration).then_some(self.begun + offset)
    }

    async fn send(&self, reporter: &mut Reporter, report: Report) -> Result<()> {
        match reporter {
            Reporter::Postgis(client) => postgis::send(client, report).await,
            Reporter::Nomad(client) => {
                while let Err(refusal) = client.send(report, self.plan.routing).await? {
                    self.errors.add(&refusal);
                    sleep(RETRY_DELAY).await;
                }
                Ok(())
            }
        }
    }
}
