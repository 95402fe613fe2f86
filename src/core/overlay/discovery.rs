//! Which peers a search for groups asks.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{OverlayEffect, OverlayEnv, OverlayPolicy, SearchId};
use crate::{model::node_id::NodeId, state_machine::Now};

/// Limits on outbound discovery requests: per second and per search.
const REQUESTS_PER_S: f64 = 32.0;
const ASKED_MAX: usize = 20;
/// Number of peers per search that are asked for their cached adverts too. While many groups change,
/// no two caches are equal, and each response would have them all.
const RELAYS_MAX: usize = 3;

pub(super) struct Discovery {
    /// The peers that each search in flight has asked.
    asked: BTreeMap<SearchId, BTreeSet<NodeId>>,
    /// The token bucket of outbound requests.
    requests_left: f64,
}

impl Default for Discovery {
    fn default() -> Self {
        Self { asked: BTreeMap::new(), requests_left: REQUESTS_PER_S }
    }
}

impl Discovery {
    pub fn refill(&mut self, passed_us: u64) {
        let grown = self.requests_left + REQUESTS_PER_S * passed_us as f64 / 1e6;
        self.requests_left = grown.min(REQUESTS_PER_S);
    }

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
        let (searches, Discovery { asked, requests_left }) = (env.searches(), &mut self.discovery);
        asked.retain(|search, _| searches.contains(search));
        for search in searches {
            let asked = asked.entry(search).or_default();
            let mut nodes: Vec<_> = self.connected.difference(asked).copied().collect();
            nodes.sort_by_cached_key(|node| xxh3_64_with_seed(node.key(), now.entropy ^ search.0));
            for node in nodes.into_iter().take(ASKED_MAX - asked.len()) {
                if *requests_left < 1.0 {
                    return;
                }
                *requests_left -= 1.0;
                asked.insert(node);
                let wants_relayed = asked.len() <= RELAYS_MAX;
                self.effects.push(OverlayEffect::Search { search, node, wants_relayed });
            }
        }
    }
}
