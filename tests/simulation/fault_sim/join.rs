//! A fourth member joins a group with objects.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::{
    SETTLE_TIMEOUT,
    scenario::{self, Group},
    setup::start_in_order,
};
use crate::{World, base_config, network::Conditions, until};
use nomad_core::{model::object::ObjectId, register::is_replica};
use nomad_service::WriteOptions;

const OBJECTS: usize = 1_000;
const VALUE: [u8; 1_024] = [7; 1_024];

/// Returns all bytes sent during the join, and the value bytes that the joiner keeps.
async fn measure_join(world: World) -> Result<(i64, i64), String> {
    let config = base_config();
    start_in_order(&world, &config, 1, 3).await?;
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    let (members, ids) = (world.machines(), (0..OBJECTS).map(|n| format!("object:{n}")));
    let ids: Vec<_> = ids.collect();
    let put = async |id: &String| {
        let put = members[0]
            .call(|node| async move { node.put(id, &VALUE[..], WriteOptions::safe()).await });
        put.await.unwrap().unwrap();
    };
    for some in ids.chunks(50) {
        join_all(some.iter().map(put)).await;
    }
    sleep(Duration::from_secs(5)).await;

    let before = world.network.traffic();
    let joiner = world.add(&config, members[0].config.node.position, false, &members);
    joiner.start().await;
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    let sent = world.network.traffic().since(&before);

    let (node, table) = (joiner.id().unwrap(), joiner.group().unwrap());
    let is_replicated =
        |id: &&String| is_replica(node, &ObjectId::parse(id).unwrap(), table.configuration());
    let replicated = ids.iter().filter(is_replicated).count();
    let stored = joiner.read(|node| (node.backend().store_stats)().1.register_writes);
    assert_eq!(stored, Some(replicated as u64), "each is written once");
    Ok((sent.total_bytes(), (replicated * VALUE.len()) as i64))
}

#[test]
fn join_sends_little_more_than_the_joiner_keeps() {
    let conditions = Conditions { base_ms: 1.0, side_ms: 0.0, jitter: 0.5, loss: 0.0 };
    let (sent, replicated) = crate::run(1, conditions, measure_join).unwrap();
    println!("{sent} bytes sent, {replicated} stored");
    assert!(replicated > 0 && sent <= 2 * replicated, "{sent} bytes sent, {replicated} stored");
}

#[test]
fn join_is_abandoned_if_the_joiner_dies_with_another_member() {
    scenario::run(
        |_| {},
        async |world: World, [group]: [Group; 1]| {
            let ids = scenario::ids("object", 200);
            group.put(&ids, "old", None).await;
            let leader = &group.members[0];
            let joiner = world.add(&leader.config, group.site, false, &group.members);
            joiner.start().await;
            while !leader.group().unwrap().configuration().is_joint() {
                sleep(Duration::from_millis(1)).await;
            }
            joiner.power_off();
            group.members[2].power_off();
            sleep(Duration::from_secs(10)).await;
            let put = async |id: &String| {
                let options = WriteOptions::safe();
                leader.call(|node| async move { node.update(id, "new", options).await }).await
            };
            let results = join_all(ids.iter().map(put)).await;
            assert_eq!(results.into_iter().flatten().flatten().count(), ids.len());
            assert_eq!(leader.group().unwrap().forced, 0, "no object has lost its majority");
            join_all([joiner.start(), group.members[2].start()]).await;
            until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
            assert_eq!(leader.group().unwrap().count(), 4);
        },
    );
}
