//! Writes the rows of a track into the history, as a replacement or an addition, and reads back what the history has of them.
//!
//! A move's result does not tell that: thinning and erasures apply only when its position reaches a segment.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::sorter::TrackRow;
use crate::{
    args::duration,
    client::{ApiClient, CliRequest},
    error::CliError,
    files::{json_record::JsonFields, quoted, tally::Outcome},
    output::format::{one_line, pluralize},
    snapshot::send_with_retry,
};
use nomad_client::operator::{HistoryPage, HistoryPosition, HistoryRule, HistoryRuleList};
use nomad_core::{
    history::{HistorySpec, SampleFields},
    model::time::UnixMs,
    tracker::readings::Measure,
};
use nomad_ports::{Clock as _, SystemClock};

const PATH: &str = "/nomad/v1/history";
const HOUR_MS: u64 = 3_600_000;
/// The range of one replacement, which a node limits to 32 days.
const REPLACED_MS_MAX: u64 = 30 * 24 * HOUR_MS;
/// The rows of one addition, whose hours a node limits to 768.
const ADDED_ROWS_MAX: usize = 500;
/// The number of fields that a warning names.
const LOST_FIELDS_MAX: usize = 12;
/// The number of requests that a batch has in flight.
const REQUESTS_MAX: usize = 16;

/// A row whose move has succeeded, or that goes into the history alone.
pub(in crate::files) struct SentRow {
    pub row: TrackRow,
    pub is_late: bool,
}

/// A row that replaces the history since its object's previous row.
pub(in crate::files) struct ReplacingRow<'a> {
    pub row: &'a TrackRow,
    pub previous_time: Option<u64>,
}

pub(in crate::files) struct Histories<'a> {
    client: &'a ApiClient,
    rules: OnceCell<Vec<HistorySpec>>,
    /// Why the history could not be read. It is not read again after that.
    failure: RefCell<Option<String>>,
    /// The first object with several rows that no rule records.
    unrecorded: RefCell<Option<String>>,
    /// The quoted names of the first fields that the rows have and the history lacks.
    lost_fields: RefCell<BTreeSet<String>>,
    replaced: Cell<u64>,
}

fn now() -> UnixMs {
    SystemClock::new().wall()
}

fn spec_of(rule: HistoryRule) -> Option<HistorySpec> {
    let [retention_ms, interval_ms] =
        [&rule.retention, &rule.min_interval].map(|it| Some(duration(it).ok()?.as_millis() as u64));
    let spec = HistorySpec::new(rule.subjects, retention_ms?);
    Some(HistorySpec {
        min_interval_ms: interval_ms?,
        fields: rule.fields.into_iter().collect(),
        ..spec
    })
}

impl<'a> Histories<'a> {
    pub fn new(client: &'a ApiClient) -> Self {
        Self {
            client,
            rules: OnceCell::new(),
            failure: RefCell::default(),
            unrecorded: RefCell::default(),
            lost_fields: RefCell::default(),
            replaced: Cell::new(0),
        }
    }

    /// Returns the rule that records an object, if the caller may read that history.
    pub async fn rule_of(&self, id: &str) -> Option<&HistorySpec> {
        let fetch = async || {
            let request = || CliRequest::get(format!("{PATH}/rules"), "list the history rules");
            let listed = send_with_retry(self.client, request)
                .await
                .and_then(|it| it.json::<HistoryRuleList>());
            let rules = listed
                .map_err(|error| self.fail(&error))
                .map(|list| list.items)
                .unwrap_or_default();
            rules.into_iter().filter_map(spec_of).collect()
        };
        self.rules.get_or_init(fetch).await.iter().find(|rule| id.starts_with(&rule.subjects))
    }

    fn fail(&self, error: &CliError) {
        self.failure.borrow_mut().get_or_insert_with(|| one_line(&error.to_string()));
    }

    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let unrecorded = self.unrecorded.take().map(|id| {
            format!("no history rule that you may read records {}; without one, only its last position is retained. See nomad history record", quoted(&id))
        });
        let failure = self.failure.take().map(|reason| {
            format!(
                "the history may lack some imported rows, since it could not be checked: {reason}"
            )
        });
        let names = Vec::from_iter(self.lost_fields.take());
        let lost = (!names.is_empty()).then(|| {
            format!(
                "the history does not record these columns: {}. It takes only numbers and truth values, and only those in the rule's \
                 fields; see --fields of nomad history record",
                names.join(", ")
            )
        });
        failure.or(unrecorded).into_iter().chain(lost)
    }

    pub fn replaced_text(&self) -> String {
        format!("replaced {} of the history", pluralize(self.replaced.get(), "position"))
    }

    async fn needed_rule(&self, id: &str, flag: &'static str) -> Result<&HistorySpec, CliError> {
        self.rule_of(id).await.ok_or_else(|| {
            let unrecorded = || {
                format!(
                    "no history rule that you may read records {}; see nomad history rules",
                    quoted(id)
                )
            };
            CliError::InvalidRequest {
                what: flag,
                reason: self.failure.take().unwrap_or_else(unrecorded),
            }
        })
    }

    /// The rows are sorted by object.
    pub async fn add(&self, rows: &[SentRow]) -> Result<(), CliError> {
        let tracks = rows.chunk_by(|a, b| a.row.id == b.row.id);
        stream::iter(tracks)
            .map(|track| self.add_track(track))
            .buffer_unordered(REQUESTS_MAX)
            .try_collect()
            .await
    }

    async fn add_track(&self, track: &[SentRow]) -> Result<(), CliError> {
        let Some(id) = track.first().map(|it| &it.row.id) else { return Ok(()) };
        let rule = self.needed_rule(id, "--history-only").await?;
        for rows in track.chunks(ADDED_ROWS_MAX) {
            let body =
                json!({ "items": Vec::from_iter(rows.iter().map(|it| item(&it.row, rule))) });
            let request =
                CliRequest::new(Method::POST, PATH, format!("add to the history of {id:?}"))
                    .query([("id", Some(id.clone()))])
                    .json(body.to_string());
            send_with_retry(self.client, || request).await?;
        }
        Ok(())
    }

    /// The rows are sorted by object and time.
    pub async fn replace(&self, rows: &[ReplacingRow<'_>]) -> Result<(), CliError> {
        let tracks = stream::iter(rows.chunk_by(|a, b| a.row.id == b.row.id));
        tracks
            .map(|track| self.replace_track(track))
            .buffer_unordered(REQUESTS_MAX)
            .try_collect()
            .await
    }

    async fn replace_track(&self, track: &[ReplacingRow<'_>]) -> Result<(), CliError> {
        let Some(id) = track.first().map(|it| &it.row.id) else { return Ok(()) };
        let rule = self.needed_rule(id, "--replace").await?;
        // A row with a stray time must not widen the range.
        let retained = rule.horizon(now()).0..=now().0;
        let track = Vec::from_iter(track.iter().filter(|it| retained.contains(&it.row.time)));
        let Some((first, last)) = track.first().zip(track.last()) else { return Ok(()) };
        let previous = first.previous_time.filter(|time| retained.contains(time));
        let start = previous.map_or(first.row.time, |time| time + 1);
        // A later replacement would win the interval that an earlier batch has filled.
        let interval_of = |time| rule.interval_of(UnixMs(time));
        let is_in_new_interval =
            |row: &&TrackRow| previous.map(interval_of) != Some(interval_of(row.time));
        for from in (start..=last.row.time).step_by(REPLACED_MS_MAX as usize) {
            let to = last.row.time.min(from + REPLACED_MS_MAX - 1);
            let rows = track.iter().map(|it| it.row).filter(|row| (from..=to).contains(&row.time));
            let rows = rows.filter(is_in_new_interval);
            let body = json!({ "items": Vec::from_iter(rows.map(|row| item(row, rule))) });
            let request = request(Method::PUT, "replace", id, from, to).json(body.to_string());
            let response: Value = send_with_retry(self.client, || request).await?.json()?;
            self.replaced.set(
                self.replaced.get() + response.get("erased").and_then(Value::as_u64).unwrap_or(0),
            );
        }
        Ok(())
    }

    /// Returns what has become of rows, which are sorted by object and time.
    pub async fn check(&self, rows: &[SentRow]) -> Vec<Outcome> {
        // A read takes every hour of its range, so it spans no empty one.
        let is_near = |a: &SentRow, b: &SentRow| {
            a.row.id == b.row.id && a.row.time.abs_diff(b.row.time) <= HOUR_MS
        };
        stream::iter(rows.chunk_by(is_near))
            .map(|run| self.check_run(run))
            .buffer_unordered(REQUESTS_MAX)
            .concat()
            .await
    }

    async fn check_run(&self, run: &[SentRow]) -> Vec<Outcome> {
        let Some(id) = run.first().map(|it| &it.row.id) else { return Vec::new() };
        let of_move = |sent: &SentRow| if sent.is_late { Outcome::Late } else { Outcome::Imported };
        let Some(rule) = self.rule_of(id).await else {
            if run.len() > 1 {
                self.unrecorded.borrow_mut().get_or_insert_with(|| id.clone());
            }
            return run.iter().map(of_move).collect();
        };
        for sent in run {
            let mut lost = self.lost_fields.borrow_mut();
            let room = LOST_FIELDS_MAX.saturating_sub(lost.len());
            let names = Vec::from_iter(
                lost_fields(&sent.row, rule).into_iter().filter(|it| !lost.contains(it)).take(room),
            );
            lost.extend(names);
        }
        let stored =
            self.read(id, rule, run).await.map_err(|error| self.fail(&error)).unwrap_or_default();
        let horizon = rule.horizon(now()).0;
        let outcome = |sent: &SentRow| {
            let SentRow { row, is_late } = sent;
            match stored.as_ref().map(|stored| stored.get(&rule.interval_of(UnixMs(row.time)))) {
                Some(Some(Some(position))) if has_row(position, row, rule) => {
                    if *is_late {
                        Outcome::Backfilled
                    } else {
                        Outcome::Imported
                    }
                }
                _ if row.time < horizon => Outcome::BeyondRetention,
                None => of_move(sent),
                Some(Some(Some(_))) => Outcome::Thinned,
                Some(_) => Outcome::Erased,
            }
        };
        run.iter().map(outcome).collect()
    }

    /// Returns the position in each interval of the thinning that has a row; `None` after an earlier failure.
    async fn read(
        &self,
        id: &str,
        rule: &HistorySpec,
        run: &[SentRow],
    ) -> Result<Option<BTreeMap<UnixMs, Option<HistoryPosition>>>, CliError> {
        if self.failure.borrow().is_some() {
            return Ok(None);
        }
        let mut stored =
            BTreeMap::from_iter(run.iter().map(|it| (rule.interval_of(UnixMs(it.row.time)), None)));
        let to = stored.keys().next_back().map_or(0, |last| last.0 + rule.min_interval_ms - 1);
        let mut next =
            stored.keys().next().map(|first| first.0).filter(|_| to >= rule.horizon(now()).0);
        while let Some(from) = next {
            let page: HistoryPage =
                send_with_retry(self.client, || request(Method::GET, "read", id, from, to))
                    .await?
                    .json()?;
            for position in page.items {
                stored
                    .entry(rule.interval_of(UnixMs(position.time)))
                    .and_modify(|slot| *slot = Some(position));
            }
            next = page.next;
        }
        Ok(Some(stored))
    }
}

/// Returns the quoted names of a row's fields that the rule does not record. An alias counts under its measure's name.
fn lost_fields(row: &TrackRow, rule: &HistorySpec) -> Vec<String> {
    let patch = row.patch.as_deref().unwrap_or("{}");
    let recorded = SampleFields::of_json(patch.as_bytes(), &rule.fields);
    let json_fields = JsonFields::parse(patch, "").unwrap_or_default();
    let is_represented = |name: &str| match Measure::of(name) {
        Some((Measure::Valid, _)) => true,
        Some((measure, _)) => {
            measure.name() != name && json_fields.0.iter().any(|(other, _)| other == measure.name())
        }
        None => false,
    };
    let lost = json_fields.0.iter().filter(|(name, json)| {
        let is_on_path =
            rule.fields.iter().any(|it| it.split_once('.').is_some_and(|(first, _)| name == first));
        *json != "null" && !is_on_path && recorded.get(name).is_none() && !is_represented(name)
    });
    lost.map(|(name, _)| quoted(name)).collect()
}

fn has_row(position: &HistoryPosition, row: &TrackRow, rule: &HistorySpec) -> bool {
    let stored = position.fields.as_ref().map(Value::to_string);
    let [stored, given] = [&stored, &row.patch].map(|json| {
        SampleFields::of_json(json.as_deref().unwrap_or("{}").as_bytes(), &rule.fields)
    });
    position.time == row.time
        && [position.x, position.y] == [row.x, row.y]
        && position.z == row.z
        && given.iter().all(|(name, value)| stored.get(name) == Some(value))
}

fn request(method: Method, verb: &str, id: &str, from: u64, to: u64) -> CliRequest {
    CliRequest::new(method, PATH, format!("{verb} the history of {id:?}")).query([
        ("id", Some(id.to_owned())),
        ("from", Some(from.to_string())),
        ("to", Some(to.to_string())),
    ])
}

fn item(TrackRow { time, x, y, z, detail, patch, .. }: &TrackRow, rule: &HistorySpec) -> Value {
    let fields = patch.as_ref().map(|patch| SampleFields::of_json(patch.as_bytes(), &rule.fields));
    json!({ "time": time, "x": x, "y": y, "z": z, "detail": detail, "fields": fields })
}
