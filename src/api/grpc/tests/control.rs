//! Tests of the control RPCs, on a standalone node and with a scripted membership.

use prost::Message;
use tonic::{
    Code::{self, FailedPrecondition, InvalidArgument, Unavailable},
    Status,
};
use tonic_types::StatusExt as _;

use super::{GROUP, call, edges};
use crate::{
    grpc::GrpcEdge,
    test_backend::{NODE, TestNode},
};
use nomad_core::{
    group::{
        advert::GroupAdvert,
        control::{ControlError, ControlRequest},
    },
    model::node_id::NodeId,
    world::Position,
};
use nomad_proto::{
    groupstorage::{
        AddToGroupLedgerRequest, AddToGroupLedgerResponse, PutObjectRequest, PutObjectResponse,
        RemovePeerGroupLedgerRequest, RemovePeerGroupLedgerResponse,
    },
    models::GameObjectGrpc,
    peerservice::{AddPeerRequest, RemovePeerRequest, RepairObjectRequest},
    superpeerservice::{
        self, JoinRequest, JoinResponseWithLedger, LeaveRequest, MigrationRequest,
        NotifyPeersRequest, PingRequest, PositionUpdateRequest, PositionUpdateResponse,
        VirtualPosition,
    },
};

const PEER: &str = "/grpc.peerservice.PeerService";
const NON_MEMBER: &str = "12D3KooWHHzSeKaY8xuZVzkLbKFfvNgPPeKhFBGrMbNzbm5akpqu";
const SUPER: &str = "/grpc.superpeerservice.SuperPeerService";

struct Rpc<'a> {
    edge: &'a GrpcEdge,
    path: String,
}

impl<'a> Rpc<'a> {
    fn at(edge: &'a GrpcEdge, service: &str, method: &str) -> Self {
        Self { edge, path: format!("{service}/{method}") }
    }

    async fn call<T: Message + Default>(&self, message: &impl Message) -> Result<T, Status> {
        call(self.edge, &self.path, message).await
    }

    /// Calls an RPC whose response is a single flag. All but one have that wire format.
    async fn flag(&self, message: &impl Message) -> Result<bool, Status> {
        self.call(message).await.map(|AddToGroupLedgerResponse { result }| result)
    }

    async fn refuses(&self, message: &impl Message, code: Code, text: &str) {
        let status = self.flag(message).await.unwrap_err();
        assert!(status.code() == code && status.message().contains(text), "{text}: {status}");
    }
}

async fn put(edge: &GrpcEdge, id: &str) {
    let object = GameObjectGrpc { id: id.into(), ..GameObjectGrpc::default() };
    let path = format!("{GROUP}/put");
    let message = PutObjectRequest { object: Some(object) };
    call::<PutObjectResponse>(edge, &path, &message).await.unwrap();
}

#[tokio::test]
async fn standalone_node_ledger_lists_its_own_objects() {
    let node = TestNode::start().await;
    let (storage, peer) = edges(&node);
    put(&storage, "held").await;
    let add = |id: &str, peer: &str, ttl| AddToGroupLedgerRequest {
        object_id: id.into(),
        peer_id: peer.into(),
        ttl,
    };
    for rpc in
        [Rpc::at(&storage, GROUP, "addToGroupLedger"), Rpc::at(&peer, SUPER, "addObjectReference")]
    {
        assert!(!rpc.flag(&add("held", NODE, 0)).await.unwrap());
        assert!(!rpc.flag(&add("held", "127.0.0.1:6731", 0)).await.unwrap());
        rpc.refuses(&add("absent", NODE, 0), FailedPrecondition, "\"absent\"").await;
        rpc.refuses(&add("held", NON_MEMBER, 0), FailedPrecondition, NODE).await;
        rpc.refuses(&add("held", "nobody", 0), InvalidArgument, "\"nobody\"").await;
        rpc.refuses(&add("", NODE, 0), InvalidArgument, "empty").await;
        rpc.refuses(&add("held", "", 0), InvalidArgument, "peerId").await;
        rpc.refuses(&add("held", NODE, -7), InvalidArgument, "-7").await;
    }
    let remove = |peer: &str| RemovePeerGroupLedgerRequest { peer_id: peer.into() };
    for (edge, service) in [(&storage, GROUP), (&peer, SUPER)] {
        let rpc = Rpc::at(edge, service, "removePeerGroupLedger");
        let gone: RemovePeerGroupLedgerResponse = rpc.call(&remove(NON_MEMBER)).await.unwrap();
        assert!(!gone.result);
        rpc.refuses(&remove("x"), InvalidArgument, "\"x\"").await;
        rpc.refuses(&remove(NODE), FailedPrecondition, "alive").await;
        rpc.refuses(&remove(""), InvalidArgument, "peerId").await;
    }
    node.stop().await;
}

#[tokio::test]
async fn control_arguments_are_validated_before_dispatch() {
    let node = TestNode::start().await;
    let (_, edge) = edges(&node);
    let at = |x: f64, z: f64| Some(VirtualPosition { x, y: 1.0, z });
    let join = |host: &str, position| JoinRequest {
        peer_server_host: host.into(),
        group_storage_server_host: "b:2".into(),
        position,
    };
    let rpc = Rpc::at(&edge, SUPER, "handleJoin");
    assert!(rpc.flag(&join("a:1", at(1.0, 0.0))).await.unwrap());
    rpc.refuses(&join("a", at(1.0, 0.0)), InvalidArgument, "\"a\"").await;
    rpc.refuses(&join("a:1", None), InvalidArgument, "position").await;
    rpc.refuses(&join("a:1", at(99.0, 0.0)), InvalidArgument, "99").await;
    rpc.refuses(&join("a:1", at(f64::NAN, 0.0)), InvalidArgument, "NaN").await;
    rpc.refuses(&join("a:1", at(1.0, f64::INFINITY)), InvalidArgument, "inf").await;

    let rpc = Rpc::at(&edge, PEER, "addPeer");
    let add = |host: &str| AddPeerRequest { host: host.into() };
    assert!(rpc.flag(&add("a:1")).await.unwrap());
    // This node is a member already.
    assert!(rpc.flag(&add("127.0.0.1:6731")).await.unwrap());
    rpc.refuses(&add("a:x"), InvalidArgument, "\"a:x\"").await;
    let rpc = Rpc::at(&edge, PEER, "handleSuperPeerLeave");
    assert!(rpc.flag(&()).await.unwrap());

    let rpc = Rpc::at(&edge, PEER, "removePeer");
    let remove = |host: &str| RemovePeerRequest { host: host.into() };
    assert!(!rpc.flag(&remove("a:1")).await.unwrap());
    assert!(rpc.flag(&remove("127.0.0.1:6731")).await.unwrap());
    assert!(rpc.flag(&remove(NODE)).await.unwrap());
    for host in ["", "nonsense"] {
        rpc.refuses(&remove(host), InvalidArgument, &format!("{host:?}")).await;
    }

    let rpc = Rpc::at(&edge, SUPER, "handleLeave");
    let leave = |host: &str| LeaveRequest {
        peer_server_hostname: host.into(),
        group_storage_server_hostname: "b:2".into(),
    };
    assert!(!rpc.flag(&leave("a:1")).await.unwrap());
    rpc.refuses(&leave("nonsense"), InvalidArgument, "nonsense").await;
    assert!(rpc.flag(&leave("127.0.0.1:6731")).await.unwrap());

    let rpc = Rpc::at(&edge, SUPER, "migrate");
    let migrate = |peer: &str, to: &str| MigrationRequest {
        peer_id: peer.into(),
        new_super_peer_id: to.into(),
    };
    assert!(!rpc.flag(&migrate(NON_MEMBER, "b:2")).await.unwrap());
    assert!(rpc.flag(&migrate(NODE, NODE)).await.unwrap(), "it is there already");
    rpc.refuses(&migrate(NODE, "b:2"), FailedPrecondition, "\"b:2\"").await;
    for bad in ["", "nonsense", "127.0.0.1", "127.0.0.1:", "a:0", "a b:80", "12D3KooW"] {
        let named = format!("{bad:?}");
        rpc.refuses(&migrate(bad, NODE), InvalidArgument, &named).await;
        rpc.refuses(&migrate(NODE, bad), InvalidArgument, &named).await;
    }
    let long = "x".repeat(100_000);
    let status = rpc.flag(&migrate(&long, NODE)).await.unwrap_err();
    assert!(status.message().len() < 400, "{}", status.message().len());
    node.stop().await;
}

#[tokio::test]
async fn repair_returns_true_only_for_stored_objects() {
    let node = TestNode::start().await;
    let (storage, edge) = edges(&node);
    put(&storage, "a").await;
    put(&storage, "b").await;
    let rpc = Rpc::at(&edge, SUPER, "repair");
    for (id, ctx) in [("a", true), ("x", false)] {
        let message = superpeerservice::RepairObjectRequest { object_id: id.into() };
        assert_eq!(rpc.flag(&message).await.unwrap(), ctx, "{id}");
    }
    let rpc = Rpc::at(&edge, PEER, "repairObjects");
    let repair = |ids: &[&str]| RepairObjectRequest {
        object_ids: ids.iter().map(|id| (*id).to_owned()).collect(),
    };
    for (ids, ctx) in [(&["a", "b"][..], true), (&["a", "x"], false), (&[], true)] {
        assert_eq!(rpc.flag(&repair(ids)).await.unwrap(), ctx, "{ids:?}");
    }
    rpc.refuses(&repair(&["x", ""]), InvalidArgument, "empty").await;
    rpc.refuses(&repair(&["a"; 1001]), InvalidArgument, "1001").await;
    node.stop().await;
}

#[tokio::test]
async fn ping_and_notify_validate_address_and_succeed() {
    let node = TestNode::start().await;
    let (_, edge) = edges(&node);
    let rpc = Rpc::at(&edge, SUPER, "pingPeer");
    let ping = |hostname: &str| PingRequest { hostname: hostname.into() };
    assert!(rpc.flag(&ping("127.0.0.1:2")).await.unwrap());
    assert!(!rpc.flag(&ping("127.0.0.1:1")).await.unwrap());
    for bad in ["", "localhost:1", "127.0.0.1", "127.0.0.1:0", "::1:5"] {
        rpc.refuses(&ping(bad), InvalidArgument, &format!("{bad:?}")).await;
    }
    let rpc = Rpc::at(&edge, SUPER, "notifyPeers");
    let notify = |host: &str| NotifyPeersRequest { host: host.into() };
    assert!(rpc.flag(&notify("a:1")).await.unwrap());
    rpc.refuses(&notify("a"), InvalidArgument, "\"a\"").await;
    node.stop().await;
}

#[tokio::test]
async fn position_update_moves_only_this_node() {
    let node = TestNode::start().await;
    let (_, edge) = edges(&node);
    let rpc = Rpc::at(&edge, SUPER, "updatePositionReference");
    let update = |peer: &str, x| PositionUpdateRequest {
        position: Some(VirtualPosition { x, y: 3.0, z: 0.0 }),
        peer_id: peer.into(),
    };
    let response: PositionUpdateResponse = rpc.call(&update(NODE, 2.0)).await.unwrap();
    assert!(response.acknowledge);
    assert_eq!(
        (response.new_super_peer.as_str(), response.new_group_name.as_str()),
        (NODE, "group-TestNode")
    );
    let position = node.backend.service.view.load().this.position;
    assert_eq!((position.x, position.y), (2.0, 3.0));
    rpc.refuses(&update(NON_MEMBER, 4.0), FailedPrecondition, NODE).await;
    rpc.refuses(&update("nobody", 4.0), InvalidArgument, "\"nobody\"").await;
    rpc.refuses(&update(NODE, -4.0), InvalidArgument, "-4").await;
    let nowhere = PositionUpdateRequest { position: None, peer_id: NODE.into() };
    let status = rpc.call::<PositionUpdateResponse>(&nowhere).await.unwrap_err();
    assert_eq!(status.code(), InvalidArgument);
    assert_eq!(status.get_details_bad_request().unwrap().field_violations[0].field, "position");
    assert_eq!(node.backend.service.view.load().this.position, position);
    node.stop().await;
}

fn advert(group: &str, key: u8, x: f64) -> GroupAdvert {
    GroupAdvert {
        site: Position { x, y: 5.0 },
        members: 2,
        permanent: true,
        epoch: 7,
        ..GroupAdvert::example(
            group.into(),
            NodeId::from_key([key; 32]),
            format!("10.0.0.{key}:6731"),
        )
    }
}

#[tokio::test]
async fn control_calls_forward_to_membership_and_return_result() {
    let node = TestNode::scripted().await;
    let (_, edge) = edges(&node);
    let (a, b) = ("a:1".to_owned(), "b:2".to_owned());
    let me = || NODE.to_owned();
    let cases: Vec<(String, Vec<u8>, ControlRequest)> = vec![
        (
            format!("{PEER}/addPeer"),
            AddPeerRequest { host: a.clone() }.encode_to_vec(),
            ControlRequest::AddPeer { address: a.clone() },
        ),
        (
            format!("{PEER}/removePeer"),
            RemovePeerRequest { host: me() }.encode_to_vec(),
            ControlRequest::RemovePeer { name: me() },
        ),
        (format!("{PEER}/handleSuperPeerLeave"), Vec::new(), ControlRequest::SuperPeerLeaves),
        (
            format!("{SUPER}/handleLeave"),
            LeaveRequest {
                peer_server_hostname: a.clone(),
                group_storage_server_hostname: b.clone(),
            }
            .encode_to_vec(),
            ControlRequest::PeerLeaves { name: a.clone() },
        ),
        (
            format!("{SUPER}/migrate"),
            MigrationRequest { peer_id: me(), new_super_peer_id: b.clone() }.encode_to_vec(),
            ControlRequest::Migrate { peer: me(), new_super_peer: b.clone() },
        ),
        (
            format!("{SUPER}/notifyPeers"),
            NotifyPeersRequest { host: a.clone() }.encode_to_vec(),
            ControlRequest::Notify { host: a.clone() },
        ),
    ];
    for (path, message, expected) in cases {
        let (raw, rpc) = (RawMessage(message), Rpc { edge: &edge, path: path.clone() });
        for response in [true, false] {
            node.membership.responses.lock().unwrap().push_back(Ok(response));
            assert_eq!(rpc.flag(&raw).await.unwrap(), response, "{path}");
        }
        assert_eq!(node.membership.requests.lock().unwrap().pop(), Some(expected), "{path}");
        let refused = ControlError::NotSuperPeer { group: "g".into(), super_peer: "c:3".into() };
        node.membership.responses.lock().unwrap().push_back(Err(refused));
        rpc.refuses(&raw, FailedPrecondition, "c:3").await;
        let refused = ControlError::Election { group: "g".into() };
        node.membership.responses.lock().unwrap().push_back(Err(refused));
        rpc.refuses(&raw, Unavailable, "election").await;
    }
    node.stop().await;
}

#[tokio::test]
async fn join_returns_ledgers_or_redirects_to_super_peer() {
    let node = TestNode::scripted().await;
    let (storage, edge) = edges(&node);
    put(&storage, "held").await;
    let rpc = Rpc::at(&edge, SUPER, "handleJoin");
    let message = JoinRequest {
        peer_server_host: "a:1".into(),
        group_storage_server_host: "b:2".into(),
        position: Some(VirtualPosition { x: 1.0, y: 2.0, z: 0.0 }),
    };
    let join = async || rpc.call::<JoinResponseWithLedger>(&message).await;
    let joined = join().await.unwrap();
    assert!(joined.accepted && joined.reason.is_empty() && joined.super_peer.is_empty());
    assert_eq!(joined.replication_factor, 3);
    assert!(joined.ledger_complete);
    let by_object = joined.object_ledger.unwrap().key_pair;
    assert_eq!(by_object["held"].values[0].id, NODE);
    assert_eq!(joined.peer_ledger.unwrap().key_pair[NODE].values[0].id, "held");
    let received = node.membership.requests.lock().unwrap().pop();
    let position = Position { x: 1.0, y: 2.0 };
    let expected = ControlRequest::Join { peer: "a:1".into(), storage: "b:2".into(), position };
    assert_eq!(received, Some(expected));

    let (group, next) = ("g".to_owned(), Some("c:3".to_owned()));
    for (error, super_peer) in [
        (ControlError::NotSuperPeer { group: group.clone(), super_peer: "c:3".into() }, "c:3"),
        (ControlError::Full { group: group.clone(), members: 5, capacity: 5, next }, "c:3"),
        (ControlError::Full { group: group.clone(), members: 5, capacity: 5, next: None }, ""),
    ] {
        let text = error.to_string();
        node.membership.responses.lock().unwrap().push_back(Err(error));
        let response = join().await.unwrap();
        assert!(!response.accepted && response.object_ledger.is_none(), "{response:?}");
        assert_eq!((response.reason, response.super_peer.as_str()), (text, super_peer));
    }
    let declined = ControlError::Declined { address: "a:1".into(), reason: "busy".into() };
    let lost = ControlError::NoGroup { reason: "looking for a group".into() };
    for (error, code) in [(declined, FailedPrecondition), (lost, Unavailable)] {
        node.membership.responses.lock().unwrap().push_back(Err(error));
        assert_eq!(join().await.unwrap_err().code(), code);
    }
    node.stop().await;
}

#[tokio::test]
async fn position_update_returns_nearest_known_group() {
    let node = TestNode::scripted().await;
    let (_, edge) = edges(&node);
    *node.known_groups.lock().unwrap() = vec![advert("group-far", 9, 9.0)];
    let rpc = Rpc::at(&edge, SUPER, "updatePositionReference");
    let update = |x| PositionUpdateRequest {
        position: Some(VirtualPosition { x, y: 5.0, z: 0.0 }),
        peer_id: "a:1".into(),
    };
    for (x, group) in [(5.0, "group-TestNode"), (8.0, "group-far")] {
        let response: PositionUpdateResponse = rpc.call(&update(x)).await.unwrap();
        assert_eq!((response.acknowledge, response.new_group_name.as_str()), (true, group));
    }
    let received = node.membership.requests.lock().unwrap().pop();
    let position = Position { x: 8.0, y: 5.0 };
    assert_eq!(received, Some(ControlRequest::PositionOf { peer: "a:1".into(), position }));
    node.stop().await;
}

/// A pre-encoded message.
#[derive(Debug)]
struct RawMessage(Vec<u8>);

impl Message for RawMessage {
    fn encode_raw(&self, buffer: &mut impl bytes::BufMut) {
        buffer.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        _: u32,
        _: prost::encoding::WireType,
        _: &mut impl bytes::Buf,
        _: prost::encoding::DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        unreachable!("it is only sent")
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
