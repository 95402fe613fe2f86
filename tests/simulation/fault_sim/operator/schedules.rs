//! Directed schedules in which a command or an error could mislead the operator.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::{
    SITES,
    commands::{self, Problem, advice_in, status},
    name_of, start_groups, start_node,
};
use crate::{
    Machine, World,
    fault_sim::{
        SETTLE_TIMEOUT,
        scenario::{Group, heal, ids, seconds, simulate},
    },
    until,
};

fn run<const N: usize>(sizes: [usize; N], scenario: impl AsyncFnOnce(World, [Group; N])) {
    simulate(1, async |world: World| {
        let groups = start_groups(&world, &sizes).await.unwrap();
        assert!(groups.iter().map(|group| group.members.len()).eq(sizes));
        scenario(world, groups.try_into().ok().unwrap()).await;
    });
}

async fn until_dead(at: &Machine, member: &Machine) {
    let id = member.id().unwrap().to_string();
    let is_dead = || status(at).members.iter().any(|it| it.node_id == id && it.state == "dead");
    let check = || is_dead().then_some(()).ok_or("the member is not dead".to_owned());
    until(SETTLE_TIMEOUT, check).await.unwrap();
}

fn names(problem: &Problem, machine: &Machine) -> bool {
    problem.detail.contains(name_of(machine))
        || problem.detail.contains(&machine.id().unwrap().to_string())
}

/// The first member is the super-peer.
fn check_leave_beside_a_dead_member(leaver: usize) {
    run([3], async |world, [group]| {
        let (ids, leaver, dead) = (ids("van", 4), &group.members[leaver], &group.members[2]);
        group.put(&ids, "1", None).await;
        dead.kill();
        until_dead(leaver, dead).await;
        let response = commands::call(leaver, "POST", "leave").await;
        seconds(15).await;
        let mut reads = Vec::new();
        for at in &group.members[..2] {
            reads.extend(join_all(ids.iter().map(|id| commands::get(at, id))).await);
        }
        let failed = reads.iter().find(|read| !matches!(read, Ok(Some(_))));
        assert!(failed.is_none(), "after {response:?}, a safe read gets {failed:?}");
        let refusal = response.expect_err("the leave is accepted");
        assert!(refusal.status != 504 && names(&refusal, dead), "{refusal:?}");
        assert!(leaver.is_ready());

        dead.start().await;
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        commands::begin_leave(leaver).await.unwrap();
        commands::until_left(leaver, SETTLE_TIMEOUT).await.unwrap();
    });
}

#[test]
fn leave_of_a_peer_beside_a_dead_member_is_refused() {
    check_leave_beside_a_dead_member(1);
}

#[test]
fn leave_of_the_super_peer_beside_a_dead_member_is_refused() {
    check_leave_beside_a_dead_member(0);
}

#[test]
fn init_of_a_node_that_has_seen_a_lost_group_founds_a_network() {
    run([1], async |world, [lost]| {
        let node = start_node(&world, SITES[0], false).await;
        while status(&node).state != "joining" {
            sleep(Duration::from_millis(1)).await;
        }
        lost.members[0].destroy();
        seconds(60).await;
        assert!(node.group().is_none());
        assert!(
            commands::init(&node).await.unwrap(),
            "init is ignored: {:?}",
            status(&node).reason
        );
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        commands::create(&node, "new").await.unwrap();
    });
}

#[test]
fn node_that_a_lost_group_may_have_admitted_names_init_after_a_long_silence() {
    run([1], async |world, [lost]| {
        let node = start_node(&world, SITES[0], false).await;
        while lost.members[0].group().unwrap().entries.len() == 1 {
            sleep(Duration::from_millis(1)).await;
        }
        lost.isolate(&world);
        lost.members[0].destroy();
        let advises_init = || status(&node).reason.unwrap().contains("`nomad init`");
        seconds(60).await;
        assert!(status(&node).state == "joining" && !advises_init(), "{:?}", status(&node).reason);
        seconds(300).await;
        assert!(advises_init(), "{:?}", status(&node).reason);
        assert!(commands::init(&node).await.unwrap());
    });
}

/// After its recovery, the root waits for all groups before it changes the table.
#[test]
fn recovered_root_declares_a_group_lost() {
    run([3, 1], async |_, [root, lost]| {
        let (ids, at) = (ids("van", 4), &root.members[0]);
        lost.put(&ids, "1", Some(lost.site)).await;
        seconds(3).await;
        lost.members.iter().chain(&root.members[1..]).for_each(|machine| machine.destroy());
        seconds(30).await;
        let gone = Vec::from_iter(root.members[1..].iter().map(|it| it.id().unwrap().to_string()));
        commands::call(at, "POST", &format!("recover?lost={}", gone.join(","))).await.unwrap();
        seconds(30).await;
        commands::adopt(at, &[&lost.name]).await.unwrap();
        seconds(30).await;
        for id in &ids {
            assert!(commands::get(at, id).await.unwrap().is_some(), "{id}");
        }
    });
}

/// Returns the errors of a read, of creates in the slots of all groups, of a query and of a listing.
async fn problems(at: &Machine, id: &str, new_prefix: &str) -> Vec<Problem> {
    let new = ids(new_prefix, 8);
    let (read, creates, query, listing) = tokio::join!(
        commands::get(at, id),
        join_all(new.iter().map(|id| commands::create(at, id))),
        commands::query_all(at),
        commands::call(at, "GET", "objects"),
    );
    let creates = creates.into_iter().filter_map(Result::err);
    read.err().into_iter().chain(creates).chain(query.err()).chain(listing.err()).collect()
}

/// `remedy` gets a live member and the dead one.
fn check_adoption_beside_a_dead_member(remedy: impl AsyncFnOnce(&Machine, &Machine)) {
    run([3, 3], async |_, [adopter, lost]| {
        let (ids, at, dead) = (ids("van", 4), &adopter.members[0], &adopter.members[2]);
        lost.put(&ids, "1", Some(lost.site)).await;
        seconds(3).await;
        dead.kill();
        lost.members.iter().for_each(|machine| machine.destroy());
        until_dead(at, dead).await;
        commands::adopt(at, &[&lost.name]).await.unwrap();
        seconds(10).await;
        let problems = problems(at, &ids[0], "early").await;
        assert!(at.network_table().unwrap().is_adopting(), "the adoption does not wait");
        let wrong = problems.iter().find(|problem| problem.advises("adopt"));
        assert!(wrong.is_none(), "{wrong:?}");
        let is_useful = |problem: &Problem| problem.advises("remove") || names(problem, dead);
        assert!(problems.iter().any(is_useful), "{problems:?}");
        let advice = problems.iter().flat_map(|problem| advice_in(&problem.detail));
        for node in advice.filter(|it| it.command == "remove").flat_map(|it| it.arguments) {
            assert!(node == name_of(dead) || node == dead.id().unwrap().to_string(), "{node}");
        }

        remedy(at, dead).await;
        let has_ended = || !at.network_table().unwrap().is_adopting();
        let check = || has_ended().then_some(()).ok_or("the adoption goes on".to_owned());
        until(SETTLE_TIMEOUT, check).await.unwrap();
        assert_eq!(adopter.get(&ids).await.iter().flatten().count(), ids.len());
        adopter.put(&self::ids("late", 8), "1", None).await;
    });
}

#[test]
fn adoption_beside_a_dead_member_advises_its_removal_and_ends_with_it() {
    check_adoption_beside_a_dead_member(async |at, dead| {
        commands::remove(at, dead).await.unwrap();
    });
}

#[test]
fn adoption_beside_a_dead_member_advises_no_adoption_and_ends_with_its_start() {
    check_adoption_beside_a_dead_member(async |_, dead| dead.start().await);
}

/// The silent group is the root if `silent` is 0.
fn check_advice_on_a_silent_group(silent: usize) {
    run([1, 1], async |world, groups| {
        let (at, silent) = (&groups[1 - silent].members[0], &groups[silent]);
        let ids = ids("van", 1);
        silent.put(&ids, "1", Some(silent.site)).await;
        let check_short_silence = async |new_prefix: &str| {
            silent.isolate(&world);
            seconds(2).await;
            let problems = problems(at, &ids[0], new_prefix).await;
            assert!(problems.len() > 3, "{problems:?}");
            let wrong = Vec::from_iter(problems.iter().filter(|problem| problem.advises("adopt")));
            assert!(wrong.is_empty(), "after seconds: {wrong:#?}");
        };
        check_short_silence("first").await;

        seconds(600).await;
        let read = commands::get(at, &ids[0]).await.unwrap_err();
        let names_group = advice_in(&read.detail)
            .any(|advice| advice.command == "adopt" && advice.arguments == [&silent.name]);
        assert!(names_group, "after ten minutes: {read:?}");

        // The time counts from the group's last response.
        heal(&world);
        let responds = || status(at).groups.iter().all(|group| group.reachable);
        let check = || responds().then_some(()).ok_or("the group is silent".to_owned());
        until(SETTLE_TIMEOUT, check).await.unwrap();
        check_short_silence("second").await;
    });
}

#[test]
fn errors_advise_an_adoption_only_after_a_long_silence() {
    check_advice_on_a_silent_group(1);
}

#[test]
fn errors_advise_an_adoption_of_the_root_only_after_a_long_silence() {
    check_advice_on_a_silent_group(0);
}
