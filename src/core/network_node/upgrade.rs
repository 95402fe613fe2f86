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
    /// Whether each group that was asked has reported the newest version; `None` until the first request
    /// ends. A group's version never falls.
    is_upgraded: BTreeMap<GroupName, Option<bool>>,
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
        if !own.is_newest() {
            return Some(own);
        }
        let reports = self.responding_groups().into_iter().map(|group| {
            *agent.upgrade.is_upgraded.entry(group.clone()).or_insert_with(|| {
                self.ask_version(group);
                None
            })
        });
        let reports: Vec<_> = reports.collect();
        let is_newest = reports.iter().try_fold(true, |all, report| Some(all & (*report)?))?;
        Some(if is_newest { own } else { CommonVersion::OLDEST })
    }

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
        let mut unlisted = self.responding_groups();
        unlisted.retain(|group| table.entry(group).is_none());
        let mut groups = table.live_groups().map(|(group, _)| group).chain(&unlisted);
        let is_unknown = |group: &&GroupName| {
            *group != own && upgrade.is_upgraded.get(*group) != Some(&Some(true))
        };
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
            self.ask_version(group);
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
        let Some(agent) = &mut self.node.agent else { return };
        let known = agent.upgrade.is_upgraded.entry(group).or_default();
        *known = (*known).max(Some(is_upgraded));
        if is_upgraded {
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

    fn complete(effect: NetworkEffect, is_upgraded: bool) -> Option<NetworkEvent> {
        Some(match effect {
            NetworkEffect::Ask { ticket, request, .. } => {
                let synced = TableSync { has_majority: true, ..TableSync::default() };
                let response = match *request {
                    NetworkRequest::Sync(_) => Ok(NetworkResponse::Synced(synced)),
                    NetworkRequest::WireVersion if is_upgraded => {
                        Ok(NetworkResponse::WireVersion(CommonVersion::NEWEST))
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

    /// Returns the second and the wire version of each table, if the other group is upgraded at `upgraded_s`.
    fn tables(upgraded_s: u64) -> Vec<(u64, bool)> {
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
            let mut events = vec![NetworkEvent::Tick];
            while let Some(event) = events.pop() {
                for effect in node.step(Now::at(MonotonicUs(second * 1_000_000)), event, &env) {
                    match effect {
                        NetworkEffect::Install(it) => tables.push((second, it.table.is_upgraded())),
                        NetworkEffect::RaiseFloor(change) => env.0.floor = Some(change.to),
                        effect => events.extend(complete(effect, second >= upgraded_s)),
                    }
                }
            }
        }
        tables
    }

    #[test]
    fn network_waits_for_the_upgrade_of_a_group_that_it_has_not_listed() {
        assert!(tables(0)[0].1);
        let tables = tables(30);
        let (founded, upgraded) = (tables[0], tables.iter().find(|(_, is_upgraded)| *is_upgraded));
        assert!(founded.0 < 10 && upgraded.is_some_and(|(second, _)| *second >= 30), "{tables:?}");
    }
}
