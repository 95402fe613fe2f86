//! The model of history: the positions that a track must have, and those that it may have.

use serde_json::{Value, json};

use super::{interfaces::read_position, request::Id, trigger::SUBJECTS, writer::Writer};
use nomad_core::world::Position;

pub const RULE_PATH: &str = "/nomad/v1/history/rules/tracks";
/// The member of a patch that the rule records. A search can skip samples by it.
pub const FIELD: &str = "accuracy";
const INTERVAL_MS: u64 = 100;

#[derive(Debug, Clone)]
pub struct Reported {
    pub id: Id,
    pub position: Position,
    /// The [`FIELD`] of its patch.
    pub field: Option<f64>,
    /// The bounds of its time, which differ if a node has dated it.
    pub earliest_ms: u64,
    pub latest_ms: u64,
    /// A live move may be left out, for example.
    pub is_required: bool,
}

impl Writer {
    pub async fn create_history_rule(&mut self) -> Result<(), String> {
        let interval = format!("{INTERVAL_MS}ms");
        let rule = json!({ "subjects": SUBJECTS, "retention": "1d", "minInterval": interval, "fields": [FIELD] });
        self.client.call("PUT", RULE_PATH, &rule).await?;
        self.model.tracks = Some(Vec::new());
        self.await_rule(RULE_PATH).await
    }

    /// Purges the history, of which the retention hides nothing.
    pub async fn purge(&self) -> Result<(), String> {
        let page = self
            .client
            .call_json("POST", "/nomad/v1/history/purge?rule=tracks", &Value::Null)
            .await?;
        match page["removed"] == 0 && page["next"].is_null() {
            true => Ok(()),
            false => Err(format!("wrong purge: {page}")),
        }
    }

    /// Checks that `noHistory` leaves out the segments and nothing else. Returns their number.
    pub async fn check_listing(&self) -> Result<u64, String> {
        let list = async |query: &str| {
            let page = self.get(&format!("/nomad/v1/objects?scope=network{query}")).await?;
            let items = page["items"].as_array().unwrap().iter();
            Ok::<_, String>(Vec::from_iter(items.map(|it| it["id"].as_str().unwrap().to_owned())))
        };
        // An object may expire between two listings.
        let (before, listed, after) =
            (list("").await?, list("&noHistory=true").await?, list("").await?);
        let is_segment = |id: &&String| id.starts_with("history:");
        let is_right = listed.iter().all(|id| before.contains(id) && !is_segment(&id))
            && after.iter().all(|id| listed.contains(id) || is_segment(&id));
        match is_right {
            true => Ok(after.iter().filter(is_segment).count() as u64),
            false => Err(format!("wrong listing without history: {listed:?} of {before:?}")),
        }
    }

    /// Returns the items of all pages of a track.
    pub async fn read_track(&self, id: &Id) -> Result<Vec<Value>, String> {
        let mut items = Vec::new();
        let mut from = String::new();
        loop {
            let page = self.get(&format!("/nomad/v1/history?id={}{from}", id.0)).await?;
            items.extend_from_slice(page["items"].as_array().unwrap());
            let Some(next) = page["next"].as_u64() else { return Ok(items) };
            from = format!("&from={next}");
        }
    }

    /// Compares the tracks at rest with the reports. Returns the number of their positions.
    pub async fn check_tracks(&self) -> Result<u64, String> {
        let Some(reports) = &self.model.tracks else { return Ok(0) };
        let mut count = 0;
        for id in self.model.subjects() {
            let items = self.read_track(id).await?;
            let own = Vec::from_iter(reports.iter().filter(|report| report.id == *id));
            check_track(&items, &own).map_err(|error| format!("wrong track: {id:?} {error}"))?;
            count += items.len() as u64;
        }
        Ok(count)
    }
}

fn check_track(items: &[Value], reports: &[&Reported]) -> Result<(), String> {
    let times = Vec::from_iter(items.iter().map(|item| item["time"].as_u64().unwrap()));
    if !times.is_sorted_by(|a, b| a / INTERVAL_MS < b / INTERVAL_MS) {
        return Err(format!("is not thinned: {times:?}"));
    }
    for (item, time) in items.iter().zip(&times) {
        let is_it = |report: &&Reported| {
            Some(report.position) == read_position(item)
                && report.field == item["fields"][FIELD].as_f64()
                && (report.earliest_ms..=report.latest_ms).contains(time)
        };
        if !reports.iter().any(is_it) {
            return Err(format!("was never at {item}"));
        }
    }
    for report in reports.iter().filter(|report| report.is_required) {
        let interval_ms = report.earliest_ms - report.earliest_ms % INTERVAL_MS;
        if !times.iter().any(|time| (interval_ms..=report.latest_ms).contains(time)) {
            return Err(format!("lacks {report:?}"));
        }
    }
    Ok(())
}
