//! Changes of an object's tracking alone are published, and so survive the loss of its group (home rule 15).

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;

use super::{
    SETTLE_TIMEOUT,
    crossings::{create_trigger, take_all},
    history::{create_rule, report, sample, track},
    scenario::{Group, ids, retry, run, seconds},
};
use crate::{Machine, World, until};
use nomad_core::{
    history::Sample, model::position::Spot, trigger::EventKind, world::Position, write::OpMode,
};
use nomad_service::WriteOptions;

/// The time in which a move and its history are promised to be published.
const PUBLICATION_SECS: u64 = 30;
/// Longer than the two minutes for which changes are published again when a node comes or goes.
const QUIET_SECS: u64 = 150;
/// Fewer than make a list due for a flush.
const LATE_REPORTS: u64 = 10;

/// Vans that all have the same track.
struct Fleet {
    vans: Vec<String>,
    track: Vec<Sample>,
}

impl Fleet {
    /// Creates the vans in `home` with one report each, and waits until nothing is left to publish.
    async fn park(world: &World, home: &Group) -> Self {
        create_rule(&home.members[0]).await;
        let mut fleet = Self { vans: ids("van", 10), track: Vec::new() };
        fleet.report(&home.members[0], sample(world.wall().0, home.site)).await;
        seconds(QUIET_SECS).await;
        fleet
    }

    /// Sends reports that are older than all earlier ones, and so move no van.
    async fn report_late(&mut self, sender: &Machine) {
        for _ in 0..LATE_REPORTS {
            let first = &self.track[0];
            let late = sample(first.time.0 - 10_000, first.spot.at);
            self.report(sender, late).await;
        }
    }

    async fn report(&mut self, sender: &Machine, sample: Sample) {
        let send = async |id: &String| {
            retry(sender, async |node| report(node, id, &sample, OpMode::Safe).await).await
        };
        join_all(self.vans.iter().map(send)).await;
        self.track.insert(0, sample);
    }

    async fn assert_tracks(&self, reader: &Machine) {
        let tracks = join_all(self.vans.iter().map(|id| track(reader, id))).await;
        let lengths = Vec::from_iter(tracks.iter().map(Vec::len));
        assert_eq!(lengths, vec![self.track.len(); self.vans.len()], "positions of each van");
        assert!(tracks.iter().all(|track| *track == self.track), "{tracks:?}");
    }
}

#[test]
fn late_reports_of_half_a_minute_before_are_adopted() {
    run(
        |_| {},
        async |world, [adopter, lost]: [Group; 2]| {
            let mut fleet = Fleet::park(&world, &lost).await;
            fleet.report_late(&lost.members[1]).await;
            seconds(PUBLICATION_SECS).await;
            lost.power_off();
            adopter.adopt(&lost).await;
            fleet.assert_tracks(&adopter.members[0]).await;
        },
    );
}

/// The stale copies have the same versions of value and position as the newer ones.
#[test]
fn late_reports_are_adopted_beside_a_holder_that_has_missed_them() {
    run(
        |_| {},
        async |world, [adopter, lost]: [Group; 2]| {
            let mut fleet = Fleet::park(&world, &lost).await;
            let holder = &adopter.members[2];
            holder.kill();
            fleet.report_late(&lost.members[1]).await;
            seconds(PUBLICATION_SECS).await;
            lost.power_off();
            holder.start().await;
            let is_ready = || holder.is_ready().then_some(()).ok_or("it is not ready".to_owned());
            until(SETTLE_TIMEOUT, is_ready).await.unwrap();
            adopter.adopt(&lost).await;
            fleet.assert_tracks(&adopter.members[0]).await;
        },
    );
}

#[test]
fn late_reports_are_published_after_the_death_of_their_author() {
    run(
        |_| {},
        async |world, [adopter, lost]: [Group; 2]| {
            let mut fleet = Fleet::park(&world, &lost).await;
            let author = &lost.members[1];
            fleet.report_late(author).await;
            author.power_off();
            // The others must first notice the death.
            seconds(2 * PUBLICATION_SECS).await;
            lost.power_off();
            adopter.adopt(&lost).await;
            fleet.assert_tracks(&adopter.members[0]).await;
        },
    );
}

#[test]
fn events_acknowledged_half_a_minute_before_a_loss_are_not_delivered_again() {
    run(
        // The fence is in the adopter's cell, and the vans must keep their home.
        |config| config.spatial.settle_after = Duration::from_secs(3_600),
        async |_, [adopter, lost]: [Group; 2]| {
            let (acknowledged, waiting) = (ids("van:acknowledged", 5), ids("van:waiting", 5));
            lost.put(&[&acknowledged[..], &waiting[..]].concat(), "", None).await;
            create_trigger(&adopter).await;
            let enter_fence = async |vans: &[String]| {
                let spot = || Some(Spot::of(Position { x: 2.5, y: 1.0 }));
                for id in vans {
                    retry(&lost.members[0], async |node| {
                        node.move_to(id, spot(), WriteOptions::safe()).await
                    })
                    .await;
                }
            };
            enter_fence(&acknowledged).await;
            seconds(QUIET_SECS).await;
            assert!(acknowledged.iter().all(|id| lost.members[0].has_object(id)));
            assert_eq!(take_all(&adopter.members[0]).await.len(), acknowledged.len());
            enter_fence(&waiting).await;
            seconds(PUBLICATION_SECS).await;
            lost.power_off();
            adopter.adopt(&lost).await;
            seconds(10).await;
            let events = take_all(&adopter.members[0]).await;
            // The adoption itself adds a gap to each van's events.
            let entries = events.iter().filter(|it| it.event.kind == EventKind::Enter);
            let subjects = BTreeSet::from_iter(entries.map(|it| it.subject.to_string()));
            assert_eq!(subjects, BTreeSet::from_iter(waiting));
        },
    );
}
