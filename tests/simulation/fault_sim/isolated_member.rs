//! A watch is degraded while only its node misses a member, and recovers once that member is dead (watch rule 17).

use std::{sync::Arc, time::Duration};

use futures::StreamExt as _;
use tokio::time::timeout;

use super::scenario::{Group, run, seconds};
use crate::Machine;
use nomad_core::watch::{Selector, WatchEvent, WatchSpec};
use nomad_node::Node;

/// Returns whether a watch is degraded ten seconds after its start.
async fn is_degraded(machine: &Machine) -> bool {
    let watch = |node: Arc<Node>| async move {
        let (mut watch, mut is_degraded) =
            (node.watch(WatchSpec::new(Selector::All)).await.unwrap(), false);
        let follow = async {
            loop {
                match watch.next().await.unwrap() {
                    WatchEvent::Degraded { .. } => is_degraded = true,
                    WatchEvent::Recovered => is_degraded = false,
                    _ => {}
                }
            }
        };
        timeout(Duration::from_secs(10), follow).await.unwrap_or(is_degraded)
    };
    machine.call(watch).await.unwrap()
}

#[test]
fn watch_misses_a_member_only_while_another_member_reaches_it() {
    run(
        |_| {},
        async |world, [group]: [Group; 1]| {
            let [bridge, watching, missing] = [0, 1, 2].map(|at| &group.members[at]);
            assert!(!is_degraded(watching).await);
            for (machine, sides) in [(watching, 1), (missing, 2), (bridge, 3)] {
                world.network.set_sides(machine.host, sides);
            }
            seconds(5).await;
            assert!(is_degraded(watching).await);
            missing.power_off();
            seconds(10).await;
            assert!(!is_degraded(watching).await);
        },
    );
}
