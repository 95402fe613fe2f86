//! A three-server etcd cluster and a minimal client. The messages are transcribed from etcd's
//! `rpc.proto` and `kv.proto` (v3.4, Apache-2.0), so that the package needs no foreign protobuf
//! files.
//!
//! A put is acknowledged when a majority has it on disk; a range is linearizable unless it is
//! marked `serializable`.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use prost::Message;
use tonic::{
    Request as Call,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::{
    Programs,
    delay::delayed_port,
    free_ports,
    load::{Client, Kind, Request},
    retry_until_ok, start, subdir,
};
use crate::support::process::Process;

/// Enough for a long run: etcd retains every revision until it is compacted.
const QUOTA_BYTES: u64 = 8 << 30;

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

#[derive(Clone, PartialEq, Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
    #[prost(int64, tag = "4")]
    count: i64,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(int64, tag = "4")]
    version: i64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

/// Holds if the key has been written `version` times: the default target and result.
#[derive(Clone, PartialEq, Message)]
struct Compare {
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(int64, optional, tag = "4")]
    version: Option<i64>,
}

/// One of the two is set.
#[derive(Clone, PartialEq, Message)]
struct RequestOp {
    #[prost(message, optional, tag = "1")]
    range: Option<RangeRequest>,
    #[prost(message, optional, tag = "2")]
    put: Option<PutRequest>,
}

#[derive(Clone, PartialEq, Message)]
struct ResponseOp {
    #[prost(message, optional, tag = "1")]
    range: Option<RangeResponse>,
}

#[derive(Clone, PartialEq, Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "3")]
    failure: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, Message)]
struct TxnResponse {
    #[prost(bool, tag = "2")]
    succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    responses: Vec<ResponseOp>,
}

#[derive(Clone, PartialEq, Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

/// A three-server cluster with an elected leader.
pub struct Etcd {
    servers: Vec<Process>,
    /// The leader's endpoint comes first.
    endpoints: Vec<String>,
}

impl Etcd {
    /// Starts the servers with their data under `dir`, and `delay` between them; `None`
    /// if etcd is not installed.
    pub async fn start(programs: &Programs, dir: &Path, delay: Duration) -> Result<Option<Self>> {
        let clients = free_ports::<3>()?;
        let peers = free_ports::<3>()?;
        let advertised = peers.iter().map(|port| delayed_port(*port, delay));
        let advertised: Vec<_> = advertised.collect::<Result<_, _>>()?;
        let members: Vec<_> = advertised
            .iter()
            .enumerate()
            .map(|(number, port)| format!("etcd-{number}=http://127.0.0.1:{port}"))
            .collect();
        let mut servers = Vec::new();
        for (number, ((client, peer), advertised)) in
            clients.into_iter().zip(peers).zip(advertised).enumerate()
        {
            let name = format!("etcd-{number}");
            let Some(mut command) = programs.command("etcd") else { return Ok(None) };
            let [client, peer, advertised] =
                [client, peer, advertised].map(|port| format!("http://127.0.0.1:{port}"));
            command.args(["--name", &name, "--data-dir", "data"]);
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            command.args([
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &advertised,
            ]);
            command.args(["--initial-cluster", &members.join(","), "--logger", "zap"]);
            command.args(["--initial-cluster-state", "new", "--log-level", "error"]);
            command.args(["--quota-backend-bytes", &QUOTA_BYTES.to_string()]);
            servers.push(start(&name, command, &subdir(dir, &name)?)?);
        }
        let mut endpoints: Vec<_> =
            clients.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
        let leader = retry_until_ok("an etcd leader", async || leader(&endpoints).await).await?;
        endpoints.swap(0, leader);
        Ok(Some(Self { servers, endpoints }))
    }

    pub fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(Process::pid).collect()
    }

    /// Returns `count` clients that share one connection to the leader, or one to each server if
    /// `spread`.
    pub async fn clients(&self, count: usize, spread: bool) -> Result<Vec<EtcdClient>> {
        let wanted = if spread { self.endpoints.len() } else { 1 };
        let mut channels = Vec::new();
        for endpoint in self.endpoints.iter().take(wanted) {
            channels.push(connect(endpoint).await?);
        }
        let all = channels.iter().cycle().take(count);
        Ok(all.map(|channel| EtcdClient(Grpc::new(channel.clone()))).collect())
    }
}

async fn connect(endpoint: &str) -> Result<Channel> {
    let endpoint: Endpoint = endpoint.parse()?;
    Ok(endpoint.tcp_nodelay(true).connect().await?)
}

/// Returns the index of the leader's endpoint.
async fn leader(endpoints: &[String]) -> Result<usize> {
    for (number, endpoint) in endpoints.iter().enumerate() {
        let mut client = EtcdClient(Grpc::new(connect(endpoint).await?));
        let path = PathAndQuery::from_static("/etcdserverpb.Maintenance/Status");
        let status: StatusResponse = client.unary(path, StatusRequest {}).await?;
        let own = status.header.context("a status without a header")?.member_id;
        if status.leader != 0 && status.leader == own {
            return Ok(number);
        }
    }
    bail!("no leader among {} servers", endpoints.len())
}

/// One worker's client.
pub struct EtcdClient(Grpc<Channel>);

impl EtcdClient {
    async fn unary<Q, A>(&mut self, path: PathAndQuery, message: Q) -> Result<A>
    where
        Q: Message + Default + 'static,
        A: Message + Default + 'static,
    {
        self.0.ready().await?;
        let codec = ProstCodec::<Q, A>::default();
        Ok(self.0.unary(Call::new(message), path, codec).await?.into_inner())
    }

    /// Reads the counter, then tries to swap it until that succeeds. A failed swap returns the
    /// current value, so a retry takes one request.
    async fn increment(&mut self, key: Bytes) -> Result<()> {
        let range = RangeRequest { key: key.clone() };
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
        let mut read: RangeResponse = self.unary(path, range.clone()).await?;
        loop {
            let (number, version) = match read.kvs.first() {
                Some(found) => (str::from_utf8(&found.value)?.parse::<i64>()?, found.version),
                None => (0, 0),
            };
            ensure!(number == version, "the counter is {number} after {version} increments");
            let put = PutRequest { key: key.clone(), value: (number + 1).to_string().into() };
            let swap = TxnRequest {
                compare: vec![Compare { key: key.clone(), version: Some(version) }],
                success: vec![RequestOp { range: None, put: Some(put) }],
                failure: vec![RequestOp { range: Some(range.clone()), put: None }],
            };
            let path = PathAndQuery::from_static("/etcdserverpb.KV/Txn");
            let mut response: TxnResponse = self.unary(path, swap).await?;
            if response.succeeded {
                return Ok(());
            }
            let current = response.responses.pop().and_then(|response| response.range);
            read = current.context("a failed swap without the current value")?;
        }
    }

    /// Puts a value under two keys in one `Txn` without conditions.
    async fn put_both(&mut self, keys: [Bytes; 2], value: &Bytes) -> Result<()> {
        let puts = keys.map(|key| PutRequest { key, value: value.clone() });
        let success = puts.map(|put| RequestOp { range: None, put: Some(put) }).into();
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Txn");
        let response: TxnResponse =
            self.unary(path, TxnRequest { success, ..TxnRequest::default() }).await?;
        ensure!(response.succeeded && response.responses.len() == 2, "a transaction was refused");
        Ok(())
    }
}

impl Client for EtcdClient {
    async fn call(&mut self, request: Request) -> Result<()> {
        let key = Bytes::from(request.key);
        if request.kind == Kind::Increment {
            return self.increment(key).await;
        }
        if let Some(second_key) = request.second_key {
            return self.put_both([key, second_key.into()], &request.value).await;
        }
        if request.kind == Kind::Get {
            let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
            let response: RangeResponse = self.unary(path, RangeRequest { key }).await?;
            let found = response.kvs.first().is_some_and(|kv| !kv.value.is_empty());
            return if found { Ok(()) } else { bail!("key not found") };
        }
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
        let _: PutResponse = self.unary(path, PutRequest { key, value: request.value }).await?;
        Ok(())
    }
}
