//! The program of `clients/rust/README.md`.

use nomad_client::{Area, Client, Error, op};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let store = Client::new("localhost:8080")?;
    store.put("player:ada", "Ada").position((2.0, 3.0)).await?;
    store.transaction([op::increment("gold:ada", 50).into(), op::delete("chest:1").into()]).await?;
    for hit in store.nearby((2.0, 2.0)).radius(1.5).await? {
        println!("{}", hit.id);
    }
    let mut around = store.view(Area::around("player:ada", 5.0)).await?;
    loop {
        println!("{} neighbours", around.entries()?.len());
        around.changed().await?;
    }
}
