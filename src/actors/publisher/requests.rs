//! The publisher's requests: one signed batch to each holder.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;

use super::{PublisherArgs, batch::Results, is_member};
use nomad_core::{
    group::{credentials::GroupCredentials, view::View},
    home::{
        holder_message::{
            CopyOutcome, HOLDERS, HolderRequest, HolderResponse, HomeClaim, PublishedObject,
            PublishedValue, StatementError,
        },
        known_peers::closest_among,
        publisher::{PublishOutcome, PublishResult},
        signed_batch::{HashedCopy, SignedBatch},
    },
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
};
use nomad_ports::{Clock, holders::ClosestNodes};

/// Timeout of a request to a holder.
pub(super) const HOLDER_TIMEOUT: Duration = Duration::from_secs(5);
/// The same while a transfer waits, and for how long such requests then avoid a silent node.
const URGENT_TIMEOUT: Duration = Duration::from_secs(2);
const AVOID_US: u64 = 30_000_000;
/// The number of copies that are to be outside a zone on which the home depends (home rule 15).
const ZONE_COPIES: usize = 2;
/// Approximate size of a batch's certificate and signature.
pub(super) const SIGNATURE_BYTES: usize = 200;

/// What the requests of one batch share.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    pub clock: &'a dyn Clock,
    pub credentials: &'a GroupCredentials,
    /// Whether a transfer waits. The next closest nodes then stand in for those that were just silent:
    /// the overlay notices a silent node only after a minute.
    pub is_urgent: bool,
}

/// The nodes whose last request has failed, and when.
#[derive(Debug, Default)]
pub struct SilentNodes(Mutex<BTreeMap<NodeId, MonotonicUs>>);

impl SilentNodes {
    /// Returns those that the sender avoids.
    pub(super) fn avoided_by(&self, sender: Sender<'_>) -> Vec<NodeId> {
        let (now, mut nodes) = (sender.clock.monotonic(), self.0.lock());
        nodes.retain(|_, at| now.since(*at) < AVOID_US);
        nodes.keys().copied().filter(|_| sender.is_urgent).collect()
    }
}

/// A copy that is ready to be sent.
pub(super) struct Publication {
    pub record: PublishedObject,
    /// Nodes that have it already.
    pub up_to_date: Vec<NodeId>,
    /// The home of a copy that this node has as a holder. Two groups that publish only to each
    /// other can detect a fork in no other way.
    pub other_home: Option<HomeClaim>,
}

impl Publication {
    pub fn new(record: PublishedObject) -> Self {
        Self { record, up_to_date: Vec::new(), other_home: None }
    }
}

/// The nodes that get an object's copy.
pub(super) struct Recipients {
    pub holders: Vec<NodeId>,
    /// Nodes in other zones. An adoption may not ask them, so their copies do not complete a publication.
    pub extra: Vec<NodeId>,
    /// See [`ClosestNodes::is_guess`].
    pub is_guess: bool,
}

impl Recipients {
    pub fn all(&self) -> impl Iterator<Item = NodeId> {
        self.holders.iter().chain(&self.extra).copied()
    }
}

impl PublisherArgs {
    pub(super) async fn recipients(
        &self,
        id: &ObjectId,
        view: &View,
        avoided: &[NodeId],
        at_risk: &BTreeSet<NodeId>,
    ) -> Recipients {
        let ClosestNodes { nodes, is_guess } = self.holders.closest(id).await;
        let mut holders = Vec::from_iter(nodes.into_iter().filter(|it| !is_member(view, it)));
        if !holders.iter().all(|node| avoided.contains(node)) {
            holders.retain(|node| !avoided.contains(node));
        }
        let farther = holders.split_off(HOLDERS.min(holders.len()));
        let lacking =
            ZONE_COPIES.saturating_sub(holders.iter().filter(|it| !at_risk.contains(it)).count());
        let extra = farther.into_iter().filter(|it| !at_risk.contains(it)).take(lacking).collect();
        Recipients { holders, extra, is_guess }
    }

    /// Replaces the copies that members of this group hold of the objects' former homes, with records
    /// that have no value. Returns whether enough members have stored them all (home rule 9).
    pub(super) async fn supersede(&self, sender: Sender<'_>, records: &[PublishedObject]) -> bool {
        let (view, avoided) = (self.own.view.load_full(), self.status.silent.avoided_by(sender));
        let (mut tallies, mut by_member) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for record in records {
            let record = record.without_value().unwrap_or_else(|| record.clone());
            let members = view.members().map(|it| it.node).filter(|it| !avoided.contains(it));
            let members = closest_among(&record.id, members, HOLDERS);
            tallies.insert(
                record.id.clone(),
                PublishOutcome::new(record.claim.clone(), members.len()),
            );
            let copy = HashedCopy::new(record);
            for member in members {
                by_member.entry(member).or_default().push(copy.clone());
            }
        }
        let sends = by_member.iter().map(|(node, copies)| self.send_to(sender, *node, copies));
        for (copies, (outcomes, _)) in by_member.values().zip(join_all(sends).await) {
            for (record, outcome) in copies.iter().map(HashedCopy::record).zip(outcomes) {
                tallies.get_mut(&record.id).into_iter().for_each(|tally| tally.add(&outcome));
            }
        }
        tallies.values().all(PublishOutcome::is_done)
    }

    /// Sends copies to their holders. Returns a result for each, and the bytes sent.
    pub(super) async fn send(
        &self,
        sender: Sender<'_>,
        publications: Vec<Publication>,
    ) -> (Results, u64) {
        let (view, avoided) = (self.own.view.load_full(), self.status.silent.avoided_by(sender));
        let (mut results, mut tallies) = (Results::new(), BTreeMap::new());
        let mut by_holder = BTreeMap::<_, Vec<_>>::new();
        let (at_risk, mut extra) = (self.nodes_at_risk(&view), BTreeSet::new());
        for Publication { record, up_to_date, other_home } in publications {
            let copy = HashedCopy::new(record);
            let record = copy.record();
            let Recipients { mut holders, extra: farther, is_guess } =
                self.recipients(&record.id, &view, &avoided, &at_risk).await;
            for node in farther.into_iter().filter(|node| !up_to_date.contains(node)) {
                by_holder.entry(node).or_default().push(copy.clone());
                extra.insert((node, record.id.clone()));
            }
            if holders.is_empty() {
                results.push((record.id.clone(), PublishResult::Failed));
                continue;
            }
            let is_held = holders.extract_if(.., |node| up_to_date.contains(node)).count() > 0;
            let mut tally = PublishOutcome::new(record.claim.clone(), holders.len());
            if is_held || matches!(record.copy, PublishedValue::Tombstone) {
                tally.set_covered();
            }
            other_home.iter().for_each(|claim| tally.add_rival(claim));
            tallies.insert(record.id.clone(), (tally, is_guess));
            holders
                .into_iter()
                .for_each(|node| by_holder.entry(node).or_default().push(copy.clone()));
        }
        let sends = by_holder.iter().map(|(node, copies)| self.send_to(sender, *node, copies));
        let (responses, mut bytes) = (join_all(sends).await, 0);
        for ((node, copies), (outcomes, sent_bytes)) in by_holder.iter().zip(responses) {
            bytes += sent_bytes as u64;
            let outcomes = copies.iter().map(HashedCopy::record).zip(outcomes);
            for (record, outcome) in
                outcomes.filter(|(it, _)| !extra.contains(&(*node, it.id.clone())))
            {
                tallies.get_mut(&record.id).into_iter().for_each(|(tally, _)| tally.add(&outcome));
            }
        }
        for (id, (tally, is_guess)) in tallies {
            // In a large network, no reader would find the copies at nodes that were only guessed.
            let result = if is_guess { PublishResult::Failed } else { tally.result() };
            if let Some(rival) = tally.rival {
                self.registers.check_fork(id.clone(), rival);
            }
            results.push((id, result));
        }
        (results, bytes)
    }

    /// Returns the nodes that are known to share a zone whose loss would cost this group its majority.
    pub(super) fn nodes_at_risk(&self, view: &View) -> BTreeSet<NodeId> {
        let Some(zones) = view.critical_zones().filter(|zones| !zones.is_empty()) else {
            return BTreeSet::new();
        };
        let network = self.tables.status();
        let listed = network.table.iter().flat_map(|table| table.live_groups());
        let nodes =
            listed.filter_map(|(_, entry)| entry.info.as_ref()).flat_map(|it| &it.profile.zones);
        nodes.filter(|(_, zone)| zones.contains(zone)).map(|(node, _)| *node).collect()
    }

    /// Sends copies to one holder. Returns their outcomes, or none, and the bytes sent.
    async fn send_to(
        &self,
        sender: Sender<'_>,
        node: NodeId,
        copies: &[HashedCopy],
    ) -> (Vec<CopyOutcome>, usize) {
        let mut bytes = batch_bytes(copies);
        let mut outcomes = self.ask(sender, node, copies).await;
        let mut pointers = Vec::new();
        for (record, outcome) in copies.iter().map(HashedCopy::record).zip(&mut outcomes) {
            match outcome {
                // A holder without space for the value stores only its location.
                CopyOutcome::Full => pointers.extend(record.without_value().map(HashedCopy::new)),
                CopyOutcome::Rival(other) => {
                    if let Err(fault) = other.check(&record.id, sender.clock.wall()) {
                        self.holders.report_invalid(node, fault);
                        *outcome = CopyOutcome::Unavailable;
                    }
                }
                CopyOutcome::Stored | CopyOutcome::Rejected(_) | CopyOutcome::Unavailable => {}
            }
        }
        if !pointers.is_empty() {
            bytes += batch_bytes(&pointers);
            self.ask(sender, node, &pointers).await;
        }
        (outcomes, bytes)
    }

    async fn ask(
        &self,
        Sender { clock, credentials, is_urgent }: Sender<'_>,
        node: NodeId,
        copies: &[HashedCopy],
    ) -> Vec<CopyOutcome> {
        let count = copies.len();
        let Some(batch) = SignedBatch::of_hashed(copies, credentials) else { return Vec::new() };
        let request = HolderRequest::Publish(Box::new(batch));
        // A node that is asked although it was silent has no substitute, and may only be slow.
        let is_brief = is_urgent && !self.status.silent.0.lock().contains_key(&node);
        let timeout = if is_brief { URGENT_TIMEOUT } else { HOLDER_TIMEOUT };
        let response = self.holders.ask(node, request, timeout).await;
        match response.is_ok() {
            true => self.status.silent.0.lock().remove(&node),
            false => self.status.silent.0.lock().insert(node, clock.monotonic()),
        };
        match response {
            Ok(HolderResponse::Stored(outcomes)) if outcomes.len() == count => return outcomes,
            Ok(HolderResponse::Refused { reason, .. }) | Err(reason) => {
                tracing::debug!(holder = %node, count, reason, "a holder did not accept a batch");
            }
            Ok(_) => self.holders.report_invalid(node, StatementError::Malformed),
        }
        Vec::new()
    }
}

fn batch_bytes(copies: &[HashedCopy]) -> usize {
    SIGNATURE_BYTES + copies.iter().map(|copy| copy.record().size_bytes()).sum::<usize>()
}
