//! The programs of the README.
#![allow(unused_variables, reason = "the README does not use what it reads")]

use nomad::{config::Config, node::StartOptions};

async fn whole_node(config: Config) -> Result<(), Box<dyn std::error::Error>> {
    let node = nomad::node::Node::start(StartOptions::new(config)).await?;
    Ok(())
}

async fn local_store() -> Result<(), Box<dyn std::error::Error>> {
    let store = nomad::Store::open(nomad::StoreOptions::new("data"))?;
    store.put("item:1", "a sword", None).await?;
    let object = store.get("item:1")?;
    Ok(())
}
