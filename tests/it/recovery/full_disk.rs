//! Full and missing disks. A write that definitely had no effect is refused at once with the
//! reason; 504 is reserved for unknown outcomes.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    eventually,
    node::Node,
    objects::{Client, Edge, Mode, Precondition, RequestError, WriteOutcome, resource_path},
};
use tempfile::TempDir;

/// A file system of a few megabytes, unmounted when dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// `None` if this process may not mount.
    fn at(dir: &Path, megabytes: u32) -> Option<Self> {
        fs::create_dir_all(dir).unwrap();
        let size = format!("size={megabytes}m");
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(dir).output();
        mount.is_ok_and(|output| output.status.success()).then(|| Self(dir.to_owned()))
    }

    fn ballast(&self) -> PathBuf {
        self.0.join("ballast")
    }

    /// Fills the disk, leaving `left` bytes free.
    fn fill(&self, left: u64) {
        let mut ballast = File::create(self.ballast()).unwrap();
        while ballast.write_all(&[1; 64 << 10]).is_ok() {}
        let len = ballast.metadata().unwrap().len();
        ballast.set_len(len.saturating_sub(left)).unwrap();
    }

    fn empty(&self) {
        fs::remove_file(self.ballast()).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Best effort: a leftover mount does not affect the test.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// Starts three members that each replicate every object, on separate small disks.
async fn group(min_free: &str) -> Option<(Cluster, Vec<SmallDisk>)> {
    let mut cluster = Cluster::new()
        .env("NODE_STORAGE_MINFREEBYTES", min_free)
        .env("LIMITS_REQUESTTIMEOUT", "5s");
    let disk = |n| SmallDisk::at(&cluster.dir().join(format!("node-{n}")), 160);
    let Some(disks) = (0..3).map(disk).collect::<Option<Vec<_>>>() else {
        nomad_doubles::skip_test("this process may not mount a small file system");
        return None;
    };
    cluster.add_group(Role::SuperPeer, 3).await;
    Some((cluster, disks))
}

fn clients(cluster: &Cluster) -> Vec<Client> {
    cluster.members().values().map(Client::of).collect()
}

/// Sends a put, and returns the reason if it was definitely refused.
async fn refusal(client: &mut Client, mode: Mode, id: &str) -> Option<String> {
    match client.write(Edge::Resource, mode, id, "x".into(), &Precondition::Always).await {
        Ok(_) => None,
        Err(RequestError::NotApplied(why)) => Some(why),
        Err(RequestError::Unknown(why)) => panic!("{id} in mode {mode:?}: {why}"),
    }
}

/// Goal: with all disks full and no reserve, every write is refused with the reason and none has an
/// unknown outcome. Reads continue, and writes resume once space is freed.
#[tokio::test]
async fn writes_fail_definitely_when_all_disks_are_full() {
    let Some((cluster, disks)) = group("0").await else { return };
    let mut clients = clients(&cluster);
    let before =
        clients[0].write(Edge::Resource, Mode::Safe, "before", "x".into(), &Precondition::Absent);
    assert_eq!(before.await.unwrap().outcome, WriteOutcome::Created);
    disks.iter().for_each(|disk| disk.fill(0));
    for round in 0..20 {
        for (number, client) in clients.iter_mut().enumerate() {
            for mode in [Mode::Safe, Mode::Fast] {
                let why = refusal(client, mode, &format!("full/{round}/{number}")).await;
                let why = why.expect("the disks are full");
                assert!(why.contains("bytes are free"), "{why}");
            }
            let gone =
                client.delete(Edge::Resource, Mode::Safe, "before", &Precondition::Always).await;
            assert!(
                matches!(&gone, Err(RequestError::NotApplied(why)) if why.contains("free some disk space")),
                "{gone:?}"
            );
            let held = client.read(Edge::Resource, Mode::Fast, "before").await.unwrap();
            assert!(held.is_some(), "reads continue");
        }
    }
    disks.iter().for_each(SmallDisk::empty);
    for (number, client) in clients.iter_mut().enumerate() {
        let after = format!("after/{number}");
        cluster
            .eventually("writes after space was freed", CONVERGE_TIMEOUT, async || {
                refusal(client, Mode::Safe, &after).await.is_none().then_some(())
            })
            .await;
    }
}

/// Goal: a member with free space learns that the others are full before it proposes, so the
/// outcome is definite.
#[tokio::test]
async fn write_fails_definitely_when_quorum_is_full() {
    let Some((cluster, disks)) = group("0").await else { return };
    let mut clients = clients(&cluster);
    disks[1..].iter().for_each(|disk| disk.fill(0));
    for round in 0..20 {
        let why = refusal(&mut clients[0], Mode::Safe, &format!("full/{round}")).await;
        let why = why.expect("no quorum has free space");
        assert!(why.contains("bytes are free"), "{why}");
    }
    disks[1..].iter().for_each(SmallDisk::empty);
    cluster
        .eventually("writes after space was freed", CONVERGE_TIMEOUT, async || {
            refusal(&mut clients[0], Mode::Safe, "after").await.is_none().then_some(())
        })
        .await;
}

/// Goal: within the reserve, puts are refused and deletes succeed, repeatedly and at every member.
#[tokio::test]
async fn deletes_succeed_within_disk_reserve() {
    let Some((cluster, disks)) = group("64MiB").await else { return };
    let mut clients = clients(&cluster);
    for (number, client) in clients.iter_mut().enumerate() {
        for mode in [Mode::Safe, Mode::Fast] {
            let id = format!("{mode:?}/{number}");
            let put =
                client.write(Edge::Resource, mode, &id, "x".into(), &Precondition::Absent).await;
            assert_eq!(put.unwrap().outcome, WriteOutcome::Created);
        }
    }
    disks.iter().for_each(|disk| disk.fill(24 << 20));
    for (number, client) in clients.iter_mut().enumerate() {
        for mode in [Mode::Safe, Mode::Fast] {
            let why = refusal(client, mode, &format!("more/{number}")).await;
            assert!(why.is_some_and(|why| why.contains("minFreeBytes")), "{mode:?}");
            let id = format!("{mode:?}/{number}");
            let gone = client.delete(Edge::Resource, mode, &id, &Precondition::Always).await;
            assert_eq!(gone.unwrap().outcome, WriteOutcome::Removed, "{id}");
        }
    }
}

/// Goal: a data directory removed under a running node counts as a disk failure, and is not
/// recreated empty.
#[tokio::test]
async fn removed_data_dir_makes_store_read_only() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let builder = Node::builder().data_dir(&data).env("SCHEDULE_HEALTHCHECK", "1s");
    let node = builder.started().await;
    let http = node.http();
    let put = async || http.call("PUT", &resource_path("a")).body("x").send().await;
    eventually("the first write", CONVERGE_TIMEOUT, async || {
        (put().await.status < 300).then_some(())
    })
    .await;
    fs::remove_dir_all(data.join("store")).unwrap();
    fs::create_dir(data.join("store")).unwrap();
    let refusal = eventually("writes are refused", Duration::from_secs(20), async || {
        let response = put().await;
        (response.status >= 500).then_some(response)
    });
    let why = refusal.await.problem(503, "UNAVAILABLE");
    assert!(why.contains("is gone") && why.contains("while the node runs"), "{why}");
    let status = node.status().await;
    assert_eq!(status["store"]["state"], "read-only", "{status}");
}
