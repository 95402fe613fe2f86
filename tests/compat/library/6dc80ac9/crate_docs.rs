//! The program at the top of `src/lib.rs`.
#![allow(unused_variables, reason = "the program does not use its first receipt")]

use nomad::{Condition, Config, ErrorKind, Node, ReadOptions, StartOptions, WriteOptions};

async fn example() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::start(StartOptions::new(Config::default())).await?;
    node.ready().await;
    let written = node.put("item:1", "a sword", WriteOptions::safe()).await?;
    if let Some(object) = node.get("item:1", ReadOptions::safe()).await? {
        let newer = WriteOptions::safe().when(Condition::Version(object.version));
        node.update("item:1", "a better sword", newer).await?;
    }
    match node.put("item:1", "a shield", WriteOptions::fast()).await {
        Err(error) if error.kind() == ErrorKind::Exists => println!("{error}"),
        Err(error) if !error.is_outcome_known() => println!("outcome unknown: {error}"),
        Err(error) => println!("try again after {:?}: {error}", error.retry_after()),
        Ok(written) => println!("now at {:?}, {}", written.version, written.assurance),
    }
    for item in node.list_network("item:", None, 100).await?.items {
        println!("{} has {} bytes", item.id, item.size_bytes);
    }
    node.delete("item:1", WriteOptions::default()).await?;
    node.stop().await;
    Ok(())
}
