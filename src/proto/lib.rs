//! Messages and services generated from `proto/`. Only `api`, `network` and the CLI use them; all
//! other code uses the types of `core`.
#![expect(
    missing_docs,
    non_camel_case_types,
    clippy::all,
    reason = "generated; documented in proto/"
)]

mod codec;

#[doc(hidden)]
pub use codec::EncodedCodec;

/// Package `grpc.models`.
pub mod models {
    tonic::include_proto!("grpc.models");
}

/// Package `grpc.peerstorage`.
pub mod peerstorage {
    tonic::include_proto!("grpc.peerstorage");
}

/// Package `grpc.peerservice`.
pub mod peerservice {
    tonic::include_proto!("grpc.peerservice");
}

/// Package `grpc.superpeerservice`.
pub mod superpeerservice {
    tonic::include_proto!("grpc.superpeerservice");
}

/// Package `nomad.spatial.v1`, at the module path that its generated code needs to find other
/// packages.
pub mod nomad {
    pub mod spatial {
        pub mod v1 {
            tonic::include_proto!("nomad.spatial.v1");
        }
    }
}
pub use nomad::spatial::v1 as spatial;

/// Packages at the module paths that generated code expects.
pub mod grpc {
    pub use super::models;

    /// Package `grpc.groupstorage`.
    pub mod groupstorage {
        tonic::include_proto!("grpc.groupstorage");
    }
}
pub use grpc::groupstorage;

/// Package `nomad.link.v1`.
pub mod link {
    tonic::include_proto!("nomad.link.v1");
}

/// The encoded `FileDescriptorSet` of the whole contract, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/nomad_descriptors.bin"));

/// The audit line has this form of a request, so it leaves out the webhook with its secrets.
impl std::fmt::Debug for spatial::Trigger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trigger").field("name", &self.name).finish_non_exhaustive()
    }
}
