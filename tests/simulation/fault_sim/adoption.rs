//! A group is restarted, and later declared lost while many other nodes are down.

use std::{sync::Arc, time::Duration};

use futures::future::{join_all, try_join_all};
use tokio::time::sleep;

use super::{
    SETTLE_TIMEOUT,
    clients::{Clients, Response},
    setup::start_in_order,
};
use crate::{Machine, World, base_config, network::Conditions, until};
use nomad_core::{
    model::change::Condition, network_node::update::table_id, register::placement::replicas,
};
use nomad_service::{ErrorKind, ReadOptions, WriteOptions};

const OBJECTS: usize = 60;

/// Returns how many objects were unavailable while their holders were down.
async fn scenario(
    world: World,
    restart: impl AsyncFnOnce(&[Arc<Machine>]),
) -> Result<usize, String> {
    let mut config = base_config();
    (config.node.max_peers, config.node.group.voronoi_grouping) = (5, true);
    start_in_order(&world, &config, 3, 5).await?;
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    let (clients, mut groups) = (Clients::new(&world), world.groups());
    let table = world.running()[0].network_table().unwrap();
    let root = table.root().to_string();
    // The first three members of each group keep running. The declaration needs the table's replicas.
    let root_members = groups.get_mut(&root).unwrap();
    let root_ids = root_members.iter().filter_map(|machine| machine.id()).collect();
    let table_replicas = replicas(&table_id(table.network()), &root_ids, 3);
    root_members.sort_by_key(|machine| !table_replicas.contains(&machine.id().unwrap()));
    let name = groups.keys().find(|name| **name != root).unwrap().clone();
    let lost = groups.remove(&name).unwrap();

    let ids: Vec<_> = (0..OBJECTS).map(|n| format!("object:{n}")).collect();
    for id in &ids {
        let options = WriteOptions::safe().when(Condition::Any);
        let put = clients
            .request_at(&lost[0], id, |node| async move { node.put(id, "1", options).await });
        assert!(matches!(put.await, Response::Done(_)));
    }
    // The last writes are not published yet, and their author stores only some of them.
    restart(&lost).await;
    sleep(Duration::from_secs(30)).await;
    lost.iter().for_each(|machine| machine.destroy());
    let stopped: Vec<_> = groups.values().flat_map(|members| &members[3..]).collect();
    stopped.iter().for_each(|machine| machine.kill());
    sleep(Duration::from_secs(20)).await;
    assert!(groups[&root][0].adopt(&name).await);
    sleep(Duration::from_secs(5)).await;

    let read = async |id: &String| {
        clients.request(id, |node| async move { node.get(id, ReadOptions::safe()).await }).await
    };
    let mut unavailable = 0;
    for response in join_all(ids.iter().map(read)).await {
        if let Response::Refused(error) = response {
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            unavailable += usize::from(error.to_string().contains("its newest copy"));
        }
    }
    join_all(stopped.iter().map(|machine| machine.start())).await;
    let find = async |id: &String| {
        clients.retry(id, |node| async move { node.get(id, ReadOptions::safe()).await }).await
    };
    assert!(try_join_all(ids.iter().map(find)).await?.iter().all(Option::is_some));
    Ok(unavailable)
}

fn run(restart: impl AsyncFnOnce(&[Arc<Machine>])) -> usize {
    let conditions = Conditions { base_ms: 1.0, side_ms: 4.0, jitter: 0.5, loss: 0.0 };
    crate::run(1, conditions, async |world| scenario(world, restart).await).unwrap()
}

async fn power_cycle(machines: &[Arc<Machine>]) {
    machines.iter().for_each(|machine| machine.power_off());
    join_all(machines.iter().map(|machine| machine.start())).await;
}

#[test]
fn adoption_waits_for_stopped_holders() {
    assert!(run(power_cycle) > 0);
}

#[test]
fn changes_are_published_after_unnoticed_restart() {
    run(async |members| power_cycle(&members[..1]).await);
    run(async |members| {
        let killed =
            members[0].read(|node| node.backend().service.system.registry.kill("publisher"));
        assert_eq!(killed, Some(true));
    });
}
