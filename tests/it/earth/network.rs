//! Four groups on Earth give the oracle's results, and a local query stays local.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    earth::fixture::{create, earth_cluster, find, move_all, named},
    earth_oracle::{self as oracle, Objects, Point, Region, Search},
    network::fixture::{safe_query, table},
    support::{
        cluster::{CONVERGE_TIMEOUT, Cluster, Role},
        http::Http,
        instant_now, report, seed, skip_long,
    },
};

const OBJECTS: usize = 400;
const SEARCHES: usize = 40;
const LONDON: Point = (-0.1, 51.5);

/// The node that takes a search.
#[derive(Debug, Clone, Copy)]
enum Via {
    EachNode,
    NearestNode,
}

/// Four groups of one node each, and their objects.
struct Network {
    cluster: Cluster,
    clients: Vec<Http>,
    sites: [Point; 4],
    objects: Objects,
}

impl Network {
    async fn start(sites: [Point; 4], objects: Objects) -> Self {
        let mut cluster = earth_cluster()
            .env("NODE_STORAGE_REPLICATIONFACTOR", 1)
            .env("SPATIAL_SETTLEAFTER", "1d");
        for (lon, lat) in sites {
            let builder = cluster.builder(Role::SuperPeer);
            cluster
                .add_all([builder.env("NODE_POSITION_LON", lon).env("NODE_POSITION_LAT", lat)])
                .await;
        }
        let clients: Vec<_> = (0..4).map(|number| cluster.node(number).http()).collect();
        for http in &clients {
            let is_settled = async || {
                let (table, world) = (table(http).await, http.get("/nomad/v1/world").await.ok());
                let groups = table["groups"].as_array()?.iter();
                let active = groups.filter(|it| it["state"] == "active" && it["slots"] != 0);
                (active.count() == 4 && world["cells"].as_array()?.len() == 4).then_some(())
            };
            cluster.eventually("four groups with cells", CONVERGE_TIMEOUT, is_settled).await;
        }
        let network = Self { cluster, clients, sites, objects };
        network.fill().await;
        network
    }

    fn nearest_node(&self, at: Point) -> usize {
        let metres = |node: &usize| oracle::distance(at, self.sites[*node]);
        (0..4).min_by(|a, b| metres(a).total_cmp(&metres(b))).unwrap()
    }

    /// Creates each object through the nearest node, and asserts that this node's group is its home.
    async fn fill(&self) {
        for (node, http) in self.clients.iter().enumerate() {
            let mut objects = self.objects.clone();
            objects.retain(|_, at| self.nearest_node(*at) == node);
            create(http, &objects).await;
            let group = self.cluster.view(node).await.unwrap().group;
            let page = safe_query(http, "within?bbox=-180,-90,180,90&limit=1000").await.ok();
            let items = page["items"].as_array().unwrap().iter();
            let homed = items.filter(|item| item["home"] == group);
            let ids: Vec<_> = homed.map(|item| item["id"].as_str().unwrap()).collect();
            assert_eq!(
                ids,
                objects.keys().map(String::as_str).collect::<Vec<_>>(),
                "the objects of node {node}"
            );
        }
    }

    /// Runs the searches. Returns the mean number of groups asked, or the first difference from the
    /// oracle.
    async fn check(&self, mode: &str, searches: &[Search], via: Via) -> Result<f64, String> {
        let mut asked = 0;
        for (turn, search) in searches.iter().enumerate() {
            let node = match via {
                Via::EachNode => turn % 4,
                Via::NearestNode => self.nearest_node(search.from.unwrap()),
            };
            let found = find(&self.clients[node], mode, "o", search).await;
            let checked = search.check(&self.objects, &found.hits);
            checked.map_err(|difference| format!("{mode}: {difference}: {search:?}"))?;
            asked += found.groups.len();
        }
        Ok(asked as f64 / searches.len() as f64)
    }

    /// Safe results are exact at once, and fast ones once the groups have advertised their extents.
    async fn assert_exact(&self, searches: &[Search]) {
        self.check("safe", searches, Via::EachNode).await.unwrap();
        let begin = instant_now();
        while let Err(difference) = self.check("fast", searches, Via::EachNode).await {
            assert!(begin.elapsed() < CONVERGE_TIMEOUT, "{difference}");
        }
    }

    /// Asserts that searches around `centres` ask at most two groups on average. A node always asks
    /// its own group, so a distant one may ask one more.
    async fn assert_local(&self, name: &str, centres: &[Point], metres: f64) {
        // A node asks every group whose extent it does not know yet.
        let sites = self.sites.map(|at| Search::radius(at, 0.0));
        let are_known =
            async || (self.check("fast", &sites, Via::NearestNode).await == Ok(1.0)).then_some(());
        self.cluster.eventually("all extents are known", CONVERGE_TIMEOUT, are_known).await;
        let measure = async |what: &str, searches: Vec<Search>| {
            self.assert_exact(&searches).await;
            let local = self.check("fast", &searches, Via::NearestNode).await.unwrap();
            let any = self.check("fast", &searches, Via::EachNode).await.unwrap();
            report(&format!(
                "{name}, {what}: a fast query asks {local:.2} of 4 groups through the nearest \
                 node, and {any:.2} through any node"
            ));
            assert!(local <= 2.0 && any <= 3.0, "{what}: {local} and {any} groups");
        };
        let circles = centres.iter().map(|at| Search::radius(*at, metres)).collect();
        measure(&format!("{metres} m"), circles).await;
        measure("the 5 nearest", centres.iter().map(|at| Search::nearest(*at, 5)).collect()).await;
    }

    /// Moves some objects. They stay in their groups, which only the extents then reveal.
    async fn scatter(&mut self, mut point: impl FnMut() -> Point) {
        let moved: Objects =
            self.objects.keys().step_by(10).map(|id| (id.clone(), point())).collect();
        move_all(&self.clients[1], &moved).await;
        self.objects.extend(moved);
    }
}

fn search_in_london(rng: &mut SmallRng) -> Search {
    let at = oracle::step(rng, LONDON, 0.2);
    match rng.random_range(0..4) {
        0 => Search::nearest(at, rng.random_range(1..50)),
        1 => Search::radius(at, oracle::magnitude(rng, 500.0, 30_000.0)),
        2 => Search::within(Region::Box(at, (at.0 + 0.1, at.1 + 0.05))),
        _ => {
            let rings = [0.1, 0.05].map(|degrees| oracle::star(rng, at, (degrees, degrees), 12));
            Search::within(Region::Polygons(vec![rings.into()]))
        }
    }
}

#[tokio::test]
async fn long_groups_around_one_city_are_exact_and_queries_stay_local() {
    if skip_long() {
        return;
    }
    let rng = &mut SmallRng::seed_from_u64(seed());
    let sites = [(-0.2, 51.58), (0.02, 51.6), (-0.22, 51.41), (0.0, 51.42)];
    let objects = named("o", (0..OBJECTS).map(|_| oracle::step(rng, LONDON, 0.2)));
    let mut network = Network::start(sites, objects).await;
    let centres: Vec<_> = (0..SEARCHES).map(|_| oracle::step(rng, LONDON, 0.2)).collect();
    network.assert_local("one city", &centres, 2_000.0).await;

    let mut searches: Vec<_> = (0..SEARCHES).map(|_| search_in_london(rng)).collect();
    searches.push(Search::nearest(oracle::antipode(LONDON), 5));
    searches.push(Search::radius((0.0, 90.0), 4_280_000.0));
    network.assert_exact(&searches).await;
    network.scatter(|| oracle::step(rng, LONDON, 0.3)).await;
    network.assert_exact(&searches).await;
}

#[tokio::test]
async fn long_groups_across_continents_are_exact_and_queries_stay_local() {
    if skip_long() {
        return;
    }
    let rng = &mut SmallRng::seed_from_u64(seed());
    // Auckland, Anchorage, Oslo and São Paulo.
    let sites = [(174.8, -36.8), (-149.9, 61.2), (10.8, 59.9), (-46.6, -23.6)];
    let objects = named("o", (0..OBJECTS).map(|_| oracle::point(rng)));
    let mut network = Network::start(sites, objects).await;
    let centres: Vec<_> = (0..SEARCHES).map(|_| oracle::uniform_point(rng)).collect();
    network.assert_local("four continents", &centres, 500_000.0).await;

    let mut searches: Vec<_> = (0..SEARCHES).map(|_| oracle::random_search(rng)).collect();
    for at in [(0.0, 90.0), (77.0, -90.0), (180.0, 0.0), (-180.0, 0.0)] {
        searches.extend([0.0, 100_000.0].map(|metres| Search::radius(at, metres)));
    }
    network.assert_exact(&searches).await;
    network.scatter(|| oracle::point(rng)).await;
    network.assert_exact(&searches).await;
}
