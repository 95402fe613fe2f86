//! Starts a network, replaces the nodes that die, and plays its operator.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use nomad_config::Config;
use nomad_core::world::Position;
use nomad_simulation::{Machine, World, base_config, until};

pub const GROUP_SIZE: usize = 25;
const NODE_LIFETIME: Duration = Duration::from_secs(1_800);
const START_DURATION: Duration = Duration::from_secs(10);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The operator declares a group lost once it has had no majority for this long.
const LOST_AFTER: Duration = Duration::from_secs(60);
const OPERATOR_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the configuration for groups of about [`GROUP_SIZE`].
pub fn large_groups() -> Config {
    let mut config = base_config();
    config.node.max_peers = GROUP_SIZE + 5;
    config.node.storage.replication_factor = 6;
    config.node.group.voronoi_grouping = true;
    // With the default of five minutes, a sixth of all members would be dead at any time.
    config.group.remove_after = Duration::from_secs(10);
    config
}

pub struct Fleet {
    pub world: World,
    config: Config,
    /// The current machines. A node that dies is replaced at the same index and site.
    machines: Mutex<Vec<Arc<Machine>>>,
    pub lost_groups: Mutex<BTreeSet<String>>,
}

/// Returns the sites of a square grid in the default world.
fn grid(count: usize) -> impl Iterator<Item = Position> + Clone {
    let side = count.isqrt() + usize::from(count.isqrt().pow(2) < count);
    let at = move |index: usize| 10.0 * (index as f64 + 0.5) / side as f64;
    (0..count).map(move |index| Position { x: at(index % side), y: at(index / side) })
}

impl Fleet {
    fn new(world: &World, config: Config) -> Arc<Self> {
        let (machines, lost_groups) = Default::default();
        Arc::new(Self { world: world.clone(), config, machines, lost_groups })
    }

    /// Starts the groups one after another, within [`START_DURATION`], and waits until they have settled.
    /// Each begins with a permanent super-peer and enough members for the replication factor.
    pub async fn start(world: &World, nodes: usize) -> Result<Arc<Self>, String> {
        let (fleet, groups) = (Self::new(world, large_groups()), nodes / GROUP_SIZE);
        let first = fleet.config.node.storage.replication_factor;
        for counts in [0..1, 1..first, first..GROUP_SIZE] {
            for site in grid(groups) {
                let machines: Vec<_> =
                    counts.clone().map(|member| fleet.add(site, member == 0)).collect();
                join_all(machines.iter().map(|machine| machine.start())).await;
                fleet.machines.lock().extend(machines);
                sleep(START_DURATION / groups as u32).await;
            }
            until(SETTLE_TIMEOUT, || world.check_settled()).await?;
        }
        // A stable sort, so that each site's machines are adjacent.
        let order = |machine: &Arc<Machine>| {
            grid(groups).position(|site| site == machine.config.node.position)
        };
        fleet.machines.lock().sort_by_cached_key(order);
        Ok(fleet)
    }

    /// Starts groups of five as `scenarios/large_networks.py` does: with the defaults, one after another,
    /// and all from the first node.
    pub async fn start_small_groups(world: &World, nodes: usize) -> Result<(), String> {
        for site in grid(nodes / 5) {
            for count in [1, 4] {
                for _ in 0..count {
                    let first: Vec<_> = world.machines().into_iter().take(1).collect();
                    world.add(&base_config(), site, false, &first).start().await;
                }
                until(SETTLE_TIMEOUT, || world.check_settled()).await?;
            }
        }
        Ok(())
    }

    /// Adds a machine that bootstraps from three random nodes.
    fn add(&self, site: Position, is_permanent: bool) -> Arc<Machine> {
        let known = {
            let machines = self.machines.lock();
            [(); 3]
                .iter()
                .filter_map(|()| self.world.random.pick(&machines).cloned())
                .collect::<Vec<_>>()
        };
        self.world.add(&self.config, site, is_permanent, &known)
    }

    pub fn size(&self) -> usize {
        self.machines.lock().len()
    }

    /// Returns a ready node, as a load balancer would: of the same site as that at index `near`, or any.
    pub fn pick(&self, near: Option<usize>) -> (usize, Arc<Machine>) {
        let (machines, random) = (self.machines.lock(), &self.world.random);
        let candidates = (0..1_000).map(|attempt| match near.filter(|_| attempt < 100) {
            Some(near) => near - near % GROUP_SIZE + random.below(GROUP_SIZE),
            None => random.below(machines.len()),
        });
        let index = candidates
            .into_iter()
            .find(|index| machines[*index].is_ready())
            .expect("a node is ready");
        (index, Arc::clone(&machines[index]))
    }

    /// Cuts the power of random nodes for good, and starts a new one for each.
    pub async fn churn(self: Arc<Self>) {
        loop {
            sleep(self.world.random.exponential(NODE_LIFETIME / self.size() as u32)).await;
            let index = self.world.random.below(self.size());
            let dead = Arc::clone(&self.machines.lock()[index]);
            dead.destroy();
            let new = self.add(dead.config.node.position, false);
            new.start().await;
            self.machines.lock()[index] = new;
        }
    }

    /// Declares the groups lost that stay without a majority.
    pub async fn operate(self: Arc<Self>) {
        let mut down_since = BTreeMap::new();
        loop {
            sleep(OPERATOR_INTERVAL).await;
            let (groups, (_, machine)) = (self.world.groups(), self.pick(None));
            let Some(table) = machine.network_table() else { continue };
            let has_majority =
                |it: &Arc<Machine>| it.read(|node| node.backend().service.view.load().has_majority);
            for (name, _) in table.live_groups() {
                let members = groups.get(&**name).map_or(&[][..], Vec::as_slice);
                if members.iter().any(|member| has_majority(member) == Some(true)) {
                    down_since.remove(name);
                } else if self.world.elapsed()
                    - *down_since.entry(name.clone()).or_insert(self.world.elapsed())
                    >= LOST_AFTER
                    && machine.adopt(name).await
                {
                    self.lost_groups.lock().insert(name.to_string());
                }
            }
        }
    }
}
