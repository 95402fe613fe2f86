//! Member filter for the RPC handlers that only members may use. Messages from non-members are
//! refused, counted and logged. Clients must use the client API, which enforces its limits.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tracing::warn;

use super::handler::{PeerMessage, RpcHandler};
use crate::group_view::GroupView;
use nomad_core::{
    group::rejected_peers::{RECHECK_US, RejectedPeers},
    model::{node_id::NodeId, trace::TraceContext},
};
use nomad_ports::{PeerHandler, peer_transport::Service};
use nomad_runtime::{ActorSystem, Address};

/// Admits only members of this node's group.
#[derive(Clone)]
pub struct MemberFilter {
    system: ActorSystem,
    view: GroupView,
    rejected_peers: Arc<Mutex<RejectedPeers>>,
}

impl MemberFilter {
    pub fn new(system: ActorSystem, view: GroupView) -> Self {
        Self { system, view, rejected_peers: Arc::default() }
    }

    /// Puts the filter in front of a handler.
    pub fn wrap(&self, service: Service, handler: impl PeerHandler) -> Arc<dyn PeerHandler> {
        Arc::new(FilteredHandler { filter: self.clone(), service, handler })
    }

    /// Returns the handler of the members' requests to an actor, and its service.
    pub fn serve<M: PeerMessage>(&self, actor: &Address<M>) -> (Service, Arc<dyn PeerHandler>) {
        (M::SERVICE, self.wrap(M::SERVICE, RpcHandler::new(self.system.clone(), actor.clone())))
    }

    /// Returns the number of refused messages.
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

    /// Logs a refused node after a delay, unless it has turned out to be a new member or this node
    /// has no group.
    async fn log_if_still_non_member(&self, service: Service, from: NodeId) {
        tokio::time::sleep(Duration::from_micros(RECHECK_US)).await;
        let count = self.rejected_peers.lock().take_count(from);
        if self.view.load().group().is_some() && !self.is_member(&from) {
            warn!(%from, ?service, count, "refused a node that is not a member of this group");
        }
    }
}

struct FilteredHandler<H> {
    filter: MemberFilter,
    service: Service,
    handler: H,
}

impl<H: PeerHandler> PeerHandler for FilteredHandler<H> {
    fn handle_request(
        &self,
        from: NodeId,
        trace: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        if self.filter.admits(self.service, from) {
            return self.handler.handle_request(from, trace, body);
        }
        let reason = format!(
            "{from} is not a member of this node's group; clients must use its storage listener"
        );
        futures::future::ready(Err(reason)).boxed()
    }

    fn handle_notification(&self, from: NodeId, trace: TraceContext, body: Bytes) {
        if self.filter.admits(self.service, from) {
            self.handler.handle_notification(from, trace, body);
        }
    }
}
