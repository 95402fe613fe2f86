//! Seeded fault injection.

use crate::{
    group::{SettingChange, table::TableCommand},
    membership::{AdminCommand, MembershipEvent, RequestId},
    sim::kernel::split,
};
use rand::RngExt as _;

use super::{MS, S, Sim, pair};

impl Sim {
    /// Draws the network's loss, duplication and delay, and the permanent super-peers.
    pub fn draw_network(&mut self) {
        self.loss = [0.0, 0.0, 0.03, 0.15][self.rng.random_range(0..4)];
        self.dup = [0.0, 0.1][self.rng.random_range(0..2)];
        self.delay_us = [5 * MS, 50 * MS, 300 * MS][self.rng.random_range(0..3)];
        for n in 0..self.nodes.len() {
            self.nodes[n].permanent = self.rng.random_bool(0.15);
        }
    }

    /// Injects faults until time `end`.
    pub fn inject_faults_until(&mut self, end: u64) {
        while self.now < end {
            let gap_us = self.rng.random_range(300 * MS..6 * S);
            self.run_until((self.now + gap_us).min(end));
            self.inject_one();
            for _ in 0..3 {
                self.inject_state_reuse();
            }
        }
    }

    fn running(&mut self) -> Option<usize> {
        let running: Vec<_> =
            (0..self.nodes.len()).filter(|n| self.nodes[*n].process.is_some()).collect();
        (!running.is_empty()).then(|| running[self.rng.random_range(0..running.len())])
    }

    fn inject_one(&mut self) {
        let count = self.nodes.len();
        let n = self.rng.random_range(0..count);
        match self.rng.random_range(0..100) {
            0..17 => {
                if let Some(n) = self.running() {
                    self.crash(n);
                }
            }
            17..20 => {
                if let Some(n) = self.running() {
                    let long = self.rng.random_range(S..20 * S);
                    self.pause_for(n, long);
                }
            }
            20..22 => {
                if let Some(n) = self.running() {
                    self.wipe(n);
                }
            }
            22..55 => self.restart(n),
            55..63 => {
                self.cut = split(&mut self.rng, count);
                self.network_changed();
                if self.objects > 0 && self.rng.random_bool(0.3) {
                    // Long enough for silent members to be removed.
                    let long = self.rng.random_range(self.config.remove_after_us..60 * S);
                    self.run_until(self.now + long);
                    self.cut.clear();
                    self.network_changed();
                }
            }
            63..73 => {
                let other = self.rng.random_range(0..count);
                if n != other {
                    self.cut.insert(pair(n, other));
                    self.network_changed();
                }
            }
            73..85 => {
                self.cut.clear();
                self.network_changed();
            }
            85..90 => {
                let jump_us = self.rng.random_range(S..900 * S);
                self.nodes[n].clock_offset += jump_us;
            }
            _ => self.inject_admin_command(),
        }
    }

    fn restart(&mut self, n: usize) {
        if self.nodes[n].process.is_some() {
            return;
        }
        if self.rng.random_bool(0.3) {
            self.change_address(n);
        }
        self.start(n);
    }

    /// Gives a node a new address for its next start.
    pub fn change_address(&mut self, n: usize) {
        let generation = self.nodes[n].generation;
        self.nodes[n].address = format!("n{n}:{generation}");
    }

    fn inject_admin_command(&mut self) {
        let Some(n) = self.running() else { return };
        let other = self.rng.random_range(0..self.nodes.len());
        let (id, address) = (self.nodes[other].id, self.nodes[other].address.clone());
        let to = self.nodes[self.rng.random_range(0..self.nodes.len())].id;
        let command = match self.rng.random_range(0..6) {
            0 => {
                self.nodes[n].leave_requested = true;
                AdminCommand::Leave
            }
            1 => {
                self.nodes[other].leave_requested = true;
                AdminCommand::Migrate { node: id, to }
            }
            2 => {
                self.nodes[other].leave_requested = true;
                AdminCommand::AddPeer { address }
            }
            3 => {
                self.nodes[other].leave_requested = true;
                if self.now.is_multiple_of(2) {
                    // The command may take a while to execute, and applies to a node's clones too.
                    for node in self.nodes.iter_mut().filter(|node| node.id == id) {
                        node.banned_until = self.now + 2 * self.config.rejoin_ban_us;
                    }
                    AdminCommand::RemovePeer(id)
                } else {
                    AdminCommand::PeerLeaves(id)
                }
            }
            4 => AdminCommand::SuperPeerLeave,
            _ => {
                let factor = self.rng.random_range(1..5);
                AdminCommand::Write(TableCommand::Set(SettingChange::ReplicationFactor(factor)))
            }
        };
        self.admin(n, command);
    }

    pub fn admin(&mut self, n: usize, command: AdminCommand) {
        let Some(process) = &mut self.nodes[n].process else { return };
        process.next_request += 1;
        let request_id = RequestId(process.next_request);
        process.admin_requests.insert(request_id);
        self.step(n, MembershipEvent::Admin { request_id, command });
    }

    /// Stops all faults, and starts all nodes.
    pub fn heal(&mut self) {
        (self.loss, self.dup, self.delay_us) = (0.0, 0.0, 20 * MS);
        self.cut.clear();
        for n in 0..self.nodes.len() {
            self.resume(n);
            if self.nodes[n].process.is_none() {
                self.start(n);
            }
        }
        self.restart_nodes_that_left();
        self.network_changed();
    }

    /// Restarts nodes that left on an admin command, so that they search for a group again. Also
    /// covers commands in flight when the faults stopped.
    pub fn restart_nodes_that_left(&mut self) {
        for n in 0..self.nodes.len() {
            let node = &self.nodes[n];
            let is_idle = node.process.as_ref().is_some_and(|process| {
                process.membership.state() == crate::group::view::RoleState::Leaving
            });
            if is_idle && node.hard_state.group.is_none() && node.up_since != self.now {
                self.crash(n);
                self.start(n);
            }
        }
    }
}
