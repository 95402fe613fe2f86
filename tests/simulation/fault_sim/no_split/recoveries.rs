//! An operator recovers a group from members that are lost, and those return all the same.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::{config, start_all, start_network};
use crate::{
    Machine, World,
    fault_sim::{
        SETTLE_TIMEOUT, Summary, check_seeds,
        clients::{Clients, Response, number_in},
        number,
        registers::Registers,
        returns::workload::{losers, retry},
        run_with,
        scenario::{self, heal, ids, isolate, seconds},
    },
    until,
};
use nomad_core::{
    group::control::ControlRequest,
    model::{change::Condition, object::ObjectId},
    register::is_replica,
};
use nomad_node::Node;
use nomad_service::{ReadOptions, WriteOptions};

/// The objects of each kind.
const OBJECTS: usize = 4;
/// Time for the returning members' copies to be merged or reported. A report waits for a minute, and then for the
/// outbox's next attempt, at most 30 s later.
const SALVAGE_SECS: u64 = 100;

async fn put(at: &Machine, ids: &[String], value: &'static str) {
    let options = WriteOptions::safe().when(Condition::Any);
    let put = async |id: &String| {
        scenario::retry(at, async |node| node.put(id, value, options.clone()).await).await
    };
    join_all(ids.iter().map(put)).await;
}

async fn read(at: &Machine, id: &str) -> Result<Option<i64>, String> {
    let get = async || at.call(async |node| node.get(id, ReadOptions::safe()).await).await;
    Ok(retry(id, get).await?.map(|object| number_in(&object.value)))
}

pub(super) async fn recover(at: &Machine, lost: &[Arc<Machine>]) -> bool {
    let lost = lost.iter().map(|machine| machine.id().unwrap().to_string()).collect();
    at.control(ControlRequest::Recover { lost }).await
}

async fn until_recovered(survivors: &[Arc<Machine>], lost: &[Arc<Machine>]) -> Result<(), String> {
    let lists_lost = |machine: &Arc<Machine>| {
        machine
            .group()
            .is_none_or(|table| lost.iter().any(|it| table.entries.contains_key(&it.id().unwrap())))
    };
    for _ in 0..30 {
        seconds(2).await;
        if !lists_lost(&survivors[0]) || recover(&survivors[0], lost).await {
            break;
        }
    }
    let is_done =
        |it: &Arc<Machine>| !lists_lost(it) && it.group().unwrap().change_in_progress().is_none();
    until(SETTLE_TIMEOUT, || {
        survivors.iter().all(is_done).then_some(()).ok_or("no recovery".to_owned())
    })
    .await
}

async fn run_seed(seed: u64, world: World) -> Result<Summary, String> {
    let random = &world.random;
    let size = if random.chance(0.4) { 5 } else { 3 };
    let groups = if size == 3 && random.chance(0.3) { 2 } else { 1 };
    let mut config = config(size);
    // The lost members then remove the survivors first, and so have configurations of their own.
    let is_forked = size == 3 && seed % 4 == 3;
    if is_forked {
        config.group.remove_after = Duration::from_secs(6);
    }
    start_network(&world, &config, groups).await?;
    let mut survivors =
        random.sample(random.sample(world.groups().into_values(), 1).remove(0), size);
    let lost = survivors.split_off(1 + random.below(size - 2));
    let table = survivors[0].group().unwrap();
    let [untouched, missed, changed, deleted] =
        ["untouched", "missed", "changed", "deleted"].map(|it| ids(it, OBJECTS));
    for ids in [&untouched, &missed, &changed, &deleted] {
        put(&survivors[0], ids, "1").await;
    }
    seconds(3).await;

    // Some acknowledged writes reach only the members that are about to be lost.
    let clients = Clients::new(&world);
    isolate(&world, &survivors);
    let write = async |id: &String| {
        let options = WriteOptions::safe().when(Condition::Any);
        let put = |node: Arc<Node>| async move { node.put(id, "2", options).await };
        matches!(clients.request_at(&lost[0], id, put).await, Response::Done(_))
    };
    let (acknowledged, _) =
        tokio::join!(join_all(missed.iter().map(write)), join_all(changed.iter().map(write)));
    if is_forked {
        clients.count("fork");
        seconds(30).await;
    }
    // With their boot markers, they need no survivor's acknowledgement when they return.
    let retains_markers = random.chance(0.7);
    lost.iter().for_each(|it| if retains_markers { it.kill() } else { it.power_off() });
    if random.chance(0.4) {
        clients.count("reboot of the survivors");
        survivors.iter().for_each(|machine| machine.power_off());
        start_all(&world, &survivors).await;
    }
    heal(&world);
    clients.count(if 2 * lost.len() > size { "lost majority" } else { "lost minority" });
    if 2 * lost.len() < size {
        // The voters have a majority once the restarts are confirmed.
        seconds(5).await;
        join_all(survivors.iter().map(|it| it.control(ControlRequest::ConfirmRestart))).await;
    }
    until_recovered(&survivors, &lost).await?;

    let at = &survivors[0];
    for id in &untouched {
        let object = ObjectId::parse(id).unwrap();
        let has_survived =
            survivors.iter().any(|it| is_replica(it.id().unwrap(), &object, table.configuration()));
        if has_survived && read(at, id).await? != Some(1) {
            return Err(format!("{id} is lost although a replica has survived"));
        }
    }
    put(at, &[&changed[..], &deleted[..]].concat(), "3").await;
    for id in &deleted {
        scenario::retry(at, async |node| node.delete(id, WriteOptions::safe()).await).await;
    }

    // The clients use the returning members from their first moment.
    let registers = Registers::start(&clients);
    seconds(2).await;
    start_all(&world, &lost).await;
    seconds(10).await;
    clients.stop().await;
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    seconds(SALVAGE_SECS).await;
    registers.check().await?;
    let mut retained = Vec::new();
    for members in world.groups().into_values() {
        retained
            .extend(retry("the lost-and-found", async || members[0].operate(losers).await).await?);
    }
    let missed =
        missed.iter().zip(acknowledged).filter_map(|(id, is_done)| is_done.then_some((id, 2)));
    for (id, value) in missed.chain(untouched.iter().map(|id| (id, 1))) {
        clients.count(if value == 2 { "missed write" } else { "untouched object" });
        let is_retained = retained.iter().any(|it| it.id == *id && it.value == Some(value));
        if read(at, id).await? != Some(value) && !is_retained {
            return Err(format!("neither {id} nor the lost-and-found has {value}"));
        }
    }
    for (id, expected) in
        changed.iter().map(|id| (id, Some(3))).chain(deleted.iter().map(|id| (id, None)))
    {
        let found = read(&lost[0], id).await?;
        if found != expected {
            return Err(format!(
                "a returning member has changed {id} from {expected:?} to {found:?}"
            ));
        }
    }
    clients.result()?;
    Ok(Summary { digest: world.network.digest(), counts: clients.counts() })
}

#[test]
fn recovered_group_is_unharmed_by_the_return_of_its_lost_members() {
    let is_long = number("NOMAD_LONG").is_some();
    let counts = check_seeds(if is_long { 16 } else { 1 }, |seed| run_with(seed, run_seed));
    assert!(counts.contains_key("succeeded"), "the checks had nothing to check");
    if is_long && number("NOMAD_SEED").is_none() {
        let kinds =
            ["lost majority", "lost minority", "fork", "reboot of the survivors", "missed write"];
        let missing = Vec::from_iter(kinds.iter().filter(|kind| !counts.contains_key(*kind)));
        assert!(missing.is_empty(), "no seed has had {missing:?}");
    }
}
