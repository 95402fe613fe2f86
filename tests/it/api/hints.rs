//! Counts of listings, and the hints for requests that are valid but probably not meant.

use serde_json::json;

use crate::support::{assert_mentions, cli::nomad, node::Node};

#[tokio::test]
async fn listing_counts_what_it_would_list() {
    let node = Node::builder().env("LIMITS_PAGESIZE", 7).start();
    let rows = String::from_iter((0..50).map(|score| format!("player:{score},{score}\n")));
    nomad(["import"]).on(&node).stdin(format!("id,score\nitem:1,99\n{rows}")).ok().await;
    let count = async |flags: &[&str]| {
        nomad(["list", "--count"].iter().chain(flags).copied()).on(&node).ok().await.text()
    };
    assert_eq!(count(&[]).await, "51\n");
    assert_eq!(count(&["--all", "--prefix", "player:", "--where", "score > 19"]).await, "30\n");
    let page = node.http().get("/nomad/v1/objects?count=true&prefix=none").await.ok();
    assert_eq!(page, json!({ "items": [], "next": null, "count": 0 }));
    let ordered = node.http().get("/nomad/v1/objects?count=true&orderBy=score").await;
    assert_mentions(&ordered.problem(400, "INVALID_ARGUMENT"), "omit orderBy");
}

#[tokio::test]
async fn empty_result_names_the_likely_mistake() {
    let node = Node::start();
    let http = node.http();
    let mut site =
        json!({ "type": "Polygon", "coordinates": [[[1, 1], [3, 1], [3, 3], [1, 3], [1, 1]]] });
    http.call("PUT", "/nomad/v1/objects/site:1").json(&site).send().await.expect(201);
    let van = http.call("PUT", "/nomad/v1/objects/van:1").header("nomad-position", "2,2");
    van.json(&json!({ "seen": "2026-02-03T04:05:06+01:00", "fee": 2 })).send().await.expect(201);
    for command in [&["list"][..], &["nearby", "2,2"]] {
        let run =
            async |filter| nomad([command, &["--where", filter]].concat()).on(&node).ok().await;
        assert_mentions(&run(r#"seen > "2026-01-01""#).await.stderr, "write DATE('2026-01-01')");
        assert_mentions(&run("properties.fee > 1").await.stderr, "write fee without");
        assert_mentions(&run("seen > DATE('2026-01-01')").await.text(), "van:1");
    }
    let found = http.get("/nomad/v1/intersects?x=2&y=2&prefix=site:").await.ok();
    assert_mentions(&found["warnings"].to_string(), "lacks the content type application/geo+json");
    site["where"] = "fee > 5".into();
    let found = http.post("/nomad/v1/within", &site).await.ok();
    assert_mentions(&found["warnings"].to_string(), "where in the body has no effect");
}

#[tokio::test]
async fn table_with_tabs_is_read_whole_although_its_cells_have_commas() {
    let node = Node::start();
    let table = "id\tnote\n1\tplain\n2\ta,id,x,y\n3\tb,7,1,1\n";
    for flags in ["import --format tsv", "import"] {
        assert_eq!(
            nomad(flags.split(' ')).on(&node).stdin(table).ok().await.text(),
            "3 rows imported\n"
        );
    }
}
