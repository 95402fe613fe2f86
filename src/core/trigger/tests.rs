//! Tests of rules, of the evaluation and of its limits. `sim/triggers` tests them with rounds and faults.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::{
    filter::Filter,
    fixtures::{catalog, id, node, square},
    model::{
        object::{Object, ObjectId, Version},
        position::{ObjectPosition, Position, Spot},
        time::{UnixMs, UnixSecs},
    },
    replicated_set::{MembershipId, Peer, Roster, SetStatus},
    world::Geometry,
};

fn version(time: u64) -> Version {
    Version { time, node: 1 }
}

fn spec() -> RuleSpec {
    RuleSpec::new("s", "f")
}

struct Subject {
    catalog: Catalog,
    tracking: Tracking,
    value: &'static str,
    now: u64,
    dropped: u64,
    doubt: Option<Doubt>,
}

impl Subject {
    /// The fence `f1` reaches from 0 to 10.
    fn new(spec: RuleSpec) -> Self {
        Self {
            catalog: catalog(spec),
            tracking: Tracking::default(),
            value: "{}",
            now: 1_000,
            dropped: 0,
            doubt: None,
        }
    }

    fn fences(&mut self) -> &mut FenceSet {
        self.catalog.fences_mut("f").unwrap()
    }

    /// Evaluates the subject at `x`, and returns the new events.
    fn see(&mut self, x: f64, cause: Cause, time: u64) -> Vec<String> {
        let (id, spot) = (id("s1"), Spot::of(Position { x, y: 5.0 }));
        let position = Some(Box::new(ObjectPosition::new(&id, Some(spot), version(1))));
        let object = Object {
            position,
            ..Object::plain(id.clone(), Bytes::from(self.value), version(1), UnixSecs(1))
        };
        let (time, now) = (UnixMs(time), UnixMs(self.now));
        let reported_at = (cause != Cause::Area).then_some(time);
        let seen = Observation {
            time,
            reported_at,
            ..Observation::at(&id, Some(&object), cause, now, self.now)
        };
        let known: Vec<_> = self.events().iter().map(|event| event.key).collect();
        let advance = self.catalog.advance(&self.tracking, seen);
        self.tracking = advance.tracking.unwrap_or(self.tracking.clone());
        (self.dropped, self.doubt) = (self.dropped + advance.dropped, advance.doubt);
        assert!(self.tracking.is_valid());
        let new = self.events().iter().filter(|event| !known.contains(&event.key));
        new.map(|it| format!("{} {} {}", <&str>::from(it.kind), <&str>::from(it.cause), it.time.0))
            .collect()
    }

    fn move_to(&mut self, x: f64) -> Vec<String> {
        self.now += 1;
        self.see(x, Cause::Moved, self.now)
    }

    fn events(&self) -> &[Event] {
        self.tracking.events(version(1))
    }
}

const NONE: [&str; 0] = [];

#[test]
fn subject_that_never_enters_has_no_tracking() {
    let mut subject = Subject::new(spec());
    assert_eq!(subject.move_to(11.0), NONE);
    assert!(subject.tracking.is_empty());
}

#[test]
fn exit_needs_the_buffer_and_entry_does_not() {
    let mut subject = Subject::new(RuleSpec { exit_buffer: 2.0, ..spec() });
    assert_eq!(subject.move_to(11.0), NONE);
    assert_eq!(subject.move_to(9.0), ["enter moved 1002"]);
    assert_eq!(subject.move_to(11.9), NONE);
    assert_eq!(subject.move_to(12.1), ["exit moved 1004"]);
    let at = |x| Some(Position { x, y: 5.0 });
    let is_same = |a, b| subject.catalog.is_same_place(&id("s1"), at(a), at(b));
    assert_eq!(
        [is_same(1.0, 9.0), is_same(9.0, 11.0), is_same(11.0, 13.0), is_same(13.0, 20.0)],
        [true, false, false, true]
    );
}

#[test]
fn filter_ends_and_begins_visits() {
    let mut subject =
        Subject::new(RuleSpec { filter: Some(Filter::parse("on = true").unwrap()), ..spec() });
    assert_eq!(subject.move_to(5.0), NONE);
    subject.value = r#"{"on":true}"#;
    assert_eq!(subject.see(5.0, Cause::Filter, 7), ["enter filter 7"]);
    subject.value = "{}";
    assert_eq!(subject.see(5.0, Cause::Filter, 8), ["exit filter 8"]);
}

#[test]
fn buffered_track_dwells_by_its_own_times_and_a_parked_subject_by_the_clock() {
    let kinds = vec![EventKind::Dwell, EventKind::Exit];
    let mut subject = Subject::new(RuleSpec { dwell_ms: 100, kinds, ..spec() });
    assert_eq!(subject.see(5.0, Cause::Moved, 10), NONE);
    assert_eq!(subject.see(5.0, Cause::Area, 1_000), NONE);
    assert_eq!(subject.see(20.0, Cause::Moved, 109), ["exit moved 109"]);
    subject.see(5.0, Cause::Moved, 200);
    assert_eq!(subject.see(20.0, Cause::Moved, 400), ["dwell stayed 300", "exit moved 400"]);
    subject.see(5.0, Cause::Moved, 500);
    assert_eq!(
        subject.catalog.next_deadline(&subject.tracking, None, UnixMs(0)),
        Some(UnixMs(1_100))
    );
    subject.now = 1_100;
    assert_eq!(subject.see(5.0, Cause::Area, 1_100), ["dwell stayed 600"]);
    assert_eq!(subject.see(5.0, Cause::Area, 1_100), NONE);
}

#[test]
fn node_with_an_older_fence_does_not_undo_what_a_newer_one_has_decided() {
    let (mut ahead, mut behind) = (Subject::new(spec()), Subject::new(spec()));
    ahead.fences().insert(square("f1", 2, 20.0));
    assert_eq!(ahead.move_to(15.0).len(), 1);
    behind.tracking = ahead.tracking.clone();
    assert_eq!(behind.move_to(15.0), NONE);
    assert_eq!(behind.doubt.take().unwrap().version, version(2));

    ahead.fences().remove(&id("f1"));
    assert_eq!(ahead.see(5.0, Cause::Area, 9_000), ["exit area 9000"]);
    behind.tracking = ahead.tracking.clone();
    assert_eq!(behind.move_to(5.0), NONE);

    // The fence's home has lost its later versions.
    let doubt = behind.doubt.take().unwrap();
    behind.fences().confirm(&doubt.fence, doubt.version, Some(version(1)));
    assert_eq!(behind.move_to(5.0).len(), 1);
}

#[test]
fn oldest_events_are_replaced_by_their_count_at_the_limit_and_after_the_retention() {
    let mut subject = Subject::new(RuleSpec { retention_ms: 5_000, ..spec() });
    (0..EVENTS_MAX).for_each(|index| drop(subject.move_to([5.0, 15.0][index % 2])));
    assert_eq!((subject.events().len(), subject.dropped), (EVENTS_MAX, 0));
    subject.move_to(5.0);
    subject.move_to(15.0);
    let Event { kind, cause, count, sequence, .. } = subject.events()[0];
    assert_eq!((kind, cause, count, sequence), (EventKind::Dropped, Cause::Limit, 3, 3));
    assert_eq!((subject.events().len(), subject.dropped), (EVENTS_MAX, 3));

    subject.now += 5_000;
    assert_eq!(subject.see(15.0, Cause::Area, 0).len(), 1);
    let [Event { cause, count, .. }] = *subject.events() else { panic!("more than the notice") };
    assert_eq!((cause, count, subject.dropped), (Cause::Retention, 1_002, 1_002));
    subject.now += 31 * 86_400_000;
    subject.see(15.0, Cause::Area, 0);
    assert!(!subject.tracking.has_events());
}

#[test]
fn longest_ids_stay_within_the_size_limits_and_skipped_entries_are_announced_once() {
    let mut subject = Subject::new(spec());
    for index in 0..10 {
        subject.fences().insert(square(
            &format!("f{index}{}", "x".repeat(ObjectId::BYTES_MAX - 2)),
            1,
            10.0,
        ));
    }
    assert_eq!(subject.move_to(5.0).last().unwrap(), "dropped overlap 1001");
    assert_eq!(subject.events().len() as u64 - 1 + subject.dropped, 11);
    assert_eq!(subject.move_to(6.0), NONE);
    (0..100).for_each(|index| drop(subject.move_to([15.0, 5.0][index % 2])));
    assert!(postcard::to_vec(&subject.tracking).unwrap().len() <= subject.tracking.size_bytes());
    assert!(subject.tracking.size_bytes() < 270 << 10);
    assert_eq!(subject.events()[0].cause, Cause::Limit);
}

#[test]
fn invalid_fence_is_named_and_contains_nothing() {
    let mut subject = Subject::new(spec());
    subject.move_to(5.0);
    subject.fences().insert(Fence::parse((id("f1"), version(2)), Geometry::Plane, None, b"{}"));
    assert_eq!(subject.fences().counts(), (0, 1));
    assert_eq!(subject.fences().invalid().next().unwrap().0.as_str(), "f1");
    assert_eq!(subject.see(5.0, Cause::Area, 3_000), ["exit area 3000"]);
}

#[test]
fn log_of_a_deleted_trigger_is_dropped_and_that_of_an_unknown_one_stays() {
    let mut subject = Subject::new(spec());
    subject.move_to(5.0);
    let mut other = Subject {
        catalog: Catalog::default(),
        tracking: subject.tracking.clone(),
        ..Subject::new(spec())
    };
    other.move_to(15.0);
    assert!(other.tracking == subject.tracking && other.catalog.has_events(&other.tracking));

    let deleted = subject.catalog.rules().delete("t", version(2)).unwrap();
    subject.catalog.merge(vec![Arc::new(deleted)]);
    assert!(!subject.catalog.has_events(&subject.tracking));
    subject.move_to(15.0);
    assert!(subject.tracking.is_empty());
}

#[test]
fn subjects_wait_for_the_fences_of_a_trigger_that_may_be_ready_without_this_node() {
    let created = RuleSet::default().put("t", spec(), version(1)).unwrap();
    let joined = Some(MembershipId { group: "g".into(), incarnation: 1 });
    let current = SetStatus { joined: joined.clone(), ..SetStatus::default() };
    let (trigger, missing) = (Arc::<str>::from("t"), vec!["home".to_owned()]);
    let unreachable =
        CatalogWait::Unreachable { trigger: trigger.clone(), missing: missing.clone() };
    assert!(unreachable.to_string().contains(r#""t", because it has no response from home"#));
    for (rule, membership, expected) in [
        (created.clone(), joined.clone(), None),
        (created.clone(), None, Some(unreachable.clone())),
        (created.marked_ready(), joined, Some(unreachable)),
    ] {
        let mut catalog = Catalog::restore(
            vec![Arc::new(rule)],
            JoinRecord { membership, ..JoinRecord::default() },
        );
        assert_eq!(catalog.wait(&id("other")), Some(CatalogWait::Rules));
        catalog.update(&RuleSet::default(), current.clone());
        assert_eq!(
            catalog.wait(&id("s1")),
            Some(CatalogWait::Loading { trigger: trigger.clone() })
        );
        catalog.fences_mut("f").unwrap().missing.clone_from(&missing);
        assert_eq!([catalog.wait(&id("s1")), catalog.wait(&id("other"))], [expected, None]);
        let fences = catalog.fences_mut("f").unwrap();
        fences.finish_loading(fences.index(Geometry::Plane));
        assert_eq!(catalog.wait(&id("s1")), None);
    }
    let mut running = Catalog::default();
    running.merge(vec![Arc::new(created)]);
    assert_eq!(running.wait(&id("s1")), None);
}

#[test]
fn mark_of_readiness_spreads_and_overrides_no_change() {
    let mut rules = RuleSet::default();
    let created = rules.put("t", spec(), version(1)).unwrap();
    rules.merge([Arc::new(created.clone())]);
    let (digest, deleted) = (rules.digest(), rules.delete("t", version(2)).unwrap());
    assert_eq!(rules.merge([Arc::new(created.marked_ready())]).len(), 2);
    assert!(rules.digest() != digest && rules.merge([Arc::new(created.clone())]).is_empty());
    assert!(
        rules.put("t", RuleSpec { exit_buffer: 1.0, ..spec() }, version(2)).unwrap().is_ready()
    );
    rules.merge([Arc::new(deleted), Arc::new(created.marked_ready())]);
    assert_eq!(rules.triggers().count(), 0);
}

#[test]
fn unreachable_members_are_missing_once_a_subject_may_lack_its_quorum() {
    for (members, replication_factor, absent, missing) in [
        (3, 3, 1, 0),
        (3, 3, 2, 2),
        (2, 3, 1, 1),
        (9, 3, 1, 0),
        (9, 3, 2, 2),
        (9, 5, 2, 0),
        (3, 1, 1, 1),
    ] {
        let peers = (1..members).map(|n| (Peer::Member(node(n)), n > absent)).collect();
        let roster = Roster { peers, replication_factor, ..Roster::default() };
        let coverage = Coverage::of_events(&roster);
        assert_eq!(coverage.missing.len(), missing, "{absent} of {members}");
        assert_eq!(coverage.replaced.len(), usize::from(absent) - missing);
        assert!(Coverage::not_replaced(&roster, &coverage.replaced).is_empty());
        let all = Vec::from_iter((1..members).map(node));
        assert_eq!(Coverage::not_replaced(&roster, &all).len(), coverage.peers.len());
        let report = Coverage::of_report(&roster, &catalog(spec()), &[version(1)]);
        assert_eq!(report.missing.len(), usize::from(absent));
    }
}

#[test]
fn visit_does_not_end_before_it_begins() {
    let mut subject = Subject::new(spec());
    assert_eq!(subject.see(5.0, Cause::Area, 600), ["enter area 600"]);
    assert_eq!(subject.see(15.0, Cause::Moved, 10), ["exit moved 600"]);
}

#[test]
fn bare_point_or_line_is_an_invalid_fence() {
    let line = r#"{"type":"LineString","coordinates":[[1,1],[2,2]]}"#;
    let corridor = format!(r#"{{"type":"Feature","properties":{{"radius":1}},"geometry":{line}}}"#);
    for geometry in [Geometry::Plane, Geometry::Earth] {
        for (value, is_valid) in
            [(r#"{"type":"Point","coordinates":[1,1]}"#, false), (line, false), (&corridor, true)]
        {
            let (mut fences, kind) = (FenceSet::default(), Some("application/geo+json"));
            fences.insert(Fence::parse((id("f"), version(1)), geometry, kind, value.as_bytes()));
            assert_eq!(fences.counts(), (usize::from(is_valid), usize::from(!is_valid)), "{value}");
            assert!(fences.invalid().all(|(_, reason)| reason.contains("radius")));
        }
    }
}

#[test]
fn replaced_secret_signs_until_its_time_and_only_for_its_url() {
    let hook = |url: &str, secret: u8| Webhook::new(url.into(), vec![secret]);
    let secrets =
        |webhook: &Webhook, now| webhook.secrets(UnixMs(now)).map(|it| it[0]).collect::<Vec<_>>();
    let (mut rotated, mut repeated, mut moved) = (hook("a", 2), hook("a", 2), hook("b", 2));
    rotated.succeed(&hook("a", 1), UnixMs(100));
    repeated.succeed(&rotated, UnixMs(200));
    moved.succeed(&hook("a", 1), UnixMs(100));
    assert_eq!(
        [secrets(&repeated, 99), secrets(&repeated, 100), secrets(&moved, 0)],
        [&[2, 1][..], &[2], &[2]]
    );
}

#[test]
fn invalid_rules_name_their_field() {
    let cases = [
        ("subjects", RuleSpec::new("", "f")),
        ("fences", RuleSpec::new("s", "\u{1}")),
        ("kinds", RuleSpec { kinds: vec![EventKind::Gap], ..spec() }),
        ("kinds", RuleSpec { dwell_ms: 5, ..spec() }),
        ("exitBuffer", RuleSpec { exit_buffer: f64::NAN, ..spec() }),
        ("retention", RuleSpec { retention_ms: 0, ..spec() }),
    ];
    for (name, spec) in cases {
        assert!(
            matches!(spec.check(), Err(TriggerError::Invalid { field, .. }) if field == name),
            "{name}"
        );
    }
    assert!(["", "a/b", "..", &"a".repeat(65)].iter().all(|name| check_name(name).is_err()));
}

#[test]
fn changed_rule_stays_the_same_trigger_and_the_limits_hold() {
    let mut rules = RuleSet::default();
    for index in 1..=(RULES_MAX + 10) as u64 {
        let name = format!("t{index}");
        rules.merge([Arc::new(rules.put(&name, spec(), version(index)).unwrap())]);
        if index >= TRIGGERS_MAX as u64 {
            assert_eq!(rules.put("more", spec(), version(index)), Err(TriggerError::Full));
            rules.merge([Arc::new(rules.delete(&name, version(index + 1)).unwrap())]);
        }
    }
    assert_eq!((rules.all().count(), rules.triggers().count()), (RULES_MAX, TRIGGERS_MAX - 1));
    assert_eq!(rules.put("t1", spec(), version(9_999)).unwrap().version, version(1));
    let changed = rules.put("t1", RuleSpec { exit_buffer: 1.0, ..spec() }, version(9_999)).unwrap();
    assert_eq!((changed.created, changed.version), (version(1), version(9_999)));
    assert!(matches!(
        rules.put("t1", RuleSpec::new("x", "f"), version(9_999)),
        Err(TriggerError::OtherPrefixes { .. })
    ));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn event_ids_round_trip_and_other_text_does_not_panic(subject in "\\PC{1,40}", key: u64, text in ".{0,40}") {
        if let Ok(subject) = ObjectId::parse(&subject) {
            let id = EventId { subject, key };
            prop_assert!(id.to_string().bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it)));
            prop_assert_eq!(id.to_string().parse(), Ok(id));
        }
        let other = format!("z{text}");
        prop_assert!(other.parse::<EventId>().is_err());
    }
}

#[test]
fn paired_fence_has_only_the_events_of_the_subjects_that_it_names() {
    let mut subject =
        Subject::new(RuleSpec { pair_by: Some("courier".into()), exit_buffer: 2.0, ..spec() });
    let assign = |subject: &mut Subject, time, properties: &str| {
        let geometry = r#"{"type":"Polygon","coordinates":[[[0,0],[10,0],[10,10],[0,10],[0,0]]]}"#;
        let value =
            format!(r#"{{"type":"Feature","geometry":{geometry},"properties":{properties}}}"#);
        subject.fences().insert(Fence::parse(
            (id("f1"), version(time)),
            Geometry::Plane,
            None,
            value.as_bytes(),
        ));
        subject.see(5.0, Cause::Area, time)
    };
    assert_eq!(subject.move_to(5.0), NONE);
    assert_eq!(assign(&mut subject, 10, r#"{"courier":"s2","former":"s1"}"#), NONE);
    let at = |x| Some(Position { x, y: 5.0 });
    assert!(subject.catalog.is_same_place(&id("s1"), at(5.0), at(20.0)));
    assert!(!subject.catalog.is_same_place(&id("s2"), at(5.0), at(20.0)));
    assert_eq!(assign(&mut subject, 11, r#"{"courier":"s1"}"#), ["enter area 11"]);
    assert_eq!(assign(&mut subject, 12, r#"{"courier":["s3",7,"s\u0031"]}"#), NONE);
    assert_eq!(assign(&mut subject, 13, r#"{"courier":"s10"}"#), ["exit area 13"]);
    assert_eq!(assign(&mut subject, 12, r#"{"courier":"s1"}"#), NONE);
    assert!(subject.doubt.is_some());
}

fn alert() -> RuleSpec {
    let spec = RuleSpec::of_values("s", Filter::parse("speed > 30").unwrap());
    RuleSpec { fields: ["speed".into()].into(), dwell_ms: 100, ..spec }.with_default_kinds()
}

fn unplaced(value: &'static str) -> Object {
    Object::plain(id("s1"), Bytes::from(value), version(1), UnixSecs(1))
}

#[test]
fn alert_follows_the_value_of_a_subject_without_a_position() {
    let catalog = catalog(alert());
    let mut tracking = Tracking::default();
    for (time, cause, value) in [
        (1, Cause::Filter, Some(r#"{"speed":30}"#)),
        (2, Cause::Moved, Some(r#"{"speed":31}"#)),
        (3, Cause::Filter, Some(r#"{"speed":40}"#)),
        (4, Cause::Filter, Some("{}")),
        (5, Cause::Area, Some(r#"{"speed":50}"#)),
        (200, Cause::Area, Some(r#"{"speed":51}"#)),
        (201, Cause::Deleted, None),
    ] {
        let object = value.map(unplaced);
        let time = UnixMs(time);
        let id = id("s1");
        let seen = Observation::at(&id, object.as_ref(), cause, time, time.0);
        tracking = catalog.advance(&tracking, seen).tracking.unwrap_or(tracking);
    }
    let events = tracking.events(version(1));
    let shown = events.iter().map(|it| {
        let fields = it.fields.as_ref().map_or("-", |fields| &fields.json);
        format!("{} {} {} {fields}", <&str>::from(it.kind), <&str>::from(it.cause), it.time.0)
    });
    assert_eq!(
        Vec::from_iter(shown),
        [
            r#"enter filter 2 {"speed":31}"#,
            "exit filter 4 {}",
            r#"enter area 5 {"speed":50}"#,
            r#"dwell stayed 105 {"speed":51}"#,
            "exit deleted 201 -",
        ]
    );
    assert!(events.iter().all(|it| it.fence.is_none()) && !tracking.has_visits());
    assert_eq!(postcard::from_bytes(&tracking.encode()), Ok(tracking.clone()));
}

#[test]
fn fix_without_a_speed_neither_begins_nor_ends_a_visit() {
    let filter = Filter::parse("speed > 30 AND on = true").unwrap();
    let fenced = RuleSpec { filter: Some(filter.clone()), ..spec() };
    for (spec, at_20) in [(RuleSpec::of_values("s", filter), None), (fenced, Some("exit"))] {
        let mut subject = Subject::new(spec);
        let mut report = |value, x| {
            subject.value = value;
            subject.move_to(x).pop().map(|event| event.split(' ').next().unwrap().to_owned())
        };
        let [fast, unknown] = [r#"{"speed":35,"on":true}"#, r#"{"on":true}"#];
        assert_eq!(report(unknown, 5.0), None);
        for ending in [r#"{"speed":30,"on":true}"#, r#"{"on":false}"#, r#"{"speed":35}"#, "{}"] {
            assert_eq!(report(fast, 5.0).as_deref(), Some("enter"));
            assert_eq!([report(unknown, 5.0), report(fast, 5.0)], [None, None]);
            assert_eq!(report(ending, 5.0).as_deref(), Some("exit"), "{ending}");
        }
        report(fast, 5.0);
        assert_eq!(report(unknown, 20.0).as_deref(), at_20);
    }
}

#[test]
fn values_that_differ_in_a_field_of_the_events_are_told_apart() {
    let catalog = catalog(alert());
    let is_alike = |a, b| catalog.matches_alike(&id("s1"), Some(&unplaced(a)), Some(&unplaced(b)));
    assert!(is_alike(r#"{"speed":31,"a":1}"#, r#"{"speed":31,"a":2}"#));
    assert!(!is_alike(r#"{"speed":31}"#, r#"{"speed":32}"#));
}

#[test]
fn options_for_fleets_are_checked_encoded_and_withheld_from_older_nodes() {
    let paired = RuleSpec { pair_by: Some("courier".into()), ..spec() };
    for (invalid, field) in [
        (RuleSpec { pair_by: Some("courier".into()), ..alert() }, "fences"),
        (RuleSpec { exit_buffer: 1.0, ..alert() }, "fences"),
        (RuleSpec { pair_by: Some(String::new()), ..spec() }, "pairBy"),
        (RuleSpec { fields: ["a..b".into()].into(), ..spec() }, "fields"),
        (RuleSpec { fields: (0..9).map(|n| format!("f{n}")).collect(), ..spec() }, "fields"),
    ] {
        assert!(invalid.check().unwrap_err().to_string().starts_with(field), "{invalid:?}");
    }
    for spec in [paired, alert(), RuleSpec { fields: Default::default(), ..alert() }] {
        let rule = RuleSet::default().put("t", spec, version(1)).unwrap();
        assert_eq!(postcard::from_bytes(&postcard::to_vec(&rule).unwrap()), Ok(rule));
    }
}

#[test]
fn alert_with_a_second_condition_ends_only_by_that() {
    let until = Filter::parse("speed < 22 OR parked = true").ok();
    let alert = RuleSpec::of_values("s", Filter::parse("speed > 25").unwrap());
    let mut subject = Subject::new(RuleSpec { until, ..alert });
    for (value, kind) in [
        (r#"{"speed":24}"#, ""),
        (r#"{"speed":26}"#, "enter"),
        (r#"{"speed":24}"#, ""),
        ("{}", ""),
        (r#"{"speed":26}"#, ""),
        (r#"{"speed":21}"#, "exit"),
        (r#"{"speed":24}"#, ""),
        (r#"{"speed":26,"parked":true}"#, ""),
    ] {
        subject.value = value;
        assert_eq!(subject.move_to(1.0).concat().split(' ').next(), Some(kind), "{value}");
        assert_eq!(subject.see(1.0, Cause::Area, subject.now), NONE, "{value}");
    }
}

#[test]
fn hours_are_judged_by_reports_and_never_by_the_clock() {
    const HOUR_MS: u64 = 3_600_000;
    let hours = Hours::parse("outside 06:00-19:00", "UTC").ok();
    let alert = RuleSpec::of_values("s", Filter::parse("on = true").unwrap());
    let mut subject = Subject::new(RuleSpec { hours, ..alert });
    subject.value = r#"{"on":true}"#;
    for (cause, hour, kind) in [
        (Cause::Area, 1, ""),
        (Cause::Moved, 2, "enter"),
        (Cause::Area, 7, ""),
        (Cause::Moved, 8, "exit"),
        (Cause::Area, 20, ""),
        (Cause::Filter, 21, "enter"),
    ] {
        let events = subject.see(1.0, cause, hour * HOUR_MS).concat();
        assert_eq!(events.split(' ').next(), Some(kind), "{hour}");
    }
}

#[test]
fn option_that_would_have_no_effect_and_an_unusable_header_are_refused() {
    let header = |name: &str, value: &str| {
        let mut webhook = Webhook::new(String::new(), Vec::new());
        webhook.set_headers([(name.to_owned(), value.to_owned())]);
        RuleSpec { webhook: Some(webhook), ..spec() }
    };
    assert_eq!(header("Authorization", "Bearer word").check(), Ok(()));
    for (invalid, field) in [
        (RuleSpec { until: Filter::parse("a = 1").ok(), ..spec() }, "until"),
        (RuleSpec { hours: Hours::parse("Mon", "UTC").ok(), ..spec() }, "hours"),
        (RuleSpec { kinds: vec![EventKind::Report], ..spec() }, "fences"),
        (header("Content-Length", "1"), "webhookHeaders"),
        (header("Authorization: word", "a"), "webhookHeaders"),
        (header("a", "word\r\nb: c"), "webhookHeaders"),
        (header("a", &"word".repeat(2_048)), "webhookHeaders"),
    ] {
        let error = invalid.check().unwrap_err().to_string();
        assert!(error.starts_with(field) && !error.contains("word"), "{error}");
    }
}
