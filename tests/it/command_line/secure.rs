//! Client commands against secure nodes, and the commands of the manual's security page.

use std::{
    fs,
    path::Path,
    process::{Command as StdCommand, Stdio},
};

use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions,
    cli::{Invocation, nomad},
    cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    eventually,
    node::{Node, clean_env},
    secure::{LIFETIME, SecureNetwork},
    within,
};

/// Prepares a command whose arguments have no spaces.
fn command(line: &str) -> Invocation {
    nomad(line.split(' '))
}

async fn secure_node() -> (SecureNetwork, Node) {
    let network = SecureNetwork::new();
    let node = Node::builder().secure(&network, "enforced").started().await;
    (network, node)
}

/// The `sh` blocks of a section of the security page.
fn manual(heading: &str) -> Vec<String> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/operation/security.md");
    let page = fs::read_to_string(page).unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    let blocks = section.split("```sh\n").skip(1);
    blocks.map(|rest| rest.split("```").next().unwrap().to_owned()).collect()
}

fn shell(dir: &Path, script: &str) -> Command {
    let programs = Path::new(env!("CARGO_BIN_EXE_nomad")).parent().unwrap();
    let mut command = StdCommand::new("sh");
    clean_env(&mut command).args(["-ec", script]).current_dir(dir);
    command.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
    command.env("BOOTSTRAP_DISCOVERYWINDOW", "1s").env("XDG_RUNTIME_DIR", dir);
    let mut command = Command::from(command);
    command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
    command
}

#[tokio::test]
async fn manual_gives_a_secure_network_in_three_commands_and_a_token_in_one() {
    let (blocks, dir) = (manual("Start a secure network"), TempDir::new().unwrap());
    let dir = dir.path();
    let [init, export, start] = blocks[0].lines().collect::<Vec<_>>()[..] else { panic!() };
    let [create] = blocks[1].lines().collect::<Vec<_>>()[..] else { panic!() };
    let run = async |line: &str| {
        let output = shell(dir, &format!("{export}\n{line}")).stdout(Stdio::piped()).output();
        within(line, RESPONSE_TIMEOUT, output).await.unwrap()
    };
    let status_with = async |members: usize| {
        eventually("a ready group", CONVERGE_TIMEOUT, async || {
            let output = run("nomad status --output json").await;
            let status: Value = serde_json::from_slice(&output.stdout).ok()?;
            let is_complete = status["members"].as_array()?.len() == members;
            (is_complete && status["ready"] == true).then_some(status)
        })
        .await
    };

    let _first = shell(dir, &format!("{init}\n{export}\nexec {start}")).spawn().unwrap();
    // Tests do without multicast DNS.
    let overlay = status_with(1).await["overlay"][0].as_str().unwrap().to_owned();
    let mut second = shell(dir, &format!("{export}\nexec {start}"));
    let _second = second.env("BOOTSTRAP_PEERS", overlay).spawn().unwrap();
    assert_eq!(status_with(2).await["security"]["mode"], "enforced");

    assert!(run(create).await.status.success());
    let uses: Vec<_> = blocks[2].lines().filter(|line| line.starts_with("nomad ")).collect();
    assert_eq!(uses.len(), 3);
    for line in uses {
        let output = run(line).await;
        let text = String::from_utf8_lossy(&output.stderr);
        match line.contains("# refused") {
            true => assert!(text.contains("lacks the grant"), "{line}: {text}"),
            false => assert!(output.status.success(), "{line}: {text}"),
        }
    }
}

#[tokio::test]
async fn dev_is_open_even_with_a_network_key() {
    let network = SecureNetwork::new();
    let dev = command("dev --peers 0 --data-dir data").cwd(network.dir());
    let _dev = dev.env("SECURITY_NETWORKKEY", "network.key").into_command().spawn().unwrap();
    let status = eventually("the node's status", RESPONSE_TIMEOUT, async || {
        let ran = command("status --data-dir data/node-0").cwd(network.dir()).run().await;
        (ran.code == 0).then(|| ran.text())
    });
    assert_mentions(&status.await, "security   open\n");
}

#[tokio::test]
async fn each_kind_of_credential_is_accepted() {
    let (network, node) = secure_node().await;
    let (ca, key) = (network.ca_path(), network.key_path());
    let (ca, key) = (ca.to_str().unwrap(), key.to_str().unwrap());
    // Without a URL, the authority selects https.
    let local = |line: &str| {
        command(&format!("{line} --data-dir {}", node.data_dir.display())).cwd(network.dir())
    };
    local("put item:1 sword").env("SECURITY_NETWORKKEY", key).ok().await;

    let token = network.token("ada", &["read:item:*"]);
    fs::write(network.dir().join("token"), format!("\u{feff}{token}\r\n")).unwrap();
    let issue = "network issue ada ada --client --grant read:item:* --network-key network.key";
    command(issue).cwd(network.dir()).ok().await;
    for invocation in [
        local("get item:1").env("NOMAD_CA", ca).env("NOMAD_TOKEN", &token),
        local(&format!("get item:1 --ca ca.crt --token {token}")),
        local("get item:1 --ca ca.crt --token-file token").env("NOMAD_TOKEN", "overridden"),
        local("get item:1 --ca ada/ca.crt --cert ada/tls.crt --key ada/tls.key"),
    ] {
        assert_eq!(invocation.ok().await.text(), "sword");
    }
    // A token limits a command even if the key is at hand.
    let refused =
        local("delete item:1 --token-file token --network-key network.key").fails(1).await;
    assert!(refused.contains("lacks the grant delete") && refused.contains("--grant"), "{refused}");

    let backup = network.token("backup", &["read,write:*", "metrics", "rate:unlimited"]);
    let snapshot = command("snapshot").on(&node).env("NOMAD_TOKEN", &backup).ok().await.stdout;
    command("delete item:1").on(&node).ok().await;
    command("get item:1").on(&node).fails(3).await;
    command("restore").on(&node).env("NOMAD_TOKEN", &backup).stdin(snapshot).ok().await;
    assert_mentions(
        &command("watch --id item:1 --until-snapshot").on(&node).ok().await.text(),
        "item:1",
    );
    let status = command("status").on(&node).ok().await.text();
    assert!(status.contains("security   enforced, certificate valid until 2"), "{status}");
    assert!(!status.contains("exposed"), "{status}");
}

#[tokio::test]
async fn each_refusal_says_what_to_do() {
    let ((network, node), open) =
        tokio::join!(secure_node(), async { Node::builder().started().await });
    let other = SecureNetwork::new();
    let list = |url: &str, ca: &SecureNetwork| {
        command(&format!("list --url {url} --ca {}", ca.ca_path().display()))
    };
    let (https, http) = (format!("https://{}", node.rest), format!("http://{}", node.rest));
    let issue = "network issue ada . --client --grant admin --network-key network.key";
    command(issue).cwd(other.dir()).ok().await;
    let foreign_certificate = format!("{https} --cert tls.crt --key tls.key");
    for (invocation, code, parts) in [
        (list(&http, &network), 1, ["https://", "--ca"]),
        (list(&format!("https://{}", open.rest), &network), 1, ["not speak TLS", "http://"]),
        (list(&https, &other), 1, ["unknown authority", "--ca"]),
        (list(&https, &network), 1, ["NOMAD_TOKEN", "--token-file"]),
        (
            list(&https, &network).env("NOMAD_TOKEN", &other.admin_token()),
            1,
            ["another network", "inspect"],
        ),
        (list(&format!("{https} --token-file absent"), &network), 2, ["absent", "token"]),
        (
            list(&format!("{http} --cert tls.crt --key tls.key"), &network).cwd(other.dir()),
            2,
            ["--cert", "https://"],
        ),
    ] {
        let text = invocation.fails(code).await;
        parts.iter().for_each(|part| assert_mentions(&text, part));
    }
    // In TLS 1.3 the node's alert races with the request, so the wording varies.
    assert_ne!(list(&foreign_certificate, &network).cwd(other.dir()).run().await.code, 0);
    // The image's health check.
    command(&format!("status --check --url {http}")).env("NOMAD_TOKEN", "unused").ok().await;
}

#[tokio::test]
async fn node_runs_on_issued_files_and_a_name_that_they_lack_is_explained() {
    let network = SecureNetwork::new();
    command("network issue node-1 node-1 --network-key network.key").cwd(network.dir()).ok().await;
    let file = |name: &str| network.dir().join("node-1").join(name).display().to_string();
    let builder = Node::builder()
        .env("SECURITY_AUTHORITY", file("ca.crt"))
        .env("SECURITY_CERTIFICATE", file("tls.crt"))
        .env("SECURITY_KEY", file("tls.key"))
        .credentials(network.admin());
    let unnamed = builder.clone().env("NODE_LISTEN", "127.0.0.2");
    let (node, unnamed) = tokio::join!(builder.started(), unnamed.started());
    let text = command("list").on(&unnamed).fails(1).await;
    assert!(text.contains("wrong host name") && text.contains("--hostname"), "{text}");

    command("network revoke node-2").on(&node).ok().await;
    let listed = command("token revocations --output json").on(&node).ok().await.json();
    assert_eq!(listed["items"][0]["node"], "node-2", "{listed}");
}

#[tokio::test]
async fn key_reaches_a_local_node_that_shows_clients_another_certificate() {
    let (network, public) = (SecureNetwork::new(), SecureNetwork::new());
    let names = ["nomad.example.org".to_owned()];
    let (certificate, key) =
        public.write(&public.key().issue_node("www", &names, LIFETIME).unwrap());
    let builder = Node::builder()
        .secure(&network, "enforced")
        .env("SECURITY_CLIENTS_CERTIFICATE", certificate.display())
        .env("SECURITY_CLIENTS_KEY", key.display());
    let node = builder.started().await;
    let list = |flag: &str| {
        command(&format!("list --url https://{} {flag}", node.rest)).cwd(network.dir())
    };
    list("--network-key network.key").ok().await;
    // The public certificate names no address, so a connection by address gets the node's own.
    list(&format!("--ca ca.crt --token {}", network.admin_token())).ok().await;
    let distrusting = list(&format!("--ca {}", public.ca_path().display()));
    assert_mentions(&distrusting.fails(1).await, "unknown authority");
}

#[tokio::test]
async fn revocation_ends_a_watch_and_is_listed() {
    let (network, node) = secure_node().await;
    let as_ada = |line, token: &str| command(line).on(&node).env("NOMAD_TOKEN", token);
    let token = network.token("ada", &["read:*"]);
    let mut watch = as_ada("watch --prefix a", &token).into_command().spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    within("the snapshot", RESPONSE_TIMEOUT, lines.next_line()).await.unwrap().unwrap();

    assert_mentions(&as_ada("token revoke bob", &token).fails(1).await, "admin");
    assert_mentions(&command("token revoke ada").on(&node).ok().await.text(), "1 of 1 member");
    let ended =
        within("the watch's end", RESPONSE_TIMEOUT, watch.wait_with_output()).await.unwrap();
    assert_eq!(ended.status.code(), Some(1));
    assert_mentions(&String::from_utf8_lossy(&ended.stderr), "revoked");
    as_ada("list", &network.token("ada", &["read:*"])).ok().await;
    assert_mentions(&command("token revocations").on(&node).ok().await.text(), "subject  ada");
}

#[tokio::test]
async fn bench_loads_both_protocols_of_a_secure_node() {
    let (network, node) = secure_node().await;
    let load =
        "bench --keys 10 --preload --concurrency 2 --warmup 0s --duration 200ms --output json";
    let local = format!("{load} --data-dir {} --network-key network.key", node.data_dir.display());
    for invocation in [
        command(load).on(&node),
        command(&format!("{load} --protocol grpc")).on(&node),
        command(&local).cwd(network.dir()),
        command(&format!("{local} --protocol rest")).cwd(network.dir()),
    ] {
        let report = invocation.ok().await.json();
        assert_eq!(report["overall"]["errors"], 0, "{report}");
    }
    let other = SecureNetwork::new();
    let foreign = command(&format!("{load} --storage {} --ca ca.crt", node.storage));
    assert_mentions(&foreign.cwd(other.dir()).fails(1).await, "unknown authority");
}

#[tokio::test]
async fn trace_reaches_other_members_and_the_key_suffices_to_leave() {
    let network = SecureNetwork::new();
    let mut cluster = Cluster::new().secure(&network, "enforced");
    cluster.add_group(Role::SuperPeer, 2).await;
    let (first, second) = (cluster.node(0), cluster.node(1));
    let put =
        first.http().call("PUT", "/nomad/v1/objects/a").header("nomad-mode", "safe").send().await;
    let line = format!("trace --request {}", put.expect(201).request_id());
    let traced = command(&line).on(first).ok().await;
    assert!(!traced.stderr.contains("left out"), "{}", traced.stderr);
    assert_mentions(&traced.text(), crate::support::cluster::short(cluster.id(1)));

    // The environment of the stop hook in deploy/kubernetes/secure.
    let leave = command("leave --within 25s")
        .env("NOMAD_URL", &format!("https://{}", second.rest))
        .env("SECURITY_NETWORKKEY", network.key_path().to_str().unwrap());
    assert_mentions(&leave.ok().await.text(), "has left");
}

#[tokio::test]
async fn bulk_commands_wait_for_the_rate_limit_and_say_what_a_token_hides() {
    let (network, node) = secure_node().await;
    let (ca, data) = (network.ca_path(), node.data_dir.display());
    let run = async |line: &str, grants: &[&str], input: String| {
        // Each has its own subject, and so its own rate.
        let token = network.token(line, grants);
        let command = command(&format!("{line} --data-dir {data} --ca {}", ca.display()));
        command.env("NOMAD_TOKEN", &token).stdin(input).ok().await
    };
    // A batch is larger than a socket's buffer, so its refusal arrives while it is being sent.
    let rows = (0..5_000).map(|row| format!("{row},{}\n", "v".repeat(900)));
    let table = rows.fold("id,text\n".to_owned(), |table, row| table + &row);
    let imported = run("import", &["write:*"], table).await;
    assert_eq!(imported.text(), "5000 rows imported\n");

    let snapshot = run("snapshot", &["read:49*", "metrics"], String::new()).await;
    let limited = r#"only what the subject "snapshot" may see"#;
    assert_mentions(&snapshot.stderr, limited);
    let restored = run("restore", &["read,write:*", "rate:30"], snapshot.text()).await;
    assert_mentions(&restored.text(), "111 were there already");
    assert_mentions(&restored.stderr, limited);

    let token = network.token("slow", &["delete:*", "rate:1"]);
    let delete = command(&format!("delete 1 2 3 4 --yes --data-dir {data} --ca {}", ca.display()));
    assert_mentions(&delete.env("NOMAD_TOKEN", &token).ok().await.stderr, "waiting: ");
}
