//! The random program of trucks behind a Traccar server, whose reports come late and twice. The model predicts the
//! alarms, the alerts, the feed and the recorded fields.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{
    cluster::{Settings, simulate},
    program::topology_of,
    request::Id,
    writer::Writer,
};
use crate::{Random, fault_sim::Summary};
use nomad_core::model::time::UnixMs;

/// The token has the feed's events of only the first two.
const TRUCKS: [&str; 3] = ["own1", "own2", "leased"];
pub const FEED_GRANT: &str = "events:feed:van:own*";
const TRIGGERS: [&str; 4] = ["feed", "alarms", "speeding", "after-hours"];
const ROUNDS: usize = 2;
const REPORTS_PER_ROUND: usize = 45;
const MINUTE_MS: u64 = 60_000;
const DAY_MINUTES: u64 = 1_440;
/// Below the condition that ends the speed alert, between the two, and above the one that begins it.
const KNOTS: [u64; 3] = [10, 45, 60];
const POLLS_MAX: usize = 50;

#[derive(Debug, Clone)]
struct Report {
    truck: &'static str,
    time_ms: u64,
    /// `None` without a valid fix.
    x: Option<f64>,
    knots: Option<u64>,
    attributes: Map<String, Value>,
}

#[derive(Debug, Default)]
struct Truck {
    /// Every report so far, in order of time.
    reports: Vec<Report>,
    /// The times of those that have been sent.
    sent: BTreeSet<u64>,
    position_ms: u64,
    heartbeat_ms: u64,
    attributes: Map<String, Value>,
    /// The alerts that hold, each with the time of its entry if a position has dated that.
    alerts: BTreeMap<&'static str, Option<u64>>,
    /// The fields that the sample of each time may have. A resend has its own.
    samples: BTreeMap<u64, Vec<Value>>,
}

/// By trigger and subject, each event's kind, time and fields.
type Events = BTreeMap<(&'static str, String), Vec<Value>>;

struct Program {
    writer: Writer,
    random: Random,
    /// The zone's offset, and the first and the last local minute of the working hours.
    offset_minutes: u64,
    working: [u64; 2],
    trucks: BTreeMap<&'static str, Truck>,
    expected: Events,
    received: Events,
    event_ids: BTreeSet<String>,
    counts: BTreeMap<&'static str, u64>,
}

pub fn run_seed(seed: u64) -> Result<Summary, String> {
    let random = Random::new(!seed);
    let settings = Settings {
        has_token: true,
        has_trackers: true,
        ..Settings::of(topology_of(seed.wrapping_mul(2)))
    };
    simulate(seed, settings, async |cluster| {
        let start = random.below(DAY_MINUTES as usize) as u64;
        let mut program = Program {
            writer: Writer::new(cluster),
            offset_minutes: 30 * random.below(24) as u64,
            working: [start, (start + 60 + random.below(1_200) as u64) % DAY_MINUTES],
            random,
            trucks: TRUCKS.map(|name| (name, Truck::default())).into(),
            expected: Events::new(),
            received: Events::new(),
            event_ids: BTreeSet::new(),
            counts: BTreeMap::new(),
        };
        let result = program.run().await;
        program.writer.print_log();
        result.map_err(|error| format!("{:?}: {error}", settings.topology))?;
        Ok(Summary {
            digest: program.writer.cluster.world.network.digest(),
            counts: program.counts,
        })
    })
}

fn clock(minutes: u64) -> String {
    format!("{:02}:{:02}", minutes / 60, minutes % 60)
}

impl Program {
    async fn run(&mut self) -> Result<(), String> {
        self.put_rules().await?;
        for round in 0..ROUNDS {
            for _ in 0..REPORTS_PER_ROUND {
                let report = self.draw();
                self.send(&report).await?;
                self.predict(&report);
            }
            if round == 0 && self.random.chance(0.4) {
                self.writer.restart().await?;
                self.await_rules().await?;
            }
            self.consume("feed", true).await?;
            for trigger in TRIGGERS {
                self.consume(trigger, false).await?;
            }
        }
        for truck in TRUCKS {
            self.check_history(truck).await?;
        }
        Ok(())
    }

    async fn put_rules(&mut self) -> Result<(), String> {
        let hours = format!("outside {}", self.working.map(clock).join("-"));
        let zone = format!("+{}", clock(self.offset_minutes));
        let rules = [
            json!({ "kinds": ["report"], "where": "attributes.odometer > 0", "fields": ["attributes.odometer"] }),
            json!({ "kinds": ["enter"], "where": "attributes.alarm IS NOT NULL", "fields": ["attributes.alarm"] }),
            json!({ "where": "speed > 25", "until": "speed < 22" }),
            json!({ "where": "ignition = true", "hours": hours, "timeZone": zone }),
        ];
        for (name, mut rule) in TRIGGERS.into_iter().zip(rules) {
            rule["subjects"] = "van:".into();
            self.writer.client.call("PUT", &format!("/nomad/v1/triggers/{name}"), &rule).await?;
        }
        let rule = json!({ "subjects": "van:", "retention": "9d", "fields": ["ignition", "odometer", "attributes.driver"] });
        self.writer.client.call("PUT", "/nomad/v1/history/rules/trucks", &rule).await?;
        self.await_rules().await
    }

    async fn await_rules(&mut self) -> Result<(), String> {
        let paths = TRIGGERS.map(|name| format!("/nomad/v1/triggers/{name}"));
        for path in paths.iter().map(String::as_str).chain(["/nomad/v1/history/rules/trucks"]) {
            self.writer.await_rule(path).await?;
        }
        Ok(())
    }

    /// Returns a new report, or an earlier one. Some are held back, and so come late.
    fn draw(&mut self) -> Report {
        let random = &self.random;
        let name = *random.pick(&TRUCKS).unwrap();
        let reports = &mut self.trucks.get_mut(name).unwrap().reports;
        let recent = &reports[reports.len().saturating_sub(3)..];
        if let Some(earlier) = random.pick(recent).filter(|_| random.chance(0.25)) {
            return earlier.clone();
        }
        for _ in 0..1 + usize::from(random.chance(0.2)) {
            let start_ms = self.writer.now_ms() / 1_000 * 1_000 - 8 * DAY_MINUTES * MINUTE_MS;
            let last_ms = reports.last().map_or(start_ms, |it| it.time_ms);
            let attributes = [
                ("ignition", 0.6, json!(random.chance(0.6))),
                ("odometer", 0.8, json!(reports.len() + 1)),
                ("driver", 0.2, json!(random.pick(&["Ada", "Bob"]))),
                ("alarm", 0.25, json!(random.pick(&["sos", "tow"]))),
            ];
            let given = attributes.into_iter().filter(|(_, chance, _)| random.chance(*chance));
            let x = random.chance(0.85).then(|| 1.0 + random.below(4) as f64 / 1_000.0);
            reports.push(Report {
                truck: name,
                time_ms: last_ms + MINUTE_MS * (6 + random.below(100) as u64),
                x,
                knots: x.and(random.pick(&KNOTS).copied()).filter(|_| random.chance(0.8)),
                attributes: given.map(|(name, _, value)| (name.to_owned(), value)).collect(),
            });
        }
        reports.last().unwrap().clone()
    }

    async fn send(&mut self, report: &Report) -> Result<(), String> {
        self.writer.note(format!("{report:?}"));
        let time = UnixMs(report.time_ms).to_string();
        let position = json!({
            "fixTime": time, "deviceTime": time, "valid": report.x.is_some(), "latitude": 2.0,
            "longitude": report.x.unwrap_or(1.0), "speed": report.knots, "attributes": report.attributes,
        });
        let body = json!({ "device": { "uniqueId": report.truck }, "position": position });
        self.writer.client.call("POST", "/nomad/v1/trackers/osmand", &body).await.map(drop)
    }

    fn predict(&mut self, Report { truck: name, time_ms, x, knots, attributes }: &Report) {
        let time_ms = *time_ms;
        let truck = self.trucks.get_mut(name).unwrap();
        let mut count = |kind| *self.counts.entry(kind).or_default() += 1;
        let mut expect = |trigger, event| {
            self.expected.entry((trigger, format!("van:{name}"))).or_default().push(event);
        };
        if !truck.sent.insert(time_ms) {
            count("resend");
        } else if let Some(odometer) = attributes.get("odometer") {
            expect("feed", json!(["report", time_ms, { "attributes.odometer": odometer }]));
        }
        if let Some(alarm) = attributes.get("alarm") {
            expect("alarms", json!(["enter", time_ms, { "attributes.alarm": alarm }]));
        }
        let is_late = time_ms < truck.position_ms || x.is_none() && time_ms < truck.heartbeat_ms;
        if !is_late {
            truck.attributes.extend(attributes.clone());
        }
        if x.is_some() {
            let state = if is_late { attributes } else { &truck.attributes };
            let fields = json!([
                state.get("ignition"),
                state.get("odometer").and_then(Value::as_f64),
                state.get("driver")
            ]);
            truck.samples.entry(time_ms).or_default().push(fields);
        }
        if is_late {
            return count("late report");
        }
        // Only a new position dates an alert's event.
        let dated_ms = x.filter(|_| time_ms > truck.position_ms).map(|_| time_ms);
        *(if x.is_some() { &mut truck.position_ms } else { &mut truck.heartbeat_ms }) = time_ms;
        let [start, end] = self.working;
        let since_start = |minute: u64| (minute + DAY_MINUTES - start) % DAY_MINUTES;
        let is_working = since_start(time_ms / MINUTE_MS + self.offset_minutes) < since_start(end);
        let is_running = truck.attributes.get("ignition") == Some(&Value::Bool(true));
        let speeding = knots.filter(|it| *it != KNOTS[1]).map(|it| it == KNOTS[2]);
        for (alert, holds) in
            [("speeding", speeding), ("after-hours", Some(is_running && !is_working))]
        {
            match (holds, truck.alerts.get(alert).copied()) {
                (Some(true), None) => {
                    truck.alerts.insert(alert, dated_ms);
                    expect(alert, json!(["enter", dated_ms, null]));
                }
                (Some(false), Some(entered_ms)) => {
                    truck.alerts.remove(alert);
                    // An exit is never dated before its entry, which may have the node's time.
                    expect(alert, json!(["exit", entered_ms.and(dated_ms), null]));
                }
                _ => {}
            }
        }
    }

    /// Takes and acknowledges a trigger's events until none waits, and compares them with the model's.
    async fn consume(&mut self, trigger: &'static str, has_token: bool) -> Result<(), String> {
        let path = format!("/nomad/v1/triggers/{trigger}");
        let is_granted = |subject: &str| !has_token || subject.starts_with("van:own");
        let own = |events: &Events| {
            let own = events
                .iter()
                .filter(|((name, subject), _)| *name == trigger && is_granted(subject));
            Vec::from_iter(own.flat_map(|((_, subject), events)| {
                events.iter().map(|it| (subject.clone(), it.clone()))
            }))
        };
        let expected = own(&self.expected);
        for _ in 0..POLLS_MAX {
            let client = &self.writer.client;
            let page = client
                .call_as(has_token, "GET", &format!("{path}/events?waitMs=300"), &Value::Null)
                .await?;
            let events = page["events"].as_array().unwrap();
            if events.is_empty() && own(&self.received).len() >= expected.len() {
                break;
            }
            let ids = Vec::from_iter(events.iter().map(|event| &event["id"]));
            client
                .call_as(has_token, "POST", &format!("{path}/acks"), &json!({ "ids": ids }))
                .await?;
            for event in events {
                let subject = event["subject"].as_str().unwrap();
                if !is_granted(subject) {
                    return Err(format!("leaked event: {event}"));
                }
                if self.event_ids.insert(event["id"].as_str().unwrap().to_owned()) {
                    let shown = json!([event["kind"], event["time"], event["fields"]]);
                    self.received.entry((trigger, subject.to_owned())).or_default().push(shown);
                    *self.counts.entry(trigger).or_default() += 1;
                }
            }
        }
        let mut received = own(&self.received);
        for ((_, event), (_, expected)) in received.iter_mut().zip(&expected) {
            if expected[1].is_null() {
                event[1] = Value::Null;
            }
        }
        match received == expected {
            true => Ok(()),
            false => Err(format!(
                "wrong events: {trigger} has {} instead of {}",
                json!(received),
                json!(expected)
            )),
        }
    }

    /// Compares a track's fields with the model, and its totals with the track.
    async fn check_history(&mut self, name: &str) -> Result<(), String> {
        let id = Id(format!("van:{name}"));
        let samples = &self.trucks[name].samples;
        let Some(first_ms) = samples.keys().next() else { return Ok(()) };
        let mut track = Vec::new();
        let mut from = Some(*first_ms);
        while let Some(from_ms) = from {
            let page =
                self.writer.get(&format!("/nomad/v1/history?id={}&from={from_ms}", id.0)).await?;
            track.extend_from_slice(page["items"].as_array().unwrap());
            from = page["next"].as_u64();
        }
        let is_predicted = |(item, (time_ms, permitted)): (&Value, (&u64, &Vec<Value>))| {
            let fields = &item["fields"];
            item["time"] == *time_ms
                && permitted.contains(&json!([
                    fields["ignition"],
                    fields["odometer"],
                    fields["attributes.driver"]
                ]))
        };
        if track.len() != samples.len() || !track.iter().zip(samples).all(is_predicted) {
            return Err(format!("wrong track: {id:?} has {} instead of {samples:?}", json!(track)));
        }
        let mut running_ms = BTreeMap::<String, u64>::new();
        for [item, next] in
            track.array_windows().filter(|[item, _]| item["fields"]["ignition"] == true)
        {
            let [mut from_ms, to_ms] = [item, next]
                .map(|it| it["time"].as_u64().unwrap() + self.offset_minutes * MINUTE_MS);
            while from_ms < to_ms {
                let end_ms = (from_ms + 1).next_multiple_of(DAY_MINUTES * MINUTE_MS).min(to_ms);
                *running_ms.entry(UnixMs(from_ms).to_string()[..10].to_owned()).or_default() +=
                    end_ms - from_ms;
                from_ms = end_ms;
            }
        }
        let by = self.random.pick(&["day", "object,day"]).unwrap();
        let zone = clock(self.offset_minutes);
        let search = format!(
            "id={}&from={first_ms}&stopRadius=0.1&gapMs=864000000&by={by}&timeZone=%2B{zone}&limit=1",
            id.0
        );
        let mut found = BTreeMap::new();
        let mut cursor = Some(String::new());
        while let Some(text) = cursor {
            let page = self
                .writer
                .get(&format!("/nomad/v1/history/trips/totals?{search}&cursor={text}"))
                .await?;
            for total in page["items"].as_array().unwrap() {
                let true_ms = total["fields"]["ignition"]["trueMs"].as_u64().filter(|ms| *ms > 0);
                found.extend(true_ms.map(|ms| (total["day"].as_str().unwrap().to_owned(), ms)));
            }
            cursor = page["next"].as_str().map(str::to_owned);
        }
        *self.counts.entry("total").or_default() += found.len() as u64;
        match found == running_ms {
            true => Ok(()),
            false => {
                Err(format!("wrong totals: {id:?} has run for {found:?} instead of {running_ms:?}"))
            }
        }
    }
}
