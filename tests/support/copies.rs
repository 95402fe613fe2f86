//! Clones and rollbacks of data directories, as volume snapshots cause them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{
    cluster::{Cluster, Role},
    node::Builder,
};

/// Replaces `to` with a copy of `from`.
pub fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    let copied = Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(copied.success());
}

pub fn node_data_dir(cluster: &Cluster, number: usize) -> PathBuf {
    cluster.dir().join(format!("node-{number}"))
}

/// Removes the nodes' boot markers, as a reboot does.
pub fn remove_boot_markers(cluster: &Cluster) {
    fs::remove_dir_all(cluster.dir().join("nomad-memory")).unwrap();
}

/// Returns a builder for a node on `dir` that does not see the cluster's boot markers, as if on
/// another host.
pub fn builder_on_other_host(cluster: &Cluster, dir: &Path) -> Builder {
    let memory = dir.with_extension("memory");
    fs::create_dir_all(&memory).unwrap();
    cluster.builder(Role::Peer).data_dir(dir).env("XDG_RUNTIME_DIR", memory.display())
}
