//! Dials bootstrap addresses and known peers, and handles failed dials.

use std::collections::BTreeSet;

use super::{
    DialFailure, OverlayAddress, OverlayEffect, OverlayEnv, OverlayPolicy, ResolvedAddress,
    SwarmCommand, UnreachableBootstrap,
    address_book::{AddressBook, DialAttempt},
    blocklist::Blocklist,
};
use crate::{
    group::founding::BootstrapNodes,
    model::{node_id::NodeId, time::MonotonicUs},
    state_machine::Now,
};

/// Dial delay of the node with the greater id when two discover each other simultaneously.
const DIAL_DELAY_US: u64 = 400_000;
/// Maximum number of addresses remembered as this node's own.
const OWN_ADDRESSES_MAX: usize = 64;

pub(super) struct Dialing {
    is_open: bool,
    /// The peers that mDNS has announced to a secure node, until their handshake. Anyone can
    /// announce, so they are never cached and displace no known peer.
    pub candidates: AddressBook,
    /// Peers whose handshake ended in a refusal. Their mDNS announcements are ignored.
    unauthenticated: Blocklist,
    /// Addresses that turned out to lead to this node.
    own_addresses: BTreeSet<OverlayAddress>,
    discovery_window_us: u64,
    /// The last report about the bootstrap addresses.
    unreachable: Vec<UnreachableBootstrap>,
    is_trying: Option<bool>,
    nodes: Option<BootstrapNodes>,
    /// Whether a peer was met since the peer cache was written.
    pub is_unsaved: bool,
    pub saved_at: Option<MonotonicUs>,
}

impl Dialing {
    pub fn new(is_open: bool, discovery_window_us: u64, seed: u64) -> Self {
        Self {
            is_open,
            candidates: AddressBook::new(Vec::new(), seed),
            unauthenticated: Blocklist::default(),
            own_addresses: BTreeSet::new(),
            discovery_window_us,
            unreachable: Vec::new(),
            is_trying: None,
            nodes: None,
            is_unsaved: false,
            saved_at: None,
        }
    }
}

impl OverlayPolicy {
    pub(super) fn on_discovered(
        &mut self,
        now: MonotonicUs,
        node: NodeId,
        addresses: Vec<OverlayAddress>,
    ) {
        if self.blocklist.is_blocked(&node)
            || self.dialing.unauthenticated.is_blocked(&node)
            || self.peers.contains_key(&node)
        {
            return;
        }
        let delay_us = if self.node > node { DIAL_DELAY_US } else { 0 };
        match self.dialing.is_open {
            true => self.address_book.learn(now, node, addresses, delay_us),
            false => self.dialing.candidates.learn(now, node, addresses, delay_us),
        }
        self.dial(now);
    }

    pub(super) fn dial(&mut self, now: MonotonicUs) {
        self.dialing.unauthenticated.unblock_expired(now);
        // Candidates first: a known peer that has moved is dialed at only one list of addresses.
        let candidates = self.dialing.candidates.due(now, &self.connected);
        for due in candidates.into_iter().chain(self.address_book.due(now, &self.connected)) {
            self.command(match due {
                DialAttempt::Bootstrap(index, text) => SwarmCommand::Resolve { index, text },
                DialAttempt::Node(node, addresses) => {
                    SwarmCommand::Dial { node: Some(node), addresses, bootstrap: None }
                }
            });
        }
    }

    pub(super) fn on_resolved(
        &mut self,
        now: Now,
        index: usize,
        result: Result<Vec<ResolvedAddress>, String>,
        env: &dyn OverlayEnv,
    ) {
        self.address_book.on_resolved(now.monotonic, index);
        let mut found = match result {
            Ok(found) if !found.is_empty() => found,
            Ok(_) => return self.address_book.on_dial_failed(index, "it has no address".into()),
            Err(reason) => return self.address_book.on_dial_failed(index, reason),
        };
        let addresses = found.iter().map(|(address, _)| address.clone()).collect();
        let skipped = self.address_book.on_addresses_found(index, addresses);
        // A name may list every node. One of them is enough to find a part that has split off.
        if self.address_book.is_only_rechecked(index, &self.connected) {
            found = vec![found.swap_remove((now.entropy % found.len() as u64) as usize)];
        }
        found.retain(|(address, _)| !skipped.contains(address));
        for (address, node) in found {
            if node == Some(self.node)
                || self.dialing.own_addresses.contains(&address)
                || env.is_listening_on(&address)
            {
                self.mark_own(Some(index), address);
                continue;
            }
            let there = self.peers.iter().find(|(id, peer)| {
                node == Some(**id)
                    || (self.connected.contains(id) && peer.addresses.contains(&address))
            });
            match there {
                Some((there, _)) => self.address_book.on_bootstrap_connected(index, *there),
                None => {
                    let (addresses, bootstrap) = (vec![address], Some(index));
                    self.command(SwarmCommand::Dial { node, addresses, bootstrap });
                }
            }
        }
    }

    pub(super) fn on_dial_failed(
        &mut self,
        now: MonotonicUs,
        bootstrap: Option<usize>,
        node: Option<NodeId>,
        failure: DialFailure,
    ) {
        let (reason, is_routed) = match failure {
            DialFailure::Unreachable { reason, is_routed } => (reason, is_routed),
            DialFailure::Denied { reason } => (reason, false),
            DialFailure::WrongNode { address, found, reason, is_routed } => {
                self.remove_address(node, &address);
                if let Some(found) = found {
                    self.address_book.learn(now, found, vec![address], 0);
                }
                (reason, is_routed)
            }
            DialFailure::Itself { address } => {
                self.remove_address(node, &address);
                return self.mark_own(bootstrap, address);
            }
        };
        if let Some(index) = bootstrap {
            self.address_book.on_dial_failed(index, reason);
        }
        if let Some(node) = node.filter(|node| is_routed && !self.peers.contains_key(node)) {
            self.mark_absent(now, node);
        }
    }

    fn mark_own(&mut self, bootstrap: Option<usize>, address: OverlayAddress) {
        if self.dialing.own_addresses.len() < OWN_ADDRESSES_MAX {
            self.dialing.own_addresses.insert(address);
        }
        bootstrap.into_iter().for_each(|index| self.address_book.mark_self(index));
    }

    fn remove_address(&mut self, node: Option<NodeId>, address: &OverlayAddress) {
        let Some(node) = node else { return };
        self.address_book.remove_address(&node, address);
        self.dialing.candidates.remove_address(&node, address);
    }

    /// Stops dialing the peer, unless it is a former one that may be accepted again without a
    /// restart. Bootstrap addresses are dialed regardless.
    pub(super) fn on_handshake_refused(
        &mut self,
        now: MonotonicUs,
        node: NodeId,
        is_lasting: bool,
    ) {
        self.dialing.candidates.forget(&node);
        self.dialing.unauthenticated.block(now, node);
        if is_lasting && !self.peers.contains_key(&node) {
            self.address_book.forget(&node);
            self.clear_absent(node);
            self.forget_route(node);
        }
    }

    pub(super) fn report_bootstrap_nodes(&mut self) {
        let nodes = self.address_book.bootstrap_nodes(&self.connected, &self.dialing.own_addresses);
        if self.dialing.nodes.as_ref() != Some(&nodes) {
            self.dialing.nodes = Some(nodes.clone());
            self.effects.push(OverlayEffect::BootstrapNodesChanged(nodes));
        }
    }

    pub(super) fn report_unreachable_bootstrap(&mut self, now: MonotonicUs) {
        let Dialing { unreachable: known, is_trying: was_trying, discovery_window_us, .. } =
            &mut self.dialing;
        let (mut unreachable, is_trying) =
            self.address_book.unreachable_bootstrap(now, &self.connected, *discovery_window_us);
        if is_trying {
            // Wait for the addresses that are still being tried, so that one warning names them all.
            unreachable.retain(|new| known.iter().any(|known| known.address == new.address));
        }
        if was_trying.replace(is_trying) != Some(is_trying) || unreachable != *known {
            known.clone_from(&unreachable);
            self.effects.push(OverlayEffect::BootstrapChanged { unreachable, is_trying });
        }
    }
}
