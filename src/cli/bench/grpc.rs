//! gRPC client: `GroupStorageService` over a few tonic channels shared by all workers.

use std::time::Duration;

use heck::ToShoutySnakeCase as _;
use http::{HeaderMap, header::AUTHORIZATION};
use tonic::{
    Code, Request, Status,
    metadata::{MetadataMap, MetadataValue},
    transport::Channel,
};

use super::{
    BenchError,
    client::{BAD_RESPONSE, Client, OpFailure, OpReply, error_chain},
    mix::OpKind,
    plan::{BenchPlan, Mode},
    target::StorageAddress,
    workload::BenchOperation,
};
use crate::{Connector, client::credentials::Credentials};
use nomad_proto::{
    groupstorage::{
        DeleteObjectRequest, GetObjectRequest, PutObjectRequest, UpdateObjectRequest,
        group_storage_service_client::GroupStorageServiceClient,
    },
    models::{GameObjectGrpc, Position},
    spatial::{
        self, Area, GetWorldRequest, NearbyRequest, SetPositionRequest, WithinRequest, area,
        spatial_service_client::SpatialServiceClient,
    },
};

/// Allowance for everything in a message except the value.
const MESSAGE_EXTRA_BYTES: usize = 1024 * 1024;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const CHECK_TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

/// Checks that the storage address which a node advertises leads to that node. From this machine, it
/// may lead to another network.
pub(super) async fn check_node(
    storage: &StorageAddress,
    node_id: &str,
    credentials: &Credentials,
    timeout: Duration,
) -> Result<(), BenchError> {
    let address = &storage.0.authority;
    let connector = Connector::new(&storage.0, credentials)?;
    let mut request = Request::new(GetWorldRequest {});
    *request.metadata_mut() = metadata(&connector, CHECK_TOKEN_LIFETIME)?;
    let (connector, endpoint) =
        connector.for_grpc().map_err(|error| BenchError::connect(address, &*error))?;
    let endpoint = endpoint.connect_timeout(timeout).timeout(timeout);
    let connected = endpoint.connect_with_connector(connector).await;
    let channel = connected.map_err(|error| BenchError::connect(address, &error))?;
    let world = SpatialServiceClient::new(channel).get_world(request).await;
    let world = world.map_err(|error| BenchError::connect(address, &error))?;
    match world.get_ref().node_id == node_id {
        true => Ok(()),
        false => Err(BenchError::NoTarget(format!(
            "the node advertises {address}, but from this machine that leads to another node; \
             give --storage an address that reaches it"
        ))),
    }
}

/// Returns the metadata that is sent with every call.
fn metadata(connector: &Connector, token_lifetime: Duration) -> Result<MetadataMap, BenchError> {
    let authorization = connector.authorization(token_lifetime)?;
    let headers = HeaderMap::from_iter(authorization.map(|value| (AUTHORIZATION, value)));
    Ok(MetadataMap::from_headers(headers))
}

/// Opens the plan's connections and gives each worker a client on one of them.
pub(super) async fn connect_all(
    plan: &BenchPlan,
    storage: &StorageAddress,
) -> Result<Vec<GrpcClient>, BenchError> {
    let address = &storage.0.authority;
    let connector = Connector::new(&storage.0, &plan.credentials)?;
    let metadata = metadata(&connector, plan.token_lifetime())?;
    let (connector, endpoint) =
        connector.for_grpc().map_err(|error| BenchError::connect(address, &*error))?;
    let endpoint = endpoint
        .connect_timeout(plan.timeout)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(plan.timeout);
    let mut clients = Vec::new();
    for _ in 0..plan.connection_count() {
        let connected = endpoint.connect_with_connector(connector.clone()).await;
        let channel = connected.map_err(|error| BenchError::connect(address, &error))?;
        let limit_bytes = plan.value_size_bytes + MESSAGE_EXTRA_BYTES;
        let spatial = SpatialServiceClient::new(channel.clone());
        let client = GroupStorageServiceClient::new(channel)
            .max_decoding_message_size(limit_bytes)
            .max_encoding_message_size(limit_bytes);
        clients.push(GrpcClient { client, spatial, metadata: metadata.clone(), mode: plan.mode });
    }
    Ok(clients.iter().cycle().take(plan.concurrency).cloned().collect())
}

/// One worker's client.
#[derive(Clone)]
pub(super) struct GrpcClient {
    client: GroupStorageServiceClient<Channel>,
    spatial: SpatialServiceClient<Channel>,
    /// Sent with every call.
    metadata: MetadataMap,
    mode: Option<Mode>,
}

impl GrpcClient {
    fn request<T>(&self, kind: OpKind, message: T) -> Request<T> {
        let mut request = Request::from_parts(self.metadata.clone(), Default::default(), message);
        if let Some(mode) = self.mode {
            let mode = MetadataValue::from_static(mode.for_operation(kind));
            request.metadata_mut().insert("nomad-mode", mode);
        }
        request
    }
}

impl Client for GrpcClient {
    async fn call(&mut self, op: &BenchOperation) -> Result<OpReply, OpFailure> {
        let id = || op.key.clone();
        let proto_position = || op.at.map(|(x, y)| Position { x, y, z: None });
        let object = || {
            let (value, position) = (op.value.clone(), proto_position());
            Some(GameObjectGrpc { id: id(), value, position, ..GameObjectGrpc::default() })
        };
        let (x, y) = op.at.unwrap_or_default();
        let (is_done, value_bytes) = match op.kind {
            OpKind::Get => {
                let request = self.request(op.kind, GetObjectRequest { id: id() });
                let response = self.client.get(request).await.map_err(failure)?.into_inner();
                (response.result, read_bytes(op, response.result, response.object)?)
            }
            OpKind::Put => {
                let request = self.request(op.kind, PutObjectRequest { object: object() });
                let response = self.client.put(request).await.map_err(failure)?;
                (response.into_inner().result, 0)
            }
            OpKind::Update => {
                let request = self.request(op.kind, UpdateObjectRequest { object: object() });
                let response = self.client.update(request).await.map_err(failure)?;
                (response.into_inner().result, 0)
            }
            OpKind::Delete => {
                let message = DeleteObjectRequest { id: id(), ..DeleteObjectRequest::default() };
                let request = self.request(op.kind, message);
                let response = self.client.delete(request).await.map_err(failure)?;
                (response.into_inner().result, 0)
            }
            OpKind::Move => {
                let (position, detail) = (proto_position(), Default::default());
                let message =
                    SetPositionRequest { id: id(), position, detail, ..Default::default() };
                let request = self.request(op.kind, message);
                let response = self.spatial.set_position(request).await.map_err(failure)?;
                (response.into_inner().result, 0)
            }
            OpKind::Nearby => {
                let message = NearbyRequest { x, y, limit: 10, ..NearbyRequest::default() };
                let request = self.request(op.kind, message);
                self.spatial.nearby(request).await.map_err(failure)?;
                (true, 0)
            }
            OpKind::Within => {
                let (max_x, max_y) = (x + op.size.0, y + op.size.1);
                let shape = area::Shape::Box(spatial::Box { min_x: x, min_y: y, max_x, max_y });
                let area = Some(Area { shape: Some(shape) });
                let message = WithinRequest { area, ..WithinRequest::default() };
                let request = self.request(op.kind, message);
                self.spatial.within(request).await.map_err(failure)?;
                (true, 0)
            }
        };
        if is_done { Ok(OpReply { value_bytes }) } else { Err(OpFailure::refused(op)) }
    }
}

fn read_bytes(
    op: &BenchOperation,
    is_found: bool,
    object: Option<GameObjectGrpc>,
) -> Result<u64, OpFailure> {
    match object {
        Some(object) if is_found => Ok(object.value.len() as u64),
        None if is_found => {
            let detail = format!("get {:?} returned result=true without an object", op.key);
            Err(OpFailure::from_response(BAD_RESPONSE, detail))
        }
        _ => Ok(0),
    }
}

/// A status generated locally by tonic has a source; one sent by the node has none.
fn failure(status: Status) -> OpFailure {
    let Some(cause) = std::error::Error::source(&status) else {
        return OpFailure::from_response(code_name(status.code()), status.message());
    };
    let detail = format!("{}: {}", status.message(), error_chain(cause));
    match status.code() {
        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Internal => {
            OpFailure::connection(detail)
        }
        code => OpFailure::from_response(code_name(code), detail),
    }
}

/// The code as the API contract spells it, such as `NOT_FOUND`.
fn code_name(code: Code) -> String {
    format!("{code:?}").to_shouty_snake_case()
}

#[cfg(test)]
pub(super) mod tests;
