//! gRPC clients of a node, and assertions on the contract's responses and errors.

use std::time::Duration;

use bytes::Bytes;
use nomad_proto::{
    groupstorage::group_storage_service_client::GroupStorageServiceClient, models::GameObjectGrpc,
    peerservice::peer_service_client::PeerServiceClient,
    peerstorage::peer_storage_service_client::PeerStorageServiceClient,
    superpeerservice::super_peer_service_client::SuperPeerServiceClient,
};
use tonic::{
    Code, Request, Response, Status,
    metadata::MetadataMap,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{self, Endpoint},
};
use tonic_health::pb::health_client::HealthClient;
use tonic_types::StatusExt as _;

use super::{
    RESPONSE_TIMEOUT, assert_mentions,
    host::{Connector, HTTP_2, NetNamespace},
    node::Node,
    secure::Credentials,
};

/// Larger than tonic's default, so that tests hit the node's limit and not the client's.
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A connection whose calls have its token, if it has one.
pub type Channel = InterceptedService<transport::Channel, Bearer>;

/// Adds the `authorization` metadata to each call that has none.
#[derive(Debug, Clone)]
pub struct Bearer(Option<String>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0
            && !request.metadata().contains_key("authorization")
        {
            request.metadata_mut().insert("authorization", value.parse().unwrap());
        }
        Ok(request)
    }
}

/// A connection to `address` (host:port).
pub async fn channel(address: &str) -> Channel {
    channel_from(&NetNamespace::default(), address).await
}

/// A connection to `address` (host:port), with credentials.
pub async fn channel_as(address: &str, credentials: &Credentials) -> Channel {
    try_channel(&NetNamespace::default(), address, credentials).await.unwrap()
}

/// Connects from `netns` to `address` (host:port).
pub async fn channel_from(netns: &NetNamespace, address: &str) -> Channel {
    try_channel(netns, address, &Credentials::default()).await.unwrap()
}

/// Connects from `netns` to `address` (host:port), with credentials.
pub async fn try_channel(
    netns: &NetNamespace,
    address: &str,
    credentials: &Credentials,
) -> Result<Channel, transport::Error> {
    let connector = Connector::new(netns, credentials, HTTP_2);
    let channel = endpoint(address, RESPONSE_TIMEOUT).connect_with_connector(connector).await?;
    Ok(InterceptedService::new(channel, Bearer(credentials.authorization())))
}

/// Like [`try_channel`], but connects at the first call.
pub fn lazy_channel(
    netns: &NetNamespace,
    address: &str,
    credentials: &Credentials,
    timeout: Duration,
) -> Channel {
    let connector = Connector::new(netns, credentials, HTTP_2);
    let channel = endpoint(address, timeout).connect_with_connector_lazy(connector);
    InterceptedService::new(channel, Bearer(credentials.authorization()))
}

/// The scheme is always `http`, because TLS is the connector's job.
fn endpoint(address: &str, timeout: Duration) -> Endpoint {
    let endpoint: Endpoint = format!("http://{address}").parse().unwrap();
    endpoint.connect_timeout(timeout).timeout(timeout)
}

/// A client of GroupStorageService.
pub async fn group(node: &Node) -> GroupStorageServiceClient<Channel> {
    group_as(&node.storage, &node.credentials).await
}

/// A client of GroupStorageService at `address`.
pub async fn group_at(address: &str) -> GroupStorageServiceClient<Channel> {
    group_as(address, &Credentials::default()).await
}

/// A client of GroupStorageService at `address`, with credentials.
pub async fn group_as(
    address: &str,
    credentials: &Credentials,
) -> GroupStorageServiceClient<Channel> {
    GroupStorageServiceClient::new(channel_as(address, credentials).await)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client of PeerStorageService, the overlay tier.
pub async fn overlay(node: &Node) -> PeerStorageServiceClient<Channel> {
    PeerStorageServiceClient::new(channel_as(&node.storage, &node.credentials).await)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client of PeerService.
pub async fn peer(node: &Node) -> PeerServiceClient<Channel> {
    PeerServiceClient::new(channel_from(&node.netns, &node.peer).await)
}

/// A client of SuperPeerService.
pub async fn super_peer(node: &Node) -> SuperPeerServiceClient<Channel> {
    SuperPeerServiceClient::new(channel_from(&node.netns, &node.peer).await)
}

/// A client of the standard health service at `address`.
pub async fn health(address: &str) -> HealthClient<Channel> {
    HealthClient::new(channel(address).await)
}

/// An object with this id and value, and nothing else set.
pub fn object(id: &str, value: impl Into<Bytes>) -> GameObjectGrpc {
    GameObjectGrpc { id: id.to_owned(), value: value.into(), ..Default::default() }
}

/// Returns a request with `nomad-mode` set.
pub fn with_mode<T>(mode: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("nomad-mode", mode.parse().unwrap());
    request
}

/// Asserts the metadata that every response has, and returns the request id.
#[track_caller]
pub fn assert_metadata<T>(response: &Response<T>, durability: &str) -> String {
    let text = |name: &str| metadata_text(response.metadata(), name);
    assert_eq!(text("nomad-durability"), durability);
    assert_request_id(&text("nomad-request-id"))
}

#[track_caller]
fn metadata_text(metadata: &MetadataMap, name: &str) -> String {
    let value = metadata.get(name).unwrap_or_else(|| panic!("no {name} in {metadata:?}"));
    value.to_str().unwrap().to_owned()
}

#[track_caller]
fn assert_request_id(id: &str) -> String {
    let hex = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    assert!(hex, "nomad-request-id: {id}");
    id.to_owned()
}

/// Asserts that a call failed with `code` and a message that mentions `needle`, and returns the
/// status.
#[track_caller]
pub fn assert_status<T: std::fmt::Debug>(
    result: Result<Response<T>, Status>,
    code: Code,
    needle: &str,
) -> Status {
    let status = result.expect_err("the call should have been refused");
    assert_eq!(status.code(), code, "{status:?}");
    assert_mentions(status.message(), needle);
    assert!(!status.message().contains(".rs:"), "a backtrace in: {status:?}");
    assert_request_id(&metadata_text(status.metadata(), "nomad-request-id"));
    status
}

/// Asserts INVALID_ARGUMENT with a field violation for a field whose name contains `field`.
#[track_caller]
pub fn assert_bad_field<T: std::fmt::Debug>(
    result: Result<Response<T>, Status>,
    field: &str,
    needle: &str,
) -> Status {
    let status = assert_status(result, Code::InvalidArgument, needle);
    let details =
        status.get_details_bad_request().unwrap_or_else(|| panic!("no BadRequest: {status:?}"));
    let found = details
        .field_violations
        .iter()
        .find(|violation| violation.field.to_lowercase().contains(&field.to_lowercase()));
    let found = found.unwrap_or_else(|| panic!("no violation of {field}: {details:?}"));
    assert!(!found.description.is_empty(), "{found:?}");
    status
}
