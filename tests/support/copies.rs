//! Data directories that are copied, or put back from an older copy, as snapshots of volumes are.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{
    cluster::{Cluster, Role},
    node::Builder,
};

/// A copy of a directory, as a snapshot of its volume would be.
pub fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    let copied = Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(copied.success());
}

/// Where a node of a cluster keeps its data.
pub fn node_data_dir(cluster: &Cluster, number: usize) -> PathBuf {
    cluster.dir().join(format!("node-{number}"))
}

/// As after a reboot, or on another machine: what nodes keep in memory is not there.
pub fn remove_boot_markers(cluster: &Cluster) {
    fs::remove_dir_all(cluster.dir().join("nomad-memory")).unwrap();
}

/// A node with this directory, on another machine than the cluster's.
pub fn builder_on_other_host(cluster: &Cluster, dir: &Path) -> Builder {
    let memory = dir.with_extension("memory");
    fs::create_dir_all(&memory).unwrap();
    cluster.builder(Role::Peer).data_dir(dir).env("XDG_RUNTIME_DIR", memory.display())
}
