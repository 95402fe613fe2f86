//! On the super-peer of a founder or of the root: records in the table that all groups speak a new wire
//! version (network rule 14).

use std::collections::BTreeMap;

use super::{
    Purpose, RESPONSE_TIMEOUT_US, Step,
    agent::Agent,
    message::{NetworkRequest, NetworkResponse, Peer},
};
use crate::{
    home::GroupName,
    model::{time::MonotonicUs, wire::CommonVersion},
    network::{command::NetworkCommand, table::NetworkTable},
    state_machine::NoResponse,
};

#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// The version that each group has reported, or the oldest if it has not responded; `None` until the
    /// first request ends. A group's version never falls.
    versions: BTreeMap<GroupName, Option<CommonVersion>>,
    ask_at: MonotonicUs,
}

impl Step<'_> {
    /// Returns the advertised groups that have responded. They are about to be listed, if they are not yet.
    fn responding_groups(&self) -> Vec<GroupName> {
        let advertised = self.env.advertised().iter().map(|(group, _)| group);
        advertised.filter(|group| self.node.follower.peer(group).is_some()).cloned().collect()
    }

    fn ask_version(&mut self, group: GroupName) {
        let (to, purpose) = (Peer::Group(group.clone()), Purpose::WireVersion(group));
        self.ask(to, NetworkRequest::WireVersion, RESPONSE_TIMEOUT_US, purpose);
    }

    /// Returns the version of a network that is founded now; `None` while groups are asked for theirs.
    pub(super) fn founding_version(&mut self, agent: &mut Agent) -> Option<CommonVersion> {
        let own = self.facts().wire_version;
        if own == CommonVersion::OLDEST {
            return Some(own);
        }
        let reports = self.responding_groups().into_iter().map(|group| {
            *agent.upgrade.versions.entry(group.clone()).or_insert_with(|| {
                self.ask_version(group);
                None
            })
        });
        let reports: Vec<_> = reports.collect();
        reports.into_iter().try_fold(own, |lowest, report| Some(lowest.min(report?)))
    }

    /// Asks one group after another for its version. Returns the command once all are above the table's.
    pub(super) fn run_upgrade(
        &mut self,
        agent: &mut Agent,
        table: &NetworkTable,
    ) -> Option<NetworkCommand> {
        let (current, own_version) = (table.header.wire_version, self.facts().wire_version);
        if own_version <= current || table.root() != self.own() {
            return None;
        }
        let (upgrade, own) = (&mut agent.upgrade, self.own());
        let mut unlisted = self.responding_groups();
        unlisted.retain(|group| table.entry(group).is_none());
        let groups = table.live_groups().map(|(group, _)| group).chain(&unlisted);
        let version_of = |group: &GroupName| match group == own {
            true => own_version,
            false => upgrade.versions.get(group).copied().flatten().unwrap_or_default(),
        };
        let (version, group) = groups.map(|group| (version_of(group), group.clone())).min()?;
        if version > current {
            let groups = table.live_groups().map(|(group, _)| group.clone()).collect();
            return Some(NetworkCommand::RaiseWireVersion { version, groups });
        }
        if self.is_due(upgrade.ask_at) {
            upgrade.ask_at = self.now.monotonic.plus_us(self.node.options.poll_interval_us);
            self.is_due(upgrade.ask_at);
            self.ask_version(group);
        }
        None
    }

    pub(super) fn on_wire_version(
        &mut self,
        group: GroupName,
        response: &Result<NetworkResponse, NoResponse>,
    ) {
        let version = match response {
            Ok(NetworkResponse::WireVersion(version)) => *version,
            _ => CommonVersion::PREVIOUS,
        };
        let Some(agent) = &mut self.node.agent else { return };
        let known = agent.upgrade.versions.entry(group).or_default();
        let has_risen = version > known.unwrap_or_default();
        *known = (*known).max(Some(version));
        if has_risen {
            agent.upgrade.ask_at = self.now.monotonic;
        }
    }
}
