//! RPC handler for other members' register messages and replica reads. Its input is untrusted.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use tracing::debug;

use super::{ReplicaWriterMsg, codec};
use crate::shared::local_read;
use nomad_core::model::{node_id::NodeId, object::ObjectId, trace::TraceContext};
use nomad_ports::{ObjectStore, PeerHandler};
use nomad_runtime::{ActorSystem, Address, RequestContext};

/// Mailbox length at which further messages are dropped. Their senders retransmit them.
const MAILBOX_LEN_MAX: u64 = 16_384;

/// Passes protocol messages to the worker of their shard, and serves plain reads directly from the
/// store.
pub struct ReplicaRpcHandler {
    system: ActorSystem,
    workers: Vec<Address<ReplicaWriterMsg>>,
    store: Arc<dyn ObjectStore>,
    from: Arc<str>,
    dropped: AtomicU64,
}

impl ReplicaRpcHandler {
    /// `workers` must be in shard order.
    pub fn new(
        system: ActorSystem,
        workers: Vec<Address<ReplicaWriterMsg>>,
        store: Arc<dyn ObjectStore>,
    ) -> Self {
        Self { system, workers, store, from: "link".into(), dropped: AtomicU64::new(0) }
    }

    /// Returns the number of messages dropped because the mailbox was too long or they could not be
    /// decoded.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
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
        let (shard, message) = match codec::decode(&body) {
            Ok(decoded) => decoded,
            Err(reason) => {
                self.dropped.fetch_add(1, Relaxed);
                return debug!(%from, reason, "cannot decode a member's message");
            }
        };
        let Some(worker) = self.workers.get(usize::from(shard)) else { return };
        if worker.mailbox_len() >= MAILBOX_LEN_MAX {
            self.dropped.fetch_add(1, Relaxed);
            return;
        }
        let cx = RequestContext { trace, deadline: None };
        worker.tell(&self.from, cx, ReplicaWriterMsg::PeerMessage { from, message });
    }
}
