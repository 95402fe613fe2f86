//! `nomad history`: manages history rules, and prints, searches, exports and erases tracks.

mod export;
pub(crate) mod forget;
mod progress;
mod purge;
mod range;
mod search;
mod table;
pub(crate) mod time;
mod track_writer;
mod trips;
mod visits;

use clap::{Args, Subcommand};
use http::Method;
use serde_json::json;

use self::{
    range::{RANGE_FLAGS, RangeArgs, from_the_oldest},
    time::{Time, local_time, now_ms},
    track_writer::{TrackFormat, TrackWriter},
};
use super::{
    args::{ConnectionArgs, ShowArgs},
    client::{ApiClient, CliRequest, encode},
    commands::{run_and_print, with_client},
    error::CliError,
    output,
    snapshot::send_with_retry,
};
use crate::{
    network::world::WorldJson,
    output::{
        format::{self, columns, one_line, pluralize, print_status},
        progress::Progress,
    },
};
use nomad_client::operator::{HistoryErasure, HistoryPage, HistoryRule, HistoryRuleList};
use nomad_core::world::Geometry;

pub(super) const HISTORY_HELP: &str = "\
Examples:
  nomad history record fleet --subjects van: --retention 30d --fields speed,heading,accuracy
  nomad history show van:7                                 the last 24 hours
  nomad history show van:7 --at 2026-05-17T09:30:00+02:00  where it was then
  nomad history show van:7 --day 2026-05-17 --time-zone Europe/Berlin
  nomad history show van:7 --from 7d --output gpx > van-7.gpx
  nomad history trips --prefix van: --by-day               today's distance of each van
  nomad history visits --prefix van: --fences depot: --month 2026-05
  nomad history export --prefix van: fleet.parquet
  nomad history erase van:7 --from 3h --to 1h
  nomad history purge
  nomad history rules
  nomad history stop fleet

A TIME is one with an offset, a local time or a date (its start) in --time-zone, Unix milliseconds, or an age such as 90m.
erase refuses a time before 1973 other than 0, such as one in seconds, and show warns of it.
With security, reading needs the grant history:ID, and erase also delete:ID. record, purge and stop need admin.";

const PATH: &str = "/nomad/v1/history";

/// `nomad history ..`.
#[derive(Debug, Subcommand)]
pub(super) enum HistoryCommand {
    /// Create a rule that records the positions of objects, or replace its options
    #[command(after_help = HISTORY_HELP)]
    Record(RecordArgs),
    /// Print or export an object's track, or its position at a time
    #[command(after_help = HISTORY_HELP)]
    Show(TrackArgs),
    /// Divide tracks into trips, stops and gaps, or total them by day
    #[command(after_help = trips::TRIPS_HELP)]
    Trips(trips::TripsArgs),
    /// Find the past visits to fences or to an area, or total them by fence
    #[command(after_help = visits::VISITS_HELP)]
    Visits(visits::VisitsArgs),
    /// Write the tracks of all objects with a prefix as GeoParquet or CSV
    #[command(after_help = export::EXPORT_HELP)]
    Export(export::ExportArgs),
    /// Erase an object's positions
    #[command(after_help = HISTORY_HELP)]
    Erase(EraseArgs),
    /// Remove the erased positions, and those beyond their rule's retention, from the disks of all nodes
    #[command(after_help = HISTORY_HELP)]
    Purge(ConnectionArgs),
    /// List the rules, with the positions that wait to be stored
    #[command(after_help = HISTORY_HELP)]
    Rules(ShowArgs),
    /// Delete a rule with the positions that wait. The stored ones stay until they expire
    #[command(after_help = HISTORY_HELP)]
    Stop(StopArgs),
}

#[derive(Debug, Args)]
pub(super) struct RecordArgs {
    /// The rule's name: letters, digits, - and _
    name: String,
    /// The start of the ids of the objects that move
    #[arg(long, value_name = "PREFIX")]
    subjects: String,
    /// How long positions are retained, 1m to 3660d
    #[arg(long, value_name = "DURATION")]
    retention: String,
    /// Retain the earliest position of each interval of this length, 100ms to 1h [default: 1s]
    #[arg(long, value_name = "DURATION")]
    min_interval: Option<String>,
    /// The start of the ids of the objects that store the history [default: history:]
    #[arg(long, value_name = "PREFIX")]
    into: Option<String>,
    /// Also record up to eight fields of each report: numbers, truth values and short texts; a dot leads to a nested field
    /// [default on Earth: accuracy]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    fields: Vec<String>,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(super) struct TrackArgs {
    /// The object's id
    id: String,
    #[command(flatten)]
    range: RangeArgs,
    /// Print only the last position at or before this time, if it is at most 48 hours older
    #[arg(long, value_name = "TIME", value_parser = Time::parse, conflicts_with_all = RANGE_FLAGS)]
    at: Option<Time>,
    /// Whether to leave out the hours that cannot be read, with a warning for each [default: refuse]
    #[arg(long, value_parser = ["allow", "refuse"])]
    partial: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: TrackFormat,
    /// In GeoJSON, divide the track where it crosses the antimeridian, as GIS tools expect
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set, value_name = "BOOL")]
    cut_antimeridian: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Debug, Args)]
#[command(mut_arg("from", from_the_oldest))]
pub(super) struct EraseArgs {
    /// The object's id
    id: String,
    #[command(flatten)]
    range: RangeArgs,
    /// Erase all of the object's positions
    #[arg(long, conflicts_with_all = RANGE_FLAGS, required_unless_present_any = RANGE_FLAGS)]
    all: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Debug, Args)]
pub(super) struct StopArgs {
    /// The rule's name
    name: String,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) fn run(command: Box<HistoryCommand>) -> Result<(), CliError> {
    match *command {
        HistoryCommand::Record(args) => {
            run_and_print(&args.show.connection, async |client| record(&client, &args).await)
        }
        HistoryCommand::Show(args) => {
            with_client(&args.connection, async |client| show(&client, &args).await)
        }
        HistoryCommand::Trips(args) => {
            with_client(&args.search.connection, async |client| trips::run(&client, &args).await)
        }
        HistoryCommand::Visits(args) => {
            with_client(&args.search.connection, async |client| visits::run(&client, &args).await)
        }
        HistoryCommand::Export(args) => {
            with_client(&args.connection, async |client| export::run(&client, &args).await)
        }
        HistoryCommand::Erase(args) => {
            run_and_print(&args.connection, async |client| erase(&client, &args).await)
        }
        HistoryCommand::Purge(connection) => {
            run_and_print(&connection, async |client| purge::run(&client).await)
        }
        HistoryCommand::Rules(args) => run_and_print(&args.connection, async |client| {
            client.show(rules_request(), args.output, rules_page).await
        }),
        HistoryCommand::Stop(StopArgs { name, connection }) => {
            run_and_print(&connection, async |client| {
                client.send(rule_request(Method::DELETE, &name, "delete")).await?;
                Ok(format!(
                    "deleted the history rule {name}; its stored positions stay until they expire\n"
                )
                .into_bytes())
            })
        }
    }
}

fn rules_request() -> CliRequest {
    CliRequest::get(format!("{PATH}/rules"), "list the history rules")
}

pub(super) fn rule_request(method: Method, name: &str, verb: &str) -> CliRequest {
    CliRequest::new(
        method,
        format!("{PATH}/rules/{}", encode(name)),
        format!("{verb} the history rule {name:?}"),
    )
}

async fn record(client: &ApiClient, args: &RecordArgs) -> Result<Vec<u8>, CliError> {
    let RecordArgs { name, subjects, retention, min_interval, into, fields, show } = args;
    let body = json!({ "subjects": subjects, "retention": retention, "minInterval": min_interval, "into": into, "fields": fields });
    let page = |rule: &HistoryRule| {
        let HistoryRule { name, subjects, retention, min_interval, fields, .. } = rule;
        let mut line = format!(
            "the rule {name} records {subjects}* for {retention}, at most one position per {min_interval}"
        );
        if !fields.is_empty() {
            line += &format!(", with {}", fields.join(", "));
        }
        format!("{}\n{}", one_line(&line), remarks(rule))
    };
    client
        .show(rule_request(Method::PUT, name, "create").json(body.to_string()), show.output, page)
        .await
}

/// Returns a line for each of a rule's problems.
fn remarks(HistoryRule { name, ready, error, missing, .. }: &HistoryRule) -> String {
    let remarks = [
        (!ready).then(|| "it is not ready, so some nodes may not record yet".to_owned()),
        (!missing.is_empty()).then(|| format!("no response from {}", missing.join(", "))),
        error.as_ref().map(|error| format!("cannot store the positions of {error}")),
    ];
    remarks
        .into_iter()
        .flatten()
        .map(|remark| one_line(&format!("{name}: {remark}")) + "\n")
        .collect()
}

fn rules_page(HistoryRuleList { items }: &HistoryRuleList) -> String {
    if items.is_empty() {
        return "no history rules; nomad history record creates one\n".to_owned();
    }
    let mut rows = vec![
        ["NAME", "SUBJECTS", "INTO", "RETENTION", "INTERVAL", "WAITING", "LAG"].map(str::to_owned),
    ];
    rows.extend(items.iter().map(|rule| {
        let lag = format::duration(rule.lag_ms / 1_000);
        [
            &rule.name,
            &rule.subjects,
            &rule.into,
            &rule.retention,
            &rule.min_interval,
            &rule.waiting.to_string(),
            &lag,
        ]
        .map(|cell| one_line(cell))
    }));
    columns(&rows, 3).into_iter().chain(items.iter().map(remarks)).collect()
}

async fn show(client: &ApiClient, args: &TrackArgs) -> Result<(), CliError> {
    let is_earth = WorldJson::fetch(client).await?.to_world().geometry == Geometry::Earth;
    let mut columns = Vec::new();
    if args.output == TrackFormat::Csv {
        let rules: HistoryRuleList = send_with_retry(client, rules_request).await?.json()?;
        let rule = rules.items.into_iter().find(|rule| args.id.starts_with(&rule.subjects));
        columns.extend(rule.into_iter().flat_map(|rule| rule.fields));
    }
    let mut writer = TrackWriter::new(args.output, &args.id, is_earth, columns)?;
    writer.is_cut = args.cut_antimeridian && is_earth;
    let zone = &args.range.time_zone;
    writer.zone = zone.clone();
    let now_ms = now_ms();
    let range = args.range.of_positions(now_ms);
    if args.at.is_none() {
        range.or_last_24_hours(now_ms).print(zone);
    }
    let request = CliRequest::get(PATH, format!("get the history of {:?}", args.id)).query([
        ("id", Some(args.id.clone())),
        ("to", range.to.map(|ms| ms.to_string())),
        ("at", args.at.map(|at| at.resolve(now_ms, zone).to_string())),
        ("partial", args.partial.clone()),
    ]);
    let mut from = range.from.map(|ms| ms.to_string());
    let mut progress = Progress::new("read", None);
    let mut is_empty = true;
    loop {
        let page: HistoryPage =
            send_with_retry(client, || request.clone().query([("from", from)])).await?.json()?;
        for warning in &page.warnings {
            print_status(&format!("warning: {}", one_line(warning)));
        }
        for start in &page.missing_hours {
            print_status(&format!(
                "warning: the hour from {} could not be read, and may have positions",
                local_time(*start, zone)
            ));
        }
        is_empty &= page.items.is_empty();
        progress.add(page.items.len());
        output::write(writer.add(&page.items).as_bytes())?;
        from = page.next.map(|time| time.to_string());
        if from.is_some() {
            continue;
        }
        if page.dropped > 0 {
            print_status(&format!(
                "warning: the history lacks {}, dropped at a limit",
                pluralize(page.dropped, "position")
            ));
        }
        for name in writer.omitted_fields() {
            print_status(&format!(
                "warning: some positions have the field {name}, which the rule no longer has; --output json shows it"
            ));
        }
        if is_empty {
            print_status(if args.at.is_some() {
                "no position in the 48 hours before that time"
            } else {
                "no positions in that range"
            });
        }
        return output::write(writer.finish().as_bytes());
    }
}

async fn erase(client: &ApiClient, args: &EraseArgs) -> Result<Vec<u8>, CliError> {
    let range = args.range.of_positions(now_ms());
    range.print(&args.range.time_zone);
    let request =
        CliRequest::new(Method::DELETE, PATH, format!("erase the history of {:?}", args.id))
            .query([("id", Some(args.id.clone())), ("to", range.to.map(|ms| ms.to_string()))]);
    let mut from = range.from.map(|ms| ms.to_string());
    let mut progress = Progress::new("erased", None);
    let mut count = 0;
    loop {
        let response = send_with_retry(client, || request.clone().query([("from", from)])).await;
        if response.is_err() && count > 0 {
            print_status(&format!(
                "stopped after {}; the command can be repeated",
                pluralize(count, "position")
            ));
        }
        let HistoryErasure { erased, next, .. } = response?.json()?;
        count += erased;
        progress.add(erased as usize);
        from = next.map(|time| time.to_string());
        if from.is_none() {
            return Ok(format!("erased {}\n", pluralize(count, "position")).into_bytes());
        }
    }
}
