//! A network whose real balancer, table and selectors move simulated objects. Transfers take time, and
//! never fail; `fault_sim` covers faults.

use std::{collections::BTreeMap, sync::Arc};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    balance::{
        Assessment, BalanceFloor, BalanceMode, BalanceState, Census, GroupLoad, HomeSelector,
        SampledObject, Share, WorkSampler,
        balancer::{Balancer, BalancerEffect, BalancerEnv, BalancerEvent, BalancerOptions},
        id_hash,
    },
    model::{GroupName, object::ObjectId, time::MonotonicUs, wire::CommonVersion},
    network::{
        NetworkId,
        command::NetworkCommand,
        status::NetworkStatus,
        table::{GroupInfo, NetworkTable},
        tests::{apply, info, name, settle},
    },
    state_machine::{Now, StateMachine as _},
    world::{Position, World},
};

const OBJECTS: usize = 20_000;
const SIDE: f64 = 1_000.0;
const MIDDLE: Position = Position { x: SIDE / 2.0, y: SIDE / 2.0 };
/// The defaults of the configuration.
const OPTIONS: BalancerOptions = BalancerOptions {
    after_us: 15_000_000,
    floor: BalanceFloor { objects: 5_000, operations: 500 },
    margin: 0.1,
};
/// The time of a step, and the transfers that a group makes in it.
const STEP_US: u64 = 5_000_000;
const TRANSFERS_PER_STEP: usize = 2_000;
const STEPS_PER_MINUTE: usize = 12;

struct Object {
    id: ObjectId,
    at: Option<Position>,
    home: usize,
    /// Its writes in each step.
    writes: u32,
}

struct Network {
    rng: SmallRng,
    now: MonotonicUs,
    status: Arc<NetworkStatus>,
    selector: HomeSelector,
    balancer: Balancer,
    options: BalancerOptions,
    objects: Vec<Object>,
    groups: usize,
    transfers: usize,
    plans: usize,
}

type Distribution = fn(&mut SmallRng) -> Vec<Option<Position>>;

fn anywhere(rng: &mut SmallRng) -> Position {
    Position { x: rng.random_range(0.0..SIDE), y: rng.random_range(0.0..SIDE) }
}

fn around(rng: &mut SmallRng, at: Position, radius: f64) -> Position {
    let mut shift = |value: f64| (value + rng.random_range(-radius..=radius)).clamp(0.0, SIDE);
    Position { x: shift(at.x), y: shift(at.y) }
}

fn uniform(rng: &mut SmallRng) -> Vec<Option<Position>> {
    (0..OBJECTS).map(|_| Some(anywhere(rng))).collect()
}

/// Thirty cities, whose sizes follow Zipf's law.
fn cities(rng: &mut SmallRng) -> Vec<Option<Position>> {
    let (sum, mut objects) = ((1..=30).map(|rank| 1.0 / f64::from(rank)).sum::<f64>(), Vec::new());
    for rank in 1..=30 {
        let (city, size) = (anywhere(rng), OBJECTS as f64 / f64::from(rank) / sum);
        objects.extend((0..size as usize).map(|_| Some(around(rng, city, 5.0))));
    }
    objects
}

fn crowd(rng: &mut SmallRng) -> Vec<Option<Position>> {
    let (mut objects, point) = (uniform(rng), around(rng, MIDDLE, 300.0));
    objects[..OBJECTS * 7 / 10].fill(Some(point));
    objects
}

fn mixed(rng: &mut SmallRng) -> Vec<Option<Position>> {
    let mut objects = cities(rng);
    objects.iter_mut().step_by(2).for_each(|at| *at = None);
    objects
}

fn group_at(site: Position) -> GroupInfo {
    let mut group = GroupInfo { site, world: World::plane(SIDE, SIDE), ..info(3) };
    group.profile.is_pinned = site != MIDDLE;
    group
}

impl Network {
    /// Founds a network of one group, which has all objects.
    fn new(seed: u64, distribution: Distribution, options: BalancerOptions) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let object = |(number, at)| Object {
            id: format!("{seed}:{number}").parse().unwrap(),
            at,
            home: 0,
            writes: 0,
        };
        let objects = distribution(&mut rng).into_iter().enumerate().map(object).collect();
        let mut table = NetworkTable::found(NetworkId(seed), name(0), group_at(MIDDLE));
        table.header.wire_version = CommonVersion::NEWEST;
        table.header.balance.mode = BalanceMode::All;
        let status = Arc::new(NetworkStatus { table: Some(Arc::new(table)), ..Default::default() });
        let (now, selector, balancer) =
            (MonotonicUs(0), HomeSelector::default(), Balancer::new(options));
        Self {
            rng,
            now,
            status,
            selector,
            balancer,
            options,
            objects,
            groups: 1,
            transfers: 0,
            plans: 0,
        }
    }

    /// Like [`new`](Self::new), and adds groups at once.
    fn balanced(seed: u64, distribution: Distribution, groups: usize) -> Self {
        let mut network = Self::new(seed, distribution, OPTIONS);
        (1..groups).for_each(|_| network.add_group(MIDDLE));
        network.run_minutes(3);
        network
    }

    fn table(&self) -> &NetworkTable {
        self.status.table.as_ref().unwrap()
    }

    fn commit(&mut self, from: usize, command: &NetworkCommand) {
        let mut table = self.table().clone();
        apply(&mut table, from, command);
        settle(&mut table);
        self.selector = HomeSelector::new(&table, World::plane(SIDE, SIDE), &self.selector);
        Arc::make_mut(&mut self.status).table = Some(Arc::new(table));
    }

    fn add_group(&mut self, site: Position) {
        let (info, former) = (group_at(site), Vec::new());
        self.commit(
            self.groups,
            &NetworkCommand::EnlistAt {
                info,
                epoch: 1,
                former,
                is_empty: true,
                version: CommonVersion::NEWEST,
            },
        );
        self.groups += 1;
    }

    fn loads(&self, samples: usize) -> BTreeMap<GroupName, GroupLoad> {
        let mut meters: Vec<(Census, WorkSampler)> =
            (0..self.groups).map(|_| Default::default()).collect();
        let spreads_all =
            self.status.table.as_ref().is_some_and(|it| it.header.balance.mode == BalanceMode::All);
        let mut active = BTreeMap::new();
        for Object { id, at, home, writes } in &self.objects {
            meters[*home].0.add(id, *at, false, spreads_all);
            (0..*writes).for_each(|_| meters[*home].1.record(id));
            active.extend((*writes > 0).then_some((id, *at)));
        }
        let find = |id: &ObjectId| {
            Some(SampledObject {
                hash: id_hash(id),
                position: active[id],
                is_pinned: false,
                size_bytes: 0,
            })
        };
        let load = |(group, (census, work)): (usize, (Census, WorkSampler))| {
            let work = work.finish(STEP_US);
            (name(group), GroupLoad::estimate(&census, &work, (1.0, samples), find))
        };
        meters.into_iter().enumerate().map(load).collect()
    }

    fn step(&mut self) {
        self.now = self.now.plus_us(STEP_US);
        let mut next = Some(BalancerEvent::Tick);
        while let Some(event) = next.take() {
            let env = BalancerEnv { network: Arc::clone(&self.status), led_group: Some(name(0)) };
            next =
                self.balancer.step(Now::at(self.now), event, &env).pop().map(|it| self.execute(it));
        }
        let names: Vec<_> = (0..self.groups).map(name).collect();
        let mut budgets = vec![TRANSFERS_PER_STEP; self.groups];
        for object in &mut self.objects {
            let own = &names[object.home];
            if budgets[object.home] > 0
                && !self.selector.is_paused(own)
                && let Some(to) =
                    self.selector.better_home(own, &object.id, object.at, self.options.margin)
            {
                budgets[object.home] -= 1;
                object.home = names.iter().position(|name| *name == to).unwrap();
                self.transfers += 1;
            }
        }
    }

    fn execute(&mut self, effect: BalancerEffect) -> BalancerEvent {
        match effect {
            BalancerEffect::Collect { groups, samples } => {
                let mut loads = self.loads(samples);
                loads.retain(|group, _| groups.contains(group));
                BalancerEvent::Collected(loads)
            }
            BalancerEffect::Plan(input) => BalancerEvent::Planned(input.plan()),
            BalancerEffect::Commit(command) => {
                self.commit(0, &command);
                self.plans += 1;
                BalancerEvent::Committed
            }
        }
    }

    fn run_minutes(&mut self, minutes: usize) {
        (0..minutes * STEPS_PER_MINUTE).for_each(|_| self.step());
    }

    /// Runs until the load is even and nothing has moved in a step, for at most five minutes.
    fn run_until_even(&mut self) {
        for _ in 0..5 * STEPS_PER_MINUTE {
            let before = self.transfers;
            self.step();
            if self.transfers == before && self.assessment().state == BalanceState::Even {
                return;
            }
        }
    }

    /// Returns the fullest group's multiple of the mean.
    fn ratio_of(&self, weight: fn(&Object) -> u32) -> f64 {
        let mut sums = vec![0; self.groups];
        self.objects.iter().for_each(|object| sums[object.home] += weight(object));
        f64::from(*sums.iter().max().unwrap()) * self.groups as f64
            / f64::from(sums.iter().sum::<u32>())
    }

    fn ratio(&self) -> f64 {
        self.ratio_of(|_| 1)
    }

    fn assessment(&self) -> Assessment {
        Assessment::new(&self.status, &self.loads(0), self.options.floor)
    }

    fn least_share(&self) -> Share {
        self.table().live_groups().filter_map(|(_, it)| Some(it.assignment?.share)).min().unwrap()
    }
}

/// The floor would end the growth at four groups of 5,000.
const LOW_FLOOR: BalancerOptions =
    BalancerOptions { floor: BalanceFloor { objects: 500, operations: 500 }, ..OPTIONS };

fn check_growth(distribution: Distribution) {
    for seed in super::seeds::seeds(4, 0, 1) {
        let mut network = Network::new(seed, distribution, LOW_FLOOR);
        while network.groups < 16 {
            network.add_group(MIDDLE);
            network.run_until_even();
            let (groups, ratio) = (network.groups, network.ratio());
            assert!(ratio <= 1.3, "seed {seed}: {ratio} in {groups} groups");
        }
        let transfers = network.transfers as f64 / network.objects.len() as f64;
        println!(
            "seed {seed}: ratio {:.2}, {transfers:.2} transfers, {} plans",
            network.ratio(),
            network.plans
        );
        assert!(transfers <= 5.0, "seed {seed}: {transfers} transfers per object");
    }
}

#[test]
fn cities_spread_over_16_groups() {
    check_growth(cities);
}

#[test]
fn crowd_spreads_over_16_groups() {
    check_growth(crowd);
}

#[test]
fn uniform_objects_spread_over_16_groups() {
    check_growth(uniform);
}

#[test]
fn objects_without_a_position_spread_over_16_groups() {
    check_growth(mixed);
}

#[test]
fn plans_stop_changing_while_objects_walk() {
    for distribution in [cities, crowd, uniform] {
        let mut network = Network::balanced(1, distribution, 6);
        let origins: Vec<_> = network.objects.iter().map(|object| object.at.unwrap()).collect();
        let mut plans = Vec::new();
        for _ in 0..10 * STEPS_PER_MINUTE {
            for (object, origin) in network.objects.iter_mut().zip(&origins) {
                (object.at, object.writes) = (Some(around(&mut network.rng, *origin, 1.0)), 1);
            }
            network.step();
            plans.push(network.plans);
        }
        assert_eq!(plans.last(), plans.get(3 * STEPS_PER_MINUTE), "{plans:?}");
        assert!(network.ratio() <= 1.3, "{}", network.ratio());
    }
}

#[test]
fn crowd_that_forms_and_dissolves_is_followed() {
    let mut network = Network::balanced(2, uniform, 4);
    let spread: Vec<_> = network.objects.iter().map(|object| object.at).collect();
    for (object, at) in network.objects.iter_mut().zip(crowd(&mut network.rng)) {
        object.at = at;
    }
    network.run_minutes(3);
    assert!(network.ratio() <= 1.3, "{}", network.ratio());
    assert!(network.least_share().fraction() < 0.5);
    network.objects.iter_mut().zip(spread).for_each(|(object, at)| object.at = at);
    network.run_minutes(5);
    assert!(network.ratio() <= 1.3, "{}", network.ratio());
    assert!(network.least_share().fraction() > 0.6, "{:?}", network.least_share());
}

#[test]
fn work_is_spread_like_objects() {
    let mut network = Network::balanced(3, uniform, 4);
    let (plans, work) = (network.plans, |object: &Object| object.writes);
    let is_busy = |object: &&mut Object| object.at.is_some_and(|at| at.x < 200.0 && at.y < 200.0);
    network.objects.iter_mut().filter(is_busy).for_each(|object| object.writes = 20);
    assert!(network.ratio_of(work) > 3.0);
    network.run_minutes(4);
    // One share cannot even out both the work in a corner and the bytes everywhere.
    let (ratios, compromise) = ([network.ratio(), network.ratio_of(work)], network.plans);
    assert!(compromise > plans && ratios.iter().all(|ratio| *ratio < 2.0), "{ratios:?}");
    network.run_minutes(3);
    assert_eq!(network.plans, compromise);
}

#[test]
fn hot_object_is_named_and_causes_no_plan() {
    let mut network = Network::balanced(4, uniform, 3);
    let plans = network.plans;
    network.objects[7].writes = 20_000;
    network.run_minutes(3);
    let hot: Vec<_> =
        network.assessment().hot.into_iter().map(|(_, id, rate)| (id, rate)).collect();
    assert_eq!((hot, network.plans), (vec![(network.objects[7].id.clone(), 4_000)], plans));
}

#[test]
fn small_network_stays_still() {
    let mut network = Network::new(5, mixed, OPTIONS);
    network.objects.truncate(4_000);
    network.add_group(MIDDLE);
    network.run_minutes(3);
    assert_eq!((network.assessment().state, network.transfers), (BalanceState::BelowFloor, 0));
}

#[test]
fn nothing_is_planned_while_paused_off_or_a_group_is_unreachable() {
    let set = |mode, is_paused| NetworkCommand::SetBalance {
        mode: Some(mode),
        is_paused: Some(is_paused),
    };
    let mut network = Network::new(6, crowd, OPTIONS);
    network.add_group(MIDDLE);
    for command in [set(BalanceMode::All, true), set(BalanceMode::Off, false)] {
        network.commit(0, &command);
        network.run_minutes(2);
    }
    network.commit(0, &set(BalanceMode::All, false));
    Arc::make_mut(&mut network.status).unreachable.insert(name(1), Default::default());
    network.run_minutes(2);
    assert_eq!((network.plans, network.transfers), (0, 0));
    Arc::make_mut(&mut network.status).unreachable.clear();
    network.run_minutes(2);
    assert!(network.ratio() <= 1.3);
}

#[test]
fn mode_positions_leaves_objects_without_one() {
    let mut network = Network::new(7, mixed, OPTIONS);
    network.commit(
        0,
        &NetworkCommand::SetBalance { mode: Some(BalanceMode::Positions), is_paused: None },
    );
    network.add_group(MIDDLE);
    network.run_minutes(4);
    assert!(network.objects.iter().all(|object| object.at.is_some() || object.home == 0));
    let ratio = network.ratio_of(|object| object.at.is_some().into());
    assert!(ratio <= 1.3, "the others are spread evenly: {ratio}");
}

#[test]
fn few_vehicles_among_many_segments_are_spread_evenly() {
    let mut network = Network::new(7, mixed, OPTIONS);
    network.objects.iter_mut().skip(1_000).for_each(|object| object.at = None);
    network.commit(
        0,
        &NetworkCommand::SetBalance { mode: Some(BalanceMode::Positions), is_paused: None },
    );
    network.add_group(MIDDLE);
    network.run_minutes(4);
    let ratio = network.ratio_of(|object| object.at.is_some().into());
    assert!(ratio <= 1.3, "{ratio}");
    assert_eq!(network.assessment().state, BalanceState::Even);
}

#[test]
fn pinned_group_keeps_exactly_its_cell() {
    let mut network = Network::new(8, crowd, OPTIONS);
    let site = Position { x: 100.0, y: 100.0 };
    [site, MIDDLE, MIDDLE].into_iter().for_each(|site| network.add_group(site));
    network.run_minutes(4);
    assert!(network.plans > 0);
    for Object { at, home, .. } in &network.objects {
        // The border is at a sum of 600, and the margin lies on the side of the pinned group.
        let sum = at.map(|at| at.x + at.y).unwrap();
        assert!(if *home == 1 { sum < 600.0 } else { sum > 450.0 }, "{at:?} is in {home}");
    }
}

#[test]
fn new_object_is_created_where_it_stays_and_queries_look() {
    let mut network = Network::balanced(9, crowd, 7);
    let (extents, world) = (network.selector.extents(), World::plane(SIDE, SIDE));
    assert!(network.selector.has_spills());
    for number in 0..2_000 {
        let id: ObjectId = format!("new:{number}").parse().unwrap();
        let (own, at) = (name(number % 7), (number % 3 > 0).then(|| anywhere(&mut network.rng)));
        let host = network.selector.host(&own, &id, at).unwrap_or(own);
        assert_eq!(network.selector.better_home(&host, &id, at, 0.0), None);
        let is_searched = |at| extents[&*host].distance_squared(world, at) == 0.0;
        assert!(at.is_none_or(is_searched), "{at:?} in {host}");
    }
}
