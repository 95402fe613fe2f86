//! `nomad watch` and `nomad move --mode live`.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    process::{Child, ChildStdout},
};

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions,
    cli::{Invocation, nomad},
    node::{Node, SharedNode},
    within,
};

static NODE: SharedNode = SharedNode::new();

/// Prepares a command whose arguments have no spaces.
fn command(line: &str, node: &Node) -> Invocation {
    nomad(line.split(' ')).on(node)
}

/// A running `nomad watch`.
struct Running {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Running {
    fn start(invocation: Invocation) -> Self {
        let mut child = invocation.into_command().spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    async fn line(&mut self) -> String {
        let line = within("a line", RESPONSE_TIMEOUT, self.lines.next_line()).await;
        line.unwrap().expect("the output has ended")
    }

    /// Returns the next event of this kind, with `--output json`.
    async fn event(&mut self, kind: &str) -> Value {
        let next = async {
            loop {
                let event: Value = serde_json::from_str(&self.line().await).unwrap();
                if event["kind"] == kind {
                    return event;
                }
            }
        };
        within(kind, RESPONSE_TIMEOUT, next).await
    }
}

/// Waits for the exit, and returns the exit code and standard error.
async fn exit(child: Child) -> (Option<i32>, String) {
    let output = within("the exit", RESPONSE_TIMEOUT, child.wait_with_output()).await.unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test]
async fn watch_prints_snapshot_of_each_selector() {
    let (node, dir) = (NODE.get(), TempDir::new().unwrap());
    fs::write(dir.path().join("area.json"), "[[0,0],[3,0],[0,3]]").unwrap();
    command("put snap:a one --at 1,1,7", &node).ok().await;
    command("put snap:b two --at 4,5", &node).ok().await;
    for (selector, line) in [
        ("--id snap:b --id snap:c --value", "put     snap:b  4,5  \"two\""),
        ("--prefix snap:a", "put     snap:a  1,1,7"),
        ("--prefix snap: --bbox 3,3,5,5 --dwell 1ms --max-hz 2", "enter   snap:b  4,5"),
        ("--prefix snap: --bbox 0,0,5,5 --min-z 6 --max-z 8", "enter   snap:a  1,1,7"),
        (
            "--prefix snap: --circle 4,4,2 --margin 0.1 --rings 1:5,2:1",
            "enter   snap:b  4,5  1 away",
        ),
        ("--prefix snap: --polygon area.json --kinds inside,exit", "inside  snap:a  1,1,7"),
        ("--prefix snap: --around snap:a --radius 5", "enter   snap:b  4,5  5 away"),
    ] {
        let watch = command(&format!("watch --until-snapshot {selector}"), &node).cwd(dir.path());
        assert_eq!(watch.ok().await.text(), format!("{line}\nsnapshotEnd\n"), "{selector}");
    }
}

#[tokio::test]
async fn watch_prints_changes_escaped_and_ends_at_count() {
    let node = NODE.get();
    let mut watch = Running::start(command("watch --id count:a --value --count 3", &node));
    assert_eq!(watch.line().await, "snapshotEnd");
    command("put count:a a\n\u{1b}[2J --at 1,2", &node).ok().await;
    assert_eq!(watch.line().await, r#"put     count:a  1,2  "a\n\u{1b}[2J""#);
    let moved = command("move count:a 3,4 --mode live", &node).ok().await;
    assert_eq!(moved.text(), "moved count:a to 3,4, durable: memory\n");
    assert_eq!(watch.line().await, "move    count:a  3,4");
    command("delete count:a", &node).ok().await;
    assert_eq!(watch.line().await, "delete  count:a");
    assert_eq!(exit(watch.child).await.0, Some(0));
    command("move count:never 3,4 --mode live", &node).fails(3).await;
}

#[tokio::test]
async fn interrupted_watch_prints_token_that_resumes_it() {
    let node = NODE.get();
    command("put token:a x", &node).ok().await;
    let mut watch = Running::start(command("watch --prefix token: --output json", &node));
    watch.event("bookmark").await;
    // The next line proves that the write of the bookmark has been completed.
    command("put token:b x --at 1,2", &node).ok().await;
    assert_eq!(watch.event("put").await["object"]["position"]["y"], 2.0);
    let pid = Pid::from_raw(watch.child.id().unwrap().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    let (code, stderr) = exit(watch.child).await;
    assert_eq!(code, Some(0), "{stderr}");
    let token = stderr.split_once("--resume ").expect(&stderr).1.trim();

    command("delete token:a", &node).ok().await;
    let resume = |prefix| command(&format!("watch --prefix {prefix} --resume {token}"), &node);
    let mut watch = Running::start(resume("token:"));
    let mut missed = Vec::new();
    while missed.last().is_none_or(|line| line != "snapshotEnd") {
        missed.push(watch.line().await);
    }
    assert!(missed.iter().any(|line| line == "delete  token:a"), "{missed:?}");
    assert_mentions(&resume("other:").fails(1).await, "token");
}

#[tokio::test]
async fn watch_ends_quietly_when_its_reader_has_gone() {
    let node = NODE.get();
    let mut watch = Running::start(command("watch --id pipe:a", &node));
    assert_eq!(watch.line().await, "snapshotEnd");
    drop(watch.lines);
    assert_eq!(exit(watch.child).await, (Some(0), String::new()));
}

#[tokio::test]
async fn refused_watch_fails_with_the_reason() {
    let node = NODE.get();
    for (flags, part) in [
        ("--bbox 1,2,3", "bbox"),
        ("--around a --radius -1", "-1"),
        ("--prefix a --kinds enter", "enter"),
        ("--prefix a --resume nonsense", "token"),
        ("--polygon no-such-file.json", "no-such-file.json"),
    ] {
        assert_mentions(&command(&format!("watch {flags}"), &node).fails(1).await, part);
    }
    let ids: String = (0..20).map(|number| format!(" --id {number:01000}")).collect();
    assert_mentions(&command(&format!("watch{ids}"), &node).fails(1).await, "limits.headerBytes");
}

#[tokio::test]
async fn watch_reconnects_after_restart_and_gives_up_at_its_limit() {
    let dir = TempDir::new().unwrap();
    let data_dir = dir.path().join("data");
    let builder = Node::builder().data_dir(&data_dir);
    let mut node = builder.started().await;
    let watch = |flags: &str| {
        let line = format!("watch --prefix item: --output json {flags} --data-dir");
        nomad(line.split(' ').chain(data_dir.to_str()))
    };
    command("put item:a x", &node).ok().await;
    let mut patient = Running::start(watch("--versions"));
    let mut impatient = Running::start(watch("--reconnect-for 100ms"));
    patient.event("bookmark").await;
    impatient.event("bookmark").await;

    node.stop().await;
    let (code, stderr) = exit(impatient.child).await;
    assert_eq!(code, Some(4), "{stderr}");
    assert_mentions(&stderr, "the node is stopping");
    assert_mentions(&stderr, "--resume");
    watch("--versions").fails(4).await;

    // The node has a new port, and has lost its feed.
    let node = builder.started().await;
    patient.event("gap").await;
    assert_eq!(patient.event("put").await["id"], "item:a");
    patient.event("snapshotEnd").await;
    command("delete item:a", &node).ok().await;
    assert_eq!(patient.event("delete").await["id"], "item:a");
}
