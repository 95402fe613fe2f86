//! Segments, rules and jobs at their limits.

use std::{collections::BTreeMap, sync::Arc};

use rand::{RngExt as _, SeedableRng, rngs::SmallRng, seq::SliceRandom};

use crate::{
    fixtures::id,
    history::{
        markers::{MARKERS_MAX, Marker},
        segment::HOUR_MS,
        *,
    },
    history_jobs::{
        Job, JobError, PAGE_LEN_MAX, Progress, Read, Request, Subject, TrackPage, TrackQuery,
        Update, Updated,
    },
    home::group_message::ObjectOp,
    model::{
        change::{Change, WriteDecision},
        object::{Object, ObjectId, Version},
        position::{Position, Spot},
        time::UnixMs,
    },
    register::RegisterOutcome,
    trigger::{Rule, RuleSet, RuleSpec, Tracking, TriggerStep},
};

/// 2027-01-15T08:00:00Z.
const NOW: u64 = 1_800_000_000_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const START_OF_1973_MS: u64 = (3 * 365 + 1) * DAY_MS;

fn spec() -> HistorySpec {
    HistorySpec::new("van:", 40 * DAY_MS)
}

fn version(time: u64) -> Version {
    Version { time, node: 1 }
}

fn sample(time: u64, x: f64) -> StoredSample {
    Sample { time: UnixMs(time), spot: Spot::of(Position { x, y: 2.0 }) }.into()
}

/// A subject's register and its segments.
struct Home {
    rule: Rule,
    tracking: Tracking,
    segments: BTreeMap<ObjectId, Object>,
    /// The ids whose requests fail.
    unreachable: Vec<ObjectId>,
}

impl Home {
    fn with(times: impl IntoIterator<Item = u64>) -> Self {
        let rule = RuleSet::default().put_history("fleet", spec(), version(1)).unwrap();
        let mut home = Self {
            rule,
            tracking: Tracking::default(),
            segments: BTreeMap::new(),
            unreachable: Vec::new(),
        };
        times.into_iter().for_each(|time| assert!(home.record(time)));
        home
    }

    fn record(&mut self, time: u64) -> bool {
        self.tracking.record(&self.rule, &id("van:1"), sample(time, 1.0), UnixMs(NOW))
    }

    fn subject(&self) -> Subject {
        Subject::new(&id("van:1"), Some(&self.rule), UnixMs(NOW)).unwrap()
    }

    fn serve(&mut self, Request { id, operation }: Request) -> RegisterOutcome {
        if self.unreachable.contains(&id) {
            return RegisterOutcome::Unknown;
        }
        match operation {
            ObjectOp::Read => return RegisterOutcome::Read(self.segments.get(&id).cloned()),
            ObjectOp::Change(Change::Delete { .. }) => {
                self.segments.remove(&id);
                return RegisterOutcome::Written { version: Some(version(2)), created: false };
            }
            ObjectOp::Change(Change::MergeSegment(merge)) => {
                return match Segment::resolve_merge(&id, self.segments.get(&id), &merge) {
                    Ok(write) => self.serve(Request { id, operation: ObjectOp::Change(write) }),
                    Err(refusal) => RegisterOutcome::Refused(refusal),
                };
            }
            ObjectOp::Change(change) => {
                let WriteDecision::Store { object, created } =
                    change.apply(&id, None, UnixMs(NOW).secs(), version(2))
                else {
                    unreachable!()
                };
                self.segments.insert(id, object);
                return RegisterOutcome::Written { version: Some(version(2)), created };
            }
            ObjectOp::Trigger(TriggerStep::Flushed { rule, keys }) => {
                self.tracking.remove_flushed(rule, &keys, UnixMs(NOW))
            }
            _ => {}
        }
        RegisterOutcome::Tracked(self.tracking.clone())
    }

    fn run<J: Job>(&mut self, mut job: J) -> Result<J::Output, JobError> {
        let mut outcomes = Vec::new();
        loop {
            match job.advance(outcomes)? {
                Progress::Run(requests) => {
                    outcomes = requests.into_iter().map(|it| self.serve(it)).collect()
                }
                Progress::Done(output) => return Ok(output),
            }
        }
    }

    fn read(&mut self, query: TrackQuery) -> TrackPage {
        self.run(Read::new(self.subject(), query).unwrap()).unwrap()
    }

    fn times(&mut self, limit: usize) -> Vec<u64> {
        let mut times = Vec::new();
        let mut from = Some(UnixMs(0));
        while from.is_some() {
            let page = self.read(TrackQuery::Range { from, to: Some(UnixMs(u64::MAX)), limit });
            assert!(page.samples.len() <= limit);
            times.extend(page.samples.iter().map(|sample| sample.time.0));
            from = page.next;
        }
        times
    }

    fn erase(&mut self, from: Option<UnixMs>, to: Option<UnixMs>) -> Result<Updated, JobError> {
        self.run(Update::erase(self.subject(), from, to)?)
    }

    fn set_retention(&mut self, retention_ms: u64) {
        let mut rules = RuleSet::default();
        rules.merge([Arc::new(self.rule.clone())]);
        let changed = HistorySpec::new("van:", retention_ms);
        self.rule = rules.put_history("fleet", changed, version(2)).unwrap();
    }
}

#[test]
fn segment_of_format_1_has_these_bytes_and_this_id() {
    let detailed =
        Spot { z: Some(0.5), detail: "ab".into(), ..Spot::of(Position { x: -2.0, y: 2.0 }) };
    let segment = Segment {
        erased: vec![TimeRange { from: UnixMs(5), to: UnixMs(6) }.into()],
        samples: vec![sample(100, 1.0), Sample { time: UnixMs(1_100), spot: detailed }.into()],
    };
    let bytes = b"\x01\x01\x05\x06\x02\x64\0\0\0\0\0\0\xf0\x3f\0\0\0\0\0\0\0\x40\0\0\
        \xe8\x07\0\0\0\0\0\0\0\xc0\0\0\0\0\0\0\0\x40\x01\0\0\0\0\0\0\xe0\x3f\x02ab";
    assert_eq!(segment.encode_plain().unwrap()[..], bytes[..]);
    assert_eq!(Segment::decode(bytes, Hour::of(UnixMs(0))), Some(segment));
    assert_eq!(Segment::decode(bytes, Hour::of(UnixMs(NOW))), None);
    assert!(
        (0..bytes.len()).all(|len| Segment::decode(&bytes[..len], Hour::of(UnixMs(0))).is_none())
    );

    let name = id("history:van:1/2027011508");
    assert_eq!(Home::with([]).subject().segment_id(Hour::of(UnixMs(NOW))), name);
    assert_eq!(spec().parse_segment_id(&name), Some((id("van:1"), Hour::of(UnixMs(NOW)))));
    for other in [
        "history:bus:1/2027011508",
        "history:van:1/2027011524",
        "history:van:1/2é2701150",
        "van:1/2027011508",
    ] {
        assert_eq!(spec().parse_segment_id(&id(other)), None, "{other}");
    }
}

#[test]
fn merges_in_any_order_retain_the_first_sample_of_each_interval() {
    for seed in 0..200 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let spec = HistorySpec { min_interval_ms: rng.random_range(100..3_000), ..spec() };
        let mut samples = Vec::from_iter(
            (0..40).map(|_| sample(NOW + 100 * rng.random_range(0..90), rng.random())),
        );
        let mut pending = Pending::default();
        for sample in &samples {
            if pending.wants(sample, &spec) {
                pending.push(sample, UnixMs(NOW));
                if rng.random_bool(0.3) {
                    pending = pending.in_plain_format();
                }
            }
        }
        samples.extend_from_within(..10);
        samples.shuffle(&mut rng);
        let mut segment = Segment::default();
        for part in samples.chunks(7) {
            segment.merge(Segment { erased: Vec::new(), samples: part.to_vec() }, &spec);
            let value = segment.encode_plain().filter(|_| rng.random()).unwrap_or(segment.encode());
            segment = Segment::decode(&value, Hour::of(UnixMs(NOW))).unwrap();
        }
        let mut flushed = Segment::default();
        pending.into_segments().into_values().for_each(|part| flushed.merge(part, &spec));
        assert_eq!(segment, flushed, "seed {seed}");
        let mut first = Vec::from_iter(samples.iter().map(|it| it.time.0 - NOW));
        first.sort_unstable();
        first.dedup_by_key(|time| *time / spec.min_interval_ms);
        assert!(segment.samples.iter().map(|it| it.time.0 - NOW).eq(first), "seed {seed}");
    }
}

#[test]
fn rule_whose_segments_may_exceed_an_object_is_refused() {
    let finest = HistorySpec { min_interval_ms: 100, ..spec() };
    assert!(finest.check_size(4 << 20).is_ok() && finest.check_size(1 << 20).is_err());
}

#[test]
fn pages_have_each_retained_sample_once_before_and_after_a_flush() {
    let times = Vec::from_iter(
        (0..=120).map(|n| NOW - 40 * DAY_MS + n * 8 * HOUR_MS).flat_map(|it| [it, it + 1_000]),
    );
    let mut home = Home::with(times.iter().copied().chain([NOW - 40 * DAY_MS - 1]));
    for _ in 0..2 {
        [1, 5, PAGE_LEN_MAX].into_iter().for_each(|limit| assert_eq!(home.times(limit), times));
        home.run(Update::flush(home.subject())).unwrap();
        assert!(!home.tracking.has_backlog() && home.segments.len() == 121);
    }
}

#[test]
fn position_at_a_time_looks_back_for_48_hours() {
    let time = NOW - 5 * DAY_MS + 7;
    let mut home = Home::with([time]);
    for (at, count) in [
        (time - 1, 0),
        (time, 1),
        (time + 2 * DAY_MS, 1),
        (time + 2 * DAY_MS + 1, 0),
        (0, 0),
        (u64::MAX, 0),
    ] {
        assert_eq!(home.read(TrackQuery::At(UnixMs(at))).samples.len(), count, "{at}");
    }
}

#[test]
fn erasure_is_continued_and_covers_a_clock_that_is_ahead_but_no_later_report() {
    let mut home = Home::with([NOW - 39 * DAY_MS, NOW - 5_000, NOW + 3_000]);
    let first = home.erase(None, None).unwrap();
    assert_eq!(first, Updated { erased: 1, next: Some(UnixMs(NOW - 8 * DAY_MS)) });
    assert_eq!(home.erase(first.next, None), Ok(Updated { erased: 2, next: None }));
    assert!(!home.tracking.has_backlog());
    assert!(home.record(NOW - 5_000) && home.record(NOW + 3_001));
    assert_eq!(home.times(10), [NOW + 3_001]);
}

#[test]
fn erasure_beyond_the_markers_of_an_hour_is_refused_unless_it_joins_some() {
    let mut home = Home::with([NOW - 1]);
    let mut erase =
        |before_ms| home.erase(Some(UnixMs(NOW - before_ms)), Some(UnixMs(NOW - before_ms)));
    (1..=MARKERS_MAX as u64).for_each(|n| assert_eq!(erase(10 * n), Ok(Updated::default())));
    assert!(erase(1).unwrap_err().to_string().contains("64 separate erased ranges"));
    assert!(erase(11).is_ok());
}

#[test]
fn flush_of_a_chosen_list_is_one_merge_and_one_removal_and_leaves_later_samples() {
    let mut home = Home::with([NOW - 9_000]);
    home.run(Update::flush(home.subject())).unwrap();
    assert!(home.record(NOW - 5_000));
    let chosen = home.tracking.pending(version(1)).cloned();
    assert!(home.record(NOW - 2_000));
    let mut job = Update::flush(home.subject()).with_chosen(chosen);
    let mut outcomes = Vec::new();
    let mut operations = Vec::new();
    while let Progress::Run(requests) = job.advance(outcomes).unwrap() {
        operations.extend(requests.iter().map(|it| it.operation.clone()));
        outcomes = requests.into_iter().map(|it| home.serve(it)).collect();
    }
    assert!(
        matches!(
            operations[..],
            [
                ObjectOp::Change(Change::MergeSegment(_)),
                ObjectOp::Trigger(TriggerStep::Flushed { .. })
            ]
        ),
        "{operations:?}"
    );
    assert_eq!(home.tracking.pending(version(1)).unwrap().len(), 1);
    assert_eq!(home.times(10), [NOW - 9_000, NOW - 5_000, NOW - 2_000]);
}

#[test]
fn foreign_object_fails_its_hour_only() {
    let mut home = Home::with([NOW - 1, NOW]);
    let name = id("history:van:1/2027011507");
    home.segments
        .insert(name.clone(), Object::plain(name, "{}".into(), version(1), UnixMs(NOW).secs()));
    let error = home.run(Update::flush(home.subject())).unwrap_err();
    assert!(error.to_string().contains("2027011507\" is no segment"), "{error}");
    assert_eq!(
        Vec::from_iter(home.tracking.pending(version(1)).unwrap().samples()),
        [sample(NOW - 1, 1.0)]
    );
}

#[test]
fn positions_beyond_the_limits_of_a_list_and_of_an_id_are_counted() {
    let mut home = Home::with((0..PENDING_MAX as u64).map(|n| NOW - 1_000 * n));
    assert!(!home.record(NOW + 1_000) && home.tracking.is_valid());
    assert_eq!(home.read(TrackQuery::At(UnixMs(NOW))).dropped, 1);
    for (len, fits) in [(1_005, true), (1_006, false)] {
        let long = id(&format!("{:x<len$}", "van:"));
        assert_eq!(
            Tracking::default().record(&home.rule, &long, sample(NOW, 1.0), UnixMs(NOW)),
            fits
        );
        let name = Subject::new(&long, Some(&home.rule), UnixMs(NOW))
            .map(|it| it.segment_id(Hour::of(UnixMs(NOW))));
        assert_eq!(name.is_ok(), fits);
    }
}

#[test]
fn rule_that_overlaps_another_is_refused() {
    let mut rules = RuleSet::default();
    rules
        .merge([Arc::new(rules.put("fleet", RuleSpec::new("van:", "site:"), version(1)).unwrap())]);
    rules.merge([Arc::new(rules.put_history("fleet", spec(), version(2)).unwrap())]);
    assert_eq!([rules.triggers().count(), rules.histories().count()], [1, 1]);
    for (name, subjects, into, refusal) in [
        ("buses", "bus:", "history:", None),
        ("fleet", "van:", "history:", None),
        ("fleet", "bus:", "history:", Some("cannot change")),
        ("fleet", "van:", "past:", Some("cannot change")),
        ("buses", "v", "history:", Some("can have one rule")),
        ("buses", "bus:", "history:v", Some("a separate one")),
        ("buses", "bus:", "site:x", Some("subjects or fences of")),
        ("buses", "bus:", "bus:past:", Some("history is stored")),
        ("buses", "h", "past:", Some("history is stored")),
        ("a/b", "bus:", "past:", Some("ASCII letters")),
    ] {
        let new = HistorySpec { subjects: subjects.into(), into: into.into(), ..spec() };
        let error = rules.put_history(name, new, version(3)).err().map(|it| it.to_string());
        assert_eq!(error.is_some(), refusal.is_some(), "{name} {subjects} {into}: {error:?}");
        assert!(
            error.unwrap_or_default().contains(refusal.unwrap_or_default()),
            "{name} {subjects} {into}"
        );
    }
    rules.merge([Arc::new(rules.delete_history("fleet", version(4)).unwrap())]);
    assert!(rules.put("other", RuleSpec::new("history:", "site:"), version(5)).is_err());
}

#[test]
fn erasure_covers_a_former_retention_and_recent_moves_that_are_still_on_their_way() {
    let mut home = Home::with([NOW - 30 * DAY_MS]);
    home.run(Update::flush(home.subject())).unwrap();
    let mut rules = RuleSet::default();
    rules.merge([Arc::new(home.rule.clone())]);
    assert!(
        rules
            .put_history("fleet", HistorySpec { min_interval_ms: 1_001, ..spec() }, version(2))
            .is_err()
    );
    home.rule = rules.put_history("fleet", HistorySpec::new("van:", DAY_MS), version(2)).unwrap();
    let first = home.erase(None, None).unwrap();
    assert_eq!(first.erased, 1);
    home.erase(first.next, None).unwrap();
    assert!(home.record(NOW - HOUR_MS) && home.times(10).is_empty());
}

#[test]
fn erasure_with_a_time_before_1973_is_refused_unless_that_is_0() {
    let mut home = Home::with([NOW - 5_000]);
    for time in [1, 30, 20_270_102, NOW / 1_000, START_OF_1973_MS - 1] {
        let given = Some(UnixMs(time));
        let error = home.erase(given, None).unwrap_err().to_string();
        assert!(error.starts_with(&format!("from is {time},")), "{error}");
        let error = home.erase(None, given).unwrap_err().to_string();
        assert!(error.starts_with(&format!("to is {time},")), "{error}");
    }
    assert_eq!(home.times(10), [NOW - 5_000]);
    for time in [0, START_OF_1973_MS] {
        assert!(home.erase(Some(UnixMs(time)), None).is_ok(), "{time}");
    }
}

#[test]
fn update_after_a_shortened_retention_does_not_lower_the_expiry_of_a_segment() {
    let time = NOW - 30 * DAY_MS;
    for job in ["erasure", "flush", "restore"] {
        let mut home = Home::with([time, time + 1_000]);
        home.run(Update::flush(home.subject())).unwrap();
        let before = home.segments.values().next().unwrap().clone();
        assert!(home.record(time + 2_000));
        home.set_retention(DAY_MS);
        let update = match job {
            "erasure" => {
                Update::erase(home.subject(), Some(UnixMs(time)), Some(UnixMs(time))).unwrap()
            }
            "flush" => Update::flush(home.subject()),
            _ => {
                let saved =
                    Segment { erased: Vec::new(), samples: vec![sample(time + 3_000, 1.0)] };
                Update::restore(home.subject(), Hour::of(UnixMs(time)), saved)
            }
        };
        home.run(update).unwrap();
        let after = &home.segments[&before.id];
        assert_ne!(after.value, before.value, "{job}");
        assert_eq!(after.expires_at, before.expires_at, "{job}");
    }
}

#[test]
fn flush_after_a_lengthened_retention_raises_the_expiry_of_a_segment() {
    let mut home = Home::with([NOW - 2_000]);
    home.run(Update::flush(home.subject())).unwrap();
    let before = home.segments.values().next().unwrap().clone();
    home.set_retention(50 * DAY_MS);
    assert!(home.record(NOW - 1_000));
    home.run(Update::flush(home.subject())).unwrap();
    assert!(home.segments[&before.id].expires_at > before.expires_at);
}

#[test]
fn read_with_a_time_before_1973_has_a_warning_unless_that_is_0() {
    let mut home = Home::with([]);
    for (time, count) in [(0, 0), (30, 1), (START_OF_1973_MS - 1, 1), (START_OF_1973_MS, 0)] {
        let given = Some(UnixMs(time));
        for (field, query) in [
            ("from", TrackQuery::Range { from: given, to: None, limit: 1 }),
            ("to", TrackQuery::Range { from: None, to: given, limit: 1 }),
            ("at", TrackQuery::At(UnixMs(time))),
        ] {
            let warnings = home.read(query).warnings;
            assert_eq!(warnings.len(), count, "{field} {time}");
            assert!(warnings.iter().all(|it| it.starts_with(&format!("{field} is {time},"))));
        }
    }
}

#[test]
fn partial_read_leaves_out_and_names_the_hours_that_cannot_be_read() {
    let [first, second, third, empty] = [4, 3, 2, 1].map(|hours| UnixMs(NOW - hours * HOUR_MS));
    let mut home = Home::with([first.0, second.0, third.0]);
    let subject = home.subject();
    home.unreachable =
        vec![subject.segment_id(Hour::of(second)), subject.segment_id(Hour::of(empty))];
    let range = |from, limit| TrackQuery::Range { from: Some(from), to: None, limit };
    for (query, times, missing_hours) in [
        (range(first, 9), vec![first, third], vec![second, empty]),
        (range(first, 1), vec![first], vec![second]),
        (range(third, 1), vec![third], vec![empty]),
        (TrackQuery::At(UnixMs(NOW)), vec![third], vec![empty]),
        (TrackQuery::At(second), vec![first], vec![second]),
    ] {
        let read = || Read::new(subject.clone(), query).unwrap();
        assert!(home.run(read()).is_err(), "{query:?}");
        let page = home.run(read().allow_partial(true)).unwrap();
        assert_eq!(Vec::from_iter(page.samples.iter().map(|it| it.time)), times, "{query:?}");
        assert_eq!(page.missing_hours, missing_hours, "{query:?}");
    }
}

#[test]
fn partial_read_fails_without_the_pending_list() {
    let mut home = Home::with([NOW]);
    home.unreachable = vec![id("van:1")];
    let read = Read::new(home.subject(), TrackQuery::At(UnixMs(NOW))).unwrap();
    assert!(home.run(read.allow_partial(true)).is_err());
}

#[test]
fn extension_changes_only_the_expiry_and_creates_no_segment() {
    let mut home = Home::with([NOW - 3_000, NOW - 2_000]);
    home.run(Update::flush(home.subject())).unwrap();
    let before = home.segments.values().next().unwrap().clone();
    let expires_at = before.expires_at.unwrap().whole();
    let extension = |days: u64| {
        let spec =
            HistorySpec { min_interval_ms: 60_000, ..HistorySpec::new("van:", days * DAY_MS) };
        let rule = RuleSet::default().put_history("coarse", spec, version(3)).unwrap();
        let catalog = crate::trigger::Catalog::restore(vec![Arc::new(rule)], Default::default());
        Update::extension(&catalog, &before.id, expires_at, UnixMs(NOW))
    };
    assert!(extension(39).is_none() && extension(40).is_none());
    home.run(extension(41).unwrap()).unwrap();
    let after = home.segments.remove(&before.id).unwrap();
    assert_eq!(after.value, before.value);
    assert_eq!(after.expires_at.unwrap().secs, expires_at.0 + 86_400);
    home.run(extension(41).unwrap()).unwrap();
    assert!(home.segments.is_empty());
}

#[test]
fn marker_spares_later_generations_in_any_order_of_merges() {
    for seed in 0..300 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let samples = Vec::from_iter((0..20).map(|n| StoredSample {
            generation: rng.random_range(0..3),
            ..sample(NOW + 1_000 * (n / 2), n as f64)
        }));
        let markers = Vec::from_iter((0..4).map(|_| {
            let from = NOW + 1_000 * rng.random_range(0..10);
            let to = UnixMs(from + 1_000 * rng.random_range(1..4) - 1);
            Marker {
                range: TimeRange { from: UnixMs(from), to },
                generation: rng.random_range(0..2),
            }
        }));
        let of_sample =
            |it: &StoredSample| Segment { erased: Vec::new(), samples: vec![it.clone()] };
        let of_marker = |it: &Marker| Segment { erased: vec![*it], samples: Vec::new() };
        let mut parts =
            Vec::from_iter(samples.iter().map(of_sample).chain(markers.iter().map(of_marker)));
        let [first, second] = [0, 1].map(|_| {
            parts.shuffle(&mut rng);
            let mut segment = Segment::default();
            parts.iter().for_each(|part| segment.merge(part.clone(), &spec()));
            segment
        });
        assert_eq!(first, second, "seed {seed}");
        let spared = samples.iter().filter(|it| !markers.iter().any(|marker| marker.erases(it)));
        let mut times = Vec::from_iter(spared.map(|it| it.time));
        times.dedup();
        assert!(first.samples.iter().map(|it| it.time).eq(times), "seed {seed}");
    }
}

#[test]
fn erasure_covers_every_generation_that_it_finds() {
    let mut home = Home::with([]);
    let later = StoredSample { generation: 3, ..sample(NOW - 1, 1.0) };
    let saved = Segment { erased: Vec::new(), samples: vec![later] };
    let restore =
        |home: &Home| Update::restore(home.subject(), Hour::of(UnixMs(NOW - 1)), saved.clone());
    home.run(restore(&home)).unwrap();
    assert_eq!(home.erase(Some(UnixMs(NOW - 1)), None).unwrap().erased, 1);
    home.run(restore(&home)).unwrap();
    assert!(home.times(10).is_empty());
}

#[test]
fn flush_adds_to_a_segment_of_the_plain_format() {
    let mut home = Home::with([NOW - 2_000]);
    home.run(Update::flush(home.subject())).unwrap();
    for object in home.segments.values_mut() {
        object.value = Segment::of(object).unwrap().encode_plain().unwrap();
    }
    assert!(home.record(NOW - 1_000));
    home.run(Update::flush(home.subject())).unwrap();
    assert!(home.segments.values().map(|it| it.value[0]).eq([SampleFormat::Compact as u8]));
    assert_eq!(home.times(10), [NOW - 2_000, NOW - 1_000]);
}

#[test]
fn rule_with_too_many_or_unusable_fields_is_refused() {
    let with =
        |names: &str| HistorySpec { fields: names.split(',').map(Into::into).collect(), ..spec() };
    assert_eq!(with("a,b,c,d,e,f,g,speed_2-X").check(), Ok(()));
    for names in ["a,b,c,d,e,f,g,h,i", "", "a..b", "=a", "-a", "time", &"a".repeat(65)] {
        assert!(with(names).check().unwrap_err().to_string().starts_with("fields has "), "{names}");
    }
}

#[test]
fn purge_removes_exactly_the_hidden_samples_and_deletes_their_segments() {
    let horizon = NOW - DAY_MS - 60_000;
    let mut home = Home::with([NOW - 30 * DAY_MS, horizon - 1, horizon, NOW - 1]);
    home.run(Update::flush(home.subject())).unwrap();
    home.set_retention(NOW - horizon);
    let catalog =
        crate::trigger::Catalog::restore(vec![Arc::new(home.rule.clone())], Default::default());
    let purge = |id| Update::purge(&catalog, id, UnixMs(NOW));
    let ids = Vec::from_iter(home.segments.keys().cloned());
    let erased = Vec::from_iter(ids.iter().map(|id| Some(home.run(purge(id)?).unwrap().erased)));
    assert_eq!(erased, [Some(1), Some(1), None]);
    assert!(home.segments.keys().eq(&ids[1..]));
    home.set_retention(40 * DAY_MS);
    assert_eq!(home.times(10), [horizon, NOW - 1]);
}

#[test]
fn replacement_outlasts_an_erasure_and_the_samples_that_it_has_replaced() {
    let start = NOW - 5 * HOUR_MS;
    let range = TimeRange { from: UnixMs(start), to: UnixMs(start + 2 * HOUR_MS) };
    let mut home = Home::with([start - 1, start, start + 7_000, range.to.0 + 1_000]);
    let replace = |home: &mut Home, times: &[u64]| {
        let samples = times.iter().map(|time| sample(*time, 3.0)).collect();
        home.run(Update::replace(home.subject(), range, samples)?).map(|it| it.erased)
    };
    assert_eq!(replace(&mut home, &[start + HOUR_MS, start + 500]), Ok(2));
    assert!(home.record(start + 7_000));
    assert_eq!(home.times(9), [start - 1, start + 500, start + HOUR_MS, range.to.0 + 1_000]);
    assert_eq!(home.erase(Some(range.from), Some(range.to)).unwrap().erased, 2);
    assert_eq!(replace(&mut home, &[start + 7_000]), Ok(0));
    assert!(replace(&mut home, &[start - 1]).is_err());
    assert_eq!(home.times(9), [start - 1, start + 7_000, range.to.0 + 1_000]);
    assert_eq!(home.read(TrackQuery::At(range.to)).samples[0].spot.at.x, 3.0);
    let long = TimeRange { from: UnixMs(NOW - 33 * DAY_MS), to: UnixMs(NOW) };
    assert!(Update::replace(home.subject(), long, Vec::new()).is_err());
}

#[test]
fn addition_retains_the_stored_samples_and_the_erasures() {
    let start = NOW - 5 * HOUR_MS;
    let mut home = Home::with([start, start + 9_000]);
    let add = |home: &mut Home, times: &[u64]| {
        let samples = times.iter().map(|time| sample(*time, 3.0)).collect();
        home.run(Update::add(home.subject(), samples)?).map(drop)
    };
    home.erase(Some(UnixMs(start + 8_000)), Some(UnixMs(start + 10_000))).unwrap();
    for _ in 0..2 {
        let times = [start + HOUR_MS, start + 9_000, start + 3_000, start + 500, 1];
        assert_eq!(add(&mut home, &times), Ok(()));
        assert_eq!(home.times(9), [start, start + 3_000, start + HOUR_MS]);
    }
    assert!(add(&mut home, &[start + 5_000, NOW + 30 * DAY_MS]).is_err());
    assert_eq!(home.times(9).len(), 3);
    let hourly = Vec::from_iter((1..=769).map(|hours| NOW - hours * HOUR_MS));
    assert!(add(&mut home, &hourly).is_err());
    assert_eq!(add(&mut home, &hourly[1..]), Ok(()));
}
