//! A node that lies about objects, for the step `lies` of `run.py`. It is started with the name of the network and the overlay addresses of
//! nodes, says who it is, and lies from each line that it reads on in the way that stands there.
#![allow(
    dead_code,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "it is a part of a test, and uses a part of what is there for tests"
)]

use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

#[path = "../support/liar.rs"]
mod liar;

use liar::{ByzantineHolder, Lie};

#[tokio::main]
async fn main() {
    let mut args = std::env::args().skip(1);
    let network = args.next().unwrap();
    let liar = ByzantineHolder::start(&network, &args.collect::<Vec<_>>());
    println!("{}", liar.id);
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await.unwrap() {
        let (name, lie) = Lie::ALL.into_iter().find(|(name, _)| *name == line).unwrap();
        liar.set_lie(lie).await;
        println!("{name}");
    }
}
