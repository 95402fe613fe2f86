//! A node's fast reads and writes see its transactions, whichever replicas apply them first.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use super::{SETTLE_TIMEOUT, setup::start_in_order};
use crate::{World, base_config, network::Conditions, until};
use nomad_core::model::change::Condition;
use nomad_node::{Node, Transaction};
use nomad_service::{ReadOptions, ServiceError, WriteOptions};

async fn replace_and_read(node: Arc<Node>) -> Result<(), ServiceError> {
    for round in 1..=60 {
        let [old, new] = [round - 1, round].map(|number| format!("object:{number}"));
        node.transaction(Transaction::new().delete(&old).put(&new, "")).await?;
        for ms in 0..20 {
            for (id, exists) in [(&new, true), (&old, false)] {
                let found = node.get(id, ReadOptions::fast()).await?;
                assert_eq!(found.is_some(), exists, "{id}, {ms} ms after the commit");
            }
            sleep(Duration::from_millis(1)).await;
        }

        // A transaction on one object has no intent.
        let only = format!("only:{round}");
        node.transaction(Transaction::new().put(&only, "")).await?;
        node.transaction(Transaction::new().delete(&only)).await?;
        node.put(&only, "", WriteOptions::fast().when(Condition::Absent)).await?;
        assert!(node.get(&only, ReadOptions::fast()).await?.is_some(), "{only} after its create");
    }
    Ok(())
}

#[test]
fn fast_operations_see_the_nodes_transactions() {
    // Messages are quicker than disks. Of five members, two are no replica of an object.
    let conditions = Conditions { base_ms: 0.1, side_ms: 0.0, jitter: 0.5, loss: 0.0 };
    crate::run(1, conditions, async |world: World| {
        start_in_order(&world, &base_config(), 1, 5).await.unwrap();
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        world.machines()[1].call(replace_and_read).await.unwrap().unwrap();
    });
}
