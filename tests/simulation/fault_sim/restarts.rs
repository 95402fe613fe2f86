//! A restarted node calls no query complete that lacks a group.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{
    SETTLE_TIMEOUT,
    setup::{random_position, start_in_order},
};
use crate::{Machine, World, base_config, network::Conditions, until};
use nomad_config::Config;
use nomad_core::{
    model::{change::Condition, position::Spot},
    spatial::SpatialQuery,
    world::Position,
};
use nomad_node::Node;
use nomad_service::{ErrorKind, ReadOptions, ServiceError, WriteOptions};

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

struct Group {
    name: String,
    members: Vec<Arc<Machine>>,
    /// The objects whose home it is.
    ids: Vec<String>,
}

impl Group {
    /// Creates objects at the site of these members.
    async fn fill(members: Vec<Arc<Machine>>, count: usize) -> Self {
        let name = members[0].group().unwrap().name.clone();
        let ids: Vec<_> = (0..count).map(|n| format!("{name}:{n}")).collect();
        for id in &ids {
            retry(&members[0], async |node| {
                let spot = Some(Spot::of(members[0].config.node.position));
                let options = WriteOptions { spot, ..WriteOptions::safe().when(Condition::Any) };
                node.put(id, "", options).await.map(Some)
            })
            .await;
        }
        Self { name, members, ids }
    }
}

/// Repeats a request while it returns `None` or a temporary error.
async fn retry<T>(
    machine: &Machine,
    request: impl AsyncFn(Arc<Node>) -> Result<Option<T>, ServiceError>,
) -> T {
    let temporary = [ErrorKind::Unavailable, ErrorKind::OutcomeUnknown];
    let attempts = async {
        loop {
            match machine.call(|node| request(node)).await.unwrap() {
                Ok(Some(value)) => return value,
                Err(error) if !temporary.contains(&error.kind()) => panic!("{error}"),
                _ => sleep(RETRY_INTERVAL).await,
            }
        }
    };
    timeout(RETRY_TIMEOUT, attempts).await.expect("the request succeeds")
}

/// Asserts that the first result that is called complete has exactly the objects of `homes`.
async fn assert_first_complete_result(machine: &Machine, options: ReadOptions, homes: &[Group]) {
    let found: BTreeSet<_> = retry(machine, async |node| {
        let query = SpatialQuery::near(Position::default(), 1_000);
        let page = node.find_spatial(query, options).await?;
        let ids = page.items.iter().map(|(_, item)| item.id.to_string());
        Ok(page.is_complete.then(|| ids.collect()))
    })
    .await;
    assert_eq!(found, homes.iter().flat_map(|home| home.ids.clone()).collect());
}

fn config(size: usize) -> Config {
    let mut config = base_config();
    (config.node.max_peers, config.node.storage.replication_factor) = (size, size);
    config.node.group.voronoi_grouping = true;
    config.group.remove_after = Duration::from_secs(3_600);
    config
}

/// Runs a scenario on `N` groups with `size` members and `objects` each. The first is the root.
fn run<const N: usize>(size: usize, objects: usize, scenario: impl AsyncFnOnce(World, [Group; N])) {
    let conditions = Conditions { base_ms: 1.0, side_ms: 4.0, jitter: 0.5, loss: 0.0 };
    crate::run(1, conditions, async |world: World| {
        start_in_order(&world, &config(size), N, size).await.unwrap();
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        let root = world.running()[0].network_table().unwrap().root().to_string();
        let fill = |members| Group::fill(members, objects);
        let mut groups = join_all(world.groups().into_values().map(fill)).await;
        groups.sort_by_key(|group| group.name != root);
        let Ok(groups) = groups.try_into() else { panic!("there are not {N} groups") };
        scenario(world, groups).await;
    });
}

#[test]
fn restarted_node_reports_no_partial_result_as_complete() {
    run(1, 10, async |_, groups: [Group; 3]| {
        for options in [ReadOptions::safe(), ReadOptions::fast()] {
            for machine in groups.iter().rev().flat_map(|group| &group.members) {
                machine.kill();
                machine.start().await;
                assert_first_complete_result(machine, options, &groups).await;
            }
        }
    });
}

#[test]
fn restarted_member_finds_objects_of_a_new_group() {
    run(3, 0, async |world, [root, other]| {
        let restarted = &root.members[2];
        restarted.kill();
        let (site, mut members) = (random_position(&world.random), Vec::new());
        for is_founder in [true, false, false] {
            let member = world.add(&config(3), site, is_founder, &other.members);
            member.start().await;
            members.push(member);
            sleep(Duration::from_secs(10)).await;
        }
        let new = Group::fill(members, 1).await;
        assert!(new.members[0].network_table().unwrap().can_host(&new.name));
        assert_eq!(world.groups().len(), 3);
        restarted.start().await;
        assert_first_complete_result(restarted, ReadOptions::fast(), &[new]).await;
    });
}
