//! The node's published view of itself and its group: one writer, and any number of readers that
//! never block.
//!
//! Changes of role, members and epoch are logged and counted on publication, so that each is
//! reported once.

use std::sync::{
    Arc,
    atomic::{
        AtomicBool, AtomicU64,
        Ordering::{Relaxed, SeqCst},
    },
};

use arc_swap::{ArcSwap, Guard};
use tokio::sync::watch;
use tracing::{info, warn};

use nomad_core::group::{
    view::{RoleState, View},
    view_change::{ViewChange, changes},
};

pub type GroupView = Arc<ViewCell>;

#[derive(Debug)]
pub struct ViewCell {
    current: ArcSwap<View>,
    changed: watch::Sender<()>,
    is_switching: AtomicBool,
    joins: AtomicU64,
    removals: AtomicU64,
    leader_changes: AtomicU64,
    migrations: AtomicU64,
}

/// Counters since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ViewCounts {
    /// Members that joined the group while this node was in it.
    pub joins: u64,
    /// Members that left or were removed.
    pub removals: u64,
    /// Times the group got a new super-peer.
    pub leader_changes: u64,
    /// Migrations of this node to the group of its cell.
    pub migrations: u64,
}

impl ViewCell {
    pub fn new(view: View) -> GroupView {
        Arc::new(Self {
            current: ArcSwap::from_pointee(view),
            changed: watch::Sender::new(()),
            is_switching: AtomicBool::new(false),
            joins: AtomicU64::new(0),
            removals: AtomicU64::new(0),
            leader_changes: AtomicU64::new(0),
            migrations: AtomicU64::new(0),
        })
    }

    /// Returns the view for brief use.
    pub fn load(&self) -> Guard<Arc<View>> {
        self.current.load()
    }

    /// Returns the view for long-term use.
    pub fn load_full(&self) -> Arc<View> {
        self.current.load_full()
    }

    /// Publishes the next view. Only the actor that owns the view calls this.
    pub fn publish(&self, next: View) {
        // A node that goes from its group straight to joining has a successor, or migrates.
        let has_left = self.load().group().is_some()
            && matches!(next.state, RoleState::Dissolved | RoleState::Joining);
        let is_groupless = next.group().is_none() && next.state != RoleState::Leaving;
        let is_switching = is_groupless && (has_left || self.is_switching());
        // Whoever sees the flag unset must also see a view with a group.
        self.is_switching.fetch_or(is_switching, SeqCst);
        let old = self.current.swap(Arc::new(next));
        self.is_switching.store(is_switching, SeqCst);
        let new = self.current.load();
        for change in changes(&old, &new) {
            self.log_change(&change, &new);
        }
        self.changed.send_replace(());
    }

    /// Returns whether the node is on its way from its last group to another one.
    pub fn is_switching(&self) -> bool {
        self.is_switching.load(SeqCst)
    }

    /// Waits until the node is not [switching](Self::is_switching) groups.
    pub async fn switched(&self) {
        let mut changed = self.watch();
        while self.is_switching() && changed.changed().await.is_ok() {}
    }

    /// Subscribes to change notifications, which do not carry the view.
    pub fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    pub fn counts(&self) -> ViewCounts {
        ViewCounts {
            joins: self.joins.load(Relaxed),
            removals: self.removals.load(Relaxed),
            leader_changes: self.leader_changes.load(Relaxed),
            migrations: self.migrations.load(Relaxed),
        }
    }

    /// Counts a migration of this node to the group of its cell.
    pub fn count_migration(&self) {
        self.migrations.fetch_add(1, Relaxed);
    }

    fn log_change(&self, change: &ViewChange, view: &View) {
        let group = view.group().map(|table| table.name.as_str());
        match change {
            ViewChange::Group { from, to: Some(to) } => {
                info!(group = to, from, "the node is in a group");
            }
            ViewChange::Group { from, to: None } => warn!(from, "the node is in no group"),
            ViewChange::OtherReplicationFactor { configured, applied } => warn!(
                group,
                "node.storage.replicationFactor is {configured}, but the group's value {applied} applies; \
                 POST /nomad/config/groups/replication-factor changes that"
            ),
            ViewChange::Role { from, to } => {
                info!(group, state = to.as_str(), from = from.as_str(), "the node's role changed");
            }
            ViewChange::SuperPeer { to: Some(node), term } => {
                self.leader_changes.fetch_add(1, Relaxed);
                info!(group, superPeer = %node, term, "the group has a super-peer");
            }
            ViewChange::SuperPeer { to: None, term } => {
                info!(group, term, "the group has no super-peer and is electing one");
            }
            ViewChange::Epoch { to, members, joint } => {
                info!(group, epoch = to, members, joint, "the group has a new configuration");
            }
            ViewChange::Draining { into } => {
                info!(group, into, "the group is draining: it transfers its objects, then ends");
            }
            ViewChange::Joined(node) => {
                self.joins.fetch_add(1, Relaxed);
                info!(group, member = %node, "a member has joined the group");
            }
            ViewChange::Removed(node) => {
                self.removals.fetch_add(1, Relaxed);
                info!(group, member = %node, "a member has left the group");
            }
            ViewChange::Majority(true) => info!(group, "the group has its majority back"),
            ViewChange::Majority(false) => warn!(group, "the group has lost its majority"),
        }
    }
}
