//! The peer cache: known peers persisted for the next start, as `peers.json` in the data directory.
//!
//! An unreadable file counts as empty, and a failed write is logged. Neither stops the node.

use std::{io, sync::Arc};

use serde::{Deserialize, Serialize};

use super::addresses::{parse_all, to_texts};
use nomad_core::{
    model::node_id::NodeId,
    overlay::{ADDRESSES_MAX, CACHED_PEERS_MAX, OverlayAddress},
};
use nomad_ports::Files;

const NAME: &str = "peers.json";

#[derive(Debug, Serialize, Deserialize)]
struct CachedPeer {
    peer: String,
    addresses: Vec<OverlayAddress>,
}

#[derive(Debug, Serialize, Deserialize)]
struct PeerCacheFile {
    network: String,
    peers: Vec<CachedPeer>,
}

#[derive(Debug, Clone)]
pub struct PeerCache {
    files: Arc<dyn Files>,
    network: String,
}

impl PeerCache {
    pub fn new(files: Arc<dyn Files>, network: &str) -> Self {
        Self { files, network: network.to_owned() }
    }

    /// Reads the cache, ignoring invalid entries and a file of another network.
    pub fn read(&self) -> Vec<(NodeId, Vec<OverlayAddress>)> {
        let read = || -> io::Result<Option<PeerCacheFile>> {
            Ok(self.files.read(NAME)?.map(|bytes| serde_json::from_slice(&bytes)).transpose()?)
        };
        let contents = match read() {
            Ok(Some(contents)) if contents.network == self.network => contents,
            Ok(_) => return Vec::new(),
            Err(error) => {
                let path = self.files.path(NAME);
                tracing::warn!(path = %path.display(), %error, "cannot read the peer cache; ignoring it");
                return Vec::new();
            }
        };
        let cached = contents.peers.into_iter().take(CACHED_PEERS_MAX).filter_map(|cached| {
            let addresses = to_texts(parse_all(&cached.addresses).iter().take(ADDRESSES_MAX));
            Some((cached.peer.parse().ok()?, addresses)).filter(|(_, found)| !found.is_empty())
        });
        cached.collect()
    }

    pub fn write(&self, peers: &[(NodeId, Vec<OverlayAddress>)]) -> io::Result<()> {
        let cached = peers.iter().take(CACHED_PEERS_MAX).map(|(peer, addresses)| CachedPeer {
            peer: peer.to_string(),
            addresses: addresses.iter().take(ADDRESSES_MAX).cloned().collect(),
        });
        let contents = PeerCacheFile { network: self.network.clone(), peers: cached.collect() };
        self.files.replace(NAME, &serde_json::to_vec(&contents)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_storage::DirFiles;

    #[test]
    fn peer_cache_round_trips_within_bounds() {
        let dir = tempfile::tempdir().unwrap();
        let file = PeerCache::new(DirFiles::open(dir.path()), "a");
        assert!(file.read().is_empty());
        let address: OverlayAddress = "/ip4/127.0.0.1/tcp/4001".into();
        let cached: Vec<_> =
            (0..40).map(|at| (NodeId::from_key([at; 32]), vec![address.clone(); 20])).collect();
        file.write(&cached).unwrap();
        let read = file.read();
        assert_eq!(read.len(), CACHED_PEERS_MAX);
        assert_eq!((read[0].0, read[0].1.len()), (cached[0].0, ADDRESSES_MAX));
        assert!(PeerCache::new(DirFiles::open(dir.path()), "b").read().is_empty());
    }

    #[test]
    fn corrupt_file_reads_as_empty() {
        let dir = tempfile::tempdir().unwrap();
        let file = PeerCache::new(DirFiles::open(dir.path()), "a");
        for text in ["", "{", r#"{"network":"a","peers":[{"peer":"x","addresses":["y"]}]}"#] {
            std::fs::write(dir.path().join("peers.json"), text).unwrap();
            assert!(file.read().is_empty(), "{text}");
        }
    }
}
