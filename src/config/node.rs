//! The section `node` of the validated configuration: identity, listeners, storage and position.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use super::{
    preset::Preset,
    section::sections,
    unit::{self, Durability},
};
use nomad_core::world::World;
pub use nomad_core::{
    group::{RetrievalMode, StorageMode},
    world::{Geometry, Position},
};

sections! {
    /// Section `node`.
    pub struct NodeConfig {
        /// Display name of the node: 1 to 64 of `a-z A-Z 0-9 . _ -`.
        #[serde(with = "unit::text")]
        pub name: Option<String>,
        /// The defaults that a loaded configuration has. Code that builds a `Config` sets those keys itself.
        pub preset: Preset,
        /// The node's failure domain: 1 to 64 of `a-z A-Z 0-9 . _ -`.
        #[serde(with = "unit::text")]
        pub zone: Option<String>,
        /// Maximum members of a group, 1 to 1024.
        pub max_peers: usize = 5,
        /// Directory for the node's identity and objects; `None` = the first `nomad-data/node-N` that
        /// no running process has locked.
        #[serde(with = "unit::text")]
        pub data_dir: Option<PathBuf>,
        /// The address that every listener binds.
        pub listen: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST),
        /// The ports of the listeners.
        pub ports: PortsConfig,
        /// Choice of group, and migration.
        pub group: GroupingConfig,
        /// Replication and the local store.
        pub storage: StorageConfig,
        /// The addresses advertised to other nodes.
        pub network_hostnames: HostnamesConfig,
        /// The virtual world.
        pub world: WorldConfig,
        /// This node's position, which must be inside the world.
        #[serde(with = "PositionFields")]
        pub position: Position = WorldConfig::default().centre(),
        /// Whether a `position` in the middle of the world is replaced by a random one. In a loaded configuration, the
        /// default is `true` if it has no position, and `group.migration` or `group.voronoi_grouping` is on.
        pub random_position: bool,
    }

    /// Section `node.ports`: 0 = a random free port. Other ports must be distinct.
    #[derive(Eq)]
    pub struct PortsConfig {
        /// REST; random in 8080-9999.
        pub rest: u16,
        /// gRPC between nodes; random in 5001-8999.
        pub peer: u16,
        /// gRPC of the storage services; random in 5001-8999.
        pub storage: u16,
        /// libp2p.
        pub overlay: u16,
    }

    /// Section `node.group`.
    #[derive(Eq)]
    pub struct GroupingConfig {
        /// A label: nodes with the same one form a group, and join no other. 1 to 64 of `a-z A-Z 0-9 . _ -`.
        #[serde(with = "unit::text")]
        pub name: Option<String>,
        /// Whether balancing leaves the group alone; `None` = if its site is not the world's centre.
        #[serde(with = "unit::switch")]
        pub pinned: Option<bool>,
        /// Whether nodes migrate to the group of their cell.
        pub migration: bool,
        /// Whether to join the group of the nearest super-peer; otherwise the first with a free slot.
        pub voronoi_grouping: bool,
    }

    /// Section `node.storage`.
    #[derive(Eq)]
    pub struct StorageConfig {
        /// Replicas per object in its group, 1 to 64.
        pub replication_factor: usize = 3,
        /// The default write mode.
        pub storage_mode: StorageMode = StorageMode::Safe,
        /// The default mode of a write with an explicit condition.
        pub conditional_mode: ConditionalMode = ConditionalMode::Safe,
        /// The default mode of a read by id.
        pub retrieval_mode: RetrievalMode = RetrievalMode::Safe,
        /// The default mode of a query by position. When loaded, the default is that of a source's `retrieval_mode`.
        pub query_mode: RetrievalMode = RetrievalMode::Fast,
        /// When a write reaches the disk.
        #[serde(with = "unit::durability")]
        pub durability: Durability = Durability::Always,
        /// Maximum size of an object's value, 1 KiB to 64 MiB.
        #[serde(with = "unit::size")]
        pub max_object_bytes: u64 = 4 * unit::MIB,
        /// Size of the store's read cache, 1 MiB to 64 GiB.
        #[serde(with = "unit::size")]
        pub cache_bytes: u64 = 32 * unit::MIB,
        /// While that has its default, the cache grows to this percentage of the memory of the machine or container,
        /// 0 to 80.
        pub cache_percent: u64 = 10,
        /// Size of the cache of the values and shapes that queries have tested, 1 MiB to 64 GiB.
        #[serde(with = "unit::size")]
        pub search_cache_bytes: u64 = 256 * unit::MIB,
        /// Below this much free disk space, the only writes accepted are deletions; 0 to 1 TiB.
        #[serde(with = "unit::size")]
        pub min_free_bytes: u64 = 64 * unit::MIB,
    }

    /// Section `node.networkHostnames`: advertised addresses, each `host` or `host:port`; `None` = the
    /// bound address.
    #[derive(Eq)]
    pub struct HostnamesConfig {
        /// Address of the peer listener.
        #[serde(with = "unit::text")]
        pub peer_server: Option<String>,
        /// Address of the storage listener, for the overlay tier.
        #[serde(with = "unit::text")]
        pub peer_storage_server: Option<String>,
        /// Address of the overlay listener.
        #[serde(with = "unit::text")]
        pub overlay_hostname: Option<String>,
        /// Address of the peer listener while this node is a super-peer.
        #[serde(with = "unit::text")]
        pub super_peer_server: Option<String>,
        /// Address of the storage listener, for the group tier.
        #[serde(with = "unit::text")]
        pub group_storage_server: Option<String>,
    }

    /// Section `node.world`: a rectangle on a plane, or the Earth.
    pub struct WorldConfig {
        /// On Earth, the other fields have no effect.
        pub kind: Geometry = Geometry::Plane,
        /// Extent along y, above 0 and at most 1e9.
        pub height: f64 = 10.0,
        /// Extent along x, above 0 and at most 1e9.
        pub width: f64 = 10.0,
        /// The lowest x, from -1e9 to 1e9.
        pub min_x: f64 = 0.0,
        /// The lowest y, from -1e9 to 1e9.
        pub min_y: f64 = 0.0,
    }
}

/// The mode of a write that has an explicit condition and names no mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConditionalMode {
    /// Mode `safe`, in which only one of several writers can meet a condition.
    Safe,
    /// That of other writes.
    Default,
}

/// Serde mirror of [`Position`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "Position", deny_unknown_fields)]
struct PositionFields {
    x: f64,
    y: f64,
}

impl WorldConfig {
    /// Returns the centre of the world.
    pub fn centre(&self) -> Position {
        self.to_world().centre()
    }

    #[doc(hidden)]
    pub fn to_world(&self) -> World {
        let min = Position { x: self.min_x, y: self.min_y };
        match self.kind {
            Geometry::Plane => World { min, ..World::plane(self.width, self.height) },
            Geometry::Earth => World::EARTH,
        }
    }
}
