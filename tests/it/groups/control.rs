//! The control RPCs on running groups: their effects, and that invalid arguments are refused and
//! change nothing.

use std::{fmt::Debug, time::Duration};

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, View},
    grpc::{assert_status, peer, super_peer},
    http::segment,
    node::Node,
    report,
};
use nomad_proto::{
    peerservice::{AddPeerRequest, RemovePeerRequest},
    superpeerservice::{
        JoinRequest, LeaveRequest, MigrationRequest, NotifyPeersRequest, PingRequest,
        PositionUpdateRequest, VirtualPosition,
    },
};
use serde_json::{Value, json};
use tonic::{Code, Response, Status};
use tonic_types::StatusExt as _;

/// A port on which nothing listens: reserved, and never used by a server here.
const UNUSED_ADDRESS: &str = "127.0.0.1:1";

const BAD_ADDRESSES: [&str; 6] =
    ["", "nonsense", "127.0.0.1", "127.0.0.1:", "127.0.0.1:99999", "a b:80"];

fn unknown_peer_id() -> String {
    libp2p_identity::Keypair::generate_ed25519().public().to_peer_id().to_string()
}

fn at(x: f64, y: f64) -> Option<VirtualPosition> {
    Some(VirtualPosition { x, y, z: 0.0 })
}

fn join_request(peer: &str, storage: &str, position: Option<VirtualPosition>) -> JoinRequest {
    JoinRequest {
        peer_server_host: peer.to_owned(),
        group_storage_server_host: storage.to_owned(),
        position,
    }
}

fn node_join_request(node: &Node) -> JoinRequest {
    join_request(&node.peer, &node.storage, at(5.0, 5.0))
}

fn leave_request(node: &Node) -> LeaveRequest {
    LeaveRequest {
        peer_server_hostname: node.peer.clone(),
        group_storage_server_hostname: node.storage.clone(),
    }
}

fn ping_request(host: &str) -> PingRequest {
    PingRequest { hostname: host.to_owned() }
}

fn position_request(id: &str, position: Option<VirtualPosition>) -> PositionUpdateRequest {
    PositionUpdateRequest { position, peer_id: id.to_owned() }
}

/// Asserts a refusal: a `false` response, or an expected error status with a message.
#[track_caller]
fn assert_refused<T: Debug>(
    what: &str,
    result: Result<Response<T>, Status>,
    yes: impl Fn(&T) -> bool,
) -> String {
    match result {
        Ok(response) => {
            let response = response.into_inner();
            assert!(!yes(&response), "{what}: {response:?}");
            String::new()
        }
        Err(status) => {
            let known = [
                Code::FailedPrecondition,
                Code::Unavailable,
                Code::ResourceExhausted,
                Code::NotFound,
            ];
            assert!(known.contains(&status.code()), "{what}: {status:?}");
            assert!(status.message().len() > 10, "{what}: {status:?}");
            status.message().to_owned()
        }
    }
}

/// Starts one group of a super-peer and `peers` peers.
async fn start_group(peers: usize, cluster: Cluster) -> Cluster {
    let mut cluster = cluster;
    cluster.add(Role::SuperPeer).await;
    cluster.add_many(Role::Peer, peers).await;
    cluster.wait_for_group(0..=peers, CONVERGE_TIMEOUT).await;
    cluster
}

/// Adds a node without a bootstrap address: it founds a group of its own.
async fn add_node_without_bootstrap(cluster: &mut Cluster, role: Role) -> usize {
    let builder = match role {
        Role::Peer => cluster.builder_without_bootstrap(),
        Role::SuperPeer => cluster.builder_without_bootstrap().arg("--type").arg("super-peer"),
    };
    let number = cluster.add_all([builder]).await.start;
    cluster.wait_for_group([number], CONVERGE_TIMEOUT).await;
    number
}

/// Every call with invalid arguments, on the super-peer and on a peer: it is refused, and nothing changes.
#[tokio::test]
async fn bad_arguments_are_refused_and_change_nothing() {
    let cluster = start_group(2, Cluster::new()).await;
    let before = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    for number in [0, 1] {
        let node = cluster.node(number);
        let (mut control, mut peers) = (super_peer(node).await, peer(node).await);
        for host in BAD_ADDRESSES {
            let bad = |what| (Code::InvalidArgument, what);
            let (code, named) = bad(host);
            let fine = "127.0.0.1:6735";
            assert_status(
                control.handle_join(join_request(host, fine, at(1.0, 1.0))).await,
                code,
                named,
            );
            assert_status(
                control.handle_join(join_request(fine, host, at(1.0, 1.0))).await,
                code,
                named,
            );
            assert_status(control.ping_peer(ping_request(host)).await, code, named);
            let notify = NotifyPeersRequest { host: host.to_owned() };
            assert_status(control.notify_peers(notify).await, code, named);
            assert_status(
                peers.add_peer(AddPeerRequest { host: host.to_owned() }).await,
                code,
                named,
            );
            let remove = RemovePeerRequest { host: host.to_owned() };
            assert_status(peers.remove_peer(remove).await, code, named);
            let leave = LeaveRequest {
                peer_server_hostname: host.to_owned(),
                group_storage_server_hostname: fine.to_owned(),
            };
            assert_status(control.handle_leave(leave).await, code, named);
        }
        for (x, y, named) in [(-1.0, 2.0, "-1"), (2.0, 10.5, "10.5"), (f64::NAN, 1.0, "NaN")] {
            let response =
                control.handle_join(join_request(UNUSED_ADDRESS, UNUSED_ADDRESS, at(x, y))).await;
            assert_status(response, Code::InvalidArgument, named);
            let response =
                control.update_position_reference(position_request(&before.id, at(x, y))).await;
            assert_status(response, Code::InvalidArgument, named);
        }
        let nowhere = control.update_position_reference(position_request(&before.id, None)).await;
        assert_status(nowhere, Code::InvalidArgument, "position");
        let unknown_peer = unknown_peer_id();
        let response =
            control.update_position_reference(position_request(&unknown_peer, at(1.0, 1.0))).await;
        assert_status(response, Code::FailedPrecondition, &unknown_peer);
        let of = |peer: &str, to: &str| MigrationRequest {
            peer_id: peer.to_owned(),
            new_super_peer_id: to.to_owned(),
        };
        for bad in ["", "nonsense"] {
            let response = control.migrate(of(bad, &before.id)).await;
            assert_status(response, Code::InvalidArgument, bad);
            let response = control.migrate(of(cluster.id(2), bad)).await;
            assert_status(response, Code::InvalidArgument, bad);
        }
        assert_refused(
            "the migration of an unknown peer",
            control.migrate(of(&unknown_peer, &before.id)).await,
            |a| a.succeed,
        );
        let response = control.migrate(of(cluster.id(2), &unknown_peer)).await;
        assert_refused("a migration to an unknown peer", response, |response| response.succeed);
        let response =
            control.handle_join(join_request(UNUSED_ADDRESS, UNUSED_ADDRESS, at(1.0, 1.0))).await;
        assert_refused("the join of an unreachable node", response, |response| response.accepted);
        let leave = LeaveRequest {
            peer_server_hostname: UNUSED_ADDRESS.to_owned(),
            group_storage_server_hostname: UNUSED_ADDRESS.to_owned(),
        };
        assert_refused(
            "the leave of an unknown peer",
            control.handle_leave(leave).await,
            |response| response.success,
        );
        assert_refused(
            "adding an unreachable node",
            peers.add_peer(AddPeerRequest { host: UNUSED_ADDRESS.to_owned() }).await,
            |a| a.response,
        );
        let remove = RemovePeerRequest { host: UNUSED_ADDRESS.to_owned() };
        assert_refused(
            "the removal of an unknown peer",
            peers.remove_peer(remove).await,
            |response| response.response,
        );
    }
    let after = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_eq!((after.epoch, after.group), (before.epoch, before.group));
}

#[tokio::test]
async fn ping_peer_distinguishes_live_and_dead_members() {
    let mut cluster = start_group(2, Cluster::new()).await;
    for from in 0..3 {
        let mut control = super_peer(cluster.node(from)).await;
        for to in 0..3 {
            let response = control.ping_peer(ping_request(&cluster.node(to).peer)).await.unwrap();
            assert!(response.into_inner().result, "{to} from {from}");
        }
        assert!(
            !control.ping_peer(ping_request(UNUSED_ADDRESS)).await.unwrap().into_inner().result
        );
    }
    let address = cluster.node(2).peer.clone();
    cluster.kill_9(2);
    let response =
        super_peer(cluster.node(0)).await.ping_peer(ping_request(&address)).await.unwrap();
    assert!(!response.into_inner().result);
}

/// `handleJoin` admits a node by its addresses, and is idempotent.
#[tokio::test]
async fn handle_join_admits_live_node() {
    let mut cluster = start_group(1, Cluster::new().env("NODE_MAXPEERS", 3)).await;
    let before = cluster.wait_for_group(0..2, CONVERGE_TIMEOUT).await;
    let new = add_node_without_bootstrap(&mut cluster, Role::Peer).await;
    let mut control = super_peer(cluster.node(0)).await;
    let response =
        control.handle_join(node_join_request(cluster.node(new))).await.unwrap().into_inner();
    assert!(response.accepted, "{response:?}");
    assert_eq!(response.replication_factor, 3);
    let after = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_eq!(after.group, before.group);
    assert!(after.epoch > before.epoch);
    let again =
        control.handle_join(node_join_request(cluster.node(new))).await.unwrap().into_inner();
    assert!(again.accepted, "a member already: {again:?}");
    assert_eq!(cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.epoch, after.epoch);
    // Now the group is full.
    let fourth = add_node_without_bootstrap(&mut cluster, Role::Peer).await;
    let full =
        control.handle_join(node_join_request(cluster.node(fourth))).await.unwrap().into_inner();
    assert!(!full.accepted, "{full:?}");
    assert!(full.reason.contains("full") || full.reason.contains("place"), "{full:?}");
    assert_eq!(cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.epoch, after.epoch);
    cluster.wait_for_group([fourth], CONVERGE_TIMEOUT).await;
    cluster.assert_one_history();
}

/// A member that does not lead returns the super-peer.
#[tokio::test]
async fn handle_join_at_peer_returns_super_peer() {
    let mut cluster = start_group(1, Cluster::new()).await;
    let new = add_node_without_bootstrap(&mut cluster, Role::Peer).await;
    let leader = cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    let response =
        super_peer(cluster.node(1)).await.handle_join(node_join_request(cluster.node(new))).await;
    let response = response.unwrap().into_inner();
    assert!(!response.accepted, "{response:?}");
    let named = [&leader.id, &cluster.node(0).peer].contains(&&response.super_peer);
    assert!(named, "{response:?}");
    assert!(!response.reason.is_empty(), "{response:?}");
    let still = cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    assert_eq!(still.epoch, leader.epoch);
}

#[tokio::test]
async fn handle_leave_removes_member() {
    let cluster = start_group(2, Cluster::new()).await;
    let before = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let mut control = super_peer(cluster.node(0)).await;
    let response = control.handle_leave(leave_request(cluster.node(2))).await.unwrap().into_inner();
    assert!(response.success);
    let after = cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    assert_eq!(after.group, before.group);
    // A departed node is not a member, so it cannot leave again.
    let again = control.handle_leave(leave_request(cluster.node(2))).await;
    assert_refused("a second leave", again, |response| response.success);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(
        cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await.epoch,
        after.epoch,
        "it does not come back"
    );
    let out = cluster.view(2).await.unwrap();
    assert!(!out.ready && out.group.is_empty() && out.reason.contains("left"), "{}", out.summary());
    // It rejoins on `addPeer`.
    let host = cluster.node(2).peer.clone();
    let added = peer(cluster.node(0)).await.add_peer(AddPeerRequest { host }).await.unwrap();
    assert!(added.into_inner().response);
    assert_eq!(cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.group, before.group);
    cluster.assert_one_history();
}

/// A node that was told to leave looks for a group again when it is started again.
#[tokio::test]
async fn departed_node_rejoins_after_restart() {
    let mut cluster = start_group(2, Cluster::new()).await;
    let before = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    // Send the request to a follower, about a third member.
    let leave = leave_request(cluster.node(2));
    let response = super_peer(cluster.node(1)).await.handle_leave(leave).await.unwrap();
    assert!(response.into_inner().success);
    cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    cluster.stop(2).await;
    cluster.start([2]).await;
    assert_eq!(cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.group, before.group);
    cluster.assert_one_history();
}

/// Two dedicated super-peers in two corners of the world, each with a group of its own, and a peer in the first.
async fn two_distant_groups() -> (Cluster, View, View, usize) {
    let mut cluster = Cluster::new();
    for corner in [1.0, 9.0] {
        let builder = cluster.builder(Role::SuperPeer);
        let builder = builder.env("NODE_POSITION_X", corner).env("NODE_POSITION_Y", corner);
        cluster.add_all([builder]).await;
    }
    let here = cluster.wait_for_group([0], CONVERGE_TIMEOUT).await;
    let there = cluster.wait_for_group([1], CONVERGE_TIMEOUT).await;
    assert_ne!(here.group, there.group);
    // Only the first group knows of this one.
    let new = add_node_without_bootstrap(&mut cluster, Role::Peer).await;
    let mut control = super_peer(cluster.node(0)).await;
    let response = control.handle_join(node_join_request(cluster.node(new))).await.unwrap();
    assert!(response.into_inner().accepted);
    cluster.wait_for_group([0, new], CONVERGE_TIMEOUT).await;
    (cluster, here, there, new)
}

/// Waits until a node knows of a group, since it responds from its local knowledge.
async fn wait_until_known(cluster: &Cluster, number: usize, group: &str) {
    let path = format!("/nomad/v1/groups/{}", segment(group));
    cluster
        .eventually(&format!("node {number} knows {group}"), CONVERGE_TIMEOUT, async || {
            (cluster.node(number).http().get(&path).await.status == 200).then_some(())
        })
        .await;
}

/// The response names the nearest group, no node migrates, and every member learns the acknowledged
/// position.
#[tokio::test]
async fn update_position_reference_returns_nearest_group() {
    let (cluster, here, there, peer) = two_distant_groups().await;
    wait_until_known(&cluster, 0, &there.group).await;
    let id = cluster.id(peer).to_owned();
    let mut control = super_peer(cluster.node(0)).await;
    for (x, y, nearest) in [(1.5, 1.0, &here), (8.5, 9.0, &there), (2.0, 1.0, &here)] {
        let update = control.update_position_reference(position_request(&id, at(x, y))).await;
        let update = update.unwrap().into_inner();
        assert!(update.acknowledge, "{update:?}");
        assert_eq!(update.new_super_peer, nearest.id, "at {x}, {y}");
        assert_eq!(update.new_group_name, nearest.group, "at {x}, {y}");
        cluster
            .eventually(&format!("every member knows {x}, {y}"), CONVERGE_TIMEOUT, async || {
                let views: Option<Vec<_>> = cluster.views([0, peer]).await.into_iter().collect();
                let moved = views?.iter().all(|view| {
                    let position = &view.member(&id)["position"];
                    (position["x"].as_f64(), position["y"].as_f64()) == (Some(x), Some(y))
                });
                moved.then_some(())
            })
            .await;
    }
    assert_eq!(cluster.wait_for_group([0, peer], CONVERGE_TIMEOUT).await.group, here.group);
}

#[tokio::test]
async fn migrate_switches_member_to_other_group() {
    let (cluster, here, there, peer) = two_distant_groups().await;
    let mut control = super_peer(cluster.node(0)).await;
    let migrate = MigrationRequest {
        peer_id: cluster.id(peer).to_owned(),
        new_super_peer_id: cluster.id(1).to_owned(),
    };
    assert!(control.migrate(migrate.clone()).await.unwrap().into_inner().succeed);
    let moved = cluster.wait_for_group([1, peer], CONVERGE_TIMEOUT).await;
    assert_eq!(moved.group, there.group);
    assert_eq!(cluster.wait_for_group([0], CONVERGE_TIMEOUT).await.group, here.group);
    // It is no longer a member of the first group.
    assert_refused("a second migration", control.migrate(migrate).await, |response| {
        response.succeed
    });
    report(&cluster.assert_one_history());
}

/// If the target group has no free slot, the member stays where it is.
#[tokio::test]
async fn migrate_to_full_group_is_refused() {
    let mut cluster = Cluster::new();
    let crowded = cluster.builder(Role::SuperPeer).env("NODE_MAXPEERS", 1);
    cluster.add_all([cluster.builder(Role::SuperPeer)]).await;
    cluster.add_all([crowded.arg("--bootstrap").arg(&cluster.node(0).overlay())]).await;
    cluster.add(Role::Peer).await;
    let before = cluster.wait_for_group([0, 2], CONVERGE_TIMEOUT).await;
    let there = cluster.wait_for_group([1], CONVERGE_TIMEOUT).await;
    let migrate =
        MigrationRequest { peer_id: cluster.id(2).to_owned(), new_super_peer_id: there.id.clone() };
    for number in [0, 2] {
        let mut control = super_peer(cluster.node(number)).await;
        let output =
            assert_refused("a full group", control.migrate(migrate.clone()).await, |a| a.succeed);
        assert!(output.contains("no free slot") && output.contains(&there.id), "{output}");
    }
    let after = cluster.wait_for_group([0, 2], CONVERGE_TIMEOUT).await;
    assert_eq!(after.group, before.group);
    assert_eq!(cluster.wait_for_group([1], CONVERGE_TIMEOUT).await.group, there.group);
    // While the two groups form a network, each new table floor takes a joint configuration too.
    for (number, view, members) in [(0, &before, 2), (1, &there, 1), (2, &before, 2)] {
        let lines = cluster.node(number).output().json_lines();
        let is_change = |line: &&Value| {
            let is_later = line["joint"].is_boolean() && line["epoch"].as_u64() > Some(view.epoch);
            is_later && line["members"] != members
        };
        assert_eq!(lines.iter().find(is_change), None, "a membership change at node {number}");
    }
}

/// Any member forwards `migrate`, for itself or another member, to its super-peer.
#[tokio::test]
async fn any_member_forwards_migrate() {
    let (cluster, here, there, peer) = two_distant_groups().await;
    let mut control = super_peer(cluster.node(peer)).await;
    let of = |node: &str, to: &str| MigrationRequest {
        peer_id: node.to_owned(),
        new_super_peer_id: to.to_owned(),
    };
    let me = cluster.id(peer);
    assert!(
        control.migrate(of(me, &here.id)).await.unwrap().into_inner().succeed,
        "already in that group"
    );
    let leader = control.migrate(of(&here.id, &there.id)).await;
    assert_refused("a super-peer with members", leader, |response| response.succeed);
    assert!(control.migrate(of(me, &there.id)).await.unwrap().into_inner().succeed);
    assert_eq!(cluster.wait_for_group([1, peer], CONVERGE_TIMEOUT).await.group, there.group);
    assert_eq!(cluster.wait_for_group([0], CONVERGE_TIMEOUT).await.group, here.group);
    report(&cluster.assert_one_history());
}

async fn wait_until_without_group(cluster: &Cluster, number: usize) {
    let is_out = async || cluster.view(number).await.filter(|view| view.group.is_empty());
    cluster.eventually("the node has no group", CONVERGE_TIMEOUT, is_out).await;
}

/// Any member forwards `addPeer` and `removePeer`. A removed node returns only when it is added.
#[tokio::test]
async fn any_member_forwards_add_and_remove_peer() {
    let mut cluster = start_group(2, Cluster::new()).await;
    let before = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let mut peers = peer(cluster.node(1)).await;
    let third = cluster.node(2).peer.clone();
    let remove = RemovePeerRequest { host: third.clone() };
    assert!(peers.remove_peer(remove.clone()).await.unwrap().into_inner().response);
    let after = cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    assert!(!peers.remove_peer(remove).await.unwrap().into_inner().response, "already removed");
    wait_until_without_group(&cluster, 2).await;
    // Longer than it takes to discover a better group and switch to it.
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(
        cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await.epoch,
        after.epoch,
        "it does not come back"
    );
    let add = AddPeerRequest { host: third };
    assert!(peers.add_peer(add.clone()).await.unwrap().into_inner().response);
    assert_eq!(cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.group, before.group);
    // A member may remove itself.
    let host = cluster.node(2).peer.clone();
    let remove = RemovePeerRequest { host: cluster.id(2).to_owned() };
    let removed = peer(cluster.node(2)).await.remove_peer(remove).await.unwrap();
    assert!(removed.into_inner().response);
    wait_until_without_group(&cluster, 2).await;
    // The node is closing its links, which may leave an invitation's outcome unknown.
    let invite = async || {
        let mut control = super_peer(cluster.node(0)).await;
        match control.handle_join(join_request(&host, &host, at(1.0, 1.0))).await {
            Err(status) if status.code() == tonic::Code::DeadlineExceeded => None,
            result => Some(result.unwrap()),
        }
    };
    let joined = cluster.eventually("a known outcome", CONVERGE_TIMEOUT, invite).await;
    assert!(joined.into_inner().accepted);
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    cluster.assert_one_history();
    // A removed node also rejoins after a restart.
    let remove = RemovePeerRequest { host };
    assert!(peers.remove_peer(remove).await.unwrap().into_inner().response);
    cluster.wait_for_group([0, 1], CONVERGE_TIMEOUT).await;
    cluster.stop(2).await;
    cluster.start([2]).await;
    assert_eq!(cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.group, before.group);
}

/// An admin command completes only once the table shows its effect. Otherwise a super-peer could
/// acknowledge its removal early, accept an `addPeer` in the meantime, and then leave.
#[tokio::test]
async fn admin_command_completes_after_table_change() {
    let mut cluster = Cluster::new();
    cluster.add(Role::Peer).await;
    cluster.wait_for_group([0], CONVERGE_TIMEOUT).await;
    cluster.add_many(Role::Peer, 2).await;
    let group = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.group;
    // Send the removal to the super-peer itself, then to another member.
    for is_target_leader in [true, false] {
        let leader = cluster.number(&cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.id);
        let other = (leader + 1) % 3;
        let host = cluster.node(leader).peer.clone();
        let target = if is_target_leader { leader } else { other };
        let remove = RemovePeerRequest { host: host.clone() };
        let removed = peer(cluster.node(target)).await.remove_peer(remove).await.unwrap();
        assert!(removed.into_inner().response);
        let view = cluster.view(target).await.unwrap();
        let is_out = view.group != group || !view.members.contains_key(cluster.id(leader));
        assert!(is_out, "sent to the super-peer: {is_target_leader}, {}", view.summary());
        // It may have founded its own group by now, and must rejoin at once anyway. On a busy
        // machine an election may intervene, so retry on errors.
        let add = async || {
            let add = AddPeerRequest { host: host.clone() };
            let added = peer(cluster.node(other)).await.add_peer(add).await;
            added.ok().map(|added| added.into_inner().response)
        };
        assert!(cluster.eventually("a response", CONVERGE_TIMEOUT, add).await);
        let view = cluster.view(other).await.unwrap();
        assert!(view.members.contains_key(cluster.id(leader)), "{}", view.summary());
        assert_eq!(cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.group, group);
    }
    // A leadership transfer completes once another member leads.
    let leader = cluster.number(&cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await.id);
    let response = peer(cluster.node(leader)).await.handle_super_peer_leave(()).await.unwrap();
    assert!(response.into_inner().response);
    let view = cluster.view(leader).await.unwrap();
    assert!(!view.leads() && view.super_peer.is_some(), "{}", view.summary());
    // A member's update of its own position completes once the table shows it.
    let id = cluster.id(leader).to_owned();
    let update = position_request(&id, at(3.0, 4.0));
    let mut control = super_peer(cluster.node(leader)).await;
    let update = control.update_position_reference(update).await.unwrap();
    assert!(update.into_inner().acknowledge);
    let leads = cluster.number(&cluster.view(leader).await.unwrap().super_peer.unwrap());
    let position = cluster.view(leads).await.unwrap().member(&id)["position"].clone();
    assert_eq!((position["x"].as_f64(), position["y"].as_f64()), (Some(3.0), Some(4.0)));
    cluster.assert_one_history();
}

/// The replication factor is group-wide, and any member can change it.
#[tokio::test]
async fn any_member_sets_replication_factor() {
    let cluster = start_group(2, Cluster::new()).await;
    for (number, factor) in [(2, 2), (0, 1), (1, 3)] {
        let path = "/nomad/config/groups/replication-factor";
        let wanted = json!({ "replicationFactor": factor });
        // A reconfiguration may still be in progress.
        let set = async || {
            let response = cluster.node(number).http().post(path, &wanted).await;
            (response.status == 200).then(|| response.json())
        };
        let output = cluster.eventually("the factor is set", CONVERGE_TIMEOUT, set).await;
        assert_eq!(output["replicationFactor"], factor);
        for other in 0..3 {
            cluster
                .eventually(
                    &format!("node {other} knows the factor {factor}"),
                    CONVERGE_TIMEOUT,
                    async || {
                        let status = cluster.view(other).await?.document;
                        (status["settings"]["replicationFactor"] == factor).then_some(())
                    },
                )
                .await;
        }
    }
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
}

/// Without a super-peer, admin commands fail with a retryable error.
#[tokio::test]
async fn admin_commands_without_super_peer_are_unavailable() {
    let mut cluster = start_group(1, Cluster::new()).await;
    cluster.kill_9(0);
    let mut peers = peer(cluster.node(1)).await;
    let mut control = super_peer(cluster.node(1)).await;
    let id = cluster.id(0).to_owned();
    let added = peers.add_peer(AddPeerRequest { host: UNUSED_ADDRESS.to_owned() }).await;
    let removed = peers.remove_peer(RemovePeerRequest { host: id.clone() }).await;
    let migrate = MigrationRequest { peer_id: id.clone(), new_super_peer_id: unknown_peer_id() };
    let migrated = control.migrate(migrate).await;
    let moved = control.update_position_reference(position_request(&id, at(1.0, 1.0))).await;
    let statuses = [
        assert_status(added, Code::Unavailable, "super-peer"),
        assert_status(removed, Code::Unavailable, "super-peer"),
        assert_status(migrated, Code::Unavailable, "super-peer"),
        assert_status(moved, Code::Unavailable, "super-peer"),
    ];
    for status in statuses {
        let retry = status.get_details_retry_info().and_then(|retry| retry.retry_delay);
        assert!(retry.is_some_and(|delay| !delay.is_zero()), "{status:?}");
    }
}

/// `addPeer` and `notifyPeers` succeed for existing members, but only the table decides membership.
#[tokio::test]
async fn notify_peers_does_not_change_table() {
    let cluster = start_group(2, Cluster::new()).await;
    let before = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let third = cluster.node(2).peer.clone();
    let mut peers = peer(cluster.node(1)).await;
    let added = peers.add_peer(AddPeerRequest { host: third.clone() }).await.unwrap();
    assert!(added.into_inner().response, "adding a member again succeeds");
    let mut control = super_peer(cluster.node(0)).await;
    let notified = control.notify_peers(NotifyPeersRequest { host: third.clone() }).await.unwrap();
    assert!(notified.into_inner().result);
    let after = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_eq!((&after.group, after.ids()), (&before.group, before.ids()));
    let mut control = super_peer(cluster.node(1)).await;
    for host in [third, UNUSED_ADDRESS.to_owned()] {
        let notified = control.notify_peers(NotifyPeersRequest { host }).await.unwrap();
        assert!(notified.into_inner().result);
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let after = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_eq!(after.ids(), before.ids(), "a notification removes no live member");
    assert_eq!(after.epoch, before.epoch);
    cluster.assert_one_history();
}

/// A peer that is notified of its super-peer's departure verifies it. Afterwards there is one
/// super-peer and no member is lost.
#[tokio::test]
async fn handle_super_peer_leave_yields_one_super_peer() {
    let cluster = start_group(2, Cluster::new()).await;
    let before = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    let response = peer(cluster.node(1)).await.handle_super_peer_leave(()).await;
    report(&format!("handleSuperPeerLeave on a peer: {response:?}"));
    if let Err(status) = &response {
        assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let after = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert_eq!((&after.group, after.ids()), (&before.group, before.ids()));
    cluster.assert_one_history();
}
