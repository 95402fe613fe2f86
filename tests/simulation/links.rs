//! Carries the streams of the production links over the simulated network.

use std::sync::Arc;

use futures::{
    FutureExt as _, StreamExt as _,
    channel::mpsc::{self, UnboundedReceiver},
    future::{BoxFuture, ready},
    stream::BoxStream,
};
use parking_lot::Mutex;
use prost::Message as _;
use rustc_hash::FxHashMap;
use tokio::task::AbortHandle;

use crate::network::{Category, Delivery, Endpoint, HostId, Network, Payload, Port, ProcessId};
use nomad_network::{Links, link::Frames};
use nomad_ports::{LinkAcceptor as _, LinkDialer, peer_transport::Service};
use nomad_proto::link::frame::Kind;

/// The headers of an HTTP/2 frame and a gRPC message.
const FRAMING_BYTES: usize = 9 + 5;
/// The HTTP/2 preface, settings and headers, which go with each handshake message.
const SETUP_BYTES: usize = 100;

type InboundStream = BoxStream<'static, Result<Frames, String>>;
/// The service of each inbound request, under which its response is counted.
type Requests = Arc<Mutex<FxHashMap<u64, u32>>>;

pub struct Dialer {
    pub network: Network,
    pub process: ProcessId,
}

/// Closes a connection when its dialer drops the inbound stream.
struct CloseGuard(Network, Endpoint);

impl Drop for CloseGuard {
    fn drop(&mut self) {
        self.0.close(self.1);
    }
}

impl LinkDialer<Frames> for Dialer {
    fn dial(
        &self,
        address: &str,
        messages: BoxStream<'static, Frames>,
    ) -> BoxFuture<'static, Result<InboundStream, String>> {
        let (network, (inbox, mut deliveries)) = (self.network.clone(), mpsc::unbounded());
        let connect = |host| network.connect(self.process, host, Port::Peer, inbox);
        let Some(end) = HostId::of_address(address).and_then(connect) else {
            return ready(Err("no route to host".to_owned())).boxed();
        };
        let guard = CloseGuard(network.clone(), end);
        Box::pin(async move {
            if let Some(Delivery::Closed(_, error)) = deliveries.next().await {
                return Err(error.unwrap_or("connection closed").to_owned());
            }
            let requests = Requests::default();
            network.attach(end, None, spawn_writer(&network, end, messages, requests.clone()));
            Ok(inbound_stream(deliveries, requests, Some(guard)))
        })
    }
}

/// Accepts streams until the process is killed.
pub async fn serve(network: Network, process: ProcessId, links: Arc<Links>) {
    let (inbox, mut accepted) = mpsc::unbounded();
    network.listen(process, Port::Peer, inbox);
    while let Some(delivery) = accepted.next().await {
        let Delivery::Accepted(end, _) = delivery else { continue };
        let ((inbox, deliveries), requests) = (mpsc::unbounded(), Requests::default());
        let inbound = inbound_stream(deliveries, requests.clone(), None);
        let outbound = links.accept(inbound, Box::new(|| {}));
        network.attach(end, Some(inbox), spawn_writer(&network, end, outbound, requests));
    }
}

fn inbound_stream(
    deliveries: UnboundedReceiver<Delivery>,
    requests: Requests,
    guard: Option<CloseGuard>,
) -> InboundStream {
    let message = move |delivery| {
        let _owned_by_stream = &guard;
        ready(match delivery {
            Delivery::Data(_, Payload::Frames(batch)) => {
                let asked = batch.frames.iter().filter(|frame| frame.kind() == Kind::Request);
                requests.lock().extend(asked.map(|frame| (frame.id, frame.service)));
                Some(Ok(*batch))
            }
            Delivery::Closed(_, Some(error)) => Some(Err(error.to_owned())),
            _ => None,
        })
    };
    deliveries.filter_map(message).boxed()
}

fn spawn_writer(
    network: &Network,
    end: Endpoint,
    mut messages: BoxStream<'static, Frames>,
    requests: Requests,
) -> AbortHandle {
    let network = network.clone();
    let write = async move {
        while let Some(batch) = messages.next().await {
            let category = category(&batch, &mut requests.lock());
            let setup = if category == Category::LinkSetup { SETUP_BYTES } else { 0 };
            let bytes = batch.encoded_len() + FRAMING_BYTES + setup;
            network.send(end, Payload::Frames(Box::new(batch)), category, bytes);
        }
        network.close(end);
    };
    tokio::spawn(write).abort_handle()
}

/// A batch counts for the service of its largest frame.
fn category(batch: &Frames, requests: &mut FxHashMap<u64, u32>) -> Category {
    let services = batch.frames.iter().map(|frame| match frame.kind() {
        Kind::Request | Kind::Notice => (frame.body.len(), frame.service),
        _ => (frame.body.len(), requests.remove(&frame.id).unwrap_or_default()),
    });
    match services.max().and_then(|(_, number)| Service::from_repr(number)) {
        Some(service) => Category::Link(service),
        None if batch.beat.is_some() => Category::LinkHeartbeat,
        None => Category::LinkSetup,
    }
}
