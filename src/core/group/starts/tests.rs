use super::*;

fn node(n: u8) -> NodeId {
    NodeId::from_key([n; 32])
}

fn at(kept: u64) -> Marks {
    Marks { kept, logged: kept / 10 }
}

fn starts(n: u8) -> Starts {
    Starts::new(node(n), OwnStarts::first(1, u64::from(n), Marks::default()), [])
}

/// Node 1 was on record with start 1 and these marks.
fn that_knows(marks: Marks) -> Starts {
    let mut other = starts(2);
    assert!(!other.note(node(1), &starts(1).introduce(marks)));
    other
}

fn judge(by: &Starts, said: &Introduction) -> StartVerdict {
    by.judge(node(1), said, by.on_record(node(1)))
}

#[test]
fn a_restart_follows_the_start_on_record() {
    let other = that_knows(at(50));
    let own = OwnStarts::first(1, 1, Marks::default()).anew(7, at(50)).anew(8, at(60));
    let known = other.on_record(node(1));
    assert_eq!(judge(&other, &own.introduce(at(61))), StartVerdict::Later(known));
    let mut other = other;
    assert!(other.note(node(1), &own.introduce(at(61))), "it takes the place of another one");
    assert_eq!(judge(&other, &own.introduce(at(61))), StartVerdict::Same);
    assert!(other.hear(node(1), 1, 8, at(70)) && !other.hear(node(1), 1, 1, at(99)));
    assert_eq!(other.on_record(node(1)).unwrap().marks, at(70));
}

#[test]
fn a_copy_that_lacks_what_others_have_heard_of_is_refused() {
    let other = that_knows(at(50));
    let refused = |own: OwnStarts, marks| match judge(&other, &own.introduce(marks)) {
        StartVerdict::Refused(known, why) if known.marks == at(50) => why,
        verdict => panic!("{verdict:?}"),
    };
    let first = OwnStarts::first(1, 1, Marks::default());
    assert_eq!(refused(first.clone().anew(7, at(49)), at(999)), StartFlaw::Older);
    let log_is_old = Marks { kept: 50, logged: 4 };
    assert_eq!(refused(first.clone().anew(7, log_is_old), at(999)), StartFlaw::Older);
    // However often it was started since, it is not the one on record.
    let many = (10..40).fold(OwnStarts::first(1, 9, Marks::default()), |own, start| {
        own.anew(start, at(start * 100))
    });
    assert_eq!(refused(many, at(9_999)), StartFlaw::Unknown);
    // Put back with its memory, or from before another claim.
    assert_eq!(refused(first, at(49)), StartFlaw::Older);
    assert_eq!(refused(OwnStarts::first(0, 1, Marks::default()), at(999)), StartFlaw::Unknown);
}

#[test]
fn marks_that_came_over_another_link_meanwhile_refuse_nobody() {
    let mut other = that_knows(at(50));
    let then = other.on_record(node(1));
    let said = starts(1).introduce(at(55));
    assert!(other.hear(node(1), 1, 1, at(60)));
    assert_eq!(other.judge(node(1), &said, then), StartVerdict::Same);
}

#[test]
fn a_new_claim_begins_empty_and_ends_the_old_one() {
    let mut other = that_knows(at(50));
    let own = OwnStarts::first(2, 1, Marks::default());
    let verdict = judge(&other, &own.introduce(at(1)));
    assert_eq!(verdict, StartVerdict::Later(other.on_record(node(1))));
    assert!(other.note(node(1), &own.introduce(at(1))));
    let old = judge(&other, &starts(1).introduce(at(51)));
    assert!(matches!(old, StartVerdict::Refused(_, StartFlaw::Unknown)), "{old:?}");
}

#[test]
fn what_others_say_is_a_reason_to_wait_and_replaces_no_memory() {
    let mut other = that_knows(at(50));
    let said = KnownStart { node: node(1), claim: 1, start: 9, count: 1, marks: at(10) };
    assert_eq!(other.hear_of(node(4), &[said]), BTreeSet::from([node(1)]));
    assert!(other.hear_of(node(4), &[said]).is_empty(), "it is said once");
    assert_eq!(other.on_record(node(1)).unwrap().start, 1);
    assert!(!other.hear(node(1), 1, 1, at(51)));
    assert_eq!(judge(&other, &starts(1).introduce(at(51))), StartVerdict::Overtaken);
    // The one that was spoken of was put back. Who told of it did not know.
    let copy = OwnStarts::first(1, 1, Marks::default()).anew(9, at(10));
    assert!(matches!(
        judge(&other, &copy.introduce(at(12))),
        StartVerdict::Refused(_, StartFlaw::Older)
    ));
    // A restart ends the doubt.
    let next = OwnStarts::first(1, 1, Marks::default()).anew(8, at(50));
    assert!(matches!(judge(&other, &next.introduce(at(51))), StartVerdict::Later(Some(_))));
    other.note(node(1), &next.introduce(at(51)));
    assert!(other.hear(node(1), 1, 8, at(52)));
}

#[test]
fn what_a_member_has_said_ends_with_its_start() {
    let mut other = that_knows(at(50));
    let first = OwnStarts::first(1, 30, Marks::default());
    other.note(node(3), &first.introduce(at(1)));
    let said = KnownStart { node: node(1), claim: 1, start: 9, count: 1, marks: at(10) };
    assert_eq!(other.hear_of(node(3), &[said]), BTreeSet::from([node(1)]));
    assert!(!other.hear(node(1), 1, 1, at(51)));
    // It was told to go, and has come back with nothing.
    assert!(other.note(node(3), &first.under(2).introduce(at(1))));
    assert!(other.hear(node(1), 1, 1, at(51)));
}

#[test]
fn the_word_of_who_is_out_of_reach_ends_where_no_later_start_has_come_in() {
    let mut other = that_knows(at(50));
    let voters = (1..=5).map(node).collect();
    for n in 3..=5 {
        other.note(node(n), &starts(n).introduce(at(1)));
    }
    let said = KnownStart { node: node(1), claim: 1, start: 9, count: 1, marks: at(10) };
    let of_this = KnownStart { node: node(2), ..said };
    assert_eq!(other.hear_of(node(3), &[said]), BTreeSet::from([node(1)]));
    let end = |other: &mut Starts, reached: &[NodeId]| {
        other.end_words(&voters, |node| reached.contains(&node))
    };
    assert!(other.hear_of(node(4), &[of_this]).is_empty());
    assert!(end(&mut other, &[node(3), node(4)]).is_empty(), "node 3 is there");
    assert!(end(&mut other, &[]).is_empty(), "three may have taken note of the later one");
    assert!(end(&mut other, &[node(4)]).is_empty(), "what node 4 knows now it has not said yet");
    assert!(other.hear_of(node(4), &[of_this]).is_empty());
    assert_eq!(end(&mut other, &[node(4)]), BTreeSet::from([node(3)]));
    assert!(other.hear(node(1), 1, 1, at(51)));
    // It is back, and says it again.
    assert_eq!(other.hear_of(node(3), &[said]), BTreeSet::from([node(1)]));
    assert!(!other.hear(node(1), 1, 1, at(52)));
}

#[test]
fn marks_are_passed_on_for_the_start_on_record_alone() {
    let mut other = that_knows(at(50));
    let said = |start, marks| KnownStart { node: node(1), claim: 1, start, count: 0, marks };
    assert!(other.hear_of(node(4), &[said(1, at(70)), said(4, at(90))]).is_empty());
    assert_eq!(other.on_record(node(1)).unwrap().marks, at(70));
    let unknown = KnownStart { node: node(3), ..said(5, at(20)) };
    assert!(other.hear_of(node(4), &[unknown]).is_empty(), "nothing of it was counted so far");
    assert_eq!(other.on_record(node(3)), Some(unknown));
}

#[test]
fn a_note_counts_once_it_is_on_disk_and_each_change_is_written_once() {
    let mut other = that_knows(at(50));
    assert!(!other.is_kept(node(1)));
    let changes = other.changes(other.written(), ChangesOf::All);
    assert_eq!(changes.known, [other.on_record(node(1)).unwrap()]);
    assert!(other.hear(node(1), 1, 1, at(51)));
    other.on_written(changes.revision);
    assert!(other.is_kept(node(1)));
    assert!(other.revision(ChangesOf::Starts) <= changes.revision);
    assert!(other.changes(changes.revision, ChangesOf::Starts).known.is_empty());
    let marks = other.changes(other.written(), ChangesOf::All);
    assert_eq!(marks.known.len(), 1);
    other.on_written(marks.revision);
    assert_eq!(other.revision(ChangesOf::All), other.written());
    // After a restart all of it is there.
    let again = Starts::new(node(2), other.own().clone(), marks.known);
    assert_eq!(again.on_record(node(1)).unwrap().marks, at(51));
    assert!(again.is_kept(node(1)));
}

#[test]
fn who_has_no_seat_any_more_is_remembered_and_strangers_do_not_add_up() {
    let mut starts = that_knows(at(50));
    starts.seat(&BTreeMap::from([(node(1), 1), (node(2), 1)]));
    for n in 0..STRANGERS_MAX as u64 + 5 {
        let mut key = [9; 32];
        key[..8].copy_from_slice(&n.to_be_bytes());
        starts.note(NodeId::from_key(key), &OwnStarts::first(1, n, at(1)).introduce(at(1)));
    }
    assert_eq!(starts.known.len(), STRANGERS_MAX + 1);
    assert!(starts.on_record(node(1)).is_some());
    starts.seat(&BTreeMap::from([(node(2), 1)]));
    assert_eq!(starts.on_record(node(1)).unwrap().marks, at(50));
    let changes = starts.changes(0, ChangesOf::All);
    assert_eq!(changes.forgotten.len(), 5);
    starts.on_written(changes.revision);
    assert!(starts.changes(0, ChangesOf::All).forgotten.is_empty());
}

/// It was met under its next claim before this node's log has shown the end of the last one.
#[test]
fn the_end_of_a_seat_takes_nothing_from_a_later_claim() {
    let mut starts = that_knows(at(50));
    starts.seat(&BTreeMap::from([(node(1), 1)]));
    starts.note(node(1), &OwnStarts::first(2, 7, at(0)).introduce(at(1)));
    starts.seat(&BTreeMap::from([(node(2), 1)]));
    assert_eq!(starts.on_record(node(1)).unwrap().start, 7);
}

#[test]
fn who_goes_to_another_group_remembers_the_members_of_the_last_one() {
    let mut starts = that_knows(at(50));
    starts.seat(&BTreeMap::from([(node(1), 1), (node(2), 1)]));
    starts.move_to(2);
    starts.seat(&BTreeMap::from([(node(2), 2)]));
    let old = OwnStarts::first(1, 1, Marks::default()).anew(9, at(49));
    let verdict = judge(&starts, &old.introduce(at(60)));
    assert!(matches!(verdict, StartVerdict::Refused(_, StartFlaw::Older)), "{verdict:?}");
}

#[test]
fn notes_are_of_the_present_start_and_the_first_one_needs_none() {
    let mut own = Starts::new(node(1), OwnStarts::first(1, 8, at(0)).anew(1, at(5)), []);
    assert!(own.noted_by(node(2), 1, 1) && !own.noted_by(node(2), 1, 1));
    assert!(!own.noted_by(node(3), 1, 8) && !own.noted_by(node(3), 2, 1));
    assert_eq!(own.noted(), Some(&BTreeSet::from([node(2)])));
    own.move_to(2);
    assert!(own.noted().is_none() && own.is_own(2, 1) && !own.is_own(1, 1));
}

#[test]
fn a_refusal_counts_only_if_its_reason_holds() {
    let own = || Starts::new(node(1), OwnStarts::first(1, 1, at(0)).anew(2, at(50)), []);
    let known = |start, marks| KnownStart { node: node(1), claim: 1, start, count: 0, marks };
    let refused = |known, why| {
        let mut own = own();
        let is_out = own.refused_by(node(2), known, why, at(60));
        assert_eq!(own.superseded().is_some(), is_out);
        assert_eq!(own.is_own(1, 2), !is_out);
        is_out
    };
    assert!(
        refused(known(1, at(51)), StartFlaw::Older) && refused(known(2, at(61)), StartFlaw::Older)
    );
    assert!(
        refused(known(3, at(1)), StartFlaw::Unknown) && refused(known(1, at(50)), StartFlaw::Runs)
    );
    assert!(refused(KnownStart { claim: 2, ..known(2, at(1)) }, StartFlaw::Unknown));
    // It was sent before a later start was noted, or is no truth at all.
    assert!(
        !refused(known(1, at(50)), StartFlaw::Older)
            && !refused(known(2, at(60)), StartFlaw::Unknown)
    );
    assert!(!refused(known(2, at(60)), StartFlaw::Runs));
    assert!(!refused(KnownStart { node: node(3), ..known(3, at(1)) }, StartFlaw::Unknown));
    assert!(!refused(KnownStart { claim: 0, ..known(3, at(99)) }, StartFlaw::Unknown));
}

/// Goal: whoever has taken note of a start is in every majority that the node was in before.
#[test]
fn enough_notes_have_one_of_every_majority_that_the_node_was_in() {
    for replicas in 1..=7_usize {
        for others in [replicas - 1, replicas] {
            let needed = notes_needed(replicas, others) as u32;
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
fn of_two_nodes_with_one_key_one_goes_on() {
    let first = OwnStarts::first(1, 7, Marks::default());
    let (original, copy) =
        (first.introduce(at(20)), first.clone().anew(8, at(20)).introduce(at(90)));
    let goes_on = |one: &Introduction, other: &Introduction| {
        assert_ne!(one.outlasts(other), other.outlasts(one));
        one.outlasts(other)
    };
    assert!(goes_on(&original, &copy), "it still runs, whatever the copy has written since");
    let rebooted = first.clone().anew(9, at(50)).introduce(at(50));
    assert!(
        !goes_on(&rebooted, &copy) && goes_on(&rebooted, &first.anew(8, at(20)).introduce(at(49)))
    );
    assert!(goes_on(&Introduction { claim: 2, ..original.clone() }, &rebooted));
}
