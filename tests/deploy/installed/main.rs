//! The program of a new crate that embeds a node.

use nomad::{Config, Node, Position, ReadOptions, SpatialQuery, Spot, StartOptions, WriteOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut config = Config::default();
    config.bootstrap.mdns = false;
    let node = Node::start(StartOptions::new(config)).await?;
    node.ready().await;
    for (id, value, x) in [("item:1", "a sword", 2.0), ("item:2", "a shield", 9.0)] {
        let spot = Some(Spot::of(Position { x, y: 3.0 }));
        node.put(id, value, WriteOptions { spot, ..WriteOptions::safe() }).await?;
    }
    let object = node.get("item:1", ReadOptions::safe()).await?.ok_or("item:1 is missing")?;
    println!("{}", String::from_utf8_lossy(&object.value));
    let nearest = SpatialQuery::near(Position { x: 2.0, y: 2.0 }, 1);
    for (_group, hit) in node.find_spatial(nearest, ReadOptions::safe()).await?.items {
        println!("{}", hit.id);
    }
    node.stop().await;
    Ok(())
}
