//! A flipped bit on the disk of one member of three. No wrong value is served and none is lost, and
//! the group becomes whole again, by itself or through the command that the member names.

use std::{
    fs::{self, File, OpenOptions},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use serde_json::Value;
use tokio::process::Child;

use crate::support::{
    cli::nomad,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, one_group, status},
    copies::node_data_dir,
    http::{Http, HttpResponse},
    objects::resource_path,
};

const REMEDY: &str = "--rejoin-as-new";
const OBJECTS: usize = 48;
/// The settings of the third member that a [`Cluster`] gives its own nodes.
const SETTINGS: [(&str, &str); 4] = [
    ("SCHEDULE_HEALTHCHECK", "1s"),
    ("BOOTSTRAP_DISCOVERYWINDOW", "1s"),
    ("BOOTSTRAP_PROVISIONALPOLLINTERVAL", "2s"),
    ("GROUP_REMOVEAFTER", "3s"),
];

fn object(index: usize) -> (String, String) {
    (resource_path(&format!("k{index}")), format!("value {index} ").repeat(500))
}

/// The third member's process. Unlike a node of a [`Cluster`], it may refuse to start.
pub struct Process {
    child: Child,
    log: PathBuf,
    dir: PathBuf,
}

impl Process {
    /// A client, if the process listens.
    fn http(&self) -> Option<Http> {
        let addresses = fs::read(self.dir.join("addresses.json")).ok()?;
        let addresses: Value = serde_json::from_slice(&addresses).ok()?;
        (addresses["pid"] == self.child.id()?).then_some(Http::new(addresses["rest"].as_str()?))
    }

    /// Whether it has exited, which it must explain with the remedy.
    fn has_exited(&mut self, what: &str) -> bool {
        let Some(exit) = self.child.try_wait().unwrap() else { return false };
        let log = fs::read_to_string(&self.log).unwrap();
        assert!(exit.code() == Some(1) && log.contains(REMEDY), "{what}: {exit}\n{log}");
        true
    }

    pub async fn kill(mut self) {
        // It may have exited by itself.
        let _ = self.child.kill().await;
    }
}

/// The state that a started third member reaches.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The group has three members, and the third serves every object.
    Whole,
    /// The member has exited or is not ready, and names the remedy.
    NeedsRebuild,
}

/// A group with objects, whose third member the test starts and stops.
pub struct Group {
    cluster: Cluster,
    /// The third member's data directory.
    pub dir: PathBuf,
}

impl Group {
    /// Starts and fills the group, and stops its third member.
    pub async fn start() -> Self {
        let mut cluster = Cluster::new().env("GROUP_REMOVEAFTER", "3s");
        cluster.add_group(Role::SuperPeer, 3).await;
        let http = cluster.node(2).http();
        for (path, value) in (0..OBJECTS).map(object) {
            let put = http.call("PUT", &path).header("nomad-mode", "safe");
            put.body(value).send().await.expect(201);
        }
        cluster.stop(2).await;
        let dir = node_data_dir(&cluster, 2);
        Self { cluster, dir }
    }

    /// Moves the stopped third member's records from its journal to a table.
    pub fn flush(&self) {
        let db = fjall::Database::builder(self.dir.join("store")).open().unwrap();
        let records = db.keyspace("nomad", fjall::KeyspaceCreateOptions::default).unwrap();
        records.rotate_memtable_and_wait().unwrap();
    }

    pub fn start_third(&self, flags: &[&str]) -> Process {
        let (bootstrap, dir) = (self.cluster.node(0).overlay(), self.dir.to_str().unwrap());
        let args = ["start", "--data-dir", dir, "--bootstrap", bootstrap.as_str()];
        let markers = self.cluster.dir().join("nomad-memory");
        let mut start = nomad(args.into_iter().chain(flags.iter().copied()))
            .env("NETWORK_NAME", self.cluster.network())
            .env("XDG_RUNTIME_DIR", markers.to_str().unwrap());
        for (name, value) in SETTINGS {
            start = start.env(name, value);
        }
        let log = self.cluster.dir().join("third.log");
        let output = File::create(&log).unwrap();
        let mut command = start.into_command();
        command.stdout(output.try_clone().unwrap()).stderr(output);
        Process { child: command.spawn().unwrap(), log, dir: self.dir.clone() }
    }

    /// Reads at the third member until it has served everything or names the remedy.
    pub async fn verdict(&self, third: &mut Process, what: &str) -> Verdict {
        let probe = async || {
            if third.has_exited(what) {
                return Some(Verdict::NeedsRebuild);
            }
            let http = third.http()?;
            let view = status(&http).await?;
            if !view.ready {
                return view.reason.contains(REMEDY).then_some(Verdict::NeedsRebuild);
            }
            let mut ids = self.cluster.ids(0..2);
            ids.insert(view.id.clone());
            let views = self.cluster.views(0..2).await.into_iter().chain([Some(view)]);
            one_group(views.collect::<Option<_>>()?, &ids)?;
            read_all(&http, what).await.map(|()| Verdict::Whole)
        };
        self.cluster.eventually(what, CONVERGE_TIMEOUT * 2, probe).await
    }

    /// Follows the remedy, and returns the new member once the group is whole.
    pub async fn rebuild(&self, third: Process, what: &str) -> Process {
        third.kill().await;
        let mut third = self.start_third(&[REMEDY]);
        // A node that only the others can tell is outdated is fenced first, and then rejoins.
        let is_whole = async || {
            assert!(!third.has_exited(what), "{what}: {REMEDY} does not help");
            (self.verdict(&mut third, what).await == Verdict::Whole).then_some(())
        };
        self.cluster.eventually(what, CONVERGE_TIMEOUT * 2, is_whole).await;
        third
    }

    pub async fn assert_others_serve_all(&self, what: &str) {
        for number in 0..2 {
            let http = self.cluster.node(number).http();
            let served = async || read_all(&http, what).await;
            self.cluster.eventually(what, CONVERGE_TIMEOUT, served).await;
        }
    }
}

/// A read. `None` if the node is unavailable; any other failure fails the test.
async fn read(http: &Http, path: &str, mode: &str, what: &str) -> Option<HttpResponse> {
    let response = http.call("GET", path).header("nomad-mode", mode).try_send().await.ok()?;
    let code = response.status;
    assert!(matches!(code, 200 | 503 | 504), "{what}: {mode} {path}: {code} {}", response.text());
    (code == 200).then_some(response)
}

/// Asserts that every object and the listing are right. `None` if the node is unavailable.
async fn read_all(http: &Http, what: &str) -> Option<()> {
    for mode in ["fast", "safe"] {
        for (path, value) in (0..OBJECTS).map(object) {
            let response = read(http, &path, mode, what).await?;
            assert!(response.text() == value, "{what}: {mode} {path} is wrong");
        }
    }
    let page = read(http, "/nomad/v1/objects", "safe", what).await?.json();
    assert_eq!(page["items"].as_array().unwrap().len(), OBJECTS, "{what}: {page}");
    Some(())
}

/// Flips a bit of a file.
pub fn flip(path: &Path, at: u64, bit: u8) {
    let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << bit)], at).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_corrupt_table_is_counted_and_member_is_rebuilt() {
    if crate::support::skip_long() {
        return;
    }
    let (group, what) = (Group::start().await, "a corrupt table");
    group.flush();
    let tables = fs::read_dir(group.dir.join("store/keyspaces/1/tables")).unwrap();
    let table = tables.map(Result::unwrap).max_by_key(|table| table.metadata().unwrap().len());
    let table = table.unwrap().path();
    flip(&table, fs::metadata(&table).unwrap().len() / 2, 0);

    let mut third = group.start_third(&[]);
    let verdict = group.verdict(&mut third, what).await;
    if let Some(http) = third.http() {
        assert!(http.metric("nomad_store_damaged_total").await > 0);
    }
    group.assert_others_serve_all(what).await;
    if verdict == Verdict::NeedsRebuild {
        third = group.rebuild(third, what).await;
    }
    assert_eq!(third.http().unwrap().metric("nomad_store_damaged_left").await, 0);
    third.kill().await;
}
