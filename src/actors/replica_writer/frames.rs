//! Collects the messages of an actor's shards into one frame per member.

use bytes::Bytes;
use tracing::error;

use super::codec::{self, Batch};
use nomad_core::{
    model::{node_id::NodeId, trace::TraceContext},
    register::{RegisterMessage, shard_of},
};
use nomad_ports::{PeerTransport, peer_transport::Service};

/// Maximum number of buffers that are retained.
const SPARE_MAX: usize = 8;

/// The frames that are not sent yet. The side that waits for a response retransmits after a loss, so a failed send is ignored.
#[derive(Default)]
pub(super) struct FrameBuffer {
    batches: Vec<(NodeId, Batch)>,
    spare: Vec<Batch>,
    /// The last message that was sent alone, with its encoding: a large one goes to all replicas.
    last: Option<(RegisterMessage, Bytes)>,
    /// The last request, while it ends the batch with this index. The other replicas get a copy of its bytes.
    request: Option<(usize, TraceContext, RegisterMessage)>,
}

impl FrameBuffer {
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.last.is_none()
    }

    /// Adds a message to its member's frame. A large one is sent at once.
    pub fn push(
        &mut self,
        transport: &dyn PeerTransport,
        to: NodeId,
        (trace, message): (TraceContext, RegisterMessage),
    ) {
        let index = self.batches.iter().position(|(node, _)| *node == to).unwrap_or_else(|| {
            self.batches.push((to, self.spare.pop().unwrap_or_default()));
            self.batches.len() - 1
        });
        if let Some((first, first_trace, request)) = &self.request
            && (first_trace, request) == (&trace, &message)
            && let Ok([(_, first), (_, batch)]) = self.batches.get_disjoint_mut([*first, index])
            && batch.repeat(first)
        {
            return;
        }
        self.request = None;
        if let Some((_, batch)) = self.batches.get_mut(index) {
            let is_batched = batch.push(trace, &message) || {
                send_batch(transport, to, batch);
                batch.push(trace, &message)
            };
            if is_batched {
                if message.body.request_bytes().is_some() {
                    self.request = Some((index, trace, message));
                }
                return;
            }
        }
        let encoded = self.last.take().filter(|(same, _)| *same == message).map(|(_, it)| Ok(it));
        match encoded.unwrap_or_else(|| codec::encode(shard_of(message.body.object()), &message)) {
            Ok(body) => {
                self.last = Some((message, body.clone()));
                drop(transport.tell(to, Service::Replica, trace, body));
            }
            Err(reason) => error!(%to, reason, "cannot encode a message to a member"),
        }
    }

    pub fn send(&mut self, transport: &dyn PeerTransport) {
        (self.last, self.request) = (None, None);
        for (to, mut batch) in self.batches.drain(..) {
            send_batch(transport, to, &mut batch);
            self.spare.extend((self.spare.len() < SPARE_MAX).then_some(batch));
        }
    }
}

fn send_batch(transport: &dyn PeerTransport, to: NodeId, batch: &mut Batch) {
    if let Some(body) = batch.take() {
        drop(transport.tell(to, Service::Replica, TraceContext::default(), body));
    }
}
