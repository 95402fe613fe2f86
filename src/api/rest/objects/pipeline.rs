//! `GET /nomad/v1/pipeline`: a [pipeline](crate::pipeline) on a WebSocket, in the JSON of a batch.

use std::{borrow::Cow, future::pending, io::Write as _, time::Duration};

use futures::{StreamExt as _, stream};
use serde::Deserialize;
use serde_json::{json, value::RawValue};
use tokio::sync::oneshot;
use tokio_tungstenite::tungstenite::Message;

use super::{
    batch::{self, ShownResult},
    pipeline_spatial,
};
use crate::{
    backend::Call,
    error::ApiError,
    pipeline::{Key, Operation, Pipeline, RequestMessage, Results, Tag, Work},
    rest::{
        protocol::websocket,
        request::{RestRequest, RestResult},
        spatial::spatial_page::PlacePage,
    },
    server::session::UpgradedSocket,
};
use nomad_service::{BATCH_MAX, Frontend};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestJson<'a> {
    #[serde(borrow, default, deserialize_with = "batch::operations::<_, _, BATCH_MAX>")]
    operations: Vec<OperationJson<'a>>,
    #[serde(default)]
    token: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct OperationJson<'a> {
    tag: u64,
    #[serde(borrow)]
    operation: &'a RawValue,
    #[serde(borrow, default)]
    mode: Cow<'a, str>,
    #[serde(borrow, default)]
    request_id: Cow<'a, str>,
    #[serde(borrow, default)]
    resend: Cow<'a, str>,
}

/// Opens a WebSocket for many concurrent operations.
///
/// A message is `{"operations":[{"tag":1,"operation":..}]}`, with the operations of a batch. Each
/// result returns as soon as it is known, in `{"results":[{"tag":1,"result":..}]}`. The subprotocol is
/// `nomad.pipeline.v1`; a browser gives its token in a further one, `bearer.TOKEN`.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/pipeline", operation_id = "pipeline", tag = "objects",
    responses((status = 101, description = "A WebSocket"), (status = 400), (status = 403))
))]
pub async fn pipeline(call: &mut Call, request: &RestRequest) -> RestResult {
    if !websocket::is_requested(request.headers()) {
        let detail = "this path takes only a WebSocket; without one, use /nomad/v1/batch";
        return Err(ApiError::invalid("Upgrade", detail));
    }
    let response = websocket::handshake(request, "nomad.pipeline.v1")?;
    let (context, mode) = (request.session()?, request.storage_mode()?);
    let pipeline = Pipeline::new(call, Frontend::Rest, context.clone(), mode)?;
    let ping_interval = websocket::ping_interval(request);
    context.upgrade(move |socket| serve(socket, pipeline, ping_interval))?;
    Ok(response)
}

async fn serve(socket: UpgradedSocket, pipeline: Pipeline, ping_interval: Duration) {
    let (mut reader, mut writer) = websocket::open(socket).await;
    let (close_sender, mut reader_close) = oneshot::channel();
    let requests = stream::unfold((&mut reader, close_sender), |(reader, close_sender)| async {
        match reader.next().await {
            Ok(message) => Some((decode(&message.into_data()), (reader, close_sender))),
            Err(close) => close_sender.send(close).ok().and(None),
        }
    });
    let (work, results) = pipeline.start(requests.boxed());
    let messages = results.flat_map(|results| {
        let (text, error) = match results {
            Ok(results) => (encode(&results), None),
            // Unlike a close frame, this cannot come from a proxy. So it proves that no result is missing.
            Err(error) => {
                let end = json!({"end": {"code": error.code.as_str(), "detail": error.detail}});
                (end.to_string(), Some(error))
            }
        };
        stream::iter([Ok(Message::text(text))].into_iter().chain(error.map(Err)))
    });
    let close = tokio::select! {
        biased;
        close = writer.send_all(messages, ping_interval) => close,
        close = async { work.await; pending().await } => close,
    };
    writer.close(reader, close.or_else(|| reader_close.try_recv().ok().flatten())).await;
}

fn decode(text: &[u8]) -> Result<RequestMessage, ApiError> {
    let RequestJson { operations, token } = serde_json::from_slice(text).map_err(|error| {
        let wanted = r#"{"operations":[{"tag":1,"operation":{"get":{"id":"a"}}}]}"#;
        ApiError::invalid("request", format!("the message is not valid: {error}. Send {wanted}"))
    })?;
    let tagged = |it: &OperationJson<'_>| {
        let (mut tag, text) = (Tag { number: it.tag, warnings: Vec::new() }, it.operation.get());
        let work = match pipeline_spatial::is_spatial(text) {
            true => pipeline_spatial::read(text),
            false => batch::read_one(text).map(|(item, warnings)| {
                tag.warnings = warnings;
                Work::Item(item)
            }),
        };
        let operation = work.and_then(|work| {
            let key = Key::parse(&it.request_id, &it.resend, |id| batch::key_of_line(id, text))?;
            Operation::new(work, &it.mode, key)
        });
        (tag, operation)
    };
    let operations = operations.iter().map(tagged).collect();
    Ok(RequestMessage { operations, token, size_bytes: text.len() })
}

fn encode(results: &Results) -> String {
    let mut out = br#"{"results":["#.to_vec();
    for (index, (tag, (result, page))) in results.iter().enumerate() {
        let separator = if index > 0 { "," } else { "" };
        // Neither can fail: all map keys are strings, and the writer is a `Vec`.
        let _ = write!(out, r#"{separator}{{"tag":{},"result":"#, tag.number);
        let _ = serde_json::to_writer(&mut out, &ShownResult::of((result, tag.warnings.clone())));
        if let Some(page) = page {
            out.extend_from_slice(br#","page":"#);
            PlacePage::of(page).write(&mut out);
        }
        out.push(b'}');
    }
    out.extend_from_slice(b"]}");
    String::from_utf8(out).unwrap_or_default()
}
