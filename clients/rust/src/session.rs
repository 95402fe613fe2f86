//! The connections of one watch: bookmarks, reconnection and resumption.

use std::collections::VecDeque;

use http::StatusCode;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use crate::{
    Client, Error, Event, EventKind,
    attempts::{Attempt, Attempts, Resend},
    clock::{FOREVER, after, until},
    socket::{Socket, failure_of, within},
    transport::Failure,
    wire::WatchEvent,
};

pub(crate) struct Session {
    client: Client,
    /// The message `start`, without a token.
    start: Map<String, Value>,
    with_values: bool,
    attempts: Attempts,
    socket: Option<Socket>,
    /// The rest of the last message.
    received: VecDeque<WatchEvent>,
    bookmark: Option<String>,
}

impl Session {
    pub async fn start(
        client: Client,
        start: Map<String, Value>,
        with_values: bool,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let attempts = Attempts::new(&client, Resend::Read, deadline);
        let (socket, received, bookmark) = (None, VecDeque::new(), None);
        let mut session = Self { client, start, with_values, attempts, socket, received, bookmark };
        session.connect(deadline).await?;
        session.attempts = Attempts::of_reconnection(&session.client);
        Ok(session)
    }

    pub async fn next(&mut self) -> Result<Event, Error> {
        loop {
            let Some(socket) = &mut self.socket else {
                self.connect(after(FOREVER)).await?;
                match self.bookmark {
                    Some(_) => continue,
                    None => return Ok(Event::bare(EventKind::Gap)),
                }
            };
            let failure = match self.received.pop_front() {
                Some(event) => match failure_of(&event) {
                    Some(failure) => failure,
                    None => match self.accept(event) {
                        Some(event) => return Ok(event),
                        None => continue,
                    },
                },
                None => match socket.receive().await {
                    Ok(reply) => {
                        self.received = reply.events.into();
                        continue;
                    }
                    Err(failure) => failure,
                },
            };
            if let Some(Socket { attempt, .. }) = self.socket.take() {
                self.attempts.failed(&attempt, failure).await?;
            }
            return Ok(Event::bare(EventKind::Disconnected));
        }
    }

    /// Returns the event for the caller, unless it is a bookmark or of a kind that is newer than
    /// this client.
    fn accept(&mut self, event: WatchEvent) -> Option<Event> {
        if event.kind == "bookmark" {
            self.bookmark = event.token;
            return None;
        }
        let kind = serde_json::from_value(event.kind.as_str().into()).ok()?;
        match kind {
            // A resumption from the old bookmark would not complete the snapshot that follows.
            EventKind::Gap => self.bookmark = None,
            EventKind::SnapshotEnd => self.attempts = Attempts::of_reconnection(&self.client),
            _ => {}
        }
        Some(Event::new(kind, event, self.with_values))
    }

    /// Starts the watch at a node. It clears the bookmark if the node refuses that.
    async fn connect(&mut self, deadline: Instant) -> Result<(), Error> {
        loop {
            let attempt = self.attempts.begin().await?;
            match self.start_at(&attempt, deadline).await {
                Ok(()) => return Ok(()),
                Err(Failure::Refused(refusal))
                    if refusal.status == StatusCode::BAD_REQUEST && self.bookmark.is_some() =>
                {
                    self.bookmark = None;
                }
                Err(failure) => self.attempts.failed(&attempt, failure).await?,
            }
        }
    }

    async fn start_at(&mut self, attempt: &Attempt, deadline: Instant) -> Result<(), Failure> {
        let mut start = self.start.clone();
        start.extend(self.bookmark.clone().map(|token| ("token".to_owned(), token.into())));
        let mut socket = Socket::open(&self.client, attempt).await?;
        socket.send(&json!({ "start": start })).await?;
        let events = within(until(deadline), socket.receive()).await?.events;
        if let Some(failure) = events.first().and_then(failure_of) {
            return Err(failure);
        }
        (self.socket, self.received) = (Some(socket), events.into());
        Ok(())
    }
}
