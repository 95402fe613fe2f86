//! One WebSocket to one node. Its envelope is not in the OpenAPI document, but its events are.

use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _};
use http::header;
use serde::Deserialize;
use tokio::time::timeout;
use tokio_tungstenite::{
    WebSocketStream, client_async_with_config,
    tungstenite::{
        self, Message,
        client::IntoClientRequest as _,
        protocol::{WebSocketConfig, frame::coding::CloseCode},
    },
};

use crate::{
    Client, RefusedMove,
    attempts::Attempt,
    operator::WatchEvent,
    transport::{ClientStream, Failure, RESPONSE_BYTES_MAX, Refusal},
};

/// A node pings every 15 s.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The size of one read. The library's default is 128 KiB per connection.
const READ_BYTES: usize = 16 << 10;

/// A message from the node.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Reply {
    pub events: Vec<WatchEvent>,
    pub acks: Vec<Ack>,
    pub holds: Vec<HoldStatus>,
    #[serde(skip)]
    pub size_bytes: usize,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct HoldStatus {
    /// Empty unless the hold is refused or lost.
    pub code: String,
    pub message: String,
    pub released: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Ack {
    #[serde(default)]
    pub refused: Vec<IndexedRefusal>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct IndexedRefusal {
    /// The move's place in its message, which can have several moves of one id.
    #[serde(default)]
    pub index: usize,
    #[serde(flatten)]
    pub refused: RefusedMove,
}

/// Returns the failure that an `error` event reports.
pub(crate) fn failure_of(event: &WatchEvent) -> Option<Failure> {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    (event.kind == "error")
        .then(|| Refusal::of_code(text(&event.code), text(&event.message)).into())
}

pub(crate) struct Socket {
    stream: WebSocketStream<ClientStream>,
    client: Client,
    /// The attempt that opened it.
    pub attempt: Attempt,
}

/// Opens the WebSocket at `/nomad/v1/{name}`.
pub(crate) async fn connect(
    attempt: &Attempt,
    name: &str,
    limit: Duration,
) -> Result<WebSocketStream<ClientStream>, Failure> {
    let connector = attempt.node.transport.connector();
    let handshake = async {
        let url = format!("ws://{}{}/nomad/v1/{name}", connector.authority(), attempt.node.path());
        let mut request = url.into_client_request().map_err(Failure::broken)?;
        let authorization = attempt.authorization.clone();
        request.headers_mut().extend(authorization.map(|it| (header::AUTHORIZATION, it)));
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .max_message_size(Some(RESPONSE_BYTES_MAX))
            .max_frame_size(Some(RESPONSE_BYTES_MAX));
        let stream = connector.connect().await.map_err(Failure::broken)?;
        match client_async_with_config(request, stream, Some(config)).await {
            Ok((stream, _)) => Ok(stream),
            Err(tungstenite::Error::Http(response)) => {
                let body = response.body().as_deref().unwrap_or_default();
                Err(Refusal::read(response.status(), response.headers(), body).into())
            }
            Err(error) => Err(Failure::broken(error)),
        }
    };
    within(limit, handshake).await
}

impl Socket {
    pub async fn open(client: &Client, attempt: &Attempt) -> Result<Self, Failure> {
        let stream = connect(attempt, "watch", attempt.limit).await?;
        Ok(Self { stream, client: client.clone(), attempt: attempt.clone() })
    }

    pub async fn send(&mut self, message: String) -> Result<(), Failure> {
        let sent = self.stream.send(Message::text(message));
        within(self.client.0.settings.attempt_timeout, async {
            sent.await.map_err(Failure::broken)
        })
        .await
    }

    /// Returns the next message, and responds to pings meanwhile. It is safe to cancel.
    pub async fn receive(&mut self) -> Result<Reply, Failure> {
        loop {
            let frame = async { self.stream.next().await.transpose().map_err(Failure::broken) };
            match within(SILENCE_MAX, frame).await? {
                Some(Message::Text(text)) => {
                    let reply = serde_json::from_str(&text).map_err(Failure::unexpected)?;
                    return Ok(Reply { size_bytes: text.len(), ..reply });
                }
                Some(Message::Close(Some(close))) if close.code == CloseCode::Size => {
                    let detail = format!("the request is too large: {}", close.reason);
                    return Err(Refusal::of_code("TOO_LARGE".to_owned(), detail).into());
                }
                Some(Message::Close(Some(close))) => {
                    // One cause of this code is that the credential has expired.
                    if close.code == CloseCode::Policy {
                        self.client.0.token.discard(self.attempt.authorization.as_ref());
                    }
                    return Err(Failure::broken(format!("the node closed the stream: {close}")));
                }
                Some(Message::Close(None)) | None => {
                    return Err(Failure::broken("the node closed the stream"));
                }
                Some(_) => {}
            }
        }
    }
}

pub(crate) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout(limit, work).await.unwrap_or(Err(Failure::Timeout { waited: limit, is_sent: true }))
}
