//! The way to other groups: asks any member of theirs, over links that are opened when they are needed.
//!
//! Decision: a request goes to one member, and to another one only as long as it is certain that nothing was done. Whoever asks
//! learns whether that is so. Members are found by the offer of their super-peer, by what other members say, and, when none of
//! these answers, by asking the network who belongs to the group: so a group is reached while its super-peer is being replaced.
//!
//! Invariant: before two nodes speak for their groups, each has shown with its group's key that it is a member.

mod door;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;
use tokio::sync::watch;

pub use self::door::{NeighbourDoor, NeighbourService};
use super::{
    codec,
    group_view::GroupView,
    shell::{Context, Kit},
};
use nomad_core::{
    group::{log_state::LogState, view::Liveness},
    home::{
        GroupName,
        message::Signed,
        neighbour::{
            Contact, MemberPlace, MemberWord, NeighbourAnswer, NeighbourQuestion, Neighbours,
            OTHERS_MAX,
        },
    },
    model::node_id::NodeId,
};
use nomad_ports::{
    Overlay, PeerTransport,
    overlay::FoundGroups,
    peer_transport::{LinkError, Service},
};

/// The version of the encoding.
pub(crate) const VERSION: u8 = 3;
/// The longest that one member is given to show that it is one.
const MEET_LIMIT: Duration = Duration::from_secs(1);
/// The longest search for members of a group.
const SEARCH_LIMIT: Duration = Duration::from_secs(1);
/// How long a request without a deadline may take.
const LIMIT: Duration = Duration::from_secs(5);

/// Why another group has not answered. The texts are for people.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NoReply {
    /// None of its members could be asked: nothing was done.
    #[error("no member can be reached: {0}")]
    Unheard(String),
    /// One was asked, and it is not known what it did.
    #[error("a member was asked and has not answered: {0}")]
    Unanswered(String),
}

/// What this node says of its own group.
#[derive(Clone)]
pub struct OwnGroup {
    /// The node and its group.
    pub view: GroupView,
    /// Where the group's deed stands.
    pub log: watch::Receiver<LogState>,
}

impl OwnGroup {
    /// Says that this node is a member, and who else is: those that it reaches first. `None` = it is none yet.
    fn introduction(&self) -> Option<Signed<MemberWord>> {
        let deed = self.log.borrow().deed.clone()?;
        let view = self.view.load();
        let (node, group) = (view.this.node, view.group()?.name.as_str().into());
        let mut others: Vec<_> = view.members().filter(|member| member.node != node).collect();
        others.sort_by_key(|member| view.sighting(&member.node).liveness != Liveness::Alive);
        let others = others.into_iter().take(OTHERS_MAX);
        let others = others.map(|other| Contact { node: other.node, peer: other.peer.clone() });
        Signed::new(MemberWord { group, node, others: others.collect() }, &deed)
    }
}

/// Asks other groups. Cheap to clone.
#[derive(Clone)]
pub struct GroupAsker {
    kit: Kit,
    own: OwnGroup,
    transport: Arc<dyn PeerTransport>,
    overlay: Arc<dyn Overlay>,
    known: Arc<Mutex<Neighbours>>,
    /// Which of their doors it knocks at.
    service: Service,
}

impl GroupAsker {
    /// Asks over these links the groups that this overlay finds.
    pub fn new(
        kit: Kit,
        own: OwnGroup,
        transport: Arc<dyn PeerTransport>,
        overlay: Arc<dyn Overlay>,
    ) -> Self {
        Self { kit, own, transport, overlay, known: Arc::default(), service: Service::Home }
    }

    /// Returns the same for another door of the groups. Each door wants to know who asks.
    #[must_use]
    pub fn at(&self, service: Service) -> Self {
        Self { service, known: Arc::default(), ..self.clone() }
    }

    /// Asks a group, until the deadline of `cx`.
    ///
    /// # Errors
    /// Says whether something may have been done.
    pub async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        cx: Context,
        group: &GroupName,
        question: &Q,
    ) -> Result<A, NoReply> {
        let (group, from) = (Arc::clone(group), self.own_name()?);
        self.put(cx, NeighbourQuestion::Request { group, from, question }).await
    }

    /// Asks a group where its members stand. What it says is checked by nobody: it is for people.
    ///
    /// # Errors
    /// Says why it has not answered.
    pub async fn members(
        &self,
        cx: Context,
        group: &GroupName,
    ) -> Result<Vec<MemberPlace>, NoReply> {
        let (group, from) = (Arc::clone(group), self.own_name()?);
        self.put(cx, NeighbourQuestion::<()>::Places { group, from }).await
    }

    fn own_name(&self) -> Result<GroupName, NoReply> {
        let view = self.own.view.load();
        view.group().map(|table| table.name.as_str().into()).ok_or_else(nameless)
    }

    /// Puts a question to one member after the other, until one has taken it.
    async fn put<Q: Serialize, A: DeserializeOwned>(
        &self,
        cx: Context,
        question: NeighbourQuestion<Q>,
    ) -> Result<A, NoReply> {
        let body = codec::encode(VERSION, &question).map_err(NoReply::Unheard)?;
        let call = GroupCall { asker: self, cx, group: Arc::clone(question.group()) };
        let (mut tried, mut has_searched) = (BTreeSet::new(), false);
        let mut reason = "nobody knows where the group is".to_owned();
        while !self.left(cx).is_zero() {
            let Some((contact, is_proven)) = call.next(&tried) else {
                if std::mem::replace(&mut has_searched, true) {
                    break;
                }
                call.search().await;
                continue;
            };
            tried.insert(contact.clone());
            match call.put_to(contact, is_proven, body.clone()).await {
                Err(NoReply::Unheard(why)) => reason = why,
                ended => return ended,
            }
        }
        Err(NoReply::Unheard(reason))
    }

    /// Tells whether anybody is known who is said to be a member of a group.
    pub fn knows(&self, group: &str) -> bool {
        let now = self.kit.clock.monotonic();
        !self.known.lock().contacts(now, group).is_empty()
    }

    fn left(&self, cx: Context) -> Duration {
        let now = self.kit.clock.monotonic();
        cx.deadline.map_or(LIMIT, |deadline| Duration::from_micros(deadline.since(now)))
    }
}

/// One request to another group.
struct GroupCall<'a> {
    asker: &'a GroupAsker,
    cx: Context,
    group: GroupName,
}

fn nameless() -> NoReply {
    NoReply::Unheard("this node has no group that it can speak for".to_owned())
}

impl GroupCall<'_> {
    /// Returns whom to try next, and whether it has shown that it is a member.
    fn next(&self, tried: &BTreeSet<Contact>) -> Option<(Contact, bool)> {
        let GroupAsker { kit, own, overlay, known, .. } = self.asker;
        let now = kit.clock.monotonic();
        let first = |known: &Neighbours| {
            let mut contacts = known.contacts(now, &self.group).into_iter();
            contacts.find(|(contact, _)| !tried.contains(contact))
        };
        let found = first(&known.lock());
        if found.is_some() {
            return found;
        }
        let offers = overlay.known(own.view.load().this.position).into_iter();
        let mut known = known.lock();
        for offer in offers.filter(|offer| offer.group == *self.group) {
            let contact = Contact { node: offer.super_peer, peer: offer.peer };
            known.hear(now, &self.group, contact);
        }
        first(&known)
    }

    /// Asks the network who belongs to the group.
    async fn search(&self) {
        let GroupAsker { kit, own, overlay, known, .. } = self.asker;
        let (near, name) = (own.view.load().this.position, Arc::clone(&self.group));
        let enough = move |found: &FoundGroups| found.is_there(&name);
        let window = self.asker.left(self.cx).min(SEARCH_LIMIT);
        let found = overlay.find(near, window, Box::new(enough)).await;
        let now = kit.clock.monotonic();
        let places = found.whereabouts.into_iter().filter(|place| place.group == *self.group);
        let mut known = known.lock();
        for place in places {
            known.hear(now, &self.group, Contact { node: place.node, peer: place.peer });
        }
    }

    /// Puts the question to whoever is at an address, once each has shown the other who it is.
    async fn put_to<A: DeserializeOwned>(
        &self,
        mut contact: Contact,
        is_proven: bool,
        body: Bytes,
    ) -> Result<A, NoReply> {
        if !is_proven {
            contact.node = self.meet(&contact).await?;
        }
        for _ in 0..2 {
            match self.send(&contact, body.clone()).await? {
                NeighbourAnswer::Answer(answer) => return Ok(answer),
                // It has been started again since, or this node has another group.
                NeighbourAnswer::WhoAsks => contact.node = self.meet(&contact).await?,
                NeighbourAnswer::Member(_) | NeighbourAnswer::NotHere => break,
            }
        }
        self.asker.known.lock().forget(&self.group, &contact.node);
        Err(NoReply::Unheard(format!("{} is no member any more", contact.node)))
    }

    /// Shows whoever is at an address who asks, has it show that it is a member, and says which one.
    async fn meet(&self, contact: &Contact) -> Result<NodeId, NoReply> {
        let word = self.asker.own.introduction().map(Box::new).ok_or_else(nameless)?;
        let group = Arc::clone(&self.group);
        let question = NeighbourQuestion::<()>::Introduce { group, word };
        let body = codec::encode(VERSION, &question).map_err(NoReply::Unheard)?;
        let limit = self.asker.left(self.cx).min(MEET_LIMIT);
        let asked = self.asker.transport.ask_address(
            contact.peer.clone(),
            self.asker.service,
            self.cx.trace,
            body,
            limit,
        );
        let answered = asked.await;
        let (now, mut known) = (self.asker.kit.clock.monotonic(), self.asker.known.lock());
        let (node, answer) = answered.map_err(|error| {
            known.miss(now, &self.group, &contact.node);
            NoReply::Unheard(error.to_string())
        })?;
        if let Ok(NeighbourAnswer::<()>::Member(signed)) = codec::decode(VERSION, &answer)
            && signed.word.node == node
            && signed.word.group == self.group
            && signed.is_true()
        {
            if node != contact.node {
                known.forget(&self.group, &contact.node);
            }
            known.meet(now, &signed.word, contact.peer.clone());
            return Ok(node);
        }
        known.forget(&self.group, &contact.node);
        Err(NoReply::Unheard(format!("{node} at {} is no member", contact.peer)))
    }

    async fn send<A: DeserializeOwned>(
        &self,
        contact: &Contact,
        body: Bytes,
    ) -> Result<NeighbourAnswer<A>, NoReply> {
        let (peer, trace, limit) = (contact.peer.clone(), self.cx.trace, self.asker.left(self.cx));
        let asked = self.asker.transport.ask_address(peer, self.asker.service, trace, body, limit);
        let answered = asked.await;
        let now = self.asker.kit.clock.monotonic();
        let mut known = self.asker.known.lock();
        match answered {
            Ok((node, bytes)) if node == contact.node => {
                codec::decode(VERSION, &bytes).map_err(NoReply::Unanswered)
            }
            // Another node has come to this address. It may be a member too, and have done it.
            Ok((node, _)) => {
                known.forget(&self.group, &contact.node);
                let reason = format!("{node} answered in place of {}", contact.node);
                Err(NoReply::Unanswered(reason))
            }
            // It may have done it, and not be able to say so.
            Err(error @ LinkError::Refused { .. }) => Err(NoReply::Unanswered(error.to_string())),
            Err(error) => {
                known.miss(now, &self.group, &contact.node);
                let is_sent =
                    matches!(error, LinkError::Broken { .. } | LinkError::TimedOut { .. });
                let why = error.to_string();
                Err(if is_sent { NoReply::Unanswered(why) } else { NoReply::Unheard(why) })
            }
        }
    }
}
