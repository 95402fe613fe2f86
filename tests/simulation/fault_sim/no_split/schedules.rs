//! Directed schedules for the steps that wait for an operator.

use std::time::Duration;

use super::{config, recoveries::recover, settle, start_all, start_network};
use crate::{
    Machine, World,
    fault_sim::scenario::{heal, isolate, retry, seconds, simulate},
};
use nomad_config::GroupConfig;
use nomad_core::group::control::ControlRequest;
use nomad_service::{ReadOptions, WriteOptions};

const SHORT_GRACE: Duration = Duration::from_secs(5);

fn reason(machine: &Machine) -> String {
    machine.read(|node| node.status().reason).unwrap().unwrap_or_default()
}

fn can_split(machine: &Machine) -> bool {
    machine.read(|node| node.status().can_split).unwrap()
}

#[test]
fn only_init_starts_a_network() {
    simulate(1, async |world: World| {
        let machines = Vec::from_iter((0..3).map(|_| world.add_configured(config(5), false)));
        start_all(&world, &machines).await;
        seconds(30).await;
        assert!(world.groups().is_empty());
        assert!(reason(&machines[0]).contains("nomad init"), "{}", reason(&machines[0]));
        machines[1].init().await;
        settle(&world, 1).await.unwrap();
        assert!(!machines.iter().any(|machine| can_split(machine)));

        // The founder loses its disk, and reaches nobody.
        machines[1].destroy();
        isolate(&world, &machines[1..2]);
        machines[1].start().await;
        seconds(30).await;
        assert!(machines[1].group().is_none());
        heal(&world);
        // Its next dial is at most four seconds away, and its discovery window has two.
        seconds(2).await;
        machines[1].init().await;
        seconds(30).await;
        assert_eq!(Vec::from_iter(world.groups().values().map(Vec::len)), [3]);
    });
}

#[test]
fn spare_that_is_cut_off_founds_no_network() {
    simulate(1, async |world: World| {
        let members = start_network(&world, &config(3), 1).await.unwrap();
        retry(&members[0], async |node| node.put("a", "1", WriteOptions::safe()).await).await;
        let spare = [world.add_configured(config(3), false)];
        spare[0].start().await;
        while spare[0].group().is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        isolate(&world, &spare);
        seconds(90).await;
        assert!(spare[0].network_table().is_none() && !spare[0].is_ready());
        heal(&world);
        settle(&world, 2).await.unwrap();
        assert!(
            retry(&spare[0], async |node| node.get("a", ReadOptions::safe()).await).await.is_some()
        );
    });
}

#[test]
fn reboot_beside_a_dead_member_waits_for_its_confirmation() {
    simulate(1, async |world: World| {
        // The first member's own grace period does not count, because the others forbid a split.
        let members = [SHORT_GRACE, GroupConfig::NEVER, GroupConfig::NEVER].map(|grace| {
            let mut config = config(3);
            config.group.quorum_loss_grace = grace;
            world.add_configured(config, false)
        });
        members[0].start().await;
        members[0].init().await;
        settle(&world, 1).await.unwrap();
        assert!(can_split(&members[0]));
        start_all(&world, &members).await;
        settle(&world, 1).await.unwrap();
        seconds(3).await;
        assert!(!can_split(&members[0]));

        members[2].power_off();
        members[0].power_off();
        members[0].start().await;
        seconds(60).await;
        assert!(reason(&members[0]).contains("nomad confirm-restart"), "{}", reason(&members[0]));
        assert!(members[0].control(ControlRequest::ConfirmRestart).await);
        retry(&members[0], async |node| node.put("a", "1", WriteOptions::safe()).await).await;
    });
}

#[test]
fn recovery_needs_exactly_the_survivors() {
    simulate(1, async |world: World| {
        let members = start_network(&world, &config(5), 1).await.unwrap();
        members[2..].iter().for_each(|machine| machine.kill());
        seconds(15).await;
        assert!(reason(&members[0]).contains("nomad recover"), "{}", reason(&members[0]));
        assert!(!recover(&members[0], &members[1..]).await, "the second member responds");
        assert!(!recover(&members[0], &members[3..]).await, "the third member does not");
        assert_eq!(members[0].group().unwrap().count(), 5);
        assert!(recover(&members[0], &members[2..]).await);
        settle(&world, 1).await.unwrap();
    });
}

#[test]
fn member_that_is_cut_off_cannot_leave() {
    simulate(1, async |world: World| {
        let members = start_network(&world, &config(3), 1).await.unwrap();
        let before = members[0].group().unwrap();
        isolate(&world, &members[..1]);
        members[0].control(ControlRequest::Leave).await;
        seconds(60).await;
        heal(&world);
        settle(&world, 1).await.unwrap();
        assert_eq!(members[0].group().unwrap().epoch(), before.epoch());
    });
}
