//! Baseline servers. Each is the bench's own binary run with `--serve`; it prints one line of JSON
//! when ready and exits when stdin is closed.

mod grpc;
mod minimal;

use std::{
    io::{Write as _, stdin, stdout},
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::ExitCode,
    sync::Arc,
};

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use nomad::proto::groupstorage::group_storage_service_server::GroupStorageServiceServer;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tonic::transport::{Server, server::TcpIncoming};
use warp::Filter as _;

use self::{
    grpc::{Fixed, Service},
    minimal::Minimal,
};
use super::counters::Counters;

/// The 100-byte response of the bare servers.
const BARE_VALUE: &str = "a canned reply of one hundred bytes, as long as an object that the node is asked for in the same run";

/// A server to measure against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Baseline {
    /// warp, responding to every GET with the same 100 bytes.
    BareWarp,
    /// tonic, responding to every storage `get` with the same 100-byte object.
    BareTonic,
    /// The storage service on tonic and fjall with a group commit, and nothing else: no actors, no limits, no traces.
    Minimal,
}

impl Baseline {
    /// The name in tables and for `--serve`.
    pub fn name(self) -> &'static str {
        match self {
            Baseline::BareWarp => "bare-warp",
            Baseline::BareTonic => "bare-tonic",
            Baseline::Minimal => "minimal",
        }
    }
}

/// A baseline's listen addresses.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ready {
    /// `host:port` of its HTTP listener.
    pub rest: Option<String>,
    /// `host:port` of its gRPC listener.
    pub storage: Option<String>,
}

/// Serves until stdin is closed.
pub fn serve(baseline: Baseline, dir: &Path) -> ExitCode {
    let served = super::runtime().and_then(|runtime| {
        let counters = runtime.block_on(start(baseline, dir))?;
        serve_control_lines(&*counters)
    });
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}: {error:#}", baseline.name());
            ExitCode::FAILURE
        }
    }
}

/// Reads the counters that a control line requests.
type ReadCounters = dyn Fn() -> Counters;

/// Spawns the server and prints its addresses.
async fn start(baseline: Baseline, dir: &Path) -> Result<Box<ReadCounters>> {
    let anywhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    match baseline {
        Baseline::BareWarp => {
            let listener = TcpListener::bind(anywhere).await?;
            let rest = listener.local_addr()?.to_string();
            let hello = warp::get().map(|| BARE_VALUE);
            tokio::spawn(warp::serve(hello).incoming(listener).run());
            print_json(&Ready { rest: Some(rest), storage: None })?;
            Ok(Box::new(Counters::default))
        }
        Baseline::BareTonic => {
            start_grpc(anywhere, GroupStorageServiceServer::new(Service(Fixed::new())))?;
            Ok(Box::new(Counters::default))
        }
        Baseline::Minimal => {
            let minimal = Arc::new(Minimal::open(dir)?);
            let service = Service(Arc::clone(&minimal));
            start_grpc(anywhere, GroupStorageServiceServer::new(service))?;
            Ok(Box::new(move || minimal.counters()))
        }
    }
}

fn start_grpc<T: grpc::Objects>(
    address: SocketAddr,
    service: GroupStorageServiceServer<Service<T>>,
) -> Result<()> {
    let incoming = TcpIncoming::bind(address)?.with_nodelay(Some(true));
    let storage = incoming.local_addr()?.to_string();
    let service = service.max_decoding_message_size(8 << 20);
    tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
    print_json(&Ready { rest: None, storage: Some(storage) })
}

/// Prints the counters for each line on stdin, until it is closed.
fn serve_control_lines(counters: &ReadCounters) -> Result<()> {
    for line in stdin().lines() {
        line.context("reading a control line")?;
        print_json(&counters())?;
    }
    Ok(())
}

fn print_json(message: &impl Serialize) -> Result<()> {
    let mut out = stdout().lock();
    serde_json::to_writer(&mut out, message)?;
    out.write_all(b"\n")?;
    out.flush().context("cannot write to stdout")
}
