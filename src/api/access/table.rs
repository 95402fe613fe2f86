//! What each REST route and each RPC needs. A call without a row is denied.
//!
//! A row with a verb only admits the call. The service then checks each id, and filters the results.

use nomad_core::access::{Access, Denied, Verb};

/// The requirement of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Nothing, not even TLS.
    Probe,
    /// No credential. The response holds no data.
    Public,
    /// Any valid credential.
    Credential,
    /// One of these verbs, on some id.
    Objects(&'static [Verb]),
    Metrics,
    Admin,
    /// `admin`, and the call leaves an audit line.
    AdminChange,
    /// A node certificate, once security is enforced. No client's credential counts.
    Node,
}

impl Need {
    /// Checks a client's grants.
    pub fn check(self, access: &Access) -> Result<(), Denied> {
        match self {
            Self::Probe | Self::Public | Self::Credential => Ok(()),
            Self::Objects(verbs) => {
                let is_granted = verbs.iter().any(|verb| !access.ids(*verb).is_empty());
                let missing = verbs.first().filter(|_| !is_granted);
                missing.map_or(Ok(()), |verb| access.check_any(*verb))
            }
            Self::Metrics => access.check_metrics(),
            Self::Admin | Self::AdminChange | Self::Node => access.check_admin(),
        }
    }
}

/// Returns the requirement of `METHOD path` or of an RPC's path.
pub fn need(call: &str) -> Option<Need> {
    TABLE.iter().find(|(_, calls)| calls.contains(&call)).map(|(need, _)| *need)
}

/// The calls by requirement, the most frequent first.
pub static TABLE: &[(Need, &[&str])] = &[
    (
        Need::Objects(&[Verb::Read]),
        &[
            "GET /nomad/v1/objects/{id}",
            "/grpc.groupstorage.GroupStorageService/get",
            "HEAD /nomad/v1/objects/{id}",
            "GET /nomad/v1/objects",
            "GET /nomad/v1/objects/{id}/location",
            "GET /nomad/v1/objects/{id}/position",
            "GET /nomad/v1/nearby",
            "GET /nomad/v1/within",
            "POST /nomad/v1/within",
            "POST /nomad/v1/watch",
            "GET /nomad/v1/lost",
            "GET /nomad/v1/lost/{key}",
            "GET /nomad/v1/conflicts",
            "GET /nomad/v1/conflicts/{key}",
            "GET /nomad/storage/get/{id}",
            "GET /nomad/storage/get/peer-ledger",
            "GET /nomad/storage/get/object-ledger",
            "GET /nomad/group-storage/fast-get/{id}",
            "GET /nomad/group-storage/parallel-get/{id}",
            "GET /nomad/group-storage/safe-get/{id}",
            "GET /nomad/overlay-storage/get/{id}",
            "/grpc.groupstorage.GroupStorageService/list",
            "/grpc.peerstorage.PeerStorageService/get",
            "/nomad.spatial.v1.SpatialService/Nearby",
            "/nomad.spatial.v1.SpatialService/Within",
        ],
    ),
    (
        Need::Objects(&[Verb::Write]),
        &[
            "PUT /nomad/v1/objects/{id}",
            "/grpc.groupstorage.GroupStorageService/put",
            "/grpc.groupstorage.GroupStorageService/update",
            "/grpc.groupstorage.GroupStorageService/upsert",
            // For an increment, which returns the number, the service also requires `read`.
            "POST /nomad/v1/objects/{id}/increment",
            "/grpc.groupstorage.GroupStorageService/increment",
            "PATCH /nomad/v1/objects/{id}",
            "/grpc.groupstorage.GroupStorageService/patch",
            "POST /nomad/v1/objects/{id}/touch",
            "/grpc.groupstorage.GroupStorageService/touch",
            "/grpc.peerstorage.PeerStorageService/put",
            "/grpc.peerstorage.PeerStorageService/update",
            "POST /nomad/storage/put",
            "PUT /nomad/storage/update",
            "POST /nomad/storage/update",
            "POST /nomad/group-storage/fast-put",
            "POST /nomad/group-storage/safe-put",
            "POST /nomad/overlay-storage/put",
        ],
    ),
    (
        Need::Objects(&[Verb::Move]),
        &[
            "PUT /nomad/v1/objects/{id}/position",
            "DELETE /nomad/v1/objects/{id}/position",
            "POST /nomad/v1/positions",
            "/nomad.spatial.v1.SpatialService/SetPosition",
            "/nomad.spatial.v1.SpatialService/StreamPositions",
        ],
    ),
    (
        Need::Objects(&[Verb::Delete]),
        &[
            "DELETE /nomad/v1/objects/{id}",
            "DELETE /nomad/v1/lost/{key}",
            "DELETE /nomad/v1/conflicts/{key}",
            "DELETE /nomad/storage/delete/{id}",
            "/grpc.groupstorage.GroupStorageService/delete",
            "/grpc.peerstorage.PeerStorageService/delete",
        ],
    ),
    (
        Need::Objects(&[Verb::Read, Verb::Write, Verb::Delete]),
        &[
            "POST /nomad/v1/batch",
            "/grpc.groupstorage.GroupStorageService/batch",
            "GET /nomad/v1/pipeline",
            "/grpc.groupstorage.GroupStorageService/pipeline",
            "POST /nomad/v1/transaction",
            "/grpc.groupstorage.GroupStorageService/transaction",
        ],
    ),
    (
        Need::Objects(&[Verb::Read, Verb::Move]),
        &["GET /nomad/v1/watch", "/nomad.spatial.v1.SpatialService/Watch"],
    ),
    (
        Need::Probe,
        &[
            "GET /healthz",
            "GET /readyz",
            "/grpc.health.v1.Health/Check",
            "/grpc.health.v1.Health/Watch",
        ],
    ),
    (
        Need::Public,
        &[
            "GET /",
            "GET /nomad/world",
            "GET /nomad/openapi.json",
            "GET /swagger",
            "GET /swagger/{file}",
            "GET /nomad/swagger-ui",
            "GET /nomad/swagger-ui/{file}",
            "GET /nomad/demo/{file}",
            "GET /nomad/storage/get/health",
            "/grpc.groupstorage.GroupStorageService/healthCheck",
            "/grpc.groupstorage.GroupStorageService/healthCheckWatch",
        ],
    ),
    (
        // Nodes and groups, which a client needs to find a node. The density is empty unless the
        // caller may read everything.
        Need::Credential,
        &[
            "GET /nomad/v1/whoami",
            "GET /nomad/v1/groups",
            "GET /nomad/v1/groups/{name}",
            "GET /nomad/v1/world",
            "GET /nomad/v1/world/density",
            "GET /nomad/v1/position",
            "GET /nomad/demo/nodes",
            "/nomad.spatial.v1.SpatialService/GetWorld",
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        ],
    ),
    // They count all objects and writes.
    (Need::Metrics, &["GET /metrics", "GET /nomad/v1/status"]),
    (
        Need::Admin,
        &[
            "GET /nomad/v1/groups/{group}/adoption",
            "GET /nomad/v1/log-level",
            "GET /nomad/v1/revocations",
            "GET /nomad/debug/actors",
            "GET /nomad/debug/trace",
            "GET /nomad/debug/trace/capture",
            "/grpc.superpeerservice.SuperPeerService/pingPeer",
        ],
    ),
    (
        Need::AdminChange,
        &[
            "POST /nomad/v1/objects/{id}/home",
            "POST /nomad/v1/groups/{group}/adopt",
            "POST /nomad/v1/leave",
            "POST /nomad/v1/repair",
            "POST /nomad/v1/revocations",
            "PUT /nomad/v1/log-level",
            "PUT /nomad/v1/position",
            "POST /nomad/config/storage",
            "POST /nomad/config/retrieval",
            "POST /nomad/config/groups/migration",
            "POST /nomad/config/groups/replication-factor",
            "POST /nomad/debug/trace",
            "DELETE /nomad/debug/trace",
            "POST /nomad/debug/actors/{name}/kill",
            "POST /nomad/demo/nodes/{name}/kill",
            "POST /nomad/demo/nodes/{name}/restart",
            "/grpc.groupstorage.GroupStorageService/addToGroupLedger",
            "/grpc.groupstorage.GroupStorageService/removePeerGroupLedger",
            "/grpc.peerservice.PeerService/addPeer",
            "/grpc.peerservice.PeerService/removePeer",
            "/grpc.peerservice.PeerService/handleSuperPeerLeave",
            "/grpc.peerservice.PeerService/repairObjects",
            "/grpc.superpeerservice.SuperPeerService/handleJoin",
            "/grpc.superpeerservice.SuperPeerService/handleLeave",
            "/grpc.superpeerservice.SuperPeerService/repair",
            "/grpc.superpeerservice.SuperPeerService/migrate",
            "/grpc.superpeerservice.SuperPeerService/addObjectReference",
            "/grpc.superpeerservice.SuperPeerService/removePeerGroupLedger",
            "/grpc.superpeerservice.SuperPeerService/notifyPeers",
            "/grpc.superpeerservice.SuperPeerService/updatePositionReference",
        ],
    ),
    (Need::Node, &["/nomad.link.v1.Link/Open"]),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_call_has_one_row() {
        let mut seen = BTreeSet::new();
        for call in TABLE.iter().flat_map(|(_, calls)| *calls) {
            assert!(seen.insert(call), "{call} has two rows");
        }
        assert_eq!(need("GET /nomad/v1/unknown"), None);
    }
}
