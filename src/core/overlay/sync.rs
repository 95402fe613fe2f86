//! With whom, and when, a node compares its announcements.
//!
//! It compares a digest with a newly connected peer, and periodically with a random one. Equal
//! digests end the exchange, so its idle cost is the same in a network of any size.

use super::{OverlayEffect, OverlayPolicy, SyncProgress, SyncStep};
use crate::{
    group::{advert::ADVERTS_MAX, advert_cache::SUPER_PEERS_MAX},
    home::known_peers::BUCKET,
    model::{node_id::NodeId, time::MonotonicUs},
    state_machine::Now,
};

/// Interval between comparisons with a random peer.
const INTERVAL_US: u64 = 15_000_000;
/// Minimum interval between comparisons with new peers. A node with more than [`BUCKET`] connections
/// keeps to [`INTERVAL_US`]: every lookup brings it new ones.
const GAP_US: u64 = 1_000_000;
/// Delay after a failed exchange.
const RETRY_US: u64 = 3_000_000;
/// Maximum number of requests in one exchange: the comparison, and the pages of a full cache.
const REQUESTS_MAX: usize = SUPER_PEERS_MAX / ADVERTS_MAX + 2;

/// One exchange runs at a time.
#[derive(Default)]
pub(super) struct AdvertSync {
    exchange: Option<Exchange>,
    /// The most recently connected peer, until it is compared with.
    new_peer: Option<NodeId>,
    started_at: Option<MonotonicUs>,
    next_at: MonotonicUs,
}

struct Exchange {
    node: NodeId,
    /// `None` while a request is in flight.
    next: Option<SyncStep>,
    requests: usize,
}

impl OverlayPolicy {
    pub(super) fn sync_with_new_peer(&mut self, now: Now, node: NodeId) {
        self.sync.new_peer = Some(node);
        self.run_sync(now);
    }

    /// Requests the next page, or starts an exchange that is due.
    pub(super) fn run_sync(&mut self, now: Now) {
        if self.sync.exchange.is_none() {
            let exchange = |node| Exchange { node, next: Some(SyncStep::Compare), requests: 0 };
            self.sync.exchange = self.next_sync_peer(now).map(exchange);
        }
        if let Some(exchange) = &mut self.sync.exchange
            && let Some(step) = exchange.next.take()
        {
            exchange.requests += 1;
            self.effects.push(OverlayEffect::Sync { node: exchange.node, step });
        }
    }

    fn next_sync_peer(&mut self, now: Now) -> Option<NodeId> {
        let (sync, at) = (&mut self.sync, now.monotonic);
        let is_early = sync.started_at.is_some_and(|started| at.since(started) < GAP_US);
        let is_prompt = sync.new_peer.is_some() && self.connected.len() <= BUCKET;
        if is_early || (!is_prompt && at < sync.next_at) {
            return None;
        }
        let new_peer = sync.new_peer.take().filter(|node| self.connected.contains(node));
        let index = now.entropy.checked_rem(self.connected.len() as u64)?;
        (sync.started_at, sync.next_at) = (Some(at), at.plus_us(INTERVAL_US));
        new_peer.or_else(|| self.connected.iter().nth(index as usize).copied())
    }

    pub(super) fn on_synced(&mut self, now: Now, progress: SyncProgress) {
        let Some(exchange) = self.sync.exchange.take() else { return };
        match progress {
            SyncProgress::Failed => self.sync.next_at = now.monotonic.plus_us(RETRY_US),
            SyncProgress::More { after } if exchange.requests < REQUESTS_MAX => {
                self.sync.exchange =
                    Some(Exchange { next: Some(SyncStep::Pull { after }), ..exchange });
                // Later pages wait for the tick, to stay within the peer's rate limit.
                if exchange.requests == 1 {
                    self.run_sync(now);
                }
            }
            SyncProgress::More { .. } | SyncProgress::Done => {}
        }
    }
}
