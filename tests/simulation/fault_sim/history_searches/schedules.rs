//! Directed schedules for the windows that random faults seldom hit, and the planted bugs.

use std::{sync::Arc, time::Duration};

use futures::future::{join, join_all};
use tokio::time::sleep;

use super::{
    fleet::{Fleet, Question},
    oracle::{AREA, Report},
    run_seed,
};
use crate::{
    Machine, World,
    fault_sim::{
        SETTLE_TIMEOUT, number,
        scenario::{heal, ids, retry, seconds, simulate},
    },
};
use nomad_core::{
    history_jobs::search::{HistoryQuery, VisitAreas},
    model::position::Spot,
    world::Position,
};
use nomad_node::{Node, Transaction};
use nomad_ports::planted::{self, PlantedBug};
use nomad_service::WriteOptions;

/// The length at which a list is flushed.
const FLUSH_LEN: usize = 32;
/// Each van's directory slot is another, and some are in a group that is cut off.
const VANS: usize = 6;
/// Time for a transfer. It is less than the timeout of a search's request.
const CUT_DURATION: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
enum Storage {
    PendingList,
    Segment,
}

impl Fleet {
    /// Reports a visit, and waits for the flush if there is one.
    async fn visit(&self, machine: &Machine, id: &str, storage: Storage) {
        let count = match storage {
            Storage::PendingList => 2,
            Storage::Segment => FLUSH_LEN,
        };
        let mut reports = self.draw_reports(id, count);
        reports[0] =
            Report { at: Position { x: AREA.min.x + 0.5, y: AREA.min.y + 0.5 }, ..reports[0] };
        assert!(self.report(machine, id, &reports).await);
        seconds(1).await;
    }
}

/// A search gets the target's response before the transfers, and the source's only after them.
fn search_across_transfers(storage: Storage) -> Result<(), String> {
    let mut result = Ok(());
    simulate(number("NOMAD_SEED").unwrap_or(1), async |world: World| {
        let fleet = Fleet::start(&world, &[1, 1, 1]).await.unwrap();
        let [target, source, asker] = &fleet.groups[..] else { unreachable!() };
        let vans = ids("van", VANS);
        for id in &vans {
            fleet.visit(&source.members[0], id, storage).await;
        }
        let objects = match storage {
            Storage::PendingList => vans,
            Storage::Segment => fleet.segments(&source.members[0]).await,
        };
        for id in &objects {
            assert!(target.transfer(id, source).await);
        }
        // A search asks for the segments one round trip after the lists, so the cut begins at several times.
        for delay_ms in (0..60).step_by(4) {
            // The departures of earlier transfers are forgotten.
            seconds(6).await;
            let overtake = async {
                sleep(Duration::from_millis(delay_ms)).await;
                world.network.set_sides(source.members[0].host, 1);
                world.network.set_sides(asker.members[0].host, 2);
                sleep(Duration::from_millis(50)).await;
                let transfers = objects.iter().map(|id| source.transfer(id, target));
                let end_cut = async {
                    sleep(CUT_DURATION).await;
                    heal(&world);
                };
                join(join_all(transfers), end_cut).await;
            };
            let search = fleet.search(&asker.members[0], Question::VisitsToArea, 1_000);
            match join(search, overtake).await.0 {
                Ok(has_result) => assert!(has_result, "a short cut has made the search fail"),
                Err(error) => return result = Err(error),
            }
            for id in &objects {
                assert!(target.transfer(id, source).await);
            }
        }
    });
    result
}

/// Checks that a run with the bug has an incomplete search.
fn check_is_caught(bug: PlantedBug, run: impl FnOnce() -> Result<(), String>) {
    if !planted::IS_AVAILABLE {
        return nomad_doubles::skip_test("a release build has no planted bugs");
    }
    planted::plant(Some(bug));
    let result = run();
    planted::plant(None);
    let error = result.expect_err("the bug is not noticed");
    assert!(error.starts_with("incomplete"), "{error}");
}

#[test]
fn search_is_complete_although_transfers_overtake_it() {
    for storage in [Storage::PendingList, Storage::Segment] {
        assert_eq!(search_across_transfers(storage), Ok(()), "{storage:?}");
    }
}

#[test]
fn search_that_ignores_departures_is_caught() {
    for storage in [Storage::PendingList, Storage::Segment] {
        check_is_caught(PlantedBug::SearchIgnoresDepartures, || search_across_transfers(storage));
    }
}

#[test]
fn search_that_ignores_pending_lists_is_caught() {
    let run = || (0..4).try_for_each(|seed| run_seed(seed).map(drop));
    check_is_caught(PlantedBug::SearchIgnoresPendingLists, run);
}

#[test]
fn search_during_an_adoption_is_complete_or_fails() {
    simulate(1, async |world: World| {
        let fleet = Fleet::start(&world, &[3, 1]).await.unwrap();
        let [survivor, lost] = &fleet.groups[..] else { unreachable!() };
        let machine = &survivor.members[0];
        for id in ids("van", VANS) {
            fleet.visit(machine, &id, Storage::Segment).await;
        }
        for id in fleet.segments(machine).await {
            assert!(survivor.transfer(&id, lost).await);
        }
        // The holders get their copies.
        seconds(30).await;
        lost.power_off();
        survivor.declare_lost(lost).await;
        assert!(machine.network_table().unwrap().is_adopting());
        let end = world.elapsed() + SETTLE_TIMEOUT;
        while !fleet.search(machine, Question::VisitsToArea, 1_000).await.unwrap() {
            assert!(world.elapsed() < end, "no search succeeds");
            sleep(Duration::from_millis(20)).await;
        }
    });
}

#[test]
fn search_has_the_positions_of_a_transaction_whose_coordinator_dies_after_the_commit() {
    simulate(1, async |world: World| {
        let fleet = Fleet::start(&world, &[3, 1]).await.unwrap();
        let members = &fleet.groups[0].members;
        let vans = ids("van", VANS);
        let inside = Position { x: AREA.min.x + 0.5, y: AREA.min.y + 0.5 };
        let options = WriteOptions { spot: Some(Spot::of(inside)), ..WriteOptions::safe() };
        let put = |all: Transaction, id: &String| all.put_with(id, "", options.clone());
        let transaction = vans.iter().fold(Transaction::new(), put);
        retry(&members[1], async |node| node.transaction(transaction.clone()).await).await;
        members[1].kill();
        assert!(world.running().iter().any(|machine| machine.has_intent()));
        let search = async |node: Arc<Node>| {
            let fence = VisitAreas::Fence("site:1".parse().unwrap());
            node.visits(HistoryQuery::of_prefix("van:"), fence, 0.0).await
        };
        let visits = retry(&members[0], search).await.items;
        assert_eq!(Vec::from_iter(visits.iter().map(|visit| visit.id.to_string())), vans);
    });
}
