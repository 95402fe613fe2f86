//! Passes a subject's chosen tracking to the dispatcher that needs it, which then needs no round to learn it (trigger rule 5, history rule 2).
//!
//! Invariant: a tracking is passed on only with the proposer's knowledge that a quorum has accepted its ballot. After a lost notice, the dispatcher runs that round.

use super::round::Round;
use crate::{
    model::{node_id::NodeId, object::ObjectId},
    register::{
        Ballot, PaxosMessage, RegisterEffect, Registers, StepContext,
        acceptor::pending_writes::OnDurable,
    },
    trigger::{ChosenTracking, Tracking},
};

impl Registers {
    /// Announces a round's chosen value: changed events to the responsible replica, and a list that is due to this node.
    pub(super) fn announce_chosen(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        round: &Round,
        chosen: &Tracking,
    ) {
        let before = round.base.as_ref().map_or(Tracking::NONE, |base| base.lineage.tracking());
        let has_other_events = !chosen.has_events_of(before);
        let is_flush_due = chosen.is_flush_due(step.now.wall);
        if !has_other_events && !is_flush_due {
            return;
        }
        let this = self.owner.node;
        let is_reachable = |node: &NodeId| *node == this || step.env.is_reachable(*node);
        let responsible = round.set.nodes().map(|(_, node)| node).find(is_reachable);
        let flushes_here = is_flush_due && round.set.index_of(this).is_some();
        if flushes_here || responsible == Some(this) {
            self.learn(step, id, round.ballot, flushes_here);
        }
        // Two flushes of one list would compete for the subject and its segment.
        let wants_flush = is_flush_due && !flushes_here;
        if let Some(to) = responsible.filter(|node| *node != this)
            && (has_other_events || wants_flush)
        {
            let notice = PaxosMessage::Chosen { id: id.clone(), ballot: round.ballot, wants_flush };
            self.send(to, notice, round.trace);
        }
    }

    /// Does the same for a sole replica's write, which is chosen once it is durable.
    pub(super) fn announce_written(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        before: &Tracking,
        written: &Tracking,
    ) {
        let wants_flush = written.is_flush_due(step.now.wall);
        if !written.has_events_of(before) || wants_flush {
            self.learn_when_durable(id, written, wants_flush);
        }
    }

    /// Handles the knowledge that a ballot is chosen. The local replica may have another value.
    pub(in crate::register) fn learn(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        ballot: Ballot,
        wants_flush: bool,
    ) {
        if let Ok(Some(held)) = self.acceptor.register(step, id)
            && held.accepted == ballot
            && held.value.is_readable()
        {
            self.learn_when_durable(id, held.lineage.tracking(), wants_flush);
        }
    }

    /// The dispatcher compares the tracking with the store's.
    fn learn_when_durable(&mut self, id: &ObjectId, tracking: &Tracking, wants_flush: bool) {
        let chosen = ChosenTracking { id: id.clone(), tracking: tracking.clone(), wants_flush };
        self.when_durable(self.acceptor.pending_writes().pending(id), OnDurable::Learn(chosen));
    }

    /// Passes a durable tracking to the dispatcher, unless a later write has other events. The disk may have been so
    /// slow that the tracking's events are acknowledged already.
    pub(in crate::register) fn pass_on(&mut self, chosen: ChosenTracking) {
        let is_current =
            self.acceptor.pending_writes().newest(&chosen.id).is_none_or(|(newest, _)| {
                newest.is_some_and(|it| it.lineage.tracking().has_events_of(&chosen.tracking))
            });
        if is_current {
            self.output.emit(RegisterEffect::Learned(chosen));
        }
    }
}
