//! A PostGIS primary with two standbys, of which one confirms each commit. `schema.sql` has what a report does.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};

use super::{
    city::{self, FENCES, Point},
    counts::with_children,
    fleet::{Fleet, Report},
};
use crate::{
    peers::{Programs, retry_until_ok},
    positions::postgis::{Postgis, PostgresClient},
};

/// All data stays in memory, no statement is planned twice, and no checkpoint falls into a run.
const SETTINGS: [&str; 15] = [
    "fsync=on",
    "synchronous_commit=on",
    "synchronous_standby_names=ANY 1 (*)",
    "shared_buffers=1GB",
    "wal_buffers=64MB",
    "wal_keep_size=1GB",
    "max_wal_size=16GB",
    "checkpoint_timeout=1h",
    "jit=off",
    "plan_cache_mode=force_generic_plan",
    // The plans are made while the tables are small.
    "enable_seqscan=off",
    "enable_bitmapscan=off",
    "max_parallel_workers_per_gather=0",
    "shared_preload_libraries=postgis-3",
    "unix_socket_directories=",
];
const STANDBYS: [&str; 2] = ["standby-1", "standby-2"];
const STATEMENTS: [(&str, &str); 2] = [
    ("report", "SELECT report($1, $2, $3, $4, $5)"),
    (
        "consume",
        "DELETE FROM events WHERE id = ANY (ARRAY(SELECT id FROM events ORDER BY id LIMIT 1000 FOR UPDATE SKIP LOCKED)) RETURNING *",
    ),
];

pub struct Cluster {
    primary: Postgis,
    standbys: Vec<Postgis>,
}

impl Cluster {
    /// Starts the servers, and stores the fences and each vehicle's first report.
    pub async fn start(programs: &Programs, vehicles: u32, parent: &Path) -> Result<(Self, Fleet)> {
        eprintln!("starting PostGIS ...");
        let dir = Postgis::create(programs, parent, "primary")?;
        for name in STANDBYS {
            let copied = Command::new("cp").arg("-a").arg(&dir).arg(parent.join(name)).status()?;
            ensure!(copied.success(), "cannot copy {}: {copied}", dir.display());
            fs::write(parent.join(name).join("data/standby.signal"), "")?;
        }
        let primary = Postgis::run(programs, &dir, &SETTINGS)?;
        let log = || fs::read_to_string(dir.join("postgres.log")).unwrap_or_default();
        let mut admin = primary.first_client().await.with_context(log)?;
        let source = format!("primary_conninfo=postgresql://postgres@{}", primary.address);
        let settings = [&SETTINGS[..], &[source.as_str()]].concat();
        let standbys =
            STANDBYS.iter().map(|it| Postgis::run(programs, &parent.join(it), &settings));
        let this = Self { primary, standbys: standbys.collect::<Result<_>>()? };
        retry_until_ok("the standbys", async || this.ensure_replicated().await).await?;

        admin.execute(include_str!("schema.sql")).await?;
        let fences = (0..FENCES).map(|number| {
            let shape = city::fence(number).geojson();
            format!("('fence:{number}', ST_SetSRID(ST_GeomFromGeoJSON('{shape}'), 0))")
        });
        let fences = Vec::from_iter(fences).join(",");
        admin.execute(&format!("INSERT INTO fences VALUES {fences}")).await?;
        let fleet = Fleet::new(vehicles, |_| 0)?;
        let mut client = this.connect().await?;
        for report in fleet.last_reports() {
            send(&mut client, report).await?;
        }
        admin.execute("VACUUM (FREEZE, ANALYZE) fences, vehicles, history").await?;
        Ok((this, fleet))
    }

    pub async fn connect(&self) -> Result<PostgresClient> {
        PostgresClient::prepared(&self.primary.address, &STATEMENTS).await
    }

    pub fn pids(&self) -> Result<Vec<u32>> {
        with_children(
            self.standbys.iter().chain([&self.primary]).filter_map(Postgis::pid).collect(),
        )
    }

    async fn ensure_replicated(&self) -> Result<()> {
        let query =
            "SELECT FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'";
        let count = self.primary.first_client().await?.count_rows(query).await?;
        ensure!(count == STANDBYS.len(), "{count} standbys confirm the commits");
        Ok(())
    }

    /// Fails unless the history has every report, and some vehicles have their last one.
    pub async fn verify(&self, fleet: &Fleet) -> Result<()> {
        self.ensure_replicated().await?;
        let mut client = self.connect().await?;
        let sent: u32 = fleet.last_reports().iter().map(|last| last.step + 1).sum();
        let query = format!("SELECT FROM history HAVING count(speed) = {sent}");
        ensure!(client.count_rows(&query).await? == 1, "the history lacks some of {sent} reports");
        for last in fleet.sample() {
            let query = format!(
                "SELECT FROM vehicles WHERE id = '{}' AND recorded_at = to_timestamp({}) AND value = '{}'",
                last.vehicle.id(),
                last.time_s(),
                last.patch(),
            );
            ensure!(client.count_rows(&query).await? == 1, "PostGIS lacks the report {last:?}");
        }
        Ok(())
    }
}

pub async fn send(client: &mut PostgresClient, report: Report) -> Result<()> {
    let Point { x, y } = report.position();
    let time = report.time_s().to_string();
    let parameters = [report.vehicle.id(), x.to_string(), y.to_string(), time, report.patch()];
    client.call("report", &parameters).await.map(drop)
}

/// Takes and removes a page of events in one statement, and returns their number.
pub async fn consume(client: &mut PostgresClient) -> Result<usize> {
    client.call("consume", &[""; 0]).await
}
