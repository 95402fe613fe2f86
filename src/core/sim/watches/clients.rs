//! Simulated clients. Each has one watch, applies its events, checks them, and reconnects to any
//! node with its last bookmark.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use rand::RngExt as _;

use super::{MS, S, SimEvent, World};
use crate::{
    model::object::{Object, ObjectId, Version},
    watch::{
        ConnectionId, ExitCause, ResumeToken, Ring, Selector, WatchCommand, WatchEvent, WatchSpec,
        WatchedObject, WatcherEvent,
    },
    world::{Area, Bounds, Circle, Shape},
};

pub struct Client {
    spec: WatchSpec,
    /// Its node and connection.
    connection: Option<(usize, ConnectionId)>,
    token: Option<ResumeToken>,
    objects: BTreeMap<ObjectId, Arc<WatchedObject>>,
    /// The highest version of each object's value that it has seen.
    versions: BTreeMap<ObjectId, Version>,
    /// During a snapshot that replaces its objects: those that the snapshot has had.
    snapshot: Option<BTreeSet<ObjectId>>,
    /// After resuming without a gap: the objects whose state it has got since. For others, an event
    /// may repeat an earlier one.
    confirmed: Option<BTreeSet<ObjectId>>,
    has_snapshot: bool,
    is_degraded: bool,
    blocked_until: u64,
}

impl World {
    fn some_area(&mut self) -> Selector {
        let (centre, radius) = (self.point(), f64::from(self.rng.random_range(1..5)));
        let shape = match self.rng.random_range(0..3) {
            0 => return Selector::Around { id: self.some_id(), radius },
            1 => Shape::Circle(Circle { centre, radius }),
            _ => Shape::Box(Bounds::around([centre, self.point()]).unwrap()),
        };
        Selector::Area(Area::new(shape).unwrap())
    }

    pub(super) fn add_client(&mut self, delay_us: u64) {
        let mut spec = WatchSpec::new(match self.rng.random_range(0..5) {
            0 => Selector::Ids(vec![self.some_id(), self.some_id()]),
            1 => Selector::All,
            _ => self.some_area(),
        });
        if !matches!(spec.selector, Selector::Ids(_)) && self.rng.random_bool(0.3) {
            spec.prefix = "a".into();
        }
        spec.with_values = self.rng.random_bool(0.5);
        let filter = ["kind = 0", "kind <> 0"].get(self.rng.random_range(0..6));
        spec.filter = filter.map(|text| text.parse().unwrap());
        spec.max_hz = self.rng.random_bool(0.2).then_some(2.0);
        let mut options = spec.clone();
        match self.rng.random_range(0..8) {
            0 => options.margin = 0.5,
            1 => options.dwell = Duration::from_millis(300),
            2 => {
                options.rings = vec![Ring { radius: 1.0, hz: 10.0 }, Ring { radius: 2.0, hz: 1.0 }]
            }
            _ => {}
        }
        self.clients.push(Client {
            spec: if options.check().is_ok() { options } else { spec },
            connection: None,
            token: None,
            objects: BTreeMap::new(),
            versions: BTreeMap::new(),
            snapshot: None,
            confirmed: None,
            has_snapshot: false,
            is_degraded: false,
            blocked_until: 0,
        });
        self.schedule(delay_us, 0, None, SimEvent::Connect(self.clients.len() - 1));
    }

    pub(super) fn connect(&mut self, c: usize) {
        let n = self.rng.random_range(0..self.nodes.len());
        if self.nodes[n].process.is_none() {
            return self.schedule(100 * MS, 0, None, SimEvent::Connect(c));
        }
        let (connection, now) = (self.queue.number(), self.time());
        let client = &mut self.clients[c];
        let mut spec = client.spec.clone();
        spec.resume.clone_from(&client.token);
        (client.snapshot, client.confirmed) = match client.token {
            Some(_) => (None, Some(BTreeSet::new())),
            None => (Some(BTreeSet::new()), None),
        };
        if client.token.is_none() {
            client.versions.clear();
        }
        (client.connection, client.has_snapshot, client.is_degraded) =
            (Some((n, connection)), false, false);
        self.trace(n, || format!("client {c} connects as {connection}: {spec:?}"));
        let command = WatchCommand::Start(Box::new(spec));
        self.process(n).watcher.command(now, (connection, 0), command).unwrap();
        self.step_watcher(n, WatcherEvent::Tick);
    }

    fn reconnect_later(&mut self, c: usize) {
        self.clients[c].connection = None;
        let delay_us = self.rng.random_range(0..S);
        self.schedule(delay_us, 0, None, SimEvent::Connect(c));
    }

    pub(super) fn disconnect_all(&mut self, n: usize) {
        for c in 0..self.clients.len() {
            if self.clients[c].connection.is_some_and(|(node, _)| node == n) {
                self.reconnect_later(c);
            }
        }
    }

    fn client_of(&self, connection: ConnectionId) -> usize {
        let is_its = |client: &Client| client.connection.is_some_and(|(_, it)| it == connection);
        self.clients.iter().position(is_its).unwrap()
    }

    pub(super) fn on_closed(&mut self, connection: ConnectionId) {
        self.count("stalls");
        self.reconnect_later(self.client_of(connection));
    }

    pub(super) fn blocked_connections(&self) -> Vec<ConnectionId> {
        let blocked = self.clients.iter().filter(|client| client.blocked_until > self.now);
        blocked.filter_map(|client| Some(client.connection?.1)).collect()
    }

    /// Has a client stop reading, disconnect, or change its area.
    pub(super) fn disturb_client(&mut self) {
        let c = self.rng.random_range(0..self.clients.len());
        let Some((n, connection)) = self.clients[c].connection else { return };
        match self.rng.random_range(0..6) {
            0 => self.clients[c].blocked_until = self.now + self.rng.random_range(0..3 * S),
            1 => {
                let (selector, now) = (self.some_area(), self.time());
                let command = WatchCommand::Update(selector.clone());
                if self.process(n).watcher.command(now, (connection, 0), command).is_ok() {
                    self.trace(n, || format!("client {c} changes to {selector:?}"));
                    (self.clients[c].spec.selector, self.clients[c].token) = (selector, None);
                    self.step_watcher(n, WatcherEvent::Tick);
                }
            }
            _ => {
                self.reconnect_later(c);
                self.step_watcher(n, WatcherEvent::Disconnected(connection));
            }
        }
    }

    pub(super) fn deliver(&mut self, connection: ConnectionId, events: Vec<(u32, WatchEvent)>) {
        let c = self.client_of(connection);
        assert!(self.clients[c].blocked_until <= self.now, "a blocked client got events");
        for (_, event) in events {
            self.apply(c, event);
        }
    }

    fn apply(&mut self, c: usize, event: WatchEvent) {
        let client = &mut self.clients[c];
        let has_entries = client.spec.filter.is_some()
            || matches!(client.spec.selector, Selector::Area(_) | Selector::Around { .. });
        match event {
            WatchEvent::Enter { object, .. } => {
                client.check_membership(&object.id, false);
                self.store(c, object, true);
            }
            WatchEvent::Put { object, .. } => {
                if has_entries {
                    client.check_membership(&object.id, true);
                }
                self.store(c, object, true);
            }
            WatchEvent::Move { object, is_rewound, .. } => {
                // A watch that resumes may not know yet that the client lacks the object.
                let Some(old) = client.objects.get(&object.id) else {
                    return assert!(
                        client.may_repeat(&object.id),
                        "{} moves without entering",
                        object.id
                    );
                };
                let is_older = object.position_version < old.position_version;
                assert!(
                    !is_older || is_rewound || client.may_repeat(&object.id),
                    "a position has fallen"
                );
                let object = WatchedObject {
                    value: old.value.clone(),
                    version: old.version,
                    ..WatchedObject::clone(&object)
                };
                self.count(if is_rewound { "rewinds" } else { "moves" });
                self.store(c, Arc::new(object), false);
            }
            WatchEvent::Exit { id, cause: ExitCause::Moved | ExitCause::Area } => {
                client.check_membership(&id, true);
                client.remove(&id);
                self.count("exits");
            }
            WatchEvent::Mismatch { id } => {
                client.check_membership(&id, true);
                client.remove(&id);
                self.count("mismatches");
            }
            WatchEvent::Exit { id, .. } | WatchEvent::Delete { id } | WatchEvent::Expire { id } => {
                let may_repeat = client.may_repeat(&id);
                client.check_membership(&id, true);
                client.remove(&id);
                assert!(
                    may_repeat || self.deleted.contains(&id),
                    "{id} is reported as gone, but never was"
                );
                self.count("deletes");
            }
            WatchEvent::Gap => {
                (client.snapshot, client.confirmed, client.token) =
                    (Some(BTreeSet::new()), None, None);
                client.has_snapshot = false;
                self.count("gaps");
            }
            WatchEvent::SnapshotEnd => {
                assert!(!std::mem::replace(&mut client.has_snapshot, true), "a second snapshot");
                match client.snapshot.take() {
                    Some(ids) => client.objects.retain(|id, _| ids.contains(id)),
                    None => self.count("resumptions"),
                }
            }
            WatchEvent::Bookmark(token) => client.token = Some(token.to_string().parse().unwrap()),
            WatchEvent::Degraded { missing } => {
                assert!(!missing.is_empty());
                client.is_degraded = true;
                self.count("degradations");
            }
            WatchEvent::Recovered => {
                assert!(std::mem::take(&mut client.is_degraded), "recovered twice")
            }
            other => panic!("unexpected {other:?}"),
        }
    }

    /// Checks an object's state against what was chosen, and stores it.
    fn store(&mut self, c: usize, object: Arc<WatchedObject>, is_whole: bool) {
        let (client, id) = (&mut self.clients[c], object.id.clone());
        assert!(self.chosen.contains(&(id.clone(), object.version)), "{object:?} was not chosen");
        let spot = self.positions.get(&(id.clone(), object.position_version));
        let is_positionless =
            object.position_version == Version::default() && object.spot.is_none();
        assert!(
            is_positionless || spot == Some(&object.spot),
            "{object:?} has a position that was not chosen"
        );
        let is_small = object.size_bytes <= crate::feed::WATCH_VALUE_BYTES_MAX as u64;
        assert_eq!(object.value.is_some(), client.spec.with_values && is_small);
        if let Some(old) =
            client.objects.get(&id).filter(|_| client.snapshot.is_none() && !client.may_repeat(&id))
        {
            let was_live = self.live.contains(&(id.clone(), old.position_version));
            assert!(
                object.position_version >= old.position_version || was_live,
                "{object:?} is older than {old:?}"
            );
        }
        let highest = client.versions.entry(id.clone()).or_default();
        assert!(object.version >= *highest, "{object:?} is older than {highest:?}");
        *highest = object.version;
        if is_whole {
            client
                .snapshot
                .iter_mut()
                .chain(&mut client.confirmed)
                .for_each(|ids| ids.extend([id.clone()]));
        }
        client.objects.insert(id, object);
    }

    /// Checks that each client has exactly those of the `stored` objects that its watch selects.
    pub(super) fn check_clients(&self, stored: &[Object]) {
        let values: BTreeMap<_, _> = stored.iter().map(|it| (&it.id, &it.value)).collect();
        let stored: BTreeMap<_, _> =
            stored.iter().map(|it| (it.id.clone(), WatchedObject::of(it.clone(), true))).collect();
        let at = |id: &ObjectId| Some(stored.get(id)?.spot.as_ref()?.at);
        for (c, client) in self.clients.iter().enumerate() {
            let may_be_degraded = client.connection.is_some_and(|(n, _)| self.may_be_degraded(n));
            if client.is_degraded && may_be_degraded {
                continue;
            }
            assert!(client.has_snapshot && !client.is_degraded, "client {c} has not recovered");
            for id in &self.ids {
                let spec = &client.spec;
                let is_within = |circle: Option<Circle>, margin: f64| {
                    circle.zip(at(id)).is_some_and(|(circle, at)| {
                        circle.centre.distance_squared(at).sqrt() <= circle.radius * (1.0 + margin)
                    })
                };
                // An object within the margin may be on either side.
                let margin = if client.objects.contains_key(id) { spec.margin } else { 0.0 };
                let is_selected = id.as_str().starts_with(&spec.prefix)
                    && spec
                        .filter
                        .as_ref()
                        .is_none_or(|it| values.get(id).is_some_and(|value| it.matches(value)))
                    && match &spec.selector {
                        Selector::Ids(ids) => ids.contains(id),
                        Selector::All => true,
                        Selector::Geofence(_) => unreachable!("no client watches a geofence"),
                        Selector::Area(area) => {
                            at(id).is_some_and(|at| area.contains(at))
                                || is_within(area.circle(), margin)
                        }
                        Selector::Around { id: centre, radius } => {
                            id != centre
                                && is_within(
                                    at(centre).map(|centre| Circle { centre, radius: *radius }),
                                    margin,
                                )
                        }
                    };
                let state = |it: &WatchedObject| {
                    (
                        it.version,
                        it.position_version,
                        it.spot.clone(),
                        it.value.clone().filter(|_| spec.with_values),
                    )
                };
                let expected = stored.get(id).filter(|_| is_selected).map(state);
                assert_eq!(
                    client.objects.get(id).map(|it| state(it)),
                    expected,
                    "client {c} differs from the store in {id}"
                );
            }
        }
    }

    /// Disconnects all clients, and checks that the watchers release everything.
    pub(super) fn check_release(&mut self) {
        for (n, connection) in
            self.clients.iter().filter_map(|it| it.connection).collect::<Vec<_>>()
        {
            self.step_watcher(n, WatcherEvent::Disconnected(connection));
        }
        self.run(8 * S);
        for process in self.nodes.iter().filter_map(|node| node.process.as_ref()) {
            let stats = process.watcher.stats();
            assert_eq!(
                [stats.watches, stats.connections, stats.objects, stats.sources, stats.degraded],
                [0; 5]
            );
        }
    }
}

impl Client {
    fn may_repeat(&self, id: &ObjectId) -> bool {
        self.confirmed.as_ref().is_some_and(|confirmed| !confirmed.contains(id))
    }

    /// Checks that enters and exits alternate.
    fn check_membership(&self, id: &ObjectId, is_expected: bool) {
        let is_member =
            self.snapshot.as_ref().map_or(self.objects.contains_key(id), |ids| ids.contains(id));
        assert!(
            is_member == is_expected || self.may_repeat(id),
            "enter and exit of {id} do not alternate"
        );
    }

    fn remove(&mut self, id: &ObjectId) {
        self.objects.remove(id);
        self.confirmed.iter_mut().for_each(|ids| ids.extend([id.clone()]));
    }
}
