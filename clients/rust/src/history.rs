//! The history of positions.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use http::Method;
use serde::Serialize;

use crate::{
    Call, Client, Error, Position, Target,
    attempts::Resend,
    clock::{from_unix_ms, unix_ms},
    operator::{self, HistoryErasure, HistoryPage, HistoryPosition},
    transport::{Request, Response, encode},
};

const PATH: &str = "/nomad/v1/history";

/// The definition of a history rule.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[must_use]
pub struct HistoryRule {
    subjects: String,
    retention: String,
    min_interval: Option<String>,
    into: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
}

/// A position in an object's history.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Sample {
    /// When a device has recorded the position, or else when a node has taken it.
    pub time: SystemTime,
    /// The position.
    pub position: Position,
    /// The payload attached to the position.
    pub detail: Option<Bytes>,
    /// The values that the report had for the rule's fields.
    pub fields: BTreeMap<String, serde_json::Value>,
}

/// The result of a read that leaves out the hours that cannot be read.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct PartialTrack {
    /// In order of time.
    pub samples: Vec<Sample>,
    /// The starts of the hours that were left out, in order. They may have positions.
    pub missing_hours: Vec<SystemTime>,
}

impl PartialTrack {
    fn add(&mut self, page: HistoryPage) {
        self.samples.extend(page.items.into_iter().map(Sample::of));
        let starts = page.missing_hours.into_iter();
        self.missing_hours.extend(starts.map(|start| from_unix_ms(start).unwrap_or(UNIX_EPOCH)));
    }
}

impl HistoryRule {
    /// Records the positions of the objects with this prefix.
    pub fn new(subjects: impl Into<String>, retention: Duration) -> Self {
        Self {
            subjects: subjects.into(),
            retention: format!("{}ms", retention.as_millis()),
            min_interval: None,
            into: None,
            fields: Vec::new(),
        }
    }

    /// Retains the earliest position of each interval of this length; default one second.
    pub fn min_interval(self, interval: Duration) -> Self {
        Self { min_interval: Some(format!("{}ms", interval.as_millis())), ..self }
    }

    /// Sets `into`, the prefix of the objects that store the history; default `history:`.
    pub fn segment_prefix(self, prefix: impl Into<String>) -> Self {
        Self { into: Some(prefix.into()), ..self }
    }

    /// Also records these fields of each report, if they are numbers, truth values or short texts; at most eight.
    pub fn fields(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { fields: names.into_iter().map(Into::into).collect(), ..self }
    }
}

impl Sample {
    fn of(HistoryPosition { time, x, y, z, detail, fields }: HistoryPosition) -> Self {
        Self {
            time: from_unix_ms(time).unwrap_or(UNIX_EPOCH),
            position: Position { x, y, z },
            detail: detail.map(|it| it.0),
            fields: fields.and_then(|it| serde_json::from_value(it).ok()).unwrap_or_default(),
        }
    }
}

fn rule_request(method: Method, name: &str) -> Result<Request, Error> {
    if matches!(name, "" | "." | "..") {
        return Err(Error::invalid(format!("{name:?} is not the name of a history rule")));
    }
    Ok(Request::new(method, format!("{PATH}/rules/{}", encode(name))))
}

fn request<const N: usize>(method: Method, id: &str, times: [(&str, Option<u64>); N]) -> Request {
    let times = times.map(|(name, time)| (name, time.map(|it| it.to_string())));
    Request::new(method, PATH).query([("id", Some(id.to_owned()))]).query(times)
}

fn allow_partial(request: Request) -> Request {
    request.query([("partial", Some("allow".to_owned()))])
}

async fn read_page(target: &Target, id: &str, request: Request) -> Result<HistoryPage, Error> {
    let page: HistoryPage = target.client.read(request, target.deadline(), |it| it.json()).await?;
    for warning in &page.warnings {
        tracing::warn!(id, %warning, "a read of history has an implausible time");
    }
    if page.dropped > 0 && page.next.is_none() {
        tracing::warn!(
            id,
            page.dropped,
            "the history lacks positions that were dropped at a limit"
        );
    }
    Ok(page)
}

impl Client {
    /// Creates or changes a history rule, and yields whether all nodes record by now.
    pub fn put_history_rule(
        &self,
        name: impl Into<String>,
        rule: HistoryRule,
    ) -> Call<'static, bool> {
        let name = name.into();
        Call::new(self, |target| async move {
            let request = rule_request(Method::PUT, &name)?.json(&rule);
            let decode = |response: Response| Ok(response.json::<operator::HistoryRule>()?.ready);
            target
                .client
                .execute(request, "", Resend::UntilDeadline, target.deadline(), decode)
                .await
        })
    }

    /// Deletes a history rule, and yields whether it existed.
    pub fn delete_history_rule(&self, name: impl Into<String>) -> Call<'static, bool> {
        self.delete_rule(rule_request(Method::DELETE, &name.into()))
    }

    /// Yields an object's positions between two times, by default the last 24 hours. The timeout applies to each page.
    pub fn history(
        &self,
        id: impl Into<String>,
        start: Option<SystemTime>,
        end: Option<SystemTime>,
    ) -> Call<'static, Vec<Sample>> {
        let id = id.into();
        Call::new(self, move |target| async move {
            let mut from = start.map(unix_ms);
            let mut samples = Vec::new();
            loop {
                let request = request(Method::GET, &id, [("from", from), ("to", end.map(unix_ms))]);
                let page = read_page(&target, &id, request).await?;
                samples.extend(page.items.into_iter().map(Sample::of));
                from = page.next;
                if from.is_none() {
                    return Ok(samples);
                }
            }
        })
    }

    /// Yields the last position at or before a time, if it is at most 48 hours older.
    pub fn position_at(
        &self,
        id: impl Into<String>,
        time: SystemTime,
    ) -> Call<'static, Option<Sample>> {
        let id = id.into();
        Call::new(self, move |target| async move {
            let request = request(Method::GET, &id, [("at", Some(unix_ms(time)))]);
            Ok(read_page(&target, &id, request).await?.items.pop().map(Sample::of))
        })
    }

    /// Like [`history`](Self::history), but leaves out the hours that cannot be read, and names them.
    pub fn partial_history(
        &self,
        id: impl Into<String>,
        start: Option<SystemTime>,
        end: Option<SystemTime>,
    ) -> Call<'static, PartialTrack> {
        let id = id.into();
        Call::new(self, move |target| async move {
            let mut from = start.map(unix_ms);
            let mut track = PartialTrack::default();
            loop {
                let request = request(Method::GET, &id, [("from", from), ("to", end.map(unix_ms))]);
                let page = read_page(&target, &id, allow_partial(request)).await?;
                from = page.next;
                track.add(page);
                if from.is_none() {
                    return Ok(track);
                }
            }
        })
    }

    /// Like [`position_at`](Self::position_at), but skips the hours that cannot be read. The track has at most one
    /// sample, and its missing hours may have a later one.
    pub fn partial_position_at(
        &self,
        id: impl Into<String>,
        time: SystemTime,
    ) -> Call<'static, PartialTrack> {
        let id = id.into();
        Call::new(self, move |target| async move {
            let request = request(Method::GET, &id, [("at", Some(unix_ms(time)))]);
            let page = read_page(&target, &id, allow_partial(request)).await?;
            let mut track = PartialTrack::default();
            track.add(page);
            Ok(track)
        })
    }

    /// Erases an object's positions between two times, by default all, and yields their number. After any error, a part
    /// may be erased. The call can be repeated.
    pub fn erase_history(
        &self,
        id: impl Into<String>,
        start: Option<SystemTime>,
        end: Option<SystemTime>,
    ) -> Call<'static, u64> {
        let id = id.into();
        Call::new(self, move |target| async move {
            let mut from = start.map(unix_ms);
            let mut count = 0;
            loop {
                let request =
                    request(Method::DELETE, &id, [("from", from), ("to", end.map(unix_ms))]);
                let decode = |response: Response| response.json::<HistoryErasure>();
                let part = target
                    .client
                    .execute(request, "", Resend::UntilDeadline, target.deadline(), decode)
                    .await?;
                count += part.erased;
                from = part.next;
                if from.is_none() {
                    return Ok(count);
                }
            }
        })
    }
}
