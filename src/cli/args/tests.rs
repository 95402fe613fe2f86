//! Tests of command-line parsing and its error messages.

use clap::FromArgMatches as _;

use super::*;
use crate::{
    commands::{Cli, Command},
    help,
    node::{
        start::RoleArg,
        trace::args::{TraceCommand, TraceFilter},
    },
    objects::put::PutArgs,
};

fn parse(line: &[&str]) -> Result<Command, String> {
    let matches = help::command().try_get_matches_from([&["nomad"], line].concat());
    matches
        .and_then(|matches| Cli::from_arg_matches(&matches))
        .map(|cli| cli.command)
        .map_err(|error| error.to_string())
}

#[test]
fn start_defaults_to_peer_role() {
    let Ok(Command::Start(plain)) = parse(&["start"]) else { panic!() };
    assert_eq!((plain.role, plain.config.file, plain.data_dir), (RoleArg::Peer, None, None));
    assert!(plain.bootstrap.is_empty());
    let line = "start -t super-peer -c c.yaml --data-dir d --bootstrap a:1 --bootstrap b:2";
    let line: Vec<_> = line.split(' ').collect();
    let Ok(Command::Start(full)) = parse(&line) else { panic!() };
    assert_eq!(full.bootstrap, ["a:1", "b:2"]);
    assert_eq!(full.role, RoleArg::SuperPeer);
    assert_eq!((full.config.file, full.data_dir), (Some("c.yaml".into()), Some("d".into())));
}

#[test]
fn dev_defaults_to_one_super_peer_and_three_peers() {
    let Ok(Command::Dev(plain)) = parse(&["dev"]) else { panic!() };
    assert_eq!((plain.super_peers, plain.peers, plain.data_dir), (1, 3, None));
}

#[test]
fn ids_and_values_may_contain_dashes_and_spaces() {
    let Ok(Command::Put(put)) = parse(&["put", "a b", "-12.5", "--ttl", "90s"]) else { panic!() };
    assert_eq!((&*put.content.id, put.content.value), ("a b", Some("-12.5".into())));
    assert_eq!(put.content.ttl, Some(Duration::from_secs(90)));
    let Ok(Command::Put(put)) = parse(&["put", "a", "-"]) else { panic!() };
    assert_eq!(put.content.value, Some("-".into()));
    let Ok(Command::Put(put)) = parse(&["put", "--", "--a", "--b"]) else { panic!() };
    assert_eq!((&*put.content.id, put.content.value), ("--a", Some("--b".into())));
    let line = ["update", "a", "x", "--if-version", "\"v-1\""];
    let Ok(Command::Update(update)) = parse(&line) else { panic!() };
    assert_eq!(update.if_version.as_deref(), Some("v-1"));
}

#[test]
fn coordinates_may_be_negative_and_named() {
    let parse = |line: &str| parse(&Vec::from_iter(line.split(' ')));
    for point in ["-0.12,-51.5", "--lon -0.12 --lat -51.5", "--lat=-5.15e1 --lon -.12"] {
        let at = if point.starts_with("--") { point.to_owned() } else { format!("--at {point}") };
        let lines = [format!("nearby {point} --radius 9"), format!("move a {point} --upsert")];
        for line in lines.into_iter().chain([format!("position {point}"), format!("put a {at} b")])
        {
            let position = match parse(&line).unwrap() {
                Command::Nearby(it) => it.lon_lat.or_point(it.from),
                Command::Position(it) => it.lon_lat.or_point(it.to),
                Command::Move(it) => it.lon_lat.or_spot(it.to.as_ref()).map(|spot| spot.at),
                Command::Put(PutArgs { content: it, .. }) => {
                    it.lon_lat.or_spot(it.at.as_ref()).map(|spot| spot.at)
                }
                other => panic!("{other:?}"),
            };
            assert_eq!(position.map(|at| (at.x, at.y)), Some((-0.12, -51.5)), "{line}");
        }
    }
    for (line, named) in [
        ("nearby", "X,Y"),
        ("nearby --lon 1", "--lat"),
        ("nearby --lon 1 --lat nan", "must be a number"),
        ("nearby 1,1 --lon 1 --lat 1", "cannot be used with"),
        ("nearby 1,1 --around a", "--around"),
        ("nearby 1,1 --count", "--radius"),
        ("move a", "X,Y"),
        ("put a b --at 1,1 --lon 1 --lat 1", "--at"),
        ("within --geofence a --count --limit 1", "--limit"),
        ("within --geofence a --geojson f", "--geojson"),
        ("watch --geofence a --geojson f", "--geojson"),
    ] {
        let error = parse(line).map(|command| panic!("{line} is {command:?}")).unwrap_err();
        assert!(error.contains(named), "{line}: {error}");
    }
}

#[test]
fn trace_parses_filters_and_capture_subcommand() {
    let Ok(Command::Trace(trace)) = parse(&["trace"]) else { panic!() };
    assert_eq!((trace.limit, trace.follow, trace.only), (50, false, TraceFilter::default()));
    let Ok(Command::Trace(trace)) = parse(&["trace", "--object", "a", "--actor", "rest"]) else {
        panic!()
    };
    assert_eq!(trace.only.object.as_deref(), Some("a"));
    assert_eq!(trace.only.actor.as_deref(), Some("rest"));
    let line = ["trace", "capture", "--limit", "5", "--object", "a", "--url", "http://h:1"];
    let Ok(Command::Trace(trace)) = parse(&line) else { panic!() };
    let Some(TraceCommand::Capture(capture)) = trace.command else { panic!() };
    assert_eq!((capture.limit, capture.stop), (Some(5), false));
    assert_eq!(capture.connection.url.unwrap().to_string(), "http://h:1");
}

#[test]
fn invalid_command_line_is_rejected_with_value() {
    let cases: [(&[&str], &str); 34] = [
        (&["start", "--type", "hyper-peer"], "hyper-peer"),
        (&["start", "--bootstrap"], "--bootstrap"),
        (&["dev", "--peers", "101"], "101"),
        (&["put", ""], "<ID>"),
        (&["put", "a", "b", "c"], "'c'"),
        (&["put", "a", "x", "--file", "f"], "--file"),
        (&["put", "a", "x", "--ttl", "soon"], "soon"),
        (&["put", "a", "x", "--ttl", "0s"], "above 0"),
        (&["put", "a", "x", "--ttl", "1500ms"], "full seconds"),
        (&["put", "a", "x", "--ttl", "1h", "--expires", "9"], "--expires"),
        (&["put", "a", "x", "--mode", "parallel"], "parallel"),
        (&["put", "a", "x", "--content-type", "a\nb"], "printable"),
        (&["update", "a", "x", "--if-version", ""], "version"),
        (&["get", "a", "--output", "text"], "text"),
        (&["get", "a", "--prefix", "b"], "--prefix"),
        (&["delete"], "<ID>"),
        (&["delete", "--prefix", ""], "--prefix"),
        (&["delete", "a", "--group", "g"], "--group"),
        (&["list", "--all", "--group", "g"], "--group"),
        (&["adopt"], "<GROUP>"),
        (&["put", "a", "x", "--mode", "live"], "live"),
        (&["watch"], "--prefix"),
        (&["watch", "--id", "a", "--prefix", "b"], "--prefix"),
        (&["watch", "--bbox", "0,0,1,1", "--circle", "1,1,1"], "--circle"),
        (&["watch", "--around", "a"], "--radius"),
        (&["watch", "--bbox", "0,0,1,1", "--radius", "1"], "--radius"),
        (&["watch", "--prefix", "", "--radius", "1"], "--around"),
        (&["watch", "--id", "a", "--count", "0"], "0 is not"),
        (&["watch", "--id", "a", "--until-snapshot", "--resume", "t"], "--resume"),
        (&["list", "--limit", "0"], "0 is not"),
        (&["get", "a", "--url", "ftp://h"], "ftp://h"),
        (&["get", "a", "--url", "http://h:1", "--data-dir", "d"], "--data-dir"),
        (&["trace", "--limit", "10001"], "10001"),
        (&["trace", "capture", "--limit", "1", "--stop"], "--stop"),
    ];
    for (line, part) in cases {
        let error = parse(line).map(|command| panic!("{line:?} is {command:?}")).unwrap_err();
        assert!(error.contains(part), "{line:?}: {error}");
    }
}
