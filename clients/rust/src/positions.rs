//! A stream of live moves.

use std::{collections::HashSet, convert::Infallible, pin::pin, time::SystemTime};

use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{sync::watch, time::timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    Call, Client, Error, ErrorDetail, Position,
    attempts::{Attempts, Resend},
    clock::unix_ms,
    move_queue::{MoveQueue, QueuedMove},
    object::FinitePosition,
    socket::{IndexedRefusal, Socket, failure_of, within},
    transport::{Failure, Refusal},
    wire::Base64,
};

const WAITING_MAX: usize = 10_000;
const MESSAGE_MOVES_MAX: usize = 400;
const REFUSED_MAX: usize = 100;
/// A node's limit. Longer ids could make a message too large to ever be accepted.
const ID_BYTES_MAX: usize = 1024;
const DETAIL_BYTES_MAX: usize = 64;

/// A move that a node has refused for good.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct RefusedMove {
    pub id: String,
    /// The error code, such as `NOT_FOUND`.
    pub code: String,
    #[serde(default)]
    pub message: String,
    position: Option<FinitePosition>,
}

impl RefusedMove {
    /// For the code `TOO_FAR`, returns the position that the object has.
    pub fn position(&self) -> Option<Position> {
        self.position.map(|position| position.0)
    }
}

/// Sends live moves from a task, and reconnects by itself. Dropping it drops the unsent moves.
#[derive(Debug)]
pub struct Positions {
    client: Client,
    state: watch::Sender<State>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    waiting: MoveQueue,
    /// In the order of their message.
    in_flight: Vec<QueuedMove>,
    upsert: bool,
    refused: Vec<RefusedMove>,
    error: Option<Error>,
}

impl Client {
    /// Opens a stream of live moves, for objects that move many times a second.
    pub fn positions(&self) -> Call<'static, Positions> {
        Call::new(self, |target| async move {
            let mut attempts = Attempts::new(&target.client, Resend::Read, target.deadline());
            let socket = connect(&target.client, &mut attempts).await?;
            let (client, state) = (target.client, watch::Sender::new(State::default()));
            let sender = Sender { client: client.clone(), state: state.clone() };
            let task = tokio::spawn(async move {
                let Err(error) = sender.run(socket).await;
                sender.state.send_modify(|state| state.error = Some(error));
            });
            Ok(Positions { client, state, _task: AbortOnDropHandle::new(task) })
        })
    }
}

impl Positions {
    /// Queues a move, in place of any unsent one of the same object. It fails if 10,000 other
    /// moves are waiting, or the stream has been refused for good.
    pub fn send(&self, id: impl Into<String>, position: impl Into<Position>) -> Result<(), Error> {
        self.queue(id.into(), position.into(), None, None)
    }

    /// Like [`send`](Self::send), with a payload of up to 64 bytes, such as heading and speed.
    pub fn send_with_detail(
        &self,
        id: impl Into<String>,
        position: impl Into<Position>,
        detail: impl Into<Bytes>,
    ) -> Result<(), Error> {
        self.queue(id.into(), position.into(), Some(detail.into()), None)
    }

    /// Queues a position with the time at which the device has recorded it. Such a move replaces
    /// none and is never replaced. If the object has a newer position, [`flush`](Self::flush) yields
    /// the move with the code `FAILED_PRECONDITION`.
    pub fn send_recorded(
        &self,
        id: impl Into<String>,
        position: impl Into<Position>,
        recorded_at: SystemTime,
    ) -> Result<(), Error> {
        self.queue(id.into(), position.into(), None, Some(recorded_at))
    }

    /// Like [`send_recorded`](Self::send_recorded), with a payload of up to 64 bytes.
    pub fn send_recorded_with_detail(
        &self,
        id: impl Into<String>,
        position: impl Into<Position>,
        recorded_at: SystemTime,
        detail: impl Into<Bytes>,
    ) -> Result<(), Error> {
        self.queue(id.into(), position.into(), Some(detail.into()), Some(recorded_at))
    }

    /// Whether the moves create missing objects, with an empty value.
    #[must_use]
    pub fn upsert(self, upsert: bool) -> Self {
        self.state.send_modify(|state| state.upsert = upsert);
        self
    }

    fn queue(
        &self,
        id: String,
        position: Position,
        detail: Option<Bytes>,
        recorded_at: Option<SystemTime>,
    ) -> Result<(), Error> {
        check_size("a detail", detail.as_ref().map_or(0, Bytes::len), DETAIL_BYTES_MAX)?;
        check_size("an id", id.len(), ID_BYTES_MAX)?;
        let recorded_at_ms = recorded_at.map(unix_ms);
        // A node would take 0 for no time.
        if recorded_at_ms == Some(0) {
            let message = format!(
                "the move of {id:?} is recorded at or before the Unix epoch; give the device's time"
            );
            return Err(Error::invalid(message));
        }
        let new = QueuedMove {
            id,
            position: position.checked()?,
            detail: detail.map(Base64),
            recorded_at_ms,
        };
        let mut result = Ok(());
        self.state.send_modify(|state| result = state.add(new));
        result
    }

    /// Waits until all moves are acknowledged. Yields those that were refused since the last flush,
    /// at most 100.
    pub fn flush(&self) -> Call<'_, Vec<RefusedMove>> {
        Call::new(&self.client, move |target| async move {
            let is_done = |state: &State| {
                state.error.is_some() || (state.waiting.is_empty() && state.in_flight.is_empty())
            };
            let mut changes = self.state.subscribe();
            if timeout_at(target.deadline(), changes.wait_for(is_done)).await.is_err() {
                let late = "not all moves were acknowledged before the deadline";
                return Err(Error::OutcomeUnknown(ErrorDetail::new(late)));
            }
            let mut result = Ok(Vec::new());
            self.state.send_modify(|state| {
                result = state.error.clone().map_or(Ok(std::mem::take(&mut state.refused)), Err);
            });
            result
        })
    }
}

fn check_size(what: &str, size_bytes: usize, bytes_max: usize) -> Result<(), Error> {
    match size_bytes <= bytes_max {
        true => Ok(()),
        false => {
            Err(Error::invalid(format!("{what} has {size_bytes} bytes; the limit is {bytes_max}")))
        }
    }
}

impl State {
    fn add(&mut self, new: QueuedMove) -> Result<(), Error> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if self.waiting.len() >= WAITING_MAX && !self.waiting.replaces(&new) {
            let full = format!("{WAITING_MAX} moves are waiting; flush first");
            return Err(Error::Unavailable(ErrorDetail::new(full)));
        }
        self.waiting.add(new);
        Ok(())
    }

    /// Puts the oldest moves in flight, and returns them for a message.
    fn take(&mut self) -> Value {
        self.in_flight = self.waiting.take(MESSAGE_MOVES_MAX);
        json!(self.in_flight)
    }

    fn resend_all(&mut self) {
        self.waiting.put_back(std::mem::take(&mut self.in_flight));
    }

    /// Ends the flight of a message. Returns a refusal if all its moves must be resent.
    fn settle(&mut self, refusals: Vec<IndexedRefusal>) -> Option<Refusal> {
        let mut first = None;
        let mut indexes = HashSet::new();
        for IndexedRefusal { index, refused } in refusals {
            let refusal = Refusal::of_code(refused.code.clone(), refused.message.clone());
            if refusal.is_transient() || refusal.status == StatusCode::UNAUTHORIZED {
                first.get_or_insert(refusal);
                indexes.insert(index);
            } else if self.refused.len() < REFUSED_MAX {
                self.refused.push(refused);
            }
        }
        let is_all_resent = indexes.len() == self.in_flight.len();
        let sent = std::mem::take(&mut self.in_flight).into_iter().enumerate();
        let again = sent.filter_map(|(index, it)| indexes.contains(&index).then_some(it));
        self.waiting.put_back(again.collect());
        first.filter(|_| is_all_resent)
    }
}

async fn connect(client: &Client, attempts: &mut Attempts) -> Result<Socket, Error> {
    loop {
        let attempt = attempts.begin().await?;
        match Socket::open(client, &attempt).await {
            Ok(socket) => return Ok(socket),
            Err(failure) => attempts.failed(&attempt, failure).await?,
        }
    }
}

/// The task of a stream.
struct Sender {
    client: Client,
    state: watch::Sender<State>,
}

impl Sender {
    async fn run(&self, socket: Socket) -> Result<Infallible, Error> {
        let (mut open, mut attempts) = (Some(socket), Attempts::of_reconnection(&self.client));
        loop {
            self.wait_for_moves(&mut open).await;
            let mut socket = match open.take() {
                Some(socket) => socket,
                None => connect(&self.client, &mut attempts).await?,
            };
            let Err(failure) = self.exchange(&mut socket).await else {
                (open, attempts) = (Some(socket), Attempts::of_reconnection(&self.client));
                continue;
            };
            self.state.send_modify(State::resend_all);
            let attempt = socket.attempt.clone();
            let is_overload = matches!(&failure, Failure::Refused(it) if it.status == 429);
            open = is_overload.then_some(socket);
            attempts.failed(&attempt, failure).await?;
        }
    }

    /// Meanwhile it responds to pings. A node closes an idle socket, which is no failure.
    async fn wait_for_moves(&self, open: &mut Option<Socket>) {
        let mut changes = self.state.subscribe();
        let mut moves = pin!(async {
            let _ = changes.wait_for(|state| !state.waiting.is_empty()).await;
        });
        while let Some(socket) = open {
            tokio::select! {
                biased;
                reply = socket.receive() => if reply.is_err() { *open = None },
                () = &mut moves => return,
            }
        }
        moves.await;
    }

    /// Sends one message, and waits for its acknowledgement.
    async fn exchange(&self, socket: &mut Socket) -> Result<(), Failure> {
        let mut moves = Value::Null;
        self.state.send_modify(|state| moves = state.take());
        // One message is in flight, so its number only has to differ from 0.
        let upsert = self.state.borrow().upsert;
        let message = json!({ "positions": { "seq": 1, "moves": moves, "upsert": upsert } });
        socket.send(message.to_string()).await?;
        let ack = async {
            loop {
                let mut reply = socket.receive().await?;
                match (reply.acks.pop(), reply.events.iter().find_map(failure_of)) {
                    (Some(ack), _) => return Ok(ack),
                    (None, Some(failure)) => return Err(failure),
                    (None, None) => {}
                }
            }
        };
        let ack = within(self.client.0.settings.attempt_timeout, ack).await?;
        let mut refusal = None;
        self.state.send_modify(|state| refusal = state.settle(ack.refused));
        refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
    }
}
