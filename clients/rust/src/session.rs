//! The connections of one watch: bookmarks, reconnection and resumption.

use std::collections::VecDeque;

use http::StatusCode;
use serde_json::{Map, Value};
use tokio::{sync::watch, time::Instant};

use crate::{
    Client, Error, Event, EventKind,
    attempts::{Attempt, Attempts, Resend},
    clock::{FOREVER, after, until},
    hub::Channel,
    operator::WatchEvent,
    socket::{failure_of, within},
    transport::Failure,
};

/// What a watch shares with its owner.
#[derive(Debug, Clone, Default)]
pub(crate) struct Controls {
    /// The area that replaces that of the start.
    pub area: watch::Sender<Option<Value>>,
    /// The last bookmark before the events that are not consumed.
    pub bookmark: watch::Sender<Option<String>>,
}

pub(crate) struct Session {
    client: Client,
    /// The message `start`, without a token.
    start: Map<String, Value>,
    with_values: bool,
    controls: Controls,
    areas: watch::Receiver<Option<Value>>,
    attempts: Attempts,
    channel: Option<(Channel, Attempt)>,
    /// Whether it has been too slow to share a socket.
    is_alone: bool,
    /// Whether the consumer may have objects, so that a start without a bookmark is a gap.
    has_state: bool,
    /// The rest of the last message.
    received: VecDeque<WatchEvent>,
}

impl Session {
    pub async fn start(
        client: Client,
        (start, with_values): (Map<String, Value>, bool),
        controls: Controls,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let has_state = controls.bookmark.borrow().is_some();
        let mut session = Self {
            attempts: Attempts::new(&client, Resend::Read, deadline),
            areas: controls.area.subscribe(),
            client,
            start,
            with_values,
            controls,
            channel: None,
            is_alone: false,
            has_state,
            received: VecDeque::new(),
        };
        session.connect(deadline).await?;
        session.attempts = Attempts::of_reconnection(&session.client);
        Ok(session)
    }

    pub async fn next(&mut self) -> Result<Event, Error> {
        loop {
            let Some((channel, _)) = &mut self.channel else {
                self.connect(after(FOREVER)).await?;
                continue;
            };
            let received = match self.received.pop_front() {
                Some(event) => match failure_of(&event) {
                    Some(failure) => Some(Err(failure)),
                    None => match self.accept(event) {
                        Some(event) => return Ok(event),
                        None => continue,
                    },
                },
                None => tokio::select! {
                    biased;
                    Ok(()) = self.areas.changed() => {
                        let area = self.areas.borrow().clone().map(|area| ("area".to_owned(), area));
                        Some(channel.send("update", Map::from_iter(area)).map(|()| Vec::new()))
                    }
                    received = channel.receive() => received,
                },
            };
            match received {
                Some(Ok(events)) => {
                    self.received = events.into();
                    continue;
                }
                Some(Err(failure)) => self.fail(failure).await?,
                None => (self.channel, self.is_alone) = (None, true),
            }
            return Ok(Event::bare(EventKind::Disconnected));
        }
    }

    /// Drops the channel, and waits until the next attempt is due.
    async fn fail(&mut self, failure: Failure) -> Result<(), Error> {
        let Some((channel, attempt)) = self.channel.take() else { return Ok(()) };
        // After any other refusal the socket is sound, and a subject may have only a few.
        if !matches!(&failure, Failure::Refused(it) if !it.detail.contains("limits.connectionWatches"))
        {
            channel.retire();
        }
        drop(channel);
        self.attempts.failed(&attempt, failure).await
    }

    /// Returns the event for the caller, unless it is a bookmark or of a kind that is newer than
    /// this client.
    fn accept(&mut self, event: WatchEvent) -> Option<Event> {
        if event.kind == "bookmark" {
            event.message.inspect(|warning| tracing::warn!("{warning}"));
            self.controls.bookmark.send_replace(event.token);
            return None;
        }
        let kind = serde_json::from_value(event.kind.as_str().into()).ok()?;
        match kind {
            // A resumption from the old bookmark would not complete the snapshot that follows.
            EventKind::Gap => drop(self.controls.bookmark.send_replace(None)),
            EventKind::SnapshotEnd => self.attempts = Attempts::of_reconnection(&self.client),
            _ => {}
        }
        Some(Event::new(kind, event, self.with_values))
    }

    /// Starts the watch at a node. It clears the bookmark if the node refuses that.
    async fn connect(&mut self, deadline: Instant) -> Result<(), Error> {
        loop {
            let attempt = self.attempts.begin().await?;
            match self.start_at(attempt, deadline).await {
                Ok(()) => return Ok(()),
                Err(Failure::Refused(refusal))
                    if refusal.status == StatusCode::BAD_REQUEST
                        && self.controls.bookmark.send_replace(None).is_some() => {}
                Err(failure) => self.fail(failure).await?,
            }
        }
    }

    async fn start_at(&mut self, attempt: Attempt, deadline: Instant) -> Result<(), Failure> {
        let (mut start, bookmark) = (self.start.clone(), self.controls.bookmark.borrow().clone());
        let is_gap = self.has_state && bookmark.is_none();
        start.extend(bookmark.map(|token| ("token".to_owned(), token.into())));
        start.extend(is_gap.then(|| ("snapshot".to_owned(), true.into())));
        start.extend(self.areas.borrow_and_update().clone().map(|area| ("area".to_owned(), area)));
        let channel = Channel::open(&self.client, &attempt, self.is_alone);
        let (channel, _) = self.channel.insert((channel, attempt));
        channel.send("start", start)?;
        let first = channel.receive_first(self.client.0.settings.attempt_timeout);
        let events = within(until(deadline), first).await?;
        if let Some(failure) = events.first().and_then(failure_of) {
            return Err(failure);
        }
        let gap = is_gap.then(|| WatchEvent { kind: "gap".to_owned(), ..WatchEvent::default() });
        (self.received, self.has_state) = (gap.into_iter().chain(events).collect(), true);
        Ok(())
    }
}
