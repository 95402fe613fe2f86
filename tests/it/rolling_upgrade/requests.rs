//! Requests that are repeated while a node is down, but must not wait for the upgrade's end.

use serde_json::Value;

use crate::{
    network::homes::RETRY_TIMEOUT,
    support::{
        eventually,
        http::{Call, Http, HttpResponse},
        objects::Mode,
    },
};

/// Sends a safe request. Returns `None` if it has had no result.
pub async fn attempt(call: Call<'_>) -> Option<HttpResponse> {
    attempt_in(Mode::Safe, call).await
}

async fn attempt_in(mode: Mode, call: Call<'_>) -> Option<HttpResponse> {
    let response = call.header("nomad-mode", mode.name()).try_send().await.ok()?;
    let is_refused = response.status == 503 && response.text().contains("finish the upgrade");
    assert!(!is_refused, "a feature of the previous release is refused: {}", response.text());
    (![429, 503, 504].contains(&response.status)).then_some(response)
}

/// Repeats a safe request until it has a result.
pub async fn result_of<'a>(call: impl Fn() -> Call<'a>) -> HttpResponse {
    result_in(Mode::Safe, call).await
}

pub async fn result_in<'a>(mode: Mode, call: impl Fn() -> Call<'a>) -> HttpResponse {
    let send = async || attempt_in(mode, call()).await;
    eventually("a request with a result", RETRY_TIMEOUT, send).await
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
