//! libp2p's k-buckets. A full bucket takes a new contact only in place of one that has been
//! disconnected for a minute, and a dead contact stays until then.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::{ModelSwarm, Timer};
use crate::network::HostId;
use nomad_core::{home::known_peers::BUCKET, model::node_id::NodeId, overlay::OverlayEvent};

const PENDING_MS: u64 = 60_000;
/// A table with fewer than [`BUCKET`] contacts is bootstrapped this long after an insert.
pub const BOOTSTRAP_DELAY_MS: u64 = 500;

/// The first half of a SHA-256 hash.
pub type Key = u128;

pub fn key_of(bytes: &[u8]) -> Key {
    Key::from_be_bytes(Sha256::digest(bytes)[..16].try_into().unwrap())
}

#[derive(Debug, Clone, Copy)]
pub struct Contact {
    pub node: NodeId,
    pub host: HostId,
    pub key: Key,
}

impl Contact {
    pub fn new(node: NodeId, host: HostId) -> Self {
        Self { node, host, key: key_of(&node.peer_id_bytes()) }
    }
}

#[derive(Default)]
struct Bucket {
    /// Each contact and whether it is connected. The one that was disconnected first comes first.
    entries: Vec<(Contact, bool)>,
    pending: Option<Contact>,
}

pub struct RoutingTable {
    pub own: Key,
    /// By the highest bit of the distance.
    buckets: BTreeMap<usize, Bucket>,
}

impl RoutingTable {
    pub fn new(own: Key) -> Self {
        Self { own, buckets: BTreeMap::new() }
    }

    pub fn index(&self, key: Key) -> usize {
        (self.own ^ key).checked_ilog2().unwrap_or(0) as usize
    }

    pub fn contacts(&self) -> impl Iterator<Item = &Contact> {
        self.buckets.values().flat_map(|bucket| &bucket.entries).map(|(contact, _)| contact)
    }

    pub fn get(&self, node: NodeId) -> Option<&Contact> {
        self.contacts().find(|contact| contact.node == node)
    }

    pub fn closest(&self, key: Key, except: NodeId) -> Vec<Contact> {
        let mut contacts: Vec<_> =
            self.contacts().filter(|it| it.node != except).copied().collect();
        if contacts.len() > BUCKET {
            contacts.select_nth_unstable_by_key(BUCKET, |contact| contact.key ^ key);
            contacts.truncate(BUCKET);
        }
        contacts
    }

    pub fn remove(&mut self, node: NodeId) {
        for bucket in self.buckets.values_mut() {
            bucket.entries.retain(|(contact, _)| contact.node != node);
            bucket.pending.take_if(|contact| contact.node == node);
        }
    }

    pub fn set_connected(&mut self, node: NodeId, is_connected: bool) {
        let Some(index) = self.get(node).map(|contact| self.index(contact.key)) else { return };
        let bucket = self.buckets.get_mut(&index).unwrap();
        let at = bucket.entries.iter().position(|(contact, _)| contact.node == node).unwrap();
        // The contact that the pending one would replace is back.
        bucket.pending.take_if(|_| at == 0 && is_connected);
        let (contact, _) = bucket.entries.remove(at);
        bucket.insert(contact, is_connected);
    }
}

impl Bucket {
    fn insert(&mut self, contact: Contact, is_connected: bool) {
        self.entries.push((contact, is_connected));
        self.entries.sort_by_key(|(_, is_connected)| *is_connected);
    }
}

impl ModelSwarm {
    pub(super) fn add_route(&mut self, contact: Contact) {
        let (index, is_connected) =
            (self.table.index(contact.key), self.peers.contains_key(&contact.node));
        let bucket = self.table.buckets.entry(index).or_default();
        if bucket.entries.iter().any(|(known, _)| known.node == contact.node) {
            return;
        }
        if bucket.entries.len() < BUCKET {
            bucket.insert(contact, is_connected);
            self.report(OverlayEvent::RoutesChanged);
            if self.table.contacts().count() < BUCKET
                && !std::mem::replace(&mut self.is_bootstrap_due, true)
            {
                self.after(BOOTSTRAP_DELAY_MS, Timer::Bootstrap);
            }
        } else if let (oldest, false) = bucket.entries[0]
            && is_connected
            && bucket.pending.is_none()
        {
            bucket.pending = Some(contact);
            self.after(PENDING_MS, Timer::Pending(index));
            self.dial(Some(oldest.node), Some(oldest.host), None);
        }
    }

    pub(super) fn apply_pending(&mut self, index: usize) {
        let bucket = self.table.buckets.get_mut(&index).unwrap();
        let Some(contact) = bucket.pending.take() else { return };
        let is_known = bucket.entries.iter().any(|(known, _)| known.node == contact.node);
        let is_full = bucket.entries.len() == BUCKET;
        if is_known || (is_full && bucket.entries[0].1) {
            return;
        }
        if is_full {
            bucket.entries.remove(0);
        }
        bucket.insert(contact, self.peers.contains_key(&contact.node));
        self.report(OverlayEvent::RoutesChanged);
    }
}
