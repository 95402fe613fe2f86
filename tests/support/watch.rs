//! A gRPC client of one watch. It applies the events to a map, and checks each against the promises
//! of a watch: versions never fall, and enter and exit alternate.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use futures::{FutureExt as _, stream};
use nomad_proto::{
    models::Position,
    spatial::{
        Area, Around, Box as BoxArea, Event, Filter, Move, PositionAck, PositionBatch, Start,
        WatchRequest, WatchResponse,
        area::Shape,
        event::{Cause, Kind},
        spatial_service_client::SpatialServiceClient,
        watch_request::Request,
    },
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{
    RESPONSE_TIMEOUT,
    cluster::CONVERGE_TIMEOUT,
    grpc::{Channel, try_channel},
    host::NetNamespace,
    secure::Credentials,
    within,
};

pub type Point = (f64, f64);

/// What a client knows about an object. The text of versions sorts like the versions.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Mirrored {
    pub version: String,
    pub position: Option<Point>,
    pub position_version: String,
}

/// The state of a client that has applied all events.
#[derive(Debug, Default)]
pub struct Mirror {
    pub objects: BTreeMap<String, Mirrored>,
    /// The last bookmark, unless a gap has followed it.
    pub token: Option<String>,
    /// Whether this connection has delivered its snapshot and the bookmark after it.
    pub is_current: bool,
    /// The names in the last `degraded` event; empty after `recovered`.
    pub missing: Vec<String>,
    pub gaps: usize,
    is_area: bool,
    /// The newest version of every object since the last gap, including those that have left.
    versions: HashMap<String, String>,
    /// After a resume without a gap, the ids that this connection has reported. The first event
    /// about any other may repeat an enter or an exit.
    reported: Option<HashSet<String>>,
}

impl Mirror {
    /// Returns an object's position, if the client has the object.
    pub fn position(&self, id: &str) -> Option<Point> {
        self.objects.get(id)?.position
    }

    pub fn ids(&self) -> Vec<&str> {
        self.objects.keys().map(String::as_str).collect()
    }

    /// Prepares for the events of a new connection.
    pub fn reconnect(&mut self, start: &Start) {
        (self.is_area, self.is_current) = (start.area.is_some(), false);
        self.missing.clear();
        match self.token {
            Some(_) => self.reported = Some(HashSet::new()),
            None => self.clear(),
        }
    }

    fn clear(&mut self) {
        self.objects.clear();
        self.versions.clear();
        (self.token, self.reported, self.is_current) = (None, None, false);
    }

    /// Applies an event. Panics if it breaks a promise.
    pub fn apply(&mut self, event: &Event) {
        match event.kind() {
            Kind::SnapshotEnd => {}
            Kind::Bookmark => {
                assert!(!event.token.is_empty(), "{event:?}");
                (self.token, self.is_current) = (Some(event.token.clone()), true);
            }
            Kind::Gap => {
                self.clear();
                self.gaps += 1;
            }
            Kind::Degraded => {
                assert!(!event.missing.is_empty(), "{event:?}");
                self.missing.clone_from(&event.missing);
            }
            Kind::Recovered => {
                assert!(!self.missing.is_empty(), "recovered without degraded");
                self.missing.clear();
            }
            Kind::Error | Kind::Unspecified => panic!("the watch has failed: {event:?}"),
            Kind::Put | Kind::Move | Kind::Enter | Kind::Inside => {
                self.check_alternation(event);
                self.update(event);
            }
            Kind::Delete | Kind::Expire | Kind::Exit => {
                self.check_alternation(event);
                self.objects.remove(&event.id);
            }
        }
    }

    fn check_alternation(&mut self, event: &Event) {
        let held = self.objects.get(&event.id);
        let may_repeat = self.reported.as_mut().is_some_and(|ids| ids.insert(event.id.clone()));
        let is_allowed = match (event.kind(), self.is_area) {
            (Kind::Enter | Kind::Inside, true) => held.is_none() || may_repeat,
            (Kind::Exit, true) | (Kind::Delete | Kind::Expire, false) => {
                held.is_some() || may_repeat
            }
            (Kind::Put, false) => true,
            (Kind::Put, true) | (Kind::Move, _) => held.is_some(),
            _ => false,
        };
        assert!(is_allowed, "{event:?} cannot follow {held:?}");
    }

    fn update(&mut self, event: &Event) {
        let object = event.object.as_ref().unwrap_or_else(|| panic!("no object in {event:?}"));
        let newest = self.versions.entry(event.id.clone()).or_default();
        assert!(!object.version.is_empty(), "no version in {event:?}");
        assert!(object.version >= *newest, "the version falls from {newest} in {event:?}");
        newest.clone_from(&object.version);
        let now = Mirrored {
            version: object.version.clone(),
            position: object.position.map(|at| (at.x, at.y)),
            position_version: object.position_version.clone(),
        };
        let may_fall = event.cause() == Cause::Rewound || event.kind() == Kind::Enter;
        if let Some(held) = self.objects.get(&event.id).filter(|_| !may_fall) {
            let is_in_order = now.position_version >= held.position_version;
            assert!(is_in_order, "the position version falls from {held:?} in {event:?}");
        }
        self.objects.insert(event.id.clone(), now);
    }
}

/// Connects to the storage listener at `address`.
pub async fn spatial_client(address: &str) -> Result<SpatialServiceClient<Channel>, Status> {
    spatial_client_as(address, &Credentials::default()).await
}

/// Like [`spatial_client`], with credentials.
pub async fn spatial_client_as(
    address: &str,
    credentials: &Credentials,
) -> Result<SpatialServiceClient<Channel>, Status> {
    let connected = try_channel(&NetNamespace::default(), address, credentials).await;
    connected.map(SpatialServiceClient::new).map_err(|error| Status::unavailable(error.to_string()))
}

/// Starts a watch with versions, from a bookmark if one is given.
pub async fn open(
    address: &str,
    start: &Start,
    token: Option<String>,
) -> Result<Streaming<WatchResponse>, Status> {
    open_as(address, &Credentials::default(), start, token).await
}

/// Like [`open`], with credentials.
pub async fn open_as(
    address: &str,
    credentials: &Credentials,
    start: &Start,
    token: Option<String>,
) -> Result<Streaming<WatchResponse>, Status> {
    let start = Start { token: token.unwrap_or_default(), versions: true, ..start.clone() };
    let request = WatchRequest { request: Some(Request::Start(start)) };
    let mut client = spatial_client_as(address, credentials).await?;
    Ok(client.watch(stream::iter([request])).await?.into_inner())
}

/// A watch that a test reads step by step.
pub struct Watcher {
    pub mirror: Mirror,
    start: Start,
    responses: Streaming<WatchResponse>,
    pending: VecDeque<Event>,
}

impl Watcher {
    /// Starts a watch, and reads its snapshot.
    pub async fn start(address: &str, start: Start) -> Self {
        Self::start_as(address, &Credentials::default(), start).await
    }

    /// Like [`start`](Self::start), with credentials.
    pub async fn start_as(address: &str, credentials: &Credentials, start: Start) -> Self {
        let mut watcher = Self::resume_as(address, credentials, start, Mirror::default()).await;
        watcher.until("the snapshot", |mirror| mirror.is_current).await;
        watcher
    }

    /// Continues from the state of an earlier connection, and reads nothing yet.
    pub async fn resume(address: &str, start: Start, mirror: Mirror) -> Self {
        Self::resume_as(address, &Credentials::default(), start, mirror).await
    }

    /// Like [`resume`](Self::resume), with credentials.
    pub async fn resume_as(
        address: &str,
        credentials: &Credentials,
        start: Start,
        mut mirror: Mirror,
    ) -> Self {
        mirror.reconnect(&start);
        let opened = open_as(address, credentials, &start, mirror.token.clone());
        let responses = within("a watch", RESPONSE_TIMEOUT, opened).await.unwrap();
        Self { mirror, start, responses, pending: VecDeque::new() }
    }

    /// Closes the connection, and returns what [`resume`](Self::resume) needs.
    pub fn disconnect(self) -> (Start, Mirror) {
        (self.start, self.mirror)
    }

    async fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.pending.pop_front() {
                self.mirror.apply(&event);
                return event;
            }
            let response = self.responses.message().await.unwrap();
            self.pending.extend(response.expect("the stream has ended").events);
        }
    }

    async fn find(&mut self, what: &str, is_wanted: impl Fn(&Event) -> bool) -> Event {
        let read = async {
            loop {
                let event = self.next().await;
                if is_wanted(&event) {
                    return event;
                }
            }
        };
        within(what, CONVERGE_TIMEOUT, read).await
    }

    /// Asserts the kind and id of the next event about an object, and returns it.
    pub async fn expect(&mut self, kind: Kind, id: &str) -> Event {
        let event = self.find(&format!("{kind:?} of {id}"), |event| !event.id.is_empty()).await;
        assert_eq!((event.kind(), event.id.as_str()), (kind, id), "{event:?}");
        event
    }

    /// Returns the next event of this kind.
    pub async fn wait_for(&mut self, kind: Kind) -> Event {
        self.find(kind.as_str_name(), |event| event.kind() == kind).await
    }

    /// Reads events until `condition` holds.
    pub async fn until(&mut self, what: &str, condition: impl Fn(&Mirror) -> bool) {
        let read = async {
            while !condition(&self.mirror) {
                self.next().await;
            }
        };
        if tokio::time::timeout(CONVERGE_TIMEOUT, read).await.is_err() {
            panic!("{what}: not within {CONVERGE_TIMEOUT:?}: {:?}", self.mirror);
        }
    }

    /// Applies the events that have arrived.
    pub fn catch_up(&mut self) {
        while self.next().now_or_never().is_some() {}
    }
}

/// A `StreamPositions` call with one batch in flight.
pub struct Mover {
    batches: mpsc::Sender<PositionBatch>,
    acks: Streaming<PositionAck>,
    seq: u64,
}

impl Mover {
    pub async fn connect(address: &str) -> Result<Self, Status> {
        Self::connect_as(address, &Credentials::default()).await
    }

    /// Like [`connect`](Self::connect), with credentials.
    pub async fn connect_as(address: &str, credentials: &Credentials) -> Result<Self, Status> {
        let (batches, receiver) = mpsc::channel(1);
        let mut client = spatial_client_as(address, credentials).await?;
        let call = client.stream_positions(ReceiverStream::new(receiver));
        let acks = within("a position stream", RESPONSE_TIMEOUT, call).await?.into_inner();
        Ok(Self { batches, acks, seq: 0 })
    }

    /// Sends a batch, and returns its acknowledgement.
    pub async fn send<'a>(
        &mut self,
        moves: impl IntoIterator<Item = (&'a str, Point)>,
    ) -> Result<PositionAck, Status> {
        let moves = moves.into_iter().map(|(id, (x, y))| Move {
            id: id.to_owned(),
            position: Some(Position { x, y, z: None }),
            ..Move::default()
        });
        self.seq += 1;
        let ended = || Status::unavailable("the stream has ended");
        let batch = PositionBatch { seq: self.seq, moves: moves.collect(), ..Default::default() };
        self.batches.send(batch).await.map_err(|_| ended())?;
        let ack = within("an acknowledgement", RESPONSE_TIMEOUT, self.acks.message()).await?;
        let ack = ack.ok_or_else(ended)?;
        assert_eq!(ack.seq, self.seq);
        Ok(ack)
    }

    /// Moves one object, and asserts that the move is accepted.
    pub async fn move_to(&mut self, id: &str, to: Point) {
        assert_eq!(self.send([(id, to)]).await.unwrap().refused, []);
    }
}

/// A watch on the objects with a prefix, with their values.
pub fn on_prefix(prefix: &str) -> Start {
    let filter = Filter { prefix: prefix.to_owned(), value: true, ..Filter::default() };
    Start { filter: Some(filter), ..Start::default() }
}

/// A watch on the objects with a prefix in an area.
pub fn on_area(prefix: &str, shape: Shape) -> Start {
    Start { area: Some(Area { shape: Some(shape) }), ..on_prefix(prefix) }
}

pub fn rectangle((min_x, min_y): Point, (max_x, max_y): Point) -> Shape {
    Shape::Box(BoxArea { min_x, min_y, max_x, max_y })
}

pub fn around(id: &str, radius: f64) -> Shape {
    Shape::Around(Around { object_id: id.to_owned(), radius })
}
