//! A client for a group's objects, over every edge and in every mode.
//!
//! A request ends in one of three ways, as in the API contract: it is answered, it failed and changed nothing, or its outcome is unknown.
//! Any other answer breaks the contract and fails the test at once.

use std::{error::Error as _, time::Duration};

use bytes::Bytes;
use nomad_proto::{
    groupstorage::{
        DeleteObjectRequest, GetObjectRequest, PutObjectRequest, UpdateObjectRequest,
        group_storage_service_client::GroupStorageServiceClient,
    },
    models::GameObjectGrpc,
};
use serde_json::json;
use tonic::{
    Code, Request, Response, Status,
    transport::{Channel, Endpoint},
};

use super::{
    host::{Connector, NetNamespace},
    http::{Call, Http, HttpResponse, segment},
    json::{base64, value_of},
    node::Node,
};

/// The longest that a client waits: longer than any node works on a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The API that a request uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edge {
    /// `/nomad/v1/objects`.
    Resource,
    /// `/nomad/storage` and `/nomad/group-storage`.
    Legacy,
    /// `GroupStorageService`.
    Grpc,
}

impl Edge {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Resource, Self::Legacy, Self::Grpc];
}

/// In which mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// One node.
    Fast,
    /// A quorum.
    Safe,
    /// Whoever is first; of reads only.
    Parallel,
}

impl Mode {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Fast, Self::Safe, Self::Parallel];
    /// Those of writes.
    pub const WRITE_MODES: [Self; 2] = [Self::Fast, Self::Safe];

    /// Its name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Safe => "safe",
            Self::Parallel => "parallel",
        }
    }

    /// What a write in this mode says of its durability.
    pub fn durability(self) -> &'static str {
        if self == Self::Fast { "local" } else { "quorum" }
    }
}

/// The condition of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Precondition {
    /// No condition. The resource API only.
    Always,
    /// The object does not exist.
    Absent,
    /// The object exists.
    Present,
    /// The object has this version.
    Version(String),
}

/// The addresses of a member of a group.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its id.
    pub id: String,
    /// host:port of its REST listener.
    pub rest: String,
    /// host:port of its storage listener.
    pub storage: String,
    /// Where it runs, and its clients too.
    pub netns: NetNamespace,
}

impl Member {
    /// A node that runs.
    pub fn of(id: &str, node: &Node) -> Self {
        let (rest, storage) = (node.rest.clone(), node.storage.clone());
        Self { id: id.to_owned(), rest, storage, netns: node.netns.clone() }
    }
}

/// The answer to a write or a delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    /// Written, and there was nothing before.
    Created,
    /// Written in the place of something.
    Replaced,
    /// Removed.
    Removed,
    /// Refused: there is something.
    Exists,
    /// Refused: there is nothing.
    Missing,
    /// Refused: there is something else.
    VersionMismatch,
    /// Refused: there is something else, or nothing.
    Unmet,
}

/// A write that was answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteResponse {
    /// What it did, or why it did nothing.
    pub outcome: WriteOutcome,
    /// The version that it made, where the edge says so.
    pub version: Option<String>,
    /// How durable it says that it is; empty for a refusal.
    pub durability: String,
}

/// An object as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadValue {
    /// Its bytes.
    pub value: Bytes,
    /// Its version.
    pub version: String,
}

/// A request that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestError {
    /// Nothing was changed, and nothing will be.
    NotApplied(String),
    /// Nobody knows whether something was changed, or will be.
    Unknown(String),
}

impl RequestError {
    /// All details.
    pub fn text(&self) -> &str {
        let (Self::NotApplied(text) | Self::Unknown(text)) = self;
        text
    }
}

/// A client of one member.
#[derive(Clone)]
pub struct Client {
    /// Whose.
    pub member: Member,
    http: Http,
    grpc: GroupStorageServiceClient<Channel>,
}

impl Client {
    /// A client that connects when it is used.
    pub fn of(member: &Member) -> Self {
        let endpoint: Endpoint = format!("http://{}", member.storage).parse().unwrap();
        let endpoint = endpoint.connect_timeout(REQUEST_TIMEOUT).timeout(REQUEST_TIMEOUT);
        let channel = endpoint.connect_with_connector_lazy(Connector(member.netns.clone()));
        let grpc = GroupStorageServiceClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Self { member: member.clone(), http: Http::at(&member.netns, &member.rest), grpc }
    }

    /// Its HTTP client.
    pub fn http(&self) -> &Http {
        &self.http
    }

    /// Writes a value.
    pub async fn write(
        &mut self,
        edge: Edge,
        mode: Mode,
        id: &str,
        value: Bytes,
        when: &Precondition,
    ) -> Result<WriteResponse, RequestError> {
        let can = edge == Edge::Resource || *when != Precondition::Always;
        assert!(can, "{edge:?} writes only what is there, or only what is not");
        match edge {
            Edge::Resource => {
                let path = resource_path(id);
                let call = self.http.call("PUT", &path).header("nomad-mode", mode.name());
                put_result(when, send(with_precondition(call, when).body(value)).await?)
            }
            Edge::Legacy => self.write_legacy(mode, id, value, when).await,
            Edge::Grpc => self.write_grpc(mode, id, value, when).await,
        }
    }

    async fn write_legacy(
        &self,
        mode: Mode,
        id: &str,
        value: Bytes,
        when: &Precondition,
    ) -> Result<WriteResponse, RequestError> {
        let mut body = json!({ "id": id, "value": base64(&value) });
        if let Precondition::Version(version) = when {
            body["version"] = json!(version);
        }
        let creates = *when == Precondition::Absent;
        let (path, does) = match (creates, mode) {
            (true, Mode::Fast) => ("/nomad/group-storage/fast-put", WriteOutcome::Created),
            (true, _) => ("/nomad/group-storage/safe-put", WriteOutcome::Created),
            (false, _) => ("/nomad/storage/update", WriteOutcome::Replaced),
        };
        let mut call = self.http.call(if creates { "POST" } else { "PUT" }, path);
        if !creates {
            call = call.header("nomad-mode", mode.name());
        }
        let response = send(call.json(&body)).await?;
        match response.status {
            200 => Ok(done(does, &response)),
            404 => Ok(refused(WriteOutcome::Missing)),
            409 => Ok(refused(WriteOutcome::Exists)),
            412 => Ok(refused(WriteOutcome::VersionMismatch)),
            _ => Err(http_error(&response)),
        }
    }

    async fn write_grpc(
        &mut self,
        mode: Mode,
        id: &str,
        value: Bytes,
        when: &Precondition,
    ) -> Result<WriteResponse, RequestError> {
        let mut object = GameObjectGrpc { id: id.to_owned(), value, ..GameObjectGrpc::default() };
        if *when == Precondition::Absent {
            let request = with_mode(mode, PutObjectRequest { object: Some(object) });
            let response = grpc_result(self.grpc.put(request).await)?;
            return Ok(match response {
                None => refused(WriteOutcome::VersionMismatch),
                Some(it) if it.get_ref().result => done_grpc(WriteOutcome::Created, &it),
                Some(_) => refused(WriteOutcome::Exists),
            });
        }
        if let Precondition::Version(version) = when {
            object.version.clone_from(version);
        }
        let request = with_mode(mode, UpdateObjectRequest { object: Some(object) });
        let response = grpc_result(self.grpc.update(request).await)?;
        Ok(match response {
            None => refused(WriteOutcome::VersionMismatch),
            Some(it) if it.get_ref().result => done_grpc(WriteOutcome::Replaced, &it),
            Some(_) => refused(WriteOutcome::Missing),
        })
    }

    /// Removes an object, or its version. Over the older paths there is no condition.
    pub async fn delete(
        &mut self,
        edge: Edge,
        mode: Mode,
        id: &str,
        when: &Precondition,
    ) -> Result<WriteResponse, RequestError> {
        match edge {
            Edge::Resource => {
                let path = resource_path(id);
                let call = self.http.call("DELETE", &path).header("nomad-mode", mode.name());
                let response = send(with_precondition(call, when)).await?;
                match response.status {
                    204 => Ok(done(WriteOutcome::Removed, &response)),
                    404 => Ok(refused(WriteOutcome::Missing)),
                    412 => Ok(refused(WriteOutcome::Unmet)),
                    _ => Err(http_error(&response)),
                }
            }
            Edge::Legacy => {
                let path = format!("/nomad/storage/delete/{}", segment(id));
                let call = self.http.call("DELETE", &path).header("nomad-mode", mode.name());
                let response = send(call).await?;
                match response.status {
                    200 if response.json()["result"] == true => {
                        Ok(done(WriteOutcome::Removed, &response))
                    }
                    200 => Ok(refused(WriteOutcome::Missing)),
                    _ => Err(http_error(&response)),
                }
            }
            Edge::Grpc => {
                let version = match when {
                    Precondition::Version(version) => version.clone(),
                    _ => String::new(),
                };
                let message = DeleteObjectRequest { id: id.to_owned(), version };
                let response = grpc_result(self.grpc.delete(with_mode(mode, message)).await)?;
                Ok(match response {
                    None => refused(WriteOutcome::VersionMismatch),
                    Some(it) if it.get_ref().result => done_grpc(WriteOutcome::Removed, &it),
                    Some(_) => refused(WriteOutcome::Missing),
                })
            }
        }
    }

    /// Reads an object.
    pub async fn read(
        &mut self,
        edge: Edge,
        mode: Mode,
        id: &str,
    ) -> Result<Option<ReadValue>, RequestError> {
        match edge {
            Edge::Resource => {
                let path = resource_path(id);
                let call = self.http.call("GET", &path).header("nomad-mode", mode.name());
                let response = send(call).await?;
                match response.status {
                    200 => {
                        let version = unquoted(response.header("etag"));
                        Ok(Some(ReadValue { version, value: response.body }))
                    }
                    404 => Ok(None),
                    _ => Err(http_error(&response)),
                }
            }
            Edge::Legacy => {
                let path = format!("/nomad/group-storage/{}-get/{}", mode.name(), segment(id));
                let response = send(self.http.call("GET", &path)).await?;
                match response.status {
                    200 => {
                        let object = response.json();
                        let version = object["version"].as_str().unwrap_or_default().to_owned();
                        Ok(Some(ReadValue { value: value_of(&object).into(), version }))
                    }
                    404 => Ok(None),
                    _ => Err(http_error(&response)),
                }
            }
            Edge::Grpc => {
                let request = with_mode(mode, GetObjectRequest { id: id.to_owned() });
                let response =
                    grpc_result(self.grpc.get(request).await)?.expect("a read has no condition");
                let response = response.into_inner();
                let object = response.object.filter(|_| response.result);
                Ok(object.map(|it| ReadValue { value: it.value, version: it.version }))
            }
        }
    }
}

/// The path of an object in the resource API.
pub fn resource_path(id: &str) -> String {
    format!("/nomad/v1/objects/{}", segment(id))
}

fn with_precondition<'a>(call: Call<'a>, when: &Precondition) -> Call<'a> {
    match when {
        Precondition::Always => call,
        Precondition::Absent => call.header("if-none-match", "*"),
        Precondition::Present => call.header("if-match", "*"),
        Precondition::Version(version) => call.header("if-match", format!("\"{version}\"")),
    }
}

fn put_result(when: &Precondition, response: HttpResponse) -> Result<WriteResponse, RequestError> {
    match response.status {
        201 => Ok(done(WriteOutcome::Created, &response)),
        204 => Ok(done(WriteOutcome::Replaced, &response)),
        412 if *when == Precondition::Absent => Ok(refused(WriteOutcome::Exists)),
        412 if *when == Precondition::Present => Ok(refused(WriteOutcome::Missing)),
        412 => Ok(refused(WriteOutcome::Unmet)),
        _ => Err(http_error(&response)),
    }
}

fn done(what: WriteOutcome, response: &HttpResponse) -> WriteResponse {
    response.request_id();
    let version = response.find_header("etag").map(unquoted);
    WriteResponse {
        outcome: what,
        version,
        durability: response.header("nomad-durability").to_owned(),
    }
}

fn done_grpc<T>(what: WriteOutcome, response: &Response<T>) -> WriteResponse {
    let durability = response.metadata().get("nomad-durability");
    let durability = durability.map(|it| it.to_str().unwrap().to_owned()).unwrap_or_default();
    WriteResponse { outcome: what, version: None, durability }
}

fn refused(why: WriteOutcome) -> WriteResponse {
    WriteResponse { outcome: why, version: None, durability: String::new() }
}

fn unquoted(tag: &str) -> String {
    tag.trim_matches('"').to_owned()
}

fn with_mode<T>(mode: Mode, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("nomad-mode", mode.name().parse().unwrap());
    request
}

/// When a connection is refused, the request was not sent. When it breaks, the request may have been done.
fn transport_error(text: String) -> RequestError {
    let maybe_sent = !text.contains("Connection refused") && !text.contains("No route to host");
    if maybe_sent { RequestError::Unknown(text) } else { RequestError::NotApplied(text) }
}

async fn send(call: Call<'_>) -> Result<HttpResponse, RequestError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, call.try_send()).await {
        Ok(response) => response.map_err(transport_error),
        Err(_) => Err(RequestError::Unknown(format!("no answer within {REQUEST_TIMEOUT:?}"))),
    }
}

/// What an answer means that is not about the object.
fn http_error(response: &HttpResponse) -> RequestError {
    let text = format!("{} {}", response.status, response.text());
    match response.status {
        429 => RequestError::NotApplied(response.problem(429, "RESOURCE_EXHAUSTED")),
        503 => {
            assert!(
                response.find_header("retry-after").is_some(),
                "503 without Retry-After: {text}"
            );
            RequestError::NotApplied(response.problem(503, "UNAVAILABLE"))
        }
        504 => RequestError::Unknown(response.problem(504, "DEADLINE_EXCEEDED")),
        _ => panic!("no answer of the contract: {text}"),
    }
}

/// `None` is a condition that does not hold.
fn grpc_result<T>(
    result: Result<Response<T>, Status>,
) -> Result<Option<Response<T>>, RequestError> {
    let status = match result {
        Ok(response) => return Ok(Some(response)),
        Err(status) => status,
    };
    let mut text = format!("{:?} {}", status.code(), status.message());
    let mut cause = status.source();
    // What the node says itself has none. A node that is killed may have sent the beginning of its answer.
    let is_broken = cause.is_some() || !status.metadata().contains_key("nomad-request-id");
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    if is_broken {
        return Err(transport_error(text));
    }
    match status.code() {
        Code::FailedPrecondition => Ok(None),
        Code::Unavailable | Code::ResourceExhausted => Err(RequestError::NotApplied(text)),
        Code::DeadlineExceeded => Err(RequestError::Unknown(text)),
        _ => panic!("no answer of the contract: {text}"),
    }
}
