//! The peer cache: known peers persisted for the next start, as `peers.json` in the data directory.
//!
//! An unreadable file counts as empty, and a failed write is logged. Neither stops the node.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use libp2p::{Multiaddr, PeerId};
use serde::{Deserialize, Serialize};

use super::addresses::PER_NODE_MAX;

/// Maximum number of cached peers.
pub const CACHED_PEERS_MAX: usize = 32;
/// Read limit; the written file is far smaller.
const FILE_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug, Serialize, Deserialize)]
struct CachedPeer {
    peer: String,
    addresses: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct PeerCacheFile {
    network: String,
    peers: Vec<CachedPeer>,
}

#[derive(Debug, Clone)]
pub struct PeerCache {
    path: PathBuf,
    network: String,
}

impl PeerCache {
    pub fn in_dir(dir: &Path, network: &str) -> Self {
        Self { path: dir.join("peers.json"), network: network.to_owned() }
    }

    /// Reads the cache, ignoring invalid entries and a file of another network.
    pub fn read(&self) -> Vec<(PeerId, Vec<Multiaddr>)> {
        let read = || -> io::Result<PeerCacheFile> {
            let mut text = String::new();
            File::open(&self.path)?.take(FILE_BYTES_MAX).read_to_string(&mut text)?;
            Ok(serde_json::from_str(&text)?)
        };
        let contents = match read() {
            Ok(contents) if contents.network == self.network => contents,
            Ok(_) => return Vec::new(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "cannot read the peer cache; ignoring it");
                return Vec::new();
            }
        };
        let cached = contents.peers.into_iter().take(CACHED_PEERS_MAX).filter_map(|cached| {
            let addresses = cached.addresses.iter().take(PER_NODE_MAX);
            let addresses: Vec<_> = addresses.filter_map(|text| text.parse().ok()).collect();
            Some((cached.peer.parse().ok()?, addresses)).filter(|(_, found)| !found.is_empty())
        });
        cached.collect()
    }

    /// Replaces the file atomically: a reader, or a restart after a crash, sees the old or the new
    /// contents.
    pub fn write(&self, peers: &[(PeerId, Vec<Multiaddr>)]) -> io::Result<()> {
        let cached = peers.iter().take(CACHED_PEERS_MAX).map(|(peer, addresses)| CachedPeer {
            peer: peer.to_string(),
            addresses: addresses.iter().take(PER_NODE_MAX).map(Multiaddr::to_string).collect(),
        });
        let contents = PeerCacheFile { network: self.network.clone(), peers: cached.collect() };
        let partial = self.path.with_extension("partial");
        fs::write(&partial, serde_json::to_vec(&contents)?)?;
        fs::rename(&partial, &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_cache_round_trips_within_bounds() {
        let dir = tempfile::tempdir().unwrap();
        let file = PeerCache::in_dir(dir.path(), "a");
        assert!(file.read().is_empty());
        let address: Multiaddr = "/ip4/127.0.0.1/tcp/4001".parse().unwrap();
        let cached: Vec<_> =
            (0..40).map(|_| (PeerId::random(), vec![address.clone(); 20])).collect();
        file.write(&cached).unwrap();
        let read = file.read();
        assert_eq!(read.len(), CACHED_PEERS_MAX);
        assert_eq!((read[0].0, read[0].1.len()), (cached[0].0, PER_NODE_MAX));
        assert!(PeerCache::in_dir(dir.path(), "b").read().is_empty());
    }

    #[test]
    fn corrupt_file_reads_as_empty() {
        let dir = tempfile::tempdir().unwrap();
        let file = PeerCache::in_dir(dir.path(), "a");
        for text in ["", "{", r#"{"network":"a","peers":[{"peer":"x","addresses":["y"]}]}"#] {
            fs::write(dir.path().join("peers.json"), text).unwrap();
            assert!(file.read().is_empty(), "{text}");
        }
    }
}
