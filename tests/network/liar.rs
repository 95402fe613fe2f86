//! A Byzantine holder for the step `lies` of `run.py`. Takes the network name and overlay addresses
//! as arguments, prints its id, and switches to the lie named on each line of stdin.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

use nomad_test_support::liar::{ByzantineHolder, Lie};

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
