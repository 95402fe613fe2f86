//! Only a member that is cut off has accepted a transaction's commit, so its group aborts the
//! transaction. When that member returns, all of the transaction takes effect or none.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::{
    fixture::{
        CUT_SIDE, Shape, form_a_group, found_group, has_left, is_member, replicas_among, set_sides,
        wait_until,
    },
    schedules::{SUCCESSOR, numbers, reunite, start_two_groups},
};
use crate::{
    Machine, World,
    fault_sim::scenario::{Group, ids, seconds, simulate},
};
use nomad_core::model::edit::Increment;
use nomad_node::{Node, Transaction};

const PAYMENTS: usize = 40;

/// Each payment adds one to a primary and to the secondary with the same index.
struct Payments {
    primaries: Vec<String>,
    secondaries: Vec<String>,
}

impl Payments {
    async fn create(home: &Group, other: &Group) -> Self {
        let payments = Self { primaries: ids("a", PAYMENTS), secondaries: ids("b", PAYMENTS) };
        home.put(&payments.primaries, "0", None).await;
        other.put(&payments.secondaries, "0", None).await;
        payments
    }

    /// Runs the payments at the last member of `home`, and cuts it off `delay_ms` after its first
    /// commit. Waits until it has given its group up. Returns whether it had a lone commit.
    async fn cut_coordinator(&self, world: &World, home: &Group, delay_ms: u64) -> bool {
        let (others, cut_off) = home.members.split_at(home.members.len() - 1);
        let coordinator = &cut_off[0];
        seconds(2).await;
        let cut = async {
            while !self.primaries.iter().any(|id| coordinator.has_commit(id)) {
                sleep(Duration::from_millis(1)).await;
            }
            sleep(Duration::from_millis(delay_ms)).await;
            set_sides(world, cut_off, CUT_SIDE);
        };
        tokio::join!(join_all((0..PAYMENTS).map(|index| self.pay(coordinator, index))), cut);
        let mut committed = self.primaries.clone();
        committed.retain(|id| coordinator.has_commit(id));
        if !numbers(home, &committed).await.contains(&0) {
            return false;
        }
        let is_resolved = || {
            has_left(coordinator, &home.name)
                && others.iter().all(|it| it.group().is_some_and(|it| !is_member(coordinator, &it)))
                && !world.running().iter().any(|it| it.host != coordinator.host && it.has_intent())
        };
        wait_until("the member or an intent remains", is_resolved).await.unwrap();
        true
    }

    /// The payments start one after another, so that the cut meets some in their commit.
    async fn pay(&self, at: &Machine, index: usize) {
        sleep(Duration::from_millis(index as u64)).await;
        let payment = Transaction::new()
            .increment(&self.primaries[index], Increment::by(1))
            .increment(&self.secondaries[index], Increment::by(1));
        at.call(|node: Arc<Node>| async move { node.transaction(payment).await }).await;
    }

    async fn assert_none_is_torn(&self, at: &Group) {
        let primaries = numbers(at, &self.primaries).await;
        let secondaries = numbers(at, &self.secondaries).await;
        let torn: Vec<_> = (0..PAYMENTS).filter(|n| primaries[*n] != secondaries[*n]).collect();
        assert!(torn.is_empty(), "the payments {torn:?} are torn");
    }
}

/// Runs a scenario with ever later cuts, until it returns that the cut has left a lone commit.
/// Messages that are on their way at the cut still arrive, so not every cut does.
fn search_cut(scenario: impl AsyncFn(World, u64) -> bool) {
    let has_lone_commit = |delay_ms| {
        let mut is_found = false;
        simulate(1, async |world: World| is_found = scenario(world, delay_ms).await);
        is_found
    };
    assert!((0..30).any(has_lone_commit), "no commit was accepted by one replica alone");
}

#[test]
fn lone_commit_tears_no_transaction_after_its_group_has_ended() {
    search_cut(async |world: World, delay_ms| {
        let [home, successor] = start_two_groups(&world, SUCCESSOR).await;
        let payments = Payments::create(&home, &successor).await;
        if !payments.cut_coordinator(&world, &home, delay_ms).await {
            return false;
        }
        let merged = [&successor.members[..], &home.members[..2]].concat();
        wait_until("the groups do not merge", || form_a_group(&merged)).await.unwrap();
        reunite(&world).await;
        payments.assert_none_is_torn(&successor).await;
        true
    });
}

#[test]
fn lone_commit_tears_no_transaction_after_its_group_is_lost() {
    search_cut(async |world: World, delay_ms| {
        let [home, adopter] = start_two_groups(&world, Shape::full(3)).await;
        let payments = Payments::create(&home, &adopter).await;
        if !payments.cut_coordinator(&world, &home, delay_ms).await {
            return false;
        }
        // Everything is published, so the loss itself tears nothing.
        seconds(5).await;
        home.members[..2].iter().for_each(|machine| machine.destroy());
        adopter.adopt(&home).await;
        payments.assert_none_is_torn(&adopter).await;
        reunite(&world).await;
        payments.assert_none_is_torn(&adopter).await;
        true
    });
}

#[test]
fn lone_commit_tears_no_transaction_of_a_standalone_group() {
    search_cut(async |world: World, delay_ms| {
        let home = found_group(&world, Shape::full(5)).await.unwrap();
        let table = home.members[0].group().unwrap();
        // The coordinator is a replica of each primary, and of no secondary.
        let choose = |prefix, count| {
            let is_placed = |id: &String| replicas_among(&home.members[4..], id, &table) == count;
            ids(prefix, 10 * PAYMENTS).into_iter().filter(is_placed).take(PAYMENTS).collect()
        };
        let payments = Payments { primaries: choose("a", 1), secondaries: choose("b", 0) };
        home.put(&payments.primaries, "0", None).await;
        home.put(&payments.secondaries, "0", None).await;
        if !payments.cut_coordinator(&world, &home, delay_ms).await {
            return false;
        }
        reunite(&world).await;
        payments.assert_none_is_torn(&home).await;
        true
    });
}
