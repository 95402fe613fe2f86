use std::{collections::BTreeSet, convert::Infallible};

use super::{
    CopyStatus::{Dissolved, First, HandedOff, Lagging, Later, Redundant, Removed, RemovedWrite},
    Decision::{Discard, Merge, Need, Report, Wait},
    HomeValue::{Absent, Present, Unrecoverable},
    WitnessKind::{Foreign, Local, Primary},
    *,
};
use crate::{
    fixtures::{id, node},
    group::{
        table::{GroupTable, MemberEntry, OldConfiguration},
        view::Founder,
    },
    history::{SEGMENT_MEDIA_TYPE, Segment},
    model::{
        HomeEpoch,
        object::{Object, Version},
        time::{UnixMs, UnixSecs},
    },
    network::{NetworkId, table::NetworkTable, tests::info},
    read::conflict::ConflictCause::{Merged, Outdated, RolledBack},
    register::{
        Ballot, GroupVersionVector, Register, ShardState, Tombstone,
        state::intent::{Intent, Priority, TransactionId},
    },
};

const NOW: UnixMs = UnixMs(10 * RECORD_TTL_MS);

/// Returns the version that node 1 issued `age_ms` ago.
fn version(age_ms: u64) -> Version {
    Version { time: hlc::from_wall(UnixMs(NOW.0 - age_ms)), node: node(1).tag() }
}

fn object(name: &str, version: Version) -> Value {
    Value::Live(Object::plain(id(name), "v".into(), version, UnixSecs(1)))
}

fn stable(epoch: u64, members: &[u8]) -> Configuration {
    Configuration::stable(epoch, members.iter().copied().map(node).collect(), 3)
}

/// Returns a change of the members 1 to 3 that is forced without `lost`.
fn forced(epoch: u64, lost: &[u8]) -> Configuration {
    let old = OldConfiguration {
        members: stable(0, &[1, 2, 3]).members,
        replication_factor: 3,
        lost: lost.iter().copied().map(node).collect::<BTreeSet<_>>(),
        ..OldConfiguration::default()
    };
    Configuration { old: Some(old), ..stable(epoch, &[4]) }
}

fn table(name: &str, chain: Vec<Configuration>) -> GroupTable {
    let Founder { this: member, settings, .. } = Founder::example(4);
    let entry = MemberEntry { member, incarnation: 1, permanent: false };
    let mut table = GroupTable::found(name.to_owned(), entry, settings, 5);
    table.chain = chain.into();
    table
}

fn live(forced: Vec<Configuration>) -> GroupState {
    GroupState::Live(Exclusion::Complete { forced })
}

fn evidence(group: GroupState, home: HomeValue) -> Evidence {
    Evidence {
        group: Some(group),
        home: Some(home),
        is_overdue: true,
        now: NOW,
        ..Evidence::default()
    }
}

fn decide_value(value: &Value, status: CopyStatus, evidence: &Evidence) -> Decision {
    decide(FormerCopy { id: &id("a"), value, status, commit: None }, evidence)
}

/// The table of rule 28. The columns: the home has nothing, an older version, a newer version.
#[test]
fn every_case_is_decided_as_the_rule_says() {
    let doubt = |if_older| [Report(Outdated), Report(Merged), if_older];
    let doubtful = doubt(Merge(IncludedVersions::Excluded));
    let merged = |included| [Merge(included); 3];
    let if_present = |included| [Report(Outdated), Merge(included), Merge(included)];
    let cases = [
        (HandedOff, GroupState::Lost, 5, [Discard; 3]),
        (Dissolved, GroupState::Unlisted, 5, merged(IncludedVersions::Confirmed)),
        (RemovedWrite, GroupState::Unlisted, 5, if_present(IncludedVersions::Confirmed)),
        (First, GroupState::Unreachable, 5, [Wait; 3]),
        (First, GroupState::Live(Exclusion::Pending), 5, [Wait; 3]),
        (First, live(Vec::new()), 5, [Discard; 3]),
        (Removed, live(vec![forced(2, &[1])]), 5, [Discard; 3]),
        (Removed, live(vec![forced(2, &[1, 2])]), 5, merged(IncludedVersions::Excluded)),
        (
            Removed,
            live(vec![forced(2, &[1, 2])]),
            RECORD_TTL_MS - 1,
            merged(IncludedVersions::Excluded),
        ),
        (
            Removed,
            live(vec![forced(2, &[1, 2])]),
            RECORD_TTL_MS,
            if_present(IncludedVersions::Excluded),
        ),
        (
            Removed,
            live(vec![forced(2, &[1, 2, 3])]),
            RECORD_TTL_MS,
            merged(IncludedVersions::Excluded),
        ),
        (First, GroupState::Live(Exclusion::Unknown), 5, doubtful),
        (First, GroupState::Ended { may_have_forced: false }, 5, [Discard; 3]),
        (First, GroupState::Ended { may_have_forced: true }, 5, doubtful),
        (First, GroupState::Undisclosed { may_have_forced: false }, 5, doubt(Discard)),
        (First, GroupState::Undisclosed { may_have_forced: true }, 5, doubtful),
        (Lagging, GroupState::Unlisted, 5, doubt(Merge(IncludedVersions::Unconfirmed))),
        (Removed, GroupState::Lost, 5, doubtful),
        (Removed, GroupState::Unlisted, 5, doubtful),
        (Redundant, GroupState::Unlisted, 5, doubtful),
        (Redundant, GroupState::Lost, 5, merged(IncludedVersions::Lost)),
        (Later, GroupState::Unlisted, 5, if_present(IncludedVersions::Unconfirmed)),
        (First, GroupState::Unlisted, 5, merged(IncludedVersions::Unconfirmed)),
    ];
    for (status, group, age_ms, expected) in cases {
        let value = object("a", version(age_ms));
        let homes = [Absent, Present(version(age_ms + 1)), Present(version(0))];
        let decided =
            homes.map(|home| decide_value(&value, status, &evidence(group.clone(), home)));
        assert_eq!(decided, expected, "{status:?}, {group:?}, {age_ms} ms old");
    }
}

#[test]
fn doubtful_copy_asks_for_evidence_and_waits_before_it_is_reported() {
    let (value, mut known) =
        (object("a", version(5)), Evidence { now: NOW, ..Evidence::default() });
    assert_eq!(decide_value(&value, Removed, &known), Need(Fact::Group));
    known.group = Some(GroupState::Unlisted);
    assert_eq!(decide_value(&value, Removed, &known), Need(Fact::Home));
    known.home = Some(Absent);
    assert_eq!(decide_value(&value, Removed, &known), Wait);
    let deleted = Value::Tombstone(Tombstone { version: version(5) });
    assert_eq!(decide_value(&deleted, Removed, &known), Discard);
    known.home = Some(Present(version(5)));
    assert_eq!(decide_value(&value, Removed, &known), Discard);
    known.home = Some(Unrecoverable);
    assert_eq!(decide_value(&value, Removed, &known), Merge(IncludedVersions::Excluded));
}

#[test]
fn doubtful_segment_is_united_with_a_segment_and_reported_beside_another_object() {
    let segment = |age_ms| {
        let value = Segment::default().encode();
        let plain = Object::plain(id("history:a/2027011508"), value, version(age_ms), UnixSecs(1));
        Value::Live(Object { content_type: Some(SEGMENT_MEDIA_TYPE.into()), ..plain })
    };
    let mut known = evidence(GroupState::Unlisted, Absent);
    known.set_home(&segment(9));
    assert_eq!(decide_value(&segment(5), Removed, &known), Merge(IncludedVersions::Unconfirmed));
    assert_eq!(decide_value(&object("a", version(5)), Removed, &known), Report(Merged));
    known.set_home(&object("a", version(9)));
    assert_eq!(decide_value(&segment(5), Removed, &known), Report(Merged));
}

#[test]
fn commit_is_merged_only_with_a_witness_if_a_part_may_be_rolled_back() {
    let excluded = || live(vec![forced(2, &[1, 2])]);
    let cases = [
        (GroupState::Lost, Local, None, Merge(IncludedVersions::Lost)),
        (GroupState::Lost, Foreign, None, Need(Fact::Witnesses)),
        (GroupState::Lost, Foreign, Some(true), Merge(IncludedVersions::Lost)),
        (GroupState::Lost, Foreign, Some(false), Report(RolledBack)),
        (excluded(), Local, Some(false), Report(RolledBack)),
        (excluded(), Local, Some(true), Merge(IncludedVersions::Excluded)),
        (live(Vec::new()), Local, None, Report(RolledBack)),
        (GroupState::Ended { may_have_forced: true }, Local, None, Report(RolledBack)),
        (excluded(), Primary, Some(true), Merge(IncludedVersions::Excluded)),
        (excluded(), Primary, Some(false), Report(RolledBack)),
        (live(Vec::new()), Primary, None, Discard),
        (GroupState::Lost, Primary, None, Discard),
    ];
    for (group, kind, is_commit_witnessed, expected) in cases {
        let commit = Commit { witnesses: vec![Witness { id: id("b"), lock: version(6), kind }] };
        let (id, value) = (id("a"), object("a", version(5)));
        let copy = FormerCopy { id: &id, value: &value, status: First, commit: Some(&commit) };
        let known = Evidence { is_commit_witnessed, ..evidence(group, Present(version(9))) };
        assert_eq!(decide(copy, &known), expected, "{known:?}, {kind:?}");
    }
}

#[test]
fn exclusion_names_the_forced_changes_of_one_membership() {
    let chain = vec![stable(2, &[1, 2, 3]), forced(3, &[1]), forced(4, &[1, 2])];
    assert_eq!(Exclusion::find(&table("g", chain.clone()), node(1), 2), Exclusion::Pending);
    let rejoined = [stable(5, &[4]), stable(7, &[1, 4]), stable(9, &[4])];
    let table = table("g", [&chain[..], &rejoined].concat());
    let complete = |forced: &[Configuration]| Exclusion::Complete { forced: forced.to_vec() };
    assert_eq!(Exclusion::find(&table, node(1), 2), complete(&chain[1..]));
    assert_eq!(Exclusion::find(&table, node(2), 2), complete(&chain[2..]));
    assert_eq!(Exclusion::find(&table, node(1), 7), complete(&[]));
    assert_eq!(Exclusion::find(&table, node(1), 1), Exclusion::Unknown);
}

#[test]
fn stored_table_alone_does_not_show_that_a_group_is_live_or_unlisted() {
    let table = NetworkTable::found(NetworkId(1), "g".into(), info(3));
    for group in ["g", "other"] {
        assert_eq!(GroupState::from_stored(Some(&table), group, true), None);
    }
    let confirmed = |group, response| GroupState::from_confirmed(&table, group, response);
    assert_eq!(confirmed("g", None), GroupState::Unreachable);
    assert_eq!(confirmed("other", Some(Exclusion::Pending)), GroupState::Unreachable);
    assert_eq!(confirmed("other", None), GroupState::Unlisted);
}

/// Returns the membership of node 1 in `group`, with `configuration`.
fn former(
    group: &str,
    configuration: Configuration,
    cause: DepartureCause,
    present: &GroupTable,
) -> FormerMembership {
    let state = ShardState {
        group: group.to_owned(),
        incarnation: 1,
        configuration,
        counter_limit: 0,
        version_limit: 0,
        floor: Ballot::NONE,
        ceiling: Ballot::NONE,
    };
    FormerMembership::new(node(1), &state, Some(cause), present, NOW)
}

fn accepted(value: Value) -> Register {
    Register { accepted: Ballot { epoch: 1, counter: 1, node: 1 }, value, ..Register::default() }
}

fn items(former: &FormerMembership, register: &Register) -> Vec<OutboxItem> {
    former.register_items(&id("a"), register, |_| Ok::<_, Infallible>(Register::default())).unwrap()
}

fn queued(item: &OutboxItem) -> Option<QueuedCopy> {
    QueuedCopy::parse(node(1), "next", &item.key, &item.value, &item.version_vector)
}

#[test]
fn status_follows_from_the_departure_and_from_who_has_joined_first() {
    let cases = [
        (DepartureCause::Dissolved(NOW.secs()), &[2, 3][..], None),
        (DepartureCause::Dissolved(UnixSecs(1)), &[2, 3], Some(Lagging)),
        (DepartureCause::MissedDissolution { may_have_forced: true }, &[4], Some(Redundant)),
        (DepartureCause::MissedDissolution { may_have_forced: false }, &[4], Some(Lagging)),
        (DepartureCause::Removed, &[4], Some(Removed)),
        (DepartureCause::Abandoned, &[4], None),
        (DepartureCause::Abandoned, &[2, 4], Some(Later)),
        (DepartureCause::Abandoned, &[2, 3], Some(Redundant)),
    ];
    for (cause, earlier, expected) in cases {
        let present = table("next", vec![stable(1, earlier), stable(3, &[earlier, &[1]].concat())]);
        let value = object("a", version(5));
        let items =
            items(&former("g", stable(1, &[1, 2, 3]), cause, &present), &accepted(value.clone()));
        let [item] = &items[..] else { panic!("{items:?}") };
        let copy = queued(item);
        assert_eq!(copy.as_ref().map(|it| it.origin.status), expected, "{cause:?}, {earlier:?}");
        assert_eq!(item.value.version(), value.version());
    }
}

#[test]
fn copy_that_a_minority_has_only_stored_is_discarded_when_it_merges_back() {
    let minority = table("minority", vec![stable(1, &[1])]);
    let split = former("g", stable(1, &[1, 2, 3]), DepartureCause::Abandoned, &minority);
    let OutboxItem { value, version_vector, .. } =
        items(&split, &accepted(object("a", version(5)))).remove(0);
    let mut register = accepted(value);
    register.lineage.merge_version_vector(&version_vector);

    let chain = vec![stable(1, &[1, 2, 3]), stable(3, &[2, 3]), stable(5, &[1, 2, 3])];
    let cause = DepartureCause::Dissolved(NOW.secs());
    let merge = former("minority", stable(1, &[1]), cause, &table("g", chain));
    assert_eq!(items(&merge, &register), []);
    register.value = object("a", version(2));
    assert_eq!(items(&merge, &register)[0].key, id("a"), "the minority has changed it");
}

#[test]
fn either_register_of_a_committed_transaction_queues_all_its_values() {
    let lock = version(5);
    let foreign = Witness { id: id("c"), lock: Version { node: 77, ..lock }, kind: Foreign };
    let locked = |name: &str, is_committed: bool| {
        let mut register = accepted(object(name, version(9)));
        let secondaries = vec![(id("b"), lock), (foreign.id.clone(), foreign.lock)];
        register.lineage.set_intent(Some(Intent {
            transaction: TransactionId { primary: id("a"), lock, group: "g".into() },
            lock,
            priority: Priority { started_at: UnixMs(0), tiebreak: 0 },
            next: Some(object(name, lock)),
            committed: (is_committed && name == "a").then_some(secondaries),
        }));
        register
    };
    let federated = Configuration { federated: Some(HomeEpoch::NONE), ..stable(1, &[1, 2, 3]) };
    let present = table("next", vec![stable(1, &[1])]);
    let former = former("g", federated, DepartureCause::Abandoned, &present);
    for (name, is_committed) in [("a", true), ("b", true), ("a", false), ("b", false)] {
        let read = |id: &ObjectId| match id.as_str() {
            "c" => Ok::<_, Infallible>(Register::default()),
            name => Ok(locked(name, is_committed)),
        };
        let items = former.register_items(&id(name), &locked(name, is_committed), read).unwrap();
        let changed = match (is_committed, name) {
            (true, _) => &["a", "b"][..],
            (false, "b") => &["b"],
            (false, _) => &[],
        };
        let commits = changed.iter().map(|name| id(name).of_commit());
        let expected: Vec<_> = commits.chain([id(name).of_copy()]).collect();
        assert_eq!(items.iter().map(|item| item.key.clone()).collect::<Vec<_>>(), expected);
        let first = queued(&items[0]).unwrap();
        assert!(first.value.object().is_some_and(|it| it.id == first.id && it.is_intact()));
        assert_eq!(first.commit.is_some_and(|it| it.witnesses.contains(&foreign)), is_committed);
    }
}

#[test]
fn commit_queued_by_release_0_3_0_keeps_its_group() {
    let (value, mut stored) = (object("a", version(5)), GroupVersionVector::default());
    stored.observe("g", version(5));
    let copy = QueuedCopy::parse(node(1), "next", &id("a").of_copy(), &value, &stored).unwrap();
    assert_eq!((&*copy.origin.group, copy.commit), ("g", Some(Commit::default())));
}

#[test]
fn entries_of_a_removed_member_are_marked_unless_a_directory_remembers_the_deletes() {
    for (is_federated, is_marked) in [(false, true), (true, false)] {
        let federated = is_federated.then_some(HomeEpoch::NONE);
        let next = Configuration { federated: Some(HomeEpoch::NONE), ..stable(1, &[1]) };
        let configuration = Configuration { federated, ..stable(1, &[1, 2, 3]) };
        let former =
            former("g", configuration, DepartureCause::Removed, &table("next", vec![next]));
        let value = object("a", version(5));
        let item = former.outbox_item(id("a"), value.clone(), GroupVersionVector::NONE);
        assert_eq!(
            item.is_some_and(|it| it.version_vector.is_from_removed_member(&value)),
            is_marked
        );
    }
}
