//! Reports in a network: the batches in which they reach their home (home rule 22), and their deferred publication (home
//! rule 23).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use parking_lot::Mutex;
use serde_json::Value;

use super::{
    FAULTS_DURATION, SETTLE_TIMEOUT, Summary, check_seeds,
    clients::{Clients, Response},
    creates::Creates,
    injector::Injector,
    number, run_with,
    scenario::{Group, ids, retry, run, seconds},
    setup::{random_position, start_network_with},
};
use crate::{Machine, World, until};
use nomad_config::Config;
use nomad_core::{
    model::{object::Object, position::Spot, time::UnixSecs},
    world::Position,
};
use nomad_node::{Move, Node};
use nomad_service::{ReadOptions, WriteOptions};

fn defer_reports(config: &mut Config) {
    config.overlay.defer_reports = true;
}

fn report(at: Position, patch: String) -> Move {
    Move::to(Spot::of(at)).patch(patch).upsert()
}

/// Has all vans report at once, with this number as `n`.
async fn report_all(world: &World, machine: &Machine, vans: &[String], at: Position, n: u64) {
    let report = report(at, format!(r#"{{"n":{n}}}"#)).recorded_at(world.wall());
    let send = async |id: &String| {
        retry(machine, async |node| node.apply_move(id, report.clone(), WriteOptions::safe()).await)
            .await
    };
    join_all(vans.iter().map(send)).await;
}

fn value_of(object: &Object) -> Value {
    serde_json::from_slice(&object.value).unwrap()
}

/// Returns the publications that 20 reports of a van cause, one every two seconds and at each node in turn.
fn publications_per_van(configure: fn(&mut Config)) -> f64 {
    let mut count = 0.0;
    run(configure, async |world, [home, other]: [Group; 2]| {
        let vans = ids("van", 20);
        report_all(&world, &home.members[0], &vans, home.site, 0).await;
        seconds(40).await;
        let published = |it: &Arc<Machine>| it.metric("nomad_overlay_published_total");
        let before: f64 = home.members.iter().map(published).sum();
        for (n, machine) in (1..=20).zip(home.members.iter().chain(&other.members).cycle()) {
            report_all(&world, machine, &vans, home.site, n).await;
            seconds(2).await;
        }
        seconds(22).await;
        count = (home.members.iter().map(published).sum::<f64>() - before) / vans.len() as f64;
        home.power_off();
        other.adopt(&home).await;
        assert!(other.get(&vans).await.iter().all(|it| value_of(it.as_ref().unwrap())["n"] == 20));
    });
    println!("{count} publications for 20 reports");
    count
}

#[test]
fn report_costs_a_publication_unless_deferred_ones_share_that_of_their_period() {
    assert_eq!(publications_per_van(|_| {}), 20.0);
    assert!((2.0..=4.0).contains(&publications_per_van(defer_reports)));
}

#[test]
fn creates_writes_expiries_and_deletes_are_published_at_once_beside_deferred_reports() {
    run(defer_reports, async |world, [adopter, lost]: [Group; 2]| {
        let [created, patched, expiring, deleted, reported] =
            ["created", "patched", "expiring", "deleted", "reported"].map(|it| ids(it, 10));
        let machine = &lost.members[1];
        let existing = [&patched[..], &expiring[..], &deleted[..], &reported[..]].concat();
        report_all(&world, machine, &existing, lost.site, 0).await;
        seconds(40).await;
        report_all(&world, machine, &[&existing[..], &created[..]].concat(), lost.site, 1).await;
        let expires_at = Some(UnixSecs(world.wall().secs().0 + 3_600).into());
        for ((patched, expiring), deleted) in patched.iter().zip(&expiring).zip(&deleted) {
            let (safe, report) = (WriteOptions::safe, report(lost.site, "{}".to_owned()));
            retry(machine, async |node| node.patch(patched, "{}", safe()).await).await;
            let options = || WriteOptions { expires_at, ..safe() };
            retry(machine, async |node| node.apply_move(expiring, report.clone(), options()).await)
                .await;
            retry(machine, async |node| node.delete(deleted, safe()).await).await;
        }
        seconds(2).await;
        lost.power_off();
        adopter.adopt(&lost).await;
        let current = async |ids: &[String]| {
            adopter.get(ids).await.iter().flatten().filter(|it| value_of(it)["n"] == 1).count()
        };
        assert_eq!(current(&[created, patched, expiring].concat()).await, 30);
        assert!(adopter.get(&deleted).await.iter().all(Option::is_none));
        assert!(adopter.get(&reported).await.iter().all(Option::is_some));
        assert!(current(&reported).await < 10, "most periods have not ended");
    });
}

#[test]
fn deferred_reports_are_published_after_a_crash_of_their_author_or_of_the_whole_group() {
    for is_whole_group in [false, true] {
        run(defer_reports, async |world, [adopter, lost]: [Group; 2]| {
            let vans = ids("van", 20);
            report_all(&world, &lost.members[0], &vans, lost.site, 0).await;
            seconds(130).await;
            // The first member leaves the publication to the second.
            report_all(&world, &lost.members[0], &vans, lost.site, 1).await;
            report_all(&world, &lost.members[1], &vans, lost.site, 2).await;
            seconds(8).await;
            if is_whole_group {
                lost.power_off();
                join_all(lost.members.iter().map(|machine| machine.start())).await;
            } else {
                lost.members[1].power_off();
            }
            seconds(22).await;
            lost.members.iter().filter(|it| it.is_running()).for_each(|it| it.power_off());
            adopter.adopt(&lost).await;
            for object in adopter.get(&vans).await {
                assert_eq!(value_of(&object.unwrap())["n"], 2);
            }
        });
    }
}

#[test]
fn concurrent_reports_to_another_group_share_messages_and_a_single_one_does_not_wait() {
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            let (vans, sender) = (ids("van", 100), &other.members[0]);
            report_all(&world, sender, &vans, home.site, 0).await;
            seconds(3).await;
            let messages = || sender.metric("nomad_homes_groups_asked_total");
            let before = messages();
            report_all(&world, sender, &vans, home.site, 1).await;
            assert_eq!(messages() - before, 2.0, "the first report, and a batch of the others");
            assert!(
                home.get(&vans).await.iter().all(|it| value_of(it.as_ref().unwrap())["n"] == 1)
            );

            // Times are simulated. A patch without a move is never batched.
            let began = world.elapsed();
            for id in &vans {
                retry(sender, async |node| node.patch(id, "{}", WriteOptions::safe()).await).await;
            }
            let patches = world.elapsed() - began;
            for van in vans.chunks(1) {
                report_all(&world, sender, van, home.site, 2).await;
            }
            let reports = world.elapsed() - began - patches;
            assert!(reports < patches + Duration::from_millis(100), "{reports:?}, {patches:?}");
        },
    );
}

/// Vans that report together at one node. Each report adds a member to its van's value.
struct Fleet {
    clients: Arc<Clients>,
    vans: Vec<String>,
    /// Whether each report with a known outcome was executed, by van and member.
    outcomes: Mutex<BTreeMap<(String, String), bool>>,
}

impl Fleet {
    async fn report(&self) {
        let Some(machine) = self.clients.pick() else { return };
        let send = async |id: &String| {
            let member = self.clients.next_number().to_string();
            let at = random_position(&self.clients.world.random);
            let report = report(at, format!(r#"{{"{member}":true}}"#));
            let apply = |node: Arc<Node>| async move {
                node.apply_move(id, report, WriteOptions::safe()).await
            };
            let is_executed = match self.clients.request_at(&machine, id, apply).await {
                Response::Done(_) => true,
                Response::Refused(_) => false,
                Response::Unknown => return,
            };
            self.outcomes.lock().insert((id.clone(), member), is_executed);
        };
        join_all(self.vans.iter().map(send)).await;
    }

    async fn check(&self) -> Result<(), String> {
        for id in &self.vans {
            let get = |node: Arc<Node>| async move { node.get(id, ReadOptions::safe()).await };
            let value =
                self.clients.retry(id, get).await?.as_ref().map(value_of).unwrap_or_default();
            for ((_, member), is_executed) in
                self.outcomes.lock().iter().filter(|((van, _), _)| van == id)
            {
                if value.get(member).is_some() != *is_executed {
                    let outcome = if *is_executed {
                        "acknowledged, but is lost"
                    } else {
                        "refused, but is stored"
                    };
                    return Err(format!("report {member} of {id} was {outcome}"));
                }
            }
        }
        Ok(())
    }
}

async fn random_reports(_: u64, world: World) -> Result<Summary, String> {
    let config = start_network_with(&world, defer_reports).await?;
    let clients = Clients::new(&world);
    let creates = Creates::start(&clients).await?;
    let fleet = Arc::new(Fleet {
        clients: Arc::clone(&clients),
        vans: ids("van", 12),
        outcomes: Mutex::default(),
    });
    for _ in 0..2 {
        clients.spawn(&fleet, 100..1_500, |fleet| async move { fleet.report().await });
    }
    Injector::new(&clients, &creates, config).run_rounds(FAULTS_DURATION).await;
    clients.stop().await;
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    fleet.check().await?;
    clients.result()?;
    Ok(Summary { digest: world.network.digest(), counts: clients.counts() })
}

#[test]
fn acknowledged_reports_are_stored_and_refused_ones_are_not_under_random_faults() {
    let count = if number("NOMAD_LONG").is_some() { 4 } else { 1 };
    let counts = check_seeds(count, |seed| run_with(seed, random_reports));
    assert!(counts.contains_key("succeeded"), "the checks had too little to check");
}
