//! TLS on a node's listeners: protocols, the modes, and certificates that change while it runs.

use std::{fs, io, time::Duration};

use futures::StreamExt as _;
use nomad_security::{CertificateDer, NetworkKey, RotationStep, client::TlsStream};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions,
    cli::nomad,
    eventually, grpc,
    host::{HTTP_1, HTTP_2},
    http::Http,
    node::Node,
    objects::resource_path,
    secure::{Credentials, LIFETIME, SecureNetwork},
    within,
};

pub const REFUSED: &str = "a connection was refused";
const CLOSED: &str = "a connection was closed";

pub async fn connect(
    address: &str,
    credentials: &Credentials,
    alpn: &[&[u8]],
) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    credentials.tls.as_ref().unwrap().connect("127.0.0.1", stream, alpn).await
}

/// Opens an HTTP/2 connection to the peer listener, and waits until the node has accepted it.
async fn connect_as_node(
    node: &Node,
    credentials: &Credentials,
) -> io::Result<TlsStream<TcpStream>> {
    let mut stream = connect(&node.peer, credentials, &[HTTP_2]).await?;
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await?;
    stream.read_u8().await?;
    Ok(stream)
}

/// Waits until the node has closed the connection, for a logged reason that contains `reason`.
async fn assert_closed(node: &Node, mut stream: TlsStream<TcpStream>, reason: &str) {
    // Without a close_notify, the end is an error.
    let _ = within("the end", RESPONSE_TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
    logged(node, CLOSED, reason).await;
}

/// Waits for a log line with this message and a reason that contains `reason`, and returns all.
pub async fn logged(node: &Node, message: &str, reason: &str) -> Vec<Value> {
    let find = async || {
        let mut lines = node.output().json_lines();
        lines.retain(|line| {
            line["msg"].as_str().is_some_and(|text| text.contains(message))
                && line["reason"].as_str().is_some_and(|text| text.contains(reason))
        });
        (!lines.is_empty()).then_some(lines)
    };
    eventually(&format!("{message}: {reason}"), RESPONSE_TIMEOUT, find).await
}

/// Returns the certificate that the REST listener shows, if `credentials` accept it.
async fn certificate(node: &Node, credentials: &Credentials) -> Option<CertificateDer<'static>> {
    let stream = connect(&node.rest, credentials, &[]).await.ok()?;
    Some(stream.get_ref().1.peer_certificates()?[0].clone())
}

#[tokio::test]
async fn listeners_serve_every_protocol_over_tls() {
    let network = SecureNetwork::new();
    let node = Node::builder().secure(&network, "enforced").started().await;
    let (admin, member) = (network.admin(), network.node_certificate("a"));
    for (address, credentials, proposed, chosen) in [
        (&node.rest, &admin, &[HTTP_1, HTTP_2][..], Some(HTTP_2)),
        (&node.rest, &admin, &[HTTP_1], Some(HTTP_1)),
        (&node.rest, &admin, &[], None),
        (&node.storage, &admin, &[HTTP_2], Some(HTTP_2)),
        (&node.peer, &member, &[HTTP_2], Some(HTTP_2)),
    ] {
        let stream = connect(address, credentials, proposed).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), chosen, "{address} {proposed:?}");
    }

    // Far more than a handshake may have, and than TLS buffers.
    let value: Vec<u8> = (0..3 << 20).map(|index| (index % 251) as u8).collect();
    let path = resource_path("large");
    for http in [node.http(), Http::with_http2_as(&node.rest, &admin)] {
        assert!(http.call("PUT", &path).body(value.clone()).send().await.status < 300);
        assert!(http.get(&path).await.expect(200).body == value);
    }
    for (address, credentials) in [(&node.storage, &admin), (&node.peer, &member)] {
        let mut health = HealthClient::new(grpc::channel_as(address, credentials).await);
        health.check(HealthCheckRequest::default()).await.unwrap();
    }

    let url = format!("wss://{}/nomad/v1/watch?id=absent", node.rest);
    let mut request = url.into_client_request().unwrap();
    request.headers_mut().insert("authorization", admin.authorization().unwrap().parse().unwrap());
    let stream = connect(&node.rest, &admin, &[HTTP_1]).await.unwrap();
    let (mut socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    let frame = within("a frame", RESPONSE_TIMEOUT, socket.next()).await.unwrap().unwrap();
    assert_mentions(frame.to_text().unwrap(), "events");

    let mut stream = connect(&node.rest, &admin, &[HTTP_1]).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nno colon\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    let _ = within("a response", RESPONSE_TIMEOUT, stream.read_to_end(&mut response)).await;
    assert_mentions(&String::from_utf8_lossy(&response), "application/problem+json");
}

#[tokio::test]
async fn enforced_node_serves_only_probes_without_tls() {
    let network = SecureNetwork::new();
    let node = Node::builder().secure(&network, "enforced").started().await;
    let plain = node.http_as(&network.admin().without_tls());
    for path in ["/healthz", "/readyz"] {
        plain.get(path).await.page(200);
    }
    grpc::health(&node.storage).await.check(HealthCheckRequest::default()).await.unwrap();
    assert_eq!(node.status().await["security"]["plainConnections"], 0);

    for _ in 0..2 {
        let refused = plain.call("PUT", &resource_path("a")).body("x").send().await;
        assert!((400..500).contains(&refused.status), "{}", refused.status);
        assert_mentions(&refused.text(), "use https");
    }
    node.http().get(&resource_path("a")).await.expect(404);
}

#[tokio::test]
async fn permissive_node_serves_both_and_counts_each_plain_connection_once() {
    let network = SecureNetwork::new();
    let node = Node::builder().secure(&network, "permissive").started().await;
    let plain = Http::with_http2(&node.rest);
    plain.call("PUT", &resource_path("a")).body("x").send().await.expect(201);
    for http in [&plain, &node.http_as(&network.anonymous())] {
        assert_eq!(http.get(&resource_path("a")).await.expect(200).text(), "x");
    }
    assert_eq!(node.status().await["security"]["plainConnections"], 1);
    grpc::health(&node.peer).await.check(HealthCheckRequest::default()).await.unwrap();
    connect_as_node(&node, &network.node_certificate("a")).await.unwrap();
    assert!(connect_as_node(&node, &network.client_certificate("a", &["admin"])).await.is_err());
}

#[tokio::test]
async fn peer_listener_takes_only_node_certificates_and_logs_each_reason_once() {
    let network = SecureNetwork::new();
    let node = Node::builder().secure(&network, "enforced").started().await;
    let foreign = SecureNetwork::new().key().issue_node("a", &[], LIFETIME).unwrap();
    let cases = [
        (network.admin(), "CertificateRequired", "no certificate"),
        (network.client_certificate("a", &["admin"]), "UnsupportedCertificate", "not a node's"),
        (network.presenting(&foreign), "UnknownCA", "not signed by a trusted authority"),
    ];
    for (credentials, alert, _) in &cases {
        for _ in 0..3 {
            let error = connect_as_node(&node, credentials).await.unwrap_err();
            assert_mentions(&error.to_string(), alert);
        }
    }
    let stream = TcpStream::connect(&node.peer).await.unwrap();
    let (_send, connection) = h2::client::handshake(stream).await.unwrap();
    let error = within("the end", RESPONSE_TIMEOUT, connection).await.unwrap_err();
    assert_mentions(&error.to_string(), "security.networkKey");
    logged(&node, REFUSED, "requires TLS").await;
    for (_, _, reason) in cases {
        assert_eq!(logged(&node, REFUSED, reason).await.len(), 1, "{reason}");
    }

    let stream = connect_as_node(&node, &network.node_certificate("a")).await.unwrap();
    node.http().post("/nomad/v1/revocations", &json!({"node": "a"})).await.ok();
    assert_closed(&node, stream, "is revoked").await;
}

#[tokio::test]
async fn own_certificate_is_renewed_and_an_expired_one_loses_its_connection() {
    let network = SecureNetwork::new();
    let builder = Node::builder().secure(&network, "enforced");
    let node = builder.env("SECURITY_CERTIFICATELIFETIME", "6s").started().await;
    let anonymous = network.anonymous();
    let first = certificate(&node, &anonymous).await.unwrap();
    let brief = network.key().issue_node("a", &[], Duration::from_secs(3)).unwrap();
    let stream = connect_as_node(&node, &network.presenting(&brief)).await.unwrap();
    assert_closed(&node, stream, "expired").await;
    let renewed = async || certificate(&node, &anonymous).await.filter(|shown| *shown != first);
    eventually("a new certificate", RESPONSE_TIMEOUT, renewed).await;
}

#[tokio::test]
async fn node_without_the_network_key_reloads_its_files() {
    let (old, new) = (SecureNetwork::new(), SecureNetwork::new());
    let issue = |network: &SecureNetwork| {
        network.key().issue_node("own", &["127.0.0.1".to_owned()], LIFETIME).unwrap()
    };
    let (certificate_path, key_path) = old.write(&issue(&old));
    let authority = old.dir().join("authority.crt");
    fs::write(&authority, old.key().certificates_pem()).unwrap();
    let builder = Node::builder()
        .env("SECURITY_AUTHORITY", authority.display())
        .env("SECURITY_CERTIFICATE", certificate_path.display())
        .env("SECURITY_KEY", key_path.display());
    let node = builder.credentials(old.admin()).started().await;
    assert_eq!(node.status().await["security"]["mode"], "enforced");
    let stream = connect_as_node(&node, &old.node_certificate("a")).await.unwrap();

    let next = issue(&new);
    fs::write(&certificate_path, &next.certificate_pem).unwrap();
    logged(&node, "the old ones stay in use", "it is not the key of").await;
    node.http_as(&old.admin()).get("/nomad/v1/status").await.ok();

    fs::write(&key_path, format!("\u{feff}{}", next.key_pem.replace('\n', "\r\n"))).unwrap();
    fs::write(&authority, new.key().certificates_pem()).unwrap();
    assert_closed(&node, stream, "not signed by a trusted authority").await;
    node.http_as(&new.admin()).get("/nomad/v1/status").await.ok();
    assert!(certificate(&node, &old.anonymous()).await.is_none());
    assert_has_no_key(&node.output().text(), &next.key_pem);
}

#[tokio::test]
async fn node_signs_with_the_new_authority_once_its_key_file_says_so() {
    let network = SecureNetwork::new();
    let node = Node::builder().secure(&network, "enforced").started().await;
    let mut key = NetworkKey::load(&network.key().to_pem()).unwrap();
    for step in [RotationStep::Add, RotationStep::Switch, RotationStep::Finish] {
        key.rotate(step).unwrap();
    }
    let old = network.anonymous();
    fs::write(network.key_path(), key.to_pem()).unwrap();
    fs::write(network.ca_path(), key.certificates_pem()).unwrap();
    let new = network.anonymous();
    eventually("a new certificate", RESPONSE_TIMEOUT, async || certificate(&node, &new).await)
        .await;
    assert!(certificate(&node, &old).await.is_none());
}

#[tokio::test]
async fn only_an_open_node_that_others_can_reach_warns() {
    let network = SecureNetwork::new();
    let reachable = Node::builder().env("NODE_LISTEN", "0.0.0.0").env("SECURITY_MODE", "open");
    let secure = reachable.clone().secure(&network, "enforced");
    for (builder, is_exposed) in [(reachable, true), (secure, false), (Node::builder(), false)] {
        let log = builder.started().await.output().text();
        assert_eq!(log.contains("anyone who can reach this node"), is_exposed, "{log}");
    }
}

/// Returns the lines of base64 of the private key in `pem`.
fn key_lines(pem: &str) -> Vec<&str> {
    let (_, key) = pem.split_once("BEGIN PRIVATE KEY-----\n").unwrap();
    key.lines().take_while(|line| !line.starts_with('-')).collect()
}

#[track_caller]
fn assert_has_no_key(text: &str, pem: &str) {
    for line in key_lines(pem) {
        assert!(!text.contains(&line[..16]), "a key is in: {text}");
    }
}

#[tokio::test]
async fn inline_key_is_in_no_log_error_or_configuration() {
    let network = SecureNetwork::new();
    let pem = network.key().to_pem();
    let escaped = pem.replace('\n', "\\n");
    let builder = Node::builder().env("SECURITY_NETWORKKEY", &escaped).env("LOG_LEVEL", "trace");
    let node = builder.credentials(network.admin()).started().await;
    assert_has_no_key(&node.status().await.to_string(), &pem);
    assert_has_no_key(&node.output().text(), &pem);
    drop(node);
    let check = nomad(["config", "check"]).env("SECURITY_NETWORKKEY", &escaped).ok().await;
    assert_has_no_key(&check.combined_output(), &pem);

    let dir = network.dir().join("data");
    let (bare, encoded) = (key_lines(&pem).concat(), crate::support::json::base64(&pem));
    for (name, value) in [
        ("SECURITY_NETWORKKEY", &pem[..pem.len() - 30]),
        ("SECURITY_NETWORKKEY", &pem.replace("KEY-----\n", "KEY-- ")),
        ("SECURITY_NETWORKKEY", &bare),
        ("SECURITY_NETWORKKEY", &encoded),
        ("SECURITY_AUTHORITY", &escaped),
        ("SECURITY_AUTHORITY", &bare),
        ("NODE_NAME", &pem),
    ] {
        let key_path = network.key_path();
        let run = |args: &[&str]| {
            let run = nomad(args.iter().copied());
            run.env("SECURITY_NETWORKKEY", key_path.to_str().unwrap()).env(name, value).run()
        };
        let start = run(&["start", "--data-dir", dir.to_str().unwrap()]).await;
        assert_ne!(start.code, 0, "{name}");
        assert_mentions(&start.combined_output().replace('.', "_"), name);
        let text = start.combined_output() + &run(&["config", "check"]).await.combined_output();
        assert_has_no_key(&text, &pem);
        assert!(!text.contains(&encoded[64..96]), "{text}");
    }
}
