//! Objects for which no holder has space are counted until they have a copy or are gone.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, ids, retry, run, seconds},
};
use crate::{Machine, until};
use nomad_config::Config;
use nomad_service::WriteOptions;

static VALUE: [u8; 60_000] = [7; 60_000];
/// A holder has space for this many values.
const FITTING: usize = 17;
const REFUSED: usize = 16;
/// Far less than the eight hours between two republications.
const COUNT_TIMEOUT: Duration = Duration::from_secs(600);

fn configure(config: &mut Config) {
    (config.overlay.max_bytes, config.overlay.bandwidth) = (1 << 20, 100 << 20);
}

fn metric(machine: &Machine, name: &str) -> Option<usize> {
    let text = machine.read(|node| node.backend().metrics.encode())?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    value.parse::<f64>().ok().map(|value| value as usize)
}

pub(super) fn total(group: &Group, name: &str) -> Option<usize> {
    group.members.iter().map(|member| metric(member, name)).sum()
}

async fn await_count(group: &Group, is_expected: impl Fn(usize) -> bool) {
    let check = || match total(group, "nomad_objects_without_copy") {
        Some(count) if is_expected(count) => Ok(()),
        count => Err(format!("the count of objects without a copy is {count:?}")),
    };
    until(COUNT_TIMEOUT, check).await.unwrap();
}

/// Fills the other group's nodes, and creates more objects. Returns those with a copy, and those without.
async fn overfill(home: &Group) -> [Vec<String>; 2] {
    let sets = [ids("copied", FITTING), ids("refused", REFUSED)];
    for ids in &sets {
        let create = async |id: &String| {
            let options = WriteOptions::safe();
            retry(&home.members[0], async |node| node.put(id, &VALUE[..], options.clone()).await)
                .await
        };
        join_all(ids.iter().map(create)).await;
        seconds(5).await;
    }
    assert_eq!(total(home, "nomad_overlay_published_total"), Some(FITTING));
    await_count(home, |count| count == REFUSED).await;
    sets
}

async fn delete(machine: &Arc<Machine>, ids: &[String]) {
    for id in ids {
        retry(machine, async |node| node.delete(id, WriteOptions::safe()).await).await;
    }
}

#[test]
fn count_of_objects_without_a_copy_falls_with_deletes_and_with_free_space() {
    run(configure, async |_, [home, other]: [Group; 2]| {
        let [copied, refused] = overfill(&home).await;
        // Not through the member that has counted them.
        delete(&home.members[1], &refused[..3]).await;
        await_count(&home, |count| count == REFUSED - 3).await;
        delete(&home.members[1], &copied).await;
        await_count(&home, |count| count == 0).await;

        home.power_off();
        other.adopt(&home).await;
        let adopted = other.get(&refused[3..]).await;
        assert!(adopted.into_iter().all(|object| object.unwrap().value == VALUE[..]));
    });
}

#[test]
fn objects_without_a_copy_are_counted_again_after_a_restart() {
    run(configure, async |world, [home, _]: [Group; 2]| {
        overfill(&home).await;
        // Their changes are no longer recent, which would have them published again.
        seconds(180).await;
        home.members.iter().for_each(|member| member.kill());
        join_all(home.members.iter().map(|member| member.start())).await;
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        await_count(&home, |count| count > 0).await;
    });
}
