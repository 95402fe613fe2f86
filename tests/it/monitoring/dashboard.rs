//! The dashboard's queries agree with the API's table of error codes.

use nomad_api::error::ErrorCode;
use serde_json::Value;

const DASHBOARD: &str = include_str!("../../../deploy/grafana/nomad.json");

/// Returns the regular expression with which the panel of failed requests selects codes.
fn failure_pattern() -> String {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let panel = panels.iter().find(|panel| panel["title"] == "Failed requests").unwrap();
    let (_, rest) = panel["targets"][0]["expr"].as_str().unwrap().split_once("code=~\"").unwrap();
    rest.split_once('"').unwrap().0.to_owned()
}

/// Matches as PromQL does, anchored at both ends. Supports only `|` and `.`.
fn is_match(pattern: &str, code: u16) -> bool {
    let code = code.to_string();
    pattern.split('|').any(|choice| {
        choice.len() == code.len()
            && choice.chars().zip(code.chars()).all(|(wanted, c)| wanted == '.' || wanted == c)
    })
}

#[test]
fn failure_panel_counts_node_failures_of_both_edges() {
    let pattern = failure_pattern();
    let is_failure = |code: &ErrorCode| code.http().is_server_error() || code.http() == 429;
    for code in ErrorCode::ALL {
        assert_eq!(is_match(&pattern, code.http().as_u16()), is_failure(code), "REST {code:?}");
        // Several error codes share one gRPC code.
        let is_counted =
            ErrorCode::ALL.iter().any(|other| other.grpc() == code.grpc() && is_failure(other));
        assert_eq!(is_match(&pattern, code.grpc() as u16), is_counted, "gRPC {code:?}");
    }
    assert!(!is_match(&pattern, 0) && !is_match(&pattern, 200), "{pattern}");
}
