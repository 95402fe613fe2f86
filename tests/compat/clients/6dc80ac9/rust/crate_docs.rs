//! The program at the top of `clients/rust/src/lib.rs`.

use nomad_client::{Area, Client, Error, op};
use serde_json::json;

async fn play() -> Result<(), Error> {
    let store = Client::new("localhost:8080")?;
    store.put("player:ada", json!({ "hp": 10 })).position((2.0, 3.0)).await?;
    for hit in store.nearby((2.0, 2.0)).radius(1.5).await? {
        println!("{} is at {:?}", hit.id, hit.position);
    }

    let pay = op::increment("gold:ada", -30).min(0);
    let take = op::put("sword:7", "ada").must_not_exist();
    match store.transaction([pay.into(), take.into()]).await {
        Ok(_) => println!("bought"),
        Err(Error::OutcomeUnknown(_)) => println!("read sword:7 to find out"),
        Err(not_done) => println!("nothing has changed: {not_done}"),
    }

    let around = store.view(Area::around("player:ada", 5.0)).await?;
    println!("{} neighbours", around.entries()?.len());
    Ok(())
}
