//! Fixed schedules in which a merge of two groups is delayed.

use tokio::time::sleep;

use super::{
    fixture::{
        CUT_SIDE, MAIN_SIDE, REPAIR_INTERVAL, Shape, form_a_group, found_group, set_sides, settle,
        start_new_nodes, wait_until,
    },
    schedules::reunite,
};
use crate::{
    World,
    fault_sim::scenario::{ids, retry, seconds, simulate},
};
use nomad_service::WriteOptions;

#[test]
fn delete_during_a_merge_is_not_undone_by_the_last_member() {
    simulate(1, async |world: World| {
        let home = found_group(&world, Shape::full(3)).await.unwrap();
        let notes = ids("note", 10);
        home.put(&notes, "", None).await;
        let last = &home.members[2];
        wait_until("objects are missing", || notes.iter().all(|id| last.has_object(id)))
            .await
            .unwrap();
        let shape = Shape { size: 1, capacity: 8, is_permanent: true };
        let target = found_group(&world, shape).await.unwrap();
        // The last member learns that its group is dissolved, but cannot reach the target.
        set_sides(&world, &home.members[..2], MAIN_SIDE | CUT_SIDE);
        set_sides(&world, &home.members[2..], CUT_SIDE);
        let others = [&target.members[..], &home.members[..2]].concat();
        wait_until("the groups do not merge", || form_a_group(&others)).await.unwrap();
        assert!(last.group().is_none());
        last.kill();
        seconds(2).await;

        for id in &notes {
            retry(&others[0], async |node| node.delete(id, WriteOptions::safe()).await).await;
        }
        sleep(5 * REPAIR_INTERVAL).await;
        last.start().await;
        reunite(&world).await;
        assert!(target.get(&notes).await.iter().all(Option::is_none), "deleted objects are back");
    });
}

/// The better group's adverts arrive through a full group that both sides reach.
#[test]
fn group_admits_a_node_while_it_tries_to_merge_into_an_unreachable_one() {
    simulate(1, async |world: World| {
        let relay = found_group(&world, Shape::full(3)).await.unwrap();
        let better = Shape { size: 1, capacity: 3, is_permanent: true };
        let better = found_group(&world, better).await.unwrap();
        settle(&world).await.unwrap();
        set_sides(&world, &relay.members, MAIN_SIDE | CUT_SIDE);
        set_sides(&world, &better.members, CUT_SIDE);
        let new = start_new_nodes(&world, 1, &relay.members[0]).await.unwrap();
        let next = start_new_nodes(&world, 1, &new[0]).await.unwrap();
        assert!(form_a_group(&[new, next].concat()));
    });
}
