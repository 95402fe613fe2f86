//! The gRPC adapter: unary calls, pipelines and position streams.

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use bytes::Buf as _;
use percent_encoding::percent_decode_str;
use prost::Message;

use super::{Client, grpc_messages as encode, header};
use crate::reference::request::{Action, Condition, Operation, Received, Reply, Request, Response};
use nomad_proto::{groupstorage as storage, spatial};

const STORAGE: &str = "/grpc.groupstorage.GroupStorageService";
pub const SPATIAL: &str = "/nomad.spatial.v1.SpatialService";

/// A failed call.
pub struct Failure {
    /// The status that REST has for the error.
    pub status: u16,
    index: Option<usize>,
    pub message: String,
}

/// `google.rpc.Status`.
#[derive(Message)]
struct Status {
    #[prost(message, repeated, tag = "3")]
    details: Vec<Detail>,
}

/// `google.protobuf.Any`.
#[derive(Message)]
struct Detail {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// `google.rpc.ErrorInfo`.
#[derive(Message)]
struct ErrorInfo {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(btree_map = "string, string", tag = "3")]
    metadata: std::collections::BTreeMap<String, String>,
}

/// A request on its way through one client.
struct Call<'a> {
    client: &'a Client,
    request: &'a Request,
}

/// Sends all messages, closes the stream, and returns all responses.
pub async fn stream<R: Message + Default>(
    client: &Client,
    head: http::request::Builder,
    path: String,
    messages: impl IntoIterator<Item = impl Message>,
) -> Result<Vec<R>, Failure> {
    let mut body = Vec::new();
    for message in messages {
        body.push(0);
        body.extend((message.encoded_len() as u32).to_be_bytes());
        body.extend(message.encode_to_vec());
    }
    let head = head.method("POST").uri(path);
    let head = head.version(http::Version::HTTP_2).header("content-type", "application/grpc");
    let call = head.header("te", "trailers").body(body.into()).unwrap();
    let response = client.edges.grpc(call).await.unwrap();
    if header(&response, "grpc-status") != "0" {
        return Err(Failure::of(&response));
    }
    let mut frames = response.into_body();
    let mut responses = Vec::new();
    while frames.has_remaining() {
        assert_eq!(frames.get_u8(), 0, "a message is compressed");
        let length = frames.get_u32() as usize;
        responses.push(R::decode(frames.split_to(length)).unwrap());
    }
    Ok(responses)
}

impl Call<'_> {
    async fn stream<R: Message + Default>(
        &self,
        path: String,
        messages: impl IntoIterator<Item = impl Message>,
    ) -> Result<Vec<R>, Failure> {
        stream(self.client, self.client.head(self.request), path, messages).await
    }

    async fn storage<R: Message + Default>(
        &self,
        method: &str,
        message: impl Message,
    ) -> Result<R, Failure> {
        Ok(self.stream(format!("{STORAGE}/{method}"), [message]).await?.remove(0))
    }

    async fn single(&self) -> Result<Received, Failure> {
        let operation @ Operation { id, action, .. } = &self.request.operations[0];
        if let Some(request) = encode::write_if(operation) {
            return Ok(encode::read_result(self.storage("writeIf", request).await?));
        }
        // For a failed condition or an absent object, the status is OK and `result` is false.
        let changed = |result: bool, version: &str| match action.condition() {
            _ if result => Received::new(Reply::of(204), version),
            Condition::Any => Received::new(Reply::of(404), ""),
            _ => Received::new(Reply::of(412), ""),
        };
        Ok(match action {
            Action::Get => {
                let read: storage::GetObjectResponse = self.storage("get", encode::get(id)).await?;
                let object = read.object.filter(|_| read.result);
                let version = object.as_ref().map_or("", |object| &object.version);
                Received::new(Reply::found(object.as_ref().map(encode::read_object)), version)
            }
            Action::Put { condition, .. } => {
                let object = Some(encode::object(id, action));
                match condition {
                    Condition::Absent => {
                        let put: storage::PutObjectResponse =
                            self.storage("put", storage::PutObjectRequest { object }).await?;
                        Received::new(Reply::of(if put.result { 201 } else { 412 }), &put.version)
                    }
                    Condition::Present => {
                        let update: storage::UpdateObjectResponse =
                            self.storage("update", storage::UpdateObjectRequest { object }).await?;
                        changed(update.result, &update.version)
                    }
                    Condition::Any | Condition::Version(_) => {
                        let upsert: storage::UpsertObjectResponse =
                            self.storage("upsert", storage::UpsertObjectRequest { object }).await?;
                        Received::new(Reply::written(upsert.created), &upsert.version)
                    }
                }
            }
            Action::Delete { condition } => {
                let delete: storage::DeleteObjectResponse =
                    self.storage("delete", encode::delete(id, condition)).await?;
                changed(delete.result, "")
            }
            Action::Patch(patch) => {
                let patch: storage::PatchResponse =
                    self.storage("patch", encode::patch(id, patch)).await?;
                changed(patch.result, &patch.version)
            }
            Action::Touch(expiry) => {
                let touch: storage::TouchResponse =
                    self.storage("touch", encode::touch(id, *expiry)).await?;
                changed(touch.result, &touch.version)
            }
            Action::Increment(by) => {
                let sum: storage::IncrementResponse =
                    self.storage("increment", encode::increment(id, *by)).await?;
                let status = if sum.created { 201 } else { 200 };
                Received::new(Reply { number: Some(sum.number), ..Reply::of(status) }, &sum.version)
            }
            Action::Move(report) if report.is_heartbeat => {
                let taken: storage::HeartbeatResponse =
                    self.storage("heartbeat", encode::heartbeat(id, report)).await?;
                let reply = Reply { is_ignored: taken.ignored, ..Reply::written(taken.created) };
                Received::new(if taken.result { reply } else { Reply::of(404) }, "")
            }
            Action::Move(report) => {
                let path = format!("{SPATIAL}/SetPosition");
                let moved: spatial::SetPositionResponse =
                    self.stream(path, [encode::set_position(id, report)]).await?.remove(0);
                let reply = Reply { is_ignored: moved.ignored, ..Reply::written(moved.created) };
                Received::new(if moved.result { reply } else { Reply::of(404) }, "")
            }
        })
    }
}

impl Failure {
    fn of<B>(response: &http::Response<B>) -> Self {
        let details = header(response, "grpc-status-details-bin").trim_end_matches('=');
        let status = Status::decode(&*STANDARD_NO_PAD.decode(details).unwrap()).unwrap();
        let info = status.details.iter().find(|detail| detail.type_url.ends_with("ErrorInfo"));
        let info = ErrorInfo::decode(info.map_or(&[][..], |info| &info.value)).unwrap();
        Self {
            status: status_of(&info.reason),
            index: info.metadata.get("operationIndex").map(|index| index.parse().unwrap()),
            message: percent_decode_str(header(response, "grpc-message"))
                .decode_utf8_lossy()
                .into(),
        }
    }

    fn into_response(self) -> Response {
        Response::Refused { status: self.status, index: self.index, error: self.message }
    }
}

fn status_of(code: &str) -> u16 {
    match code {
        "INVALID_ARGUMENT" => 400,
        "PERMISSION_DENIED" => 403,
        "NOT_FOUND" => 404,
        "EDIT_REFUSED" => 409,
        "FAILED_PRECONDITION" | "TOO_FAR" => 412,
        "REQUEST_ID_REUSED" => 422,
        "UNAVAILABLE" => 503,
        "DEADLINE_EXCEEDED" => 504,
        _ => 500,
    }
}

fn replies(results: impl IntoIterator<Item = storage::BatchResult>) -> Response {
    Response::Replies(results.into_iter().map(encode::read_result).collect())
}

pub async fn single(client: &Client, request: &Request) -> Response {
    let received = Call { client, request }.single().await;
    let received = received.unwrap_or_else(|it| Received::failed(it.status, it.message));
    Response::Replies(vec![received])
}

pub async fn batch(client: &Client, request: &Request) -> Response {
    let operations = request.operations.iter().map(encode::batch_operation).collect();
    let response: Result<storage::BatchResponse, _> =
        Call { client, request }.storage("batch", storage::BatchRequest { operations }).await;
    response.map_or_else(Failure::into_response, |response| replies(response.results))
}

pub async fn transaction(client: &Client, request: &Request) -> Response {
    let operations = request.operations.iter().map(encode::transaction_operation).collect();
    let message = storage::TransactionRequest { operations };
    let response: Result<storage::TransactionResponse, _> =
        Call { client, request }.storage("transaction", message).await;
    response.map_or_else(Failure::into_response, |response| replies(response.results))
}

/// Sends two operations in each message, so that the order is tested within a message and across messages.
pub async fn pipeline(client: &Client, request: &Request) -> Response {
    let operations: Vec<_> = (0..)
        .zip(&request.operations)
        .map(|(tag, operation)| encode::pipeline_operation(tag, operation, request.key))
        .collect();
    let messages = operations.chunks(2).map(|operations| storage::PipelineRequest {
        operations: operations.to_vec(),
        token: String::new(),
    });
    let responses: Result<Vec<storage::PipelineResponse>, _> =
        Call { client, request }.stream(format!("{STORAGE}/pipeline"), messages).await;
    responses.map_or_else(Failure::into_response, |responses| {
        let mut results: Vec<_> = responses.into_iter().flat_map(|it| it.results).collect();
        results.sort_by_key(|result| result.tag);
        replies(results.into_iter().filter_map(|result| result.result))
    })
}

pub async fn position_stream(client: &Client, request: &Request) -> Response {
    let message = encode::position_batch(&request.operations);
    let acks: Result<Vec<spatial::PositionAck>, _> =
        Call { client, request }.stream(format!("{SPATIAL}/StreamPositions"), [message]).await;
    acks.map_or_else(Failure::into_response, |mut acks| {
        let mut replies = vec![Received::new(Reply::of(204), ""); request.operations.len()];
        for refusal in acks.remove(0).refused {
            replies[refusal.index as usize] = match status_of(&refusal.code) {
                412 if refusal.code != "TOO_FAR" => Received::new(Reply::ignored(), ""),
                status => Received::failed(status, refusal.message),
            };
        }
        Response::Replies(replies)
    })
}
