//! Tests of one super-peer, whose requests are answered by a script.

use std::sync::Arc;

use super::{
    NetworkNode, NetworkOptions,
    agent::END_TIMEOUT_US,
    event::{GroupFacts, NetworkEffect, NetworkEnv, NetworkEvent},
    message::{NetworkRequest, NetworkResponse, TableSync},
    scan::ScanPage,
    update::{SignedTable, TableDigest},
};
use crate::{
    home::{GroupName, holder_message::Signed},
    model::{node_id::NodeId, time::MonotonicUs, wire::CommonVersion},
    network::{
        NetworkId,
        command::NetworkCommand,
        table::NetworkTable,
        tests::{info, signed},
    },
    register::{RegisterOp, RegisterOutcome},
    state_machine::{NoResponse, Now, StateMachine as _},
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

fn start(table: Option<SignedTable>) -> (NetworkNode, Env) {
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
        forbids_split: false,
        is_drained: false,
        wire_version: CommonVersion::NEWEST,
    };
    let node = NetworkNode::new(NetworkOptions::new("own".into(), this), table.map(Arc::new));
    (node, Env(facts, [("other".into(), true)]))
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
    let (mut node, mut env) = start(None);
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
    // The first does not tell its version. Below its own, the previous release would send retired messages.
    for old in [CommonVersion::OLDEST, CommonVersion::PREVIOUS] {
        assert_eq!(tables(old, 0)[0].1, CommonVersion::NEWEST);
        let tables = tables(old, 30);
        let upgraded = tables.iter().find(|(_, version)| *version == CommonVersion::NEWEST);
        assert!(tables[0].0 < 10 && tables[0].1 == CommonVersion::PREVIOUS, "{tables:?}");
        assert!(upgraded.is_some_and(|(second, _)| *second >= 30), "{tables:?}");
    }
}

#[derive(Debug, PartialEq)]
struct Release {
    after_us: u64,
    has_reported_end: bool,
}

/// Runs a drained group until it may dissolve. No command gets a response.
fn release(table: Option<SignedTable>) -> Option<Release> {
    let (mut node, mut env) = start(table);
    env.0.is_drained = true;
    let mut has_reported_end = false;
    for after_us in (0..=2 * END_TIMEOUT_US).step_by(1_000_000) {
        let mut events = vec![NetworkEvent::Tick];
        while let Some(event) = events.pop() {
            for effect in node.step(Now::at(MonotonicUs(1 + after_us)), event, &env) {
                match &effect {
                    NetworkEffect::Release => return Some(Release { after_us, has_reported_end }),
                    NetworkEffect::Ask { request, .. } => {
                        has_reported_end |= matches!(
                            **request,
                            NetworkRequest::Commit { command: Some(NetworkCommand::End), .. }
                        );
                    }
                    _ => {}
                }
                events.extend(complete(effect, CommonVersion::NEWEST));
            }
        }
    }
    None
}

#[test]
fn drained_group_that_seems_unlisted_reports_its_end_before_it_dissolves() {
    let table = signed(&NetworkTable::found(NetworkId(1), "other".into(), info(3)));
    let overdue = Release { after_us: END_TIMEOUT_US, has_reported_end: true };
    assert_eq!(release(Some(table)), Some(overdue));
    assert_eq!(release(None), Some(Release { after_us: 0, has_reported_end: false }));
}
