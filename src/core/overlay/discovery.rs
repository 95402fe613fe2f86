//! Which peers a search for groups asks.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{OverlayEffect, OverlayEnv, OverlayPolicy, SearchId};
use crate::{
    model::{node_id::NodeId, time::MonotonicUs, token_bucket::TokenBucket},
    state_machine::Now,
};

/// Limits on outbound discovery requests: per second and per search.
const REQUESTS_PER_S: u64 = 32;
const ASKED_MAX: usize = 20;
/// Number of peers per search that are asked for their cached adverts too. While many groups change,
/// no two caches are equal, and each response would have them all.
const RELAYS_MAX: usize = 3;

pub(super) struct Discovery {
    /// The peers that each search in flight has asked.
    asked: BTreeMap<SearchId, BTreeSet<NodeId>>,
    requests: TokenBucket,
}

impl Default for Discovery {
    fn default() -> Self {
        Self {
            asked: BTreeMap::new(),
            requests: TokenBucket::full(REQUESTS_PER_S, REQUESTS_PER_S, MonotonicUs(0)),
        }
    }
}

impl Discovery {
    /// Lets a search ask a node again once it has reconnected.
    pub fn forget(&mut self, search: SearchId, node: NodeId) {
        if let Some(asked) = self.asked.get_mut(&search) {
            asked.remove(&node);
        }
    }
}

impl OverlayPolicy {
    /// Sends each search's request once to every connected peer, or to a random sample of them.
    pub(super) fn send_discovery_requests(&mut self, now: Now, env: &dyn OverlayEnv) {
        let (searches, Discovery { asked, requests }) = (env.searches(), &mut self.discovery);
        asked.retain(|search, _| searches.contains(search));
        for search in searches {
            let asked = asked.entry(search).or_default();
            let mut nodes: Vec<_> = self.connected.difference(asked).copied().collect();
            nodes.sort_by_cached_key(|node| xxh3_64_with_seed(node.key(), now.entropy ^ search.0));
            for node in nodes.into_iter().take(ASKED_MAX - asked.len()) {
                if !requests.try_take_one(now.monotonic) {
                    return;
                }
                asked.insert(node);
                let wants_relayed = asked.len() <= RELAYS_MAX;
                self.effects.push(OverlayEffect::Search { search, node, wants_relayed });
            }
        }
    }
}
