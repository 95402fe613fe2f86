//! What the publisher sends: records of the group's objects, and what this node holds to nodes that hold from now on.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::PublisherArgs;
use nomad_core::{
    home::{
        GroupName, HomeEpoch, HomeStep, Stance,
        message::{HolderAnswer, HolderRequest, ObjectEntry, Record, Signed},
        publisher::{Farewell, Legacy, PublicationEnd, record_of},
    },
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
    register::{RegisterOrder, RegisterOutcome},
};
use nomad_ports::{Clock, holders::bytes_of};

/// How long the group may take to say what an object is.
const READ_US: u64 = 2_000_000;
/// How long a move to another group may take.
const GIVE_US: u64 = 30_000_000;
/// How long a holder may take.
const HOLDER_LIMIT: Duration = Duration::from_secs(5);

impl PublisherArgs {
    /// Publishes an object as a quorum of the group has it. Returns the bytes that it took, and whether nothing is left to be done.
    pub(super) async fn publish(&self, clock: &dyn Clock, id: &ObjectId) -> (u64, bool) {
        // A step that changes nothing: what it answers is true, also of what no client can read here.
        let look = RegisterOrder::Home(HomeStep::Refuse { epoch: HomeEpoch::NONE });
        let deadline = clock.monotonic().plus_us(READ_US);
        let trace = TraceContext::default();
        let looked = self.rounds.run(id.clone(), look, trace, deadline).await;
        let RegisterOutcome::Stands(standing) = looked else { return (0, false) };
        let heir = self.own.view.load().group().and_then(|table| table.closing.clone());
        if let Some(heir) = heir {
            return (0, self.give_away(clock, id, Farewell::of(&standing), heir.into()).await);
        }
        if matches!(standing.tenure.stance, Stance::Sealed { .. }) {
            // On its way it is nobody's to publish, and its holders may not know of it yet.
            return (0, false);
        }
        let deed = self.own.log.borrow().deed.clone();
        let Some(deed) = deed else { return (0, false) };
        let (group, at) = (deed.group().into(), clock.wall());
        let Some(record) = record_of(id, group, *standing, at, (self.mode, self.inline_bytes))
        else {
            return (0, true);
        };
        let (home, shorter) = (record.entry.clone(), record.without_value());
        let request = |record: Record| {
            let entry = ObjectEntry { id: id.clone(), entry: record.entry.clone() };
            let (entry, record) = Signed::new(entry, &deed).zip(Signed::new(record, &deed))?;
            Some(HolderRequest::Publish { entry, record: Box::new(record) })
        };
        let Some(whole) = request(record) else { return (0, false) };
        let (holders, reserves) = (self.holders.closest(id).await, self.reserves(id));
        let nodes = [&holders[..], &reserves].concat();
        let (mut answers, mut bytes) =
            (self.tell_all(&nodes, &whole).await, self.cost(&nodes, &whole));
        // Whoever has no room for the value remembers where it is.
        let is_refused =
            |(_, answer): &(_, _)| matches!(answer, HolderAnswer::Refused { fault: None, .. });
        let full: Vec<_> =
            answers.iter().filter(|answer| is_refused(answer)).map(|(node, _)| *node).collect();
        if !full.is_empty()
            && let Some(shorter) = shorter.and_then(request)
        {
            answers.retain(|answer| !is_refused(answer));
            answers.extend(self.tell_all(&full, &shorter).await);
            bytes += self.cost(&full, &shorter);
        }
        // A reserve that is away is not waited for: claims ask the holders alone.
        let answers = answers.iter().filter(|(node, _)| holders.contains(node));
        let answers = answers.map(|(_, answer)| answer);
        let PublicationEnd { is_done, rival } = PublicationEnd::of(&home, holders.len(), answers);
        if let Some(rival) = rival {
            self.rounds.compare(id.clone(), rival);
        }
        (bytes, is_done)
    }

    /// Returns who is to have a copy of an object besides its holders, for these may all go with this group.
    fn reserves(&self, id: &ObjectId) -> Vec<NodeId> {
        let (view, roster) = (self.own.view.load(), self.holders.roster());
        let roster = Arc::clone(&roster.borrow());
        let is_member = |node: &NodeId| view.members().any(|member| member.node == *node);
        roster.reserves(id, is_member)
    }

    /// Gives an object away, for the group ends (home rule 19). Returns whether nothing is left to be done about it.
    async fn give_away(
        &self,
        clock: &dyn Clock,
        id: &ObjectId,
        left: Farewell,
        heir: GroupName,
    ) -> bool {
        if left.is_here {
            let deadline = clock.monotonic().plus_us(GIVE_US);
            let gone = self.rounds.give_away(id.clone(), heir, TraceContext::default(), deadline);
            if !gone.await {
                return false;
            }
        }
        if left.is_owed {
            self.rounds.settle(vec![id.clone()]);
        }
        !left.is_owed
    }

    /// Hands over what this node holds of an object. Returns what is left to be done, and the bytes that it took.
    pub(super) async fn hand_over(&self, mut legacy: Legacy) -> (Legacy, u64) {
        let (store, id) = (self.store.clone(), legacy.id.clone());
        let page = match tokio::task::spawn_blocking(move || store.page(&id)).await {
            Ok(Ok(Some(page))) => page,
            // There is nothing any more.
            Ok(Ok(None)) => return (Legacy { to: Vec::new(), ..legacy }, 0),
            _ => return (legacy, 0),
        };
        let record = page.record.filter(|_| legacy.with_record);
        let request = HolderRequest::HandOver { entries: page.entries, record };
        let bytes = self.cost(&legacy.to, &request);
        let answers = self.tell_all(&legacy.to, &request).await;
        // One that refuses would do so again.
        legacy.to.retain(|node| answers.iter().all(|(answered, _)| answered != node));
        (legacy, bytes)
    }

    async fn tell_all(
        &self,
        nodes: &[NodeId],
        request: &HolderRequest,
    ) -> Vec<(NodeId, HolderAnswer)> {
        let tell = async |node: NodeId| {
            let answer = self.holders.ask(node, request.clone(), HOLDER_LIMIT).await;
            if let Err(reason) | Ok(HolderAnswer::Refused { reason, .. }) = &answer {
                tracing::debug!(holder = %node, object = ?request.id(), reason, "a holder does not take it");
            }
            Some((node, answer.ok()?))
        };
        join_all(nodes.iter().map(|node| tell(*node))).await.into_iter().flatten().collect()
    }

    /// What it takes to tell this to nodes; nothing for this one.
    fn cost(&self, nodes: &[NodeId], request: &HolderRequest) -> u64 {
        let me = self.own.view.load().this.node;
        let others = nodes.iter().filter(|node| **node != me).count();
        (others * bytes_of(request)) as u64
    }
}
