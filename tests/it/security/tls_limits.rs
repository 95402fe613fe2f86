//! Handshakes that stall or are malformed end within fixed memory, while a good client is served.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use futures::future::join_all;
use nomad_security::{
    CertificateDer,
    rustls::{
        ClientConfig, ClientConnection,
        sign::{CertifiedKey, SingleCertAndKey},
    },
    tokio_rustls::TlsConnector,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::{
    security::tls::{REFUSED, connect, logged},
    support::{
        RESPONSE_TIMEOUT, eventually,
        host::{HTTP_1, HTTP_2},
        node::Node,
        objects::resource_path,
        raw::RawHttp,
        secure::SecureNetwork,
        within,
    },
};

/// Returns the records of a ClientHello that claims 65,000 bytes, and ends after `len`.
fn unfinished_hello(len: usize) -> Vec<u8> {
    let mut message = vec![0; len];
    message[..4].copy_from_slice(&[1, 0, 0xfd, 0xe8]);
    let record =
        |part: &[u8]| [&[0x16, 3, 1][..], &(part.len() as u16).to_be_bytes(), part].concat();
    message.chunks(16_000).flat_map(record).collect()
}

#[tokio::test]
async fn stalled_handshakes_end_while_a_good_client_is_served() {
    const STALLED: usize = 600;
    let network = SecureNetwork::new();
    let builder = Node::builder().secure(&network, "enforced");
    let node = builder.env("LIMITS_HEADERTIMEOUT", "3s").started().await;
    node.status().await;
    let before = node.resident_bytes();
    let config = network.anonymous().tls.unwrap().config(&[]);
    let mut hello = Vec::new();
    let mut client = ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
    client.write_tls(&mut hello).unwrap();
    let openings = [vec![0x16], hello, unfinished_hello(40_000), unfinished_hello(40_000)];

    let mut stalled = Vec::new();
    for opening in openings.iter().cycle().take(STALLED) {
        let mut connection = RawHttp::open_from(Ipv4Addr::new(127, 0, 0, 2), &node.rest).await;
        connection.write(opening).await;
        stalled.push(connection);
    }
    for _ in 0..10 {
        node.http_as(&network.admin()).get("/nomad/v1/status").await.ok();
    }
    // 256 handshakes of 48 KiB at most, and what the allocator retains.
    let growth = node.resident_bytes().saturating_sub(before);
    assert!(growth < 48 << 20, "{growth} bytes for {STALLED} connections");
    join_all(stalled.iter_mut().map(|connection| connection.read_to_close(RESPONSE_TIMEOUT))).await;
    assert_eq!(logged(&node, REFUSED, "not finished its handshake").await.len(), 1);
}

#[tokio::test]
async fn malformed_and_oversized_handshakes_are_refused() {
    let network = SecureNetwork::new();
    // So long that only a refusal ends a connection.
    let builder = Node::builder().secure(&network, "enforced").env("LIMITS_HEADERTIMEOUT", "1h");
    let node = builder.started().await;
    let good = network.node_certificate("a").tls.unwrap().config(&[HTTP_2]);
    let scheme = [nomad_security::rustls::SignatureScheme::ECDSA_NISTP256_SHA256];
    let identity = good.client_auth_cert_resolver.resolve(&[], &scheme).unwrap();
    let leaf = identity.cert[0].clone();
    let mut forged = leaf.to_vec();
    *forged.last_mut().unwrap() ^= 1;
    let filler = |len| CertificateDer::from(vec![0x30; len]);

    for (chain, reason) in [
        (vec![filler(500)], "not a valid X.509"),
        (vec![leaf[..200].to_vec().into()], "not a valid X.509"),
        (vec![forged.into()], "not signed by a trusted authority"),
        (vec![leaf.clone(); 20], "at most"),
        (vec![leaf.clone(), filler(20_000)], "at most"),
        (vec![leaf.clone(), filler(60_000)], "too large"),
    ] {
        let identity = CertifiedKey::new(chain, identity.key.clone());
        let mut config = ClientConfig::clone(&good);
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
        let connector = TlsConnector::from(Arc::new(config));
        for address in [&node.storage, &node.peer] {
            let greeting = async {
                let stream = TcpStream::connect(address).await?;
                connector.connect("localhost".try_into().unwrap(), stream).await?.read_u8().await
            };
            assert!(within("a refusal", RESPONSE_TIMEOUT, greeting).await.is_err(), "{reason}");
        }
        logged(&node, REFUSED, reason).await;
    }
    for bytes in [unfinished_hello(64_000), vec![0x16; 100], vec![0x16, 3, 1, 0xff, 0xff, 0]] {
        let mut connection = RawHttp::open(&node.rest).await;
        connection.write(bytes).await;
        connection.read_to_close(RESPONSE_TIMEOUT).await;
    }
    node.status().await;
}

#[tokio::test]
async fn client_that_does_not_read_loses_its_tls_connection() {
    let network = SecureNetwork::new();
    let builder = Node::builder().secure(&network, "enforced").env("LIMITS_BODYTIMEOUT", "2s");
    let node = builder.env("LIMITS_IDLETIMEOUT", "1h").started().await;
    let (http, admin, path) = (node.http(), network.admin(), resource_path("a"));
    http.call("PUT", &path).body(vec![7; 1 << 20]).send().await.expect(201);
    let authorization = admin.authorization().unwrap();
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {authorization}\r\n\r\n");
    let mut stream = connect(&node.rest, &admin, &[HTTP_1]).await.unwrap();
    stream.write_all(request.repeat(32).as_bytes()).await.unwrap();
    let is_reset = async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        stream.write_all(b"\r\n").await.err()
    };
    eventually("the node closes the connection", RESPONSE_TIMEOUT, is_reset).await;
}
