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
            _ => CommonVersion::OLDEST,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        home::holder_message::Signed,
        model::node_id::NodeId,
        network::tests::info,
        network_node::{
            NetworkNode, NetworkOptions,
            event::{GroupFacts, NetworkEffect, NetworkEnv, NetworkEvent},
            message::TableSync,
            scan::ScanPage,
            update::TableDigest,
        },
        register::{RegisterOp, RegisterOutcome},
        state_machine::{Now, StateMachine as _},
    };

    /// A new group of one member. The other group responds, but never asks to be listed.
    struct Env(GroupFacts, [(GroupName, bool); 1]);

    impl NetworkEnv for Env {
        fn group(&self) -> &GroupFacts {
            &self.0
        }

        fn advertised(&self) -> &[(GroupName, bool)] {
            &self.1
        }

        fn object_count(&self) -> u64 {
            0
        }

        fn sign(&self, digest: TableDigest) -> Option<Signed<TableDigest>> {
            Some(Signed::unsigned(digest))
        }

        fn verify(&self, _: &Signed<TableDigest>) -> bool {
            true
        }
    }

    fn complete(effect: NetworkEffect, version: CommonVersion) -> Option<NetworkEvent> {
        Some(match effect {
            NetworkEffect::Ask { ticket, request, .. } => {
                let synced = TableSync { has_majority: true, ..TableSync::default() };
                let response = match *request {
                    NetworkRequest::Sync(_) => Ok(NetworkResponse::Synced(synced)),
                    NetworkRequest::WireVersion if version > CommonVersion::OLDEST => {
                        Ok(NetworkResponse::WireVersion(version))
                    }
                    _ => Err(NoResponse),
                };
                NetworkEvent::Responded { ticket, response: response.map(Box::new) }
            }
            NetworkEffect::Scan { ticket, .. } => {
                NetworkEvent::Scanned { ticket, page: Some(ScanPage::default()) }
            }
            NetworkEffect::Execute { ticket, operation: RegisterOp::Read, .. } => {
                NetworkEvent::Executed { ticket, outcome: RegisterOutcome::Read(None) }
            }
            NetworkEffect::Execute { ticket, .. } => {
                let version = Some(Default::default());
                let outcome = RegisterOutcome::Written { version, created: true };
                NetworkEvent::Executed { ticket, outcome }
            }
            _ => return None,
        })
    }

    /// Returns the second and the wire version of each table, if the other group is upgraded from `old` at
    /// `upgraded_s`.
    fn tables(old: CommonVersion, upgraded_s: u64) -> Vec<(u64, CommonVersion)> {
        let this = NodeId::from_key([0; 32]);
        let facts = GroupFacts {
            info: info(1),
            leader: Some(this),
            has_majority: true,
            epoch: 1,
            layout_epoch: 1,
            is_stable: true,
            floor: None,
            is_unpublished: false,
            is_drained: false,
            wire_version: CommonVersion::NEWEST,
        };
        let mut env = Env(facts, [("other".into(), true)]);
        let mut node = NetworkNode::new(NetworkOptions::new("own".into(), this), None);
        let mut tables = Vec::new();
        for second in 1..60 {
            let version = if second >= upgraded_s { CommonVersion::NEWEST } else { old };
            let mut events = vec![NetworkEvent::Tick];
            while let Some(event) = events.pop() {
                for effect in node.step(Now::at(MonotonicUs(second * 1_000_000)), event, &env) {
                    match effect {
                        NetworkEffect::Install(it) => {
                            tables.push((second, it.table.header.wire_version))
                        }
                        NetworkEffect::RaiseFloor(change) => env.0.floor = Some(change.to),
                        effect => events.extend(complete(effect, version)),
                    }
                }
            }
        }
        tables
    }

    #[test]
    fn network_waits_for_the_upgrade_of_a_group_that_it_has_not_listed() {
        for old in [CommonVersion::OLDEST, CommonVersion(9)] {
            assert_eq!(tables(old, 0)[0].1, CommonVersion::NEWEST);
            let tables = tables(old, 30);
            let upgraded = tables.iter().find(|(_, version)| *version == CommonVersion::NEWEST);
            assert!(tables[0].0 < 10 && tables[0].1 == old, "{tables:?}");
            assert!(upgraded.is_some_and(|(second, _)| *second >= 30), "{tables:?}");
        }
    }
}
