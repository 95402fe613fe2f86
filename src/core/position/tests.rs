//! Tests of the position updater alone. `membership/migration.rs` tests it together with membership.

use super::*;

const S: u64 = 1_000_000;

fn at(x: f64) -> Position {
    Position { x, y: 0.0 }
}

fn other() -> OtherGroup {
    let super_peer = NodeId::from_key([20; 32]);
    OtherGroup {
        name: "east".into(),
        super_peer,
        site: at(10.0),
        is_full: false,
        is_eligible: true,
    }
}

/// A member at `x` of a group at 0, beside a group at 10.
fn member_at(x: f64) -> Surroundings {
    Surroundings {
        geometry: Geometry::Plane,
        position: at(x),
        group: "west".into(),
        site: at(0.0),
        may_migrate: true,
        owns_site: false,
        others: vec![other()],
    }
}

fn updater() -> PositionUpdater {
    PositionUpdater::new(PositionOptions { interval_us: 10 * S, margin: 0.1 })
}

fn step(updater: &mut PositionUpdater, at_s: u64, around: &Surroundings) -> Vec<PositionDecision> {
    let event = PositionEvent::SurroundingsChanged(Some(around.clone()));
    let updates = updater.step(Now::at(MonotonicUs(at_s * S)), event, &());
    assert!(updates.iter().all(|update| update.group == around.group));
    updates.into_iter().map(|update| update.decision).collect()
}

fn foreign(is_confirmed: bool) -> [PositionDecision; 1] {
    [PositionDecision::ForeignCell { of: other(), is_confirmed }]
}

#[test]
fn foreign_cell_is_confirmed_by_the_next_check() {
    let (mut updater, around) = (updater(), member_at(8.0));
    assert_eq!(step(&mut updater, 0, &around), foreign(false));
    assert_eq!(updater.next_due(), Some(MonotonicUs(10 * S)));
    assert_eq!(step(&mut updater, 9, &around), []);
    assert_eq!(step(&mut updater, 10, &around), foreign(true));
    assert_eq!(step(&mut updater, 20, &member_at(5.1)), [PositionDecision::Stay]);
    assert_eq!(step(&mut updater, 30, &around), foreign(false));
}

#[test]
fn change_of_group_discards_the_previous_check() {
    let mut updater = updater();
    step(&mut updater, 0, &member_at(8.0));
    let elsewhere = Surroundings { group: "north".into(), ..member_at(8.0) };
    assert_eq!(step(&mut updater, 1, &elsewhere), foreign(false));
}

#[test]
fn group_of_another_world_is_no_target() {
    let others = vec![OtherGroup { is_eligible: false, ..other() }];
    let around = Surroundings { others, ..member_at(8.0) };
    assert_eq!(step(&mut updater(), 0, &around), [PositionDecision::Stay]);
}

#[test]
fn updater_without_work_sets_no_timer() {
    let mut updater = updater();
    step(&mut updater, 0, &member_at(8.0));
    let pinned = Surroundings { may_migrate: false, ..member_at(8.0) };
    assert_eq!(step(&mut updater, 1, &pinned), [PositionDecision::Stay]);
    assert_eq!((step(&mut updater, 2, &pinned), updater.next_due()), (Vec::new(), None));
}

#[test]
fn site_update_is_repeated_until_the_site_has_moved() {
    let displaced = Surroundings { may_migrate: false, owns_site: true, ..member_at(2.0) };
    let mut updater = updater();
    assert_eq!(step(&mut updater, 0, &displaced), []);
    assert_eq!(step(&mut updater, 59, &displaced), []);
    for at_s in [60, 61] {
        assert_eq!(step(&mut updater, at_s, &displaced), [PositionDecision::SetSite(at(2.0))]);
    }
    assert_eq!(step(&mut updater, 62, &Surroundings { site: at(2.0), ..displaced }), []);
    assert_eq!(updater.next_due(), None);
}
