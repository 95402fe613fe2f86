//! The rows `report-*` and `history-*`: the rate of three nodes, beside PostGIS, the same without history, or an older binary.

use std::time::Duration;

use anyhow::{Context as _, Result};

use super::{
    load::Plan,
    nomad::{History, Routing, Setup},
    results::{RATE, Results, Row, rates},
    system::{Side, System, alternate},
};
use crate::{Flags, peers::Programs, support::stats::Target};

const VEHICLES: u32 = 1_000;
const HISTORY_TARGET: Target = Target::AtLeast(0.85);

struct Case {
    name: &'static str,
    /// The row that compares the same rounds with those of nodes without a history rule.
    history_name: Option<&'static str>,
    clients: usize,
    routing: Routing,
    /// The target, as a multiple of the rate of PostGIS.
    ratio_min: f64,
}

/// The case with any node is last, because it takes the vehicles from their own nodes.
const CASES: [Case; 4] = [
    Case::own_node("report-1", "history-1", 1, 1.2),
    Case::own_node("report-16", "history-16", 16, 2.0),
    Case::own_node("report-64", "history-64", 64, 3.0),
    Case {
        name: "report-any-16",
        history_name: None,
        clients: 16,
        routing: Routing::AnyNode,
        ratio_min: 1.0,
    },
];

impl Case {
    const fn own_node(name: &'static str, history: &'static str, clients: usize, min: f64) -> Self {
        Self {
            name,
            history_name: Some(history),
            clients,
            routing: Routing::OwnNode,
            ratio_min: min,
        }
    }

    fn wants_rival(&self, flags: &Flags) -> bool {
        flags.common.only.matches(self.name)
    }

    fn wanted_history_row(&self, flags: &Flags) -> Option<&'static str> {
        self.history_name.filter(|name| flags.before.is_none() && flags.common.only.matches(name))
    }
}

pub async fn measure(flags: &Flags, results: &mut Results) -> Result<()> {
    let wants_rival = CASES.iter().any(|case| case.wants_rival(flags));
    let wants_history = CASES.iter().any(|case| case.wanted_history_row(flags).is_some());
    if !wants_rival && !wants_history {
        return Ok(());
    }
    let args = &flags.common;
    let dir = args.make_dir()?;
    let history = if flags.before.is_some() { History::Positions } else { History::WithFields };
    let setup = Setup { history, ..Setup::one_group(VEHICLES) };
    let mut rival = match flags.before.as_deref() {
        _ if !wants_rival => None,
        None => Some(System::postgis(&Programs::in_dir(&args.peers), VEHICLES, dir.path()).await?),
        binary => Some(System::nomad("before", Setup { binary, ..setup }, dir.path()).await?),
    };
    let mut own = System::nomad("nomad", setup, dir.path()).await?;
    let mut unrecorded = None;
    if wants_history {
        let setup = Setup { history: History::Off, ..setup };
        unrecorded = Some(System::nomad("no history", setup, dir.path()).await?);
    }

    let rounds = args.rounds(if flags.before.is_some() { 21 } else { 7 });
    let duration = args.duration(Duration::from_millis(750));
    for case in &CASES {
        let history_row = case.wanted_history_row(flags);
        let rival = rival.as_mut().filter(|_| case.wants_rival(flags));
        let unrecorded = unrecorded.as_mut().filter(|_| history_row.is_some());
        if rival.is_none() && unrecorded.is_none() {
            continue;
        }
        let plan = Plan::closed(case.clients, case.routing, duration);
        let mut sides = Vec::new();
        for system in [rival, Some(&mut own), unrecorded].into_iter().flatten() {
            system.warm_up(case.clients).await?;
            sides.push(Side { system, plan });
        }
        let measured = alternate(case.name, sides, rounds, results).await.context(case.name)?;
        let rates_of = |label: &str| measured.get(label).map(|rounds| rates(rounds));
        let row = |name| Row::new(name, RATE, rates_of("nomad").unwrap_or_default());
        if let Some(postgis) = rates_of("PostGIS") {
            let target = Target::AtLeast(case.ratio_min);
            results.rows.push(row(case.name).against("PostGIS", &postgis, target));
        }
        if let Some(before) = rates_of("before") {
            results.add_against_before(row(case.name), &before);
        }
        if let Some((name, without)) = history_row.zip(rates_of("no history")) {
            results.rows.push(row(name).against("no history", &without, HISTORY_TARGET));
        }
    }
    Ok(())
}
