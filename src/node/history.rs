//! The client API for history.

use std::time::Duration;

use crate::{Node, client_api::end, triggers::millis};
use nomad_core::{
    history::{HistorySpec, Sample},
    history_jobs::{
        PAGE_LEN_MAX, TrackPage, TrackQuery,
        search::{
            Grouping, HistoryPage, HistoryQuery, Total, Trip, TripOptions, TripSums, Visit,
            VisitAreas, VisitSums,
        },
    },
    model::{object::ObjectId, time::UnixMs},
};
use nomad_service::{HistoryInfo, ServiceError};

/// The definition of a history rule, for [`Node::put_history_rule`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a rule does nothing until it is passed to Node::put_history_rule"]
pub struct HistoryRule(HistorySpec);

/// A history rule, and its state in the whole network.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryStatus {
    /// The rule's name.
    pub name: String,
    /// The prefix of the objects whose positions are recorded.
    pub subjects: String,
    /// How long positions are retained.
    pub retention: Duration,
    /// Whether every node has had the rule, so that every later report is recorded.
    pub is_ready: bool,
    /// The number of positions that wait to be stored in segments. Reads include them.
    pub waiting: u64,
    /// The groups and members that have not responded.
    pub missing: Vec<String>,
}

impl HistoryRule {
    /// Records the positions of the objects with this prefix, and retains them for one minute to 3,660 days.
    pub fn new(subjects: impl Into<String>, retention: Duration) -> Self {
        Self(HistorySpec::new(subjects, millis(retention)))
    }

    /// Retains the earliest position of each interval of this length: 100 ms to one hour; default one second.
    pub fn min_interval(self, interval: Duration) -> Self {
        Self(HistorySpec { min_interval_ms: millis(interval), ..self.0 })
    }

    /// Sets the prefix of the objects that store the history; default `history:`.
    pub fn segment_prefix(self, prefix: impl Into<String>) -> Self {
        Self(HistorySpec { into: prefix.into(), ..self.0 })
    }

    /// Also records these members of each move's patch, if they are numbers or truth values; at most eight.
    pub fn fields(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self(HistorySpec { fields: names.into_iter().map(Into::into).collect(), ..self.0 })
    }
}

impl HistoryStatus {
    fn of(HistoryInfo { name, spec, is_ready, backlog, missing, .. }: HistoryInfo) -> Self {
        let retention = Duration::from_millis(spec.retention_ms);
        Self {
            name,
            subjects: spec.subjects,
            retention,
            is_ready,
            waiting: backlog.waiting,
            missing,
        }
    }
}

impl Node {
    /// Creates or changes a history rule, and waits a few seconds until it is ready.
    ///
    /// # Errors
    /// [`ServiceError::Trigger`] if the definition is invalid, or its prefixes overlap others.
    pub async fn put_history_rule(
        &self,
        name: &str,
        rule: HistoryRule,
    ) -> Result<HistoryStatus, ServiceError> {
        let mut call = self.begin("putHistoryRule", None);
        let result = call.history().put_rule(name, rule.0).await;
        end(call, result.map(|(info, _)| HistoryStatus::of(info)))
    }

    /// Lists the history rules, by name.
    pub async fn history_rules(&self) -> Result<Vec<HistoryStatus>, ServiceError> {
        let mut call = self.begin("listHistoryRules", None);
        let result = call.history().rules().await;
        end(call, result.map(|all| all.into_iter().map(HistoryStatus::of).collect()))
    }

    /// Deletes a history rule with the positions that wait. The stored ones stay until they expire.
    pub async fn delete_history_rule(&self, name: &str) -> Result<(), ServiceError> {
        let mut call = self.begin("deleteHistoryRule", None);
        let result = call.history().delete_rule(name).await;
        end(call, result)
    }

    /// Returns the first page of an object's positions between two times, both included. Pass its `next` as `from` for the rest.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`](nomad_service::ErrorKind::Missing) if no rule covers the object.
    pub async fn history(
        &self,
        id: &str,
        from: UnixMs,
        to: Option<UnixMs>,
    ) -> Result<TrackPage, ServiceError> {
        let query = TrackQuery::Range { from: Some(from), to, limit: PAGE_LEN_MAX };
        self.read_history(id, query, false).await
    }

    /// Like [`history`](Self::history), but leaves out the hours that cannot be read, and names them in `missing_hours`.
    pub async fn partial_history(
        &self,
        id: &str,
        from: UnixMs,
        to: Option<UnixMs>,
    ) -> Result<TrackPage, ServiceError> {
        let query = TrackQuery::Range { from: Some(from), to, limit: PAGE_LEN_MAX };
        self.read_history(id, query, true).await
    }

    /// Returns an object's last position at or before a time, if it is at most 48 hours older.
    pub async fn position_at(
        &self,
        id: &str,
        time: UnixMs,
    ) -> Result<Option<Sample>, ServiceError> {
        let mut page = self.read_history(id, TrackQuery::At(time), false).await?;
        for warning in &page.warnings {
            tracing::warn!(id, %warning, "a read of history has an implausible time");
        }
        Ok(page.samples.pop())
    }

    /// Like [`position_at`](Self::position_at), but skips the hours that cannot be read. The page has at most one
    /// sample, and its `missing_hours` may have a later one.
    pub async fn partial_position_at(
        &self,
        id: &str,
        time: UnixMs,
    ) -> Result<TrackPage, ServiceError> {
        self.read_history(id, TrackQuery::At(time), true).await
    }

    async fn read_history(
        &self,
        id: &str,
        query: TrackQuery,
        allows_partial: bool,
    ) -> Result<TrackPage, ServiceError> {
        let id = ObjectId::parse(id)?;
        let mut call = self.begin("getHistory", None);
        let result = call.history().track(&id, query, allows_partial).await;
        end(call, result)
    }

    /// Returns a page of the trips, stops and gaps of objects. Pass its `next` as the query's `cursor` for the rest.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`](nomad_service::ErrorKind::Missing) if no rule covers the objects.
    pub async fn trips(
        &self,
        query: HistoryQuery,
        options: TripOptions,
    ) -> Result<HistoryPage<Trip>, ServiceError> {
        let mut call = self.begin("getTrips", None);
        let result = call.history().trips(query, options, None).await;
        end(call, result)
    }

    /// Like [`trips`](Self::trips). Each stop names those of the fences with this prefix that contain it.
    pub async fn trips_with_fences(
        &self,
        query: HistoryQuery,
        options: TripOptions,
        fences: &str,
    ) -> Result<HistoryPage<Trip>, ServiceError> {
        let mut call = self.begin("getTrips", None);
        let result = call.history().trips(query, options, Some(fences.to_owned())).await;
        end(call, result)
    }

    /// Returns a page of the totals of [trips](Self::trips). By day or by month, the range may have 367 days.
    pub async fn trip_totals(
        &self,
        query: HistoryQuery,
        options: TripOptions,
        grouping: Grouping,
    ) -> Result<HistoryPage<Total<TripSums>>, ServiceError> {
        let mut call = self.begin("getTripTotals", None);
        let result = call.history().trip_totals(query, options, grouping).await;
        end(call, result)
    }

    /// Like [`trip_totals`](Self::trip_totals), for [visits](Self::visits).
    pub async fn visit_totals(
        &self,
        query: HistoryQuery,
        areas: VisitAreas,
        exit_buffer: impl Into<Option<f64>>,
        grouping: Grouping,
    ) -> Result<HistoryPage<Total<VisitSums>>, ServiceError> {
        let mut call = self.begin("getVisitTotals", None);
        let result = call.history().visit_totals(query, areas, exit_buffer.into(), grouping).await;
        end(call, result)
    }

    /// Like [`trips`](Self::trips), for the visits to areas. An object leaves an area once it is further from it than `exit_buffer`.
    /// `None` is 30 metres on Earth, and 0 on a plane.
    pub async fn visits(
        &self,
        query: HistoryQuery,
        areas: VisitAreas,
        exit_buffer: impl Into<Option<f64>>,
    ) -> Result<HistoryPage<Visit>, ServiceError> {
        let mut call = self.begin("getVisits", None);
        let result = call.history().visits(query, areas, exit_buffer.into()).await;
        end(call, result)
    }

    /// Erases an object's positions between two times, by default all, and returns their number.
    ///
    /// # Errors
    /// [`ServiceError::Trigger`] if a time is before 1973, other than 0: it is probably not in milliseconds.
    /// After any other error, a part of the range may be erased. The call can be repeated.
    pub async fn erase_history(
        &self,
        id: &str,
        mut from: Option<UnixMs>,
        to: Option<UnixMs>,
    ) -> Result<u64, ServiceError> {
        let id = ObjectId::parse(id)?;
        let mut count = 0;
        loop {
            let mut call = self.begin("eraseHistory", None);
            let result = call.history().erase(&id, from, to).await;
            let part = end(call, result)?;
            count += part.erased;
            from = part.next;
            if from.is_none() {
                return Ok(count);
            }
        }
    }
}
