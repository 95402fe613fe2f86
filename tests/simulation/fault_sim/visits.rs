//! Vans that drive between sites while a consumer takes the events of a trigger. Each move is repeated until it is
//! acknowledged, so the events are known exactly, unless a `gap` says otherwise.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::sleep;

use super::clients::Clients;
use crate::Machine;
use nomad_core::{
    group::StorageMode,
    model::{moves::Report, object::ObjectId, position::Spot, time::UnixMs},
    trigger::{Event, EventKind, RuleSpec, SubjectEvent},
    world::Position,
    write::{ExpiryChange, Write},
};
use nomad_service::{EventQuery, WriteOptions};

const TRIGGER: &str = "visits";
/// The sites are strips across the world, of width 1 and at a distance of 1.
const SITES: usize = 5;
const SAFE_VANS: usize = 4;
const FAST_VANS: usize = 2;
/// The recorded time of each van's first move. The others follow a second apart.
const START_MS: u64 = 1_500_000_000_000;

struct Van {
    id: ObjectId,
    /// The one node that takes its moves, if they are fast.
    machine: Option<Arc<Machine>>,
    track: Mutex<Track>,
}

#[derive(Default)]
struct Track {
    positions: Vec<Position>,
    is_acknowledged: bool,
}

pub struct Visits {
    clients: Arc<Clients>,
    vans: Vec<Van>,
    /// Without duplicates, in the order of their arrival.
    received: Mutex<BTreeMap<ObjectId, Vec<Event>>>,
}

fn site_at(at: Position) -> Option<String> {
    (at.x as usize).is_multiple_of(2).then(|| format!("site:{}", at.x as usize / 2))
}

async fn repeat(what: &str, mut attempt: impl AsyncFnMut() -> bool) -> Result<(), String> {
    for _ in 0..120 {
        if attempt().await {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
    Err(format!("{what} does not succeed without faults"))
}

impl Visits {
    /// Fast moves are lost with their node, so they are only for runs in which every node returns.
    pub async fn start(clients: &Arc<Clients>, has_fast_moves: bool) -> Result<Arc<Self>, String> {
        for site in 0..SITES {
            let (id, left, right) = (format!("site:{site}"), 2 * site, 2 * site + 1);
            let ring = [[left, 0], [right, 0], [right, 10], [left, 10], [left, 0]];
            let (id, shape) = (&id, &format!(r#"{{"type":"Polygon","coordinates":[{ring:?}]}}"#));
            clients
                .retry(
                    id,
                    |node| async move { node.put(id, shape.clone(), WriteOptions::safe()).await },
                )
                .await?;
        }
        let create = async |call: nomad_service::ServiceCall| {
            call.triggers()
                .put(
                    TRIGGER,
                    RuleSpec::new("van:", "site:"),
                    Default::default(),
                    Default::default(),
                )
                .await
        };
        let is_ready = async || {
            let created = clients.pick().unwrap().operate(create).await;
            created.is_some_and(|it| it.is_ok_and(|(info, _)| info.report.is_loaded))
        };
        repeat("the creation of the trigger", is_ready).await?;

        let van = |number: usize| Van {
            id: ObjectId::parse(&format!("van:{number}")).unwrap(),
            machine: clients.pick().filter(|_| number >= SAFE_VANS),
            track: Mutex::new(Track { is_acknowledged: true, ..Track::default() }),
        };
        let vans = (0..SAFE_VANS + if has_fast_moves { FAST_VANS } else { 0 }).map(van).collect();
        let this =
            Arc::new(Self { clients: Arc::clone(clients), vans, received: Mutex::default() });
        for van in &this.vans {
            this.drive(van).await;
            repeat("the first move", async || this.send(van).await).await?;
        }
        // Until then, an adoption would find no copy.
        sleep(Duration::from_secs(3)).await;
        for number in 0..this.vans.len() {
            clients.spawn(&this, 20..800, move |this| async move {
                this.drive(&this.vans[number]).await
            });
        }
        clients.spawn(&this, 300..3_000, |this| async move { this.transfer().await });
        for _ in 0..2 {
            clients.spawn(&this, 50..1_500, |this| async move { _ = this.consume(0.2).await });
        }
        Ok(this)
    }

    async fn drive(&self, van: &Van) {
        {
            let (random, mut track) = (&self.clients.world.random, van.track.lock());
            if std::mem::take(&mut track.is_acknowledged) {
                track.positions.push(Position {
                    x: random.below(2 * SITES) as f64 + 0.5,
                    y: 10.0 * random.fraction(),
                });
            }
        }
        self.send(van).await;
    }

    /// Sends the last move, unless it is acknowledged. Returns whether it is.
    async fn send(&self, van: &Van) -> bool {
        let (at, number) = match &*van.track.lock() {
            Track { is_acknowledged: true, .. } => return true,
            Track { positions, .. } => (*positions.last().unwrap(), positions.len() as u64),
        };
        let Some(machine) = van.machine.clone().or_else(|| self.clients.pick()) else {
            return false;
        };
        let mode = Some(if van.machine.is_some() { StorageMode::Fast } else { StorageMode::Safe });
        let report =
            Report { spot: Spot::of(at), recorded_at: Some(UnixMs(START_MS + 1_000 * number)) };
        let (op, mode) = (
            Write::move_to(Some(report), None, ExpiryChange::Keep, number == 1).into(),
            mode.map(Into::into),
        );
        let result = machine
            .operate(|mut call| async move {
                call.execute(&van.id, op, mode).await.written_or_refused()
            })
            .await;
        tracing::debug!(at = %machine.host, ?result, "move {number} of {} to {at:?}", van.id);
        let is_acknowledged = matches!(result, Some(Ok(Ok(_))));
        van.track.lock().is_acknowledged = is_acknowledged;
        is_acknowledged
    }

    async fn transfer(&self) {
        let (world, clients) = (&self.clients.world, &self.clients);
        let (van, to) = (
            world.random.pick(&self.vans),
            world.random.sample(world.groups().into_keys(), 1).pop(),
        );
        if let (Some(van), Some(to), Some(machine)) = (van, to, clients.pick()) {
            machine
                .operate(|mut call| async move {
                    call.admin().move_home(&van.id, to.as_str().into()).await
                })
                .await;
        }
    }

    /// Takes a page, and acknowledges it unless it fails with this probability. Returns whether nothing waits.
    async fn consume(&self, failure: f64) -> bool {
        let Some(machine) = self.clients.pick() else { return false };
        let query = EventQuery { limit: 50, wait_ms: 500, lease_ms: 2_000 };
        let Some(Ok(page)) = machine
            .operate(|call| async move { call.triggers().take_events(TRIGGER, query).await })
            .await
        else {
            return false;
        };
        for SubjectEvent { subject, event } in &page.events {
            let mut all = self.received.lock();
            let received = all.entry(subject.clone()).or_default();
            let is_new = received.iter().all(|it| it.key != event.key);
            tracing::debug!(is_new, "{subject} has {event:?}");
            received.extend(is_new.then(|| event.clone()));
            self.clients.count(if is_new { event.kind.into() } else { "duplicate" });
        }
        let ids: Vec<_> = page.events.iter().map(SubjectEvent::id).collect();
        if !ids.is_empty() && !self.clients.world.random.chance(failure) {
            machine
                .operate(|call| async move { call.triggers().acknowledge(TRIGGER, ids).await })
                .await;
        }
        page.events.is_empty() && page.missing.is_empty()
    }

    pub async fn check(&self) -> Result<(), String> {
        for van in &self.vans {
            repeat("the last move", async || self.send(van).await).await?;
        }
        let mut result = Ok(());
        let is_complete = async || {
            let is_empty = self.consume(0.0).await;
            result = self.vans.iter().try_for_each(|van| self.compare(van));
            is_empty && result.is_ok()
        };
        let ended = repeat("taking all events", is_complete).await;
        result.and(ended)
    }

    fn compare(&self, van: &Van) -> Result<(), String> {
        let (mut expected, mut inside) = (Vec::new(), None);
        for (number, at) in (1..).zip(&van.track.lock().positions) {
            let site = site_at(*at);
            if site != inside {
                expected.extend(inside.map(|site| (EventKind::Exit, site, number)));
                expected.extend(site.clone().map(|site| (EventKind::Enter, site, number)));
            }
            inside = site;
        }
        let events = self.received.lock().get(&van.id).cloned().unwrap_or_default();
        let describe = |it: &Event| {
            (
                it.kind,
                it.fence.as_ref().map(ToString::to_string).unwrap_or_default(),
                (it.time.0 - START_MS) / 1_000,
            )
        };
        let seen: Vec<_> = events.iter().map(describe).collect();
        let has_gap = events.iter().any(|event| event.kind == EventKind::Gap);
        if has_gap || seen == expected {
            return Ok(());
        }
        let same =
            seen.iter().zip(&expected).take_while(|(seen, expected)| seen == expected).count();
        let [seen, expected] =
            [&seen, &expected].map(|all| Vec::from_iter(all.iter().skip(same).take(4)));
        Err(format!("after {same} events, {} has {seen:?} instead of {expected:?}", van.id))
    }
}
