//! A stream of live moves.

use std::{
    collections::{HashMap, VecDeque},
    convert::Infallible,
    pin::pin,
};

use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{sync::watch, time::timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    Call, Client, Error, ErrorDetail, Position,
    attempts::{Attempts, Resend},
    socket::{Socket, failure_of, within},
    transport::{Failure, Refusal},
    wire::Base64,
};

const WAITING_MAX: usize = 10_000;
const MESSAGE_MOVES_MAX: usize = 400;
const REFUSED_MAX: usize = 100;
/// A node's limit. Longer ids could make a message too large to ever be accepted.
const ID_BYTES_MAX: usize = 1024;
const DETAIL_BYTES_MAX: usize = 64;

/// A position and its payload.
type Spot = (Position, Option<Base64>);

/// A move that a node has refused for good.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct RefusedMove {
    pub id: String,
    /// The error code, such as `NOT_FOUND`.
    pub code: String,
    #[serde(default)]
    pub message: String,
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
    /// The keys of `waiting`, oldest first.
    order: VecDeque<String>,
    waiting: HashMap<String, Spot>,
    in_flight: HashMap<String, Spot>,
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
    /// objects are waiting, or the stream has been refused for good.
    pub fn send(&self, id: impl Into<String>, position: impl Into<Position>) -> Result<(), Error> {
        self.queue(id.into(), (position.into().checked()?, None))
    }

    /// Like [`send`](Self::send), with a payload of up to 64 bytes, such as heading and speed.
    pub fn send_with_detail(
        &self,
        id: impl Into<String>,
        position: impl Into<Position>,
        detail: impl Into<Bytes>,
    ) -> Result<(), Error> {
        let detail = detail.into();
        if detail.len() > DETAIL_BYTES_MAX {
            let size = detail.len();
            return Err(Error::invalid(format!(
                "a detail has {size} bytes; the limit is {DETAIL_BYTES_MAX}"
            )));
        }
        self.queue(id.into(), (position.into().checked()?, Some(Base64(detail))))
    }

    /// Whether the moves create missing objects, with an empty value.
    #[must_use]
    pub fn upsert(self, upsert: bool) -> Self {
        self.state.send_modify(|state| state.upsert = upsert);
        self
    }

    fn queue(&self, id: String, position: Spot) -> Result<(), Error> {
        let mut result = Ok(());
        if id.len() > ID_BYTES_MAX {
            let size = id.len();
            return Err(Error::invalid(format!(
                "an id has {size} bytes; the limit is {ID_BYTES_MAX}"
            )));
        }
        self.state.send_modify(|state| result = state.add(id, position));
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

impl State {
    fn add(&mut self, id: String, position: Spot) -> Result<(), Error> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if self.waiting.len() >= WAITING_MAX && !self.waiting.contains_key(&id) {
            let full = format!("the moves of {WAITING_MAX} objects are waiting; flush first");
            return Err(Error::Unavailable(ErrorDetail::new(full)));
        }
        if self.waiting.insert(id.clone(), position).is_none() {
            self.order.push_back(id);
        }
        Ok(())
    }

    /// Puts the oldest moves in flight, and returns them for a message.
    fn take(&mut self) -> Vec<Value> {
        let ids = self.order.drain(..self.order.len().min(MESSAGE_MOVES_MAX));
        self.in_flight = ids.filter_map(|id| self.waiting.remove_entry(&id)).collect();
        let encode = |(id, (at, detail)): (&String, &Spot)| match detail {
            Some(detail) => json!({ "id": id, "position": at, "detail": detail }),
            None => json!({ "id": id, "position": at }),
        };
        self.in_flight.iter().map(encode).collect()
    }

    /// Queues a move in flight again, unless there is a newer one.
    fn resend(&mut self, id: String) {
        if let Some(position) = self.in_flight.remove(&id)
            && !self.waiting.contains_key(&id)
        {
            self.order.push_back(id.clone());
            self.waiting.insert(id, position);
        }
    }

    fn resend_all(&mut self) {
        let ids: Vec<_> = self.in_flight.keys().cloned().collect();
        ids.into_iter().for_each(|id| self.resend(id));
    }

    /// Ends the flight of a message. Returns a refusal if all its moves must be resent.
    fn settle(&mut self, refused: Vec<RefusedMove>) -> Option<Refusal> {
        let mut first = None;
        for refused in refused {
            let refusal = Refusal::of_code(refused.code.clone(), refused.message.clone());
            if refusal.is_transient() || refusal.status == StatusCode::UNAUTHORIZED {
                first.get_or_insert(refusal);
                self.resend(refused.id);
            } else if self.refused.len() < REFUSED_MAX {
                self.refused.push(refused);
            }
        }
        let is_all_resent = std::mem::take(&mut self.in_flight).is_empty();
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
        let mut moves = Vec::new();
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
