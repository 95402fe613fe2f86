//! The machines of a run, and what is observed of all of them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;

use crate::{
    Machine, Random,
    machine::START_TIME,
    network::{Conditions, Network},
};
use nomad_config::{Config, PortsConfig};
use nomad_core::{model::time::UnixMs, world::Position};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A handle to a run.
#[derive(Clone)]
pub struct World {
    pub network: Network,
    pub random: Random,
    machines: Arc<Mutex<Vec<Arc<Machine>>>>,
}

/// Returns the default configuration, with fixed ports, without mDNS, and with a short trace.
pub fn base_config() -> Config {
    let mut config = Config::default();
    config.node.ports = PortsConfig { rest: 8080, peer: 5001, storage: 5002, overlay: 4001 };
    (config.bootstrap.mdns, config.trace.records) = (false, 128);
    config
}

/// Polls a check until it passes, or returns its last error.
pub async fn until(
    limit: Duration,
    mut check: impl FnMut() -> Result<(), String>,
) -> Result<(), String> {
    for _ in 0..limit.div_duration_f64(POLL_INTERVAL) as u64 {
        if check().is_ok() {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    check().map_err(|error| format!("after {limit:?}, {error}"))
}

impl World {
    pub(crate) fn new(random: Random, conditions: Conditions) -> Self {
        Self {
            network: Network::start(random.fork(), conditions),
            random,
            machines: Arc::default(),
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.network.started().elapsed()
    }

    pub fn wall(&self) -> UnixMs {
        UnixMs(START_TIME.0 + self.elapsed().as_millis() as u64)
    }

    /// Adds a machine, whose node is not started yet. It bootstraps from `known`.
    pub fn add(
        &self,
        config: &Config,
        position: Position,
        is_permanent: bool,
        known: &[Arc<Machine>],
    ) -> Arc<Machine> {
        let mut config = config.clone();
        let port = config.node.ports.overlay;
        config.bootstrap.peers =
            known.iter().map(|it| format!("{}:{port}", it.host.ip())).collect();
        config.node.position = position;
        self.add_configured(config, is_permanent)
    }

    /// Like [`add`](Self::add), with the position and the bootstrap addresses of `config`.
    pub fn add_configured(&self, config: Config, is_permanent: bool) -> Arc<Machine> {
        let machine =
            Arc::new(Machine::new(self.network.clone(), self.random.fork(), config, is_permanent));
        self.machines.lock().push(Arc::clone(&machine));
        machine
    }

    pub fn machines(&self) -> Vec<Arc<Machine>> {
        self.machines.lock().clone()
    }

    pub fn running(&self) -> Vec<Arc<Machine>> {
        self.machines.lock().iter().filter(|machine| machine.is_running()).cloned().collect()
    }

    /// Returns the running machines by the group that each believes to be in.
    pub fn groups(&self) -> BTreeMap<String, Vec<Arc<Machine>>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for machine in self.running() {
            if let Some(group) = machine.group() {
                groups.entry(group.name.clone()).or_default().push(machine);
            }
        }
        groups
    }

    /// Checks that all running nodes are ready, that the groups consist of exactly those, and that all
    /// have one network table, in which exactly those groups are active.
    pub fn check_settled(&self) -> Result<(), String> {
        let (groups, mut version) = (self.groups(), None);
        for machine in self.running() {
            let host = machine.host;
            let reason =
                machine.read(|node| node.backend().unready_reason().map(|it| it.to_string()));
            if let Some(reason) = reason.flatten() {
                return Err(format!("{host} is not ready: {reason}"));
            }
            let group = machine.group().ok_or_else(|| format!("{host} has no group"))?;
            if group.change_in_progress().is_some()
                || group.count() as usize != groups[&group.name].len()
            {
                return Err(format!(
                    "{host} sees {} with {} members, or changing",
                    group.name,
                    group.count()
                ));
            }
            let Some(table) = machine.network_table() else {
                match groups.len() {
                    1 => continue,
                    _ => return Err(format!("{host} has no network table")),
                }
            };
            if let Some(version) = version {
                match table.version() == version {
                    true => continue,
                    false => {
                        return Err(format!(
                            "{host} has the table {:?}, not {version:?}",
                            table.version()
                        ));
                    }
                }
            }
            version = Some(table.version());
            let is_busy =
                |name: &str| table.incoming(name).next().is_some() || !groups.contains_key(name);
            let mut live = table.live_groups();
            if let Some((name, entry)) =
                live.find(|(name, it)| it.state_name() != "active" || is_busy(name))
            {
                return Err(format!(
                    "{name} is {}, receives slots or has no members",
                    entry.state_name()
                ));
            }
            if let Some(name) = groups.keys().find(|name| !table.is_live(name)) {
                return Err(format!("{name} is not in the table of {host}"));
            }
        }
        Ok(())
    }
}
