//! Dial scheduling for bootstrap addresses, which are retried forever, and for learned peers.
//!
//! Backoff grows from 250 ms to 15 s, so that a healed network reconnects soon. It is a minute for
//! peers that have long been gone, and at most a few seconds while no peer is connected.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{ADDRESSES_MAX, OverlayAddress};
use crate::{
    group::founding::BootstrapNodes,
    model::{backoff, node_id::NodeId, time::MonotonicUs},
};

/// With this many peers connected, no more learned peers are dialed.
pub const CONNECTED_TARGET: usize = 8;
/// Maximum number of learned peers.
const LEARNED_MAX: usize = 64;
/// Maximum number of peers tracked per bootstrap address.
const FOUND_MAX: usize = 64;
/// Maximum number of dials per round.
const ROUND_MAX: usize = 8;

const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// Backoff for a peer that has failed more than [`GONE_AFTER_FAILURES`] dials, which takes about
/// ten minutes.
const GONE_BACKOFF: Duration = Duration::from_secs(60);
const GONE_AFTER_FAILURES: u32 = 40;
/// Maximum backoff while no peer is connected.
const ISOLATED_BACKOFF_MAX: Duration = Duration::from_secs(4);
/// Interval of the further lookups of a DNS name while no peer is connected. They lead to dials of new addresses only.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Those lookups end after this many failed dials, which take about two minutes.
const POLLED_DIALS_MAX: u32 = 32;
/// Time after a start in which only a DNS name is dialed, if there is one. A pending dial of a peer's former address
/// blocks Kademlia's dial of its new one.
const CACHE_DELAY: Duration = Duration::from_secs(3);
/// Recheck interval of a connected bootstrap address; a DNS name is resolved again then.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum time since the last dial before rediscovering a peer resets its backoff.
const BACKOFF_RESET_US: u64 = 5_000_000;

/// Bounded exponential backoff, with up to 100 % of jitter added.
#[derive(Default)]
struct Backoff {
    attempts: u32,
}

impl Backoff {
    fn next(&mut self, is_isolated: bool, rng: &mut SmallRng) -> Duration {
        let max = if is_isolated { ISOLATED_BACKOFF_MAX } else { BACKOFF_MAX };
        let base_us = backoff::exponential(micros(BACKOFF_MIN), self.attempts, micros(max));
        self.attempts = self.attempts.saturating_add(1);
        Duration::from_micros(base_us + rng.random_range(0..base_us)).min(max)
    }
}

/// An entry of `bootstrap.peers` or `bootstrap.dns`.
#[derive(Debug, Clone)]
pub struct BootstrapEntry {
    pub text: String,
    /// Whether it is from `bootstrap.dns`, and so is resolved again while it is connected.
    pub is_name: bool,
}

/// A bootstrap address at which no node responds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreachableBootstrap {
    /// The address as configured.
    pub address: String,
    /// Time of the first failed attempt.
    pub since: MonotonicUs,
    /// The error of the last attempt.
    pub reason: String,
}

/// A configured bootstrap address.
struct BootstrapTarget {
    text: String,
    is_name: bool,
    backoff: Backoff,
    next: MonotonicUs,
    /// Whether a DNS lookup is in flight.
    is_resolving: bool,
    /// Whether that lookup is only for new addresses.
    is_polling: bool,
    poll_at: MonotonicUs,
    /// The result of the last successful lookup.
    resolved: Vec<OverlayAddress>,
    found: BTreeSet<NodeId>,
    /// Whether the address leads to this node.
    is_self: bool,
    /// Start of the current run of failed attempts; `None` if no attempt has ended since the last
    /// success.
    tried_since: Option<MonotonicUs>,
    /// Outcome of the last attempt.
    reason: String,
    pruning: Pruning,
}

/// Whether the connection to a bootstrap address was closed because one side had too many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pruning {
    NotPruned,
    /// It is not dialed while enough other peers are connected.
    Pruned,
    /// A peer was lost since then, so the network may have split: it is dialed again.
    RedialDue,
}

impl BootstrapTarget {
    /// Whether the address needs no dial.
    fn is_satisfied(&self, connected: &BTreeSet<NodeId>) -> bool {
        self.found.iter().any(|peer| connected.contains(peer))
            || (self.pruning == Pruning::Pruned && connected.len() >= CONNECTED_TARGET)
    }

    /// Returns how many other nodes the address leads to. A name has one for each foreign address of
    /// an IP version, and a host has at most one.
    fn node_count(&self, own: &BTreeSet<OverlayAddress>) -> usize {
        if self.resolved.is_empty() {
            return 1;
        }
        let mut by_version = BTreeMap::<_, usize>::new();
        for address in &self.resolved {
            let count = by_version.entry(address.starts_with("/ip6/")).or_default();
            *count += usize::from(!own.contains(address));
        }
        let count = by_version.into_values().min().unwrap_or_default();
        if self.is_name { count } else { count.min(1) }
    }
}

/// A peer that was connected or discovered.
#[derive(Default)]
struct LearnedPeer {
    addresses: Vec<OverlayAddress>,
    backoff: Backoff,
    next: MonotonicUs,
    last: MonotonicUs,
    failures: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DialAttempt {
    /// Resolve this bootstrap address, then dial the results.
    Bootstrap(usize, String),
    /// Dial this node at these addresses.
    Node(NodeId, Vec<OverlayAddress>),
}

/// All dialable addresses.
pub struct AddressBook {
    rng: SmallRng,
    targets: Vec<BootstrapTarget>,
    learned: BTreeMap<NodeId, LearnedPeer>, // invariant: at most LEARNED_MAX
    /// No learned peer is dialed before this time.
    learned_due_at: MonotonicUs,
}

impl AddressBook {
    /// `seed` determines the jitter.
    pub fn new(bootstrap: Vec<BootstrapEntry>, seed: u64) -> Self {
        let targets =
            bootstrap.into_iter().map(|BootstrapEntry { text, is_name }| BootstrapTarget {
                text,
                is_name,
                backoff: Backoff::default(),
                next: MonotonicUs(0),
                is_resolving: false,
                is_polling: false,
                poll_at: MonotonicUs(0),
                resolved: Vec::new(),
                found: BTreeSet::new(),
                is_self: false,
                tried_since: None,
                reason: "no response".to_owned(),
                pruning: Pruning::NotPruned,
            });
        let rng = SmallRng::seed_from_u64(seed);
        Self {
            rng,
            targets: targets.collect(),
            learned: BTreeMap::new(),
            learned_due_at: MonotonicUs(0),
        }
    }

    /// Records the peers of the last run.
    pub fn load_cache(&mut self, now: MonotonicUs, peers: Vec<(NodeId, Vec<OverlayAddress>)>) {
        if !peers.is_empty() && self.targets.iter().any(|target| target.is_name) {
            self.learned_due_at = later(now, CACHE_DELAY);
        }
        for (peer, addresses) in peers {
            self.learn(now, peer, addresses, 0);
        }
    }

    /// Whether there is nothing to dial.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty() && self.learned.is_empty()
    }

    /// Records a connected, cached or discovered peer. It is dialed after `delay_us`, unless it was
    /// dialed recently.
    pub fn learn(
        &mut self,
        now: MonotonicUs,
        peer: NodeId,
        addresses: Vec<OverlayAddress>,
        delay_us: u64,
    ) {
        if addresses.is_empty() {
            return;
        }
        if !self.learned.contains_key(&peer) && self.learned.len() >= LEARNED_MAX {
            let worst = self.learned.iter().filter(|(_, learned)| learned.failures > 0);
            let Some(worst) = worst.max_by_key(|(_, l)| l.failures).map(|(peer, _)| *peer) else {
                return;
            };
            self.learned.remove(&worst);
        }
        let learned = self.learned.entry(peer).or_default();
        let mut known = std::mem::replace(&mut learned.addresses, addresses);
        known.retain(|address| !learned.addresses.contains(address));
        learned.addresses.extend(known);
        learned.addresses.truncate(ADDRESSES_MAX);
        if learned.last == MonotonicUs(0) || now.since(learned.last) >= BACKOFF_RESET_US {
            learned.backoff = Backoff::default();
            learned.next = now.plus_us(delay_us);
        }
    }

    /// Removes an address at which another node was found.
    pub fn remove_address(&mut self, peer: &NodeId, address: &OverlayAddress) {
        let Some(learned) = self.learned.get_mut(peer) else { return };
        learned.addresses.retain(|known| known != address);
        if learned.addresses.is_empty() {
            self.learned.remove(peer);
        }
    }

    pub fn forget(&mut self, peer: &NodeId) {
        self.learned.remove(peer);
        for target in &mut self.targets {
            target.found.remove(peer);
        }
    }

    /// Returns the dials that are due, and counts each as attempted.
    pub fn due(&mut self, now: MonotonicUs, connected: &BTreeSet<NodeId>) -> Vec<DialAttempt> {
        let is_isolated = connected.is_empty();
        let mut attempts = Vec::new();
        for (index, target) in self.targets.iter_mut().enumerate() {
            let is_polled =
                is_isolated && target.is_name && target.backoff.attempts <= POLLED_DIALS_MAX;
            let is_due = target.next <= now || is_polled && target.poll_at <= now;
            if target.is_resolving || !is_due || attempts.len() >= ROUND_MAX {
                continue;
            }
            (target.is_polling, target.poll_at) = (target.next > now, later(now, POLL_INTERVAL));
            if target.is_polling {
                target.is_resolving = true;
                attempts.push(DialAttempt::Bootstrap(index, target.text.clone()));
                continue;
            }
            let is_satisfied = target.is_satisfied(connected);
            let delay = if is_satisfied {
                target.backoff = Backoff::default();
                RECHECK_INTERVAL.mul_f64(if connected.len() >= CONNECTED_TARGET {
                    10.0
                } else {
                    1.0
                })
            } else {
                target.pruning = Pruning::NotPruned;
                target.backoff.next(is_isolated, &mut self.rng)
            };
            target.next = later(now, delay);
            // A DNS name may resolve to other nodes by now.
            if !is_satisfied || target.is_name {
                target.is_resolving = true;
                attempts.push(DialAttempt::Bootstrap(index, target.text.clone()));
            }
        }
        if connected.len() >= CONNECTED_TARGET || now < self.learned_due_at {
            return attempts;
        }
        for (peer, learned) in &mut self.learned {
            if attempts.len() >= ROUND_MAX {
                break;
            }
            // While isolated, cap a long backoff that was set earlier.
            let is_capped = is_isolated && now.since(learned.last) >= micros(ISOLATED_BACKOFF_MAX);
            if connected.contains(peer) || (learned.next > now && !is_capped) {
                continue;
            }
            let delay = match learned.backoff.next(is_isolated, &mut self.rng) {
                delay if is_isolated || learned.failures <= GONE_AFTER_FAILURES => delay,
                _ => GONE_BACKOFF,
            };
            learned.next = later(now, delay);
            learned.last = now;
            learned.failures = learned.failures.saturating_add(1);
            attempts.push(DialAttempt::Node(*peer, learned.addresses.clone()));
        }
        attempts
    }

    /// Whether a bootstrap name is resolved only in case it leads to other nodes by now.
    pub fn is_only_rechecked(&self, index: usize, connected: &BTreeSet<NodeId>) -> bool {
        connected.len() >= CONNECTED_TARGET
            && self.targets.get(index).is_some_and(|target| target.is_satisfied(connected))
    }

    /// Records that the DNS lookup of a bootstrap address has ended.
    pub fn on_resolved(&mut self, now: MonotonicUs, index: usize) {
        if let Some(target) = self.targets.get_mut(index) {
            target.is_resolving = false;
            target.tried_since.get_or_insert(now);
        }
    }

    /// Records the addresses that a lookup has found, and returns those among them that are not to be dialed now.
    pub fn on_addresses_found(
        &mut self,
        index: usize,
        found: Vec<OverlayAddress>,
    ) -> Vec<OverlayAddress> {
        let Some(target) = self.targets.get_mut(index) else { return Vec::new() };
        let known = std::mem::replace(&mut target.resolved, found);
        if target.is_polling { known } else { Vec::new() }
    }

    /// Records why resolving or dialing a bootstrap address failed.
    pub fn on_dial_failed(&mut self, index: usize, reason: String) {
        if let Some(target) = self.targets.get_mut(index) {
            target.reason = reason;
        }
    }

    /// Records that a bootstrap address leads to this node.
    pub fn mark_self(&mut self, index: usize) {
        if let Some(target) = self.targets.get_mut(index) {
            target.is_self = true;
        }
    }

    /// Returns the bootstrap addresses that have been unreachable for `window_us`, and whether any
    /// unconnected address is still within that window.
    pub fn unreachable_bootstrap(
        &self,
        now: MonotonicUs,
        connected: &BTreeSet<NodeId>,
        window_us: u64,
    ) -> (Vec<UnreachableBootstrap>, bool) {
        let (mut silent, mut is_trying) = (Vec::new(), false);
        for target in self.targets.iter().filter(|target| !target.is_self) {
            if target.pruning != Pruning::NotPruned || target.is_satisfied(connected) {
                continue;
            }
            match target.tried_since.filter(|since| now.since(*since) >= window_us) {
                None => is_trying = true,
                Some(since) => {
                    let (address, reason) = (target.text.clone(), target.reason.clone());
                    silent.push(UnreachableBootstrap { address, since, reason });
                }
            }
        }
        (silent, is_trying)
    }

    /// Returns what has been found at the bootstrap addresses. `own` has those of this node.
    pub fn bootstrap_nodes(
        &self,
        connected: &BTreeSet<NodeId>,
        own: &BTreeSet<OverlayAddress>,
    ) -> BootstrapNodes {
        let is_foreign = |it: &BootstrapTarget| !it.is_self && !it.resolved.is_empty();
        let are_all_foreign = !self.targets.is_empty() && self.targets.iter().all(is_foreign);
        let mut nodes = BootstrapNodes { are_all_foreign, ..BootstrapNodes::default() };
        for target in &self.targets {
            let found = Vec::from_iter(target.found.intersection(connected));
            if found.len() < target.node_count(own) {
                nodes.silent.push(target.text.clone());
            }
            nodes.connected.extend(found.into_iter().map(|node| (*node, target.text.clone())));
        }
        nodes
    }

    /// Records a peer as found at every bootstrap address that leads to one of its `addresses`.
    pub fn on_identified(&mut self, peer: NodeId, addresses: &[OverlayAddress]) {
        for index in 0..self.targets.len() {
            let resolved = self.targets.get(index).map_or(&[][..], |target| &target.resolved);
            if resolved.iter().any(|address| addresses.contains(address)) {
                self.on_bootstrap_connected(index, peer);
            }
        }
    }

    /// Records the peer found at a bootstrap address.
    pub fn on_bootstrap_connected(&mut self, index: usize, peer: NodeId) {
        if let Some(target) = self.targets.get_mut(index) {
            target.tried_since = None;
            target.reason = "no response".to_owned();
            if target.found.len() >= FOUND_MAX {
                target.found.pop_first();
            }
            target.found.insert(peer);
        }
    }

    /// Resets the backoff of a connected peer of this network.
    pub fn on_connected(&mut self, peer: &NodeId) {
        if let Some(learned) = self.learned.get_mut(peer) {
            learned.backoff = Backoff::default();
            learned.failures = 0;
        }
    }

    /// Schedules a prompt redial of a disconnected peer.
    pub fn on_disconnected(&mut self, now: MonotonicUs, peer: &NodeId) {
        if let Some(learned) = self.learned.get_mut(peer) {
            learned.next = later(now, learned.backoff.next(true, &mut self.rng));
        }
        for target in &mut self.targets {
            if target.found.contains(peer) {
                (target.pruning, target.next) = (Pruning::NotPruned, now);
            } else if target.pruning == Pruning::Pruned {
                target.pruning = Pruning::RedialDue;
                target.next = target.next.min(later(now, RECHECK_INTERVAL));
            }
        }
    }

    /// Records that a live peer's connection was closed because one side had too many.
    pub fn on_pruned(&mut self, now: MonotonicUs, peer: &NodeId) {
        if let Some(learned) = self.learned.get_mut(peer) {
            learned.next = later(now, BACKOFF_MAX);
        }
        for target in self.targets.iter_mut().filter(|target| target.found.contains(peer)) {
            (target.pruning, target.next) = (Pruning::Pruned, later(now, BACKOFF_MAX));
        }
    }

    /// Returns the peers to cache, those with the fewest failed dials first.
    pub fn peers_to_cache(&self) -> Vec<(NodeId, Vec<OverlayAddress>)> {
        let mut met: Vec<_> = self.learned.iter().collect();
        met.sort_by_key(|(_, learned)| learned.failures);
        met.into_iter().map(|(peer, learned)| (*peer, learned.addresses.clone())).collect()
    }
}

fn micros(delay: Duration) -> u64 {
    u64::try_from(delay.as_micros()).unwrap_or(u64::MAX)
}

fn later(now: MonotonicUs, delay: Duration) -> MonotonicUs {
    now.plus_us(micros(delay))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::tests::new_peer;

    fn book(texts: &[&str], is_name: bool) -> AddressBook {
        let entries = texts.iter().map(|text| BootstrapEntry { text: (*text).into(), is_name });
        AddressBook::new(entries.collect(), 1)
    }

    fn at(ms: u64) -> MonotonicUs {
        MonotonicUs(1_000_000 + ms * 1000)
    }

    fn address() -> Vec<OverlayAddress> {
        vec!["/ip4/127.0.0.1/tcp/4001".into()]
    }

    #[test]
    fn redials_bootstrap_only_while_isolated() {
        let mut address_book = book(&["localhost:1", "what"], false);
        let (mut attempts, nobody) = (0, BTreeSet::new());
        for ms in (0..600_000).step_by(250) {
            for due in address_book.due(at(ms), &nobody) {
                let DialAttempt::Bootstrap(index, _) = due else { panic!("{due:?}") };
                address_book.on_resolved(at(0), index);
                attempts += 1;
            }
        }
        // Each target is dialed at least every 4 seconds, but far less than every round.
        assert!((300..420).contains(&attempts), "{attempts}");
        let peer = new_peer();
        address_book.on_bootstrap_connected(0, peer);
        address_book.on_bootstrap_connected(1, peer);
        let connected = BTreeSet::from([peer]);
        assert!(
            (600_000..900_000)
                .step_by(250)
                .all(|ms| address_book.due(at(ms), &connected).is_empty())
        );
    }

    #[test]
    fn isolated_node_dials_a_new_address_of_a_name_within_a_second() {
        let (stale, fresh) = (address(), vec![OverlayAddress::from("/ip4/10.0.0.9/tcp/4001")]);
        for changed_at in (10_000..60_000).step_by(1_250) {
            let mut address_book = book(&["nomad.default.svc"], true);
            let mut stale_dials = 0;
            let dialed_at = (0..).step_by(250).find(|&ms| {
                let found = if ms < changed_at { &stale } else { &fresh };
                let is_dialed = !address_book.due(at(ms), &BTreeSet::new()).is_empty() && {
                    address_book.on_resolved(at(ms), 0);
                    !address_book.on_addresses_found(0, found.clone()).contains(&found[0])
                };
                stale_dials += u64::from(is_dialed && ms < changed_at);
                is_dialed && ms >= changed_at
            });
            assert!(dialed_at.unwrap() - changed_at <= 500, "{dialed_at:?} after {changed_at}");
            assert!(stale_dials <= 5 + changed_at / 4_000, "{stale_dials} dials");
        }
    }

    #[test]
    fn cached_peers_are_dialed_after_a_name_but_with_an_address() {
        for (is_name, expected_ms) in [(true, 3_000), (false, 0)] {
            let mut address_book = book(&["nomad:4001"], is_name);
            address_book.load_cache(at(0), vec![(new_peer(), address())]);
            let dialed_at = (0..10_000).step_by(250).find(|&ms| {
                let due = address_book.due(at(ms), &BTreeSet::new());
                due.iter().any(|attempt| matches!(attempt, DialAttempt::Node(..)))
            });
            assert_eq!(dialed_at, Some(expected_ms));
        }
    }

    #[test]
    fn bootstrap_is_unreachable_after_discovery_window() {
        let mut address_book = book(&["a:1", "b:2", "c:3"], false);
        let (connected, window_us) = (BTreeSet::new(), 5_000_000);
        let silent = |address_book: &AddressBook, ms, connected: &BTreeSet<NodeId>| {
            let (silent, is_trying) =
                address_book.unreachable_bootstrap(at(ms), connected, window_us);
            let silent = silent.into_iter().map(|silent| (silent.address, silent.reason));
            (silent.collect::<Vec<_>>(), is_trying)
        };
        // Slow DNS resolution does not shorten the window.
        assert_eq!(silent(&address_book, 9_000, &connected), (vec![], true));
        for index in 0..3 {
            address_book.on_resolved(at(9_000), index);
        }
        address_book.mark_self(2);
        address_book.on_dial_failed(1, "refused".to_owned());
        assert_eq!(silent(&address_book, 13_999, &connected), (vec![], true));
        let both = ["a:1", "b:2"].map(str::to_owned);
        let both = both.into_iter().zip(["no response", "refused"].map(str::to_owned)).collect();
        assert_eq!(silent(&address_book, 14_000, &connected), (both, false));
        let peer = new_peer();
        address_book.on_bootstrap_connected(1, peer);
        let (left, is_trying) = silent(&address_book, 14_000, &BTreeSet::from([peer]));
        assert_eq!((left.len(), is_trying), (1, false));
        // After a disconnect the window starts again.
        assert!(silent(&address_book, 20_000, &connected).1);
    }

    #[test]
    fn pruned_bootstrap_is_redialed_only_after_a_loss_or_with_few_peers() {
        let pruned = || {
            let (mut address_book, hub) = (book(&["a:1"], false), new_peer());
            address_book.on_bootstrap_connected(0, hub);
            address_book.on_pruned(at(0), &hub);
            address_book
        };
        let many: BTreeSet<_> = (0..CONNECTED_TARGET).map(|_| new_peer()).collect();
        let mut address_book = pruned();
        assert!((0..3_600_000).step_by(250).all(|ms| address_book.due(at(ms), &many).is_empty()));
        assert_eq!(address_book.unreachable_bootstrap(at(3_600_000), &many, 1), (vec![], false));
        address_book.on_disconnected(at(3_600_000), &new_peer());
        assert_eq!(address_book.due(at(3_630_000), &many).len(), 1);

        let (mut address_book, few) = (pruned(), BTreeSet::from([new_peer()]));
        assert!(address_book.due(at(14_999), &few).is_empty());
        assert_eq!(address_book.due(at(15_000), &few).len(), 1);
    }

    #[test]
    fn dns_name_is_resolved_again_while_connected() {
        let mut address_book = book(&["localhost"], true);
        let peer = new_peer();
        let connected = BTreeSet::from([peer]);
        address_book.on_bootstrap_connected(0, peer);
        let mut lookups = 0;
        for ms in (0..300_000).step_by(250) {
            for _ in address_book.due(at(ms), &connected) {
                address_book.on_resolved(at(0), 0);
                lookups += 1;
            }
        }
        assert_eq!(lookups, 10);
    }

    #[test]
    fn dead_peer_backs_off_until_relearned() {
        let mut address_book = book(&[], false);
        let (gone, other) = (new_peer(), new_peer());
        address_book.learn(at(0), gone, address(), 0);
        let connected = BTreeSet::from([other]);
        let dials = (0..3_600_000).step_by(250);
        let dials: usize = dials.map(|ms| address_book.due(at(ms), &connected).len()).sum();
        assert!((80..130).contains(&dials), "{dials}");
        address_book.learn(at(3_700_000), gone, address(), 0);
        assert_eq!(address_book.due(at(3_700_000), &connected).len(), 1);
        // Repeated discovery must not cause dialing without backoff.
        let mut flood = 0;
        for ms in (3_700_250..3_760_000).step_by(250) {
            address_book.learn(at(ms), gone, address(), 0);
            flood += address_book.due(at(ms), &connected).len();
        }
        assert!(flood < 60, "{flood}");
    }

    #[test]
    fn full_address_book_evicts_most_failed_peer() {
        let mut address_book = book(&[], false);
        let first = new_peer();
        address_book.learn(at(0), first, address(), 0);
        address_book.due(at(0), &BTreeSet::new());
        for _ in 0..200 {
            address_book.learn(at(1), new_peer(), address(), 0);
        }
        assert_eq!(address_book.learned.len(), LEARNED_MAX);
        assert!(!address_book.learned.contains_key(&first));
        let mut round = 0;
        while !address_book.due(at(1), &BTreeSet::new()).is_empty() {
            round += 1;
        }
        assert_eq!(round, LEARNED_MAX / ROUND_MAX);
    }
}
