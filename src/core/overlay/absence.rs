//! Redials the peers that have become unreachable, and evicts those that stay so.

use std::collections::{BTreeMap, btree_map::Entry};

use super::{OverlayEffect, OverlayPolicy, SwarmCommand};
use crate::{
    home::known_peers::is_partitioned,
    model::{node_id::NodeId, time::MonotonicUs},
};

/// Time a node may be absent before others replace it as a holder (home rule 15); it may only be
/// restarting.
const ABSENCE_GRACE_US: u64 = 10_000_000;
/// Time a possibly partitioned node keeps redialing its absent peers, before it forgets them and
/// hands their copies off.
pub(super) const PARTITION_GRACE_US: u64 = 300_000_000;
/// A peer counts as reachable if it responded within the interval of probes plus this. The connection
/// alone detects a silent peer only after a minute.
const PROBE_TIMEOUT_US: u64 = 3_000_000;
/// Interval for redialing absent peers and probing connected ones.
const PROBE_INTERVAL_US: u64 = 2_000_000;
/// With many connections, the interval of probes is this much per probed peer. Overload makes peers
/// absent, so the probes must not add to it.
const PROBE_GAP_US: u64 = 250_000;
/// Size of the sample of connected peers that is probed. In a large network some peer is nearly
/// always absent.
const PROBED_MAX: usize = 16;

struct AbsentPeer {
    since: MonotonicUs,
    dial_at: MonotonicUs,
}

#[derive(Default)]
pub(super) struct Absence {
    peers: BTreeMap<NodeId, AbsentPeer>,
    /// Time of the next probe of the connected peers.
    probe_at: MonotonicUs,
}

impl OverlayPolicy {
    pub(super) fn mark_absent(&mut self, now: MonotonicUs, node: NodeId) {
        if let Entry::Vacant(entry) = self.absence.peers.entry(node) {
            entry.insert(AbsentPeer { since: now, dial_at: now.plus_us(PROBE_INTERVAL_US) });
            self.report_absent();
        }
    }

    pub(super) fn clear_absent(&mut self, node: NodeId) {
        if self.absence.peers.remove(&node).is_some() {
            self.report_absent();
        }
    }

    fn report_absent(&mut self) {
        let absent = self.absence.peers.keys().copied().collect();
        self.effects.push(OverlayEffect::AbsentChanged(absent));
    }

    /// Redials absent peers, and evicts those whose grace period has expired.
    pub(super) fn check_absent(&mut self, now: MonotonicUs) {
        if self.absence.peers.is_empty() {
            return;
        }
        // Partition detection needs to know whether the connected peers respond. Ids are random, so
        // those that follow this node's are a fair sample, and a different one for each node.
        let following = self.connected.range(self.node..).chain(self.connected.range(..self.node));
        let sample: Vec<_> = following.take(PROBED_MAX).copied().collect();
        let interval_us = PROBE_INTERVAL_US.max(sample.len() as u64 * PROBE_GAP_US);
        if now >= self.absence.probe_at {
            self.absence.probe_at = now.plus_us(interval_us);
            self.effects.extend(sample.iter().copied().map(OverlayEffect::Probe));
        }
        let probed = sample.iter().filter_map(|node| self.peers.get(node));
        let window_us = interval_us + PROBE_TIMEOUT_US;
        let responded = probed.filter(|peer| now.since(peer.responded_at) < window_us).count();
        let reachable = (responded * self.connected.len()).checked_div(sample.len()).unwrap_or(0);
        let unreachable = self.connected.len() - reachable + self.absence.peers.len();
        let grace_us = if is_partitioned(reachable, unreachable) {
            PARTITION_GRACE_US
        } else {
            ABSENCE_GRACE_US
        };
        let mut gone = Vec::new();
        for (&node, absent) in &mut self.absence.peers {
            if now.since(absent.since) >= grace_us {
                gone.push(node);
            } else if absent.dial_at <= now {
                absent.dial_at = now.plus_us(PROBE_INTERVAL_US);
                let dial =
                    SwarmCommand::Dial { node: Some(node), addresses: Vec::new(), bootstrap: None };
                self.effects.push(OverlayEffect::Swarm(dial));
            }
        }
        for node in gone {
            self.clear_absent(node);
            self.forget_route(node);
        }
    }
}
