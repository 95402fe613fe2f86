//! Files as people save them, and the round trip through each format.

mod google_timeline;
mod gpx_and_kml;
mod reports;
mod tools;
mod tracks;

use std::io::{self, Read};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

use super::{
    Format,
    args::{ReadOptions, WriteOptions},
    cell::DecimalMark,
    record::Record,
    rows::Rows,
    writer::Writer,
};
use nomad_core::{
    model::position::Spot,
    world::{Geometry, Position},
};

const FORMATS: [Format; 5] =
    [Format::Csv, Format::Geojson, Format::Ndjson, Format::Tsv, Format::Geojsonl];
const CLEAN: &str =
    "id,lon,lat,name,price\na,1.5,2,\"Café, Zoë\",12.5\nb,3,4.25,\"two\nlines\",7\n";
const CLEAN_ROWS: [&str; 2] =
    [r#"a 1.5,2 {"name":"Café, Zoë","price":12.5}"#, r#"b 3,4.25 {"name":"two\nlines","price":7}"#];

/// Returns at most so many bytes per read, as a pipe may.
struct Chunks<'a>(&'a [u8], usize);

impl Read for Chunks<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = into.len().min(self.1);
        self.0.read(&mut into[..count])
    }
}

/// Returns each row or error as text, and the warnings.
fn outcome(from: impl Read, options: &ReadOptions) -> (Vec<String>, String) {
    let mut rows = match Rows::open(from, options.clone(), Some(Geometry::Earth)) {
        Ok(rows) => rows,
        Err(error) => return (vec![format!("stop {error}")], String::new()),
    };
    let mut found = Vec::new();
    loop {
        match rows.next() {
            Ok(Some((_, Ok(Record { id, value, spot, .. })))) => {
                let spot = spot.map_or("-".to_owned(), |spot| spot.to_string());
                found.push(format!("{id} {spot} {}", String::from_utf8_lossy(&value)));
                continue;
            }
            Ok(Some((line, Err(reason)))) => {
                found.push(format!("bad line {line}: {reason}"));
                continue;
            }
            Ok(None) => {}
            Err(error) => found.push(format!("stop {error}")),
        }
        return (found, rows.warnings().join("\n"));
    }
}

/// Asserts how each row begins, however the input is divided into reads. Returns the warnings.
#[track_caller]
fn check_with(input: impl AsRef<[u8]>, options: &ReadOptions, expected: &[&str]) -> String {
    let (rows, warnings) = outcome(input.as_ref(), options);
    let is_expected = rows.iter().zip(expected).all(|(row, start)| row.starts_with(start));
    assert!(is_expected && rows.len() == expected.len(), "{rows:#?}\nexpected {expected:#?}");
    assert_eq!(outcome(Chunks(input.as_ref(), 1), options).0, rows);
    warnings
}

#[track_caller]
fn check(input: impl AsRef<[u8]>, expected: &[&str]) -> String {
    check_with(input, &ReadOptions::default(), expected)
}

fn export(records: &[Record], format: Format, reformat: bool) -> String {
    let mut bytes = Vec::new();
    let mut writer =
        Writer::new(format, WriteOptions { reformat, wkt: reformat }, &mut bytes).unwrap();
    records.iter().for_each(|record| writer.add(record).unwrap());
    assert_eq!(writer.finish().unwrap(), records.len() as u64);
    String::from_utf8(bytes).unwrap()
}

fn import(text: &str) -> Vec<Record> {
    let mut rows = Rows::open(text.as_bytes(), ReadOptions::default(), None).expect(text);
    std::iter::from_fn(|| rows.next().expect(text)).map(|(_, row)| row.expect(text)).collect()
}

#[test]
fn encodings_give_the_same_rows() {
    let utf16 = |mark: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        mark.encode_utf16().chain(CLEAN.encode_utf16()).flat_map(bytes).collect()
    };
    for mark in ["", "\u{feff}"] {
        assert_eq!(check(format!("{mark}{CLEAN}"), &CLEAN_ROWS), "");
        check(utf16(mark, u16::to_le_bytes), &CLEAN_ROWS);
        check(utf16(mark, u16::to_be_bytes), &CLEAN_ROWS);
    }
    let warning = check(encoding_rs::WINDOWS_1252.encode(CLEAN).0, &CLEAN_ROWS);
    assert!(warning.contains("Windows-1252"), "{warning}");
}

#[test]
fn other_encodings_need_their_name() {
    let cyrillic = encoding_rs::WINDOWS_1251.encode("id,name\na,b\nc,Москва\n").0;
    check(&cyrillic, &["a", "stop line 3: the text is not valid UTF-8 and"]);
    let named = ReadOptions { encoding: Some(encoding_rs::WINDOWS_1251), ..Default::default() };
    check_with(&cyrillic, &named, &["a", r#"c - {"name":"Москва"}"#]);
    check(b"id,n\na,\xc3\xa9\nb,\xe9\n", &["a", "stop line 3: the text is not valid UTF-8;"]);
    let japanese = encoding_rs::SHIFT_JIS.encode("id,name\na,東京\n").0;
    check(&japanese, &["stop line 2: the text is not valid UTF-8 and looks like Shift_JIS"]);
    check(b"PK\x03\x04..", &["stop line 1: the input is a workbook"]);
    check("", &["stop line 1: the input is empty"]);
}

#[test]
fn dialects_give_the_same_rows() {
    for input in [
        "ID;Longitude;Latitude;name;price\r\na;1,5;2;Café, Zoë;12,5\r\nb;3;4,25;\"two\nlines\";7",
        "name\tprice\tid\ty\tx\rCafé, Zoë\t12.5\ta\t2\t1.5\r\"two\nlines\"\t7\tb\t4.25\t3\r",
        "sep=,\nShops, 2024\nid,7\n\nid, x, y, name, price,\n a , 1.5,2, \"Café, Zoë\" ,12.5,\n,,,,,\n  \n\
         \"b\",\"3\",\"4.25\",\"two\nlines\",\"7\",\n\n",
        "id,Lng (deg),Lat (deg),name,price\na,\"1,5\",2,\"Café, Zoë\",\"12,5\"\nb,3,\"4,25\",\"two\nlines\",7",
    ] {
        check(input, &CLEAN_ROWS);
    }
}

#[test]
fn cells_become_json_without_loss() {
    for (cell, json) in [
        ("007", r#""007""#),
        ("1234567890123456", r#""1234567890123456""#),
        ("-123456789012345", "-123456789012345"),
        ("0.10000000000000000001", "0.10000000000000000001"),
        ("1.50", "1.50"),
        ("1e999", r#""1e999""#),
        ("+49", r#""+49""#),
        ("\"1,234\"", r#""1,234""#),
        ("TRUE", "true"),
        ("Null", r#""Null""#),
        ("\"[1, {}]\"", "[1,{}]"),
        ("[x]", r#""[x]""#),
        ("'12", r#""12""#),
        ("'s-Hertogenbosch", r#""'s-Hertogenbosch""#),
        ("5\" nail", r#""5\" nail""#),
    ] {
        check(format!("id,v\na,{cell}"), &[&format!(r#"a - {{"v":{json}}}"#)]);
    }
    let input = "id,zip\na,01234\nb,99999\n";
    assert!(check(input, &["a", r#"b - {"zip":99999}"#]).contains(r#""01234" on line 2"#));
    let text = ReadOptions { text: vec!["ZIP".into()], ..Default::default() };
    check_with(input, &text, &["a", r#"b - {"zip":"99999"}"#]);
}

#[test]
fn ambiguous_decimal_commas_are_not_guessed() {
    let input = "id,x,y\na,\"1,234\",5\n";
    check(input, &[r#"bad line 2: x is "1,234", which is not a number; if that"#]);
    let comma = ReadOptions { decimal: Some(DecimalMark::Comma), ..Default::default() };
    check_with(input, &comma, &["a 1.234,5 {}"]);
    check("id;v\na;1,234\n", &[r#"a - {"v":"1,234"}"#]);
    check("id;v;w\na;1,5;1.234\n", &[r#"a - {"v":1.5,"w":"1.234"}"#]);
}

#[test]
fn bad_rows_have_their_line_with_any_line_end() {
    let input = "\nid,x,y\n\n\"a\",1,\"2\n\"\nb,inf,1\n,1,1\nc,1\nd,1,2,3\ne,1,\nf,\"1,1\ng,\"1\",1\nh,,\ni,\"1,2\n";
    for end in ["\n", "\r\n", "\r"] {
        let expected = [
            "a 1,2",
            "bad line 6: x is \"inf\"",
            "bad line 7: the row has no id",
            "bad line 8: the row has 2 cells",
            "bad line 9: the row has 4 cells",
            "bad line 10: y is missing",
            "bad line 11: text follows the quote",
            "h - {}",
            "stop line 14: a quote that opens a cell is not closed",
        ];
        check(input.replace('\n', end), &expected);
    }
}

#[test]
fn header_faults_stop_before_any_row() {
    check("name,x,y\na,1,2", &["stop line 1: neither \"name,x,y\" nor"]);
    check("city,state\nBoise,ID\nReno,NV", &["stop line 1: neither \"city,state\" nor"]);
    check("id,x,lon,y\na,1,2,3", &["stop line 1: \"x\" and \"lon\" have the same meaning"]);
    check("id,lat\na,1", &["stop line 1: the header has only one of the coordinates"]);
    check("id,nomad:ttl\na,1", &["stop line 1: \"nomad:ttl\" is none of"]);
}

#[test]
fn flags_name_columns_and_ids() {
    let named = |name: &str| Some(name.to_owned());
    let prefixed = ReadOptions { id_prefix: named("p:"), ..Default::default() };
    let options =
        ReadOptions { id: named("code"), x: named("y"), y: named("N"), ..prefixed.clone() };
    check_with("id,code,y,n\n1,007,2,3", &options, &[r#"p:007 2,3 {"id":1}"#]);
    check_with("code,y\n1,2", &options, &["stop line 1: the header has no column \"N\""]);
    let options = ReadOptions { number_rows: true, no_position: true, ..prefixed };
    check_with("Title\nx,y\n1,2\n\n3,4", &options, &[r#"p:1 - {"x":1,"y":2}"#, "p:2"]);
    assert!(check("id\na\nb\na", &["a", "b", "a"]).contains("first \"a\" on line 4"));
}

#[test]
fn json_layouts_give_the_same_rows() {
    let a = r#"{"type":"Feature","id":"a","geometry":{"type":"Point","coordinates":[1.5,2]},"properties":{"n":[1.0,"] \"}"]}}"#;
    let b = r#"{"properties":{"ID":7},"geometry":null,"type":"Feature"}"#;
    let plain = r#"{"lat":2,"lon":"1.5","id":"a","n":[1.0, "] \"}"]}"#;
    for input in [
        format!(r#"{{"type":"FeatureCollection","features":[{a},{b}]}}"#),
        format!(
            "{{\n \"bbox\": [0, 1],\n \"features\": [\n{a} ,\n{b}\n], \"type\": \"FeatureCollection\"}}"
        ),
        format!("{a}\r\n\r\n{b}"),
        format!("\u{1e}{a}\n\u{1e}{b}\n"),
        format!("[{plain},{b}]"),
        format!("{plain}\n{{\"id\":7,\"x\":null}}"),
    ] {
        check(input, &[r#"a 1.5,2 {"n":[1.0,"] \"}"]}"#, "7 - {}"]);
    }
}

#[test]
fn json_faults_have_their_line() {
    let expected = ["a", "bad line 2: invalid JSON", "bad line 3: the row is \"7\"", "c"];
    check("{\"id\":\"a\"}\n{\"id\":\"b\",}\n7\n{\"id\":\"c\"}", &expected);
    let start = "{\"type\":\"FeatureCollection\",\"features\":[\n{\"type\":\"Feature\",\"id\":1}";
    check(format!("{start},\n{{\"ty"), &["1", "stop line 3: the JSON ends early"]);
    check(format!("{start}\n"), &["1", "stop line 3: the JSON ends early"]);
    check(format!("{start},\n]}}"), &["1", "stop line 3: invalid JSON: expected a value"]);
    check(format!("{start},\n{{}}]}}"), &["1", "bad line 3: the type is \"\""]);
}

#[test]
fn other_geometries_are_stored_whole_and_exported_as_features() {
    let shape =
        r#""geometry":{"type":"LineString","coordinates":[[0,0],[1,1]]},"properties":{"n":1}}"#;
    let feature = format!(r#"{{"type":"Feature","id":"a",{shape}"#);
    let warning = check(&feature, &[&format!(r#"a - {{"type":"Feature",{shape}"#)]);
    assert!(warning.contains("other than Point"), "{warning}");
    assert!(export(&import(&feature), Format::Geojson, false).contains(&feature));
}

#[test]
fn csv_export_gives_fields_their_columns() {
    let records = import("id,x,y,a,b,c\n1,,,=1,,true\n2,,,-1,'2,\n3,1,2,007,x,y\n");
    let expected = r#""id","x","y","a","b","c"
"1",,,"'=1",,"true"
"2",,,-1,"2",
"3",1,2,"007","x","y"
"#;
    assert_eq!(export(&records, Format::Tsv, false), expected.replace(',', "\t"));
    assert_eq!(export(&records, Format::Csv, false), expected);
    let spaced = [Record { value: br#"{"b": 1, "id": 2}"#.into(), ..records[0].clone() }];
    assert!(export(&spaced, Format::Csv, false).contains("\"nomad:value\""));
    for format in FORMATS {
        assert_eq!(import(&export(&spaced, format, true))[0].value, br#"{"b":1,"id":2}"#);
    }
}

const PIECES: [&str; 40] = [
    "_lat",
    "_lon",
    "POINT(1 2)",
    "NaN",
    "a",
    "id",
    "x",
    "Lat",
    "z",
    "uuid",
    "type",
    "Feature",
    "geometry",
    "nomad:",
    "value",
    "'",
    "\"",
    ",",
    ";",
    "\t",
    "\n",
    "\r",
    " ",
    "=",
    "-",
    "+",
    "@",
    "0",
    "1",
    "1.5",
    "e",
    "true",
    "null",
    "[",
    "]",
    "{}",
    "\\",
    "é",
    "\u{feff}",
    "\0",
];

fn random_text(random: &mut SmallRng) -> String {
    (0..random.random_range(0..4)).map(|_| *PIECES.choose(random).unwrap()).collect()
}

fn random_record(random: &mut SmallRng) -> Record {
    let string = |random: &mut SmallRng| serde_json::to_string(&random_text(random)).unwrap();
    let literals = [
        "-0",
        "1.50",
        "1E400",
        "12345678901234567890",
        "null",
        "[1,\"a b\"]",
        "[ ]",
        r#""\u00e9""#,
    ];
    let json_field = |random: &mut SmallRng| {
        let name = [string(random), "\"a\"".into(), "\"b\"".into()].choose(random).unwrap().clone();
        let json = [string(random), literals.choose(random).unwrap().to_string()];
        format!("{name}:{}", json.choose(random).unwrap())
    };
    let value = match random.random_range(0..6) {
        0 => random_text(random).into_bytes(),
        1 => random.random::<[u8; 3]>().into(),
        count => {
            format!("{{{}}}", (2..count).map(|_| json_field(random)).collect::<Vec<_>>().join(","))
                .into()
        }
    };
    let spot = Spot {
        at: Position { x: random.random(), y: *[0.0, -0.0, 1e-300, 1e21].choose(random).unwrap() },
        z: random.random_bool(0.3).then(|| -random.random::<f64>()),
        detail: (0..random.random_range(0..2)).map(|_| random.random::<u8>()).collect(),
    };
    let types = [None, Some("application/json"), Some("application/geo+json"), Some("=a;\"b\"")];
    Record {
        recorded_at: None,
        repeated_time: None,
        position_time: None,
        id: Some(random_text(random).replace(char::is_control, ""))
            .filter(|id| !id.is_empty())
            .unwrap_or("i".into()),
        value,
        content_type: types.choose(random).unwrap().map(str::to_owned),
        expires: random.random_bool(0.2).then_some(4_000_000_000),
        spot: random.random_bool(0.6).then_some(spot),
    }
}

#[test]
fn export_imports_equal_and_starts_no_formula() {
    for seed in 0..300 {
        let random = &mut SmallRng::seed_from_u64(seed);
        let records: Vec<_> = (0..=seed % 8).map(|_| random_record(random)).collect();
        for format in FORMATS {
            let text = export(&records, format, false);
            assert_eq!(import(&text), records, "seed {seed}:\n{text}");
        }
        let table = export(&records, Format::Csv, false);
        for row in
            csv::ReaderBuilder::new().has_headers(false).from_reader(table.as_bytes()).records()
        {
            for cell in row.unwrap().iter().filter(|cell| cell.parse::<f64>().is_err()) {
                assert!(
                    !cell.trim_start().starts_with(['=', '+', '-', '@']),
                    "seed {seed}: {cell}"
                );
            }
        }
    }
}

#[test]
fn empty_export_imports_nothing() {
    for format in FORMATS {
        let options = ReadOptions { format: Some(format.into()), ..Default::default() };
        check_with(export(&[], format, false), &options, &[]);
    }
}

#[test]
fn damaged_input_reads_alike_in_any_chunks_and_gives_printable_messages() {
    for seed in 0..300 {
        let random = &mut SmallRng::seed_from_u64(seed);
        let records = [random_record(random), random_record(random)];
        let mut bytes =
            export(&records, FORMATS[seed as usize % FORMATS.len()], false).into_bytes();
        for _ in 0..3 {
            let at = random.random_range(0..bytes.len());
            bytes[at] = *b"\"\n\r,{}[]\\\x1b\xe9\0".choose(random).unwrap();
        }
        let options = ReadOptions::default();
        let (rows, _) = outcome(bytes.as_slice(), &options);
        assert_eq!(outcome(Chunks(&bytes, 5), &options).0, rows, "seed {seed}");
        let mut messages =
            rows.iter().filter(|row| row.starts_with("stop") || row.starts_with("bad"));
        assert!(!messages.any(|text| text.contains(char::is_control)), "seed {seed}: {rows:?}");
    }
}
