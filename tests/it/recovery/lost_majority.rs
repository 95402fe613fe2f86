//! The runbook for a lost majority, with the production preset.

use std::time::Duration;

use crate::support::{cli::nomad, cluster::Cluster, eventually, node::Node, skip_long};

const TIMEOUT: Duration = Duration::from_secs(90);

async fn wait_for_members(node: &Node, count: usize) {
    let is_complete = async || {
        let status = node.status().await;
        let members = status["members"].as_array()?;
        let is_settled =
            status["ready"] == true && status["change"].is_null() && status["majority"] == true;
        (is_settled && members.len() == count && members.iter().all(|it| it["state"] == "alive"))
            .then_some(())
    };
    eventually("the group is complete", TIMEOUT, is_complete).await;
}

async fn read(node: &Node, id: &str) -> Option<String> {
    let get = async || {
        let output = nomad(["get", id, "--mode", "safe"]).on(node).run().await;
        // The exit code 3 means that there is no such object, and 4 that the node cannot tell yet.
        (output.code != 4).then(|| (output.code == 0).then(|| output.text().trim().to_owned()))
    };
    eventually("a safe read", TIMEOUT, get).await
}

#[tokio::test]
async fn long_survivor_recovers_and_the_lost_members_return_without_harm() {
    if skip_long() {
        return;
    }
    let cluster = Cluster::new().env("NODE_PRESET", "production");
    let builder =
        |name: &str| cluster.builder_without_bootstrap().data_dir(&cluster.dir().join(name));
    let survivor = builder("a").listening().await;
    nomad(["status", "--check"]).on(&survivor).fails(4).await;
    nomad(["init"]).on(&survivor).ok().await;
    let overlay = survivor.status().await["overlay"][0].as_str().unwrap().to_owned();
    let others = ["b", "c"]
        .map(|name| builder(name).env("NODE_NAME", name).env("BOOTSTRAP_PEERS", &overlay));
    let (mut b, mut c) = tokio::join!(others[0].started(), others[1].started());
    wait_for_members(&survivor, 3).await;
    for id in ["kept", "changed", "deleted"] {
        nomad(["put", id, "before"]).on(&survivor).ok().await;
    }
    let refusal = nomad(["recover", "b", "--yes"]).on(&survivor).fails(3).await;
    assert!(refusal.contains("is not lost"), "{refusal}");

    b.kill_9();
    c.kill_9();
    let names_command = async || {
        survivor.status().await["reason"].as_str()?.contains("nomad recover").then_some(())
    };
    eventually("the status names the command", TIMEOUT, names_command).await;
    let losses = nomad(["recover", "--dry-run"]).on(&survivor).ok().await.text();
    assert!(losses.contains("2 of its 3 members") && losses.contains("safe writes"), "{losses}");
    nomad(["recover"]).on(&survivor).stdin("n\n").fails(1).await;
    let done = nomad(["recover", "--yes"]).on(&survivor).ok().await.text();
    assert!(done.contains("continues with 1 member"), "{done}");
    nomad(["put", "changed", "after", "--replace", "--mode", "safe"]).on(&survivor).ok().await;
    nomad(["delete", "deleted"]).on(&survivor).ok().await;

    // Together they have a majority of the voters that they remember.
    let (b, c) = tokio::join!(others[0].listening(), others[1].listening());
    for has_joined in [false, true] {
        if has_joined {
            wait_for_members(&survivor, 3).await;
        }
        for node in [&b, &c, &survivor] {
            assert_eq!(read(node, "changed").await.as_deref(), Some("after"));
            assert_eq!(read(node, "deleted").await, None);
            assert_eq!(read(node, "kept").await.as_deref(), Some("before"));
        }
    }
}
