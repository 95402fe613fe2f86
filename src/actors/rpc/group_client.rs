//! The way to other groups: asks any member of theirs, over links that are opened when they are needed.
//!
//! Decision: a request goes to one member, and to another one only as long as it is certain that nothing was done. Whoever asks
//! learns whether that is so. Members are found by the offer of their super-peer, by what other members say, and, when none of
//! these answers, by asking the network who belongs to the group: so a group is reached while its super-peer is being replaced.
//!
//! Invariant: before two nodes speak for their groups, each has shown with its group's key that it is a member.

#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;
use tokio::sync::watch;

use super::codec;
pub use crate::rpc::group_server::{GroupRpcHandler, GroupService};
use crate::shared::group_view::GroupView;
use nomad_core::{
    group::{log_state::LogState, view::Liveness},
    home::{
        GroupName,
        holder_message::Signed,
        remote_groups::{
            Contact, MemberPosition, MembershipProof, NeighbourRequest, NeighbourResponse,
            OTHERS_MAX, RemoteContacts,
        },
    },
    model::node_id::NodeId,
};
use nomad_ports::{
    Overlay, PeerTransport,
    overlay::FoundGroups,
    peer_transport::{LinkError, Service},
};
use nomad_runtime::{ActorSystem, RequestContext};

/// The version of the encoding.
pub(crate) const VERSION: u8 = 3;
/// The longest that one member is given to show that it is one.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest search for members of a group.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request without a deadline may take.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why another group has not answered. The texts are for people.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum GroupCallError {
    /// None of its members could be asked: nothing was done.
    #[error("no member can be reached: {0}")]
    Unreachable(String),
    /// One was asked, and it is not known what it did.
    #[error("a member was asked and has not answered: {0}")]
    NoResponse(String),
}

/// What this node says of its own group.
#[derive(Clone)]
pub struct LocalGroup {
    /// The node and its group.
    pub view: GroupView,
    /// Where the group's deed stands.
    pub log: watch::Receiver<LogState>,
}

impl LocalGroup {
    /// Says that this node is a member, and who else is: those that it reaches first. `None` = it is none yet.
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

/// Asks other groups. Cheap to clone.
#[derive(Clone)]
pub struct GroupClient {
    system: ActorSystem,
    own: LocalGroup,
    transport: Arc<dyn PeerTransport>,
    overlay: Arc<dyn Overlay>,
    known: Arc<Mutex<RemoteContacts>>,
    /// Which of their doors it knocks at.
    service: Service,
}

impl GroupClient {
    /// Asks over these links the groups that this overlay finds.
    pub fn new(
        system: ActorSystem,
        own: LocalGroup,
        transport: Arc<dyn PeerTransport>,
        overlay: Arc<dyn Overlay>,
    ) -> Self {
        Self { system, own, transport, overlay, known: Arc::default(), service: Service::Home }
    }

    /// Returns the same for another door of the groups. Each door wants to know who asks.
    #[must_use]
    pub fn with_service(&self, service: Service) -> Self {
        Self { service, known: Arc::default(), ..self.clone() }
    }

    /// Asks a group, until the deadline of `cx`.
    ///
    /// # Errors
    /// Says whether something may have been done.
    pub async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        cx: RequestContext,
        group: &GroupName,
        request: &Q,
    ) -> Result<A, GroupCallError> {
        let (group, from) = (Arc::clone(group), self.local_group_name()?);
        self.call(cx, NeighbourRequest::Request { group, from, request }).await
    }

    /// Asks a group where its members stand. What it says is checked by nobody: it is for people.
    ///
    /// # Errors
    /// Says why it has not answered.
    pub async fn members(
        &self,
        cx: RequestContext,
        group: &GroupName,
    ) -> Result<Vec<MemberPosition>, GroupCallError> {
        let (group, from) = (Arc::clone(group), self.local_group_name()?);
        self.call(cx, NeighbourRequest::<()>::Positions { group, from }).await
    }

    fn local_group_name(&self) -> Result<GroupName, GroupCallError> {
        let view = self.own.view.load();
        view.group().map(|table| table.name.as_str().into()).ok_or_else(no_group_error)
    }

    /// Puts a question to one member after the other, until one has taken it.
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        cx: RequestContext,
        request: NeighbourRequest<Q>,
    ) -> Result<A, GroupCallError> {
        let body = codec::encode(VERSION, &request).map_err(GroupCallError::Unreachable)?;
        let call = GroupCall { client: self, cx, group: Arc::clone(request.group()) };
        let (mut tried, mut has_searched) = (BTreeSet::new(), false);
        let mut reason = "nobody knows where the group is".to_owned();
        while !self.time_left(cx).is_zero() {
            let Some((contact, is_proven)) = call.next_contact(&tried) else {
                if std::mem::replace(&mut has_searched, true) {
                    break;
                }
                call.discover().await;
                continue;
            };
            tried.insert(contact.clone());
            match call.call_contact(contact, is_proven, body.clone()).await {
                Err(GroupCallError::Unreachable(why)) => reason = why,
                ended => return ended,
            }
        }
        Err(GroupCallError::Unreachable(reason))
    }

    /// Tells whether anybody is known who is said to be a member of a group.
    pub fn has_contacts(&self, group: &str) -> bool {
        let now = self.system.clock.monotonic();
        !self.known.lock().contacts(now, group).is_empty()
    }

    fn time_left(&self, cx: RequestContext) -> Duration {
        let now = self.system.clock.monotonic();
        cx.deadline.map_or(DEFAULT_TIMEOUT, |deadline| Duration::from_micros(deadline.since(now)))
    }
}

/// One request to another group.
struct GroupCall<'a> {
    client: &'a GroupClient,
    cx: RequestContext,
    group: GroupName,
}

fn no_group_error() -> GroupCallError {
    GroupCallError::Unreachable("this node has no group that it can speak for".to_owned())
}

impl GroupCall<'_> {
    /// Returns whom to try next, and whether it has shown that it is a member.
    fn next_contact(&self, tried: &BTreeSet<Contact>) -> Option<(Contact, bool)> {
        let GroupClient { system, own, overlay, known, .. } = self.client;
        let now = system.clock.monotonic();
        let first = |known: &RemoteContacts| {
            let mut contacts = known.contacts(now, &self.group).into_iter();
            contacts.find(|(contact, _)| !tried.contains(contact))
        };
        let found = first(&known.lock());
        if found.is_some() {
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

    /// Asks the network who belongs to the group.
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

    /// Puts the question to whoever is at an address, once each has shown the other who it is.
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
                // It has been started again since, or this node has another group.
                NeighbourResponse::UnknownCaller => contact.node = self.handshake(&contact).await?,
                NeighbourResponse::Member(_) | NeighbourResponse::NotMember => break,
            }
        }
        self.client.known.lock().forget(&self.group, &contact.node);
        Err(GroupCallError::Unreachable(format!("{} is no member any more", contact.node)))
    }

    /// Shows whoever is at an address who asks, has it show that it is a member, and says which one.
    async fn handshake(&self, contact: &Contact) -> Result<NodeId, GroupCallError> {
        let proof = self.client.own.membership_proof().map(Box::new).ok_or_else(no_group_error)?;
        let group = Arc::clone(&self.group);
        let request = NeighbourRequest::<()>::Introduce { group, proof };
        let body = codec::encode(VERSION, &request).map_err(GroupCallError::Unreachable)?;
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
        if let Ok(NeighbourResponse::<()>::Member(signed)) = codec::decode(VERSION, &response)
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
        Err(GroupCallError::Unreachable(format!("{node} at {} is no member", contact.peer)))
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
                codec::decode(VERSION, &bytes).map_err(GroupCallError::NoResponse)
            }
            // Another node has come to this address. It may be a member too, and have done it.
            Ok((node, _)) => {
                known.forget(&self.group, &contact.node);
                let reason = format!("{node} answered in place of {}", contact.node);
                Err(GroupCallError::NoResponse(reason))
            }
            // It may have done it, and not be able to say so.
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
