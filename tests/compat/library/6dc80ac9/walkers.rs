//! Players walk across a world of three groups and query their surroundings every second:
//! `cargo run --example walkers`.

use std::{f64::consts::TAU, time::Duration};

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use nomad::{
    Area, Circle, Config, Node, Position, ReadOptions, Shape, SpatialQuery, Spot, StartOptions,
    WriteOptions,
};

/// The groups' sites, in a world of 10 x 10.
const SITES: [(f64, f64); 3] = [(2.0, 2.0), (8.0, 2.0), (5.0, 8.0)];
const PLAYERS: u32 = 300;
const SECONDS: u32 = 10;
const STEPS_PER_SECOND: u32 = 4;
const STEP: f64 = 0.05;
/// How far a player sees.
const SIGHT: f64 = 0.5;
/// Requests in flight. With many more, a busy machine would let some time out.
const IN_FLIGHT: usize = 24;

struct Player {
    id: String,
    at: Position,
    heading: f64,
}

impl Player {
    fn new(number: u32) -> Self {
        let (x, y) = (f64::from(number % 20) / 2.0, f64::from(number / 20) / 1.5);
        Self { id: format!("player:{number}"), at: Position { x, y }, heading: f64::from(number) }
    }

    /// Takes one step, or turns round at the edge of the world.
    fn walk(&mut self) {
        let x = self.at.x + STEP * self.heading.cos();
        let y = self.at.y + STEP * self.heading.sin();
        if (0.0..=10.0).contains(&x) && (0.0..=10.0).contains(&y) {
            self.at = Position { x, y };
        } else {
            self.heading = (self.heading + TAU / 2.0) % TAU;
        }
    }

    /// Builds a query for the ten nearest players in sight, including this one.
    fn nearby_query(&self) -> anyhow::Result<SpatialQuery> {
        let sight = Area::new(Shape::Circle(Circle { centre: self.at, radius: SIGHT }))?;
        let prefix = "player:".to_owned();
        Ok(SpatialQuery { area: Some(sight), prefix, ..SpatialQuery::near(self.at, 10) })
    }
}

/// Moves the players and prints whom they see.
#[tokio::main]
pub async fn main() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let nodes = start(dir.path()).await?;

    // Each player uses one node. Any node serves any request, wherever the player is.
    let mut players: Vec<_> = (0..PLAYERS).map(Player::new).collect();
    run_all(players.iter().zip(nodes.iter().cycle()).map(|(player, node)| {
        let spot = Some(Spot::of(player.at));
        node.put(&player.id, "100 gold", WriteOptions { spot, ..WriteOptions::safe() })
    }))
    .await?;

    let mut ticks = tokio::time::interval(Duration::from_secs(1) / STEPS_PER_SECOND);
    for second in 1..=SECONDS {
        for _ in 0..STEPS_PER_SECOND {
            ticks.tick().await;
            players.iter_mut().for_each(Player::walk);
            // A move changes neither the value nor its version.
            run_all(players.iter().zip(nodes.iter().cycle()).map(|(player, node)| {
                node.move_to(&player.id, Some(Spot::of(player.at)), WriteOptions::fast())
            }))
            .await?;
        }
        let queries = players.iter().zip(nodes.iter().cycle()).map(async |(player, node)| {
            anyhow::Ok(node.find_spatial(player.nearby_query()?, ReadOptions::fast()).await?)
        });
        let seen = run_all(queries).await?;
        let pairs: usize = seen.iter().map(|seen| seen.items.len().saturating_sub(1)).sum();
        println!("second {second}: {PLAYERS} players see {pairs} others");
        // A result may be incomplete if a group did not respond in time, most likely on first
        // contact.
        let parts = seen.iter().filter(|seen| !seen.is_complete).count();
        if parts > 0 {
            println!("  {parts} of them may see more: a group did not respond in time");
        }
        let (player, seen) = players.iter().zip(&seen).next().context("there are players")?;
        for (group, other) in seen.items.iter().filter(|(_, other)| other.id.as_str() != player.id)
        {
            let distance = player.at.distance_squared(other.at).sqrt();
            println!("  {} sees {}, {distance:.2} away, of {group}", player.id, other.id);
        }
    }
    for node in nodes {
        node.stop().await;
    }
    Ok(())
}

/// Runs requests, [`IN_FLIGHT`] at a time, and returns their results in order.
async fn run_all<T, E>(
    requests: impl Iterator<Item = impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    stream::iter(requests).buffered(IN_FLIGHT).try_collect().await
}

/// Starts a super-peer at each site. Each founds a group, whose cell is the area nearer to its site
/// than to any other.
async fn start(dir: &std::path::Path) -> anyhow::Result<Vec<Node>> {
    let mut nodes = Vec::<Node>::new();
    for (x, y) in SITES {
        let mut config = Config::default();
        config.network.name = format!("walkers-{}", std::process::id());
        config.node.data_dir = Some(dir.join(format!("{x}-{y}")));
        config.node.position = Position { x, y };
        config.bootstrap.mdns = false;
        config.bootstrap.discovery_window = Duration::from_secs(1);
        config.bootstrap.peers.extend(nodes.first().map(|node| node.addresses().overlay.clone()));
        let node =
            Node::start(StartOptions { permanent: true, ..StartOptions::new(config) }).await?;
        node.ready().await;
        nodes.push(node);
    }
    // Wait until the groups have discovered each other.
    while nodes.iter().any(|node| node.status().known_groups + 1 < nodes.len() as u64) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(nodes)
}
