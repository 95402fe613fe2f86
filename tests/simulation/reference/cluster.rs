//! The nodes of a run, and the settings that hold for all its requests.

use std::{panic, sync::Arc, time::Duration};

use futures::future::join_all;

use super::{
    interfaces::Client,
    model::RESTRICTED,
    request::Id,
    search::{READABLE_FENCE, READABLE_TRACKS},
    speed::SPEED,
    trucks::FEED_GRANT,
};
use crate::{Machine, World, base_config, network::Conditions, until};
use nomad_config::{Config, SecurityMode};
use nomad_core::world::{Geometry, Position};
use nomad_security::{
    NetworkKey,
    token::{self, TokenSpec},
};

/// The site of the first group. Its cell includes all positions with both coordinates up to 5.
const HOME_SITE: Position = Position { x: 2.5, y: 2.5 };
pub const SECOND_SITE: Position = Position { x: 9.5, y: 9.5 };
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);

const ID_BYTES_MAX: usize = 1_024;
const TRIGGER_NAME_BYTES_MAX: usize = 64;
const TOKEN_SUBJECT_BYTES_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topology {
    OneNode,
    /// Three members, each of which stores every object.
    Group,
    /// Groups with these numbers of members. The writer is in the second, and the fences lie in the cell of the first.
    TwoGroups {
        home: usize,
        second: usize,
    },
}

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub topology: Topology,
    /// The least time that a packet takes.
    pub delay_ms: f64,
    /// Whether ids, the trigger's name and the token's subject are at their limits.
    pub has_long_names: bool,
    /// Whether the nodes check tokens. Requests without one may then still do everything.
    pub has_token: bool,
    /// Whether the world is the Earth, and trackers report as vans.
    pub has_trackers: bool,
}

pub struct Cluster {
    pub world: World,
    pub settings: Settings,
    token: Option<String>,
    limited_token: Option<String>,
    config: Config,
    /// The number of the world's first machines that belonged to an earlier network.
    destroyed: usize,
}

impl Settings {
    pub fn of(topology: Topology) -> Self {
        Self {
            topology,
            delay_ms: 1.0,
            has_long_names: false,
            has_token: false,
            has_trackers: false,
        }
    }

    /// A long id has characters that a path must escape.
    pub fn id(&self, name: &str) -> Id {
        if !self.has_long_names {
            return Id(name.to_owned());
        }
        let start = format!("{name} /é?");
        let padding = "x".repeat(ID_BYTES_MAX - start.len());
        Id(start + &padding)
    }

    pub fn trigger_name(&self) -> String {
        self.pad("visits", TRIGGER_NAME_BYTES_MAX)
    }

    pub fn trigger_path(&self) -> String {
        format!("/nomad/v1/triggers/{}", self.trigger_name())
    }

    fn pad(&self, name: &str, bytes_max: usize) -> String {
        let width = if self.has_long_names { bytes_max } else { 0 };
        format!("{name:_<width$}")
    }
}

/// Runs `main` on a cluster that has settled.
pub fn simulate<T>(
    seed: u64,
    settings: Settings,
    main: impl AsyncFnOnce(Cluster) -> Result<T, String>,
) -> Result<T, String> {
    let conditions =
        Conditions { base_ms: settings.delay_ms, side_ms: 4.0, jitter: 0.5, loss: 0.0 };
    let main = async |world| main(Cluster::start(world, settings).await?).await;
    let result =
        panic::catch_unwind(panic::AssertUnwindSafe(|| crate::run(seed, conditions, main)));
    result.unwrap_or_else(|_| Err("the run has panicked".to_owned()))
}

impl Cluster {
    async fn start(world: World, settings: Settings) -> Result<Self, String> {
        let mut config = base_config();
        config.node.max_peers = 4;
        if settings.has_trackers {
            config.node.world.kind = Geometry::Earth;
            config.trackers.osmand = true;
            config.trackers.prefix = "van:".into();
        }
        config.node.group.voronoi_grouping = true;
        let key = settings.has_token.then(|| NetworkKey::generate("reference").unwrap());
        if let Some(key) = &key {
            // The simulation has no TLS, which the mode `enforced` requires of links.
            config.security.mode = Some(SecurityMode::Permissive);
            config.security.network_key = Some(key.to_pem().into());
        }
        let token = key.as_ref().map(|key| create_token(key, &world, &settings, None));
        let limited_token = key.map(|key| create_token(&key, &world, &settings, Some(SPEED)));
        let cluster = Self { world, settings, token, limited_token, config, destroyed: 0 };
        cluster.start_machines().await?;
        Ok(cluster)
    }

    /// Destroys all machines, and starts an empty network like the first.
    pub async fn replace(&mut self) -> Result<(), String> {
        self.machines().iter().for_each(|machine| machine.destroy());
        self.destroyed = self.world.machines().len();
        self.start_machines().await
    }

    fn machines(&self) -> Vec<Arc<Machine>> {
        self.world.machines().split_off(self.destroyed)
    }

    async fn start_machines(&self) -> Result<(), String> {
        let (founders, members) = match self.settings.topology {
            Topology::OneNode => (vec![HOME_SITE], Vec::new()),
            Topology::Group => (vec![HOME_SITE], vec![HOME_SITE; 2]),
            Topology::TwoGroups { home, second } => {
                let members = [vec![HOME_SITE; home - 1], vec![SECOND_SITE; second - 1]].concat();
                (vec![HOME_SITE, SECOND_SITE], members)
            }
        };
        for (sites, is_permanent) in [(founders, true), (members, false)] {
            for site in sites {
                let known = self.machines();
                let machine = self.world.add(&self.config, site, is_permanent, &known);
                // Of two writes in different modes, the clocks decide which is newer.
                machine.synchronize_clock();
                machine.start().await;
            }
            self.settle().await?;
        }
        Ok(())
    }

    async fn settle(&self) -> Result<(), String> {
        until(SETTLE_TIMEOUT, || self.world.check_settled()).await
    }

    /// Cuts the power of all nodes at once, and starts them again.
    pub async fn restart(&self) -> Result<(), String> {
        let machines = self.machines();
        machines.iter().for_each(|machine| machine.power_off());
        join_all(machines.iter().map(|machine| machine.start())).await;
        self.settle().await
    }

    /// Returns the members of the first group.
    pub fn home_members(&self) -> Vec<Arc<Machine>> {
        let is_at_home = |machine: &Arc<Machine>| machine.config.node.position == HOME_SITE;
        self.machines().into_iter().filter(is_at_home).collect()
    }

    /// Returns the node that takes the writer's requests.
    pub fn writer(&self) -> Arc<Machine> {
        let mut machines = self.machines();
        match self.settings.topology {
            Topology::TwoGroups { second: 1, .. } => machines.remove(1),
            _ => machines.pop().unwrap(),
        }
    }

    pub fn connect_with_speed_limit(&self) -> Client {
        Client::connect(&self.writer(), self.limited_token.clone())
    }

    pub fn connect(&self, machine: &Arc<Machine>) -> Client {
        Client::connect(machine, self.token.clone())
    }
}

fn create_token(
    key: &NetworkKey,
    world: &World,
    settings: &Settings,
    speed: Option<f64>,
) -> String {
    let grants = [
        "read,write,move,delete:item:*".to_owned(),
        "read,write,move,delete:van:own*".to_owned(),
        format!("read,move:{RESTRICTED}*"),
        format!("history:{READABLE_TRACKS}*"),
        format!("read:{READABLE_FENCE}"),
        FEED_GRANT.to_owned(),
    ];
    let spec = TokenSpec {
        subject: settings.pad("writer", TOKEN_SUBJECT_BYTES_MAX),
        grants: grants.into_iter().chain(speed.map(|speed| format!("speed:{speed}"))).collect(),
        roles: Vec::new(),
        lifetime: Duration::from_secs(86_400),
    };
    token::create_at(key, &spec, world.wall()).unwrap()
}
