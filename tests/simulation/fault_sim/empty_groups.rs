//! A group without objects meets the network while one of its members is down.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, heal, ids, retry, run, seconds},
};
use crate::{World, until};
use nomad_core::world::Position;
use nomad_node::Node;
use nomad_service::{ErrorKind, WriteOptions};

/// Longer than a group tries to reach all its members before it asks to be listed.
const JOIN_TIME: Duration = Duration::from_secs(60);

/// Starts a group of three apart from the network.
async fn start_apart(world: &World, other: &Group) -> Group {
    let (config, site) = (&other.members[0].config, Position { x: 5.0, y: 9.0 });
    let founder = world.add(config, site, true, &other.members);
    let add_member = || world.add(config, site, false, std::slice::from_ref(&founder));
    let members = vec![Arc::clone(&founder), add_member(), add_member()];
    let group = Group { name: String::new(), site, members };
    group.isolate(world);
    for member in &group.members {
        member.start().await;
    }
    founder.init().await;
    let has_formed = || {
        let tolerates = founder.read(|node| node.status().tolerates);
        let is_stable = founder.group().is_some_and(|it| !it.configuration().is_joint());
        (is_stable && tolerates == Some(1)).then_some(()).ok_or("it has not formed".to_owned())
    };
    until(SETTLE_TIMEOUT, has_formed).await.unwrap();
    Group { name: founder.group().unwrap().name.clone(), ..group }
}

async fn until_listed(at: &Group, group: &Group) -> Result<(), String> {
    let is_listed = || {
        let table = at.members[0].network_table().unwrap();
        table.entry(&group.name).map(drop).ok_or("it is not listed".to_owned())
    };
    until(JOIN_TIME, is_listed).await
}

async fn create(group: &Group, id: &str) -> Result<(), ErrorKind> {
    let put = |node: Arc<Node>| async move { node.put(id, "new", WriteOptions::safe()).await };
    group.members[0].call(put).await.unwrap().map(drop).map_err(|error| error.kind())
}

#[test]
fn empty_group_that_joins_without_a_member_and_loses_another_blocks_no_create() {
    run(
        |_| {},
        async |world: World, [old, _]: [Group; 2]| {
            let new = start_apart(&world, &old).await;
            new.members[2].kill();
            heal(&world);
            // Whether the table lists such a group is left open.
            let _ = until_listed(&old, &new).await;
            new.members[1].kill();
            seconds(20).await;
            let ids = ids("new", 20);
            let created = join_all(ids.iter().map(|id| create(&old, id))).await;
            assert_eq!(created, vec![Ok(()); ids.len()]);

            join_all(new.members.iter().map(|member| member.start())).await;
            until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
            assert_eq!(new.get(&ids).await.iter().flatten().count(), ids.len());
        },
    );
}

#[test]
fn group_with_an_object_that_joins_without_a_member_keeps_its_id() {
    run(
        |_| {},
        async |world: World, [old, _]: [Group; 2]| {
            let new = start_apart(&world, &old).await;
            retry(&new.members[0], async |node| node.put("own", "", WriteOptions::safe()).await)
                .await;
            new.members[2].kill();
            heal(&world);
            until_listed(&old, &new).await.unwrap();
            seconds(5).await;
            assert_eq!(create(&old, "own").await, Err(ErrorKind::Exists));
        },
    );
}
