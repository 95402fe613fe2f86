//! `PeerService` and `SuperPeerService`. Each method delegates to `control`.

use tonic::Request;

use super::{
    Services,
    call::{GrpcCall, GrpcResult, unary_service},
    control,
};
use nomad_proto::{
    peerservice::{
        self as peer, AddPeerRequest, AddPeerResponse, RemovePeerRequest, RemovePeerResponse,
        SuperPeerLeaveResponse, peer_service_server::PeerService,
    },
    superpeerservice::{
        self as group, AddObjectRequest, AddObjectResponse, JoinRequest, JoinResponseWithLedger,
        LeaveRequest, LeaveResponse, MigrationRequest, MigrationResponse, NotifyPeersRequest,
        NotifyPeersResponse, PingRequest, PingResponse, PositionUpdateRequest,
        PositionUpdateResponse, RemovePeerGroupLedgerRequest, RemovePeerGroupLedgerResponse,
        super_peer_service_server::SuperPeerService,
    },
};

unary_service! {
    PeerService, ctx {
        add_peer(request: AddPeerRequest) -> AddPeerResponse { response } =
            control::add_peer(&mut ctx.call, &request.host);
        remove_peer(request: RemovePeerRequest) -> RemovePeerResponse { response } =
            control::remove_peer(&mut ctx.call, &request.host);
        handle_super_peer_leave(_request: ()) -> SuperPeerLeaveResponse { response } =
            control::handle_super_peer_leave(&mut ctx.call);
        repair_objects(request: peer::RepairObjectRequest) -> peer::RepairObjectResponse { response } =
            control::repair_objects(&mut ctx.call, &request.object_ids);
    } {}
}

unary_service! {
    SuperPeerService, ctx {
        handle_join(request: JoinRequest) -> JoinResponseWithLedger =
            control::handle_join(&mut ctx.call, &request);
        handle_leave(request: LeaveRequest) -> LeaveResponse { success } =
            control::handle_leave(&mut ctx.call, &request);
        repair(request: group::RepairObjectRequest) -> group::RepairObjectResponse { succeed } =
            control::repair(&mut ctx.call, &request.object_id);
        migrate(request: MigrationRequest) -> MigrationResponse { succeed } =
            control::migrate(&mut ctx.call, &request);
        add_object_reference(request: AddObjectRequest) -> AddObjectResponse { succeed } =
            control::add_reference(&mut ctx.call, &request.object_id, &request.peer_id, request.ttl);
        remove_peer_group_ledger(request: RemovePeerGroupLedgerRequest) -> RemovePeerGroupLedgerResponse { result } =
            control::remove_references(&mut ctx.call, &request.peer_id);
        notify_peers(request: NotifyPeersRequest) -> NotifyPeersResponse { result } =
            control::notify_peers(&mut ctx.call, &request.host);
        ping_peer(request: PingRequest) -> PingResponse { result } =
            control::ping_peer(&ctx.call, &request.hostname);
        update_position_reference(request: PositionUpdateRequest) -> PositionUpdateResponse =
            control::update_position(&mut ctx.call, &request);
    } {}
}
