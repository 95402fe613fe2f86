//! Handlers of the group and peer control RPCs: validate, forward to membership, encode.
//!
//! Arguments are validated first, so that a malformed request is reported as such regardless of the
//! group's state. Any client that can reach the peer listener may call any member; `core` decides
//! what is granted.

use std::collections::HashMap;

use super::object;
use crate::{backend::Call, error::ApiError};
use nomad_core::{
    group::{
        control::{ControlError, ControlRequest},
        view::{self, View},
    },
    ledger::{LedgerReplica, ObjectReplicas},
    membership::MembershipRequest,
    model::{
        address::{self, HostPort},
        node_id::NodeId,
        truncate::truncate,
    },
    world::Position,
};
use nomad_proto::superpeerservice::{
    JoinRequest, JoinResponseWithLedger, LeaveRequest, MetaData, MetaDataCollection,
    MigrationRequest, MultiMapPair, PositionUpdateRequest, PositionUpdateResponse, VirtualPosition,
};

/// Maximum characters of an invalid name that an error quotes.
const NAME_CHARS_SHOWN: usize = 100;

/// Maximum object ids per repair request.
const REPAIR_IDS_MAX: usize = 1_000;

/// Maximum entries per ledger in a join response. With the longest ids this is half of the clients'
/// default message limit.
const LEDGER_ENTRIES_MAX: usize = 1_000;

/// `addToGroupLedger` and `addObjectReference`.
pub(super) async fn add_reference(
    call: &mut Call,
    object_id: &str,
    peer_id: &str,
    ttl: i64,
) -> Result<bool, ApiError> {
    let id = object::id("objectId", object_id)?;
    check_node_or_host("peerId", peer_id)?;
    object::seconds("ttl", ttl)?;
    Ok(call.add_reference(&id, peer_id).await?)
}

/// `removePeerGroupLedger` of either service.
pub(super) async fn remove_references(call: &mut Call, peer_id: &str) -> Result<bool, ApiError> {
    check_node_or_host("peerId", peer_id)?;
    Ok(call.forget(peer_id).await?)
}

/// `PeerService/addPeer`.
pub(super) async fn add_peer(call: &mut Call, peer: &str) -> Result<bool, ApiError> {
    check_host("host", peer)?;
    send_control(call, ControlRequest::AddPeer { address: peer.to_owned() }).await
}

/// `PeerService/removePeer`.
pub(super) async fn remove_peer(call: &mut Call, peer: &str) -> Result<bool, ApiError> {
    check_node_or_host("host", peer)?;
    send_control(call, ControlRequest::RemovePeer { name: peer.to_owned() }).await
}

/// `PeerService/handleSuperPeerLeave`.
pub(super) async fn handle_super_peer_leave(call: &mut Call) -> Result<bool, ApiError> {
    send_control(call, ControlRequest::SuperPeerLeaves).await
}

/// `SuperPeerService/handleLeave`. The peer address identifies the leaving member; the storage
/// address is only validated.
pub(super) async fn handle_leave(
    call: &mut Call,
    request: &LeaveRequest,
) -> Result<bool, ApiError> {
    check_node_or_host("peerServerHostname", &request.peer_server_hostname)?;
    if !request.group_storage_server_hostname.is_empty() {
        check_node_or_host("groupStorageServerHostname", &request.group_storage_server_hostname)?;
    }
    send_control(call, ControlRequest::PeerLeaves { name: request.peer_server_hostname.clone() })
        .await
}

/// `SuperPeerService/migrate`.
pub(super) async fn migrate(call: &mut Call, request: &MigrationRequest) -> Result<bool, ApiError> {
    check_node_or_host("peerId", &request.peer_id)?;
    check_node_or_host("newSuperPeerId", &request.new_super_peer_id)?;
    let (peer, new_super_peer) = (request.peer_id.clone(), request.new_super_peer_id.clone());
    send_control(call, ControlRequest::Migrate { peer, new_super_peer }).await
}

/// `SuperPeerService/handleJoin`. A redirect to another super-peer is a normal response; any other
/// refusal is an error.
pub(super) async fn handle_join(
    call: &mut Call,
    request: &JoinRequest,
) -> Result<JoinResponseWithLedger, ApiError> {
    check_host("peerServerHost", &request.peer_server_host)?;
    check_host("groupStorageServerHost", &request.group_storage_server_host)?;
    let position = position(&call.backend().service.view.load(), request.position)?;
    let join = ControlRequest::Join {
        peer: request.peer_server_host.clone(),
        storage: request.group_storage_server_host.clone(),
        position,
    };
    let joined = call.control(join).await?;
    let replication_factor =
        call.backend().service.view.load().settings().replication_factor as i32;
    let refused = |error: &ControlError, super_peer: &str| JoinResponseWithLedger {
        replication_factor,
        reason: error.to_string(),
        super_peer: super_peer.to_owned(),
        ..JoinResponseWithLedger::default()
    };
    let accepted = match joined {
        Ok(accepted) => accepted,
        Err(error) => {
            return match &error {
                ControlError::NotSuperPeer { super_peer, .. } => Ok(refused(&error, super_peer)),
                ControlError::Full { next, .. } => {
                    Ok(refused(&error, next.as_deref().unwrap_or_default()))
                }
                _ => Err(error.into()),
            };
        }
    };
    // The join succeeds even without the ledger.
    let page = call.ledger(None, LEDGER_ENTRIES_MAX).await.ok();
    let ledger_complete =
        page.as_ref().is_some_and(|it| it.missing.is_empty() && it.next.is_none());
    let (object_ledger, peer_ledger) = ledgers(page.unwrap_or_default().items);
    Ok(JoinResponseWithLedger {
        accepted,
        object_ledger: Some(object_ledger),
        peer_ledger: Some(peer_ledger),
        ledger_complete,
        replication_factor,
        ..JoinResponseWithLedger::default()
    })
}

/// Returns entries of the ledger, by object and by peer.
fn ledgers(items: Vec<ObjectReplicas>) -> (MultiMapPair, MultiMapPair) {
    let mut by_object = HashMap::<String, MetaDataCollection>::new();
    let mut by_peer = HashMap::<String, MetaDataCollection>::new();
    for ObjectReplicas { id, replicas } in items {
        for LedgerReplica { node, expires_at, .. } in replicas {
            let ttl = expires_at.map_or(0, |at| i64::try_from(at.0).unwrap_or(i64::MAX));
            let (object, peer) = (id.to_string(), node.to_string());
            let metadata = MetaData { id: object.clone(), ttl };
            by_peer.entry(peer.clone()).or_default().values.push(metadata);
            by_object.entry(object).or_default().values.push(MetaData { id: peer, ttl });
        }
    }
    (MultiMapPair { key_pair: by_object }, MultiMapPair { key_pair: by_peer })
}

async fn send_control(call: &mut Call, request: ControlRequest) -> Result<bool, ApiError> {
    Ok(call.control(request).await??)
}

/// `PeerService/repairObjects`.
pub(super) async fn repair_objects(
    call: &mut Call,
    object_ids: &[String],
) -> Result<bool, ApiError> {
    let count = object_ids.len();
    if count > REPAIR_IDS_MAX {
        let detail =
            format!("the request names {count} objects; at most {REPAIR_IDS_MAX} are allowed");
        return Err(ApiError::invalid("objectIds", detail));
    }
    let ids = object_ids.iter().map(|text| object::id("objectIds", text));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    Ok(call.repair(ids).await?)
}

/// `SuperPeerService/repair`.
pub(super) async fn repair(call: &mut Call, object_id: &str) -> Result<bool, ApiError> {
    let id = object::id("objectId", object_id)?;
    Ok(call.repair(vec![id]).await?)
}

/// `SuperPeerService/notifyPeers`.
pub(super) async fn notify_peers(call: &mut Call, peer: &str) -> Result<bool, ApiError> {
    check_host("host", peer)?;
    send_control(call, ControlRequest::Notify { host: peer.to_owned() }).await
}

/// `SuperPeerService/pingPeer`.
pub(super) async fn ping_peer(call: &Call, peer: &str) -> Result<bool, ApiError> {
    let address = HostPort::parse(peer).and_then(|host_port| host_port.socket());
    let address = address.ok_or_else(|| {
        let detail = format!(
            "the hostname {:?} is not ip:port, such as 127.0.0.1:6731 or [::1]:6731",
            truncate(peer, NAME_CHARS_SHOWN)
        );
        ApiError::invalid("hostname", detail)
    })?;
    Ok(call.probe(address).await?)
}

/// `SuperPeerService/updatePositionReference`. The response names the known group with the nearest
/// site.
pub(super) async fn update_position(
    call: &mut Call,
    request: &PositionUpdateRequest,
) -> Result<PositionUpdateResponse, ApiError> {
    check_node_or_host("peerId", &request.peer_id)?;
    let position = position(&call.backend().service.view.load(), request.position)?;
    let peer = request.peer_id.clone();
    let acknowledge = send_control(call, ControlRequest::PositionOf { peer, position }).await?;
    let backend = call.backend();
    let known = (backend.network.known_groups)(position);
    let nearest = view::nearest(&backend.service.view.load(), &known, position);
    let (new_super_peer, new_group_name) =
        nearest.map(|nearest| (nearest.super_peer.to_string(), nearest.group)).unwrap_or_default();
    Ok(PositionUpdateResponse { acknowledge, new_super_peer, new_group_name })
}

/// Validates a position. The world is two-dimensional, so `z` only has to be finite.
fn position(view: &View, proto_position: Option<VirtualPosition>) -> Result<Position, ApiError> {
    let VirtualPosition { x, y, z } = proto_position.ok_or_else(|| {
        ApiError::invalid("position", "the request has no position; set its field `position`")
    })?;
    if !z.is_finite() {
        return Err(ApiError::invalid("position.z", format!("the z {z} is not a finite number")));
    }
    Ok(view.world.position(x, y)?)
}

/// Checks that `text` is a node id or `host:port`.
fn check_node_or_host(field: &'static str, text: &str) -> Result<(), ApiError> {
    if text.parse::<NodeId>().is_ok() || is_address(text) {
        return Ok(());
    }
    let text = truncate(text, NAME_CHARS_SHOWN);
    let detail = format!(
        "the {field} {text:?} is neither a node id, such as 12D3KooW..., nor host:port, such as 10.0.0.7:6731"
    );
    Err(ApiError::invalid(field, detail))
}

/// Checks that `text` is `host:port`.
fn check_host(field: &'static str, text: &str) -> Result<(), ApiError> {
    if is_address(text) {
        return Ok(());
    }
    let text = truncate(text, NAME_CHARS_SHOWN);
    let detail = format!("the {field} {text:?} is not host:port, such as 10.0.0.7:6731");
    Err(ApiError::invalid(field, detail))
}

fn is_address(text: &str) -> bool {
    text.len() <= MembershipRequest::TEXT_BYTES_MAX && address::is_host_and_port(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_must_be_name_or_address_with_port() {
        assert_eq!(check_host("host", "[::1]:6731"), Ok(()));
        for text in ["", "a", "::1:6731", "a b:1"] {
            let error = check_host("host", text).unwrap_err();
            assert_eq!(error.field, Some("host"));
            assert!(error.detail.contains(&format!("{text:?}")), "{error}");
        }
    }
}
