//! On the root's super-peer: records in the table that all groups speak a new wire version (network
//! rule 14).

use std::collections::BTreeSet;

use super::{Purpose, RESPONSE_TIMEOUT_US, Step, agent::Agent};
use crate::{
    home::GroupName,
    model::{time::MonotonicUs, wire::CommonVersion},
    network::{
        command::NetworkCommand,
        message::{NetworkRequest, NetworkResponse, Peer},
        table::NetworkTable,
    },
    state_machine::NoResponse,
};

#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// The groups that have reported the newest version. A group's version never falls.
    upgraded: BTreeSet<GroupName>,
    ask_at: MonotonicUs,
}

impl Step<'_> {
    /// Asks one group after another for its version. Returns the command once all have the newest.
    pub(super) fn run_upgrade(
        &mut self,
        agent: &mut Agent,
        table: &NetworkTable,
    ) -> Option<NetworkCommand> {
        if table.is_upgraded()
            || table.root() != self.own()
            || !self.facts().wire_version.is_newest()
        {
            return None;
        }
        let (upgrade, own) = (&mut agent.upgrade, self.own());
        let mut groups = table.live_groups().map(|(group, _)| group);
        let is_unknown = |group: &&GroupName| *group != own && !upgrade.upgraded.contains(*group);
        let Some(group) = groups.find(is_unknown).cloned() else {
            let groups = table.live_groups().map(|(group, _)| group.clone()).collect();
            return Some(NetworkCommand::RaiseWireVersion {
                version: CommonVersion::NEWEST,
                groups,
            });
        };
        if self.is_due(upgrade.ask_at) {
            upgrade.ask_at = self.now.monotonic.plus_us(self.node.options.poll_interval_us);
            self.is_due(upgrade.ask_at);
            let (to, purpose) = (Peer::Group(group.clone()), Purpose::WireVersion(group));
            self.ask(to, NetworkRequest::WireVersion, RESPONSE_TIMEOUT_US, purpose);
        }
        None
    }

    pub(super) fn on_wire_version(
        &mut self,
        group: GroupName,
        response: &Result<NetworkResponse, NoResponse>,
    ) {
        let is_upgraded =
            matches!(response, Ok(NetworkResponse::WireVersion(it)) if it.is_newest());
        if let Some(agent) = self.node.agent.as_mut().filter(|_| is_upgraded) {
            agent.upgrade.upgraded.insert(group);
            agent.upgrade.ask_at = self.now.monotonic;
        }
    }
}
