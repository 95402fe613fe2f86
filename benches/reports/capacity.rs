//! The row `capacity`: the highest rate of an open load that three nodes serve within the bound on the p99.

use std::time::Duration;

use anyhow::Result;
use serde::Serialize;

use super::{
    fleet::REPORT_INTERVAL,
    load::{LATENCY_MAX, Plan},
    nomad::{Routing, Setup},
    results::Results,
    system::System,
};
use crate::{
    Flags,
    support::stats::{pass_label, short, table},
};

const NAME: &str = "capacity";
/// The most reports in flight. Further ones wait, and that time counts.
const CLIENTS: usize = 512;
/// The search is between 0 and this multiple of the rate of a closed load.
const HEADROOM: f64 = 1.25;
/// If the events take longer than this after the last report, the nodes have not kept up.
const EVENT_LAG_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Trial {
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    event_lag_ms: u128,
    errors: Option<String>,
    pass: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Capacity {
    /// The highest rate that has passed; 0 if none has.
    per_second: f64,
    /// So many vehicles send that rate, each with one report in ten seconds.
    vehicles: f64,
    /// The vehicles that have sent the load.
    fleet: u32,
    duration_ms: u128,
    trials: Vec<Trial>,
}

pub async fn measure(flags: &Flags, results: &mut Results) -> Result<()> {
    let args = &flags.common;
    if !args.only.matches(NAME) {
        return Ok(());
    }
    let dir = args.make_dir()?;
    let fleet = flags.large_fleet();
    let mut system = System::nomad("nomad", Setup::one_group(fleet), dir.path()).await?;
    let duration = args.duration(Duration::from_secs(20));
    let saturated = system.round(Plan::closed(CLIENTS, Routing::OwnNode, duration / 4)).await?;
    results.add_costs(format!("{NAME} closed"), std::slice::from_ref(&saturated));
    // The refusals of an overload are no failure of the row.
    system.errors.take();

    let mut passed = 0.0;
    let mut failed = HEADROOM * saturated.per_second;
    let mut trials = Vec::new();
    for _ in 0..args.rounds(6) {
        let rate = f64::midpoint(passed, failed);
        eprintln!("measuring {NAME} at {rate:.0}/s ...");
        let plan = Plan { clients: CLIENTS, routing: Routing::OwnNode, duration, rate: Some(rate) };
        let round = system.round(plan).await?;
        let errors = system.errors.take();
        let pass = round.p99_us <= LATENCY_MAX.as_micros() as f64
            && system.event_lag <= EVENT_LAG_MAX
            && errors.is_none();
        *(if pass { &mut passed } else { &mut failed }) = rate;
        trials.push(Trial {
            per_second: rate,
            p50_ms: round.p50_us / 1e3,
            p99_ms: round.p99_us / 1e3,
            event_lag_ms: system.event_lag.as_millis(),
            errors,
            pass,
        });
        results.add_costs(format!("{NAME} {rate:.0}/s"), &[round]);
    }
    system.verify().await?;
    results.capacity = Some(Capacity {
        per_second: passed,
        vehicles: passed * REPORT_INTERVAL.as_secs_f64(),
        fleet,
        duration_ms: duration.as_millis(),
        trials,
    });
    Ok(())
}

impl Capacity {
    pub fn text(&self) -> String {
        let head = ["offered/s", "p50 ms", "p99 ms", "event lag ms", "", ""];
        let mut cells = vec![head.map(str::to_owned).to_vec()];
        cells.extend(self.trials.iter().map(|trial| {
            vec![
                short(trial.per_second),
                format!("{:.1}", trial.p50_ms),
                format!("{:.1}", trial.p99_ms),
                trial.event_lag_ms.to_string(),
                pass_label(trial.pass).to_owned(),
                trial.errors.clone().unwrap_or_default(),
            ]
        }));
        format!(
            "\nAn open load of {} vehicles, for {} ms at each rate\n\n{}\n\
             At a p99 of {LATENCY_MAX:?}: {:.0} reports a second, or {:.0} vehicles with a report every {REPORT_INTERVAL:?}\n",
            self.fleet,
            self.duration_ms,
            table(&cells),
            self.per_second,
            self.vehicles,
        )
    }
}
