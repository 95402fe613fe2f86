//! Kademlia's iterative lookups and its bootstrap. A result has only the nodes that responded.

use std::collections::BTreeMap;

use super::{
    ModelSwarm, Timer,
    requests::{Message, Origin},
    routing_table::{BOOTSTRAP_DELAY_MS, Contact, Key},
};
use nomad_core::{
    home::known_peers::BUCKET,
    overlay::{OverlayEvent, is_bucket_complete},
    state_machine::Ticket,
};
use nomad_ports::{Entropy as _, swarm::SwarmEvent};

/// The requests in flight. After as many responses without progress, it is the size of the result.
const PARALLELISM: usize = 3;
const LOOKUP_TIMEOUT_MS: u64 = 20_000;
/// The size of libp2p's cache of addresses.
const FOUND_MAX: usize = 100;

#[derive(Clone, Copy)]
pub enum Purpose {
    Port(Ticket),
    /// Of this bucket; `None` for the first step, which looks up the node's own key.
    Bootstrap(Option<usize>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    NotAsked,
    Asked,
    Responded,
    Failed,
}

pub struct Lookup {
    key: Key,
    /// The size of the result.
    count: usize,
    purpose: Purpose,
    /// By distance.
    contacts: BTreeMap<Key, (Contact, Progress)>,
    responses_without_progress: usize,
}

impl Lookup {
    fn with(&self, wanted: Progress) -> impl Iterator<Item = Contact> {
        self.contacts.values().filter(move |(_, it)| *it == wanted).map(|(contact, _)| *contact)
    }

    fn closest(&mut self) -> impl Iterator<Item = &mut (Contact, Progress)> {
        self.contacts.values_mut().filter(|(_, progress)| *progress != Progress::Failed)
    }

    fn is_finished(&mut self) -> bool {
        let count = self.count;
        self.closest().take(count).all(|(_, progress)| *progress == Progress::Responded)
    }

    fn next_to_ask(&mut self) -> Option<Contact> {
        let limit =
            if self.responses_without_progress >= PARALLELISM { self.count } else { PARALLELISM };
        if self.with(Progress::Asked).count() >= limit {
            return None;
        }
        let (contact, progress) = self.closest().find(|(_, it)| *it == Progress::NotAsked)?;
        *progress = Progress::Asked;
        Some(*contact)
    }
}

impl ModelSwarm {
    pub(super) fn start_lookup(&mut self, key: Key, count: usize, purpose: Purpose) {
        let known = self.table.closest(key, self.own.node).into_iter();
        let contacts =
            known.map(|contact| (contact.key ^ key, (contact, Progress::NotAsked))).collect();
        let id = self.next_id();
        self.lookups
            .insert(id, Lookup { key, count, purpose, contacts, responses_without_progress: 0 });
        self.after(LOOKUP_TIMEOUT_MS, Timer::LookupTimeout(id));
        self.advance(id);
    }

    fn advance(&mut self, id: u64) {
        while let Some(lookup) = self.lookups.get_mut(&id) {
            if lookup.is_finished() {
                return self.end_lookup(id);
            }
            let Some(Contact { node, host, key }) = lookup.next_to_ask() else { return };
            let message = Message::FindNode(lookup.key);
            self.start_request(Origin::Lookup(id, key), node, Some(host), message);
        }
    }

    /// Handles the response of the contact with `key`; `None` if its request has failed.
    pub(super) fn on_nodes(&mut self, id: u64, key: Key, closer: Option<Vec<Contact>>) {
        let Some(lookup) = self.lookups.get_mut(&id) else { return };
        let progress = if closer.is_some() { Progress::Responded } else { Progress::Failed };
        lookup.contacts.get_mut(&(key ^ lookup.key)).unwrap().1 = progress;
        if let Some(closer) = closer {
            let farthest = lookup.contacts.keys().nth(lookup.count - 1).copied();
            let mut has_progress = farthest.is_none();
            for contact in closer {
                let distance = contact.key ^ lookup.key;
                lookup.contacts.entry(distance).or_insert_with(|| {
                    has_progress |= Some(distance) < farthest;
                    (contact, Progress::NotAsked)
                });
            }
            lookup.responses_without_progress =
                if has_progress { 0 } else { lookup.responses_without_progress + 1 };
        }
        self.advance(id);
    }

    pub(super) fn end_lookup(&mut self, id: u64) {
        let Some(lookup) = self.lookups.remove(&id) else { return };
        match lookup.purpose {
            Purpose::Port(ticket) => {
                let found: Vec<_> = lookup.with(Progress::Responded).take(lookup.count).collect();
                self.found.retain(|known| found.iter().all(|it| it.key != known.key));
                self.found.extend(&found);
                self.found.drain(..self.found.len().saturating_sub(FOUND_MAX));
                let nodes = found.iter().map(|contact| contact.node).collect();
                self.events.push_back(SwarmEvent::Found { ticket, nodes });
            }
            Purpose::Bootstrap(done) => self.continue_bootstrap(done),
        }
    }

    pub(super) fn bootstrap(&mut self) {
        if self.table.contacts().next().is_some() {
            self.start_lookup(self.table.own, BUCKET, Purpose::Bootstrap(None));
        }
    }

    pub(super) fn bootstrap_if_idle(&mut self) {
        if self.lookups.values().any(|lookup| matches!(lookup.purpose, Purpose::Bootstrap(_))) {
            return self.after(BOOTSTRAP_DELAY_MS, Timer::Bootstrap);
        }
        self.is_bootstrap_due = false;
        self.bootstrap();
    }

    /// Looks up a random key in the next bucket, beyond the nearest contact's, that is not complete.
    fn continue_bootstrap(&mut self, done: Option<usize>) {
        let buckets: Vec<_> =
            self.table.contacts().map(|contact| self.table.index(contact.key)).collect();
        let count = |is_counted: &dyn Fn(usize) -> bool| {
            buckets.iter().filter(|it| is_counted(**it)).count()
        };
        let first = done.or(buckets.first().copied()).map_or(Key::BITS as usize, |done| done + 1);
        let mut later = first..Key::BITS as usize;
        match later
            .find(|&next| !is_bucket_complete(count(&|it| it == next), count(&|it| it <= next)))
        {
            Some(next) => {
                let random = Key::from(self.own.random.next_u64()) << 64 | 1 << 127;
                self.start_lookup(
                    self.table.own ^ (random >> (127 - next)),
                    BUCKET,
                    Purpose::Bootstrap(Some(next)),
                );
            }
            None => self.report(OverlayEvent::Bootstrapped),
        }
    }
}
