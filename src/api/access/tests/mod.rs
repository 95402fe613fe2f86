//! Tests of permissions at both edges, over real actors and an in-memory store.

mod credentials;
mod history;
mod isolation;
mod maps;
mod routes;
mod searches;
mod speed;
mod trackers;
mod transactions;

use std::{net::Ipv4Addr, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use serde_json::{Value, json};
use tonic::Status;

use crate::{
    grpc::{self, GrpcEdge},
    rest::{self, RestEdge},
    server::transport::Transport,
    test_backend::TestNode,
};
use nomad_config::Config;
use nomad_ports::Clock as _;
use nomad_security::{
    CertificateDer, Issued, NetworkKey,
    rustls::pki_types::pem::PemObject as _,
    token::{self, TokenSpec},
};

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

/// Makes a token that is issued at the time of the node's clock.
pub(crate) fn token_at(
    node: &TestNode,
    key: &NetworkKey,
    (subject, grants): (&str, &str),
    lifetime: Duration,
) -> String {
    let grants = grants.split_whitespace().map(str::to_owned).collect();
    let spec = TokenSpec { subject: subject.into(), grants, roles: Vec::new(), lifetime };
    token::create_at(key, &spec, node.clock.wall()).unwrap()
}

/// How a request arrives, and its headers.
#[derive(Clone)]
struct Sender {
    transport: Transport,
    headers: Vec<(&'static str, String)>,
}

impl Sender {
    fn anonymous() -> Self {
        let address = Ipv4Addr::LOCALHOST.into();
        let transport = Transport { is_tls: true, chain: None, peer: None, address };
        Self { transport, headers: Vec::new() }
    }

    fn bearer(token: &str) -> Self {
        Self::anonymous().with("authorization", &format!("Bearer {token}"))
    }

    fn presenting(issued: &Issued) -> Self {
        let chain = CertificateDer::pem_slice_iter(issued.certificate_pem.as_bytes());
        let mut sender = Self::anonymous();
        sender.transport.chain = Some(chain.map(Result::unwrap).collect());
        sender
    }

    fn with(&self, name: &'static str, value: &str) -> Self {
        let mut sender = self.clone();
        sender.headers.push((name, value.to_owned()));
        sender
    }

    fn without_tls(&self) -> Self {
        Self { transport: Transport { is_tls: false, ..self.transport.clone() }, ..self.clone() }
    }

    fn request<B>(&self, method: &str, path: &str, body: B) -> Request<B> {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        request.extension(self.transport.clone()).body(body).unwrap()
    }
}

#[derive(Debug)]
struct Reply {
    status: u16,
    headers: HeaderMap,
    text: String,
}

impl Reply {
    fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap()
    }

    /// Returns a member of each entry of a list.
    fn column(&self, list: &str, member: &str) -> Vec<Value> {
        let json = self.json();
        let entries = json[list].as_array().unwrap_or_else(|| panic!("{self:?}"));
        entries.iter().map(|entry| entry[member].clone()).collect()
    }

    /// Asserts the status, and that the body has `text`.
    #[track_caller]
    fn expect(self, status: u16, text: &str) -> Self {
        assert!(self.status == status && self.text.contains(text), "not {status} {text}: {self:?}");
        self
    }
}

/// A node with a network key, and its edges.
struct Fixture {
    node: TestNode,
    key: NetworkKey,
    rest: RestEdge,
    storage: GrpcEdge,
    peer: GrpcEdge,
    admin: Sender,
}

impl Fixture {
    async fn start() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(configure: impl FnOnce(&mut Config)) -> Self {
        let (key, mut config) = (NetworkKey::generate("test").unwrap(), Config::default());
        config.security.network_key = Some(key.to_pem().into());
        configure(&mut config);
        let node = TestNode::start_with(config).await;
        let backend = || node.backend.clone();
        let (storage, peer) = (grpc::storage_edge(backend()), grpc::peer_edge(backend(), None));
        let admin = Sender::bearer(&token_at(&node, &key, ("root", "admin"), 24 * HOUR));
        Self { rest: rest::edge(backend()), node, key, storage, peer, admin }
    }

    fn token(&self, subject: &str, grants: &str) -> String {
        token_at(&self.node, &self.key, (subject, grants), HOUR)
    }

    fn sender(&self, subject: &str, grants: &str) -> Sender {
        Sender::bearer(&self.token(subject, grants))
    }

    async fn send(&self, sender: &Sender, call: &str, body: impl ToString) -> Reply {
        let (method, path) = call.split_once(' ').unwrap();
        let request = sender.request(method, path, Full::new(Bytes::from(body.to_string())));
        let (head, body) = self.rest.handle_request(request).await.into_parts();
        let text = String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes()).into_owned();
        Reply { status: head.status.as_u16(), headers: head.headers, text }
    }

    async fn get(&self, sender: &Sender, path: &str) -> Reply {
        self.send(sender, &format!("GET {path}"), "").await
    }

    /// Starts a call at the listener that serves it.
    async fn open(
        &self,
        sender: &Sender,
        path: &str,
        message: &impl Message,
    ) -> Result<tonic::body::Body, Status> {
        let length = (message.encoded_len() as u32).to_be_bytes();
        let body = Full::new(Bytes::from([&[0][..], &length, &message.encode_to_vec()].concat()));
        let request = sender.with("content-type", "application/grpc").request("POST", path, body);
        let edge = if is_for_nodes(path) { &self.peer } else { &self.storage };
        let response = edge.handle_request(request).await;
        Status::from_header_map(response.headers()).map_or(Ok(response.into_body()), Err)
    }

    /// Makes a call, and returns its messages.
    async fn call<M: Message + Default>(
        &self,
        sender: &Sender,
        path: &str,
        message: &impl Message,
    ) -> Result<Vec<M>, Status> {
        let mut rest = self.open(sender, path, message).await?.collect().await.unwrap().to_bytes();
        let mut messages = Vec::new();
        while !rest.is_empty() {
            let length = u32::from_be_bytes(rest.split_to(5)[1..].try_into().unwrap());
            messages.push(M::decode(rest.split_to(length as usize)).unwrap());
        }
        Ok(messages)
    }

    /// Creates an object whose value is `value of ID`.
    async fn put(&self, id: &str, position: &str) {
        let sender = self.admin.with("nomad-position", position);
        let call = format!("PUT /nomad/v1/objects/{id}");
        self.send(&sender, &call, format!("value of {id}")).await.expect(201, "");
    }

    async fn revoke(&self, kind: &str, name: &str) {
        let revoked =
            self.send(&self.admin, "POST /nomad/v1/revocations", json!({kind: name})).await;
        revoked.expect(200, r#""nodes":1,"members":1"#);
    }

    /// Returns the sample `nomad_security_NAME`.
    fn metric(&self, name: &str) -> f64 {
        let (text, start) = (self.node.backend.metrics.encode(), format!("nomad_security_{name} "));
        text.lines().find_map(|line| line.strip_prefix(&start)).unwrap().parse().unwrap()
    }

    fn refusals(&self, reason: &str) -> f64 {
        self.metric(&format!("refusals_total{{reason=\"{reason}\"}}"))
    }
}

/// Returns whether only the peer listener serves an RPC.
fn is_for_nodes(path: &str) -> bool {
    path.contains("peerservice.") || path.contains(".link.")
}
