//! Groups whose members are far apart, with the default timing and under paused time.

use std::{collections::BTreeSet, time::Duration};

use super::cluster::{Cluster, GROUP, id, ids};
use nomad_core::group::table::Applied;
use nomad_ports::Consensus as _;

const ROUND_TRIPS_MS: [u64; 3] = [360, 700, 1_000];

fn set_round_trip(cluster: &Cluster, round_trip_ms: u64) {
    for (a, b) in [(1, 2), (1, 3), (2, 3)] {
        cluster.network.delay(id(a), id(b), Duration::from_millis(round_trip_ms / 2));
    }
}

#[tokio::test(start_paused = true)]
async fn distant_learners_catch_up_and_become_voters() {
    for round_trip_ms in ROUND_TRIPS_MS {
        let mut cluster = Cluster::formed(1, 0).await;
        set_round_trip(&cluster, round_trip_ms);
        for n in 2..=3 {
            cluster.start(n).await;
            cluster.log(n).follow(GROUP.to_owned(), 1, cluster.credentials()).await.unwrap();
        }
        cluster.log(1).change_membership(ids([1]), ids(2..=3)).await.unwrap();
        cluster.until(1, |s| s.caught_up == ids(1..=3)).await;
        let promoted = cluster.log(1).change_membership(ids(1..=3), BTreeSet::new()).await;
        assert_eq!(promoted, Ok(()), "{round_trip_ms} ms");
        for n in 1..=3 {
            cluster.until(n, |s| s.voters == ids(1..=3)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn distant_voters_commit_under_one_leader() {
    for round_trip_ms in ROUND_TRIPS_MS {
        let cluster = Cluster::formed(3, 0).await;
        let term = cluster.state(1).term;
        set_round_trip(&cluster, round_trip_ms);
        // Together, the proposals span many leases.
        for round in 0..10 {
            let applied = cluster.set(1, round % 2 == 0).await;
            assert_eq!(applied, Ok(Applied::Done), "{round_trip_ms} ms, round {round}");
        }
        cluster.agree(1).await;
        assert_eq!([1, 2, 3].map(|n| cluster.state(n).term), [term; 3], "{round_trip_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn distant_voters_replace_killed_leader() {
    for round_trip_ms in ROUND_TRIPS_MS {
        let mut cluster = Cluster::formed(3, 0).await;
        let term = cluster.state(1).term;
        set_round_trip(&cluster, round_trip_ms);
        cluster.kill(1).await;
        let leader = cluster.new_leader(2..=3, term).await;
        assert_eq!(cluster.set(leader, true).await, Ok(Applied::Done), "{round_trip_ms} ms");
        cluster.agree(leader).await;
    }
}
