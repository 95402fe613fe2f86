//! Tests of the cluster harness: namespaces pass unicast and multicast, a cut drops exactly the
//! intended packets, the name server responds, and everything is cleaned up.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    path::Path,
    process::Stdio,
    time::Duration,
};

use crate::support::{
    RESPONSE_TIMEOUT,
    cluster::{View, one_group},
    dns::NameServer,
    eventually,
    history::History,
    http::Http,
    netns::{Host, Lab},
    node::Node,
    within,
};
use serde_json::json;

/// The group and port of mDNS.
const GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const PORT: u16 = 5353;
const TCP_PORT: u16 = 7_000;

/// Whether a TCP connection from one host to another opens.
async fn reaches(from: &Host, to: &Host) -> bool {
    let address = SocketAddr::from((to.address, TCP_PORT));
    let connect = from.netns.connect(address);
    matches!(tokio::time::timeout(Duration::from_millis(500), connect).await, Ok(Ok(_)))
}

/// Starts a listener on a host that accepts every connection.
async fn listen(host: &Host) {
    let at = SocketAddr::from((host.address, TCP_PORT));
    let bound = host.netns.run(move || {
        let listener = std::net::TcpListener::bind(at)?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    });
    let listener = tokio::net::TcpListener::from_std(bound.await.unwrap().unwrap()).unwrap();
    tokio::spawn(async move { while let Ok((_stream, _)) = listener.accept().await {} });
}

/// Whether a multicast datagram from `sender` reaches `listener`.
async fn receives_multicast(listener: &Host, sender: &Host) -> bool {
    let (here, there) = (listener.address, sender.address);
    let receiver_socket = listener.netns.run(move || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
        socket.join_multicast_v4(&GROUP, &here)?;
        socket.set_read_timeout(Some(Duration::from_millis(500)))?;
        Ok(socket)
    });
    let receiver_socket = receiver_socket.await.unwrap().unwrap();
    let sent = sender.netns.run(move || {
        let socket = UdpSocket::bind((there, 0))?;
        socket.send_to(b"anybody there?", (GROUP, PORT))
    });
    sent.await.unwrap().unwrap();
    let received = tokio::task::spawn_blocking(move || {
        let mut buffer = [0; 64];
        let (count, from) = receiver_socket.recv_from(&mut buffer)?;
        Ok::<_, io::Error>((buffer[..count].to_vec(), from.ip()))
    });
    match received.await.unwrap() {
        Ok((text, from)) => text == b"anybody there?" && from == there,
        Err(_) => false,
    }
}

#[tokio::test]
async fn hosts_on_one_switch_have_unicast_and_multicast() {
    let Some(lab) = Lab::new("hosts_on_one_switch_have_unicast_and_multicast") else { return };
    let switch = lab.switch("sw");
    let [one, two, three] = [1, 2, 3].map(|number| lab.host(&switch, number));
    for host in [&one, &two, &three] {
        listen(host).await;
    }
    assert!(reaches(&one, &two).await && reaches(&two, &one).await);
    assert!(receives_multicast(&two, &one).await && receives_multicast(&one, &three).await);
    // Cutting a host's link isolates it from all others.
    two.cut();
    assert!(!reaches(&one, &two).await && !receives_multicast(&two, &one).await);
    assert!(reaches(&one, &three).await);
    two.heal();
    eventually("the healed cable", RESPONSE_TIMEOUT, async || {
        reaches(&one, &two).await.then_some(())
    })
    .await;
    assert!(receives_multicast(&two, &one).await);
    // Two hosts cut from each other still reach the third.
    one.cut_from(&two);
    assert!(!reaches(&one, &two).await && !reaches(&two, &one).await);
    assert!(reaches(&one, &three).await && reaches(&three, &two).await);
    one.heal_to(&two);
    assert!(reaches(&one, &two).await && reaches(&two, &one).await);
    let before = two.sent();
    assert!(reaches(&two, &three).await);
    let after = two.sent();
    assert!(after.0 > before.0 && after.1 > before.1, "{before:?} {after:?}");
}

#[tokio::test]
async fn trunk_cut_partitions_network() {
    let Some(lab) = Lab::new("trunk_cut_partitions_network") else { return };
    let (left, right) = (lab.switch("left"), lab.switch("right"));
    let trunk = lab.trunk(&left, &right);
    let [one, two] = [1, 2].map(|number| lab.host(&left, number));
    let three = lab.host(&right, 3);
    for host in [&one, &two, &three] {
        listen(host).await;
    }
    eventually("the new trunk", RESPONSE_TIMEOUT, async || {
        reaches(&one, &three).await.then_some(())
    })
    .await;
    assert!(receives_multicast(&three, &one).await);
    trunk.cut();
    assert!(!reaches(&one, &three).await && !receives_multicast(&three, &one).await);
    assert!(reaches(&one, &two).await && receives_multicast(&two, &one).await);
    trunk.heal();
    eventually("the healed trunk", RESPONSE_TIMEOUT, async || {
        reaches(&one, &three).await.then_some(())
    })
    .await;
    assert!(receives_multicast(&three, &one).await);
}

#[tokio::test]
async fn labs_are_isolated_and_cleaned_up() {
    let (Some(here), Some(there)) = (Lab::new("labs_are_isolated"), Lab::new("the same")) else {
        return;
    };
    let hosts = [&here, &there].map(|lab| lab.host(&lab.switch("sw"), 1));
    let other = there.host(&there.switch("sw2"), 2);
    for host in &hosts {
        listen(host).await;
    }
    assert!(!reaches(&hosts[0], &other).await && !reaches(&other, &hosts[0]).await);
    hosts[0].name_server(hosts[0].address);
    // Other tests create namespaces meanwhile.
    let prefixes = [&here, &there].map(|lab| lab.prefix().to_owned());
    let left = || {
        let of = |dir: &str| std::fs::read_dir(dir).into_iter().flatten().flatten();
        let is_own = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
        let names = of("/run/netns").chain(of("/etc/netns")).map(|entry| entry.file_name());
        names.filter(|name| is_own(&name.to_string_lossy())).count()
    };
    let before = left();
    drop((here, there));
    assert!(before >= 6 && left() == 0, "{before} namespaces before, {} after", left());
}

/// The system resolver understands the name server, and its records can change.
#[tokio::test]
async fn name_server_works_with_system_resolver() {
    let Some(lab) = Lab::new("name_server_works_with_system_resolver") else { return };
    let switch = lab.switch("sw");
    let [server, client] = [1, 2].map(|number| lab.host(&switch, number));
    let at = SocketAddr::from((server.address, 53));
    let names = NameServer::start(&server.netns, at, "nodes.test").await;
    client.name_server(server.address);
    let resolve = async |name: &str| {
        let mut command = client.netns.command("getent");
        command.args(["ahostsv4", name]).stdin(Stdio::null());
        let output = tokio::process::Command::from(command).output();
        let output = within("getent", RESPONSE_TIMEOUT, output).await.unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let streams = text.lines().filter(|line| line.contains("STREAM"));
        let mut found: Vec<_> =
            streams.map(|line| line.split_whitespace().next().unwrap().to_owned()).collect();
        found.sort();
        found
    };
    names.set([1, 2, 3].map(|number| Ipv4Addr::new(10, 99, 7, number)));
    assert_eq!(resolve("nodes.test").await, ["10.99.7.1", "10.99.7.2", "10.99.7.3"]);
    names.set([Ipv4Addr::new(10, 99, 7, 9)]);
    assert_eq!(resolve("nodes.test").await, ["10.99.7.9"]);
    assert!(resolve("nobody.test").await.is_empty());
    assert!(names.query_count() >= 2);
}

/// A node can be run, reached and killed in a namespace.
#[tokio::test]
async fn node_in_namespace_is_reachable() {
    let Some(lab) = Lab::new("node_in_namespace_is_reachable") else { return };
    let switch = lab.switch("sw");
    let [one, two] = [1, 2].map(|number| lab.host(&switch, number));
    let builder = Node::builder().netns(&one.netns).env("NODE_LISTEN", one.address);
    let mut node = builder.started().await;
    assert!(node.rest.starts_with("10.99.7.1:"), "{}", node.rest);
    node.assert_serves().await;
    let from_two = Http::at(&two.netns, &node.rest);
    from_two.get("/nomad/v1/status").await.expect(200);
    let program = std::fs::read_link(format!("/proc/{}/exe", node.pid())).unwrap();
    assert_eq!(program.file_name(), Path::new(env!("CARGO_BIN_EXE_nomad")).file_name());
    node.kill_9();
}

/// Builds the view that node `id` would report for a group of `members`.
fn view_of(id: &str, epoch: u64, leader: &str, members: &[&str]) -> View {
    let members: Vec<_> = members
        .iter()
        .map(|member| json!({ "nodeId": member, "state": "alive", "voter": *member == leader }))
        .collect();
    View::of(json!({
        "nodeId": id, "role": if id == leader { "super-peer" } else { "peer" }, "state": "any",
        "permanent": false, "group": "g", "epoch": epoch, "superPeer": leader, "ready": true,
        "reason": "", "members": members,
    }))
}

#[test]
fn one_group_requires_all_views_to_agree() {
    let both = ["a", "b"];
    let ids = both.map(ToOwned::to_owned).into();
    let right = vec![view_of("a", 3, "a", &both), view_of("b", 3, "a", &both)];
    assert_eq!(one_group(right, &ids).unwrap().id, "a");
    for wrong in [
        vec![view_of("a", 3, "a", &both), view_of("b", 2, "a", &both)],
        vec![view_of("a", 3, "a", &both), view_of("b", 3, "b", &both)],
        vec![view_of("a", 3, "a", &both), view_of("b", 3, "a", &["b"])],
        vec![view_of("a", 3, "c", &both), view_of("b", 3, "c", &both)],
        vec![view_of("a", 3, "a", &["a", "b", "c"]), view_of("b", 3, "a", &["a", "b", "c"])],
        Vec::new(),
    ] {
        assert!(one_group(wrong.clone(), &ids).is_none(), "{wrong:?}");
    }
}

#[test]
fn one_group_rejects_pending_change() {
    let both = ["a", "b"];
    let ids = both.map(ToOwned::to_owned).into();
    let mut changing = view_of("b", 3, "a", &both).document;
    changing["change"] = json!({ "joining": ["b"] });
    let views = vec![view_of("a", 3, "a", &both), View::of(changing)];
    assert!(one_group(views, &ids).is_none());
}

#[tokio::test]
async fn history_accepts_monotonic_epochs() {
    let history = History::start();
    history.record(&view_of("a", 3, "a", &["a", "b"]));
    history.record(&view_of("b", 2, "a", &["a"]));
    history.record(&view_of("b", 3, "a", &["b", "a"]));
    assert!(history.assert_consistent().contains("1 groups, 2 epochs"));
}

#[tokio::test]
#[should_panic(expected = "not one history")]
async fn history_rejects_epoch_with_two_member_lists() {
    let history = History::start();
    history.record(&view_of("a", 3, "a", &["a", "b"]));
    history.record(&view_of("b", 3, "a", &["a", "c"]));
    history.assert_consistent();
}

#[tokio::test]
#[should_panic(expected = "not one history")]
async fn history_rejects_epoch_regression() {
    let history = History::start();
    history.record(&view_of("a", 3, "a", &["a", "b"]));
    history.record(&view_of("a", 2, "a", &["a"]));
    history.assert_consistent();
}
