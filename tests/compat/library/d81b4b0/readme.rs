//! The programs of the README.
#![allow(unused_variables, reason = "the README does not use what it reads")]

use nomad::{Config, ReadOptions, StartOptions, WriteOptions};

async fn whole_node(config: Config) -> Result<(), Box<dyn std::error::Error>> {
    let node = nomad::Node::start(StartOptions::new(config)).await?;
    node.ready().await;
    node.put("item:1", "a sword", WriteOptions::safe()).await?;
    let object = node.get("item:1", ReadOptions::fast()).await?;
    node.stop().await;
    Ok(())
}

async fn local_store() -> Result<(), Box<dyn std::error::Error>> {
    let store = nomad::Store::open(nomad::StoreOptions::new("data"))?;
    store.put("item:1", "a sword", None).await?;
    let object = store.get("item:1")?;
    Ok(())
}
