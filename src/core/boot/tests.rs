use super::*;
use crate::fixtures::node;

fn at(store: u64) -> DurableSeq {
    DurableSeq { store, log: store / 10 }
}

fn registry(n: u8) -> BootRegistry {
    BootRegistry::new(node(n), BootHistory::first(1, u64::from(n), DurableSeq::default()), [])
}

/// Returns node 2's registry, with boot 1 of node 1 on record at `durable_seq`.
fn registry_knowing(durable_seq: DurableSeq) -> BootRegistry {
    let mut other = registry(2);
    assert!(!other.acknowledge(node(1), &registry(1).introduce(durable_seq)));
    other
}

fn verify(by: &BootRegistry, reported: &BootIntroduction) -> BootVerdict {
    by.verify(node(1), reported, by.record(node(1)))
}

#[test]
fn restart_succeeds_recorded_boot() {
    let other = registry_knowing(at(50));
    let own =
        BootHistory::first(1, 1, DurableSeq::default()).next_boot(7, at(50)).next_boot(8, at(60));
    let known = other.record(node(1));
    assert_eq!(verify(&other, &own.introduce(at(61))), BootVerdict::Later(known));
    let mut other = other;
    assert!(other.acknowledge(node(1), &own.introduce(at(61))), "it replaces the recorded boot");
    assert_eq!(verify(&other, &own.introduce(at(61))), BootVerdict::Same);
    assert!(other.observe(node(1), 1, 8, at(70)) && !other.observe(node(1), 1, 1, at(99)));
    assert_eq!(other.record(node(1)).unwrap().durable_seq, at(70));
}

#[test]
fn copy_behind_observed_seq_is_rejected() {
    let other = registry_knowing(at(50));
    let refused = |own: BootHistory, durable_seq| match verify(&other, &own.introduce(durable_seq))
    {
        BootVerdict::Refused(known, why) if known.durable_seq == at(50) => why,
        verdict => panic!("{verdict:?}"),
    };
    let first = BootHistory::first(1, 1, DurableSeq::default());
    assert_eq!(refused(first.clone().next_boot(7, at(49)), at(999)), BootRejection::RolledBack);
    let log_is_old = DurableSeq { store: 50, log: 4 };
    assert_eq!(refused(first.clone().next_boot(7, log_is_old), at(999)), BootRejection::RolledBack);
    // No number of later boots makes up for a history that lacks the recorded one.
    let many = (10..40).fold(BootHistory::first(1, 9, DurableSeq::default()), |own, boot| {
        own.next_boot(boot, at(boot * 100))
    });
    assert_eq!(refused(many, at(9_999)), BootRejection::Unknown);
    // Rolled back together with its memory, or from an earlier incarnation.
    assert_eq!(refused(first, at(49)), BootRejection::RolledBack);
    assert_eq!(
        refused(BootHistory::first(0, 1, DurableSeq::default()), at(999)),
        BootRejection::Unknown
    );
}

#[test]
fn seq_observed_during_handshake_causes_no_rejection() {
    let mut other = registry_knowing(at(50));
    let record_at_hello = other.record(node(1));
    let reported = registry(1).introduce(at(55));
    assert!(other.observe(node(1), 1, 1, at(60)));
    assert_eq!(other.verify(node(1), &reported, record_at_hello), BootVerdict::Same);
}

#[test]
fn new_incarnation_supersedes_old_one() {
    let mut other = registry_knowing(at(50));
    let own = BootHistory::first(2, 1, DurableSeq::default());
    let verdict = verify(&other, &own.introduce(at(1)));
    assert_eq!(verdict, BootVerdict::Later(other.record(node(1))));
    assert!(other.acknowledge(node(1), &own.introduce(at(1))));
    let old = verify(&other, &registry(1).introduce(at(51)));
    assert!(matches!(old, BootVerdict::Refused(_, BootRejection::Unknown)), "{old:?}");
}

#[test]
fn peer_report_blocks_boot_but_preserves_record() {
    let mut other = registry_knowing(at(50));
    let reported =
        BootRecord { node: node(1), incarnation: 1, boot: 9, count: 1, durable_seq: at(10) };
    assert_eq!(other.observe_reports(node(4), &[reported]), BTreeSet::from([node(1)]));
    assert!(other.observe_reports(node(4), &[reported]).is_empty(), "returned only once");
    assert_eq!(other.record(node(1)).unwrap().boot, 1);
    assert!(!other.observe(node(1), 1, 1, at(51)));
    assert_eq!(verify(&other, &registry(1).introduce(at(51))), BootVerdict::Overtaken);
    // The reported boot was a rollback, which the reporter did not know.
    let copy = BootHistory::first(1, 1, DurableSeq::default()).next_boot(9, at(10));
    assert!(matches!(
        verify(&other, &copy.introduce(at(12))),
        BootVerdict::Refused(_, BootRejection::RolledBack)
    ));
    // A restart resolves the conflict.
    let next = BootHistory::first(1, 1, DurableSeq::default()).next_boot(8, at(50));
    assert!(matches!(verify(&other, &next.introduce(at(51))), BootVerdict::Later(Some(_))));
    other.acknowledge(node(1), &next.introduce(at(51)));
    assert!(other.observe(node(1), 1, 8, at(52)));
}

#[test]
fn reports_end_with_reporters_boot() {
    let mut other = registry_knowing(at(50));
    let first = BootHistory::first(1, 30, DurableSeq::default());
    other.acknowledge(node(3), &first.introduce(at(1)));
    let reported =
        BootRecord { node: node(1), incarnation: 1, boot: 9, count: 1, durable_seq: at(10) };
    assert_eq!(other.observe_reports(node(3), &[reported]), BTreeSet::from([node(1)]));
    assert!(!other.observe(node(1), 1, 1, at(51)));
    // The reporter was fenced and has rejoined empty.
    assert!(other.acknowledge(node(3), &first.with_incarnation(2).introduce(at(1))));
    assert!(other.observe(node(1), 1, 1, at(51)));
}

#[test]
fn unreachable_reporters_expire_without_later_boot() {
    let mut other = registry_knowing(at(50));
    let voters = (1..=5).map(node).collect();
    for n in 3..=5 {
        other.acknowledge(node(n), &registry(n).introduce(at(1)));
    }
    let reported =
        BootRecord { node: node(1), incarnation: 1, boot: 9, count: 1, durable_seq: at(10) };
    let of_this = BootRecord { node: node(2), ..reported };
    assert_eq!(other.observe_reports(node(3), &[reported]), BTreeSet::from([node(1)]));
    let end = |other: &mut BootRegistry, reached: &[NodeId]| {
        other.expire_reports(&voters, |node| reached.contains(&node))
    };
    assert!(other.observe_reports(node(4), &[of_this]).is_empty());
    assert!(end(&mut other, &[node(3), node(4)]).is_empty(), "node 3 is reachable");
    assert!(end(&mut other, &[]).is_empty(), "three voters may know the later boot");
    assert!(end(&mut other, &[node(4)]).is_empty(), "node 4 has not reported again yet");
    assert!(other.observe_reports(node(4), &[of_this]).is_empty());
    assert_eq!(end(&mut other, &[node(4)]), BTreeSet::from([node(3)]));
    assert!(other.observe(node(1), 1, 1, at(51)));
    // The reporter returns and repeats its report.
    assert_eq!(other.observe_reports(node(3), &[reported]), BTreeSet::from([node(1)]));
    assert!(!other.observe(node(1), 1, 1, at(52)));
}

#[test]
fn reported_seq_applies_only_to_recorded_boot() {
    let mut other = registry_knowing(at(50));
    let reported = |boot, durable_seq| BootRecord {
        node: node(1),
        incarnation: 1,
        boot,
        count: 0,
        durable_seq,
    };
    assert!(other.observe_reports(node(4), &[reported(1, at(70)), reported(4, at(90))]).is_empty());
    assert_eq!(other.record(node(1)).unwrap().durable_seq, at(70));
    let unknown = BootRecord { node: node(3), ..reported(5, at(20)) };
    assert!(
        other.observe_reports(node(4), &[unknown]).is_empty(),
        "no responses from it were counted yet"
    );
    assert_eq!(other.record(node(3)), Some(unknown));
}

#[test]
fn acknowledgement_counts_once_persisted() {
    let mut other = registry_knowing(at(50));
    assert!(!other.is_persisted(node(1)));
    let changes = other.changes(other.written(), ChangeFilter::All);
    assert_eq!(changes.known, [other.record(node(1)).unwrap()]);
    assert!(other.observe(node(1), 1, 1, at(51)));
    other.on_written(changes.revision);
    assert!(other.is_persisted(node(1)));
    assert!(other.revision(ChangeFilter::Boots) <= changes.revision);
    assert!(other.changes(changes.revision, ChangeFilter::Boots).known.is_empty());
    let durable_seq = other.changes(other.written(), ChangeFilter::All);
    assert_eq!(durable_seq.known.len(), 1);
    other.on_written(durable_seq.revision);
    assert_eq!(other.revision(ChangeFilter::All), other.written());
    // The records survive a restart.
    let again = BootRegistry::new(node(2), other.own().clone(), durable_seq.known);
    assert_eq!(again.record(node(1)).unwrap().durable_seq, at(51));
    assert!(again.is_persisted(node(1)));
}

#[test]
fn former_members_are_remembered_and_non_members_bounded() {
    let mut registry = registry_knowing(at(50));
    registry.set_members(&BTreeMap::from([(node(1), 1), (node(2), 1)]));
    for n in 0..NON_MEMBERS_MAX as u64 + 5 {
        let mut key = [9; 32];
        key[..8].copy_from_slice(&n.to_be_bytes());
        registry
            .acknowledge(NodeId::from_key(key), &BootHistory::first(1, n, at(1)).introduce(at(1)));
    }
    assert_eq!(registry.known.len(), NON_MEMBERS_MAX + 1);
    assert!(registry.record(node(1)).is_some());
    registry.set_members(&BTreeMap::from([(node(2), 1)]));
    assert_eq!(registry.record(node(1)).unwrap().durable_seq, at(50));
    let changes = registry.changes(0, ChangeFilter::All);
    assert_eq!(changes.forgotten.len(), 5);
    registry.on_written(changes.revision);
    assert!(registry.changes(0, ChangeFilter::All).forgotten.is_empty());
}

/// The next incarnation connects before the local log shows the removal of the previous one.
#[test]
fn removal_does_not_affect_later_incarnation() {
    let mut registry = registry_knowing(at(50));
    registry.set_members(&BTreeMap::from([(node(1), 1)]));
    registry.acknowledge(node(1), &BootHistory::first(2, 7, at(0)).introduce(at(1)));
    registry.set_members(&BTreeMap::from([(node(2), 1)]));
    assert_eq!(registry.record(node(1)).unwrap().boot, 7);
}

#[test]
fn group_switch_retains_records_of_former_members() {
    let mut registry = registry_knowing(at(50));
    registry.set_members(&BTreeMap::from([(node(1), 1), (node(2), 1)]));
    registry.set_incarnation(2);
    registry.set_members(&BTreeMap::from([(node(2), 2)]));
    let old = BootHistory::first(1, 1, DurableSeq::default()).next_boot(9, at(49));
    let verdict = verify(&registry, &old.introduce(at(60)));
    assert!(matches!(verdict, BootVerdict::Refused(_, BootRejection::RolledBack)), "{verdict:?}");
}

#[test]
fn acknowledgements_apply_to_current_boot_only() {
    let mut own =
        BootRegistry::new(node(1), BootHistory::first(1, 8, at(0)).next_boot(1, at(5)), []);
    assert!(own.acknowledged_by(node(2), 1, 1) && !own.acknowledged_by(node(2), 1, 1));
    assert!(!own.acknowledged_by(node(3), 1, 8) && !own.acknowledged_by(node(3), 2, 1));
    assert_eq!(own.acknowledgers(), Some(&BTreeSet::from([node(2)])));
    own.set_incarnation(2);
    assert!(own.acknowledgers().is_none() && own.is_own(2, 1) && !own.is_own(1, 1));
}

#[test]
fn rejection_applies_only_if_reason_holds() {
    let own =
        || BootRegistry::new(node(1), BootHistory::first(1, 1, at(0)).next_boot(2, at(50)), []);
    let known = |boot, durable_seq| BootRecord {
        node: node(1),
        incarnation: 1,
        boot,
        count: 0,
        durable_seq,
    };
    let refused = |known, why| {
        let mut own = own();
        let is_out = own.refused_by(node(2), known, why, at(60));
        assert_eq!(own.superseded().is_some(), is_out);
        assert_eq!(own.is_own(1, 2), !is_out);
        is_out
    };
    assert!(
        refused(known(1, at(51)), BootRejection::RolledBack)
            && refused(known(2, at(61)), BootRejection::RolledBack)
    );
    assert!(
        refused(known(3, at(1)), BootRejection::Unknown)
            && refused(known(1, at(50)), BootRejection::OriginalRunning)
    );
    assert!(refused(BootRecord { incarnation: 2, ..known(2, at(1)) }, BootRejection::Unknown));
    // The refusal predates a later acknowledged boot, or is simply false.
    assert!(
        !refused(known(1, at(50)), BootRejection::RolledBack)
            && !refused(known(2, at(60)), BootRejection::Unknown)
    );
    assert!(!refused(known(2, at(60)), BootRejection::OriginalRunning));
    assert!(!refused(BootRecord { node: node(3), ..known(3, at(1)) }, BootRejection::Unknown));
    assert!(!refused(BootRecord { incarnation: 0, ..known(3, at(99)) }, BootRejection::Unknown));
}

/// Any sufficient set of acknowledgers intersects every majority that the node was part of.
#[test]
fn required_acks_intersect_every_earlier_majority() {
    for replicas in 1..=7_usize {
        for others in [replicas - 1, replicas] {
            let needed = acks_needed(replicas, others) as u32;
            let sets = 0..1_u32 << others;
            let with_itself = (replicas - others) as u32;
            let majorities = sets.clone().filter(|set| {
                let count = set.count_ones() + with_itself;
                count as usize > replicas / 2 && *set != 0
            });
            for majority in majorities {
                assert!(
                    sets.clone().all(|set| set.count_ones() < needed || set & majority != 0),
                    "{needed} of {others} others, {replicas} replicas"
                );
            }
        }
    }
}

#[test]
fn exactly_one_of_two_clones_wins() {
    let first = BootHistory::first(1, 7, DurableSeq::default());
    let (original, copy) =
        (first.introduce(at(20)), first.clone().next_boot(8, at(20)).introduce(at(90)));
    let wins = |one: &BootIntroduction, other: &BootIntroduction| {
        assert_ne!(one.supersedes(other), other.supersedes(one));
        one.supersedes(other)
    };
    assert!(wins(&original, &copy), "the running original wins, whatever the copy wrote");
    let rebooted = first.clone().next_boot(9, at(50)).introduce(at(50));
    assert!(
        !wins(&rebooted, &copy) && wins(&rebooted, &first.next_boot(8, at(20)).introduce(at(49)))
    );
    assert!(wins(&BootIntroduction { incarnation: 2, ..original.clone() }, &rebooted));
}
