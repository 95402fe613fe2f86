//! Tables of devices' reports: their checks, their devices and their local times.

use nomad_core::model::time::UnixMs;
use nomad_ports::{Clock as _, SystemClock};

use super::{
    tools::{check_flags, options_of},
    *,
};

const TRACCAR: &str = "id,deviceId,serverTime,fixTime,valid,latitude,longitude,speed,course
901,7,2024-03-16T13:00:00Z,2024-03-16T12:30:00Z,true,2,1,10,90
902,8,2024-03-16T13:00:00Z,2024-03-16T12:30:00Z,true,4,3,0,0
903,7,2024-03-16T13:00:00Z,2024-03-16T12:31:00Z,false,2,1,0,0
";

/// Returns each row's time in UTC, or why the row is bad.
fn times(input: &str, flags: &str) -> Vec<String> {
    let mut rows = Rows::open(input.as_bytes(), options_of(flags), Some(Geometry::Earth)).unwrap();
    let time = |(_, row): (u64, Result<Record, String>)| match row {
        Ok(record) => record.recorded_at.unwrap().to_string(),
        Err(reason) => reason,
    };
    std::iter::from_fn(|| rows.next().unwrap()).map(time).collect()
}

#[test]
fn aliases_add_the_stored_field_in_its_unit() {
    for (column, cell, value) in [
        ("Accuracy", "7", r#"{"Accuracy":7,"accuracy":7}"#),
        ("acc", "7.5", r#"{"acc":7.5,"accuracy":7.5}"#),
        ("hAcc", "7", r#"{"hAcc":7,"accuracy":7}"#),
        ("bearing", "90", r#"{"bearing":90,"heading":90}"#),
        ("Speed (km/h)", "36", r#"{"Speed (km/h)":36,"speed":10}"#),
        ("IGNITION", "on", r#"{"IGNITION":"on","ignition":true}"#),
        ("ignition", "0", r#"{"ignition":false}"#),
        ("speed", "1.2340", r#"{"speed":1.2340}"#),
        ("speed", "-1", r#"{"speed":null}"#),
        ("bearing", "NE", r#"{"bearing":"NE"}"#),
    ] {
        let input = format!("time,x,y,{column}\n1710592200,1,2,{cell}");
        check_flags(&input, "--object a", &[&format!("a 1,2 {value}")]);
    }
    let both = r#"{"time":1710592200,"x":1,"y":2,"accuracy":5,"acc":500,"speed":"36"}"#;
    check_flags(
        both,
        "--object a --speed-unit kmh",
        &[r#"a 1,2 {"accuracy":5,"acc":500,"speed":10}"#],
    );
    check("id,x,y,acc,valid\na,0,0,500,false", &[r#"a 0,0 {"acc":500,"valid":false}"#]);
}

#[test]
fn unusable_points_are_skipped_and_counted() {
    let input = "time,x,y,Valid,hAcc\n1710592200,0,0,true,5\n1710592201,1,1,false,5\n\
                 1710592202,2,2,1,100.5\n1710592203,3,3,1,100\n1710592204,0,0,1,5\n";
    let warnings = check_flags(input, "--object a", &["a 3,3"]);
    for expected in [
        "skipped 1 row, first on line 3: valid is false",
        "skipped 2 rows, first on line 2: the position is 0,0",
        "skipped 1 row, first on line 4: the accuracy is 100.5 m, and --max-accuracy is 100",
    ] {
        assert!(warnings.contains(expected), "{warnings}");
    }
    check_flags(input, "--object a --max-accuracy 0", &["a 2,2", "a 3,3"]);
    let mut plane =
        Rows::open(input.as_bytes(), options_of("--object a"), Some(Geometry::Plane)).unwrap();
    assert_eq!(std::iter::from_fn(|| plane.next().unwrap()).count(), 3);
    assert_eq!(plane.skipped(), 2);
}

#[test]
fn point_at_zero_is_skipped_in_each_format() {
    let time = "2024-03-16T12:30:00Z";
    for input in [
        format!(r#"{{"time":"{time}","lon":0,"lat":0}}"#),
        format!("<gpx><trk><trkpt lat='0' lon='0'><time>{time}</time></trkpt></trk></gpx>"),
        format!(
            "<kml><Placemark><gx:Track><when>{time}</when><gx:coord>0 0 0</gx:coord></gx:Track></Placemark></kml>"
        ),
        format!(r#"{{"locations":[{{"latitudeE7":0,"longitudeE7":0,"timestamp":"{time}"}}]}}"#),
    ] {
        assert!(check_flags(&input, "--object a", &[]).contains("the position is 0,0"), "{input}");
    }
}

#[test]
fn time_after_a_rollover_of_the_week_number_is_corrected() {
    let yesterday = UnixMs(SystemClock::new().wall().0 - 86_400_000);
    let input = format!("time,x,y\n{},1,2", yesterday.0 - 1_024 * 7 * 86_400_000);
    assert_eq!(times(&input, "--object a"), [yesterday.to_string()]);
    assert!(check_flags(&input, "--object a", &["a"]).starts_with("corrected 1 row"));
}

#[test]
fn traccar_s_positions_are_a_track_of_each_device() {
    for flags in ["", "--recorded-at fixTime", "--id deviceId"] {
        let warnings = check_flags(TRACCAR, flags, &["7 1,2", "8 3,4"]);
        assert!(warnings.contains("Traccar's"), "{warnings}");
        assert_eq!(times(TRACCAR, flags), vec![UnixMs(1_710_592_200_000).to_string(); 2]);
    }
    let json =
        r#"[{"id":901,"deviceId":7,"fixTime":1710592200,"latitude":2,"longitude":1,"speed":10}]"#;
    check(json, &[r#"7 1,2 {"id":901,"speed":5.14}"#]);
    check_flags(json, "--speed-unit mps", &[r#"7 1,2 {"id":901,"speed":10}"#]);
    check_flags(TRACCAR, "--id id", &["901", "902", "903"]);
    let value = br#"{"deviceId":7,"fixTime":1710592200}"#.to_vec();
    let records = [Record { value, ..import("id,x,y\na,1,2").remove(0) }];
    for format in FORMATS {
        assert_eq!(import(&export(&records, format, false)), records);
    }
}

#[test]
fn several_devices_do_not_become_one_track() {
    let stop = r#"stop the rows are of several devices: "7", and "8" from line 3 on. For a track of each, give --id deviceId --recorded-at fixTime"#;
    check_flags(TRACCAR, "--object a", &["a", stop]);
    check_flags(TRACCAR, "--object a --one-track", &["a 1,2", "a 3,4"]);
    check_flags(&TRACCAR.replace(",8,", ",7,"), "--object a", &["a 1,2", "a 3,4"]);
    let table = |ids: [&str; 3]| {
        String::from("id,time,x,y\n") + &ids.map(|id| format!("{id},1710592200,1,2\n")).concat()
    };
    check_flags(&table(["u", "v", "u"]), "--object a", &["a", "a", "stop the rows are of several"]);
    assert_eq!(check_flags(&table(["u", "u", "u"]), "--object a", &["a"; 3]), "");
    let numbered = check_flags(&table(["1", "2", "3"]), "--object a", &["a"; 3]);
    assert!(numbered.contains("several ids or devices"), "{numbered}");
}

#[test]
fn numbered_reports_of_a_device_do_not_silently_become_objects() {
    let input = "id,imei,time,x,y\n1,77,1710592200,1,2\n2,77,1710592260,3,4\n";
    let stop = "stop each row has an id of its own, but imei repeats; give --id imei";
    check_flags(input, "--recorded-at time", &["1", "2", stop]);
    check_flags(input, "--recorded-at time --id imei", &["77", "77"]);
    check_flags(input, "--recorded-at time --id id", &["1", "2"]);
    assert!(check(input, &["1", "2"]).contains("--id imei --recorded-at time"));
}

#[test]
fn repeated_id_with_times_needs_a_flag() {
    for column in ["time", "Timestamp", "gps_time", "BaseDateTime", "date"] {
        let stop = format!(
            r#"stop line 3 repeats the id "a", and the rows have times; give --recorded-at {column} "#
        );
        let input = format!("id,x,y,{column}\na,1,2,1710592200\na,3,4,1710592100\n");
        check(&input, &["a 1,2", &stop]);
        check_flags(&input, "--last-wins", &["a 1,2", "a 3,4"]);
    }
    check(r#"{"id":"a","x":1,"y":2,"time":5}"#.repeat(2), &["a", "stop line 1 repeats"]);
    check("id,x,y,uptime\na,1,2,5\na,3,4,6", &["a", "a"]);
    check("id,time\na,5\na,6", &["a", "a"]);
}

#[test]
fn date_and_time_may_be_two_columns() {
    let expected = [UnixMs(1_710_577_800_000).to_string()];
    for (header, flags) in [
        ("Date,Time", ""),
        ("Date,Time", "--recorded-at date"),
        ("GPS_DATE,GPS_TIME", "--recorded-at gps_time"),
    ] {
        let flags = format!("--object a --time-zone Europe/Berlin {flags}");
        for cells in ["2024-03-16,09:30:00", "2024/03/16,9:30"] {
            let input = format!("{header},x,y\n{cells},1,2");
            assert_eq!(times(&input, &flags), expected, "{input}");
            check_flags(&input, &flags, &["a 1,2 {}"]);
        }
    }
    let whole = "date,time,x,y\nSaturday,2024-03-16T08:30:00Z,1,2";
    check_flags(whole, "--object a", &[r#"a 1,2 {"date":"Saturday"}"#]);
    let bad = r#"bad line 2: time is "03/04/2024 09:30", but must be"#;
    check_flags("date,time,x,y\n03/04/2024,09:30,1,2", "--object a", &[bad]);
}

#[test]
fn order_decides_the_local_times_at_the_end_of_summer_time() {
    // Berlin's clocks went from 03:00 back to 02:00 at 01:00 UTC.
    const MIDNIGHT_UTC_MS: u64 = 1_729_987_200_000;
    let flags = "--recorded-at time --time-zone Europe/Berlin";
    let table = |local: &[&str]| {
        let row = |time: &&str| format!("a,2024-10-27 {time},1,2\nb,2024-10-27 {time},1,2\n");
        String::from("id,time,x,y\n") + &String::from_iter(local.iter().map(row))
    };
    let cases: [(&[&str], &[i64]); 5] = [
        (&["01:50", "02:20", "02:50", "02:10", "02:55", "03:05"], &[-10, 20, 50, 70, 115, 125]),
        (&["03:05", "02:55", "02:10", "02:50", "02:20", "01:50"], &[125, 115, 70, 50, 20, -10]),
        (&["01:30", "02:30", "02:30", "03:30"], &[-30, 30, 90, 150]),
        (&["01:59", "02:01", "02:01", "02:00", "02:02"], &[-1, 1, 1, 0, 2]),
        (&["02:50", "02:55", "02:00"], &[50, 55, 60]),
    ];
    for (local, minutes) in cases {
        let time = |minute: &i64| UnixMs(MIDNIGHT_UTC_MS.saturating_add_signed(minute * 60_000));
        let expected = minutes.iter().map(time).flat_map(|it| [it.to_string(), it.to_string()]);
        assert_eq!(times(&table(local), flags), Vec::from_iter(expected), "{local:?}");
    }
    let unordered = times(&table(&["00:30", "01:30", "01:00", "02:30"]), flags);
    assert!(unordered[6].starts_with("the time occurs twice"), "{unordered:?}");
    assert!(times("id,time,x,y\na,2024-03-31 02:30,1,2", flags)[0].contains("never occurs"));
}

#[test]
fn radius_may_have_any_case_and_a_unit() {
    let circle = r#"a - {"type":"Feature","geometry":"#;
    for (column, cell) in [("Radius (m)", "250"), ("RADIUS", "250"), ("radius_km", "0.25")] {
        let input = format!("id,x,y,{column}\na,1,2,{cell}");
        let (rows, _) = outcome(input.as_bytes(), &options_of("--circles"));
        assert!(rows[0].starts_with(circle) && rows[0].ends_with(r#","radius":250}}"#), "{rows:?}");
        assert!(check(&input, &["a 1,2"]).contains("--circles makes fences"));
    }
    check_flags("id,x,y,Radius (yd)\na,1,2,5", "--circles", &["bad line 2: with --circles"]);
}

#[test]
fn googles_records_of_alternating_devices_are_no_track() {
    let records = |tags: [u8; 3]| {
        let record = |(second, tag)| {
            let time = format!("2024-03-16T12:30:0{second}Z");
            format!(r#"{{"latitudeE7":1,"longitudeE7":2,"deviceTag":{tag},"timestamp":"{time}"}}"#)
        };
        let all = Vec::from_iter(tags.into_iter().enumerate().map(record));
        format!(r#"{{"locations":[{}]}}"#, all.join(","))
    };
    let replaced = check_flags(&records([7, 7, 8]), "--object a", &["a"; 3]);
    assert!(replaced.contains("several ids or devices"), "{replaced}");
    let stop = "stop the records of the deviceTag 7 alternate";
    check_flags(&records([7, 8, 7]), "--object a", &["a", "a", stop]);
    check_flags(&records([7, 8, 7]), "--object a --one-track", &["a"; 3]);
}

#[test]
fn listing_of_a_track_is_read_in_any_time_zone() {
    assert_eq!(
        times("2024-03-16T14:30:00.000+02:00  1,2\n", "--object a"),
        times("2024-03-16T12:30:00.000Z  1,2\n", "--object a")
    );
}
