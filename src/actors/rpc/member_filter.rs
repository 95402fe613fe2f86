//! Before the doors of all that only members may ask and tell: whoever has no seat in this node's group is refused here, counted,
//! and named in the log. Clients use the front door, with its limits.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tracing::warn;

use crate::shared::group_view::GroupView;
use nomad_core::{
    group::rejected_peers::{RECHECK_US, RejectedPeers},
    model::{node_id::NodeId, trace::TraceContext},
};
use nomad_ports::{PeerHandler, peer_transport::Service};
use nomad_runtime::ActorSystem;

/// Lets members of this node's group through, and nobody else.
#[derive(Clone)]
pub struct MemberFilter {
    system: ActorSystem,
    view: GroupView,
    rejected_peers: Arc<Mutex<RejectedPeers>>,
}

impl MemberFilter {
    /// Makes the gate of a node.
    pub fn new(system: ActorSystem, view: GroupView) -> Self {
        Self { system, view, rejected_peers: Arc::default() }
    }

    /// Puts the gate before a door.
    pub fn wrap(&self, service: Service, handler: impl PeerHandler) -> Arc<dyn PeerHandler> {
        Arc::new(FilteredHandler { filter: self.clone(), service, handler })
    }

    /// Returns how many messages were refused.
    pub fn refused(&self) -> u64 {
        self.rejected_peers.lock().refused()
    }

    fn is_member(&self, node: &NodeId) -> bool {
        self.view.load().group().is_some_and(|table| table.entries.contains_key(node))
    }

    fn admits(&self, service: Service, from: NodeId) -> bool {
        let is_member = self.is_member(&from);
        if !is_member && self.rejected_peers.lock().refuse(self.system.clock.monotonic(), from) {
            let filter = self.clone();
            tokio::spawn(async move { filter.log_if_still_non_member(service, from).await });
        }
        is_member
    }

    /// Names a refused node in the log, unless it has turned out to be a newcomer, or this node has no group itself.
    async fn log_if_still_non_member(&self, service: Service, from: NodeId) {
        tokio::time::sleep(Duration::from_micros(RECHECK_US)).await;
        let count = self.rejected_peers.lock().take_count(from);
        if self.view.load().group().is_some() && !self.is_member(&from) {
            warn!(%from, ?service, count, "a node that is no member of this group was refused");
        }
    }
}

struct FilteredHandler<D> {
    filter: MemberFilter,
    service: Service,
    handler: D,
}

impl<D: PeerHandler> PeerHandler for FilteredHandler<D> {
    fn handle_request(
        &self,
        from: NodeId,
        trace: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        if self.filter.admits(self.service, from) {
            return self.handler.handle_request(from, trace, body);
        }
        let reason =
            format!("{from} is no member of this node's group; clients use its storage listener");
        futures::future::ready(Err(reason)).boxed()
    }

    fn handle_notification(&self, from: NodeId, trace: TraceContext, body: Bytes) {
        if self.filter.admits(self.service, from) {
            self.handler.handle_notification(from, trace, body);
        }
    }
}
