//! RPC handler for other members' register messages and replica reads. Its input is untrusted.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use smallvec::SmallVec;
use tracing::debug;

use super::codec;
use crate::{
    handles::shard_router::host_of,
    messages::replica_writer::{MailboxShare, Received, ReplicaWriterMsg},
    rpc::group_client::LINK,
    shared::local_read,
};
use nomad_core::{
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
    register::{RegisterMessage, shard_of},
};
use nomad_ports::{ObjectStore, PeerHandler};
use nomad_runtime::{ActorSystem, Address, RequestContext};

/// Number of messages in a mailbox, counting those in batches, at which further ones are dropped. Their senders retransmit them.
const MAILBOX_LEN_MAX: u64 = 16_384;

/// The room that is made for a batch at once.
const BATCH_CAPACITY: usize = 15;

type ReceivedMessages = SmallVec<(TraceContext, Received), 1>;

/// Passes protocol messages to the worker of their shard, and serves plain reads directly from the
/// store.
pub struct ReplicaRpcHandler {
    system: ActorSystem,
    /// Each with the number of messages in its batches.
    workers: Vec<(Address<ReplicaWriterMsg>, Arc<AtomicU64>)>,
    store: Arc<dyn ObjectStore>,
    dropped: AtomicU64,
}

impl ReplicaRpcHandler {
    /// `workers` are the actors that host shards, in order.
    pub fn new(
        system: ActorSystem,
        workers: Vec<Address<ReplicaWriterMsg>>,
        store: Arc<dyn ObjectStore>,
    ) -> Self {
        let workers = workers.into_iter().map(|worker| (worker, Arc::default())).collect();
        Self { system, workers, store, dropped: AtomicU64::new(0) }
    }

    /// Returns the number of messages dropped because the mailbox was too long or they could not be
    /// decoded.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    /// Sends a worker its messages of a frame.
    fn deliver(&self, host: usize, mut messages: ReceivedMessages) {
        let Some((worker, batched)) = self.workers.get(host) else { return };
        if worker.mailbox_len() + batched.load(Relaxed) >= MAILBOX_LEN_MAX {
            self.dropped.fetch_add(messages.len() as u64, Relaxed);
        } else if messages.len() > 1 {
            let share = MailboxShare::take(batched, messages.len());
            let batch = ReplicaWriterMsg::PeerMessages(messages.into_vec(), share);
            worker.tell(&LINK, RequestContext::default(), batch);
        } else if let Some((trace, received)) = messages.pop() {
            let cx = RequestContext { trace, deadline: None };
            worker.tell(&LINK, cx, ReplicaWriterMsg::PeerMessage(received));
        }
    }

    fn fetch(&self, body: &[u8]) -> Result<Bytes, String> {
        let id = ObjectId::read(body).map_err(|error| error.to_string())?;
        let now = self.system.clock.wall();
        let found =
            local_read::find_live(&*self.store, &id, now).map_err(|error| error.to_string())?;
        found.encode()
    }
}

impl PeerHandler for ReplicaRpcHandler {
    /// Serves a read. The request body is the object id.
    fn handle_request(
        &self,
        _: NodeId,
        _: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        futures::future::ready(self.fetch(&body)).boxed()
    }

    fn handle_notification(&self, from: NodeId, trace: TraceContext, body: Bytes) {
        let mut by_host: SmallVec<ReceivedMessages, 2> =
            self.workers.iter().map(|_| SmallVec::new()).collect();
        let mut receive = |trace, message: RegisterMessage| {
            let host = host_of(shard_of(message.body.object()), by_host.len());
            if let Some(messages) = by_host.get_mut(host) {
                messages.reserve(if messages.len() == 1 { BATCH_CAPACITY } else { 0 });
                messages.push((trace, Received { from, message }));
            }
        };
        let decoded = match body.split_first() {
            Some((&codec::BATCH_ENCODING, batch)) => codec::decode_batch(batch, receive),
            _ => codec::decode(&body).map(|(_, message)| receive(trace, message)),
        };
        if let Err(reason) = decoded {
            self.dropped.fetch_add(1, Relaxed);
            debug!(%from, reason, "cannot decode a member's message");
        }
        by_host.into_iter().enumerate().for_each(|(host, messages)| self.deliver(host, messages));
    }
}
