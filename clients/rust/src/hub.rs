//! The WebSocket that a client's watches share. Each watch has a channel on it, and reconnects by itself.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use serde_json::{Map, Value, json};
use tokio::{
    runtime::{self, Handle},
    sync::{mpsc, watch},
    time::{sleep_until, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    Client,
    attempts::Attempt,
    clock::after,
    operator::WatchEvent,
    socket::{SILENCE_MAX, Socket, failure_of},
    transport::{Failure, Refusal},
};

/// The socket is not read while every channel has this much unread.
const PAUSE_BYTES: usize = 256 << 10;
/// A channel with more unread ends, and its watch gets a socket of its own.
const UNREAD_BYTES_MAX: usize = 16 << 20;
/// A node closes the socket after a larger message.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

type Received = Result<(Vec<WatchEvent>, usize), Failure>;

/// It closes with its last channel.
pub(crate) struct Hub {
    attempt: Attempt,
    /// The runtime of its task. A watch on another would stall whenever that one is idle.
    runtime: runtime::Id,
    state: watch::Sender<State>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct State {
    inboxes: HashMap<u32, Inbox>,
    last_number: u32,
    /// The messages to send, each with the number of its channel.
    unsent: Vec<(u32, String)>,
    /// The number of messages received.
    received: u64,
    /// Whether it takes no more channels.
    is_retired: bool,
}

struct Inbox {
    sender: mpsc::UnboundedSender<Received>,
    unread_bytes: usize,
}

/// The events of one watch at one node.
pub(crate) struct Channel {
    hub: Arc<Hub>,
    number: u32,
    receiver: mpsc::UnboundedReceiver<Received>,
}

impl Hub {
    fn open(client: &Client, attempt: &Attempt) -> Arc<Self> {
        let state = watch::Sender::new(State::default());
        // The socket outlasts the deadline of its first watch.
        let attempt = attempt.without_deadline();
        let (client, opening, shared) = (client.clone(), attempt.clone(), state.clone());
        let task = tokio::spawn(async move {
            let Err(failure) = serve(&client, &opening, &shared).await;
            shared.send_modify(|state| {
                state.is_retired = true;
                for (_, inbox) in state.inboxes.drain() {
                    let _ = inbox.sender.send(Err(copy(&failure)));
                }
            });
        });
        Arc::new(Self {
            attempt,
            runtime: Handle::current().id(),
            state,
            _task: AbortOnDropHandle::new(task),
        })
    }

    /// Adds a channel, unless the hub is retired.
    fn join(self: Arc<Self>) -> Option<Channel> {
        #[allow(clippy::disallowed_methods, reason = "`UNREAD_BYTES_MAX` limits it")]
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut number = None;
        self.state.send_modify(|state| {
            number = state.last_number.checked_add(1).filter(|_| !state.is_retired);
            if let Some(number) = number {
                state.last_number = number;
                state.inboxes.insert(number, Inbox { sender, unread_bytes: 0 });
            }
        });
        Some(Channel { hub: self, number: number?, receiver })
    }
}

fn copy(failure: &Failure) -> Failure {
    match failure {
        Failure::Refused(refusal) => Failure::Refused(refusal.clone()),
        other => Failure::broken(other.to_string()),
    }
}

/// Runs the socket until it fails.
async fn serve(
    client: &Client,
    attempt: &Attempt,
    state: &watch::Sender<State>,
) -> Result<std::convert::Infallible, Failure> {
    let (mut socket, mut changes) = (Socket::open(client, attempt).await?, state.subscribe());
    let mut silence_end = after(SILENCE_MAX);
    loop {
        let mut unsent = Vec::new();
        state.send_if_modified(|state| {
            unsent = std::mem::take(&mut state.unsent);
            false
        });
        for (_, message) in unsent {
            socket.send(message).await?;
        }
        let is_paused = state.borrow().inboxes.values().all(|it| it.unread_bytes >= PAUSE_BYTES);
        let has_work = async {
            let is_read =
                |state: &State| state.inboxes.values().any(|it| it.unread_bytes < PAUSE_BYTES);
            let _ =
                changes.wait_for(|it| !it.unsent.is_empty() || (is_paused && is_read(it))).await;
        };
        let reply = tokio::select! {
            biased;
            () = has_work => None,
            reply = socket.receive(), if !is_paused => Some(reply?),
            // Each send interrupts the socket's own wait.
            () = sleep_until(silence_end), if !is_paused => {
                return Err(Failure::Timeout { waited: SILENCE_MAX, is_sent: true });
            }
        };
        if is_paused || reply.is_some() {
            silence_end = after(SILENCE_MAX);
        }
        let Some(reply) = reply else { continue };
        let event_bytes = reply.size_bytes / reply.events.len().max(1);
        let mut by_number = HashMap::<u32, Vec<_>>::new();
        for event in reply.events {
            let number = event.watch.unwrap_or(0);
            match failure_of(&event).filter(|_| number == 0) {
                Some(failure) => return Err(failure),
                None => by_number.entry(number).or_default().push(event),
            }
        }
        state.send_modify(|state| {
            state.received += 1;
            for (number, events) in by_number {
                state.deliver(number, events.len() * event_bytes, events);
            }
        });
    }
}

impl State {
    fn deliver(&mut self, number: u32, size_bytes: usize, events: Vec<WatchEvent>) {
        let Some(inbox) = self.inboxes.get_mut(&number) else { return };
        inbox.unread_bytes += size_bytes;
        let _ = inbox.sender.send(Ok((events, size_bytes)));
        if inbox.unread_bytes > UNREAD_BYTES_MAX {
            self.cancel(number);
        }
    }

    fn cancel(&mut self, number: u32) {
        if self.inboxes.remove(&number).is_some() {
            self.unsent.push((number, json!({ "cancel": { "watch": number } }).to_string()));
        }
    }
}

impl Channel {
    /// Joins the client's socket to the attempt's node, or opens one. With `is_alone`, no other channel
    /// shares it.
    pub fn open(client: &Client, attempt: &Attempt, is_alone: bool) -> Self {
        let mut shared = client.0.hubs.lock();
        shared.retain(|hub| hub.strong_count() > 0);
        let fits = |hub: &Arc<Hub>| {
            hub.attempt.node.transport.url() == attempt.node.transport.url()
                && hub.attempt.authorization == attempt.authorization
                && hub.runtime == Handle::current().id()
        };
        let joined = shared
            .iter()
            .filter(|_| !is_alone)
            .filter_map(Weak::upgrade)
            .filter(fits)
            .find_map(Hub::join);
        if let Some(channel) = joined {
            return channel;
        }
        loop {
            let hub = Hub::open(client, attempt);
            shared.extend((!is_alone).then(|| Arc::downgrade(&hub)));
            if let Some(channel) = hub.join() {
                return channel;
            }
        }
    }

    /// Returns the first events. A socket that was open already has had no handshake to prove its node alive, so it
    /// fails if it stays silent for `limit`.
    pub async fn receive_first(&mut self, limit: Duration) -> Result<Vec<WatchEvent>, Failure> {
        let before = self.hub.state.borrow().received;
        let received = match timeout(limit, self.receive()).await {
            Ok(received) => received,
            Err(_) if before > 0 && self.hub.state.borrow().received == before => {
                return Err(Failure::Timeout { waited: limit, is_sent: true });
            }
            Err(_) => self.receive().await,
        };
        received.unwrap_or_else(|| Ok(Vec::new()))
    }

    /// Sends `start` or `update`. A newer update replaces one that is not sent yet.
    pub fn send(&self, kind: &str, mut members: Map<String, Value>) -> Result<(), Failure> {
        members.insert("watch".to_owned(), self.number.into());
        let message = json!({ kind: members }).to_string();
        if message.len() > MESSAGE_BYTES_MAX {
            let detail = format!(
                "the watch has more than {MESSAGE_BYTES_MAX} bytes; store its shape as a fence"
            );
            return Err(Refusal::of_code("TOO_LARGE".to_owned(), detail).into());
        }
        self.hub.state.send_modify(|state| {
            state.unsent.retain(|(number, text)| {
                *number != self.number || !text.starts_with(r#"{"update""#)
            });
            state.unsent.push((self.number, message));
        });
        Ok(())
    }

    /// Returns the next events; `None` if too many were unread. It is safe to cancel.
    pub async fn receive(&mut self) -> Option<Result<Vec<WatchEvent>, Failure>> {
        Some(self.receiver.recv().await?.map(|(events, size_bytes)| {
            self.hub.state.send_modify(|state| {
                state
                    .inboxes
                    .get_mut(&self.number)
                    .into_iter()
                    .for_each(|it| it.unread_bytes -= size_bytes);
            });
            events
        }))
    }

    /// Has later channels use another socket, since this one may be full or dead.
    pub fn retire(&self) {
        self.hub.state.send_modify(|state| state.is_retired = true);
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.hub.state.send_modify(|state| state.cancel(self.number));
    }
}
