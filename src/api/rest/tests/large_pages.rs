//! A spatial page whose values are too large together is shortened, and has a cursor.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::Client;
use nomad_config::Config;

const BUDGET_BYTES: usize = 1_024;

/// Value sizes by id. Higher ids are nearer to (0, 0), so the two queries have opposite orders.
const SIZES: [(&str, usize); 6] =
    [("a", 430), ("b", 430), ("c", 430), ("d", BUDGET_BYTES), ("e", 0), ("f", 430)];

/// Follows the cursors, and returns each id with the size of its value.
async fn read_pages(client: &Client, query: &str, mode: &str) -> Vec<(String, usize)> {
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let call = format!("GET /nomad/v1/{query}&value=true&cursor={cursor}");
        let response = client.send(&call, &[("nomad-mode", mode)], "").await;
        let page = response.json();
        assert!(response.status == 200 && page["complete"] == true, "{call}: {page}");
        let items = page["items"].as_array().unwrap().iter().map(|item| {
            let value = STANDARD.decode(item["value"].as_str().unwrap()).unwrap();
            (item["id"].as_str().unwrap().to_owned(), value.len())
        });
        let items: Vec<_> = items.collect();
        let size_bytes: usize = items.iter().map(|(_, size_bytes)| size_bytes).sum();
        assert!(!items.is_empty() && size_bytes <= BUDGET_BYTES, "{call}: {items:?}");
        found.extend(items);
        assert!(found.len() <= SIZES.len(), "{call}: {found:?}");
        let Some(next) = page["next"].as_str() else { return found };
        cursor = next.to_owned();
    }
}

#[tokio::test]
async fn large_values_are_paged_in_query_order() {
    let mut config = Config::default();
    config.node.storage.max_object_bytes = BUDGET_BYTES as u64;
    let client = Client::with(config).await;
    for (index, (id, size_bytes)) in SIZES.into_iter().enumerate() {
        let (call, at) = (format!("PUT /nomad/v1/objects/{id}"), format!("{},0", 9 - index));
        let put = client.send(&call, &[("nomad-position", &*at)], "x".repeat(size_bytes)).await;
        assert_eq!(put.status, 201);
    }
    let by_id = SIZES.map(|(id, size_bytes)| (id.to_owned(), size_bytes));
    let by_distance: Vec<_> = by_id.iter().rev().cloned().collect();
    for mode in ["fast", "safe"] {
        // With the smaller limit, the query has a cursor of its own before the page is shortened.
        for limit in [100, 4] {
            let within = format!("within?bbox=0,0,10,10&limit={limit}");
            assert_eq!(read_pages(&client, &within, mode).await, by_id);
            let nearby = format!("nearby?x=0&y=0&limit={limit}");
            assert_eq!(read_pages(&client, &nearby, mode).await, by_distance);
        }
    }
    client.node.stop().await;
}
