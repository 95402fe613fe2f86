//! GPX, KML, KMZ and Google's location history.

use std::io::{Cursor, Write as _};

use nomad_core::{model::time::UnixMs, world::Area};
use serde_json::json;
use zip::{ZipWriter, write::SimpleFileOptions};

use super::{
    tools::{check_flags, options_of},
    *,
};
use crate::files::input::read_kmz;

const TIME: &str = "2024-03-16T12:30:00Z";
const TIME_MS: u64 = 1_710_592_200_000;

#[derive(Debug, Clone, Copy, PartialEq)]
struct Point {
    time_ms: u64,
    x: f64,
    y: f64,
}

/// Returns the moves of an input, which has no bad rows.
#[track_caller]
fn points(input: impl Read) -> Vec<Point> {
    let mut rows = Rows::open(input, options_of("--object a"), Some(Geometry::Earth)).unwrap();
    let point = |(_, row): (u64, Result<Record, String>)| {
        let Record { recorded_at, spot, .. } = row.unwrap();
        let Position { x, y } = spot.unwrap().at;
        Point { time_ms: recorded_at.unwrap().0, x, y }
    };
    std::iter::from_fn(|| rows.next().unwrap()).map(point).collect()
}

fn random_track(random: &mut SmallRng) -> Vec<Point> {
    let point = |_| Point {
        time_ms: TIME_MS + 1_000 * random.random_range(0..1_000_000),
        x: f64::from(random.random_range(-1_800_000_000..1_800_000_000)) / 1e7,
        y: f64::from(random.random_range(-900_000_000..900_000_000)) / 1e7,
    };
    (0..4).map(point).collect()
}

/// Returns the track in each format. `blank` separates the elements.
fn documents(track: &[Point], blank: &str) -> Vec<String> {
    let each = |separator: &str, write: &dyn Fn(UnixMs, f64, f64) -> String| {
        let parts = track.iter().map(|it| write(UnixMs(it.time_ms), it.x, it.y));
        Vec::from_iter(parts).join(&format!("{separator}{blank}"))
    };
    let e7 = |degrees: f64| (degrees * 1e7).round() as i64;
    let gpx = each("", &|time, x, y| {
        format!(
            r#"<trkpt lon='{x}' lat="{y}">{blank}<!-- <time> --><time>{time}</time><extensions><a:time>0</a:time></extensions></trkpt>"#
        )
    });
    let whens = each("", &|time, _, _| format!("<when>{blank}{time}</when>"));
    let coords = each("", &|_, x, y| format!("<gx:coord><![CDATA[{x} {y} 0]]></gx:coord>"));
    let placemarks = each("", &|time, x, y| {
        format!(
            "<Placemark><TimeStamp><when>{time}</when></TimeStamp><Point><coordinates>{blank}{x},{y}</coordinates></Point></Placemark>"
        )
    });
    let records = each(",", &|time, x, y| {
        json!({ "latitudeE7": e7(y), "longitudeE7": e7(x), "timestamp": time.to_string() })
            .to_string()
    });
    // These have a negative number as an unsigned one.
    let old_records = each(",", &|time, x, y| {
        json!({ "timestampMs": time.0.to_string(), "latitudeE7": e7(y) as u32, "longitudeE7": e7(x) as u32 }).to_string()
    });
    let path = each(",", &|time, x, y| {
        json!({ "point": format!("{y}°, {x}°"), "time": time.to_string() }).to_string()
    });
    let of_iphone = each(",", &|time, x, y| {
        let point =
            json!({ "point": format!("geo:{y},{x}"), "durationMinutesOffsetFromStartTime": "2" });
        json!({ "startTime": UnixMs(time.0 - 120_000).to_string(), "timelinePath": [point] })
            .to_string()
    });
    let rows = each("\n", &|time, x, y| format!("{y},{x},{}", time.0 / 1_000));
    vec![
        format!("<?xml version='1.0'?>{blank}<gpx><trk><trkseg>{gpx}</trkseg></trk></gpx>"),
        format!("<kml><Placemark><gx:Track>{whens}{coords}</gx:Track></Placemark></kml>"),
        format!("<kml><Folder>{placemarks}</Folder></kml>{blank}"),
        format!(r#"{{"locations": [{blank}{records}]}}"#),
        format!(r#"{{"locations":[{old_records}]{blank}}}"#),
        format!(
            r#"{{"semanticSegments":[{{"timelinePath":[{path}]}}],"userLocationProfile":{{}}}}"#
        ),
        format!("[{blank}{of_iphone}]"),
        format!("lat,lon,timestamp\n{rows}"),
    ]
}

fn zipped(files: &[(&str, &str)]) -> Cursor<Vec<u8>> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in files {
        archive.start_file(*name, SimpleFileOptions::default()).unwrap();
        archive.write_all(text.as_bytes()).unwrap();
    }
    archive.finish().unwrap()
}

#[test]
fn random_tracks_are_exact_in_each_format_however_it_is_saved() {
    for seed in 0..100 {
        let random = &mut SmallRng::seed_from_u64(seed);
        let track = random_track(random);
        for document in documents(&track, ["", "\n", "\r\n"].choose(random).unwrap()) {
            let marked = format!("\u{feff}{document}");
            let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
            let bytes = *[document.as_bytes(), marked.as_bytes(), &utf16].choose(random).unwrap();
            let chunks = Chunks(bytes, random.random_range(1..200));
            assert_eq!(points(chunks), track, "seed {seed}: {document}");
        }
    }
}

#[test]
fn damaged_tracks_give_printable_messages_and_truncated_ones_an_error() {
    let options = options_of("--object a");
    for seed in 0..200 {
        let random = &mut SmallRng::seed_from_u64(seed);
        for document in documents(&random_track(random), "") {
            let mut bytes = document.clone().into_bytes();
            if !document.starts_with("lat") {
                let truncated = &bytes[..random.random_range(1..bytes.len())];
                let (rows, _) = outcome(truncated, &options);
                let has_failed = |row: &String| row.starts_with("stop") || row.starts_with("bad");
                assert!(rows.last().is_some_and(has_failed), "seed {seed}: {rows:?}");
            }
            for _ in 0..3 {
                let index = random.random_range(0..bytes.len());
                bytes[index] = *b"<>/&;\"'[]{},:9-e\x1b\0\xff".choose(random).unwrap();
            }
            let (rows, warnings) = outcome(&*bytes, &options);
            assert_eq!(outcome(Chunks(&bytes, 3), &options).0, rows, "seed {seed}");
            assert!(!(rows.concat() + &warnings).contains(['\x1b', '\0']), "seed {seed}: {rows:?}");
        }
    }
}

#[test]
fn gpx_names_its_tracks_and_waypoints() {
    let point = format!(
        r#"<trkpt lat="2" lon="1"><ele>3</ele><time>{TIME}</time><extensions><speed>4.5</speed></extensions></trkpt>"#
    );
    let waypoint = r#"<wpt lat="6" lon="5"><name>Park & Ride</name></wpt>"#;
    let gpx = format!(
        r#"<gpx>{waypoint}<trk><name>van:&#55;</name><trkseg>{point}<trkpt lat="2" lon="1"/></trkseg></trk></gpx>"#
    );
    let untimed = "bad line 1: the point has no time";
    check(&gpx, &["Park & Ride 5,6", r#"van:7 1,2,3 {"speed":4.5}"#, untimed]);
    let warnings = check_flags(&gpx, "--object bike", &["bike 1,2,3", untimed]);
    assert!(warnings.contains("skipped 1 waypoint"), "{warnings}");
    check(format!("<gpx><trk>{point}</trk></gpx>"), &["stop line 1: the track has no name"]);
    let latin = [
        b"<?xml version='1.0' encoding='ISO-8859-2'?><gpx><wpt lat='1' lon='1'><name>\xa3",
        &b"</name></wpt></gpx>"[..],
    ];
    check(latin.concat(), &["Ł 1,1"]);
}

#[test]
fn kml_polygon_is_a_fence_whatever_the_flags_for_csv_say() {
    let ring = |tag: &str, low: u32, high: u32| {
        let corners =
            format!("{low},{low},0 {high},{low},0\n{high}, {high},0 {low},{high},0 {low},{low},0");
        format!("<{tag}><LinearRing><coordinates>{corners}</coordinates></LinearRing></{tag}>")
    };
    let kml = |hole: String| {
        let data = "<ExtendedData><Data name='gates'><value>2</value></Data></ExtendedData>";
        let polygon = format!("<Polygon>{hole}{}</Polygon>", ring("outerBoundaryIs", 0, 4));
        format!(
            "<kml><Placemark><name>depot</name>{data}<MultiGeometry>{polygon}</MultiGeometry></Placemark></kml>"
        )
    };
    let valid = kml(ring("innerBoundaryIs", 1, 2));
    let [Record { id, value, .. }] = &import(&valid)[..] else { panic!("one row") };
    let area = Area::from_any_geojson(Geometry::Earth, value).unwrap();
    assert_eq!([0.5, 1.5, 5.0].map(|x| area.contains(Position { x, y: x })), [true, false, false]);
    assert!(id == "depot" && String::from_utf8_lossy(value).contains(r#""gates":2"#));
    check_flags(&valid, "--format csv --columns text", &["depot -"]);
    let warnings = check(kml(ring("innerBoundaryIs", 5, 6)), &["depot -"]);
    assert!(warnings.contains("1 shape with an invalid polygon"), "{warnings}");
}

#[test]
fn google_visits_and_signals_are_points_of_a_named_object() {
    let place = json!({ "topCandidate": { "placeLocation": { "latLng": "2.0°, 1.0°" } } });
    let visit = json!({ "startTime": "2024-03-16T13:30:00.000+01:00", "endTime": "2024-03-16T13:31:00.000+01:00", "visit": place });
    let position = json!({ "LatLng": "4.0°, 3.0°", "accuracyMeters": 9, "timestamp": TIME });
    let signals = json!([{ "position": position }, { "wifiScan": {} }]);
    let timeline = format!(r#"{{"semanticSegments":[{visit}],"rawSignals":{signals}}}"#);
    let warnings =
        check_flags(&timeline, "--object a", &["a 1,2 {}", "a 1,2 {}", r#"a 3,4 {"accuracy":9"#]);
    assert!(warnings.contains("skipped 1 record without a position"), "{warnings}");
    check(&timeline, &["stop line 1: the input is a track without a name"]);

    let duration = json!({ "startTimestamp": TIME, "endTimestamp": "2024-03-16T12:31:00Z" });
    let visit = json!({ "location": { "latitudeE7": 20_000_000, "longitudeE7": 10_000_000 }, "duration": duration });
    let semantic = json!({ "timelineObjects": [{ "placeVisit": visit }] }).to_string();
    let expected = [TIME_MS, TIME_MS + 60_000].map(|time_ms| Point { time_ms, x: 1.0, y: 2.0 });
    assert_eq!(points(semantic.as_bytes()), expected);
}

#[test]
fn xml_has_limits_and_resolves_no_entities() {
    let named = |name: &str| format!("<gpx><wpt lat='1' lon='1'><name>{name}</name></wpt></gpx>");
    for (input, reason) in [
        (
            format!("<!DOCTYPE gpx [<!ENTITY a 'b'>]>{}", named("&a;")),
            r#"the entity "a" is not predefined"#,
        ),
        (
            format!("<!DOCTYPE gpx [<!ENTITY a SYSTEM 'other.xml'>]>{}", named("&a;")),
            "no others are resolved",
        ),
        (named(&"<a>".repeat(100)), "nested more than 64 deep"),
        (named(&"a".repeat(17 << 20)), "a tag or a text has more than"),
        (named(&"&amp;".repeat(4 << 20)), "a tag or a text has more than"),
        ("<?xml version='1.0'?><html/>".to_owned(), r#"the root "html""#),
    ] {
        let (rows, _) = outcome(input.as_bytes(), &ReadOptions::default());
        assert!(
            matches!(&rows[..], [row] if row.starts_with("stop") && row.contains(reason)),
            "{rows:?}"
        );
    }
}

#[test]
fn kmz_gives_its_documents_within_a_limit_of_expansion() {
    let read = |files: &[(&str, &str)]| {
        let rows = read_kmz(zipped(files), |from| outcome(from, &ReadOptions::default()).0);
        rows.map_or_else(|error| error.to_string(), |rows| rows.concat())
    };
    let kml =
        "<kml><Placemark id='a'><Point><coordinates>1,2</coordinates></Point></Placemark></kml>";
    for main in ["doc.kml", "files/Zones.KML"] {
        assert_eq!(
            read(&[("__MACOSX/._doc.kml", "x"), ("icon.png", "x"), (main, kml)]),
            "a 1,2 {}"
        );
    }
    let repetitive = format!("<kml>{}</kml>", format!("<a>{}</a>", " ".repeat(1 << 20)).repeat(20));
    let link = "<?xml version='1.0'?><kml><NetworkLink/></kml>";
    assert_eq!(read(&[("doc.kml", link), ("a.kml", kml), ("b.kml", kml)]), "a 1,2 {}".repeat(2));
    for other in ["icon.png", "b.kml"] {
        assert!(
            read(&[("doc.kml", &repetitive), (other, kml)])
                .contains("times the size of the archive")
        );
    }
    assert!(read(&[("xl/workbook.xml", "")]).contains("zip"));
}

#[test]
fn object_with_a_field_times_is_no_track() {
    let feature = |geometry, times| {
        json!({ "type": "Feature", "id": "a", "geometry": geometry, "properties": { "times": times } }).to_string()
    };
    let (empty, point) =
        (feature(json!(null), json!([])), json!({ "type": "Point", "coordinates": [1, 2] }));
    check(&empty, &[r#"a - {"times":[]}"#]);
    check(feature(point, json!([TIME_MS])), &[r#"a 1,2 {"times":"#]);
    assert!(
        check_flags(&empty, "--object a", &["stop the input has nothing"])
            .contains("skipped 1 track")
    );
}
