//! What devices and apps write into GPX and KML.

use nomad_core::model::time::UnixMs;

use super::{
    tools::{check_flags, options_of},
    *,
};

const TIME_MS: u64 = 1_710_592_200_000;

fn time(minutes: u64) -> UnixMs {
    UnixMs(TIME_MS + minutes * 60_000)
}

fn times(input: &str, flags: &str) -> Vec<UnixMs> {
    let mut rows = Rows::open(input.as_bytes(), options_of(flags), Some(Geometry::Earth)).unwrap();
    let rows = std::iter::from_fn(|| rows.next().unwrap());
    rows.map(|(_, row)| row.unwrap().recorded_at.unwrap()).collect()
}

fn gpx_point(creator: &str, elements: &str) -> String {
    let point = format!("<trkpt lat='2' lon='1'><time>{}</time>{elements}</trkpt>", time(0));
    format!("<gpx creator='{creator}'><trk><name>a</name><trkseg>{point}</trkseg></trk></gpx>")
}

/// Returns the row of the only point, and the warnings.
fn gpx_row(creator: &str, elements: &str) -> (String, String) {
    let (rows, warnings) =
        outcome(gpx_point(creator, elements).as_bytes(), &ReadOptions::default());
    (rows.concat(), warnings)
}

#[test]
fn gpx_gives_speed_heading_and_accuracy_under_each_usual_name() {
    let extensions = |inner: &str| format!("<extensions>{inner}</extensions>");
    let garmin = |inner: &str| {
        extensions(&format!("<ns3:TrackPointExtension>{inner}</ns3:TrackPointExtension>"))
    };
    let motion = r#"{"heading":90.0,"speed":4.5}"#;
    let all = r#"{"accuracy":12.0,"heading":90.0,"speed":4.5}"#;
    for (creator, elements, expected) in [
        (
            "GPSBabel",
            "<course>90</course><speed>4.5</speed><fix>3d</fix><hdop>1.2</hdop>".to_owned(),
            motion,
        ),
        (
            "Garmin",
            garmin(
                "<ns3:speed>4.5</ns3:speed><ns3:course>90</ns3:course><ns3:bearing>7</ns3:bearing>",
            ),
            motion,
        ),
        ("GPSLogger", garmin("<ns3:bearing>90</ns3:bearing><ns3:speed>4.5</ns3:speed>"), motion),
        (
            "OsmAnd~ 4.9",
            "<hdop>12</hdop>".to_owned()
                + &extensions(
                    "<osmand:speed>4.5</osmand:speed><osmand:bearing>90</osmand:bearing><osmand:heading>7</osmand:heading>",
                ),
            all,
        ),
        (
            "OpenTracks",
            garmin(
                "<o:accuracy_horizontal>12</o:accuracy_horizontal><o:accuracy_vertical>7</o:accuracy_vertical>",
            ),
            r#"{"accuracy":12.0}"#,
        ),
        (
            "Apple Health",
            extensions("<speed>4.5</speed><course>90</course><hAcc>12</hAcc><vAcc>7</vAcc>"),
            all,
        ),
        ("Apple Health", extensions("<speed>-1</speed><course>NaN</course><hAcc/>"), "{}"),
        (
            "nomad",
            extensions(
                "<nomad:ele>-3</nomad:ele><nomad:hdop>7</nomad:hdop><nomad:ignition>true</nomad:ignition>",
            ),
            r#"{"ele":-3.0,"hdop":7.0,"ignition":true}"#,
        ),
    ] {
        assert_eq!(gpx_row(creator, &elements).0, format!("a 1,2 {expected}"), "{elements}");
    }
}

#[test]
fn gpx_point_has_at_most_as_many_own_fields_as_a_sample() {
    let fields = |count| {
        let elements = (0..count).map(|n| format!("<nomad:f{n}>1</nomad:f{n}>"));
        gpx_row("nomad", &format!("<extensions>{}</extensions>", String::from_iter(elements))).0
    };
    assert_eq!(fields(8).matches(':').count(), 8);
    assert!(fields(9).contains("more than 8 elements"));
}

#[test]
fn gpx_time_without_a_zone_is_utc_unless_the_flag_names_one() {
    let gpx = gpx_point("", "").replace("Z<", "<");
    assert_eq!(times(&gpx, ""), [time(0)]);
    assert_eq!(times(&gpx, "--time-zone=-01:00"), [time(60)]);
}

#[test]
fn empty_coord_is_skipped_with_its_time() {
    let whens = String::from_iter((0..4).map(|n| format!("<when>{}</when>", time(n))));
    let coords =
        "<gx:coord/><gx:coord>1 2</gx:coord><gx:coord> </gx:coord><gx:coord>1 2</gx:coord>";
    let kml = format!("<kml><Placemark><gx:Track>{whens}{coords}</gx:Track></Placemark></kml>");
    assert_eq!(times(&kml, "--object a"), [time(1), time(3)]);
    let warnings = check_flags(&kml, "--object a", &["a 1,2", "a 1,2"]);
    assert_eq!(warnings, "skipped 2 points without coordinates");
}

/// Returns the folder of a device with two reports.
fn inreach_folder(name: &str, imei: &str, is_valid: &str) -> String {
    let report = |minutes: u64| {
        let data = [
            ("Id", &*format!("70{minutes}")),
            ("Time UTC", "3/16/2024 12:30:00 PM"),
            ("Time", "3/16/2024 4:30:00 AM"),
            ("Name", name),
            ("IMEI", imei),
            ("Latitude", "2.000000"),
            ("Longitude", "1.000000"),
            ("Elevation", "30.50 m from MSL"),
            ("Velocity", "5.0 km/h"),
            ("Course", "22.50 ° True"),
            ("Valid GPS Fix", is_valid),
            ("Text", ""),
        ]
        .map(|(name, value)| format!("<Data name='{name}'><value>{value}</value></Data>"));
        format!(
            "<Placemark><name/><TimeStamp><when>{}</when></TimeStamp><ExtendedData>{}</ExtendedData>\
             <Point><coordinates>1,2,30.5</coordinates></Point></Placemark>",
            time(minutes),
            data.concat()
        )
    };
    let line = "<LineString><coordinates>1,2,30.5\n1,2,30.5</coordinates></LineString>";
    format!(
        "<Folder>{}{}<Placemark><name>{name}</name>{line}</Placemark></Folder>",
        report(0),
        report(10)
    )
}

#[test]
fn inreach_reports_are_the_track_of_their_device() {
    let ada = inreach_folder("Ada", "300000000000001", "True");
    let row = r#"a 1,2,30.5 {"heading":22.5,"speed":1.39}"#;
    let warnings = check_flags(&format!("<kml>{ada}</kml>"), "--object a", &[row, row]);
    assert_eq!(warnings, "skipped 1 Placemark without a report of a position");
    assert_eq!(times(&format!("<kml>{ada}</kml>"), ""), [time(0), time(10)]);

    let both = format!("<kml>{ada}{}</kml>", inreach_folder("Bo", "300000000000002", "True"));
    let [first, second] = ["300000000000001 1,2", "300000000000002 1,2"];
    check(&both, &[first, first, second, second]);
    check_flags(&both, "--id name", &["Ada 1,2", "Ada 1,2", "Bo 1,2", "Bo 1,2"]);
    check_flags(&both, "--object a", &[row, row, "stop the reports are of several devices"]);
    check_flags(&both, "--object a --one-track", &[row; 4]);
    check(format!("<kml>{}</kml>", inreach_folder("Ada", "", "True")), &["Ada 1,2"; 2]);
}

#[test]
fn points_without_a_fix_are_skipped() {
    let kml = format!("<kml>{}</kml>", inreach_folder("Ada", "", "False"));
    let warnings = check(kml, &[]);
    assert!(warnings.contains("skipped 2 rows, first on line 1: valid is false"), "{warnings}");
    let (row, warnings) = gpx_row("gpsd", "<fix>none</fix>");
    assert!(row.is_empty() && warnings.contains("valid is false"), "{row} {warnings}");
}

/// A name, a longitude, and the minutes of the points.
type Track<'a> = (&'a str, u32, &'a [u64]);

/// Returns the tracks as GPX and as KML, each on a line.
fn documents(tracks: [Track<'_>; 2]) -> [String; 2] {
    let gpx = tracks.map(|(name, x, minutes)| {
        let point = |n: &u64| format!("<trkpt lat='2' lon='{x}'><time>{}</time></trkpt>", time(*n));
        format!("<trk><name>{name}</name>{}</trk>", String::from_iter(minutes.iter().map(point)))
    });
    let kml = tracks.map(|(name, x, minutes)| {
        let point = |n: &u64| format!("<when>{}</when><gx:coord>{x} 2</gx:coord>", time(*n));
        let points = String::from_iter(minutes.iter().map(point));
        format!("<Placemark><name>{name}</name><gx:Track>{points}</gx:Track></Placemark>")
    });
    [format!("<gpx>{}</gpx>", gpx.join("\n")), format!("<kml>{}</kml>", kml.join("\n"))]
}

#[test]
fn tracks_that_overlap_in_time_do_not_become_one_object() {
    let first: Track<'_> = ("a", 1, &[100, 110, 120, 9_000]);
    let cases: [(Track<'_>, &str, bool); 11] = [
        (("b", 3, &[105, 115]), "--object c", true),
        (("b", 3, &[130, 70, 10]), "--object c", true),
        (("b", 3, &[100, 110, 120]), "--object c", true),
        (("b", 3, &[118, 200]), "--object c", true),
        (("a", 3, &[105, 115]), "", true),
        (("b", 3, &[105, 115]), "", false),
        (("b", 3, &[119, 200]), "--object c", false),
        (("b", 3, &[10, 101]), "--object c", false),
        (("b", 3, &[3_000, 3_010]), "--object c", false),
        (("b", 3, &[105, 115]), "--object c --one-track", false),
        (first, "--object c", false),
    ];
    for (second, flags, is_refused) in cases {
        for document in documents([first, second]) {
            let (rows, _) = outcome(document.as_bytes(), &options_of(flags));
            let last = rows.last().unwrap();
            assert_eq!(last.starts_with("stop"), is_refused, "{flags} {document}: {last}");
            assert_eq!(last.contains("the tracks on lines 1 and 2 overlap"), is_refused);
        }
    }
}
