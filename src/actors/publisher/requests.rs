//! The publisher's requests to holders: publication of the group's objects, and handoff of location
//! records to new holders.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::PublisherArgs;
use nomad_core::{
    home::{
        GroupName, HomeEpoch, OwnershipChange, OwnershipPhase,
        holder_message::{HolderRequest, HolderResponse, ObjectClaim, PublishedObject, Signed},
        publisher::{DrainTask, HandoffRecord, PublishOutcome, build_record},
    },
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
    register::{RegisterOp, RegisterOutcome},
};
use nomad_ports::{Clock, holders::estimated_size_bytes};

/// Timeout of the quorum read of an object.
const READ_TIMEOUT_US: u64 = 2_000_000;
/// Timeout of a transfer to another group.
const TRANSFER_TIMEOUT_US: u64 = 30_000_000;
/// Timeout of a request to a holder.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(5);

impl PublisherArgs {
    /// Publishes an object as a quorum of the group has it. Returns the bytes sent, and whether the
    /// object needs no further work.
    pub(super) async fn publish(&self, clock: &dyn Clock, id: &ObjectId) -> (u64, bool) {
        // A no-op ownership change: it returns the true state, even of an object that clients
        // cannot read here.
        let query = RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
        let deadline = clock.monotonic().plus_us(READ_TIMEOUT_US);
        let trace = TraceContext::default();
        let outcome = self.registers.run(id.clone(), query, trace, deadline).await;
        let RegisterOutcome::Ownership(state) = outcome else { return (0, false) };
        let successor = self.own.view.load().group().and_then(|table| table.draining_into.clone());
        if let Some(successor) = successor {
            return (
                0,
                self.transfer_out(clock, id, DrainTask::from_state(&state), successor.into()).await,
            );
        }
        if matches!(state.ownership.phase, OwnershipPhase::Sealed { .. }) {
            // No group publishes an object during its transfer, and its holders may not know of it
            // yet.
            return (0, false);
        }
        let credentials = self.own.log.borrow().credentials.clone();
        let Some(credentials) = credentials else { return (0, false) };
        let (group, at) = (credentials.group().into(), clock.wall());
        let Some(record) = build_record(id, group, *state, at, (self.mode, self.inline_bytes))
        else {
            return (0, true);
        };
        let (home, pointer) = (record.claim.clone(), record.without_value());
        let request = |record: PublishedObject| {
            let claim = ObjectClaim { id: id.clone(), claim: record.claim.clone() };
            let (claim, record) =
                Signed::new(claim, &credentials).zip(Signed::new(record, &credentials))?;
            Some(HolderRequest::Publish { claim, record: Box::new(record) })
        };
        let Some(whole) = request(record) else { return (0, false) };
        let (holders, extra) = (self.holders.closest(id).await, self.extra_holders(id));
        let nodes = [&holders[..], &extra].concat();
        let (mut responses, mut bytes) =
            (self.send_to_all(&nodes, &whole).await, self.cost_bytes(&nodes, &whole));
        // A holder without space for the value stores only its location.
        let is_refused = |(_, response): &(_, _)| {
            matches!(response, HolderResponse::Refused { fault: None, .. })
        };
        let full: Vec<_> = responses
            .iter()
            .filter(|response| is_refused(response))
            .map(|(node, _)| *node)
            .collect();
        if !full.is_empty()
            && let Some(pointer) = pointer.and_then(request)
        {
            responses.retain(|response| !is_refused(response));
            responses.extend(self.send_to_all(&full, &pointer).await);
            bytes += self.cost_bytes(&full, &pointer);
        }
        // Only the regular holders have to acknowledge: claims never consult the extra ones.
        let responses = responses.iter().filter(|(node, _)| holders.contains(node));
        let responses = responses.map(|(_, response)| response);
        let PublishOutcome { is_done, rival } =
            PublishOutcome::from_responses(&home, holders.len(), responses);
        if let Some(rival) = rival {
            self.registers.check_fork(id.clone(), rival);
        }
        (bytes, is_done)
    }

    /// Returns the nodes that get a copy besides the object's holders, which might all be lost
    /// together with this group.
    fn extra_holders(&self, id: &ObjectId) -> Vec<NodeId> {
        let (view, known_peers) = (self.own.view.load(), self.holders.known_peers());
        let known_peers = Arc::clone(&known_peers.borrow());
        let is_member = |node: &NodeId| view.members().any(|member| member.node == *node);
        known_peers.extra_holders(id, is_member)
    }

    /// Transfers an object out of a draining group (home rule 19). Returns whether it needs no
    /// further work.
    async fn transfer_out(
        &self,
        clock: &dyn Clock,
        id: &ObjectId,
        task: DrainTask,
        successor: GroupName,
    ) -> bool {
        if task.needs_transfer {
            let deadline = clock.monotonic().plus_us(TRANSFER_TIMEOUT_US);
            let gone =
                self.registers.transfer(id.clone(), successor, TraceContext::default(), deadline);
            if !gone.await {
                return false;
            }
        }
        if task.has_receipts {
            self.registers.release_receipts(vec![id.clone()]);
        }
        !task.has_receipts
    }

    /// Hands off an object's location record. Returns the remaining handoff and the bytes sent.
    pub(super) async fn send_handoff(&self, mut handoff: HandoffRecord) -> (HandoffRecord, u64) {
        let (store, id) = (self.store.clone(), handoff.id.clone());
        let location = match tokio::task::spawn_blocking(move || store.location_record(&id)).await {
            Ok(Ok(Some(location))) => location,
            // The record no longer exists.
            Ok(Ok(None)) => return (HandoffRecord { to: Vec::new(), ..handoff }, 0),
            _ => return (handoff, 0),
        };
        let record = location.record.filter(|_| handoff.with_record);
        let request = HolderRequest::Handoff { claims: location.claims, record };
        let bytes = self.cost_bytes(&handoff.to, &request);
        let responses = self.send_to_all(&handoff.to, &request).await;
        // A refusal is not retried: it would be repeated.
        handoff.to.retain(|node| responses.iter().all(|(responder, _)| responder != node));
        (handoff, bytes)
    }

    async fn send_to_all(
        &self,
        nodes: &[NodeId],
        request: &HolderRequest,
    ) -> Vec<(NodeId, HolderResponse)> {
        let send = async |node: NodeId| {
            let response = self.holders.ask(node, request.clone(), HOLDER_TIMEOUT).await;
            if let Err(reason) | Ok(HolderResponse::Refused { reason, .. }) = &response {
                tracing::debug!(holder = %node, object = ?request.id(), reason, "a holder did not accept a record");
            }
            Some((node, response.ok()?))
        };
        join_all(nodes.iter().map(|node| send(*node))).await.into_iter().flatten().collect()
    }

    /// Estimates the bytes needed to send a request to `nodes`. This node is not counted.
    fn cost_bytes(&self, nodes: &[NodeId], request: &HolderRequest) -> u64 {
        let me = self.own.view.load().this.node;
        let others = nodes.iter().filter(|node| **node != me).count();
        (others * estimated_size_bytes(request)) as u64
    }
}
