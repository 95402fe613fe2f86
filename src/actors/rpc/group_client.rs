//! RPC client for other groups: sends a request to any of their members, over links opened on
//! demand.
//!
//! A request goes to one member, and fails over to the next only while it is certain that it was
//! not executed. The error tells the caller which case applies. Members are found through the
//! network table, the super-peer's advertisement, through other members and, if none of those responds, by a search of
//! the overlay. A group thus stays reachable while its super-peer is being replaced.
//!
//! Invariant: before two nodes act for their groups, each has proved its membership with its
//! group's key.

#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;
use tokio::sync::watch;

use super::codec::{self, ENCODING};
use crate::group_view::GroupView;
pub use crate::rpc::group_server::{GroupRpcHandler, GroupService, LINK};
use nomad_core::{
    group::{log_state::LogState, view::Liveness},
    home::{
        GroupName,
        holder_message::Signed,
        remote_groups::{
            Contact, ContactState, MembershipProof, NeighbourRequest, NeighbourResponse,
            OTHERS_MAX, RemoteContacts,
        },
    },
    model::node_id::NodeId,
    network::status::NetworkStatus,
};
use nomad_ports::{
    Overlay, PeerTransport,
    overlay::FoundGroups,
    peer_transport::{LinkError, Service},
};
use nomad_runtime::{ActorSystem, RequestContext};

/// Timeout of the membership handshake with one contact.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of a search for a group's members.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of a request that has no deadline.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The failure of a request to another group. The texts are for humans.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum GroupCallError {
    /// No member could be reached; the request was not executed.
    #[error("no member can be reached: {0}")]
    Unreachable(String),
    /// The request was sent, and its outcome is unknown.
    #[error("a member did not respond: {0}")]
    NoResponse(String),
}

/// This node's group and its credentials.
#[derive(Clone)]
pub struct LocalGroup {
    pub view: GroupView,
    /// The source of the group's credentials.
    pub log: watch::Receiver<LogState>,
}

impl LocalGroup {
    /// Returns signed proof of this node's membership, which also lists other members, reachable
    /// ones first. `None` if the node is not a member yet.
    pub(super) fn membership_proof(&self) -> Option<Signed<MembershipProof>> {
        let credentials = self.log.borrow().credentials.clone()?;
        let view = self.view.load();
        let (node, group) = (view.this.node, view.group()?.name.as_str().into());
        let mut others: Vec<_> = view.members().filter(|member| member.node != node).collect();
        others.sort_by_key(|member| view.observation(&member.node).liveness != Liveness::Alive);
        let others = others.into_iter().take(OTHERS_MAX);
        let others = others.map(|other| Contact { node: other.node, peer: other.peer.clone() });
        Signed::new(MembershipProof { group, node, others: others.collect() }, &credentials)
    }
}

/// Client for other groups. Cheap to clone.
#[derive(Clone)]
pub struct GroupClient {
    system: ActorSystem,
    own: LocalGroup,
    transport: Arc<dyn PeerTransport>,
    overlay: Arc<dyn Overlay>,
    known: Arc<Mutex<RemoteContacts>>,
    network: Option<watch::Receiver<Arc<NetworkStatus>>>,
    /// The service that requests are addressed to.
    service: Service,
}

impl GroupClient {
    pub fn new(
        system: ActorSystem,
        own: LocalGroup,
        transport: Arc<dyn PeerTransport>,
        overlay: Arc<dyn Overlay>,
    ) -> Self {
        let (known, network) = Default::default();
        Self { system, own, transport, overlay, known, network, service: Service::Home }
    }

    /// Lets the client use the contacts in the network table.
    #[must_use]
    pub fn with_network(self, network: watch::Receiver<Arc<NetworkStatus>>) -> Self {
        Self { network: Some(network), ..self }
    }

    /// Adds members that a third party has reported.
    pub fn add_contacts(&self, group: &GroupName, contacts: impl IntoIterator<Item = Contact>) {
        let (now, mut known) = (self.system.clock.monotonic(), self.known.lock());
        contacts.into_iter().for_each(|contact| known.add_unverified(now, group, contact));
    }

    /// Returns a group's members in the network table, in an order that spreads the callers.
    fn listed_contacts(&self, group: &str) -> Vec<Contact> {
        let table = self.network.as_ref().and_then(|network| network.borrow().table.clone());
        let info = table.as_ref().and_then(|table| table.entry(group)?.info.as_ref());
        let listed = info.into_iter().flat_map(|info| &info.contacts);
        let mut contacts: Vec<_> =
            listed.map(|it| Contact { node: it.node, peer: it.peer.clone() }).collect();
        let own = self.own.view.load().this.node.tag();
        contacts.sort_by_key(|contact| contact.node.tag() ^ own);
        contacts
    }

    /// Returns a client for another service. Each service requires its own handshake.
    #[must_use]
    pub fn with_service(&self, service: Service) -> Self {
        Self { service, known: Arc::default(), ..self.clone() }
    }

    /// Sends a request to a group, within the deadline of `cx`. The error tells whether it may have
    /// been executed.
    pub async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        cx: RequestContext,
        group: &GroupName,
        request: &Q,
    ) -> Result<A, GroupCallError> {
        let (group, from) = (Arc::clone(group), self.local_group_name()?);
        self.call(cx, NeighbourRequest::Request { group, from, request }).await
    }

    /// Sends a request to one member of a group, which another member has named.
    pub async fn ask_member<Q: Serialize, A: DeserializeOwned>(
        &self,
        cx: RequestContext,
        group: &GroupName,
        member: Contact,
        request: &Q,
    ) -> Result<A, GroupCallError> {
        let (group, from) = (Arc::clone(group), self.local_group_name()?);
        let request = NeighbourRequest::Request { group: Arc::clone(&group), from, request };
        let body = codec::encode(ENCODING, &request).map_err(GroupCallError::Unreachable)?;
        GroupCall { client: self, cx, group }.call_contact(member, true, body).await
    }

    fn local_group_name(&self) -> Result<GroupName, GroupCallError> {
        let view = self.own.view.load();
        view.group().map(|table| table.name.as_str().into()).ok_or_else(no_group_error)
    }

    /// Tries one member after another until one accepts the request.
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        cx: RequestContext,
        request: NeighbourRequest<Q>,
    ) -> Result<A, GroupCallError> {
        let body = codec::encode(ENCODING, &request).map_err(GroupCallError::Unreachable)?;
        let call = GroupCall { client: self, cx, group: Arc::clone(request.group()) };
        let (mut tried, mut has_searched) = (BTreeSet::new(), false);
        let mut reason = "no address of the group is known".to_owned();
        while !self.time_left(cx).is_zero() {
            let Some((contact, state)) = call.next_contact(&tried) else {
                if std::mem::replace(&mut has_searched, true) {
                    break;
                }
                call.discover().await;
                continue;
            };
            tried.insert(contact.clone());
            match call.call_contact(contact, state == ContactState::Verified, body.clone()).await {
                Err(GroupCallError::Unreachable(why)) => reason = why,
                ended => return ended,
            }
        }
        Err(GroupCallError::Unreachable(reason))
    }

    fn time_left(&self, cx: RequestContext) -> Duration {
        let now = self.system.clock.monotonic();
        cx.deadline.map_or(DEFAULT_TIMEOUT, |deadline| Duration::from_micros(deadline.since(now)))
    }
}

struct GroupCall<'a> {
    client: &'a GroupClient,
    cx: RequestContext,
    group: GroupName,
}

fn no_group_error() -> GroupCallError {
    GroupCallError::Unreachable("this node is not a member of any group".to_owned())
}

impl GroupCall<'_> {
    /// Returns the next untried contact. Looks for new ones before it repeats one that has failed.
    fn next_contact(&self, tried: &BTreeSet<Contact>) -> Option<(Contact, ContactState)> {
        let GroupClient { system, own, overlay, known, .. } = self.client;
        let now = system.clock.monotonic();
        let first = |known: &RemoteContacts| {
            let mut contacts = known.contacts(&self.group).into_iter();
            contacts.find(|(contact, _)| !tried.contains(contact))
        };
        let found = first(&known.lock());
        if matches!(found, Some((_, ContactState::Verified | ContactState::Reported))) {
            return found;
        }
        self.client.add_contacts(&self.group, self.client.listed_contacts(&self.group));
        let found = first(&known.lock());
        if matches!(found, Some((_, ContactState::Verified | ContactState::Reported))) {
            return found;
        }
        let adverts = overlay.known(own.view.load().this.position).into_iter();
        let mut known = known.lock();
        for advert in adverts.filter(|advert| advert.group == *self.group) {
            let contact = Contact { node: advert.super_peer, peer: advert.peer };
            known.add_unverified(now, &self.group, contact);
        }
        first(&known)
    }

    /// Searches the overlay for members of the group.
    async fn discover(&self) {
        let GroupClient { system, own, overlay, known, .. } = self.client;
        let (near, name) = (own.view.load().this.position, Arc::clone(&self.group));
        let enough = move |found: &FoundGroups| found.has_live_member(&name);
        let window = self.client.time_left(self.cx).min(DISCOVERY_TIMEOUT);
        let found = overlay.find(near, window, Box::new(enough)).await;
        let now = system.clock.monotonic();
        let entries = found.whereabouts.into_iter().filter(|entry| entry.group == *self.group);
        let mut known = known.lock();
        for entry in entries {
            known.add_unverified(now, &self.group, Contact { node: entry.node, peer: entry.peer });
        }
    }

    /// Sends the request to the node at a contact's address, after a handshake if needed.
    async fn call_contact<A: DeserializeOwned>(
        &self,
        mut contact: Contact,
        is_proven: bool,
        body: Bytes,
    ) -> Result<A, GroupCallError> {
        if !is_proven {
            contact.node = self.handshake(&contact).await?;
        }
        for _ in 0..2 {
            match self.send(&contact, body.clone()).await? {
                NeighbourResponse::Response(response) => return Ok(response),
                // The contact has restarted since the handshake, or this node has switched groups.
                NeighbourResponse::UnknownCaller => contact.node = self.handshake(&contact).await?,
                NeighbourResponse::Member(_) | NeighbourResponse::NotMember => break,
            }
        }
        self.client.known.lock().forget(&self.group, &contact.node);
        Err(GroupCallError::Unreachable(format!("{} is no longer a member", contact.node)))
    }

    /// Exchanges membership proofs with the node at a contact's address, and returns its id.
    async fn handshake(&self, contact: &Contact) -> Result<NodeId, GroupCallError> {
        let proof = self.client.own.membership_proof().map(Box::new).ok_or_else(no_group_error)?;
        let group = Arc::clone(&self.group);
        let request = NeighbourRequest::<()>::Introduce { group, proof };
        let body = codec::encode(ENCODING, &request).map_err(GroupCallError::Unreachable)?;
        let timeout = self.client.time_left(self.cx).min(HANDSHAKE_TIMEOUT);
        let asked = self.client.transport.ask_address(
            contact.peer.clone(),
            self.client.service,
            self.cx.trace,
            body,
            timeout,
        );
        let result = asked.await;
        let (now, mut known) = (self.client.system.clock.monotonic(), self.client.known.lock());
        let (node, response) = result.map_err(|error| {
            known.record_failure(now, &self.group, &contact.node);
            GroupCallError::Unreachable(error.to_string())
        })?;
        if let Ok(NeighbourResponse::<()>::Member(signed)) = codec::decode(ENCODING, &response)
            && signed.payload.node == node
            && signed.payload.group == self.group
            && signed.verify()
        {
            if node != contact.node {
                known.forget(&self.group, &contact.node);
            }
            known.add_verified(now, &signed.payload, contact.peer.clone());
            return Ok(node);
        }
        known.forget(&self.group, &contact.node);
        Err(GroupCallError::Unreachable(format!("{node} at {} is not a member", contact.peer)))
    }

    async fn send<A: DeserializeOwned>(
        &self,
        contact: &Contact,
        body: Bytes,
    ) -> Result<NeighbourResponse<A>, GroupCallError> {
        let (peer, trace, timeout) =
            (contact.peer.clone(), self.cx.trace, self.client.time_left(self.cx));
        let asked =
            self.client.transport.ask_address(peer, self.client.service, trace, body, timeout);
        let result = asked.await;
        let now = self.client.system.clock.monotonic();
        let mut known = self.client.known.lock();
        match result {
            Ok((node, bytes)) if node == contact.node => {
                codec::decode(ENCODING, &bytes).map_err(GroupCallError::NoResponse)
            }
            // Another node now has this address. It may also be a member and have executed the
            // request.
            Ok((node, _)) => {
                known.forget(&self.group, &contact.node);
                let reason = format!("{node} responded instead of {}", contact.node);
                Err(GroupCallError::NoResponse(reason))
            }
            // The contact may have executed the request but failed to respond.
            Err(error @ LinkError::Refused { .. }) => {
                Err(GroupCallError::NoResponse(error.to_string()))
            }
            Err(error) => {
                known.record_failure(now, &self.group, &contact.node);
                let is_sent =
                    matches!(error, LinkError::Broken { .. } | LinkError::TimedOut { .. });
                let why = error.to_string();
                Err(if is_sent {
                    GroupCallError::NoResponse(why)
                } else {
                    GroupCallError::Unreachable(why)
                })
            }
        }
    }
}
