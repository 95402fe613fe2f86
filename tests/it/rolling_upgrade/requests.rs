//! Safe requests that are repeated while a node is down, but must not wait for the upgrade's end.

use serde_json::Value;

use crate::{
    network::homes::RETRY_TIMEOUT,
    support::{
        eventually,
        http::{Call, Http, HttpResponse},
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

/// Creates a trigger or a history rule, and waits until every node has the rule and any fence.
pub async fn create_rule(http: &Http, path: &str, rule: &Value) {
    let created = result_of(|| http.call("PUT", path).json(rule)).await;
    assert!(created.status < 300, "{}", created.text());
    eventually(&format!("{path} is ready"), RETRY_TIMEOUT, async || {
        let status = result_of(|| http.call("GET", path)).await.ok();
        let has_fence = rule["fences"].is_null() || status["fenceCount"] == 1;
        (status["ready"] == true && has_fence).then_some(())
    })
    .await;
}

pub async fn delete_rule(http: &Http, path: &str) {
    // After a timeout, the repeat finds the rule deleted.
    let deleted = result_of(|| http.call("DELETE", path)).await;
    assert!([204, 404].contains(&deleted.status), "{}", deleted.text());
}
