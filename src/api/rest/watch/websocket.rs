//! Watches and live moves on a WebSocket, in JSON or protobuf.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use futures::TryStreamExt as _;
use prost::Message as _;
use tokio_tungstenite::tungstenite::{Message, protocol::CloseFrame};

use super::{json_request, json_response};
use crate::{
    error::ApiError,
    rest::{
        protocol::websocket::{self, Reader},
        request::{RestRequest, RestResult},
    },
    server::session::UpgradedSocket,
    watch::{self, RequestHandler, Responses},
};
use nomad_proto::spatial::{Start, WatchRequest};
use nomad_service::Frontend;

/// Validates the handshake, starts the watch of the URL if there is one, and switches protocols.
pub async fn accept(request: &RestRequest, start: Option<Start>) -> RestResult {
    let response = websocket::handshake(request, "nomad.watch.v1")?;
    let context = request.session()?;
    let (handler, responses) =
        watch::open(request.backend(), Frontend::Rest, context.clone(), request.caller())?;
    if let Some(start) = start {
        handler.start(start).await?;
    }
    let ping_interval = websocket::ping_interval(request);
    context.upgrade(move |socket| serve(socket, handler, responses, ping_interval))?;
    Ok(response)
}

async fn serve(
    socket: UpgradedSocket,
    handler: RequestHandler,
    responses: Responses,
    ping_interval: Duration,
) {
    let (mut reader, mut writer) = websocket::open(socket).await;
    let is_binary = AtomicBool::new(false);
    let messages = responses.map_ok(|response| match is_binary.load(Relaxed) {
        true => Message::binary(response.into_protobuf()),
        false => Message::text(json_response::encode(&response)),
    });
    // The writer precedes the reader: a client that never pauses would use up the task's budget.
    let close = tokio::select! {
        biased;
        error = handler.lease_ended() => Some(websocket::error_close(&error)),
        close = writer.send_all(messages, ping_interval) => close,
        close = read(&mut reader, &handler, &is_binary) => close,
    };
    writer.close(reader, close).await;
}

fn parse_json(text: &str) -> Result<WatchRequest, (u32, ApiError)> {
    json_request::parse(text).map_err(|error| (json_request::watch_number(text), error))
}

/// Handles the client's messages. Returns the close frame to send, unless the client has closed.
async fn read(
    reader: &mut Reader,
    handler: &RequestHandler,
    is_binary: &AtomicBool,
) -> Option<CloseFrame> {
    loop {
        let request = match reader.next().await {
            Err(close) => return close,
            Ok(Message::Text(text)) => parse_json(&text),
            // Godot 3 sends text in binary frames. In protobuf, this byte would begin a group, which no request has.
            Ok(Message::Binary(bytes)) if bytes.starts_with(b"{") => match str::from_utf8(&bytes) {
                Ok(text) => parse_json(text),
                Err(error) => Err((
                    0,
                    ApiError::invalid("request", format!("the JSON is not UTF-8: {error}")),
                )),
            },
            Ok(binary) => {
                is_binary.store(true, Relaxed);
                WatchRequest::decode(binary.into_data()).map_err(|error| {
                    let detail =
                        format!("a binary frame must be a protobuf WatchRequest, or JSON: {error}");
                    (0, ApiError::invalid("request", detail))
                })
            }
        };
        handler.context().on_message();
        match request {
            Ok(request) => handler.handle(request).await,
            Err((watch, error)) => handler.refuse(watch, error).await,
        }
    }
}
