//! A client for a group's objects, over every edge and in every mode.
//!
//! As in the API contract, a request completes, definitely fails with no effect, or has an unknown
//! outcome. Any other response violates the contract and fails the test at once.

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
use tonic::{Code, Request, Response, Status};

use super::{
    grpc::{Channel, lazy_channel},
    host::NetNamespace,
    http::{Call, Http, HttpResponse, segment},
    json::{base64, value_of},
    node::Node,
    secure::Credentials,
};

/// The client timeout, which is longer than any node's request timeout.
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
    pub const ALL: [Self; 3] = [Self::Resource, Self::Legacy, Self::Grpc];
}

/// The consistency mode of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// One node.
    Fast,
    /// A quorum.
    Safe,
    /// The first replica to respond; reads only.
    Parallel,
}

impl Mode {
    pub const ALL: [Self; 3] = [Self::Fast, Self::Safe, Self::Parallel];
    pub const WRITE_MODES: [Self; 2] = [Self::Fast, Self::Safe];

    /// Its name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Safe => "safe",
            Self::Parallel => "parallel",
        }
    }

    /// The `Nomad-Durability` value of a write in this mode.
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
    pub id: String,
    /// host:port of its REST listener.
    pub rest: String,
    /// host:port of its storage listener.
    pub storage: String,
    /// The namespace of the node and of its clients.
    pub netns: NetNamespace,
    /// What its clients connect with.
    pub credentials: Credentials,
}

impl Member {
    /// Returns the addresses of a running node.
    pub fn of(id: &str, node: &Node) -> Self {
        let (rest, storage) = (node.rest.clone(), node.storage.clone());
        let (netns, credentials) = (node.netns.clone(), node.credentials.clone());
        Self { id: id.to_owned(), rest, storage, netns, credentials }
    }
}

/// The outcome of a write or delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    /// Written; the object did not exist.
    Created,
    /// Written over an existing object.
    Replaced,
    Removed,
    /// Refused: the object exists.
    Exists,
    /// Refused: the object does not exist.
    Missing,
    /// Refused: the object has another version.
    VersionMismatch,
    /// Refused: the object has another version or does not exist.
    Unmet,
}

/// The response to a write or delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteResponse {
    pub outcome: WriteOutcome,
    /// The new version, if the edge reports it.
    pub version: Option<String>,
    /// The reported durability; empty for a refusal.
    pub durability: String,
}

/// An object as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadValue {
    pub value: Bytes,
    pub version: String,
}

/// A request that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestError {
    /// The request definitely had no effect.
    NotApplied(String),
    /// The request may have taken effect, or may still do so.
    Unknown(String),
}

impl RequestError {
    pub fn text(&self) -> &str {
        let (Self::NotApplied(text) | Self::Unknown(text)) = self;
        text
    }
}

/// A client of one member.
#[derive(Clone)]
pub struct Client {
    pub member: Member,
    http: Http,
    grpc: GroupStorageServiceClient<Channel>,
}

impl Client {
    /// Returns a client that connects lazily.
    pub fn of(member: &Member) -> Self {
        let Member { netns, rest, storage, credentials, .. } = member;
        let channel = lazy_channel(netns, storage, credentials, REQUEST_TIMEOUT);
        let grpc = GroupStorageServiceClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Self { member: member.clone(), http: Http::at_as(netns, rest, credentials), grpc }
    }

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
        assert!(can, "{edge:?} has no unconditional write");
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

    /// Deletes an object. The legacy paths ignore the precondition.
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

/// A refused connection means that the request was not sent. After a broken one the outcome is
/// unknown.
fn transport_error(text: String) -> RequestError {
    let maybe_sent = !text.contains("Connection refused") && !text.contains("No route to host");
    if maybe_sent { RequestError::Unknown(text) } else { RequestError::NotApplied(text) }
}

async fn send(call: Call<'_>) -> Result<HttpResponse, RequestError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, call.try_send()).await {
        Ok(response) => response.map_err(transport_error),
        Err(_) => Err(RequestError::Unknown(format!("no response within {REQUEST_TIMEOUT:?}"))),
    }
}

/// Classifies an error response that is unrelated to the object's state.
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
        _ => panic!("the response violates the contract: {text}"),
    }
}

/// `Ok(None)` is a failed precondition.
fn grpc_result<T>(
    result: Result<Response<T>, Status>,
) -> Result<Option<Response<T>>, RequestError> {
    let status = match result {
        Ok(response) => return Ok(Some(response)),
        Err(status) => status,
    };
    let mut text = format!("{:?} {}", status.code(), status.message());
    let mut cause = status.source();
    // A status from the node itself has no source error. A killed node may have sent only part of
    // its response.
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
        _ => panic!("the response violates the contract: {text}"),
    }
}
