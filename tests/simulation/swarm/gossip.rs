//! Gossipsub with one topic: a mesh that carries messages, and gossip about their ids.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64;

use super::{ModelSwarm, Packet, Timer};
use crate::network::Category;
use nomad_core::{model::node_id::NodeId, overlay::OverlayEvent};
use nomad_ports::swarm::SwarmEvent;

pub const FIRST_HEARTBEAT_MS: u64 = 1_000;
const HEARTBEAT_MS: u64 = 10_000;
/// The size of the mesh: its bounds, and the size that it is restored to.
const MESH_LOW: usize = 5;
const MESH_HIGH: usize = 12;
const MESH_TARGET: usize = 6;
/// The least number of peers outside the mesh that learn the ids at a heartbeat.
const LAZY_PEERS: usize = 3;
/// Numbers of heartbeats: for which a message's id is gossiped, the message is retained, its id is
/// remembered, and a pruned peer is not grafted.
const GOSSIP_WINDOWS: usize = 3;
const HISTORY_WINDOWS: usize = 5;
const SEEN_HEARTBEATS: u64 = 12;
const BACKOFF_HEARTBEATS: u64 = 7;
/// The topic and the protobuf around a message, and the size of an id.
const ENVELOPE_BYTES: usize = 32;
const ID_BYTES: usize = 34;

pub enum Control {
    Subscribe,
    Graft,
    Prune,
    Publish(Bytes),
    Have(Vec<u64>),
    Want(Vec<u64>),
}

#[derive(Default)]
pub struct Gossip {
    subscribers: BTreeSet<NodeId>,
    pub mesh: BTreeSet<NodeId>,
    heartbeats: u64,
    /// The heartbeat at which each entry expires.
    backoffs: BTreeMap<NodeId, u64>,
    seen: FxHashMap<u64, u64>,
    /// The valid messages since the last heartbeat, and between earlier ones, newest first.
    window: Vec<(u64, Bytes)>,
    history: VecDeque<Vec<(u64, Bytes)>>,
}

impl Gossip {
    pub fn remove_peer(&mut self, node: NodeId) {
        self.subscribers.remove(&node);
        self.mesh.remove(&node);
    }

    fn is_new(&mut self, id: u64) -> bool {
        let is_new = !self.seen.contains_key(&id);
        self.seen.entry(id).or_insert(self.heartbeats + SEEN_HEARTBEATS);
        is_new
    }

    fn outside_mesh(&self) -> impl Iterator<Item = NodeId> {
        self.subscribers.difference(&self.mesh).copied()
    }
}

impl ModelSwarm {
    fn send_control(&self, node: NodeId, control: Control) {
        let bytes = match &control {
            Control::Publish(message) => message.len(),
            Control::Have(ids) | Control::Want(ids) => ids.len() * ID_BYTES,
            Control::Subscribe | Control::Graft | Control::Prune => 0,
        };
        if let Some(ends) = self.peers.get(&node) {
            self.send(ends[0], Packet::Gossip(control), Category::Gossip, ENVELOPE_BYTES + bytes);
        }
    }

    pub(super) fn subscribe(&self, node: NodeId) {
        self.send_control(node, Control::Subscribe);
    }

    /// The publisher sends its message to all subscribers.
    pub(super) fn flood(&mut self, message: Bytes) -> bool {
        if self.gossip.subscribers.is_empty() || !self.gossip.is_new(xxh3_64(&message)) {
            return false;
        }
        self.own.network.count_announcement();
        for node in &self.gossip.subscribers {
            self.send_control(*node, Control::Publish(message.clone()));
        }
        self.gossip.window.push((xxh3_64(&message), message));
        true
    }

    pub(super) fn forward(&mut self, from: NodeId, message: Bytes) {
        for node in self.gossip.mesh.iter().filter(|node| **node != from) {
            self.send_control(*node, Control::Publish(message.clone()));
        }
        self.gossip.window.push((xxh3_64(&message), message));
    }

    fn graft(&mut self, node: NodeId) {
        self.gossip.mesh.insert(node);
        self.send_control(node, Control::Graft);
    }

    fn prune(&mut self, node: NodeId) {
        self.leave_mesh(node);
        self.send_control(node, Control::Prune);
    }

    fn leave_mesh(&mut self, node: NodeId) {
        self.gossip.mesh.remove(&node);
        self.gossip.backoffs.insert(node, self.gossip.heartbeats + BACKOFF_HEARTBEATS);
    }

    pub(super) fn on_gossip(&mut self, from: NodeId, control: Control) {
        let gossip = &mut self.gossip;
        match control {
            Control::Subscribe => {
                let is_wanted =
                    gossip.mesh.len() < MESH_LOW && !gossip.backoffs.contains_key(&from);
                if gossip.subscribers.insert(from) && is_wanted {
                    self.graft(from);
                }
                self.report(OverlayEvent::Subscribed);
            }
            Control::Graft if gossip.mesh.contains(&from) => {}
            Control::Graft
                if gossip.mesh.len() >= MESH_HIGH || gossip.backoffs.contains_key(&from) =>
            {
                self.prune(from);
            }
            Control::Graft => _ = gossip.mesh.insert(from),
            Control::Prune => self.leave_mesh(from),
            Control::Publish(message) => {
                if gossip.is_new(xxh3_64(&message)) {
                    self.events.push_back(SwarmEvent::Gossip { from, message: message.to_vec() });
                }
            }
            Control::Have(mut ids) => {
                ids.retain(|id| !gossip.seen.contains_key(id));
                if !ids.is_empty() {
                    self.send_control(from, Control::Want(ids));
                }
            }
            Control::Want(ids) => {
                let retained = self.gossip.history.iter().flatten();
                for (_, message) in retained.filter(|(id, _)| ids.contains(id)) {
                    self.send_control(from, Control::Publish(message.clone()));
                }
            }
        }
    }

    pub(super) fn heartbeat(&mut self) {
        self.after(HEARTBEAT_MS, Timer::Heartbeat);
        let (gossip, random) = (&mut self.gossip, self.own.random.clone());
        gossip.heartbeats += 1;
        gossip.backoffs.retain(|_, until| *until > gossip.heartbeats);
        gossip.seen.retain(|_, until| *until > gossip.heartbeats);
        gossip.history.push_front(std::mem::take(&mut gossip.window));
        gossip.history.truncate(HISTORY_WINDOWS);
        let size = gossip.mesh.len();
        if size < MESH_LOW {
            let candidates =
                gossip.outside_mesh().filter(|node| !gossip.backoffs.contains_key(node));
            random
                .sample(candidates, MESH_TARGET - size)
                .into_iter()
                .for_each(|node| self.graft(node));
        } else if size >= MESH_HIGH {
            random
                .sample(gossip.mesh.clone(), size - MESH_TARGET)
                .into_iter()
                .for_each(|node| self.prune(node));
        }
        let recent = self.gossip.history.iter().take(GOSSIP_WINDOWS).flatten();
        let ids: Vec<_> = recent.map(|(id, _)| *id).collect();
        if !ids.is_empty() {
            let count = LAZY_PEERS.max(self.gossip.outside_mesh().count() / 10);
            for node in random.sample(self.gossip.outside_mesh(), count) {
                self.send_control(node, Control::Have(ids.clone()));
            }
        }
    }
}
