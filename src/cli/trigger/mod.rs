//! `nomad trigger`: creates, lists, follows and deletes triggers.

pub(super) mod event;

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use http::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json, value::RawValue};

use self::event::Event;
use super::{
    args::{ConnectionArgs, Output, ShowArgs, duration},
    client::{ApiClient, CliRequest, encode},
    commands::{run_and_print, with_client},
    error::CliError,
    objects::pretty,
    output,
};
use crate::{
    args::filter::WhereArgs,
    output::format::{self, columns, one_line, pluralize, print_status},
};
use nomad_client::operator::{InvalidFence, StuckSubject, Trigger};
use nomad_core::trigger::EventId;

pub(super) const TRIGGER_HELP: &str = "\
Examples:
  nomad trigger create visits --subjects vehicle: --fences site:
  nomad trigger create stops --subjects vehicle: --fences site: --dwell 5m --exit-buffer 30
  nomad trigger create offline --subjects vehicle: --silent 10m
  nomad trigger create arrivals --subjects courier: --fences order: --pair-by courier
  nomad trigger create speeding --subjects vehicle: --where 'speed > 36' --until 'speed < 33' --fields speed,driver
  nomad trigger create after-hours --subjects vehicle: --where 'ignition = true' --hours 'outside Mon-Fri 06:00-19:00' --time-zone Europe/Berlin
  nomad trigger create warehouse --subjects vehicle: --kinds report --fields speed,attributes.odometer
  nomad trigger create billing --subjects vehicle: --fences site: --webhook https://example.com/visits
  nomad trigger list
  nomad trigger tail visits                  show events, and leave them to their consumers
  nomad trigger tail visits --ack --output json | ./bill
  nomad trigger discard billing EVENT        drop an event that the webhook refuses; list names it
  nomad trigger delete visits

A fence is an object whose value is a GeoJSON area. Each entry and exit is stored with its move, and waits
until it is acknowledged. A webhook's host must be in the configuration key triggers.webhookHosts.
With --where, but without --fences and --silent, the trigger is an alert: a subject enters when its value begins
to meet the condition, and exits when it ceases to.";

const PATH: &str = "/nomad/v1/triggers";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A node ends the wait earlier if the request has less time.
const WAIT: Duration = Duration::from_secs(5);

/// `nomad trigger ..`.
#[derive(Debug, Subcommand)]
pub(super) enum TriggerCommand {
    /// Create a trigger, or replace its options
    #[command(after_help = TRIGGER_HELP)]
    Create(Box<CreateArgs>),
    /// List the triggers, with their fences and waiting events
    #[command(after_help = TRIGGER_HELP)]
    List(ShowArgs),
    /// Print a trigger's events as they happen
    #[command(after_help = TRIGGER_HELP)]
    Tail(TailArgs),
    /// Drop waiting events, so that the later ones of their subjects are delivered
    #[command(after_help = TRIGGER_HELP)]
    Discard(DiscardArgs),
    /// Delete a trigger with its waiting events
    #[command(after_help = TRIGGER_HELP)]
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// The trigger's name: letters, digits, - and _
    name: String,
    /// The start of the ids of the objects that move
    #[arg(long, value_name = "PREFIX")]
    subjects: String,
    /// The start of the ids of the areas
    #[arg(long, value_name = "PREFIX", required_unless_present_any = ["silent", "where", "kinds"])]
    fences: Option<String>,
    /// Each fence applies only to the subjects that this property of the fence names: an id or a list of ids
    #[arg(long, value_name = "PROPERTY", requires = "fences")]
    pair_by: Option<String>,
    /// Up to eight fields of a subject's value that its events carry; a dot leads to a nested field
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    fields: Vec<String>,
    #[command(flatten)]
    condition: WhereArgs,
    /// End an alert once this condition holds, instead of once --where ceases to
    #[arg(long, value_name = "CONDITION", requires = "where")]
    until: Option<String>,
    /// The hours of an alert, such as 'Mon-Fri 06:00-19:00; Sat 08:00-12:00' or 'outside Mon-Fri 06:00-19:00'
    #[arg(long, requires = "time_zone")]
    hours: Option<String>,
    /// The zone of --hours, such as Europe/Berlin or +02:00
    #[arg(long, value_name = "ZONE", requires = "hours", allow_hyphen_values = true)]
    time_zone: Option<String>,
    /// The kinds of events; report has one for each safe report [default: all others that the options provide for]
    #[arg(long, value_delimiter = ',', value_parser = clap::builder::PossibleValuesParser::new(nomad_core::trigger::EventKind::selectable_names()))]
    kinds: Option<Vec<String>>,
    /// Report a visit once it has lasted this long
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    dwell: Option<Duration>,
    /// Report a subject that has had no new position for this long, and its next position
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    silent: Option<Duration>,
    /// How far a subject must be from a fence to have left it [default: the stored value, or else 30 metres on Earth and 0 on a plane]
    #[arg(long, value_name = "DISTANCE", allow_negative_numbers = true, value_parser = distance)]
    exit_buffer: Option<f64>,
    /// How long an event waits for its acknowledgement [default: the stored value, or else 7d]
    #[arg(long, value_name = "DURATION")]
    retention: Option<String>,
    /// Post each event to this URL
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// A file with the key of the webhook's signatures [default: the present key, or else a new one]
    #[arg(long, value_name = "FILE", requires = "webhook")]
    secret_file: Option<PathBuf>,
    /// How long a key that is replaced signs beside the new one [default: 24h]
    #[arg(long, value_name = "DURATION", requires = "webhook")]
    secret_overlap: Option<String>,
    /// How long the webhook may take for a response, 1s to 60s [default: 15s]
    #[arg(long, value_name = "DURATION", requires = "webhook")]
    webhook_timeout: Option<String>,
    /// Maximum number of each node's requests in flight to the webhook, 1 to 256 [default: 32]
    #[arg(long, value_name = "COUNT", requires = "webhook")]
    webhook_concurrency: Option<u32>,
    /// A file with headers for the webhook, one 'Name: value' on each line [default: the present ones if the URL stays]
    #[arg(long, value_name = "FILE", requires = "webhook")]
    webhook_headers_file: Option<PathBuf>,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(super) struct TailArgs {
    /// The trigger's name
    name: String,
    /// Take the waiting events, and acknowledge each once it is printed. Without this, only the last 256 of
    /// each node can be seen
    #[arg(long)]
    ack: bool,
    /// End after this many events
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(super) struct DiscardArgs {
    /// The trigger's name
    name: String,
    /// The ids of the events, as nomad trigger list names them
    #[arg(required = true, value_name = "EVENT", value_parser = event_id)]
    events: Vec<EventId>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    /// The trigger's name
    name: String,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// A trigger, with the options that the client's type omits.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedTrigger {
    pair_by: Option<String>,
    #[serde(default)]
    fields: Vec<String>,
    until: Option<String>,
    hours: Option<String>,
    #[serde(flatten)]
    trigger: Trigger,
}

#[derive(Deserialize)]
struct TriggerList {
    items: Vec<ListedTrigger>,
}

#[derive(Deserialize)]
struct EventPage<'a> {
    #[serde(borrow)]
    events: Vec<&'a RawValue>,
    missing: Vec<String>,
    next: Option<u64>,
}

fn event_id(text: &str) -> Result<EventId, &'static str> {
    text.parse().map_err(
        |_| "that is not the id of an event; nomad trigger list names those that are stuck",
    )
}

fn distance(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|it: &f64| it.is_finite() && *it >= 0.0)
        .ok_or("give a number of at least 0")
}

pub(super) fn run(command: Box<TriggerCommand>) -> Result<(), CliError> {
    match *command {
        TriggerCommand::Create(args) => {
            run_and_print(&args.show.connection, async |client| create(&client, &args).await)
        }
        TriggerCommand::List(args) => run_and_print(&args.connection, async |client| {
            client.show(CliRequest::get(PATH, "list the triggers"), args.output, page).await
        }),
        TriggerCommand::Tail(args) => with_client(&args.show.connection, async |client| {
            tokio::select! {
                result = tail(&client, &args) => result,
                error = output::closed() => Err(error),
            }
        }),
        TriggerCommand::Discard(DiscardArgs { name, events, connection }) => {
            run_and_print(&connection, async |client| {
                let ids = Vec::from_iter(events.iter().map(ToString::to_string));
                let acks = request(Method::POST, &name, "/acks", "discard events of");
                client.send(acks.json(json!({ "ids": ids }).to_string())).await?;
                let line = |it: &EventId| {
                    one_line(&format!("the event {it} of {} no longer waits", it.subject.as_str()))
                        + "\n"
                };
                Ok(events.iter().map(line).collect::<String>().into_bytes())
            })
        }
        TriggerCommand::Delete(DeleteArgs { name, connection }) => {
            run_and_print(&connection, async |client| {
                client.send(request(Method::DELETE, &name, "", "delete")).await?;
                Ok(format!("deleted the trigger {name}\n").into_bytes())
            })
        }
    }
}

pub(super) fn request(method: Method, name: &str, resource: &str, verb: &str) -> CliRequest {
    CliRequest::new(
        method,
        format!("{PATH}/{}{resource}", encode(name)),
        format!("{verb} the trigger {name:?}"),
    )
}

fn read_text(flag: &'static str, path: &Path) -> Result<String, CliError> {
    let text = || -> Result<String, Box<dyn std::error::Error>> {
        let bytes = std::fs::read(path)?;
        Ok(str::from_utf8(nomad_core::model::byte_order_mark::strip(&bytes)?)?.trim().to_owned())
    };
    text().map_err(|error| CliError::InvalidRequest {
        what: flag,
        reason: format!("{} cannot be read as UTF-8 text: {error}", path.display()),
    })
}

/// No error quotes a line, since the values are secret.
fn read_headers(path: &Path) -> Result<Map<String, Value>, CliError> {
    const FLAG: &str = "--webhook-headers-file";
    let header = |line: &str| {
        let (name, value) = line.split_once(':').ok_or_else(|| CliError::InvalidRequest {
            what: FLAG,
            reason: format!(
                "{} has a line without a colon; write each as Name: value",
                path.display()
            ),
        })?;
        Ok((name.trim().to_owned(), value.into()))
    };
    read_text(FLAG, path)?.lines().filter(|line| !line.trim().is_empty()).map(header).collect()
}

async fn create(client: &ApiClient, args: &CreateArgs) -> Result<Vec<u8>, CliError> {
    let millis =
        |span: Option<Duration>| span.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
    let members = [
        ("subjects", json!(args.subjects)),
        ("fences", json!(args.fences.as_deref().unwrap_or_default())),
        ("pairBy", json!(args.pair_by)),
        ("fields", json!(Some(&args.fields).filter(|names| !names.is_empty()))),
        ("where", json!(args.condition.parameter().1)),
        ("until", json!(args.until)),
        ("hours", json!(args.hours)),
        ("timeZone", json!(args.time_zone)),
        ("kinds", json!(args.kinds)),
        ("secretOverlap", json!(args.secret_overlap)),
        ("webhookTimeout", json!(args.webhook_timeout)),
        ("webhookConcurrency", json!(args.webhook_concurrency)),
        ("dwellMs", json!(millis(args.dwell))),
        ("silentMs", json!(millis(args.silent))),
        ("exitBuffer", json!(args.exit_buffer)),
        ("retention", json!(args.retention)),
        ("webhook", json!(args.webhook)),
        (
            "secret",
            json!(
                args.secret_file.as_deref().map(|it| read_text("--secret-file", it)).transpose()?
            ),
        ),
        (
            "webhookHeaders",
            json!(args.webhook_headers_file.as_deref().map(read_headers).transpose()?),
        ),
    ];
    let given = members.into_iter().filter(|(_, value)| !value.is_null());
    let rule = Map::from_iter(given.map(|(name, value)| (name.to_owned(), value)));
    // Whatever makes this fail makes the change fail too, with a better message.
    let before =
        client.send(request(Method::GET, &args.name, "", "get")).await.and_then(|it| it.json());
    let response = client
        .send(request(Method::PUT, &args.name, "", "create").json(json!(rule).to_string()))
        .await?;
    let trigger: Trigger = response.json()?;
    let after = response.json()?;
    let lost = before.map(|before| lost_options(&before, &rule, &after)).unwrap_or_default();
    for warning in lost.iter().chain(trigger.warnings.iter().flatten()) {
        print_status(&one_line(&format!("warning: {warning}")));
    }
    if args.show.output == Output::Json {
        return Ok(pretty(&after));
    }

    let mut text = match args.fences {
        Some(_) => {
            format!("the trigger {} has {}\n", args.name, pluralize(trigger.fence_count, "fence"))
        }
        None if trigger.kinds == ["report"] => {
            format!("the trigger {} has an event for each report\n", args.name)
        }
        None if args.silent.is_none() => {
            format!("the trigger {} reports the subjects that meet its condition\n", args.name)
        }
        None => format!("the trigger {} reports silent subjects\n", args.name),
    };
    if let Some(secret) = trigger.secret.as_ref().filter(|_| args.secret_file.is_none()) {
        let _ = writeln!(text, "the secret of its webhook: {}", one_line(secret));
    }
    Ok((text + &remarks(&trigger)).into_bytes())
}

/// Returns a warning for each option that a trigger has lost, because the command did not repeat it.
fn lost_options(before: &Value, given: &Map<String, Value>, after: &Value) -> Vec<String> {
    let had_default_kinds = Trigger::deserialize(before).is_ok_and(|it| {
        // An alert has the kinds of a trigger with fences.
        let pairs =
            (usize::from(!it.fences.is_empty()) + usize::from(it.silent_ms.is_some())).max(1);
        it.kinds.len() == 2 * pairs + usize::from(it.dwell_ms > 0)
            && !it.kinds.iter().any(|kind| kind == "report")
    });
    let options = [
        ("pairBy", "pair-by"),
        ("fields", "fields"),
        ("where", "where"),
        ("until", "until"),
        ("hours", "hours"),
        ("kinds", "kinds"),
        ("dwellMs", "dwell"),
        ("silentMs", "silent"),
        ("exitBuffer", "exit-buffer"),
        ("retention", "retention"),
        ("webhook", "webhook"),
        ("webhookTimeout", "webhook-timeout"),
        ("webhookConcurrency", "webhook-concurrency"),
        ("webhookHeaderNames", "webhook-headers-file"),
    ];
    let lost = |(member, flag): (&str, &str)| {
        let old = before.get(member).filter(|old| Some(*old) != after.get(member))?;
        let is_of_webhook = member != "webhook" && member.starts_with("webhook");
        let option = member.replace("HeaderNames", "Headers");
        let is_lost =
            given.get(&option).is_none() && (!is_of_webhook || after.get("webhook").is_some());
        let secret = if member == "webhook" { " and its secret" } else { "" };
        is_lost.then(|| {
            format!(
                "the trigger existed, and has lost {member} = {old}{secret}; --{flag} sets it again"
            )
        })
    };
    options
        .into_iter()
        .filter(|(member, _)| *member != "kinds" || !had_default_kinds)
        .filter_map(lost)
        .collect()
}

/// Returns a line for each of a trigger's problems.
fn remarks(trigger: &Trigger) -> String {
    let invalid = |InvalidFence { id, reason }: &InvalidFence| {
        format!("the fence {id} is no valid area: {reason}")
    };
    let mut lines: Vec<_> = trigger.invalid_fences.iter().map(invalid).collect();
    let more = trigger.invalid_fence_count.saturating_sub(lines.len() as u64);
    lines.extend((more > 0).then(|| format!("{more} more fences are no valid areas")));
    let stuck = trigger.stuck.as_deref().unwrap_or_default();
    lines.extend(stuck.iter().map(|StuckSubject { subject, event, status, attempts }| {
        format!(
            "{subject} is stuck, with the status {status} after {}; it is retried, or deleted for good by: nomad trigger discard {} {event}",
            pluralize(u64::from(*attempts), "attempt"),
            trigger.name
        )
    }));
    let more = trigger.stuck_count.unwrap_or_default().saturating_sub(stuck.len() as u64);
    lines.extend((more > 0).then(|| format!("{more} more subjects are stuck")));
    lines.extend(trigger.webhook_error.as_ref().map(|error| format!("its webhook fails: {error}")));
    if !trigger.missing.is_empty() {
        let consequence = if trigger.ready { "" } else { ", so it is not ready" };
        lines.push(format!("no response from {}{consequence}", trigger.missing.join(", ")));
    } else if !trigger.ready {
        lines.push("some nodes are still loading its fences".to_owned());
    }
    lines.iter().map(|line| one_line(&format!("{}: {line}", trigger.name)) + "\n").collect()
}

fn page(TriggerList { items }: &TriggerList) -> String {
    if items.is_empty() {
        return "there are no triggers\n".to_owned();
    }
    let headings =
        ["trigger", "subjects", "fences", "kinds", "webhook", "valid fences", "waiting", "lag"];
    let mut rows = vec![headings.map(str::to_owned)];
    for ListedTrigger { pair_by, fields, until, hours, trigger: it } in items {
        let pairing = pair_by.as_ref().map(|name| format!(" paired by {name}")).unwrap_or_default();
        let fields =
            if fields.is_empty() { String::new() } else { format!(" with {}", fields.join(",")) };
        let mut subjects = it.subjects.clone();
        subjects.extend(it.r#where.iter().map(|text| format!(" where {text}")));
        subjects.extend(until.iter().map(|text| format!(" until {text}")));
        subjects.extend(hours.iter().map(|text| format!(", {text}")));
        let cells = [
            it.name.clone(),
            subjects,
            if it.fences.is_empty() { "-".to_owned() } else { it.fences.clone() + &pairing },
            it.kinds.join(",") + &fields,
            it.webhook.clone().unwrap_or_else(|| "-".to_owned()),
            it.fence_count.to_string(),
            it.waiting.to_string(),
            format::duration(it.lag_ms / 1_000),
        ];
        rows.push(cells.map(|cell| one_line(&cell)));
    }
    columns(&rows, 5).into_iter().chain(items.iter().map(|it| remarks(&it.trigger))).collect()
}

/// The state of `nomad trigger tail`.
#[derive(Default)]
struct Tail {
    left: u64,
    /// The ids in the last response. Recent events are repeated until `since` has passed them.
    shown: BTreeSet<String>,
    since: Option<u64>,
    missing: Vec<String>,
}

/// Once a node has responded, it outlasts that node's outages.
async fn tail(client: &ApiClient, args: &TailArgs) -> Result<(), CliError> {
    let mut tail = Tail { left: args.count.unwrap_or(u64::MAX), ..Tail::default() };
    let (mut has_started, mut is_failing) = (false, false);
    while tail.left > 0 {
        match tail.step(client, args).await {
            Ok(()) => (has_started, is_failing) = (true, false),
            Err(error) if has_started && (error.is_unreachable() || error.is_transient()) => {
                if !std::mem::replace(&mut is_failing, true) {
                    print_status(&format!("{error}; retrying"));
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl Tail {
    async fn step(&mut self, client: &ApiClient, args: &TailArgs) -> Result<(), CliError> {
        let get = |resource| request(Method::GET, &args.name, resource, "follow");
        let asked = match args.ack {
            true => get("/events").query([
                ("limit", Some(self.left.min(100).to_string())),
                ("waitMs", Some(WAIT.as_millis().to_string())),
            ]),
            false => get("/recent").query([("since", self.since.map(|since| since.to_string()))]),
        };
        let response = client.send_long_poll(asked, WAIT).await?;
        let EventPage { events, missing, next } = response.json()?;
        let events: Result<Vec<_>, _> = events.into_iter().map(Event::parse).collect();
        let events = events.map_err(|error| client.unexpected(error))?;
        if missing != self.missing && !missing.is_empty() {
            print_status(&one_line(&format!("events from {} are delayed", missing.join(", "))));
        }
        let new = events.iter().filter(|event| !self.shown.contains(&event.id));
        for event in new.take(usize::try_from(self.left).unwrap_or(usize::MAX)) {
            output::write(event.line(args.show.output).as_bytes())?;
            self.left -= 1;
        }
        (self.shown, self.since, self.missing) =
            (events.into_iter().map(|event| event.id).collect(), next, missing);
        if !args.ack {
            tokio::time::sleep(POLL_INTERVAL).await;
        } else if !self.shown.is_empty() {
            let acks = request(Method::POST, &args.name, "/acks", "acknowledge events of");
            client.send(acks.json(json!({ "ids": self.shown }).to_string())).await?;
        }
        Ok(())
    }
}
