//! Groups on an isolated virtual network: multicast, DNS, cut links and partitions. `NOMAD_SOAK`
//! runs the long forms, and measures the cost of an idle member.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    slice::from_ref,
    time::Duration,
};

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, View, short, wait_for_log},
    dns::NameServer,
    host::NetNamespace,
    instant_now,
    netns::{Host, Lab},
    node::Builder,
    report, soak,
};

/// Returns a builder for a node that discovers others by mDNS only.
fn mdns_builder(cluster: &Cluster, role: Role) -> Builder {
    let builder = cluster.builder_without_bootstrap().env("BOOTSTRAP_MDNS", true);
    match role {
        Role::Peer => builder,
        Role::SuperPeer => builder.arg("--type").arg("super-peer"),
    }
}

/// Runs the node on `host`, listening on its address.
fn on_host(host: &Host, builder: Builder) -> Builder {
    builder.netns(&host.netns).env("NODE_LISTEN", host.address)
}

/// Starts a super-peer on the first host and a peer on each other, with mDNS discovery.
async fn start_group(hosts: &[Host], cluster: Cluster) -> (Cluster, View) {
    let mut cluster = cluster;
    let roles = std::iter::once(Role::SuperPeer).chain(std::iter::repeat(Role::Peer));
    let builders =
        hosts.iter().zip(roles).map(|(host, role)| on_host(host, mdns_builder(&cluster, role)));
    let builders: Vec<_> = builders.collect();
    cluster.add_all(builders).await;
    // A peer may found the group first, and then hands the leadership over.
    let view = cluster.wait_for_leader(0..hosts.len(), 0, CONVERGE_TIMEOUT * 2).await;
    (cluster, view)
}

#[tokio::test]
async fn long_four_lan_hosts_form_one_group() {
    if crate::support::skip_long() {
        return;
    }
    let Some(lab) = Lab::new("long_four_lan_hosts_form_one_group") else { return };
    let switch = lab.switch("sw");
    let hosts = [1, 2, 3, 4].map(|number| lab.host(&switch, number));
    let start = instant_now();
    let (mut cluster, before) = start_group(&hosts, Cluster::new()).await;
    report(&format!("a group of four on a LAN by multicast alone: {:?}", start.elapsed()));
    // All stop, and come back on other ports, the last one first.
    cluster.stop_all().await;
    cluster.start_staggered(&[3, 2, 1, 0], Duration::from_millis(700)).await;
    let after = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    assert_eq!(after.group, before.group);
    report(&cluster.assert_one_history());
}

/// Runs `nomad start --type super-peer` and three `nomad start` on one machine, with default
/// settings except for the network name.
async fn start_four_local_nodes(netns: &NetNamespace) {
    let mut cluster = Cluster::new();
    let plain = |role| {
        let builder = mdns_builder(&cluster, role).netns(netns);
        let builder = builder.env("BOOTSTRAP_DISCOVERYWINDOW", "5s");
        builder.env("BOOTSTRAP_PROVISIONALPOLLINTERVAL", "30s").env("SCHEDULE_HEALTHCHECK", "20s")
    };
    let builders = [Role::SuperPeer, Role::Peer, Role::Peer, Role::Peer].map(plain);
    let start = instant_now();
    cluster.add_all(builders).await;
    cluster.wait_for_leader(0..4, 0, CONVERGE_TIMEOUT).await;
    report(&format!("four shells on one machine: a group of four in {:?}", start.elapsed()));
    cluster.assert_one_history();
}

#[tokio::test]
async fn long_four_nodes_on_one_host_form_one_group() {
    if crate::support::skip_long() {
        return;
    }
    let Some(lab) = Lab::new("long_four_nodes_on_one_host_form_one_group") else { return };
    start_four_local_nodes(&lab.host(&lab.switch("sw"), 1).netns).await;
}

#[tokio::test]
async fn long_four_nodes_on_loopback_form_one_group() {
    if crate::support::skip_long() {
        return;
    }
    let test = "long_four_nodes_on_loopback_form_one_group";
    let Some(lab) = Lab::new(test) else { return };
    start_four_local_nodes(&lab.isolated_host("alone")).await;
}

/// Discovery without multicast: one DNS name resolves to all nodes, and its records change.
#[tokio::test]
async fn long_nodes_bootstrap_by_dns_name() {
    if crate::support::skip_long() {
        return;
    }
    let Some(lab) = Lab::new("long_nodes_bootstrap_by_dns_name") else { return };
    let switch = lab.switch("sw");
    let hosts = [1, 2, 3, 4].map(|number| lab.host(&switch, number));
    let server = lab.host(&switch, 53);
    let at = SocketAddr::from((server.address, 53));
    let names = NameServer::start(&server.netns, at, "nodes.test").await;
    for host in &hosts {
        host.name_server(server.address);
    }
    let mut cluster =
        Cluster::new().env("BOOTSTRAP_DNS", "nodes.test").env("NODE_PORTS_OVERLAY", 4001);
    names.set(hosts[..3].iter().map(|host| host.address));
    let first =
        on_host(&hosts[0], cluster.builder_without_bootstrap().arg("--type").arg("super-peer"));
    let others: Vec<_> =
        hosts[1..3].iter().map(|host| on_host(host, cluster.builder_without_bootstrap())).collect();
    cluster.add_all(std::iter::once(first).chain(others)).await;
    let before = cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    assert!(names.query_count() > 0);
    // When the fourth node starts, the name resolves to no live node, so it must resolve it again.
    names.set([Ipv4Addr::new(10, 99, 7, 77)]);
    let queries = names.query_count();
    let fourth = on_host(&hosts[3], cluster.builder_without_bootstrap());
    let correct_name = async {
        let is_looked_up = async || (names.query_count() > queries).then_some(());
        crate::support::eventually("the name is looked up", CONVERGE_TIMEOUT, is_looked_up).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        names.set(hosts[..3].iter().map(|host| host.address));
    };
    tokio::join!(cluster.add_all([fourth]), correct_name);
    let after = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT * 2).await;
    assert_eq!(after.group, before.group);
    report(&cluster.assert_one_history());
}

/// Goal: a partitioned group has one history. The majority of three continues, the minority of two
/// does not change the table, and after healing all five are in the same group. The first cut is
/// shorter than all timeouts. Later ones are longer: the minority dissolves its group and still
/// returns.
/// Method: cut the trunk between two switches, so that no host sees its own link go down.
#[tokio::test]
async fn long_partitioned_group_has_one_history() {
    if crate::support::skip_long() {
        return;
    }
    let Some(lab) = Lab::new("long_partitioned_group_has_one_history") else { return };
    let (left, right) = (lab.switch("left"), lab.switch("right"));
    let trunk = lab.trunk(&left, &right);
    // Nodes 0 and 1 are the minority; node 0 leads at the first partition.
    let mut hosts: Vec<_> = [1, 2].map(|number| lab.host(&right, number)).into();
    hosts.extend([3, 4, 5].map(|number| lab.host(&left, number)));
    let (grace, cuts): (_, &[u64]) =
        if soak() { ("30s", &[20, 60, 60, 60, 60, 60, 60, 60, 60, 60]) } else { ("7s", &[4, 12]) };
    let mut cluster =
        Cluster::new().env("GROUP_QUORUMLOSSGRACE", grace).env("GROUP_REMOVEAFTER", grace);
    let builders: Vec<_> =
        hosts.iter().map(|host| on_host(host, mdns_builder(&cluster, Role::Peer))).collect();
    let (first, others) = builders.split_at(1);
    cluster.add_all(first.iter().cloned()).await;
    cluster.add_all(others.iter().cloned()).await;
    let mut before = cluster.wait_for_leader(0..5, 0, CONVERGE_TIMEOUT * 2).await;
    for seconds in cuts {
        trunk.cut();
        let start = instant_now();
        let lead = cluster.number(&before.id);
        // The majority continues with its own super-peer.
        let three = cluster
            .eventually("the three have a super-peer", CONVERGE_TIMEOUT, async || {
                let views = cluster.views([2, 3, 4]).await;
                let leads = |view: &View| view.leads() && cluster.number(&view.id) > 1;
                views.into_iter().flatten().find(leads)
            })
            .await;
        let led = start.elapsed();
        assert_eq!(three.group, before.group, "{}", three.summary());
        tokio::time::sleep(Duration::from_secs(*seconds).saturating_sub(start.elapsed())).await;
        let apart = cluster.views([0, 1]).await;
        for view in apart.into_iter().flatten() {
            let same = view.group == before.group;
            assert!(
                !same || view.epoch <= before.epoch,
                "the minority changed the table: {}",
                view.summary()
            );
            assert!(!(same && view.leads()), "the minority still leads: {}", view.summary());
        }
        trunk.heal();
        let healed = instant_now();
        let after = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT * 2).await;
        report(&format!(
            "cut for {seconds} s (node {lead} led): the three led after {led:?}, one group {:?} after the healing",
            healed.elapsed()
        ));
        assert_eq!(after.group, before.group, "{}", after.summary());
        before = after;
    }
    report(&cluster.assert_one_history());
}

/// Goal: a reconfiguration completes although a partition, longer than both `group.removeAfter` and
/// `group.quorumLossGrace`, has taken the majority of some objects' replicas. The three continue
/// with all objects, and the two rejoin after healing.
/// Method: five members and 60 objects, some with two of their three replicas in the minority; the
/// trunk between two switches is cut.
#[tokio::test]
async fn long_partition_forces_change_and_loses_nothing() {
    if crate::support::skip_long() {
        return;
    }
    let test = "long_partition_forces_change_and_loses_nothing";
    let Some(lab) = Lab::new(test) else { return };
    let (left, right) = (lab.switch("left"), lab.switch("right"));
    let trunk = lab.trunk(&left, &right);
    let mut hosts: Vec<_> = [1, 2, 3].map(|number| lab.host(&left, number)).into();
    hosts.extend([4, 5].map(|number| lab.host(&right, number)));
    let mut cluster =
        Cluster::new().env("GROUP_QUORUMLOSSGRACE", "8s").env("GROUP_REMOVEAFTER", "10s");
    let builders: Vec<_> =
        hosts.iter().map(|host| on_host(host, mdns_builder(&cluster, Role::Peer))).collect();
    let (first, others) = builders.split_at(1);
    cluster.add_all(first.iter().cloned()).await;
    cluster.add_all(others.iter().cloned()).await;
    let before = cluster.wait_for_leader(0..5, 0, CONVERGE_TIMEOUT * 2).await;
    let path = |number: usize| format!("/nomad/v1/objects/partition:{number}");
    let numbers = 0..60;
    for number in numbers.clone() {
        let http = &cluster.node(number % 5).http();
        let put = http.call("PUT", &path(number)).header("nomad-mode", "safe");
        put.body(format!("value {number}")).send().await.expect(201);
    }
    trunk.cut();
    let cut = instant_now();
    let out = cluster
        .eventually("the change ends without the two", CONVERGE_TIMEOUT * 2, async || {
            let view = cluster.view(0).await?;
            (view.ids() == cluster.ids([0, 1, 2])).then_some(view)
        })
        .await;
    assert_eq!(out.group, before.group, "{}", out.summary());
    let change_time = cut.elapsed();
    let two_id = cluster.id(4).to_owned();
    wait_for_log(cluster.node(0), "of the pending change", |line| {
        let text = line.to_string();
        text.contains("a membership change is blocked") && text.contains(&two_id)
    })
    .await;
    wait_for_log(cluster.node(0), "of the forced change", |line| {
        line.to_string().contains("forced a membership change")
    })
    .await;
    tokio::time::sleep(Duration::from_secs(25).saturating_sub(cut.elapsed())).await;
    trunk.heal();
    let healed = instant_now();
    let after = cluster.wait_for_group(0..5, CONVERGE_TIMEOUT * 2).await;
    assert_eq!(after.group, before.group, "{}", after.summary());
    for number in numbers {
        cluster
            .eventually(&format!("object {number} at every member"), CONVERGE_TIMEOUT, async || {
                for member in 0..5 {
                    let http = &cluster.node(member).http();
                    let get = http.call("GET", &path(number)).header("nomad-mode", "safe");
                    let response = get.try_send().await.ok()?;
                    let is_it =
                        response.status == 200 && response.text() == format!("value {number}");
                    if !is_it {
                        return None;
                    }
                }
                Some(())
            })
            .await;
    }
    report(&format!(
        "the three converged {change_time:?} after the cut; one group {:?} after the healing",
        healed.elapsed()
    ));
    report(&cluster.assert_one_history());
}

/// A disconnected node is detected as failed. Once reconnected it is the same member again, without
/// an operator.
#[tokio::test]
async fn long_disconnected_node_recovers_automatically() {
    if crate::support::skip_long() {
        return;
    }
    let Some(lab) = Lab::new("long_disconnected_node_recovers_automatically") else { return };
    let switch = lab.switch("sw");
    let hosts = [1, 2, 3, 4].map(|number| lab.host(&switch, number));
    let (cluster, before) = start_group(&hosts, Cluster::new()).await;
    for cut in [3, 0] {
        hosts[cut].cut();
        let rest: Vec<_> = (0..4).filter(|number| *number != cut).collect();
        let id = cluster.id(cut).to_owned();
        cluster
            .eventually(
                "its failure is detected, and the rest follow one super-peer",
                CONVERGE_TIMEOUT,
                async || {
                    let views: Option<Vec<_>> =
                        cluster.views(rest.iter().copied()).await.into_iter().collect();
                    let views = views?;
                    let missed = views
                        .iter()
                        .all(|view| view.members.get(&id).is_some_and(|state| state != "alive"));
                    let led: BTreeSet<_> =
                        views.iter().map(|view| view.super_peer.clone()).collect();
                    let one =
                        led.len() == 1 && !led.contains(&None) && !led.contains(&Some(id.clone()));
                    (missed && one).then_some(())
                },
            )
            .await;
        hosts[cut].heal();
        let after = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
        assert_eq!((&after.group, after.ids()), (&before.group, before.ids()));
    }
    report(&cluster.assert_one_history());
}

/// Goal: a node that starts while the super-peer is disconnected joins the existing group instead
/// of founding one. After reconnection all form one group.
#[tokio::test]
async fn long_new_node_joins_group_of_disconnected_super_peer() {
    if crate::support::skip_long() {
        return;
    }
    let test = "long_new_node_joins_group_of_disconnected_super_peer";
    let Some(lab) = Lab::new(test) else { return };
    let switch = lab.switch("sw");
    let hosts = [1, 2, 3, 4].map(|number| lab.host(&switch, number));
    let (mut cluster, before) = start_group(&hosts[..3], Cluster::new()).await;
    hosts[0].cut();
    let start = instant_now();
    let newcomer = on_host(&hosts[3], mdns_builder(&cluster, Role::Peer));
    let newcomer = cluster.add_all([newcomer]).await.start;
    report(&format!("in a group {:?} after the cut", start.elapsed()));
    assert_eq!(cluster.group_history(newcomer), from_ref(&before.group));
    hosts[0].heal();
    assert_eq!(cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await.group, before.group);
    report(&cluster.assert_one_history());
}

/// Two members cannot reach each other, but the super-peer reaches both. Both stay members, and the super-peer reports the fault.
#[tokio::test]
async fn long_pairwise_partition_removes_no_member() {
    if crate::support::skip_long() {
        return;
    }
    let test = "long_pairwise_partition_removes_no_member";
    let Some(lab) = Lab::new(test) else { return };
    let switch = lab.switch("sw");
    let hosts = [1, 2, 3, 4].map(|number| lab.host(&switch, number));
    let cluster = Cluster::new().env("GROUP_REMOVEAFTER", "3s");
    let (cluster, before) = start_group(&hosts, cluster).await;
    hosts[2].cut_from(&hosts[3]);
    let (two, three) = (cluster.id(2).to_owned(), cluster.id(3).to_owned());
    let what = format!("of the fault between {} and {}", short(&two), short(&three));
    let line = wait_for_log(cluster.node(0), &what, |line| {
        let text = line.to_string();
        line["level"] != "DEBUG" && text.contains(&two) && text.contains(&three)
    })
    .await;
    report(&format!("the pair's fault is reported: {line}"));
    tokio::time::sleep(Duration::from_secs(8)).await;
    for number in 0..4 {
        let view = cluster.view(number).await.expect("a status response");
        assert_eq!((&view.group, view.ids()), (&before.group, before.ids()), "{}", view.summary());
        assert_eq!(view.epoch, before.epoch, "{}", view.summary());
    }
    let leader = cluster.view(0).await.expect("a status response");
    for id in [&two, &three] {
        assert_ne!(leader.members[id], "dead", "the super-peer reaches it: {}", leader.summary());
    }
    hosts[2].heal_to(&hosts[3]);
    cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    cluster.assert_one_history();
}

/// Returns a process's CPU time in clock ticks of 10 ms.
fn cpu_ticks(pid: u32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let after_name = stat.rsplit_once(')').unwrap().1;
    let fields: Vec<_> = after_name.split_whitespace().collect();
    fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
}

/// Measures the cost of an idle member in a group of five, with the default timings. Without
/// `NOMAD_SOAK` the measurement is short, and includes the startup traffic.
#[tokio::test]
async fn long_idle_member_uses_few_resources() {
    if crate::support::skip_long() {
        return;
    }
    let Some(lab) = Lab::new("long_idle_member_uses_few_resources") else { return };
    let switch = lab.switch("sw");
    let hosts = [1, 2, 3, 4, 5].map(|number| lab.host(&switch, number));
    let cluster = Cluster::new()
        .env("SCHEDULE_HEALTHCHECK", "20s")
        .env("BOOTSTRAP_DISCOVERYWINDOW", "5s")
        .env("BOOTSTRAP_PROVISIONALPOLLINTERVAL", "30s");
    let (cluster, _) = start_group(&hosts, cluster).await;
    cluster.stop_watching();
    // Skip the startup traffic: connections, adverts and first lookups.
    tokio::time::sleep(Duration::from_secs(if soak() { 30 } else { 0 })).await;
    let read = || -> Vec<_> {
        let costs = hosts.iter().enumerate();
        costs.map(|(number, host)| (host.sent(), cpu_ticks(cluster.node(number).pid()))).collect()
    };
    let (before, start) = (read(), instant_now());
    tokio::time::sleep(Duration::from_secs(if soak() { 60 } else { 5 })).await;
    let (after, seconds) = (read(), start.elapsed().as_secs_f64());
    for (number, (((bytes, packets), used), ((bytes_0, packets_0), used_0))) in
        after.into_iter().zip(before).enumerate()
    {
        #[expect(clippy::cast_precision_loss, reason = "only for display")]
        let per_second = |count: u64| count as f64 / seconds;
        report(&format!(
            "idle {} {number}: {:.0} bytes/s and {:.1} packets/s sent, {:.2} % of a core",
            if number == 0 { "super-peer" } else { "member" },
            per_second(bytes - bytes_0),
            per_second(packets - packets_0),
            per_second(used - used_0),
        ));
    }
    cluster.wait_for_group(0..5, CONVERGE_TIMEOUT).await;
}

/// Goal: when a network of several groups is split in half, no id is created on both sides, which
/// would give it two homes for ever.
/// Method: three nodes on each side of a trunk, in groups of three. Each connection detects the
/// packet loss after its own timeout, so the cut lasts until all have.
#[tokio::test]
async fn long_partitioned_halves_never_create_same_object() {
    if crate::support::skip_long() {
        return;
    }
    let test = "long_partitioned_halves_never_create_same_object";
    let Some(lab) = Lab::new(test) else { return };
    let (left, right) = (lab.switch("left"), lab.switch("right"));
    let trunk = lab.trunk(&left, &right);
    let mut hosts: Vec<_> = [1, 2, 3].map(|number| lab.host(&left, number)).into();
    hosts.extend([4, 5, 6].map(|number| lab.host(&right, number)));
    let mut cluster = Cluster::new().env("NODE_MAXPEERS", 3);
    let builders: Vec<_> =
        hosts.iter().map(|host| on_host(host, mdns_builder(&cluster, Role::Peer))).collect();
    for half in builders.chunks(3) {
        cluster.add_all(half.iter().cloned()).await;
        cluster.wait_for_groups(CONVERGE_TIMEOUT).await;
    }
    let create = async |side: usize, id: &str| {
        let http = cluster.node(side * 3).http();
        let put = http.call("PUT", &format!("/nomad/v1/objects/{id}"));
        let put = put.header("nomad-mode", "safe").header("if-none-match", "*").body("x");
        put.try_send().await.is_ok_and(|response| response.status == 201)
    };
    cluster
        .eventually("objects are created on both sides", CONVERGE_TIMEOUT * 2, async || {
            let ids = [0, 1].map(|side| format!("before:{side}:{:x}", rand::random::<u64>()));
            (create(0, &ids[0]).await && create(1, &ids[1]).await).then_some(())
        })
        .await;
    trunk.cut();
    let (cut, mut tried) = (instant_now(), 0);
    while cut.elapsed() < Duration::from_secs(100) {
        tokio::time::sleep(Duration::from_secs(3)).await;
        let id = format!("halves:{tried}");
        let made = (create(0, &id).await, create(1, &id).await);
        assert_ne!(made, (true, true), "{id} was created on both sides after {:?}", cut.elapsed());
        tried += 1;
    }
    trunk.heal();
    let healed = instant_now();
    cluster
        .eventually("objects are created again", CONVERGE_TIMEOUT * 4, async || {
            let id = format!("after:{:x}", rand::random::<u64>());
            create(0, &id).await.then_some(())
        })
        .await;
    report(&format!("{tried} ids; created again {:?} after the healing", healed.elapsed()));
}
