//! `nomad dev`: one command starts a whole network and leaves nothing behind.

use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::process::CommandExt as _,
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};

use crate::support::{
    RESPONSE_TIMEOUT,
    cluster::{CONVERGE_TIMEOUT, View, status},
    eventually,
    http::Http,
    instant_now,
    json::all,
    node::clean_env,
    report, within,
};
use rustix::process::{Pid, Signal, kill_process, test_kill_process_group};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, BufReader},
    net::TcpStream,
    process::{Child, Command},
};

/// A running `nomad dev` and its output.
struct Dev {
    child: Child,
    output: Arc<Mutex<String>>,
    stdout: Arc<Mutex<String>>,
    dir: TempDir,
}

impl Dev {
    fn start(args: &[&str]) -> Self {
        let dir = TempDir::new().unwrap();
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_nomad"));
        clean_env(&mut command).arg("dev").args(args).current_dir(dir.path());
        // A separate process group, so that all its children can be found.
        command.process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut command = Command::from(command);
        let mut child = command.kill_on_drop(true).spawn().unwrap();
        let (output, stdout) = <(Arc<Mutex<String>>, Arc<Mutex<String>>)>::default();
        capture(child.stdout.take().unwrap(), vec![Arc::clone(&output), Arc::clone(&stdout)]);
        capture(child.stderr.take().unwrap(), vec![Arc::clone(&output)]);
        Self { child, output, stdout, dir }
    }

    fn output(&self) -> String {
        self.output.lock().unwrap().clone()
    }

    /// Runs a command in the same working directory, and returns its JSON output.
    async fn command(&self, args: &[&str]) -> Value {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_nomad"));
        clean_env(&mut command).args(args).args(["--output", "json"]).current_dir(self.dir.path());
        let output = Command::from(command).output().await.unwrap();
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Returns every loopback address in the printed table, ignoring log lines.
    fn addresses(&self) -> BTreeSet<String> {
        let stdout = self.stdout.lock().unwrap().clone();
        let table = stdout.lines().filter(|line| !line.starts_with('{'));
        let tokens =
            table.flat_map(|line| line.split(|c: char| !(c.is_ascii_digit() || ".:".contains(c))));
        let found = tokens.filter(|token| token.starts_with("127.0.0.1:"));
        found.map(|token| token.trim_end_matches([':', '.']).to_owned()).collect()
    }

    /// Returns the views of the nodes whose REST address is in the table.
    async fn views(&self) -> Vec<(String, View)> {
        let mut views = Vec::new();
        for address in self.addresses() {
            if let Some(view) = status(&Http::new(&address)).await {
                views.push((address, view));
            }
        }
        views
    }

    /// Waits until `count` nodes form one group.
    async fn one_group(&self, count: usize) -> Vec<(String, View)> {
        let converged =
            eventually("the nodes of the table in one group", CONVERGE_TIMEOUT, async || {
                let views = self.views().await;
                let ids: BTreeSet<_> = views.iter().map(|(_, view)| view.id.clone()).collect();
                let same = views.iter().all(|(_, view)| view.ready && view.ids() == ids);
                (ids.len() == count && same).then_some(views)
            });
        converged.await
    }
}

/// Collects a process's output as it arrives.
fn capture(from: impl AsyncRead + Unpin + Send + 'static, into: Vec<Arc<Mutex<String>>>) {
    tokio::spawn(async move {
        let mut lines = BufReader::new(from).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            for text in &into {
                let mut text = text.lock().unwrap();
                text.push_str(&line);
                text.push('\n');
            }
        }
    });
}

impl Drop for Dev {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- nomad dev output ---\n{}---", self.output());
        }
    }
}

/// Goal: one command quickly starts a group of four, its addresses respond, and Ctrl-C stops all of
/// it.
#[tokio::test]
async fn dev_runs_four_node_group_until_sigint() {
    let start = instant_now();
    let mut dev = Dev::start(&[]);
    let views = dev.one_group(4).await;
    let took = start.elapsed();
    report(&format!("nomad dev: a group of four in {took:?}"));
    // The target is five seconds, for a release build on a quiet machine.
    assert!(took < Duration::from_secs(15), "{took:?}");
    let leaders: Vec<_> = views.iter().filter(|(_, view)| view.leads()).collect();
    assert_eq!(leaders.len(), 1, "{leaders:?}");
    assert!(leaders[0].1.permanent, "{}", leaders[0].1.summary());
    // Every address in the table accepts connections, and each node serves requests.
    let addresses = dev.addresses();
    assert!(addresses.len() >= 4 * 3, "REST, peer and storage of four nodes: {addresses:?}");
    for address in &addresses {
        assert!(TcpStream::connect(address).await.is_ok(), "{address} accepts no connection");
    }
    for (address, _) in &views {
        let http = Http::new(address);
        let path = format!("/nomad/v1/objects/{}", crate::support::unique("dev"));
        http.call("PUT", &path).body("yes").send().await.expect(201);
        assert_eq!(http.get(&path).await.expect(200).body, "yes");
    }
    let pid = Pid::from_raw(i32::try_from(dev.child.id().unwrap()).unwrap()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    let exited =
        within("nomad dev after Ctrl-C", RESPONSE_TIMEOUT, dev.child.wait()).await.unwrap();
    assert_eq!(exited.code(), Some(0), "{}", dev.output());
    assert!(test_kill_process_group(pid).is_err(), "a process is left");
    for address in &addresses {
        assert!(TcpStream::connect(address).await.is_err(), "{address} still accepts connections");
    }
    assert!(!dev.output().contains("panicked at"), "{}", dev.output());
}

#[tokio::test]
async fn long_demo_has_three_groups_and_moving_walkers() {
    if crate::support::skip_long() {
        return;
    }
    // The demo must work whether this test or another program has its first port.
    let _occupied = std::net::TcpListener::bind("127.0.0.1:8080");
    let mut dev = Dev::start(&["--demo"]);
    let page = async || Some(dev.stdout.lock().unwrap().clone()).filter(|it| it.contains("Ctrl-C"));
    let page = eventually("the demo's page", CONVERGE_TIMEOUT * 3, page).await;
    let first_line = page.lines().find(|line| !line.starts_with('{')).unwrap();
    let map = first_line.strip_prefix("The map: http://").unwrap();
    let http = Http::new(map.strip_suffix("/nomad/world").unwrap());
    http.get("/nomad/world").await.page(200);
    // Only the tokens of the game restrict a request.
    let player = http.post("/nomad/demo/players/ada", &serde_json::json!({})).await.json();
    let of_game = format!("Bearer {}", player["token"].as_str().unwrap());
    for (credential, status) in [("Bearer foreign", 200), ("Basic YTpi", 200), (&of_game, 403)] {
        http.call("GET", "/nomad/v1/revocations")
            .header("authorization", credential)
            .send()
            .await
            .expect(status);
    }

    let world = dev.command(&["world"]).await;
    let sizes: Vec<_> =
        world["cells"].as_array().unwrap().iter().map(|it| &it["members"]).collect();
    assert_eq!(sizes, [3, 3, 3], "{world}");
    // A node has a `cell` only if that is another group's.
    assert!(all(&world, "cell").iter().all(|cell| cell.is_null()), "{world}");
    let positions = async || {
        let page = http.get("/nomad/v1/within?bbox=0,0,10,10&limit=1000").await.ok();
        let items = page["items"].as_array().unwrap().iter();
        let positions: BTreeMap<_, _> =
            items.map(|item| (item["id"].to_string(), item["position"].clone())).collect();
        (positions.len() == 300).then_some(positions)
    };
    let before = eventually("all walkers", CONVERGE_TIMEOUT, &positions).await;
    let have_moved = async || {
        positions().await?.iter().all(|(id, position)| before[id] != *position).then_some(())
    };
    eventually("every walker moves", CONVERGE_TIMEOUT, have_moved).await;

    let pid = Pid::from_raw(i32::try_from(dev.child.id().unwrap()).unwrap()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    let exited = within("the demo after Ctrl-C", CONVERGE_TIMEOUT, dev.child.wait()).await.unwrap();
    assert_eq!(exited.code(), Some(0), "{}", dev.output());
    assert_eq!(std::fs::read_dir(dev.dir.path()).unwrap().count(), 0, "files are left");
}

#[tokio::test]
async fn dev_accepts_custom_node_counts() {
    let mut dev = Dev::start(&["--peers", "2", "--super-peers", "2"]);
    let views = eventually("four nodes, each in a group", CONVERGE_TIMEOUT, async || {
        let views = dev.views().await;
        let ids: BTreeSet<_> = views.iter().map(|(_, view)| view.id.clone()).collect();
        let joined =
            views.iter().all(|(_, view)| view.ready && view.members.contains_key(&view.id));
        (ids.len() == 4 && joined).then_some(views)
    })
    .await;
    let permanent = views.iter().filter(|(_, view)| view.permanent && view.leads()).count();
    assert_eq!(permanent, 2, "{views:?}");
    let pid = Pid::from_raw(i32::try_from(dev.child.id().unwrap()).unwrap()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    let exited =
        within("nomad dev after SIGTERM", RESPONSE_TIMEOUT, dev.child.wait()).await.unwrap();
    assert_eq!(exited.code(), Some(0), "{}", dev.output());
}
