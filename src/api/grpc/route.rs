//! Route tables of the two gRPC listeners: each RPC with its generated server, and what it needs.

use crate::access::need::{
    DELETE, MOVE,
    Need::{self, Admin, AdminChange, Credential, Events, History, Node, Probe, Public},
    OPERATE, OPERATE_OR_MOVE, READ, READ_OR_MOVE, WRITE,
};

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
    pub need: Need,
    /// Health checks are exempt from admission, so that an overloaded node still serves them.
    pub is_health: bool,
}

/// Lists the methods of each service, with what they need.
macro_rules! routes {
    ($($service:literal => $server:ident { $($method:ident: $need:ident $(as $health:ident)?,)+ })+) => {
        &[$($(Route {
            path: concat!("/", $service, "/", stringify!($method)),
            server: Server::$server,
            need: $need,
            is_health: !stringify!($($health)?).is_empty(),
        },)+)+]
    };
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

/// The routes of the storage listener.
pub static STORAGE: &[Route] = routes! {
    "grpc.groupstorage.GroupStorageService" => GroupStorage {
        get: READ,
        put: WRITE,
        update: WRITE,
        delete: DELETE,
        upsert: WRITE,
        batch: OPERATE_OR_MOVE,
        transaction: OPERATE,
        increment: WRITE,
        patch: WRITE,
        touch: WRITE,
        writeIf: OPERATE,
        heartbeat: MOVE,
        pipeline: OPERATE_OR_MOVE,
        list: READ,
        addToGroupLedger: AdminChange,
        removePeerGroupLedger: AdminChange,
        healthCheck: Public as health,
        healthCheckWatch: Public as health,
    }
    "grpc.peerstorage.PeerStorageService" => PeerStorage {
        get: READ,
        put: WRITE,
        update: WRITE,
        delete: DELETE,
    }
    "nomad.spatial.v1.SpatialService" => Spatial {
        Nearby: READ,
        Within: READ,
        Intersects: READ,
        SetPosition: MOVE,
        GetWorld: Credential,
        GetHistory: History,
        GetTrips: History,
        GetVisits: History,
        GetTripTotals: History,
        GetVisitTotals: History,
        EraseHistory: History,
        PutHistoryRule: AdminChange,
        DeleteHistoryRule: AdminChange,
        ListHistoryRules: Credential,
        PutTrigger: AdminChange,
        DeleteTrigger: AdminChange,
        ListTriggers: Credential,
    }
    "nomad.spatial.v1.SpatialService" => SpatialSession {
        Watch: READ_OR_MOVE,
        StreamPositions: MOVE,
        TriggerEvents: Events,
    }
    "grpc.health.v1.Health" => Health {
        Check: Probe as health,
        Watch: Probe as health,
    }
    "grpc.reflection.v1.ServerReflection" => Reflection {
        ServerReflectionInfo: Credential,
    }
    "grpc.reflection.v1alpha.ServerReflection" => ReflectionAlpha {
        ServerReflectionInfo: Credential,
    }
};

/// The paths that open a session.
pub const WATCH: &str = "/nomad.spatial.v1.SpatialService/Watch";
pub const PIPELINE: &str = "/grpc.groupstorage.GroupStorageService/pipeline";
pub const STREAM_POSITIONS: &str = "/nomad.spatial.v1.SpatialService/StreamPositions";
pub const TRIGGER_EVENTS: &str = "/nomad.spatial.v1.SpatialService/TriggerEvents";

/// The path that opens a link between two nodes.
pub const LINK: &str = "/nomad.link.v1.Link/Open";

/// The routes of the peer listener.
pub static PEER: &[Route] = routes! {
    "nomad.link.v1.Link" => Link {
        Open: Node,
    }
    "grpc.peerservice.PeerService" => Peer {
        addPeer: AdminChange,
        removePeer: AdminChange,
        handleSuperPeerLeave: AdminChange,
        repairObjects: AdminChange,
    }
    "grpc.superpeerservice.SuperPeerService" => SuperPeer {
        handleJoin: AdminChange,
        handleLeave: AdminChange,
        repair: AdminChange,
        migrate: AdminChange,
        addObjectReference: AdminChange,
        removePeerGroupLedger: AdminChange,
        notifyPeers: AdminChange,
        pingPeer: Admin,
        updatePositionReference: AdminChange,
    }
    "grpc.health.v1.Health" => Health {
        Check: Probe as health,
        Watch: Probe as health,
    }
    "grpc.reflection.v1.ServerReflection" => Reflection {
        ServerReflectionInfo: Credential,
    }
    "grpc.reflection.v1alpha.ServerReflection" => ReflectionAlpha {
        ServerReflectionInfo: Credential,
    }
};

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
        for route in STORAGE.iter().chain(PEER).filter(|route| !shared(route.path)) {
            assert!(served.insert(route.path.to_owned()), "{} is served twice", route.path);
        }
        assert_eq!(served, declared);
    }

    #[test]
    fn route_reports_kind_and_service() {
        let route = find(STORAGE, "/grpc.groupstorage.GroupStorageService/get").unwrap();
        assert_eq!(route.kind(), "GroupStorageService/get");
        assert_eq!(route.service(), "grpc.groupstorage.GroupStorageService");
        assert!(find(PEER, route.path).is_none());
    }
}
