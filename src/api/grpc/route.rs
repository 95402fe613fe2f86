//! Route tables of the two gRPC listeners: path to generated server.

/// The generated server that a path belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    GroupStorage,
    PeerStorage,
    Spatial,
    /// The streams of `SpatialService`, which have their own limit on the message size.
    SpatialSession,
    Peer,
    SuperPeer,
    /// `grpc.health.v1.Health`.
    Health,
    /// `nomad.link.v1.Link`.
    Link,
    Reflection,
    /// Server reflection v1alpha, for older clients.
    ReflectionAlpha,
}

#[derive(Debug)]
pub struct Route {
    pub path: &'static str,
    pub server: Server,
    /// Health checks are exempt from admission, so that an overloaded node still serves them.
    pub is_health: bool,
}

const fn route(path: &'static str, server: Server) -> Route {
    Route { path, server, is_health: false }
}

const fn health(path: &'static str, server: Server) -> Route {
    Route { path, server, is_health: true }
}

impl Route {
    /// Returns `Service/method` without the package: the RPC's name in traces and metrics.
    pub fn kind(&self) -> &'static str {
        self.path.rsplit_once('.').map_or(self.path, |(_, kind)| kind)
    }

    /// Returns the full name of the service.
    pub fn service(&self) -> &'static str {
        let path = self.path.trim_start_matches('/');
        path.split_once('/').map_or(path, |(service, _)| service)
    }
}

pub fn find<'a>(routes: &'a [Route], path: &str) -> Option<&'a Route> {
    routes.iter().find(|route| route.path == path)
}

/// The routes of the storage listener, most frequent first.
pub static STORAGE: [Route; 30] = [
    route("/grpc.groupstorage.GroupStorageService/get", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/put", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/update", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/delete", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/upsert", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/batch", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/transaction", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/increment", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/patch", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/touch", Server::GroupStorage),
    route("/grpc.peerstorage.PeerStorageService/get", Server::PeerStorage),
    route("/grpc.peerstorage.PeerStorageService/put", Server::PeerStorage),
    route("/grpc.peerstorage.PeerStorageService/update", Server::PeerStorage),
    route("/grpc.peerstorage.PeerStorageService/delete", Server::PeerStorage),
    route("/nomad.spatial.v1.SpatialService/Nearby", Server::Spatial),
    route("/nomad.spatial.v1.SpatialService/Within", Server::Spatial),
    route("/nomad.spatial.v1.SpatialService/SetPosition", Server::Spatial),
    route("/nomad.spatial.v1.SpatialService/GetWorld", Server::Spatial),
    route(PIPELINE, Server::GroupStorage),
    route(WATCH, Server::SpatialSession),
    route(STREAM_POSITIONS, Server::SpatialSession),
    route("/grpc.groupstorage.GroupStorageService/list", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/addToGroupLedger", Server::GroupStorage),
    route("/grpc.groupstorage.GroupStorageService/removePeerGroupLedger", Server::GroupStorage),
    health("/grpc.groupstorage.GroupStorageService/healthCheck", Server::GroupStorage),
    health("/grpc.groupstorage.GroupStorageService/healthCheckWatch", Server::GroupStorage),
    health("/grpc.health.v1.Health/Check", Server::Health),
    health("/grpc.health.v1.Health/Watch", Server::Health),
    route("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Server::Reflection),
    route(
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        Server::ReflectionAlpha,
    ),
];

/// The paths that open a session.
pub const WATCH: &str = "/nomad.spatial.v1.SpatialService/Watch";
pub const PIPELINE: &str = "/grpc.groupstorage.GroupStorageService/pipeline";
pub const STREAM_POSITIONS: &str = "/nomad.spatial.v1.SpatialService/StreamPositions";

/// The path that opens a link between two nodes.
pub const LINK: &str = "/nomad.link.v1.Link/Open";

/// The routes of the peer listener.
pub static PEER: [Route; 18] = [
    route(LINK, Server::Link),
    route("/grpc.peerservice.PeerService/addPeer", Server::Peer),
    route("/grpc.peerservice.PeerService/removePeer", Server::Peer),
    route("/grpc.peerservice.PeerService/handleSuperPeerLeave", Server::Peer),
    route("/grpc.peerservice.PeerService/repairObjects", Server::Peer),
    route("/grpc.superpeerservice.SuperPeerService/handleJoin", Server::SuperPeer),
    route("/grpc.superpeerservice.SuperPeerService/handleLeave", Server::SuperPeer),
    route("/grpc.superpeerservice.SuperPeerService/repair", Server::SuperPeer),
    route("/grpc.superpeerservice.SuperPeerService/migrate", Server::SuperPeer),
    route("/grpc.superpeerservice.SuperPeerService/addObjectReference", Server::SuperPeer),
    route("/grpc.superpeerservice.SuperPeerService/removePeerGroupLedger", Server::SuperPeer),
    route("/grpc.superpeerservice.SuperPeerService/notifyPeers", Server::SuperPeer),
    route("/grpc.superpeerservice.SuperPeerService/pingPeer", Server::SuperPeer),
    route("/grpc.superpeerservice.SuperPeerService/updatePositionReference", Server::SuperPeer),
    health("/grpc.health.v1.Health/Check", Server::Health),
    health("/grpc.health.v1.Health/Watch", Server::Health),
    route("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Server::Reflection),
    route(
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        Server::ReflectionAlpha,
    ),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message as _;
    use prost_types::FileDescriptorSet;

    use super::*;
    use nomad_proto::FILE_DESCRIPTOR_SET;

    #[test]
    fn each_declared_method_is_served_by_one_listener() {
        let mut declared = BTreeSet::new();
        for file in FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap().file {
            for service in &file.service {
                for method in &service.method {
                    let (package, service) = (file.package(), service.name());
                    declared.insert(format!("/{package}.{service}/{}", method.name()));
                }
            }
        }
        let mut served = BTreeSet::new();
        let shared = |path: &str| path.contains(".health.v1.") || path.contains(".reflection.");
        for route in STORAGE.iter().chain(&PEER).filter(|route| !shared(route.path)) {
            assert!(served.insert(route.path.to_owned()), "{} is served twice", route.path);
        }
        assert_eq!(served, declared);
    }

    #[test]
    fn each_route_has_row_in_access_table() {
        for Route { path, .. } in STORAGE.iter().chain(&PEER) {
            assert!(crate::access::table::need(path).is_some(), "{path} has no row");
        }
    }

    #[test]
    fn route_reports_kind_and_service() {
        let route = find(&STORAGE, "/grpc.groupstorage.GroupStorageService/get").unwrap();
        assert_eq!(route.kind(), "GroupStorageService/get");
        assert_eq!(route.service(), "grpc.groupstorage.GroupStorageService");
        assert!(find(&PEER, route.path).is_none());
    }
}
