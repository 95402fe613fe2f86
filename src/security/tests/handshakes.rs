use std::io;

use rustls::{ClientConfig, HandshakeKind, ServerConfig, pki_types::ServerName, version::TLS12};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::{
    NODE_DNS_NAME, certificate::now, client::ClientTls, explain_tls_failure, tls::PROVIDER,
    trust::Trust,
};

/// Connects, and passes one byte to the client. Returns whether the client has shown a certificate,
/// or the reasons of the client and the server.
async fn connect(
    client: Arc<ClientConfig>,
    name: &'static str,
    server: Arc<ServerConfig>,
) -> Result<bool, [String; 2]> {
    let (mut near, mut far) = duplex(64 << 10);
    let dial = async {
        let name = ServerName::try_from(name).unwrap();
        let mut stream = TlsConnector::from(client).connect(name, &mut near).await?;
        assert_eq!(stream.get_ref().1.handshake_kind(), Some(HandshakeKind::Full));
        stream.read_u8().await
    };
    let accept = async {
        let mut stream = TlsAcceptor::from(server).accept(&mut far).await?;
        stream.write_u8(1).await?;
        io::Result::Ok(stream.get_ref().1.peer_certificates().is_some())
    };
    match tokio::join!(dial, accept) {
        (Ok(_), Ok(has_certificate)) => Ok(has_certificate),
        (dialed, accepted) => Err([dialed.unwrap_err(), accepted.unwrap_err()]
            .map(|error| explain_tls_failure(&error).unwrap())),
    }
}

fn client(key: &NetworkKey, identity: Option<&Issued>) -> Arc<ClientConfig> {
    let setup = Setup::empty();
    let files = identity
        .map(|own| (setup.write("crt", &own.certificate_pem), setup.write("key", &own.key_pem)));
    let identity = files.as_ref().map(|(certificate, key)| (&**certificate, &**key));
    ClientTls::with_authority(&key.certificates_pem(), identity).unwrap().config(&[b"h2"])
}

#[tokio::test]
async fn both_nodes_learn_why_a_link_is_refused() {
    let key = new_key();
    let setup = Setup::with_key(&key);
    let listener = setup.open();
    let issued = key.issue_node("dialer", &[], DAY).unwrap();
    let dialer = Setup::with_certificate(&key.certificates_pem(), &issued).open();
    let link = |from: &NodeSecurity| {
        connect(from.peer_client_config(), NODE_DNS_NAME, listener.peer_server_config())
    };
    assert_eq!(link(&dialer).await, Ok(true));
    let [own, other] = link(&Setup::with_key(&new_key()).open()).await.unwrap_err();
    assert!(own.contains("not signed by a trusted") && other.contains("does not trust"), "{other}");
    wait_past(now()).await;
    setup.revoke(Revoked::Node("dialer".into()), now());
    let reasons = link(&dialer).await.unwrap_err();
    assert_eq!(reasons, ["this node's certificate is revoked", "its certificate is revoked"]);
}

#[tokio::test]
async fn peer_listener_refuses_clients() {
    let key = new_key();
    let server = Setup::with_key(&key).open().peer_server_config();
    let admin = key.issue_client("admin", &["admin".to_owned()], DAY).unwrap();
    for (identity, expected) in [(None, "no certificate"), (Some(&admin), "not a node's")] {
        let refused = connect(client(&key, identity), "localhost", server.clone()).await;
        assert!(refused.unwrap_err()[1].contains(expected));
    }
}

#[tokio::test]
async fn only_client_listeners_speak_tls_1_2_and_none_resumes_a_session() {
    let key = new_key();
    let security = Setup::with_key(&key).open();
    let authority = Pem::parse("ca", key.certificates_pem().as_bytes()).unwrap();
    let old = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS12])
        .unwrap()
        .with_root_certificates(Trust::new(&[&authority]).unwrap().roots)
        .with_no_client_auth();
    let old = Arc::new(old);
    // Both would resume, which `connect` detects.
    for client in [old.clone(), client(&key, None)] {
        for _ in 0..2 {
            let server = security.client_server_config();
            assert_eq!(connect(client.clone(), "127.0.0.1", server).await, Ok(false));
        }
    }
    let [reason, _] = connect(old, "localhost", security.peer_server_config()).await.unwrap_err();
    assert!(reason.contains("ProtocolVersion"), "{reason}");
}

#[tokio::test]
async fn client_certificate_is_checked_if_it_is_requested() {
    let key = new_key();
    let mut setup = Setup::with_key(&key);
    let [own, foreign] = [&key, &new_key()].map(|key| key.issue_client("a", &[], DAY).unwrap());
    let call = |setup: &Setup, identity| {
        connect(client(&key, Some(identity)), "localhost", setup.open().client_server_config())
    };
    assert_eq!(call(&setup, &own).await, Ok(true));
    assert!(call(&setup, &foreign).await.unwrap_err()[1].contains("not signed by a trusted"));
    for is_always in [false, true] {
        setup.config.security.clients.always_request_certificate = is_always;
        let server = setup.open().anonymous_server_config();
        assert_eq!(connect(client(&key, Some(&own)), "localhost", server).await, Ok(is_always));
    }
    setup.config.security.clients.request_certificate = false;
    assert_eq!(call(&setup, &own).await, Ok(false));
}

#[tokio::test]
async fn own_certificate_is_valid_for_the_configured_names() {
    let key = new_key();
    let mut setup = Setup::with_key(&key);
    setup.config.security.hostnames = vec!["*.game.example".into()];
    setup.config.node.network_hostnames.peer_server = Some("node-0.nomad.svc.:6731".into());
    let server = setup.open().client_server_config();
    for name in ["eu.game.example", "node-0.nomad.svc", "localhost", "::1"] {
        assert_eq!(connect(client(&key, None), name, server.clone()).await, Ok(false), "{name}");
    }
    assert!(connect(client(&key, None), "other.example", server).await.is_err());
}

#[tokio::test]
async fn public_certificate_is_shown_to_clients_and_reloaded() {
    let key = new_key();
    let mut setup = Setup::with_key(&key);
    let install = |setup: &mut Setup, issuer: &NetworkKey| {
        let issued = issuer.issue_node("web", &["game.example".into()], DAY).unwrap();
        let files = [("web.crt", &issued.certificate_pem), ("web.key", &issued.key_pem)];
        let [certificate, key] = files.map(|(name, text)| Some(setup.write(name, text)));
        let clients = &mut setup.config.security.clients;
        (clients.certificate, clients.key) = (certificate, key);
    };
    let (first, second) = (new_key(), new_key());
    install(&mut setup, &first);
    let security = setup.open();
    let call = |key, name| connect(client(key, None), name, security.client_server_config());
    assert!(call(&first, "game.example").await.is_ok() && call(&key, NODE_DNS_NAME).await.is_ok());
    for own in ["127.0.0.1", "localhost"] {
        assert!(call(&key, own).await.is_ok(), "{own}");
    }
    assert!(security.stats().certificate_expires_at < security.certificate().expires_at);
    install(&mut setup, &second);
    reload(&security);
    assert!(call(&second, "game.example").await.is_ok());
}

#[tokio::test]
async fn public_certificate_with_an_address_is_shown_to_connections_by_address() {
    let (key, issuer) = (new_key(), new_key());
    let mut setup = Setup::with_key(&key);
    let issued = issuer.issue_node("web", &["192.0.2.1".into()], DAY).unwrap();
    setup.config.security.clients.certificate = Some(setup.write("crt", &issued.certificate_pem));
    setup.config.security.clients.key = Some(setup.write("key", &issued.key_pem));
    let server = setup.open().client_server_config();
    assert_eq!(connect(client(&issuer, None), "192.0.2.1", server).await, Ok(false));
}
