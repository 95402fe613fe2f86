//! The programs of `docs/use/embedding.md`.
#![allow(unused_variables, unused_imports, reason = "the page does not use all that it names")]

async fn whole_node() -> Result<(), Box<dyn std::error::Error>> {
    use nomad::{Condition, Config, Increment, Node, ReadOptions, StartOptions, WriteOptions};

    let node = Node::start(StartOptions::new(Config::default())).await?;
    node.ready().await; // it is in a group
    node.put("item:1", "a sword", WriteOptions::safe()).await?; // a quorum has it on disk
    let object = node.get("item:1", ReadOptions::fast()).await?; // None if there is no such object
    node.stop().await;
    Ok(())
}

async fn compare_and_swap(
    node: nomad::Node,
    object: nomad::Object,
) -> Result<(), Box<dyn std::error::Error>> {
    use nomad::{Condition, Increment, WriteOptions};

    let options = WriteOptions::safe().when(Condition::Version(object.version));
    node.update("item:1", "a better sword", options).await?;
    let (visits, _) = node.increment("visits", Increment::by(1), WriteOptions::default()).await?;
    Ok(())
}

async fn transaction(node: nomad::Node) -> Result<(), nomad::ServiceError> {
    use nomad::{Condition, Increment, ServiceError, Transaction};

    let mut price = Increment::by(-30);
    price.min = Some(0);
    let trade = Transaction::new()
        .increment("gold:ada", price)
        .increment("gold:bob", Increment::by(30))
        .delete("bob:sword")
        .when(Condition::Present)
        .put("ada:sword", "a sword");
    match node.transaction(trade).await {
        Ok(receipt) => println!("ada has {:?} left", receipt.results[0].number),
        Err(ServiceError::Operation { index, cause, .. }) => println!("operation {index}: {cause}"),
        Err(error) => return Err(error),
    }
    Ok(())
}

async fn watch(
    node: nomad::Node,
    draw: fn(&nomad::WatchedObject),
    erase: fn(&nomad::ObjectId),
) -> Result<(), Box<dyn std::error::Error>> {
    use futures::StreamExt as _;
    use nomad::{Selector, WatchEvent, WatchSpec};

    let mut spec = WatchSpec::new(Selector::Around { id: "player:1".parse()?, radius: 2.0 });
    spec.max_hz = Some(10.0);
    let mut watch = node.watch(spec).await?;
    while let Some(event) = watch.next().await {
        match event {
            WatchEvent::Enter { object, .. } | WatchEvent::Move { object, .. } => draw(&object),
            WatchEvent::Exit { id, .. } => erase(&id),
            _ => {}
        }
    }
    Ok(())
}

async fn local_store() -> Result<(), Box<dyn std::error::Error>> {
    let store = nomad::Store::open(nomad::StoreOptions::new("data"))?;
    store.put("item:1", "a sword", None).await?; // durable when it returns; None = no expiry
    let object = store.get("item:1")?; // does not wait for writers
    store.close().await;
    Ok(())
}
