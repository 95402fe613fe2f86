//! Requests to the `triggers` actors of all nodes: the members of this group, and one of each other group,
//! which passes them on.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use tokio::sync::{Mutex, watch};

use super::{RulesMsg, WAIT_MS_MAX};
use crate::{
    handles::{catalog::SharedCatalog, peer_client::PeerClient},
    messages::triggers::TriggersMsg,
    rpc::group_client::{GroupService, LINK},
};
use nomad_core::{
    access::IdSet,
    home::GroupName,
    model::object::Version,
    replicated_set::Peer,
    state_machine::NoResponse,
    trigger::{Coverage, TriggerRequest, TriggerResponse},
};
use nomad_ports::ObjectStore;
use nomad_runtime::{Address, RequestContext};

/// The time for a member's response, beyond what it waits. A group gets twice as much.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const IN_FLIGHT_MAX: usize = 256;

/// Cheap to clone.
#[derive(Clone)]
pub struct TriggerPeers {
    pub client: PeerClient,
    pub actor: Address<TriggersMsg>,
    pub rules: Address<RulesMsg>,
    pub catalog: SharedCatalog,
    pub store: Arc<dyn ObjectStore>,
    /// Signals changes of the rules.
    pub changes: watch::Sender<()>,
    /// Held while this node makes a rule.
    pub changing: Arc<Mutex<()>>,
}

impl TriggerPeers {
    /// Returns all whom a client's request about events concerns.
    pub fn network(&self) -> Coverage {
        let roster = self.client.roster();
        Coverage::of_events(&roster).with_groups(&roster)
    }

    pub(super) async fn send(
        &self,
        peer: &Peer,
        request: &TriggerRequest,
    ) -> Result<TriggerResponse, NoResponse> {
        let hops = if peer.is_member() { 1 } else { 2 };
        let (client, limit) =
            (&self.client, hops * REQUEST_TIMEOUT + Duration::from_millis(request.wait_ms()));
        match peer {
            Peer::Member(node) if *node == client.view.load().this.node => {
                let make = |reply| TriggersMsg::Request { request: request.clone(), reply };
                let response =
                    self.actor.ask(&LINK, client.context(limit), make).await.ok().flatten();
                // A node that has left has no events, although its former subjects may.
                response.filter(|_| client.view.load().group().is_some()).ok_or(NoResponse)
            }
            Peer::Member(node) => {
                client.ask_member::<TriggersMsg>(*node, request, limit).await?.ok_or(NoResponse)
            }
            Peer::Group(group) => client.ask_group(group, request, limit).await,
        }
    }

    /// The response of a peer that fails has only its name as missing.
    async fn ask_or_name(&self, peer: &Peer, request: &TriggerRequest) -> TriggerResponse {
        self.send(peer, request).await.unwrap_or_else(|NoResponse| TriggerResponse {
            missing: vec![self.client.roster().name(peer)],
            ..TriggerResponse::default()
        })
    }

    /// Asks this node and the peers. Returns the responses as they arrive.
    fn ask_all(
        &self,
        mut peers: Vec<Peer>,
        request: TriggerRequest,
    ) -> impl futures::Stream<Item = (Peer, TriggerResponse)> + Unpin + Send + use<> {
        peers.insert(0, Peer::Member(self.client.view.load().this.node));
        let (this, request) = (self.clone(), Arc::new(request));
        let ask = move |peer: Peer| {
            let (this, request) = (this.clone(), Arc::clone(&request));
            async move {
                let response = this.ask_or_name(&peer, &request).await;
                (peer, response)
            }
        };
        stream::iter(peers).map(ask).buffer_unordered(IN_FLIGHT_MAX)
    }

    /// Sends a request to all, and combines their responses.
    pub async fn gather(
        &self,
        Coverage { peers, missing, .. }: Coverage,
        request: TriggerRequest,
    ) -> TriggerResponse {
        let mut whole = TriggerResponse { missing, ..TriggerResponse::default() };
        let mut responses = self.ask_all(peers, request.clone());
        while let Some((_, response)) = responses.next().await {
            whole.add(response);
        }
        whole.finish(&request);
        whole
    }

    /// Counts a replaced member as missing if another member reaches it (trigger rule 5).
    async fn confirm(&self, mut coverage: Coverage) -> Coverage {
        if !coverage.replaced.is_empty() {
            let peers = coverage.peers.iter().filter(|peer| peer.is_member()).cloned().collect();
            let request = TriggerRequest::Unreachable(std::mem::take(&mut coverage.replaced));
            let response = self.gather(Coverage { peers, ..Coverage::default() }, request).await;
            coverage.missing.extend(response.missing);
        }
        coverage
    }

    /// Waits up to a second until a node has events. Returns whether one has.
    pub async fn wait(
        &self,
        coverage: Coverage,
        trigger: Version,
        subjects: &IdSet,
        wait_ms: u64,
    ) -> bool {
        let request = TriggerRequest::Wait { trigger, wait_ms: wait_ms.min(WAIT_MS_MAX) }
            .restricted(subjects);
        self.ask_all(coverage.peers, request)
            .any(|(_, response)| std::future::ready(response.is_ready))
            .await
    }

    /// Takes up to `limit` events. It begins at a random one of the peers that have some, so that none starves.
    pub async fn take(
        &self,
        coverage: Coverage,
        trigger: Version,
        subjects: &IdSet,
        limit: u32,
        lease_ms: u64,
    ) -> TriggerResponse {
        let Coverage { peers, missing, .. } = self.confirm(coverage).await;
        let (mut whole, mut ready) =
            (TriggerResponse { missing, ..TriggerResponse::default() }, Vec::new());
        let mut responses =
            self.ask_all(peers, TriggerRequest::Wait { trigger, wait_ms: 0 }.restricted(subjects));
        while let Some((peer, response)) = responses.next().await {
            ready.extend(response.is_ready.then_some(peer));
            whole.add(response);
        }
        let system = &self.client.system;
        let first = (system.entropy.next_u64() as usize).checked_rem(ready.len());
        ready.rotate_left(first.unwrap_or_default());
        let until = system.clock.monotonic().plus_us(REQUEST_TIMEOUT.as_micros() as u64 / 2);
        for peer in ready {
            let limit = limit.saturating_sub(whole.events.len() as u32);
            if limit == 0 || !whole.events.is_empty() && until <= system.clock.monotonic() {
                break;
            }
            let request = TriggerRequest::Take { trigger, limit, lease_ms }.restricted(subjects);
            whole.add(self.ask_or_name(&peer, &request).await);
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
        let roster = self.client.roster();
        let of_report =
            |triggers| self.catalog.with(|it| Coverage::of_report(&roster, it, triggers));
        let members = Coverage::of_events(&roster);
        let (request, subjects) = request.with_subjects();
        Ok(match request {
            TriggerRequest::Exchange(request) => self.serve_exchange(request, false).await?,
            TriggerRequest::Wait { trigger, wait_ms } if wait_ms > 0 => TriggerResponse {
                is_ready: self.wait(members, trigger, &subjects, wait_ms).await,
                ..TriggerResponse::default()
            },
            TriggerRequest::Wait { .. } => {
                self.gather(self.confirm(members).await, request.restricted(&subjects)).await
            }
            TriggerRequest::Take { trigger, limit, lease_ms } => {
                self.take(members, trigger, &subjects, limit, lease_ms).await
            }
            TriggerRequest::Status { ref triggers, roster: digest } => {
                let request = TriggerRequest::Status {
                    triggers: triggers.clone(),
                    roster: digest.within(&roster),
                };
                self.gather(of_report(triggers), request.restricted(&subjects)).await
            }
            request => self.gather(members, request).await,
        })
    }
}
