//! `nomad bench` and the objects that it leaves behind.

use crate::support::{assert_mentions, cli::nomad, node::Node};

#[tokio::test]
async fn bench_counts_what_it_leaves_and_clean_deletes_only_that() {
    let node = Node::builder().started().await;
    let run = |line: &str| nomad(line.split(' ')).on(&node);
    run("put bench:park green").ok().await;
    let load = "bench --mix put=3,delete=1 --keys 150 --preload --concurrency 2 --warmup 100ms \
                --duration 200ms";
    let report = run(&format!("{load} --output json")).ok().await.json();
    let other =
        "bench --key-prefix other --mix get=1 --keys 3 --preload --warmup 0s --duration 200ms";
    let advice = r#"left 3 objects behind; nomad bench --clean --key-prefix "other" removes them"#;
    assert_mentions(&run(other).ok().await.text(), advice);

    let cleaned = run("bench --clean --output json").ok().await.json();
    assert_eq!(cleaned["deleted"], report["objectsLeft"], "{report}");
    assert!(cleaned["deleted"].as_u64().unwrap() >= 150, "{cleaned}");
    assert_eq!(run("bench --clean --key-prefix other").ok().await.text(), "deleted 3 objects\n");
    let left = run("list --output json").ok().await.json();
    let ids: Vec<_> = left["items"].as_array().unwrap().iter().map(|item| &item["id"]).collect();
    assert_eq!(ids, ["bench:park"]);
    assert_mentions(&run("bench --clean --preload").fails(2).await, "cannot be used with");
}
