//! The messages of a `watcher` actor.

use strum::IntoStaticStr;
use tokio::sync::{mpsc, watch};

use nomad_core::watch::{ConnectionId, WatchCommand, WatchError, WatchEvent, WatcherEvent};
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

/// One tick's events for a connection, each with the number of its watch.
pub type EventBatch = Vec<(u32, WatchEvent)>;

/// The actor's end of a client's stream. If it is dropped without a reason, the stream ends as
/// interrupted.
#[derive(Debug)]
pub struct ClientSink {
    pub batches: mpsc::Sender<EventBatch>,
    pub closed: watch::Sender<Option<WatchError>>,
}

impl ClientSink {
    pub(crate) fn close(self, reason: WatchError) {
        self.closed.send_replace(Some(reason));
    }
}

#[derive(Debug, IntoStaticStr)]
pub enum WatcherMsg {
    /// Tell: a client has opened a stream.
    Open { connection: ConnectionId, sink: ClientSink },
    /// Ask: starts, updates or cancels the watch with this number.
    Command {
        connection: ConnectionId,
        watch: u32,
        command: WatchCommand,
        reply: Reply<Result<(), WatchError>>,
    },
    /// Tell: the client has gone.
    Close { connection: ConnectionId },
    /// Ask: sends a bookmark on every watch, and ends all streams.
    Stop { reply: Reply<()> },
    /// Tell: a completion, view change or tick.
    Driver(DriverMessage<WatcherCompletion>),
}

/// The result of an effect.
#[derive(Debug)]
pub struct WatcherCompletion(pub(crate) WatcherEvent);

impl Traceable for WatcherCompletion {
    fn kind(&self) -> &'static str {
        match self.0 {
            WatcherEvent::Queried { .. } => "Queried",
            WatcherEvent::Read { .. } => "Read",
            WatcherEvent::GeofenceLoaded { .. } => "GeofenceLoaded",
            _ => "Responded",
        }
    }
}

impl Traceable for WatcherMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Driver(driver_message) => driver_message.kind(),
            other => other.into(),
        }
    }
}

actor_message!(WatcherMsg, completion: WatcherCompletion, asks: Command);
