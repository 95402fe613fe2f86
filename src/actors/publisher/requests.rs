//! The publisher's requests: one signed batch to each holder.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;

use super::{PublisherArgs, batch::Results, is_member};
use nomad_core::{
    group::credentials::GroupCredentials,
    home::{
        holder_message::{
            CopyOutcome, HOLDERS, HolderRequest, HolderResponse, HomeClaim, PublishedObject,
            StatementError,
        },
        publisher::{PublishOutcome, PublishResult},
        signed_batch::SignedBatch,
    },
    model::node_id::NodeId,
};
use nomad_ports::{Clock, holders::ClosestNodes};

/// Timeout of a request to a holder.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(5);
/// Approximate size of a batch's certificate and signature.
const SIGNATURE_BYTES: usize = 200;

/// A copy that is ready to be sent.
pub(super) struct Publication {
    pub record: PublishedObject,
    /// Nodes that have it already.
    pub up_to_date: Vec<NodeId>,
    /// The home of a copy that this node has as a holder. Two groups that publish only to each
    /// other can detect a fork in no other way.
    pub other_home: Option<HomeClaim>,
}

impl PublisherArgs {
    /// Sends copies to their holders. Returns a result for each, and the bytes sent.
    pub(super) async fn send(
        &self,
        clock: &dyn Clock,
        credentials: &GroupCredentials,
        publications: Vec<Publication>,
    ) -> (Results, u64) {
        let view = self.own.view.load_full();
        let (mut results, mut tallies) = (Results::new(), BTreeMap::new());
        let mut by_holder = BTreeMap::<_, Vec<_>>::new();
        for Publication { record, up_to_date, other_home } in publications {
            let ClosestNodes { nodes, is_guess } = self.holders.closest(&record.id).await;
            let mut holders: Vec<_> =
                nodes.into_iter().filter(|node| !is_member(&view, node)).take(HOLDERS).collect();
            if holders.is_empty() {
                results.push((record.id, PublishResult::Failed));
                continue;
            }
            holders.retain(|node| !up_to_date.contains(node));
            let mut tally = PublishOutcome::new(record.claim.clone(), holders.len());
            other_home.iter().for_each(|claim| tally.add_rival(claim));
            tallies.insert(record.id.clone(), (tally, is_guess));
            holders
                .into_iter()
                .for_each(|node| by_holder.entry(node).or_default().push(record.clone()));
        }
        let sends = by_holder
            .iter()
            .map(|(node, records)| self.send_to(clock, credentials, *node, records));
        let (responses, mut bytes) = (join_all(sends).await, 0);
        for (records, (outcomes, sent_bytes)) in by_holder.values().zip(responses) {
            bytes += sent_bytes as u64;
            for (record, outcome) in records.iter().zip(outcomes) {
                tallies.get_mut(&record.id).into_iter().for_each(|(tally, _)| tally.add(&outcome));
            }
        }
        for (id, (tally, is_guess)) in tallies {
            // In a large network, no reader would find the copies at nodes that were only guessed.
            let is_done = tally.is_done() && !is_guess;
            let result = if is_done { PublishResult::Done } else { PublishResult::Failed };
            if let Some(rival) = tally.rival {
                self.registers.check_fork(id.clone(), rival);
            }
            results.push((id, result));
        }
        (results, bytes)
    }

    /// Sends copies to one holder. Returns their outcomes, or none, and the bytes sent.
    async fn send_to(
        &self,
        clock: &dyn Clock,
        credentials: &GroupCredentials,
        node: NodeId,
        records: &[PublishedObject],
    ) -> (Vec<CopyOutcome>, usize) {
        let mut bytes = batch_bytes(records);
        let mut outcomes = self.ask(credentials, node, records.to_vec()).await;
        let mut pointers = Vec::new();
        for (record, outcome) in records.iter().zip(&mut outcomes) {
            match outcome {
                // A holder without space for the value stores only its location.
                CopyOutcome::Full => pointers.extend(record.without_value()),
                CopyOutcome::Rival(other) => {
                    if let Err(fault) = other.check(&record.id, clock.wall()) {
                        self.holders.report_invalid(node, fault);
                        *outcome = CopyOutcome::Unavailable;
                    }
                }
                CopyOutcome::Stored | CopyOutcome::Rejected(_) | CopyOutcome::Unavailable => {}
            }
        }
        if !pointers.is_empty() {
            bytes += batch_bytes(&pointers);
            self.ask(credentials, node, pointers).await;
        }
        (outcomes, bytes)
    }

    async fn ask(
        &self,
        credentials: &GroupCredentials,
        node: NodeId,
        records: Vec<PublishedObject>,
    ) -> Vec<CopyOutcome> {
        let count = records.len();
        let Some(batch) = SignedBatch::new(records, credentials) else { return Vec::new() };
        let request = HolderRequest::Publish(Box::new(batch));
        match self.holders.ask(node, request, HOLDER_TIMEOUT).await {
            Ok(HolderResponse::Stored(outcomes)) if outcomes.len() == count => return outcomes,
            Ok(HolderResponse::Refused { reason, .. }) | Err(reason) => {
                tracing::debug!(holder = %node, count, reason, "a holder did not accept a batch");
            }
            Ok(_) => self.holders.report_invalid(node, StatementError::Malformed),
        }
        Vec::new()
    }
}

fn batch_bytes(records: &[PublishedObject]) -> usize {
    SIGNATURE_BYTES + records.iter().map(PublishedObject::size_bytes).sum::<usize>()
}
