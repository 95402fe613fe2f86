//! Watches and live moves in three groups of three, while each process is killed once.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    f64::consts::TAU,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, future::join_all, stream};
use nomad_proto::spatial::{Area, Circle, Start, WithinRequest, area::Shape};
use tokio::{sync::watch, time::MissedTickBehavior};

use crate::{
    network::fixture::Network,
    network::homes::{RETRY_TIMEOUT, object_path, put_with_retry},
    support::{
        cluster::{CONVERGE_TIMEOUT, Cluster},
        eventually,
        grpc::with_mode,
        http::Http,
        instant_now, percentile, report, saturate_processor,
        watch::{
            Mirror, Mover, Point, Watcher, around, on_area, on_prefix, open, rectangle,
            spatial_client,
        },
        within,
    },
};

const NODES: usize = 9;
const WALKERS: usize = 1_000;
const STEP: Duration = Duration::from_millis(100);
/// The time in which a walker crosses both borders and returns. It stays in the outer cells for
/// longer than `spatial.settleAfter`, so homes change too.
const PERIOD: Duration = Duration::from_secs(24);
/// How long a killed node stays down after the changes that its clients miss.
const DOWNTIME: Duration = Duration::from_secs(3);
/// How long a roaming client stays at a node after the snapshot. It may resume without a gap.
const STAY: Duration = Duration::from_secs(3);
/// A client that loses its node continues this many nodes on, which is in another group.
const FAILOVER_STRIDE: usize = 4;

/// The storage addresses of the nodes that clients may use, by number.
type Directory = watch::Sender<BTreeMap<usize, String>>;
/// The version and position of each object.
type State = BTreeMap<String, (String, Option<Point>)>;

fn walker(number: usize) -> String {
    format!("walker:{number:03}")
}

/// The groups' sites are at x = 1, 2 and 3, so the borders are at 1.5 and 2.5.
fn walker_position(number: usize, elapsed: Duration) -> Point {
    let angle = TAU * (elapsed.as_secs_f64() / PERIOD.as_secs_f64() + number as f64 * 0.618);
    (2.0 + 1.4 * angle.sin(), 1.0 + 8.0 * number as f64 / WALKERS as f64 + 0.5 * angle.cos())
}

fn addresses(cluster: &Cluster) -> BTreeMap<usize, String> {
    cluster.members().into_iter().map(|(number, member)| (number, member.storage)).collect()
}

/// Returns the first node in the directory from this number on, and its address.
fn choose(directory: &Directory, first: usize) -> (usize, String) {
    let nodes = directory.borrow();
    let (node, address) = nodes.range(first % NODES..).chain(nodes.iter()).next().unwrap();
    (*node, address.clone())
}

/// Waits until a node is taken out of the directory, and returns the next one.
async fn fail_over(directory: &Directory, lost: (usize, String), cause: &str) -> (usize, String) {
    let (node, address) = lost;
    let mut changes = directory.subscribe();
    let is_removed = changes.wait_for(|nodes| nodes.get(&node) != Some(&address));
    let what = format!("node {node} was killed, which would explain {cause}");
    within(&what, RETRY_TIMEOUT, is_removed).await.unwrap();
    choose(directory, node + FAILOVER_STRIDE)
}

/// A client of a watch that resumes at another node when its own is killed.
struct Follower {
    name: &'static str,
    start: Start,
    first_node: usize,
    /// Whether it also changes its node without need, until the walkers rest.
    is_roaming: Cell<bool>,
    mirror: RefCell<Mirror>,
    changed_at: Cell<Instant>,
    reconnections: Cell<usize>,
}

impl Follower {
    fn new(name: &'static str, first_node: usize, start: Start) -> Self {
        let (mirror, changed_at) = (RefCell::default(), Cell::new(instant_now()));
        let (is_roaming, reconnections) = (Cell::new(false), Cell::new(0));
        Self { name, start, first_node, is_roaming, mirror, changed_at, reconnections }
    }

    fn roaming(self) -> Self {
        Self { is_roaming: Cell::new(true), ..self }
    }

    async fn run(&self, directory: &Directory) {
        let mut node = choose(directory, self.first_node);
        loop {
            self.mirror.borrow_mut().reconnect(&self.start);
            let leave = async {
                self.wait_until_current().await;
                tokio::time::sleep(STAY).await;
                self.is_roaming.get().then_some(())
            };
            let ended = tokio::select! {
                ended = self.read(&node.1) => Some(format!("{}: {ended:?}", self.name)),
                Some(()) = leave => None,
            };
            node = match ended {
                Some(cause) => fail_over(directory, node, &cause).await,
                None => choose(directory, node.0 + FAILOVER_STRIDE),
            };
            self.reconnections.update(|count| count + 1);
        }
    }

    async fn wait_until_current(&self) {
        let is_current = async || self.mirror.borrow().is_current.then_some(());
        eventually(&format!("the snapshot of {}", self.name), RETRY_TIMEOUT, is_current).await;
    }

    async fn read(&self, address: &str) -> Result<(), tonic::Status> {
        let token = self.mirror.borrow().token.clone();
        let mut responses = open(address, &self.start, token).await?;
        while let Some(response) = responses.message().await? {
            response.events.iter().for_each(|event| self.mirror.borrow_mut().apply(event));
            if response.events.iter().any(|event| !event.id.is_empty()) {
                self.changed_at.set(instant_now());
            }
        }
        Ok(())
    }

    /// Returns what a safe query finds for this watch, given all walkers.
    async fn expected(&self, address: &str, walkers: &State) -> Result<State, String> {
        let Some(Shape::Around(around)) = self.start.area.clone().and_then(|area| area.shape)
        else {
            return safe_query(address, &self.start).await;
        };
        let (x, y) = walkers[&around.object_id].1.unwrap();
        let shape = Some(Shape::Circle(Circle { x, y, radius: around.radius }));
        let circle = Start { area: Some(Area { shape }), ..self.start.clone() };
        let mut found = safe_query(address, &circle).await?;
        found.remove(&around.object_id);
        Ok(found)
    }

    fn check(&self, expected: &State) -> Result<(), String> {
        let mirror = self.mirror.borrow();
        if !mirror.is_current || !mirror.missing.is_empty() {
            return Err(format!("{} is not current, or misses {:?}", self.name, mirror.missing));
        }
        let held = mirror.objects.iter();
        let held = held.map(|(id, it)| (id.clone(), (it.version.clone(), it.position))).collect();
        compare(self.name, &held, expected)
    }
}

fn compare<T: PartialEq + std::fmt::Debug>(
    name: &str,
    actual: &BTreeMap<String, T>,
    expected: &BTreeMap<String, T>,
) -> Result<(), String> {
    let ids: BTreeSet<_> = actual.keys().chain(expected.keys()).collect();
    let wrong: Vec<_> = ids.into_iter().filter(|id| actual.get(*id) != expected.get(*id)).collect();
    let Some(&id) = wrong.first() else { return Ok(()) };
    let (count, actual, expected) = (wrong.len(), actual.get(id), expected.get(id));
    Err(format!("{name} differs in {count} objects; {id} is {actual:?}, not {expected:?}"))
}

/// Queries the area of a watch, or else the whole world. Every object here has a position.
async fn safe_query(address: &str, start: &Start) -> Result<State, String> {
    let world = Area { shape: Some(rectangle((0.0, 0.0), (10.0, 10.0))) };
    let (area, mut filter) = (start.area.clone().or(Some(world)), start.filter.clone().unwrap());
    filter.value = false;
    let request = WithinRequest { area, limit: WALKERS as u32, filter: Some(filter) };
    let response = spatial_client(address).await.unwrap().within(with_mode("safe", request)).await;
    let response = response.map_err(|status| format!("a safe query: {status}"))?.into_inner();
    assert!(response.complete && response.items.len() < WALKERS, "{:?}", response.groups);
    let items = response.items.into_iter();
    Ok(items.map(|it| (it.id, (it.version, it.position.map(|at| (at.x, at.y))))).collect())
}

/// The clients that move the walkers.
struct Crowd {
    begin: Instant,
    /// The point of the walk at which the walkers come to rest.
    end: Cell<Option<Duration>>,
    accepted: Cell<usize>,
    /// The time until the acknowledgement of each batch.
    waits: RefCell<Vec<Duration>>,
}

impl Crowd {
    /// Moves every third walker, until a node has accepted the final positions of all that exist.
    async fn walk(&self, third: usize, directory: &Directory) {
        let walkers: Vec<_> = (third..WALKERS).step_by(3).map(|n| (n, walker(n))).collect();
        let mut node = choose(directory, third * 3);
        loop {
            match self.stream(&node.1, &walkers).await {
                Ok(()) => return,
                Err(status) => node = fail_over(directory, node, &status.to_string()).await,
            }
        }
    }

    async fn stream(&self, address: &str, walkers: &[(usize, String)]) -> tonic::Result<()> {
        let mut mover = Mover::connect(address).await?;
        let mut ticks = tokio::time::interval(STEP);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            let end = self.end.get();
            let elapsed = end.unwrap_or_else(|| self.begin.elapsed());
            let moves = walkers.iter().map(|(n, id)| (id.as_str(), walker_position(*n, elapsed)));
            let sent_at = instant_now();
            let refused = mover.send(moves).await?.refused;
            self.waits.borrow_mut().push(sent_at.elapsed());
            self.accepted.update(|count| count + walkers.len() - refused.len());
            if end.is_some() && refused.iter().all(|refusal| refusal.code == "NOT_FOUND") {
                return Ok(());
            }
        }
    }
}

async fn create(http: &Http, id: &str, (x, y): Point) {
    let at = format!("{x},{y}");
    let status = put_with_retry(http, id, "first", "safe", ("nomad-position", &at)).await.status;
    assert!([201, 204].contains(&status), "{id}: {status}");
}

async fn delete(http: &Http, id: &str) {
    let status = eventually(&format!("{id} is deleted"), RETRY_TIMEOUT, async || {
        let response = http.call("DELETE", &object_path(id)).header("nomad-mode", "safe").send();
        Some(response.await.status).filter(|status| ![429, 503, 504].contains(status))
    })
    .await;
    // An earlier attempt may have succeeded.
    assert!([204, 404].contains(&status), "{id}: {status}");
}

/// Kills and restarts a node. Its clients learn of the kill only after some changes, which they
/// therefore miss. Returns the number of the deleted walker.
async fn kill_and_restart(network: &mut Network, directory: &Directory, node: usize) -> usize {
    network.cluster.kill_9(node);
    let http = network.cluster.node((node + 5) % NODES).http();
    let deleted = 50 + node * 100;
    let ids =
        [walker(deleted), walker(deleted + 1), format!("item:{node}"), format!("item:+{node}")];
    let update = put_with_retry(&http, &ids[1], "second", "safe", ("if-match", "*"));
    let (updated, ..) = tokio::join!(
        update,
        delete(&http, &ids[0]),
        delete(&http, &ids[2]),
        create(&http, &ids[3], item_position(node)),
    );
    updated.expect(204);
    directory.send_replace(addresses(&network.cluster));
    tokio::time::sleep(DOWNTIME).await;

    network.cluster.start([node]).await;
    let members = network.groups[node / 3].nodes.clone();
    network.cluster.wait_for_group(members, 2 * CONVERGE_TIMEOUT).await;
    directory.send_replace(addresses(&network.cluster));
    deleted
}

/// While all nodes run, a token of one group's node resumes at another's without a gap.
async fn resume_in_another_group(network: &Network) {
    let ids = [0, 1, 2].map(|group| format!("brief:{group}"));
    for (group, id) in ids.iter().enumerate() {
        create(&network.http(group), id, (1.0 + group as f64, 5.0)).await;
    }
    let watcher = Watcher::start(&network.node(0).storage, on_prefix("brief:")).await;
    assert_eq!(watcher.mirror.ids(), ids);
    let (start, mirror) = watcher.disconnect();
    for id in &ids {
        delete(&network.http(2), id).await;
    }
    let mut watcher = Watcher::resume(&network.node(1).storage, start, mirror).await;
    watcher.until("the missed deletes", |mirror| mirror.objects.is_empty()).await;
    assert_eq!(watcher.mirror.gaps, 0);
}

fn item_position(number: usize) -> Point {
    (1.0 + number as f64 / 4.0, 5.0)
}

/// Checks that the store has the final positions, and that each watcher has what the store has.
async fn check(
    address: &str,
    followers: &[Follower],
    positions: &BTreeMap<String, Option<Point>>,
) -> Result<(), String> {
    let walkers = safe_query(address, &on_prefix("walker:")).await?;
    let stored = walkers.iter().map(|(id, (_, at))| (id.clone(), *at)).collect();
    compare("the store", &stored, positions)?;
    for follower in followers {
        let expected = follower.expected(address, &walkers).await?;
        assert!(expected.len() >= NODES, "{} has only {expected:?}", follower.name);
        follower.check(&expected)?;
    }
    Ok(())
}

#[tokio::test]
async fn long_watchers_converge_after_each_of_nine_nodes_is_killed() {
    if crate::support::skip_long() {
        return;
    }
    let _processor = saturate_processor().await;
    let mut network = Network::start(&[3, 3, 3], 3).await;
    network.cluster.stop_watching();
    resume_in_another_group(&network).await;
    let clients = [0, 1, 2].map(|group| network.http(group));
    let walkers = (0..WALKERS).map(|n| (walker(n), walker_position(n, Duration::ZERO)));
    let objects = walkers.chain((0..NODES).map(|n| (format!("item:{n}"), item_position(n))));
    let creates = stream::iter(objects.zip(clients.iter().cycle()));
    creates.for_each_concurrent(32, async |((id, at), http)| create(http, &id, at).await).await;

    let followers = [
        Follower::new("all walkers", 1, Start { max_hz: 1.0, ..on_prefix("walker:") }),
        Follower::new("all items", 0, on_prefix("item:")),
        Follower::new("the west border", 2, on_area("", rectangle((1.2, 0.0), (1.8, 10.0)))),
        Follower::new("the east border", 3, on_area("", rectangle((2.2, 0.0), (2.8, 10.0)))),
        Follower::new("both borders", 5, on_area("", rectangle((0.0, 4.0), (4.0, 6.0)))),
        Follower::new("around a walker", 7, on_area("", around(&walker(500), 1.0))),
        Follower::new("roaming by prefix", 4, on_prefix("walker:1")).roaming(),
        Follower::new("roaming in a box", 6, on_area("", rectangle((1.0, 2.0), (3.0, 4.0))))
            .roaming(),
    ];
    let directory = Directory::new(addresses(&network.cluster));
    let crowd = Crowd {
        begin: instant_now(),
        end: Cell::new(None),
        accepted: Cell::new(0),
        waits: RefCell::default(),
    };
    let scenario = async {
        join_all(followers.iter().map(Follower::wait_until_current)).await;
        let kills = async {
            // The roaming clients change their node twice before any member is missing.
            tokio::time::sleep(STAY * 5 / 2).await;
            let mut deleted = Vec::new();
            for node in 0..NODES {
                deleted.push(kill_and_restart(&mut network, &directory, node).await);
            }
            let end = crowd.begin.elapsed();
            crowd.end.set(Some(end));
            followers.iter().for_each(|follower| follower.is_roaming.set(false));
            (deleted, end)
        };
        let walks = join_all((0..3).map(|third| crowd.walk(third, &directory)));
        let ((deleted, end), _) = tokio::join!(kills, walks);
        let rest = instant_now();

        let remaining = (0..WALKERS).filter(|number| !deleted.contains(number));
        let positions = remaining.map(|n| (walker(n), Some(walker_position(n, end)))).collect();
        let address = network.node(0).storage.clone();
        while let Err(difference) = check(&address, &followers, &positions).await {
            assert!(rest.elapsed() < RETRY_TIMEOUT, "{difference}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        (end, rest)
    };
    let (walked, rest) = tokio::select! {
        _ = join_all(followers.iter().map(|follower| follower.run(&directory))) => unreachable!(),
        times = scenario => times,
    };

    let items = followers[1].mirror.borrow();
    assert!(items.ids().iter().all(|id| id.starts_with("item:+")), "{:?}", items.ids());
    assert!(followers.iter().all(|follower| follower.reconnections.get() > 0));
    let last_change = followers.iter().map(|follower| follower.changed_at.get()).max().unwrap();
    let mut waits = crowd.waits.take();
    waits.sort();
    report(&format!(
        "{:.0} live moves a second for {walked:.0?}, acknowledged in {:.0?} (p99 {:.0?}); {} \
         reconnections, {} gaps; after rest, the last watcher converged in {:.2?}, and safe \
         queries confirmed it in {:.2?}",
        crowd.accepted.get() as f64 / walked.as_secs_f64(),
        percentile(&waits, 50),
        percentile(&waits, 99),
        followers.iter().map(|follower| follower.reconnections.get()).sum::<usize>(),
        followers.iter().map(|follower| follower.mirror.borrow().gaps).sum::<usize>(),
        last_change.saturating_duration_since(rest),
        rest.elapsed(),
    ));
}
