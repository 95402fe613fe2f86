//! Vehicles under a trigger and a history rule: their reports and erasures, and the check of events and tracks.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;

use super::workload::retry;
use crate::{
    Machine,
    fault_sim::{
        clients::{Clients, Response},
        scenario::{self, seconds},
    },
};
use nomad_core::{
    history::Segment,
    model::{change::Condition, object::Object, position::Spot, time::UnixMs},
    trigger::EventKind,
    world::Position,
};
use nomad_node::{HistoryRule, Move, Node, TakeOptions, Trigger};
use nomad_service::WriteOptions;

pub const TRIGGER: &str = "visits";
const FENCE: &str = r#"{"type":"Polygon","coordinates":[[[1,1],[2,1],[2,2],[1,2],[1,1]]]}"#;
pub const INSIDE: Position = Position { x: 1.5, y: 1.5 };
pub const OUTSIDE: Position = Position { x: 2.5, y: 2.5 };
pub const INTERVAL_MS: u64 = 100;
/// How often the events are taken until all have arrived, once a second.
const TAKES_MAX: usize = 20;

/// Creates the fence and the rules, as an application does at each start.
pub async fn put_rules(at: &Machine, retention: Duration) {
    let options = WriteOptions::safe().when(Condition::Any);
    scenario::retry(at, async |node| node.put("site:1", FENCE, options.clone()).await).await;
    let trigger =
        async |node: Arc<Node>| node.put_trigger(TRIGGER, Trigger::new("van:", "site:")).await;
    while !scenario::retry(at, &trigger).await.is_loaded {}
    let rule = HistoryRule::new("van:", retention).min_interval(Duration::from_millis(INTERVAL_MS));
    let history = async |node: Arc<Node>| node.put_history_rule("tracks", rule.clone()).await;
    while !scenario::retry(at, &history).await.is_ready {}
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Demand {
    Required,
    Optional,
    Erased,
}

#[derive(Debug)]
struct Report {
    van: String,
    time: UnixMs,
    demand: Demand,
}

/// An entry or an exit. A report's position has its time as the height.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Crossing {
    van: String,
    kind: EventKind,
    reported_ms: u64,
}

#[derive(Default)]
struct State {
    reports: Vec<Report>,
    /// The events of acknowledged reports.
    required: BTreeSet<Crossing>,
    received: BTreeSet<Crossing>,
    gaps: usize,
}

pub struct Fleet {
    clients: Arc<Clients>,
    state: Mutex<State>,
}

impl Crossing {
    fn new(van: &str, kind: EventKind, spot: Option<&Spot>) -> Option<Self> {
        let reported_ms = spot?.z? as u64;
        (!kind.is_notice()).then(|| Self { van: van.to_owned(), kind, reported_ms })
    }
}

impl Fleet {
    pub fn new(clients: &Arc<Clients>) -> Self {
        Self { clients: Arc::clone(clients), state: Mutex::default() }
    }

    /// Reports a position in an interval of its own, so that the thinning retains it.
    pub async fn report(&self, at: &Machine, van: &str, to: Position) {
        let last =
            self.state.lock().reports.iter().filter(|it| it.van == van).map(|it| it.time).max();
        let now = self.clients.world.wall().0;
        let time = (now - now % INTERVAL_MS).max(last.map_or(0, |last| last.0 + INTERVAL_MS));
        self.report_at(at, van, to, UnixMs(time)).await;
    }

    pub async fn report_at(&self, at: &Machine, van: &str, to: Position, time: UnixMs) {
        let index = {
            let reports = &mut self.state.lock().reports;
            reports.push(Report { van: van.to_owned(), time, demand: Demand::Optional });
            reports.len() - 1
        };
        let moved =
            Move::to(Spot { z: Some(time.0 as f64), ..Spot::of(to) }).recorded_at(time).upsert();
        let request = |node: Arc<Node>| async move {
            node.apply_move(van, moved, WriteOptions::safe()).await
        };
        let response = self.clients.request_at(at, van, request).await;
        tracing::debug!(at = %at.host, ?response, "report of {van} at {}", time.0);
        if let Response::Done(_) = response {
            let mut state = self.state.lock();
            state.reports[index].demand = Demand::Required;
            state
                .required
                .extend(self.stored_events(at, van).filter(|it| it.reported_ms == time.0));
        }
    }

    /// Which events a report has depends on the fences that its node knows, so they are read from the replicas.
    fn stored_events(&self, at: &Machine, van: &str) -> impl Iterator<Item = Crossing> {
        let group = at.group().map(|table| table.name.clone()).unwrap_or_default();
        let members = self.clients.world.groups().remove(&group).unwrap_or_default();
        let replicas = Vec::from_iter(members.iter().filter_map(|machine| machine.tracking(van)));
        let logs = replicas.iter().flat_map(|tracking| tracking.logs());
        let all = Vec::from_iter(logs.flat_map(|log| &log.events));
        // One replica alone may have the event of a round that another report has overtaken.
        let quorum = replicas.len().min(2);
        let is_chosen = |event: &&_| all.iter().filter(|it| **it == *event).count() >= quorum;
        let mut events = Vec::from_iter(all.iter().copied().filter(is_chosen).cloned());
        events.retain(|event| event.spot.as_ref().and_then(|it| it.z) == Some(event.time.0 as f64));
        events.into_iter().filter_map(|event| Crossing::new(van, event.kind, event.spot.as_ref()))
    }

    /// Returns the times of a vehicle's acknowledged reports that no clock can still see in the future.
    pub fn past_times(&self, van: &str) -> Vec<UnixMs> {
        let now = self.clients.world.wall();
        let is_past =
            |it: &&Report| it.van == van && it.demand == Demand::Required && it.time < now;
        self.state.lock().reports.iter().filter(is_past).map(|it| it.time).collect()
    }

    pub async fn erase(&self, at: &Machine, van: &str, from: UnixMs, to: UnixMs) {
        let request =
            |node: Arc<Node>| async move { node.erase_history(van, Some(from), Some(to)).await };
        let response = self.clients.request_at(at, van, request).await;
        tracing::debug!(at = %at.host, ?response, "erasure of {van} from {} to {}", from.0, to.0);
        let demand = match response {
            Response::Done(_) => Demand::Erased,
            Response::Unknown => Demand::Optional,
            Response::Refused(_) => return,
        };
        for report in &mut self.state.lock().reports {
            if report.van == van
                && (from..=to).contains(&report.time)
                && report.demand != Demand::Erased
            {
                report.demand = demand;
            }
        }
        self.clients.count("erasure");
    }

    /// Lets the tracks lack the positions of a segment that is in the lost-and-found.
    pub fn admit_reported(&self, segment: &Object) {
        let samples = Segment::of(segment).expect("a reported segment is readable");
        for report in &mut self.state.lock().reports {
            if report.demand == Demand::Required
                && segment.id.as_str().starts_with(&format!("history:{}/", report.van))
                && samples.samples().iter().any(|sample| sample.time == report.time)
            {
                report.demand = Demand::Optional;
                self.clients.count("position in the lost-and-found");
            }
        }
    }

    /// Returns the number of `gap`s so far.
    pub fn gaps(&self) -> usize {
        self.state.lock().gaps
    }

    /// Checks the tracks and the events of a settled network, and acknowledges the events.
    pub async fn check(&self) -> Result<(), String> {
        let at = self.clients.world.random.sample(self.clients.world.running(), 1).remove(0);
        let vans = BTreeSet::from_iter(self.state.lock().reports.iter().map(|it| it.van.clone()));
        for van in &vans {
            let (mut track, mut next) = (BTreeSet::new(), Some(UnixMs(0)));
            while let Some(from) = next {
                let read = async || at.call(async |node| node.history(van, from, None).await).await;
                let page = retry(van, read).await?;
                track.extend(page.samples.iter().map(|it| it.time));
                next = page.next;
            }
            for Report { time, demand, .. } in
                self.state.lock().reports.iter().filter(|it| it.van == *van)
            {
                match (demand, track.contains(time)) {
                    (Demand::Required, false) => {
                        return Err(format!("lost position: {van} at {}", time.0));
                    }
                    (Demand::Erased, true) => {
                        return Err(format!("erasure undone: {van} at {}", time.0));
                    }
                    _ => {}
                }
            }
        }
        for _ in 0..TAKES_MAX {
            if self.take_events(&at).await? == 0 && self.missing_event().is_none() {
                return Ok(());
            }
            seconds(1).await;
        }
        self.missing_event().map_or(Ok(()), |event| Err(format!("lost event: {event:?}")))
    }

    fn missing_event(&self) -> Option<Crossing> {
        let state = self.state.lock();
        state.required.difference(&state.received).next().cloned()
    }

    async fn take_events(&self, at: &Machine) -> Result<usize, String> {
        let mut options = TakeOptions::default();
        options.limit = 1_000;
        let take = async || at.call(async |node| node.take_events(TRIGGER, options).await).await;
        let events = retry("the events", take).await?.events;
        for event in &events {
            tracing::debug!(?event, "received");
            self.clients.count("event");
            let mut state = self.state.lock();
            state.gaps += usize::from(event.kind == EventKind::Gap);
            state.received.extend(Crossing::new(
                event.subject.as_str(),
                event.kind,
                event.spot.as_ref(),
            ));
        }
        let ids = Vec::from_iter(events.iter().map(|event| &event.id));
        if !ids.is_empty() {
            let acknowledge =
                async || at.call(async |node| node.acknowledge_events(TRIGGER, &ids).await).await;
            retry("the acknowledgement", acknowledge).await?;
        }
        Ok(events.len())
    }
}
