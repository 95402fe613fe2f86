//! Requests to the `triggers` actors of all nodes: the members of this group, and one of each other group,
//! which passes them on.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use tokio::sync::{Mutex, watch};

use super::{SharedCatalog, TriggersMsg, WAIT_MS_MAX};
use crate::{
    network_table::NetworkHandle,
    rpc::{
        group_client::{GroupClient, GroupService, LINK},
        handler,
    },
    shared::group_view::GroupView,
};
use nomad_core::{
    group::view::Liveness,
    home::GroupName,
    model::{node_id::NodeId, object::Version, wire::Feature},
    trigger::{PAGE_EVENTS_MAX, TriggerRequest, TriggerResponse},
};
use nomad_ports::{ObjectStore, PeerTransport};
use nomad_runtime::{ActorSystem, Address, RequestContext};

/// The time for a member's response, beyond what it waits. A group gets twice as much.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const IN_FLIGHT_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    Member(NodeId),
    Group(GroupName),
}

/// Cheap to clone.
#[derive(Clone)]
pub struct TriggerPeers {
    pub system: ActorSystem,
    pub actor: Address<TriggersMsg>,
    pub catalog: SharedCatalog,
    pub store: Arc<dyn ObjectStore>,
    pub view: GroupView,
    pub transport: Arc<dyn PeerTransport>,
    /// The way to other groups, and their names.
    pub remote: Option<(GroupClient, NetworkHandle)>,
    /// Signals changes of the rules.
    pub changes: watch::Sender<()>,
    /// The digest of the rules on disk. Locked during a write.
    pub stored: Arc<Mutex<Option<u64>>>,
    /// Held while this node makes a rule.
    pub changing: Arc<Mutex<()>>,
}

impl TriggerPeers {
    /// Returns the members that are alive, this node first. The others' subjects have other replicas.
    pub(super) fn members(&self) -> Vec<Peer> {
        let view = self.view.load();
        let is_up = |node: &NodeId| view.observation(node).liveness == Liveness::Alive;
        let others =
            view.members().map(|it| it.node).filter(|it| *it != view.this.node && is_up(it));
        [view.this.node].into_iter().chain(others).map(Peer::Member).collect()
    }

    /// Returns the other live groups, if they have triggers at all.
    pub(super) fn groups(&self) -> Vec<Peer> {
        let table = self.remote.as_ref().and_then(|(_, network)| network.status().table.clone());
        let (view, table) =
            (self.view.load(), table.filter(|table| table.supports(Feature::Triggers)));
        let groups = table.iter().flat_map(|table| table.live_groups()).map(|(group, _)| group);
        groups.filter(|group| !view.is_member_of(group)).cloned().map(Peer::Group).collect()
    }

    /// Returns all whom a client's request concerns.
    pub fn network(&self) -> Vec<Peer> {
        [self.members(), self.groups()].concat()
    }

    /// The error is the peer's name.
    pub(super) async fn ask(
        &self,
        peer: &Peer,
        request: &TriggerRequest,
    ) -> Result<TriggerResponse, String> {
        let wait_ms = if let TriggerRequest::Wait { wait_ms, .. } = request { *wait_ms } else { 0 };
        let hops = if matches!(peer, Peer::Group(_)) { 2 } else { 1 };
        let limit = hops * REQUEST_TIMEOUT + Duration::from_millis(wait_ms);
        let deadline = self.system.clock.monotonic().plus_us(limit.as_micros() as u64);
        let cx = RequestContext { deadline: Some(deadline), ..RequestContext::default() };
        let response = match (peer, &self.remote) {
            (Peer::Member(node), _) if *node == self.view.load().this.node => {
                let make = |reply| TriggersMsg::Request { request: request.clone(), reply };
                let response = self.actor.ask(&LINK, cx, make).await.ok().flatten();
                // A node that has left has no events, although its former subjects may.
                response.filter(|_| self.view.load().group().is_some())
            }
            (Peer::Member(node), _) => {
                handler::ask::<TriggersMsg>(&self.transport, *node, cx.trace, request, limit)
                    .await
                    .ok()
                    .flatten()
            }
            (Peer::Group(group), Some((groups, network)))
                if !network.status().unreachable.contains_key(group) =>
            {
                groups
                    .ask(cx, group, request)
                    .await
                    .inspect_err(|_| network.report_unreachable(group))
                    .ok()
            }
            (Peer::Group(_), _) => None,
        };
        response.ok_or_else(|| match peer {
            Peer::Member(node) => {
                format!("{}/{node}", self.view.load().group().map_or("", |it| &it.name))
            }
            Peer::Group(group) => group.to_string(),
        })
    }

    /// Returns the peers' responses as they arrive. One that fails has only its name as missing.
    fn ask_all(
        &self,
        peers: Vec<Peer>,
        request: TriggerRequest,
    ) -> impl futures::Stream<Item = (Peer, TriggerResponse)> + Unpin + Send + use<> {
        let (this, request) = (self.clone(), Arc::new(request));
        let ask = move |peer: Peer| {
            let (this, request) = (this.clone(), Arc::clone(&request));
            async move {
                let failed =
                    |name| TriggerResponse { missing: vec![name], ..TriggerResponse::default() };
                let response = this.ask(&peer, &request).await.unwrap_or_else(failed);
                (peer, response)
            }
        };
        stream::iter(peers).map(ask).buffer_unordered(IN_FLIGHT_MAX)
    }

    /// Sends a request to all peers, and combines their responses.
    pub async fn gather(&self, peers: Vec<Peer>, request: TriggerRequest) -> TriggerResponse {
        let (mut whole, mut responses) = (TriggerResponse::default(), self.ask_all(peers, request));
        while let Some((_, response)) = responses.next().await {
            whole.add(response);
        }
        whole.events.sort_by_key(|it| (it.event.stored_at, it.event.sequence));
        whole.events.drain(..whole.events.len().saturating_sub(PAGE_EVENTS_MAX));
        whole
    }

    /// Waits up to a second until one of the peers has events. Returns whether one has.
    pub async fn wait(&self, peers: Vec<Peer>, trigger: Version, wait_ms: u64) -> bool {
        let request = TriggerRequest::Wait { trigger, wait_ms: wait_ms.min(WAIT_MS_MAX) };
        self.ask_all(peers, request)
            .any(|(_, response)| std::future::ready(response.is_ready))
            .await
    }

    /// Takes up to `limit` events. It begins at a random one of the peers that have some, so that none starves.
    pub async fn take(
        &self,
        peers: Vec<Peer>,
        trigger: Version,
        (limit, lease_ms): (u32, u64),
    ) -> TriggerResponse {
        let (mut whole, mut ready) = (TriggerResponse::default(), Vec::new());
        let mut responses = self.ask_all(peers, TriggerRequest::Wait { trigger, wait_ms: 0 });
        while let Some((peer, response)) = responses.next().await {
            ready.extend(response.is_ready.then_some(peer));
            whole.add(response);
        }
        let first = (self.system.entropy.next_u64() as usize).checked_rem(ready.len());
        ready.rotate_left(first.unwrap_or_default());
        let until = self.system.clock.monotonic().plus_us(REQUEST_TIMEOUT.as_micros() as u64 / 2);
        for peer in ready {
            let limit = limit.saturating_sub(whole.events.len() as u32);
            if limit == 0 || !whole.events.is_empty() && until <= self.system.clock.monotonic() {
                break;
            }
            match self.ask(&peer, &TriggerRequest::Take { trigger, limit, lease_ms }).await {
                Ok(response) => whole.add(response),
                Err(name) => whole.missing.push(name),
            }
        }
        whole.missing.sort_unstable();
        whole.missing.dedup();
        whole
    }
}

/// Serves other groups' requests with this group's members.
impl GroupService for TriggerPeers {
    type Request = TriggerRequest;
    type Response = TriggerResponse;

    async fn serve(
        &self,
        _: GroupName,
        _: RequestContext,
        request: TriggerRequest,
    ) -> Result<TriggerResponse, String> {
        let members = self.members();
        Ok(match request {
            TriggerRequest::Exchange { rules, digest } => {
                let is_news = !rules.is_empty();
                let response =
                    self.serve_exchange(rules, digest).await.ok_or("cannot store the rules")?;
                if is_news {
                    self.reconcile(members).await;
                }
                response
            }
            TriggerRequest::Wait { trigger, wait_ms } if wait_ms > 0 => TriggerResponse {
                is_ready: self.wait(members, trigger, wait_ms).await,
                ..TriggerResponse::default()
            },
            TriggerRequest::Take { trigger, limit, lease_ms } => {
                self.take(members, trigger, (limit, lease_ms)).await
            }
            request => self.gather(members, request).await,
        })
    }
}
