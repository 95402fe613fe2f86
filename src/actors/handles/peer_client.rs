//! Sends one service's requests to the other members and to the other groups.

use std::{sync::Arc, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    group_view::GroupView,
    handles::network::NetworkHandle,
    rpc::{
        group_client::GroupClient,
        handler::{self, PeerMessage},
    },
};
use nomad_core::{
    home::GroupName,
    model::{node_id::NodeId, trace::TraceContext},
    replicated_set::Roster,
    state_machine::NoResponse,
};
use nomad_ports::PeerTransport;
use nomad_runtime::{ActorSystem, RequestContext};

/// Cheap to clone.
#[derive(Clone)]
pub struct PeerClient {
    pub system: ActorSystem,
    pub view: GroupView,
    pub transport: Arc<dyn PeerTransport>,
    pub remote: Option<RemotePeers>,
}

/// The way to other groups, and their names.
#[derive(Clone)]
pub struct RemotePeers {
    pub groups: GroupClient,
    pub network: NetworkHandle,
}

impl PeerClient {
    pub fn roster(&self) -> Roster {
        let network = self.remote.as_ref().map(|it| it.network.status()).unwrap_or_default();
        Roster::new(&self.view.load(), &network)
    }

    pub fn context(&self, timeout: Duration) -> RequestContext {
        let deadline = self.system.clock.monotonic().plus_us(timeout.as_micros() as u64);
        RequestContext { deadline: Some(deadline), ..RequestContext::default() }
    }

    pub(crate) async fn ask_member<M: PeerMessage>(
        &self,
        node: NodeId,
        request: &M::Request,
        timeout: Duration,
    ) -> Result<M::Response, NoResponse>
    where
        M::Request: Serialize,
        M::Response: DeserializeOwned,
    {
        let trace = TraceContext::default();
        handler::ask::<M>(&self.transport, node, trace, request, timeout)
            .await
            .map_err(|_| NoResponse)
    }

    /// Fails at once for a group that is known to be unreachable, and has any other that fails probed.
    pub(crate) async fn ask_group<Q: Serialize, A: DeserializeOwned>(
        &self,
        group: &GroupName,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, NoResponse> {
        let RemotePeers { groups, network } = self.remote.as_ref().ok_or(NoResponse)?;
        if network.status().unreachable.contains_key(group) {
            return Err(NoResponse);
        }
        let response = groups.ask(self.context(timeout), group, request).await;
        response.inspect_err(|_| network.report_unreachable(group)).map_err(|_| NoResponse)
    }
}
