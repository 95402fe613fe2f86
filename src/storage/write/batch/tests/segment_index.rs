//! The index of the segments.

use super::*;
use crate::index::{
    departures::Departures,
    segment_index,
    segment_index::{TAG_CALENDAR, TAG_SEGMENT},
};
use nomad_core::{
    history::{Hour, Pending, SEGMENT_MEDIA_TYPE, Sample, TimeRange},
    history_jobs::search::{CandidateQuery, CandidateSource},
    model::position::{Position, Spot},
    world::Bounds,
};
use nomad_ports::object_store::IndexPart;

const TIME: UnixMs = UnixMs(1_800_000_000_000);
const NEXT_DAY: UnixMs = UnixMs(TIME.0 + 86_400_000);

/// Returns the job that stores a van's segment with one sample, or deletes it.
fn write(van: u32, number: u64, x: Option<f64>) -> StoreJob {
    let id = ObjectId::parse(&format!("history:van:{van}/{}", Hour::of(TIME))).unwrap();
    let version = Version { time: number, node: 1 };
    let value = x.map_or(Value::Tombstone(Tombstone { version }), |x| {
        let mut list = Pending::default();
        list.push(&Sample { time: TIME, spot: Spot::of(Position { x, y: 0.0 }) }.into(), TIME);
        let value = list.into_segments().into_values().next().unwrap().encode();
        let plain = Object::plain(id.clone(), value, version, UnixSecs(1));
        Value::Live(
            Object { content_type: Some(SEGMENT_MEDIA_TYPE.into()), ..plain }.with_checksum(),
        )
    });
    let ballot = Ballot { epoch: 1, counter: number, node: 1 };
    let register = Register { promised: ballot, accepted: ballot, value, ..Register::default() };
    StoreJob::Registers(RegisterJob::single(
        ShardWrites::of(id, Some(register)),
        Box::new(Result::unwrap),
    ))
}

fn index_job(part: IndexPart) -> StoreJob {
    StoreJob::IndexSegments {
        part,
        prefix: "history:".into(),
        limit: 2,
        done: Box::new(|result| assert!(result.is_ok())),
    }
}

impl Fixture {
    /// Returns the vans that have a sample at `x`, which a search of the next day names too.
    fn vans_at(&self, x: f64) -> Option<Vec<String>> {
        let vans = self.named(CandidateSource::Segments, x);
        let range = TimeRange { from: NEXT_DAY, to: NEXT_DAY };
        assert_eq!(self.named(CandidateSource::Calendars { range, near: Vec::new() }, x), vans);
        vans
    }

    fn named(&self, source: CandidateSource, x: f64) -> Option<Vec<String>> {
        let query = CandidateQuery {
            source,
            prefix: "van:".into(),
            start: String::new(),
            end: None,
            intos: vec!["history:".into()],
            range: TimeRange { from: TIME, to: NEXT_DAY },
            areas: Some(Vec::from_iter(Bounds::around([Position { x, y: 0.0 }]))),
            limit: 9,
        };
        let now = MonotonicUs(0);
        let page = segment_index::candidates(&self.records, &query, &Departures::new(now), now)
            .unwrap()?;
        Some(
            page.subjects
                .into_iter()
                .filter(|(_, it)| !it.selected.is_empty())
                .map(|(id, _)| id)
                .collect(),
        )
    }
}

#[test]
fn older_segments_are_indexed_before_a_store_names_candidates() {
    let mut fixture = Fixture::new();
    fixture.run((1..=4).map(|van| write(van, 1, Some(1.0))).collect());
    fixture.records.retain(|key, _| key[0] < TAG_SEGMENT);
    fixture.metadata = StoreMetadata::load(&fixture.records).unwrap();
    fixture.run(vec![write(2, 2, Some(2.0)), index_job(IndexPart::Summaries)]);
    fixture.run(vec![index_job(IndexPart::Summaries)]);
    assert_eq!(fixture.vans_at(1.0), None);
    fixture.run(vec![index_job(IndexPart::Summaries)]);
    // The previous release has only the summaries.
    fixture.records.retain(|key, _| key[0] != TAG_CALENDAR);
    fixture.metadata = StoreMetadata::load(&fixture.records).unwrap();
    for _ in 0..3 {
        assert_eq!(fixture.vans_at(1.0).unwrap(), ["van:1", "van:3", "van:4"]);
        fixture.run(vec![index_job(IndexPart::Calendars)]);
    }
    assert_eq!(fixture.vans_at(1.0).unwrap(), ["van:1", "van:3", "van:4"]);
    fixture.run(vec![write(1, 2, None), write(3, 2, Some(2.0))]);
    assert_eq!(fixture.vans_at(1.0).unwrap(), ["van:4"]);
    assert_eq!(fixture.vans_at(2.0).unwrap(), ["van:2", "van:3"]);
    for tag in [TAG_SEGMENT, TAG_CALENDAR] {
        assert_eq!(fixture.records.keys().filter(|key| key[0] == tag).count(), 3);
    }
}
