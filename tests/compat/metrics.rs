//! Metric names, types and label names.

use serde_json::json;

use crate::{
    contract::{Contract, assert_contains_release},
    read_interface,
    support::{RESPONSE_TIMEOUT, eventually, node::Node},
};

/// Metrics and labels that are removed on purpose, such as `nomad_name` or `nomad_name label kind`.
const REMOVED: &[&str] =
    &["nomad_conflicts_dropped", "nomad_conflicts_dropped_total", "nomad_outbox_retained"];

/// Reduces a sample to its name and label names, as `generate.py` does.
fn without_values(sample: &str) -> String {
    let Some((name, labels)) = sample.split_once('{') else {
        return sample.split(' ').next().unwrap().to_owned();
    };
    let unquoted = labels.split('"').step_by(2);
    let labels = unquoted.filter_map(|text| text.trim_start_matches(',').strip_suffix('='));
    [name].into_iter().chain(labels).collect::<Vec<_>>().join(" ")
}

/// Parses a `# TYPE` line, or a sample's name followed by its label names.
fn parse(line: &str) -> Contract {
    if let Some((family, kind)) = line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' ')) {
        return [(format!("{family} type"), kind.to_owned())].into();
    }
    let mut tokens = line.split(' ');
    let name = tokens.next().unwrap();
    let labels = tokens.map(|label| format!("{name} label {label}"));
    labels.chain([name.to_owned()]).map(|item| (item, String::new())).collect()
}

#[tokio::test]
async fn released_metrics_have_their_types_and_labels() {
    let node = Node::builder().started().await;
    node.assert_serves().await;
    let http = node.http();
    let rule = json!({ "subjects": "van:", "fences": "site:" });
    http.put("/nomad/v1/triggers/visits", &rule).await.expect(201);
    let rule = json!({ "subjects": "van:", "retention": "1d" });
    http.put("/nomad/v1/history/rules/vans", &rule).await.expect(201);
    let exposition = eventually("the metrics of both rules", RESPONSE_TIMEOUT, async || {
        let exposition = http.get("/metrics").await.page(200).text();
        let samples = ["\nnomad_trigger_ready{", "\nnomad_history_waiting{"];
        samples.into_iter().all(|sample| exposition.contains(sample)).then_some(exposition)
    })
    .await;
    let current = exposition.lines().flat_map(|line| match line {
        _ if line.starts_with("# TYPE ") => parse(line),
        _ if line.starts_with('#') => Contract::new(),
        _ => parse(&without_values(line)),
    });
    let released = read_interface("metrics.txt").lines().flat_map(parse).collect();
    assert_contains_release(&current.collect(), &released, REMOVED);
}
