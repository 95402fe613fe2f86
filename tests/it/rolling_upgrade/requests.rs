//! Safe requests that are repeated while a node is down, but must not wait for the upgrade's end.

use crate::{
    network::RETRY_TIMEOUT,
    support::{
        eventually,
        http::{Call, HttpResponse},
    },
};

/// Returns `None` if the request has had no result.
pub async fn attempt(call: Call<'_>) -> Option<HttpResponse> {
    let response = call.header("nomad-mode", "safe").try_send().await.ok()?;
    let is_refused = response.status == 503 && response.text().contains("finish the upgrade");
    assert!(!is_refused, "a feature of the previous release is refused: {}", response.text());
    (![429, 503, 504].contains(&response.status)).then_some(response)
}

/// Repeats a request until it has a result.
pub async fn result_of<'a>(call: impl Fn() -> Call<'a>) -> HttpResponse {
    eventually("a request with a result", RETRY_TIMEOUT, async || attempt(call()).await).await
}
