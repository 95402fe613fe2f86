//! The check `geosearch`: a node on Earth and Redis hold the same points, and must find the same
//! ones in circles all over the globe.

use std::{collections::HashMap, fmt, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use nomad::proto::spatial::{Filter, NearbyRequest, spatial_service_client::SpatialServiceClient};
use nomad_core::world::EARTH_RADIUS_M;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde::Serialize;
use tonic::transport::Channel;

use super::{
    fill::{fill, wait_until_serving},
    redis::{self, RedisClient, RedisGeo},
};
use crate::{
    peers::{Programs, retry_until_ok, subdir},
    support::server::{NodeOptions, Server},
};

pub const NAME: &str = "geosearch";
const POINTS: u64 = 100_000;
const CIRCLES: u64 = 1_000;
/// The largest latitude that Redis takes.
const LATITUDE_MAX: f64 = 85.05;
/// Redis moves a point to the middle of a cell of up to 0.60 by 0.28 m.
const ROUNDING_M: f64 = 0.34;
/// A distance in Redis, divided by the same on a node.
const SCALE: f64 = redis::EARTH_RADIUS_M / EARTH_RADIUS_M;
/// London, Oslo, Quito, Fiji, and the limits of Redis.
const CLUSTERS: [(f64, f64); 6] =
    [(-0.1, 51.5), (10.75, 59.9), (-78.5, -0.2), (180.0, -16.8), (180.0, 84.5), (40.0, -84.5)];

/// Distances in metres, by id.
type Hits = HashMap<String, f64>;

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Agreement {
    /// Hits of both systems.
    common_hits: u64,
    /// Hits of only one, within Redis's rounding of the border.
    border_hits: u64,
    /// The largest difference between the two distances of a hit.
    difference_max_m: f64,
}

/// Every other point is uniform in longitude and latitude; the rest lie in clusters.
fn point(number: u64) -> (f64, f64) {
    let mut rng = SmallRng::seed_from_u64(number);
    let Some((lon, lat)) = CLUSTERS.get(number as usize % (2 * CLUSTERS.len())) else {
        return (rng.random_range(-180.0..180.0), rng.random_range(-LATITUDE_MAX..LATITUDE_MAX));
    };
    let lon = (lon + 180.0 + rng.random_range(-0.5..0.5)).rem_euclid(360.0) - 180.0;
    (lon, lat + rng.random_range(-0.5..0.5))
}

/// Fails on the first difference that Redis's rounding does not explain.
pub async fn check(programs: &Programs, dir: &Path) -> Result<Agreement> {
    let redis = RedisGeo::start_empty(programs, &subdir(dir, NAME)?, &[]).await?;
    let mut redis_client = RedisClient::connect(redis.address()).await?;
    redis_client.fill(POINTS, point).await?;
    let node = Server::start_node_with(NodeOptions::EARTH, dir)?;
    wait_until_serving(&node).await?;
    fill(node.storage()?, POINTS, point).await?;
    let mut client = SpatialServiceClient::connect(format!("http://{}", node.storage()?)).await?;
    retry_until_ok("all points in the index", async || {
        let filter = Some(Filter { count: true, ..Filter::default() });
        let everywhere = NearbyRequest { radius: Some(2.1e7), filter, ..NearbyRequest::default() };
        let count = client.nearby(everywhere).await?.into_inner().count;
        ensure!(count == Some(POINTS), "it has {count:?}");
        Ok(())
    })
    .await?;

    let (mut agreement, mut rng) = (Agreement::default(), SmallRng::seed_from_u64(0));
    for number in POINTS..POINTS + CIRCLES {
        let centre = point(number);
        // From 300 m to 1,000 km, but well short of a pole: Redis 7.0 misses points in some circles
        // that contain one.
        let to_pole = (90.0 - centre.1.abs()).to_radians() * EARTH_RADIUS_M;
        let radius = 10_f64.powf(rng.random_range(2.5..6.0)).min(to_pole / 2.0);
        let ours = search(&mut client, centre, radius).await?;
        let theirs = redis_client.search(centre, radius * SCALE).await?;
        let theirs = theirs.into_iter().map(|(id, metres)| (id, metres / SCALE)).collect();
        let compared = agreement.add(&ours, &theirs, radius);
        compared.with_context(|| format!("within {radius} m of {centre:?}"))?;
    }
    ensure!(agreement.common_hits >= POINTS, "too few hits to compare: {agreement}");
    Ok(agreement)
}

/// Reads all pages of a node's hits.
async fn search(
    client: &mut SpatialServiceClient<Channel>,
    (x, y): (f64, f64),
    radius: f64,
) -> Result<Hits> {
    let (mut hits, mut cursor) = (Hits::new(), String::new());
    loop {
        let (radius, filter) = (Some(radius), Some(Filter { cursor, ..Filter::default() }));
        let request = NearbyRequest { x, y, radius, limit: 1_000, filter, ..Default::default() };
        let page = client.nearby(request).await?.into_inner();
        ensure!(page.complete, "the response is incomplete");
        for item in page.items {
            let metres = item.distance.context("a hit has no distance")?;
            ensure!(hits.insert(item.id, metres).is_none(), "a hit is repeated");
        }
        if page.next.is_empty() {
            return Ok(hits);
        }
        cursor = page.next;
    }
}

impl Agreement {
    fn add(&mut self, ours: &Hits, theirs: &Hits, radius: f64) -> Result<()> {
        let only_theirs = theirs.iter().filter(|(id, _)| !ours.contains_key(*id));
        for (id, metres) in ours.iter().chain(only_theirs) {
            match (ours.get(id), theirs.get(id)) {
                (Some(a), Some(b)) if (a - b).abs() <= ROUNDING_M => {
                    self.common_hits += 1;
                    self.difference_max_m = self.difference_max_m.max((a - b).abs());
                }
                (None, _) | (_, None) if (radius - metres).abs() <= ROUNDING_M => {
                    self.border_hits += 1;
                }
                (a, b) => bail!("the distance of {id} is {a:?} on the node and {b:?} in Redis"),
            }
        }
        Ok(())
    }
}

impl fmt::Display for Agreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { common_hits, border_hits, difference_max_m } = self;
        write!(
            f,
            "in {CIRCLES} circles over {POINTS} points, a node and Redis have {common_hits} hits in \
             common, with distances at most {difference_max_m:.2} m apart; {border_hits} more are \
             within {ROUNDING_M} m of the border"
        )
    }
}
