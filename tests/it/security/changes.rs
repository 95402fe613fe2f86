//! Turning security on, rotating the authority and renewing certificates, all under load.

use std::{fs, sync::Arc, time::Duration};

use futures::future::{join_all, try_join_all};
use nomad_network::GrpcProbe;
use nomad_ports::PeerProbe as _;
use nomad_security::{
    NetworkKey, RotationStep,
    SecurityMode::{self, Enforced, Open, Permissive},
    token::{self, TokenSpec},
};
use tokio::{sync::watch, task::JoinHandle};

use crate::{
    network::homes::{RETRY_TIMEOUT, object_path},
    security::admission::{count_logged, security_of},
    support::{
        cluster::{CONVERGE_TIMEOUT, Cluster, Role, one_group, status},
        eventually,
        http::{Http, HttpResponse},
        load::AckCounter,
        secure::{Credentials, LIFETIME, SecureNetwork},
        within,
    },
};

const MEMBERS: usize = 3;
/// Between two requests of a writer. It bounds the number of objects to check.
const PAUSE: Duration = Duration::from_millis(20);

/// One writer per member. Each creates objects whose value is their id, and reads them through the
/// next member. Any response other than success or "try again" fails the test.
struct Load {
    clients: watch::Sender<Vec<Http>>,
    acks: Arc<[AckCounter]>,
    writers: Vec<JoinHandle<Vec<String>>>,
}

impl Load {
    fn start(cluster: &Cluster) -> Self {
        let clients = watch::Sender::new((0..MEMBERS).map(|n| cluster.node(n).http()).collect());
        let acks: Arc<[_]> = (0..MEMBERS).map(|_| AckCounter::new()).collect();
        let writer = |n: usize| tokio::spawn(write(n, clients.subscribe(), acks[n].clone()));
        let writers = (0..MEMBERS).map(writer).collect();
        Self { clients, acks, writers }
    }

    /// Waits until the members are one group and one overlay, and every writer has made progress.
    async fn wait_until_healthy(&self, cluster: &Cluster) {
        let clients = self.clients.borrow().clone();
        eventually("the group is whole", CONVERGE_TIMEOUT, async || {
            let views: Option<_> = join_all(clients.iter().map(status)).await.into_iter().collect();
            one_group(views?, &cluster.ids(0..MEMBERS))
        })
        .await;
        for http in &clients {
            let is_whole = async || (http.metric("nomad_overlay_peers").await == 2).then_some(());
            eventually("the overlay is whole", CONVERGE_TIMEOUT, is_whole).await;
        }
        join_all(self.acks.iter().map(|acks| acks.wait_for_more(5))).await;
    }

    /// Stops the writers, and reads everything that they have written.
    async fn finish(self) {
        self.acks.iter().for_each(AckCounter::stop);
        let (written, clients) = (try_join_all(self.writers).await, self.clients.subscribe());
        let checks = written.unwrap().into_iter().enumerate().map(async |(member, ids)| {
            for id in ids {
                assert_stored(&clients, member + 2, &id).await;
            }
        });
        join_all(checks).await;
    }
}

async fn write(
    member: usize,
    clients: watch::Receiver<Vec<Http>>,
    acks: AckCounter,
) -> Vec<String> {
    let mut ids = Vec::new();
    while !acks.is_stopped() {
        let id = format!("load:{member}:{}", ids.len());
        let written = retry(&clients, member, "PUT", &id).await;
        assert!([201, 204].contains(&written.status), "{id}: {}", written.text());
        assert_stored(&clients, member + 1, &id).await;
        ids.push(id);
        acks.ack();
        tokio::time::sleep(PAUSE).await;
    }
    ids
}

async fn assert_stored(clients: &watch::Receiver<Vec<Http>>, member: usize, id: &str) {
    assert_eq!(retry(clients, member, "GET", id).await.expect(200).text(), id);
}

/// Sends a safe request to one member after another, until its outcome is known.
async fn retry(
    clients: &watch::Receiver<Vec<Http>>,
    first: usize,
    method: &str,
    id: &str,
) -> HttpResponse {
    let attempts = async {
        for member in (0..MEMBERS).cycle().skip(first) {
            let http = clients.borrow()[member].clone();
            let body = if method == "PUT" { id.to_owned() } else { String::new() };
            let call = http.call(method, &object_path(id)).header("nomad-mode", "safe").body(body);
            match call.try_send().await {
                Ok(response) if ![429, 503, 504].contains(&response.status) => return response,
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
        unreachable!("the cycle has no end")
    };
    within("a definite outcome", RETRY_TIMEOUT, attempts).await
}

/// Asserts that a probe reaches a node unless one of the two is open and the other enforced.
async fn assert_probes(network: &SecureNetwork, address: &str, mode: SecurityMode) {
    for own in [Open, Permissive, Enforced] {
        let probe = GrpcProbe { security: security_of(&network.key_path(), own) };
        let is_expected = !matches!((own, mode), (Open, Enforced) | (Enforced, Open));
        let probes =
            async || (probe.serves(address.parse().unwrap()).await == is_expected).then_some(());
        eventually(&format!("{own} probes {mode}"), CONVERGE_TIMEOUT, probes).await;
    }
}

async fn plain_connections(cluster: &Cluster, channel: &str) -> Vec<u64> {
    let name = format!("nomad_security_plain_connections_total{{channel=\"{channel}\"}}");
    let counts = (0..MEMBERS).map(async |n| cluster.node(n).http().metric(&name).await);
    join_all(counts).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_rolling_restarts_turn_security_on_under_load() {
    if crate::support::skip_long() {
        return;
    }
    let (network, mut cluster) = (SecureNetwork::new(), Cluster::new());
    cluster.add_group(Role::Peer, MEMBERS).await;
    let load = Load::start(&cluster);
    assert_probes(&network, &cluster.node(0).peer, Open).await;
    for mode in [Permissive, Enforced] {
        for number in 0..MEMBERS {
            cluster.stop(number).await;
            cluster.reconfigure(number, |builder| builder.secure(&network, mode.as_str()));
            cluster.start([number]).await;
            load.clients.send_modify(|clients| clients[number] = cluster.node(number).http());
            load.wait_until_healthy(&cluster).await;
        }
        // The last node to restart has met no open one.
        for channel in ["link", "overlay"] {
            let plain = plain_connections(&cluster, channel).await;
            assert_eq!((plain[0] > 0, plain[2]), (mode == Permissive, 0), "{channel}: {plain:?}");
        }
        assert_probes(&network, &cluster.node(0).peer, mode).await;
    }
    load.finish().await;
    cluster.assert_one_history();
}

/// Waits until every member has logged `message` at least `count` times.
async fn wait_until_logged(cluster: &Cluster, message: &str, count: usize) {
    let has_logged = |number| count_logged(cluster.node(number), message) >= count;
    eventually(message, CONVERGE_TIMEOUT, async || (0..MEMBERS).all(has_logged).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_authority_is_rotated_under_load() {
    if crate::support::skip_long() {
        return;
    }
    let network = SecureNetwork::new();
    let mut cluster = Cluster::new().secure(&network, "enforced");
    cluster.add_group(Role::Peer, MEMBERS).await;
    let load = Load::start(&cluster);
    let old_node = GrpcProbe { security: security_of(&network.key_path(), Enforced) };
    let (old_token, mut key) =
        (network.admin_token(), NetworkKey::load(&network.key().to_pem()).unwrap());
    let steps = [RotationStep::Add, RotationStep::Switch, RotationStep::Finish];
    for (step, count) in steps.into_iter().zip(1..) {
        key.rotate(step).unwrap();
        fs::write(network.key_path(), key.to_pem()).unwrap();
        let reloaded = "the node's authorities and certificate were reloaded";
        wait_until_logged(&cluster, reloaded, count).await;
        // Clients follow each step: they trust both authorities, and then get a new token.
        fs::write(network.ca_path(), key.certificates_pem()).unwrap();
        let (subject, grants) = ("admin".to_owned(), vec!["admin".to_owned()]);
        let spec = TokenSpec { subject, grants, roles: Vec::new(), lifetime: LIFETIME };
        let token = token::create(&key, &spec).unwrap();
        let admin = Credentials::trusting(&network.ca_path(), None).with_token(&token);
        load.clients.send_replace((0..MEMBERS).map(|n| cluster.node(n).http_as(&admin)).collect());
        load.wait_until_healthy(&cluster).await;
    }
    let old_client = network.anonymous().with_token(&old_token);
    for node in (0..MEMBERS).map(|number| cluster.node(number)) {
        node.http_as(&old_client).get("/nomad/v1/status").await.expect(401);
        assert!(!old_node.serves(node.peer.parse().unwrap()).await);
    }
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_certificates_are_renewed_and_expire_under_load() {
    if crate::support::skip_long() {
        return;
    }
    let network = SecureNetwork::new();
    let mut cluster =
        Cluster::new().secure(&network, "enforced").env("SECURITY_CERTIFICATELIFETIME", "4s");
    cluster.add_group(Role::Peer, MEMBERS).await;
    let (load, renewed) = (Load::start(&cluster), "the node's certificate was renewed");
    // A certificate is renewed after half of its lifetime, so the present ones have expired by then.
    let before = (0..MEMBERS).map(|number| count_logged(cluster.node(number), renewed)).max();
    wait_until_logged(&cluster, renewed, before.unwrap() + 4).await;
    load.wait_until_healthy(&cluster).await;
    load.finish().await;
    cluster.assert_one_history();
}
