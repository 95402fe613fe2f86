//! The compact format: its bytes, its size, and its round trips.

use std::collections::BTreeSet;

use proptest::{collection::vec, option, prelude::*};
use rand::{SeedableRng as _, rngs::SmallRng};

use super::*;
use crate::{
    history::{HistorySpec, Pending, SampleFields, fields::FIELDS_MAX},
    model::position::Position,
};

/// 2027-01-15T08:00:00Z.
const START: u64 = 1_800_000_000_000;

fn fields(json: &str) -> SampleFields {
    let object: serde_json::Map<_, _> = serde_json::from_str(json).unwrap();
    SampleFields::of_report(json.as_bytes(), &BTreeSet::from_iter(object.keys().cloned()), None)
}

fn sample(time: u64, x: f64, y: f64) -> StoredSample {
    Sample { time: UnixMs(time), spot: Spot::of(Position { x, y }) }.into()
}

fn decode(value: &[u8]) -> Option<Segment> {
    Segment::decode(value, Hour::of(UnixMs(START)))
}

fn number() -> impl Strategy<Value = f64> {
    let decimal = (-2_000_000_000..2_000_000_000i64, 0..10i32)
        .prop_map(|(digits, decimals)| digits as f64 / 10f64.powi(decimals));
    let edges = vec![0.0, -0.0, f64::MAX, f64::MIN_POSITIVE, 2f64.powi(53), 1.0 - 2f64.powi(53)];
    prop_oneof![4 => decimal, 1 => proptest::num::f64::NORMAL, 1 => proptest::sample::select(edges)]
}

fn any_sample() -> impl Strategy<Value = StoredSample> {
    let value =
        prop_oneof![number().prop_map(|it| format!("{it:?}")), "true|false", r#""[xé]{0,2}"|\[\]"#];
    let json_fields = vec(("[a-k]", value), 0..=FIELDS_MAX).prop_map(|json_fields| {
        let json_fields =
            Vec::from_iter(json_fields.iter().map(|(name, json)| format!("{name:?}:{json}")));
        fields(&format!("{{{}}}", json_fields.join(",")))
    });
    let spot = (number(), number(), option::of(number()), vec(any::<u8>(), 0..3))
        .prop_map(|(x, y, z, detail)| Spot { at: Position { x, y }, z, detail: detail.into() });
    (START..START + HOUR_MS, spot, json_fields, prop_oneof![Just(0), any::<u32>()]).prop_map(
        |(time, spot, fields, generation)| StoredSample {
            time: UnixMs(time),
            spot,
            fields,
            generation,
        },
    )
}

proptest! {
    #[test]
    fn samples_round_trip_exactly_in_a_segment_and_in_a_list(mut samples in vec(any_sample(), 0..12)) {
        let mut list = Pending::default();
        for sample in &samples {
            let base = list.clone();
            list.push(sample, UnixMs(START));
            let tail = list.after(&base).filter(|_| !base.is_empty());
            prop_assert!(tail.is_none_or(|tail| base.followed_by(&tail).as_ref() == Some(&list)));
        }
        prop_assert!(list.is_valid());
        prop_assert_eq!(&Vec::from_iter(list.samples()), &samples);
        samples.sort_by_key(|it| it.time);
        let segment = Segment { erased: Vec::new(), samples };
        for value in segment.encode_plain().into_iter().chain([segment.encode()]) {
            prop_assert_eq!(decode(&value), Some(segment.clone()));
        }
    }

    #[test]
    fn altered_segment_is_refused_or_round_trips(
        mut samples in vec(any_sample(), 1..4), at: prop::sample::Index, byte: u8,
    ) {
        samples.sort_by_key(|it| it.time);
        let mut value = Segment { erased: Vec::new(), samples }.encode().to_vec();
        prop_assert_eq!(decode(&value[..at.index(value.len())]), None);
        *at.get_mut(&mut value) = byte;
        if let Some(segment) = decode(&value) {
            prop_assert_eq!(decode(&segment.encode()), Some(segment));
        }
    }
}

#[test]
fn segment_of_format_2_has_these_bytes() {
    let mut second = StoredSample {
        fields: fields(r#"{"on":true,"v":1.5}"#),
        generation: 1,
        ..sample(1_100, 1.25, 2.0)
    };
    second.spot.z = Some(-0.0);
    second.spot.detail = "ab".into();
    let segment = Segment {
        erased: vec![Marker { range: TimeRange { from: UnixMs(5), to: UnixMs(6) }, generation: 1 }],
        samples: vec![sample(100, 1.0, 2.0), second],
    };
    let header = b"\x02\x02\x0d\x05\xfa\x01\x0f\x0b\x01\x05\x01\x01";
    let first = b"\x90\x03\x3c\x0b";
    let layout = b"\xa1\x1f\x07\x02\x00\x02on\x01\x01v";
    let values = b"\x3d\x0b\x02\0\0\0\0\0\0\0\x80\x02ab\x01\x04\x1e";
    let bytes = [&header[..], first, layout, values].concat();
    assert_eq!(segment.encode(), bytes);
    assert_eq!(Segment::decode(&bytes, Hour::of(UnixMs(0))), Some(segment));
}

/// An hour of reports every ten seconds, with jitter, at up to 130 km/h at the latitude of Berlin.
fn drive(seed: u64) -> Vec<StoredSample> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut at = Position { x: 13.4, y: 52.5 };
    let mut speed = 15.0f64;
    let mut heading = 90.0f64;
    let rounded = |degrees: f64| (degrees * 1e6).round() / 1e6;
    let report = |n: u64| {
        speed = (speed + rng.random_range(-4.0..4.0)).clamp(0.0, 36.0);
        heading = (heading + rng.random_range(-40.0..40.0)).rem_euclid(360.0);
        at.x += 10.0 * speed * heading.to_radians().sin() / 67_800.0;
        at.y += 10.0 * speed * heading.to_radians().cos() / 111_200.0;
        let accuracy = rng.random_range(3.0..25.0);
        let patch =
            format!(r#"{{"speed":{speed:.2},"heading":{heading:.1},"accuracy":{accuracy:.1}}}"#);
        let time = START + 10_000 * n + rng.random_range(0..900);
        StoredSample { fields: fields(&patch), ..sample(time, rounded(at.x), rounded(at.y)) }
    };
    (0..360).map(report).collect()
}

#[test]
fn position_of_a_drive_takes_8_bytes_and_13_with_three_fields() {
    for seed in 0..20 {
        let mut segment = Segment { erased: Vec::new(), samples: drive(seed) };
        let with_fields = segment.encode().len();
        segment.samples.iter_mut().for_each(|it| it.fields = SampleFields::default());
        let without = segment.encode().len();
        assert!(without <= 8 * 360 && with_fields <= 13 * 360, "{seed}: {without}, {with_fields}");
    }
}

#[test]
fn fullest_segment_is_within_its_bound() {
    let exact = std::f64::consts::PI;
    let names = |count| (0..count).map(|n| format!(r#""f{n:0>31}":{exact}"#));
    for (interval_ms, count) in [(100, 0), (1_000, 0), (2_100_000, 0), (HOUR_MS, 8), (1_000, 1)] {
        let mut full = sample(0, exact, exact);
        full.spot.z = Some(exact);
        full.spot.detail = vec![7; DETAIL_BYTES_MAX].into();
        full.fields = fields(&format!("{{{}}}", Vec::from_iter(names(count)).join(",")));
        let times = (START..START + HOUR_MS).step_by(interval_ms as usize).map(UnixMs);
        let segment = Segment {
            erased: vec![Hour::of(UnixMs(START)).range().into(); MARKERS_MAX],
            samples: times.map(|time| StoredSample { time, ..full.clone() }).collect(),
        };
        for value in segment.encode_plain().into_iter().chain([segment.encode()]) {
            assert!(value.len() as u64 <= size_bytes_max(interval_ms, count), "{interval_ms}");
        }
    }
}

#[test]
fn recorded_names_are_fields_paths_and_the_attributes_of_a_device() {
    let names = |names: &str| BTreeSet::from_iter(names.split(' ').map(String::from));
    let patch = br#"{"a": 1, "a": -2.5e1, "\u0062":false, "c":null, "d":"\u0033", "e":{"f":4,"a":9,"battery":3}, "g":1e999, "h":5}"#;
    let top = SampleFields::of_json(patch, &names("a b c d e f g"));
    assert_eq!(top, fields(r#"{"a":-25,"b":false,"d":"3"}"#));
    let nested = SampleFields::of_report(patch, &names("a battery e e.a e.g f"), Some("e"));
    assert_eq!(nested, fields(r#"{"a":-25,"e":[],"e.a":9,"f":4}"#));
    assert!(SampleFields::of_json(b"[1]", &names("a")).is_empty());
}

#[test]
fn text_is_in_the_layout_so_that_its_repeats_take_no_space() {
    let with = |json: &str, time| StoredSample { fields: fields(json), ..sample(time, 0.0, 0.0) };
    let json = r#"{"a":"Ada","b":[],"c":true}"#;
    let segment = Segment { erased: Vec::new(), samples: vec![with(json, 1), with(json, 2)] };
    let layout = b"\x05\x00\x83\x00\x01a\x02\x03Ada\x01\x01b\x01\x02\x01c\x00";
    let bytes =
        [&b"\x02\x02\x0b\x0b\x0b\x0b\x00"[..], layout, b"\x0b\x0b\x01\x04\x0b\x0b\x01"].concat();
    assert_eq!(segment.encode(), bytes);
    assert_eq!(Segment::decode(&bytes, Hour::of(UnixMs(0))), Some(segment));
}

#[test]
fn texts_share_the_room_of_the_detail_and_so_stay_within_the_bound() {
    let spec = HistorySpec { has_texts: true, ..HistorySpec::new("s", 0) };
    let limited = |spec: &HistorySpec, detail_len, time: u64| {
        let text = (time / 1_000 % 10).to_string().repeat(30);
        let mut sample = sample(time, std::f64::consts::PI, std::f64::consts::E);
        sample.spot.z = Some(std::f64::consts::PI);
        sample.spot.detail = vec![7; detail_len].into();
        sample.fields = fields(&format!(r#"{{"a":"{text}","b":"{text}","c":1}}"#));
        sample.limit_texts(spec);
        sample
    };
    let text = "0".repeat(30);
    assert_eq!(limited(&spec, 5, 0).fields, fields(&format!(r#"{{"a":"{text}","b":[],"c":1}}"#)));
    assert_eq!(limited(&HistorySpec::new("s", 0), 0, 0).fields, fields(r#"{"c":1}"#));
    let times = (START..START + HOUR_MS).step_by(1_000);
    let segment =
        Segment { erased: Vec::new(), samples: times.map(|it| limited(&spec, 4, it)).collect() };
    assert!((3_600 * 64..=size_bytes_max(1_000, 3)).contains(&(segment.encode().len() as u64)));
}
