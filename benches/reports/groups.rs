//! The rows `groups` and `groups-tuned`: the CPU time of a report in three groups, against one group.

use std::{path::Path, process::Command, str::FromStr, time::Duration};

use anyhow::{Context as _, Result};

use super::{
    load::Plan,
    nomad::{Routing, Setup},
    results::{CPU, Results, Row, cpu_times},
    system::{Side, System, alternate},
};
use crate::{
    Flags,
    support::{server::node_binary, stats::Target},
};

const DEFAULT_ROW: &str = "groups";
const TUNED_ROW: &str = "groups-tuned";
const BASELINE: &str = "one group";
const GROUPS: usize = 3;
const CLIENTS_PER_GROUP: usize = 32;
const TARGET: Target = Target::AtMost(1.8);
/// The time for which the publication of a move is held back.
const DURATION: Duration = Duration::from_secs(20);

/// A variable of a node's environment.
#[derive(Debug, Clone)]
pub struct Setting {
    key: String,
    value: String,
}

impl FromStr for Setting {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (key, value) = text.split_once('=').context("it needs the form KEY=VALUE")?;
        Ok(Self { key: key.to_owned(), value: value.to_owned() })
    }
}

/// Returns why the binary refuses or ignores a setting, if it does.
fn refusal(settings: &[(&str, &str)], dir: &Path) -> Result<Option<String>> {
    let mut command = Command::new(node_binary());
    command.args(["config", "check"]).current_dir(dir).env_clear().envs(settings.iter().copied());
    let checked = command.output().context("cannot run nomad config check")?;
    let message = String::from_utf8_lossy(&checked.stderr);
    let is_named = settings.iter().any(|(key, _)| message.contains(key));
    Ok((is_named || !checked.status.success()).then(|| message.trim().to_owned()))
}

pub async fn measure(flags: &Flags, results: &mut Results) -> Result<()> {
    let args = &flags.common;
    let dir = args.make_dir()?;
    let settings = Vec::from_iter(flags.node_env.iter().map(|it| (&*it.key, &*it.value)));
    let mut is_tuned = args.only.matches(TUNED_ROW);
    if is_tuned && let Some(reason) = refusal(&settings, dir.path())? {
        results.skipped.push(format!("{TUNED_ROW}: {reason}"));
        is_tuned = false;
    }
    let one = Setup::one_group(flags.large_fleet());
    let three = Setup { groups: GROUPS, ..one };
    let wanted = [
        is_tuned.then_some((TUNED_ROW, Setup { settings: &settings, ..three })),
        args.only.matches(DEFAULT_ROW).then_some((DEFAULT_ROW, three)),
    ];
    if wanted.iter().all(Option::is_none) {
        return Ok(());
    }
    let mut systems = Vec::new();
    let mut plans = Vec::new();
    for (label, setup) in wanted.into_iter().chain([Some((BASELINE, one))]).flatten() {
        systems.push(System::nomad(label, setup, dir.path()).await?);
        let clients = CLIENTS_PER_GROUP * setup.groups;
        plans.push(Plan::closed(clients, Routing::AnyNode, args.duration(DURATION)));
    }
    let sides = systems.iter_mut().zip(plans).map(|(system, plan)| Side { system, plan });
    let measured = alternate("any-node", sides.collect(), args.rounds(2), results).await?;
    let baseline = cpu_times(measured.get(BASELINE).context("no baseline")?);
    for (name, rounds) in measured.iter().filter(|(label, _)| **label != BASELINE) {
        results
            .rows
            .push(Row::new(name, CPU, cpu_times(rounds)).against(BASELINE, &baseline, TARGET));
    }
    Ok(())
}
