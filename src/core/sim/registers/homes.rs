//! Scripted schedules for one group's registers during transfers to and from other groups.

use crate::{
    group::table::Configuration,
    home::{
        HomeEpoch, Ownership, OwnershipChange, OwnershipPhase, OwnershipState, TransferReceipt,
    },
    model::{
        change::{self, Change, Content},
        object::Version,
        time::UnixMs,
        trace::{IdempotencyKey, TraceContext},
    },
    network::{NetworkId, TableVersion},
    register::{RegisterFaults, RegisterOp, RegisterOutcome, Tombstone, Value},
    sim::linearizability::{Action, Condition},
};

use super::scenario::{ALL, Scenario};

/// Returns the home epoch that the schedules' clocks issue at this second.
fn epoch(second: u64) -> HomeEpoch {
    HomeEpoch(Version { time: (second * 1_000) << 16, node: 99 })
}

/// Creates a federated group.
fn federated(floor: HomeEpoch) -> Scenario {
    let mut scenario = Scenario::new(3, &ALL, RegisterFaults::default());
    reconfigure(&mut scenario, |next| next.federated = Some(floor));
    scenario
}

/// Changes the configuration, with the same members.
fn reconfigure(scenario: &mut Scenario, change: impl FnOnce(&mut Configuration)) {
    scenario.enter_joint(&ALL);
    change(scenario.chain.last_mut().unwrap());
    scenario.leave_joint();
    scenario.configure_all(ALL);
    scenario.deliver_all();
}

fn create() -> RegisterOp {
    let content = Content::of(1u32.to_le_bytes().to_vec().into());
    RegisterOp::Change(Change::Write { content, condition: change::Condition::Absent })
}

fn create_op(second: u64, operation: RegisterOp) -> RegisterOp {
    RegisterOp::Create { epoch: epoch(second), operation: Box::new(operation) }
}

impl Scenario {
    fn change_ownership(&mut self, n: usize, step: OwnershipChange) -> OwnershipState {
        match self.run_to_outcome(n, RegisterOp::ChangeOwnership(step)) {
            RegisterOutcome::Ownership(state) => *state,
            other => panic!("{other:?}"),
        }
    }

    fn expect_not_home(&mut self, n: usize, operation: RegisterOp) -> Ownership {
        match self.run_to_outcome(n, operation) {
            RegisterOutcome::NotHome(ownership) => *ownership,
            other => panic!("{other:?}"),
        }
    }
}

/// Home rule 4. A sealed object is neither read nor changed through any member, and a transferred
/// one leaves its destination behind. Idempotency records travel with the object, so a write
/// retried at the next home is applied once.
#[test]
fn sealed_object_is_frozen_and_transfers_idempotency_records() {
    let mut scenario = Scenario::new(3, &ALL, RegisterFaults::default());
    let key = "0af7651916cd43dd8448eb211c80319c";
    let plain =
        std::mem::replace(&mut scenario.trace, TraceContext::parse_request_id(key).unwrap());
    let written = scenario.run_to_outcome(0, create());
    let asked = scenario.trace;
    scenario.trace = plain;
    let seal = OwnershipChange::Seal { to: "b".into(), next: epoch(900), at: UnixMs(900_000) };
    let sealed = scenario.change_ownership(1, seal.clone());
    let is_it = |record: &crate::register::IdempotencyRecord| {
        Some(record.key) == asked.idempotency_key.map(|it| it.digest)
    };
    assert!(sealed.idempotency_records.iter().any(is_it) && sealed.ownership.top == epoch(900));
    assert_eq!(Some(&sealed.value), scenario.held(1));
    let newer = Value::Tombstone(Tombstone { version: Version { time: 999_000 << 16, node: 5 } });
    for n in ALL {
        for operation in [RegisterOp::Read, create(), RegisterOp::Merge(newer.clone())] {
            assert_eq!(scenario.expect_not_home(n, operation).destination(), Some(&"b".into()));
        }
        for operation in [RegisterOp::Expire, RegisterOp::Repair] {
            assert_eq!(scenario.run_to_outcome(n, operation), RegisterOutcome::Done);
        }
        assert_eq!(scenario.change_ownership(n, seal.clone()), sealed, "sealing is idempotent");
    }

    let mut there = federated(HomeEpoch::NONE);
    let arrive = OwnershipChange::Arrive {
        writes: Box::default(),
        tracking: Default::default(),
        version_vector: Default::default(),
        from: "a".into(),
        epoch: epoch(900),
        value: sealed.value.clone(),
        idempotency_records: sealed.idempotency_records.clone(),
    };
    let arrived = there.change_ownership(0, arrive.clone());
    assert_eq!(
        (&arrived.value, &arrived.idempotency_records),
        (&sealed.value, &sealed.idempotency_records)
    );
    assert_eq!(there.change_ownership(2, arrive), arrived);
    there.trace = asked;
    assert_eq!(there.run_to_outcome(2, create()), written, "the same request again");
    there.trace.idempotency_key = Some(IdempotencyKey::new(asked.trace, &[b"something else"]));
    assert!(matches!(there.run_to_outcome(1, create()), RegisterOutcome::Refused(_)));

    let left = OwnershipChange::Leave { of: epoch(900), to: "b".into(), next: epoch(900) };
    let moved = scenario.change_ownership(2, left);
    assert_eq!((&moved.value, moved.idempotency_records.len()), (&Value::Absent, 0));
    assert!(matches!(
        scenario.expect_not_home(0, RegisterOp::Read).phase,
        OwnershipPhase::Transferred { .. }
    ));
    // The receipt survives all changes until it is released.
    let receipt = TransferReceipt { from: "a".into(), epoch: epoch(900) };
    there.client(1, Action::Delete { condition: Condition::Any });
    there.deliver_all();
    let released = there.change_ownership(1, OwnershipChange::Release { receipt: receipt.clone() });
    assert!(arrived.ownership.receipts == [receipt] && released.ownership.receipts.is_empty());
}

/// Home rules 3, 5, 6 and 9.
#[test]
fn federated_create_requires_granted_epoch() {
    let mut scenario = federated(epoch(500));
    for operation in
        [create(), RegisterOp::Read, create_op(400, create()), create_op(500, create())]
    {
        assert_eq!(scenario.expect_not_home(0, operation).top, epoch(500), "the floor");
    }
    assert_eq!(scenario.held(0), None, "and nothing is written for it");
    let refused = scenario.change_ownership(1, OwnershipChange::Refuse { epoch: epoch(700) });
    assert_eq!((refused.value, refused.ownership.top), (Value::Absent, epoch(700)));
    assert_eq!(scenario.expect_not_home(2, create_op(650, create())).top, epoch(700));
    let created = scenario.run_to_outcome(2, create_op(800, create()));
    let RegisterOutcome::Written { version: Some(version), created: true } = created else {
        panic!("{created:?}");
    };
    assert!(version > epoch(800).0, "the version is above the home epoch");
    // This group is now the home, and operations work as usual.
    let exists = scenario.run_to_outcome(0, create_op(900, create()));
    assert!(matches!(exists, RegisterOutcome::Refused(_)), "{exists:?}");
    assert!(matches!(scenario.run_to_outcome(1, RegisterOp::Read), RegisterOutcome::Read(Some(_))));
    let state = scenario.change_ownership(1, OwnershipChange::Refuse { epoch: epoch(950) });
    assert_eq!((state.ownership.epoch, state.ownership.top), (epoch(800), epoch(800)));
}

/// Network rule 6.
#[test]
fn grant_below_table_floor_makes_no_home() {
    let version = |network, number| TableVersion { network: NetworkId(network), term: 0, number };
    let granted = |table, operation| RegisterOp::Granted { table, operation: Box::new(operation) };
    let mut scenario = federated(HomeEpoch::NONE);
    scenario.expect_not_home(0, granted(version(1, 5), create_op(600, create())));
    reconfigure(&mut scenario, |next| next.table_floor = Some(version(1, 5)));
    for void in [version(1, 4), version(2, 9)] {
        scenario.expect_not_home(1, granted(void, create_op(600, create())));
        let arrive = RegisterOp::ChangeOwnership(OwnershipChange::Arrive {
            writes: Box::default(),
            tracking: Default::default(),
            version_vector: Default::default(),
            from: "other".into(),
            epoch: epoch(600),
            value: Value::Tombstone(Tombstone { version: epoch(500).0 }),
            idempotency_records: Vec::new(),
        });
        let outcome = scenario.run_to_outcome(2, granted(void, arrive));
        assert!(
            matches!(outcome, RegisterOutcome::Ownership(state) if state.value == Value::Absent)
        );
    }
    let created = scenario.run_to_outcome(0, granted(version(1, 5), create_op(600, create())));
    assert!(matches!(created, RegisterOutcome::Written { created: true, .. }), "{created:?}");
}

/// Home rule 9. A register stays while other groups may still ask about it, and is purged only once
/// the home floor covers it.
#[test]
fn register_is_purged_once_below_home_floor() {
    let mut scenario = federated(epoch(500));
    scenario.change_ownership(1, OwnershipChange::Refuse { epoch: epoch(700) });
    let clear = RegisterOp::PurgeTombstone(Version::default());
    assert_eq!(scenario.run_to_outcome(0, clear.clone()), RegisterOutcome::Done);
    assert_eq!(scenario.held(0), Some(&Value::Absent));
    reconfigure(&mut scenario, |next| next.federated = Some(epoch(700)));
    assert_eq!(scenario.run_to_outcome(0, clear), RegisterOutcome::Done);
    assert_eq!(ALL.map(|n| scenario.held(n).cloned()), [None, None, None]);
    assert_eq!(scenario.expect_not_home(2, create_op(700, create())).top, epoch(700));
    // The reported home epoch is persisted, so the requester can rely on it.
    let state = scenario.change_ownership(2, OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
    assert_eq!((state.ownership.top, scenario.held(0)), (epoch(700), Some(&Value::Absent)));
}

/// An object adopted from a lost group counts as unchanged until any change, including a merge or
/// an expiry.
#[test]
fn change_to_adopted_object_is_recorded() {
    let version = Version { time: 400_000 << 16, node: 5 };
    let adopted = crate::home::Adopted { group: "lost".into(), epoch: epoch(300), version };
    let value = Value::Tombstone(Tombstone { version });
    let merge = |time| {
        let version = Version { time, node: 5 };
        RegisterOp::Merge(Value::Tombstone(Tombstone { version }))
    };
    for (operation, is_touched) in
        [(merge(399_000 << 16), false), (merge(401_000 << 16), true), (create(), true)]
    {
        let mut scenario = federated(HomeEpoch::NONE);
        let (value, taken) = (value.clone(), adopted.clone());
        let adopt = OwnershipChange::Adopt {
            tracking: Default::default(),
            epoch: epoch(800),
            value,
            adopted: taken,
            of: None,
        };
        assert_eq!(scenario.change_ownership(0, adopt).ownership.adopted.as_ref(), Some(&adopted));
        scenario.run_to_outcome(1, operation);
        let now =
            scenario.change_ownership(2, OwnershipChange::Refuse { epoch: epoch(1) }).ownership;
        assert_eq!(now.adopted.is_none(), is_touched);
    }
}
