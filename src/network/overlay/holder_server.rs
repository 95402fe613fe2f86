//! This node's request handler as a holder of published copies.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use tokio::sync::oneshot;

use super::{
    holder_service::{MessageDirection, decode, decode_packet},
    state::SharedOverlayState,
};
use nomad_core::{
    group::advert::is_group_name,
    home::{
        GroupName,
        chunks::CHUNK_BYTES,
        holder_message::{
            CopyOutcome, HolderRequest, HolderResponse, INVENTORY_NODES_MAX, StatementError,
        },
        inventory::HomeInventory,
        known_peers::KnownPeers,
        refresh::{RefreshBatch, RefreshOutcome},
        signed_batch::SignedBatch,
    },
    model::{node_id::NodeId, time::UnixMs},
};
use nomad_ports::{
    holders::{HolderDone, HolderJob, LocationStore, RefreshJob},
    object_store::{StoreError, StoreJob},
    spawn_blocking,
};

/// Time budget of an inventory, and the location records read per page.
const INVENTORY_BUDGET_US: u64 = 3_000_000;
const INVENTORY_PAGE: usize = 1_024;

impl SharedOverlayState {
    /// Serves a holder request from a peer. The packet is untrusted.
    pub async fn serve_packet(self: Arc<Self>, from: NodeId, packet: Vec<u8>) -> Vec<u8> {
        let response = match self.whole_request(from, &packet) {
            Ok(request) => self.serve(request).await,
            Err(response) => response,
        };
        self.count_response(from, &response);
        // Encoding cannot fail: the response is built from well-formed messages of bounded size.
        let encode = |response: &HolderResponse| postcard::to_vec(response).unwrap_or_default();
        let message = encode(&response);
        if message.len() <= CHUNK_BYTES || matches!(response, HolderResponse::Chunk(_)) {
            return message;
        }
        let first = self.holders.chunks.lock().send(self.clock.monotonic(), from, message.into());
        encode(&first)
    }

    /// Returns the request that a packet contains or completes, or else the response to the packet.
    fn whole_request(&self, from: NodeId, packet: &[u8]) -> Result<HolderRequest, HolderResponse> {
        let (now, buffers) = (self.clock.monotonic(), &self.holders.chunks);
        match decode_packet(packet).map_err(HolderResponse::refused)? {
            HolderRequest::Chunk(chunk) => {
                let whole = buffers.lock().receive(now, from, &chunk)?;
                decode(&whole.ok_or(HolderResponse::Done)?).map_err(HolderResponse::refused)
            }
            HolderRequest::NextChunk { transfer, offset } => {
                Err(buffers.lock().next_chunk(now, from, transfer, offset))
            }
            request => Ok(request),
        }
    }

    fn count_response(&self, to: NodeId, response: &HolderResponse) {
        let (is_refused, fault) = match response {
            HolderResponse::Refused { fault, .. } => (true, *fault),
            HolderResponse::Stored(outcomes) => {
                let fault = outcomes.iter().find_map(|outcome| match outcome {
                    CopyOutcome::Rejected(fault) => Some(*fault),
                    _ => None,
                });
                (fault.is_some() || outcomes.contains(&CopyOutcome::Full), fault)
            }
            _ => (false, None),
        };
        self.holders.traffic.served.fetch_add(1, Relaxed);
        self.holders.traffic.refused.fetch_add(is_refused.into(), Relaxed);
        fault
            .into_iter()
            .for_each(|fault| self.report_invalid(to, MessageDirection::Request, fault));
    }

    /// Serves a whole request. Signature checks and disk reads run on a blocking thread.
    pub(super) async fn serve(self: &Arc<Self>, request: HolderRequest) -> HolderResponse {
        let (shared, store) = (Arc::clone(self), self.holders.store.get().cloned());
        let served = match (request, store) {
            (HolderRequest::Ping, _) => Ok(HolderResponse::Pong { group: self.own_group() }),
            (_, None) => Ok(HolderResponse::unavailable("this node is starting")),
            (HolderRequest::Publish(batch), Some(store)) => Ok(store_batch(store, *batch).await),
            (HolderRequest::Refresh(batch), Some(store)) => {
                Ok(refresh_copies(store, *batch, self.clock.wall()).await)
            }
            (HolderRequest::Lookup { id, with_value }, Some(store)) => {
                let lookup = move || match store.location_record(&id) {
                    Ok(location) => {
                        let group = shared.own_group();
                        location.unwrap_or_default().into_response(
                            shared.aging_time(),
                            with_value,
                            group,
                        )
                    }
                    Err(error) => HolderResponse::unavailable(error.to_string()),
                };
                spawn_blocking(lookup).await
            }
            (HolderRequest::Inventory { among, .. }, _) if among.len() > INVENTORY_NODES_MAX => {
                Ok(HolderResponse::refused(StatementError::Oversized))
            }
            (HolderRequest::Inventory { group, among }, Some(store)) if is_group_name(&group) => {
                let known_peers = KnownPeers::new(self.node, among);
                spawn_blocking(move || shared.inventory(&*store, &group, &known_peers)).await
            }
            (
                HolderRequest::Inventory { .. }
                | HolderRequest::Chunk(_)
                | HolderRequest::NextChunk { .. },
                _,
            ) => Ok(HolderResponse::refused(StatementError::Malformed)),
        };
        served.unwrap_or_else(|error| HolderResponse::unavailable(error.to_string()))
    }

    fn aging_time(&self) -> UnixMs {
        let now = self.clock.wall();
        self.holders.aging_time.get().map_or(now, |aging_time| aging_time(now))
    }

    fn own_group(&self) -> Option<GroupName> {
        self.own().whereabouts.as_ref().map(|whereabouts| whereabouts.group.as_str().into())
    }

    /// Counts a group's objects for which this node is the closest holder. Runs one at a time,
    /// within a time budget.
    fn inventory(
        &self,
        store: &dyn LocationStore,
        group: &str,
        known_peers: &KnownPeers,
    ) -> HolderResponse {
        let Some(_counting) = self.holders.inventory.try_lock() else {
            return HolderResponse::unavailable(
                "this node is running another inventory; try again in a moment",
            );
        };
        let (begun, mut inventory, mut after) =
            (self.clock.monotonic(), HomeInventory::default(), None);
        loop {
            let locations = match store.location_records(after.as_ref(), INVENTORY_PAGE) {
                Ok(locations) => locations,
                Err(error) => return HolderResponse::unavailable(error.to_string()),
            };
            let Some((last, _)) = locations.last() else {
                return HolderResponse::Inventory(inventory);
            };
            after = Some(last.clone());
            for (id, location) in locations {
                if known_peers.holders(&id).first() == Some(&self.node) {
                    inventory.count(&location, group, self.clock.wall(), self.aging_time());
                }
            }
            if self.clock.monotonic().since(begun) > INVENTORY_BUDGET_US {
                return HolderResponse::Inventory(HomeInventory { is_partial: true, ..inventory });
            }
        }
    }
}

async fn store_batch(store: Arc<dyn LocationStore>, batch: SignedBatch) -> HolderResponse {
    let full = HolderResponse::Stored(vec![CopyOutcome::Full; batch.records.len()]);
    run_job(store, full, |done| Ok(StoreJob::Holder(HolderJob { records: batch.open()?, done })))
        .await
}

async fn refresh_copies(
    store: Arc<dyn LocationStore>,
    batch: RefreshBatch,
    now: UnixMs,
) -> HolderResponse {
    let full = HolderResponse::Refreshed(vec![RefreshOutcome::Full; batch.copies.len()]);
    let has_values = batch.has_values;
    let job = move |done| {
        Ok(StoreJob::Refresh(RefreshJob { refreshes: batch.open(now)?, has_values, done }))
    };
    run_job(store, full, job).await
}

/// Runs the job that `verify` makes of a batch. `full` is the response if the store takes no writes.
async fn run_job(
    store: Arc<dyn LocationStore>,
    full: HolderResponse,
    verify: impl FnOnce(HolderDone) -> Result<StoreJob, StatementError> + Send + 'static,
) -> HolderResponse {
    let (reply, stored) = oneshot::channel();
    let done = Box::new(move |response| drop(reply.send(response)));
    if let Ok(Err(fault)) = spawn_blocking(move || verify(done).map(|job| store.submit(job))).await
    {
        return HolderResponse::refused(fault);
    }
    match stored.await {
        Ok(Ok(response)) => response,
        // A full or failed disk must not hold up the publisher either.
        Ok(Err(StoreError::ReadOnly { .. })) => full,
        Ok(Err(error)) => HolderResponse::unavailable(error.to_string()),
        Err(_) => HolderResponse::unavailable("this node is stopping"),
    }
}
