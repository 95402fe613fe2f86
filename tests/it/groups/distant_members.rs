//! A member that responds later than `group.maxRoundTrip` allows is reported.

use serde_json::Value;

use crate::support::cluster::{Cluster, Role, wait_for_log};

#[tokio::test]
async fn slow_member_is_named_with_the_key_and_its_limit() {
    let mut cluster = Cluster::new().env("GROUP_MAXROUNDTRIP", "400ms");
    cluster.add_group(Role::SuperPeer, 3).await;
    cluster.pause(2);
    let is_warning = |line: &Value| {
        line["msg"].as_str().is_some_and(|msg| msg.contains("raise group.maxRoundTrip"))
            && line["member"] == cluster.id(2)
    };
    let warning = wait_for_log(cluster.node(0), "the warning", is_warning).await;
    cluster.resume(2);
    assert_eq!((&warning["level"], &warning["limit"]), (&"WARN".into(), &"500ms".into()));
}
