//! The limits of transactions and batches.

use serde_json::{Value, json};

use super::{CELLS, ID_BYTES_MAX, assert_refused, padded, send, send_with_key};
use crate::{
    network::fixture::Network,
    network::homes::RETRY_TIMEOUT,
    support::{
        eventually,
        http::{Http, HttpResponse},
        json::{base64, value_of},
    },
};

const TRANSACTION: &str = "/nomad/v1/transaction";
const TRANSACTION_OPERATIONS_MAX: usize = 64;
/// Of the values sent, and of those read.
const TRANSACTION_BYTES_MAX: usize = 1 << 20;
const TRANSACTION_KEY: u128 = 1;
/// An object whose value has one byte more than those of the largest transaction.
const ONE_BYTE_LONGER: &str = "transaction:longer";
const BATCH: &str = "/nomad/v1/batch";
const BATCH_OPERATIONS_MAX: usize = 1_000;

struct Put {
    id: String,
    value: String,
}

fn transaction_puts(count: usize, value_bytes: usize) -> Vec<Put> {
    let put = |number| Put {
        id: padded(&format!("transaction:{number}:"), ID_BYTES_MAX),
        value: padded(&format!("{number}"), value_bytes),
    };
    (0..count).map(put).collect()
}

fn largest_transaction() -> Vec<Put> {
    transaction_puts(TRANSACTION_OPERATIONS_MAX, TRANSACTION_BYTES_MAX / TRANSACTION_OPERATIONS_MAX)
}

fn batch_puts(count: usize) -> Vec<Put> {
    let put = |number: usize| Put { id: format!("batch:{number}"), value: number.to_string() };
    (0..count).map(put).collect()
}

/// Puts the objects into the two groups in turn.
fn writes(puts: &[Put]) -> Value {
    let operations = puts.iter().zip(CELLS.iter().cycle()).map(|(Put { id, value }, (x, y))| {
        json!({ "put": { "id": id, "value": base64(value), "position": { "x": x, "y": y } } })
    });
    json!({ "operations": operations.collect::<Vec<_>>() })
}

fn reads(puts: &[Put]) -> Value {
    let operations = puts.iter().map(|put| json!({ "get": { "id": put.id } }));
    json!({ "operations": operations.collect::<Vec<_>>() })
}

async fn post(http: &Http, path: &str, mode: &str, body: &Value) -> HttpResponse {
    send(|| http.call("POST", path).header("nomad-mode", mode).json(body)).await
}

async fn send_largest_transaction(http: &Http) -> Value {
    let body = writes(&largest_transaction());
    send_with_key(TRANSACTION_KEY, || http.call("POST", TRANSACTION).json(&body)).await.ok()
}

#[track_caller]
fn assert_statuses(response: &Value, count: usize, status: u16) {
    let results = response["results"].as_array().unwrap();
    assert_eq!(results.len(), count);
    for result in results {
        assert_eq!(result["status"], status, "{result}");
    }
}

async fn assert_values(http: &Http, path: &str, puts: &[Put]) {
    for ((result, _), put) in results(http, (path, "safe"), &reads(puts)).await.iter().zip(puts) {
        assert_eq!(result["status"], 200, "{result}");
        assert!(value_of(&result["object"]) == put.value.as_bytes(), "the value of {}", put.id);
    }
}

/// Commits the most operations, with the longest ids and the most bytes. Returns the response.
pub async fn commit_largest_transaction(network: &Network) -> Value {
    let response = send_largest_transaction(&network.http(0)).await;
    assert_statuses(&response, TRANSACTION_OPERATIONS_MAX, 201);
    assert_values(&network.http(1), TRANSACTION, &largest_transaction()).await;

    let value = largest_transaction().swap_remove(0).value + "x";
    let longer = writes(&[Put { id: ONE_BYTE_LONGER.to_owned(), value }]);
    post(&network.http(0), TRANSACTION, "safe", &longer).await.ok();
    response
}

/// Asserts that the values are there, and that a repeat returns the `first` results.
pub async fn assert_transaction_persists(network: &Network, first: &Value) {
    assert_values(&network.http(0), TRANSACTION, &largest_transaction()).await;
    let repeat = send_largest_transaction(&network.http(1)).await;
    assert_eq!(repeat["replayed"], true);
    assert_eq!(repeat["results"], first["results"]);
}

/// Sends a batch or a transaction. Operations of a batch that time out on a busy machine are sent again.
/// Returns each operation's result, and whether an earlier attempt may have taken effect.
async fn results(http: &Http, (path, mode): (&str, &str), body: &Value) -> Vec<(Value, bool)> {
    let operations = body["operations"].as_array().unwrap();
    let mut results = vec![(Value::Null, false); operations.len()];
    let mut left: Vec<_> = (0..operations.len()).collect();
    eventually("a result of each operation", RETRY_TIMEOUT, async || {
        let body =
            json!({ "operations": left.iter().map(|n| &operations[*n]).collect::<Vec<_>>() });
        let response = post(http, path, mode, &body).await.ok();
        let attempt = response["results"].as_array().unwrap();
        assert_eq!(attempt.len(), left.len());
        for (n, result) in left.iter().zip(attempt) {
            results[*n] = (result.clone(), results[*n].1 || result["status"] == 504);
        }
        left.retain(|n| [429, 503, 504].iter().any(|status| results[*n].0["status"] == *status));
        left.is_empty().then_some(())
    })
    .await;
    results
}

pub async fn run_largest_batch(network: &Network) {
    let body = writes(&batch_puts(BATCH_OPERATIONS_MAX));
    for (result, is_repeat) in results(&network.http(0), (BATCH, "fast"), &body).await {
        assert!(result["status"] == 201 || is_repeat && result["status"] == 204, "{result}");
    }
}

pub async fn assert_batch_persists(network: &Network) {
    assert_values(&network.http(1), BATCH, &batch_puts(BATCH_OPERATIONS_MAX)).await;
}

/// Exceeds each limit by one operation or one byte. The objects must exist.
pub async fn assert_excess_is_refused(http: &Http) {
    let many = writes(&transaction_puts(TRANSACTION_OPERATIONS_MAX + 1, 2));
    assert_refused(&post(http, TRANSACTION, "safe", &many).await, 400, TRANSACTION_OPERATIONS_MAX);

    let mut large = largest_transaction();
    large[0].value.push('x');
    let response = post(http, TRANSACTION, "safe", &writes(&large)).await;
    assert_refused(&response, 413, TRANSACTION_BYTES_MAX);

    large[0].id = ONE_BYTE_LONGER.to_owned();
    let response = post(http, TRANSACTION, "safe", &reads(&large)).await;
    assert_refused(&response, 413, TRANSACTION_BYTES_MAX);

    let many = writes(&batch_puts(BATCH_OPERATIONS_MAX + 1));
    for mode in ["safe", "fast"] {
        assert_refused(&post(http, BATCH, mode, &many).await, 400, BATCH_OPERATIONS_MAX);
    }
}
