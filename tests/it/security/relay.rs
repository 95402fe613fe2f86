//! What a TCP relay sees of the traffic between members, and between a client and a node.

use std::{
    net::Ipv4Addr,
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    task::{JoinHandle, JoinSet},
};

use crate::{
    network::homes::{get, object_path, put_with_retry},
    support::{
        cluster::{CONVERGE_TIMEOUT, Cluster, free_port},
        eventually,
        http::Http,
        secure::SecureNetwork,
    },
};

const MARKER_ID: &str = "markerid7f3a9c";
const MARKER_VALUE: &str = "marker value 51be20";

/// The bytes of each direction of each connection.
type Recording = Arc<Mutex<Vec<Vec<u8>>>>;

/// Forwards connections to a local port and records them. Stops when dropped.
struct Relay {
    address: String,
    recording: Recording,
    run: JoinHandle<()>,
}

impl Relay {
    async fn to(port: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (address, recording) =
            (listener.local_addr().unwrap().to_string(), Recording::default());
        let shared = Arc::clone(&recording);
        let run = tokio::spawn(async move {
            let mut tasks = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await else {
                    continue;
                };
                let (client, server) = (client.into_split(), server.into_split());
                tasks.spawn(forward(client.0, server.1, Arc::clone(&shared)));
                tasks.spawn(forward(server.0, client.1, Arc::clone(&shared)));
            }
        });
        Self { address, recording, run }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.run.abort();
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, recording: Recording) {
    let index = {
        let mut streams = recording.lock().unwrap();
        streams.push(Vec::new());
        streams.len() - 1
    };
    let mut chunk = vec![0; 64 << 10];
    while let Ok(len @ 1..) = from.read(&mut chunk).await {
        recording.lock().unwrap()[index].extend_from_slice(&chunk[..len]);
        if to.write_all(&chunk[..len]).await.is_err() {
            return;
        }
    }
}

/// Returns whether the relays have seen the marker id, and the marker value.
fn markers(relays: &[Relay]) -> [bool; 2] {
    let streams: Vec<_> =
        relays.iter().flat_map(|relay| relay.recording.lock().unwrap().clone()).collect();
    assert!(streams.iter().any(|bytes| bytes.len() > 100), "nothing went through the relays");
    [MARKER_ID, MARKER_VALUE].map(|marker| {
        let mut windows = streams.iter().flat_map(|bytes| bytes.windows(marker.len()));
        windows.any(|window| window == marker.as_bytes())
    })
}

/// Writes and reads the markers in a group of two, beside a group of one. Returns what is seen of
/// them on the client's connection, on the links, and in the overlay.
async fn observe(mode: &str) -> [[bool; 2]; 3] {
    let network = SecureNetwork::new();
    let cluster = Cluster::new().secure(&network, mode).env("NODE_MAXPEERS", 2);
    let mut cluster = cluster.env("NODE_STORAGE_REPLICATIONFACTOR", 2);
    let (mut links, mut overlay) = (Vec::new(), Vec::<Relay>::new());
    for _ in 0..3 {
        let (peer_port, overlay_port) = (free_port(), free_port());
        let (link, own) = (Relay::to(peer_port).await, Relay::to(overlay_port).await);
        let mut builder = cluster
            .builder_without_bootstrap()
            .env("NODE_PORTS_PEER", peer_port)
            .env("NODE_PORTS_OVERLAY", overlay_port)
            .env("NODE_NETWORKHOSTNAMES_PEERSERVER", &link.address);
        for relay in &overlay {
            builder = builder.arg("--bootstrap").arg(&relay.address);
        }
        cluster.add_all([builder]).await;
        links.push(link);
        overlay.push(own);
        cluster.wait_for_groups(CONVERGE_TIMEOUT).await;
    }
    let node = cluster.node(0);
    let client = Relay::to(node.rest.rsplit(':').next().unwrap().parse().unwrap()).await;
    let http = Http::at_as(&node.netns, &client.address, &node.credentials);
    put_with_retry(&http, MARKER_ID, MARKER_VALUE, "safe", ("if-none-match", "*"))
        .await
        .expect(201);
    assert_eq!(get(&http, MARKER_ID, "fast").await.expect(200).body, MARKER_VALUE);
    eventually("a copy has gone through the overlay", CONVERGE_TIMEOUT, async || {
        let location = http.get(&format!("{}/location", object_path(MARKER_ID))).await.ok();
        location["holders"][0]["record"].is_object().then_some(())
    })
    .await;
    [markers(&[client]), markers(&links), markers(&overlay)]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relay_sees_ids_and_values_only_in_open_mode() {
    let (open, enforced) = tokio::join!(observe("open"), observe("enforced"));
    // Noise encrypts the overlay in every mode.
    assert_eq!(open, [[true; 2], [true; 2], [false; 2]]);
    assert_eq!(enforced, [[false; 2]; 3]);
}
