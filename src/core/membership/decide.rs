//! Turns a client's control request into an immediate response or an admin command.

use super::{AdminCommand, AdminError};
use crate::{
    group::{
        SettingChange, Settings,
        advert::GroupAdvert,
        control::{ControlError, ControlRequest},
        table::{GroupTable, TableCommand, TableRefusal},
        view::{RoleState, View},
    },
    model::node_id::NodeId,
};

/// The action to take for a control request.
#[derive(Debug, Clone, PartialEq)]
pub enum ControlDecision {
    /// Respond immediately: `true` if the request is satisfied, `false` if there is nothing to do.
    Respond(bool),
    /// Replace this node's local settings.
    Settings(Settings),
    /// Pass the command to the membership state machine.
    Admin(AdminCommand),
}

/// Decides how to handle a control request, given the current view and the known groups.
pub fn decide(
    request: &ControlRequest,
    view: &View,
    known: &[GroupAdvert],
) -> Result<ControlDecision, ControlError> {
    if *request == ControlRequest::Init
        && view.group().is_none()
        && view.state != RoleState::Leaving
    {
        return Ok(ControlDecision::Admin(AdminCommand::Init));
    }
    let table = view.group().ok_or_else(|| view.no_group())?;
    let node = |name: &str| {
        if view.is_own_name(name) {
            return Some(view.this.node);
        }
        table.find_member(name).map(|entry| entry.member.node)
    };
    let command = match request {
        ControlRequest::Join { peer: address, .. } => {
            ensure_leader(view, table)?;
            return invite(address, node(address).is_some(), table, known);
        }
        ControlRequest::AddPeer { address } => {
            return invite(address, node(address).is_some(), table, known);
        }
        ControlRequest::Leave => AdminCommand::Leave,
        ControlRequest::PeerLeaves { name } => match node(name) {
            None => return Ok(ControlDecision::Respond(false)),
            Some(node) if node == view.this.node => AdminCommand::Leave,
            Some(node) => AdminCommand::PeerLeaves(node),
        },
        ControlRequest::RemovePeer { name } => match node(name) {
            None => return Ok(ControlDecision::Respond(false)),
            Some(node) => AdminCommand::RemovePeer(node),
        },
        ControlRequest::Migrate { peer, new_super_peer } => {
            let Some(node) = node(peer) else { return Ok(ControlDecision::Respond(false)) };
            let given = || ControlError::UnknownSuperPeer { given: new_super_peer.clone() };
            let to = resolve_super_peer(new_super_peer, table, known).ok_or_else(given)?;
            if Some(to) == view.super_peer {
                // The member is already in that group.
                return Ok(ControlDecision::Respond(true));
            }
            if table.entries.contains_key(&to) {
                return Err(given());
            }
            AdminCommand::Migrate { node, to }
        }
        // A follower has nothing to do: it either has a leader or an election is in progress.
        ControlRequest::SuperPeerLeaves if !view.state.leads() => {
            return Ok(ControlDecision::Respond(view.super_peer.is_none()));
        }
        ControlRequest::SuperPeerLeaves => AdminCommand::SuperPeerLeave,
        ControlRequest::Notify { host } => {
            match node(host).filter(|node| *node != view.this.node) {
                None => return Ok(ControlDecision::Respond(true)),
                Some(node) => AdminCommand::Probe(node),
            }
        }
        ControlRequest::PositionOf { peer, position } => {
            AdminCommand::SetPosition { node: view.member(peer)?.node, position: *position }
        }
        ControlRequest::Init => return Ok(ControlDecision::Respond(false)),
        ControlRequest::ConfirmRestart => AdminCommand::ConfirmRestart,
        ControlRequest::Recover { lost } => {
            let lost = lost.iter().map(|name| view.member(name).map(|member| member.node));
            AdminCommand::Recover(lost.collect::<Result<_, _>>()?)
        }
    };
    let departing = match command {
        AdminCommand::Leave => Some(view.this.node),
        AdminCommand::PeerLeaves(node)
        | AdminCommand::RemovePeer(node)
        | AdminCommand::Migrate { node, .. } => Some(node),
        _ => None,
    };
    match departing.and_then(|node| view.refusal_to_release(&node)) {
        Some(reason) => Err(ControlError::Refused { reason }),
        None => Ok(ControlDecision::Admin(command)),
    }
}

/// Decides whether to invite the node at `address`. Only the super-peer knows whether an existing
/// member is about to be removed.
fn invite(
    address: &str,
    is_member: bool,
    table: &GroupTable,
    known: &[GroupAdvert],
) -> Result<ControlDecision, ControlError> {
    if !is_member && table.count() >= table.capacity {
        return Err(full_error(table, known));
    }
    Ok(ControlDecision::Admin(AdminCommand::AddPeer { address: address.to_owned() }))
}

/// Decides how to apply a setting. The replication factor is group-wide; the default modes and
/// migration are local to the node.
///
/// # Errors
/// The value is out of range, or the setting is group-wide and there is no group.
pub fn decide_setting(change: SettingChange, view: &View) -> Result<ControlDecision, ControlError> {
    let mut settings = view.settings;
    settings.set(change)?;
    if !matches!(change, SettingChange::ReplicationFactor(_)) {
        return Ok(ControlDecision::Settings(settings));
    }
    view.group().ok_or_else(|| view.no_group())?;
    Ok(ControlDecision::Admin(AdminCommand::Write(TableCommand::Set(change))))
}

/// Converts an admin command's failure into a client error. `target` is the address or node that
/// the command referred to.
pub fn to_control_error(
    admin_error: AdminError,
    target: &str,
    view: &View,
    known: &[GroupAdvert],
) -> ControlError {
    let Some(table) = view.group() else { return view.no_group() };
    let group = table.name.clone();
    let only =
        || ControlError::OnlyMember { node: view.this.node.to_string(), group: table.name.clone() };
    match admin_error {
        AdminError::NoGroup => view.no_group(),
        // The command was meant for the leader, and there is none or it has just changed.
        AdminError::NotLeader { .. } => ControlError::Election { group },
        AdminError::NotAMember(node) => match view.member(&node.to_string()) {
            Err(error) => error,
            Ok(_) => ControlError::Unknown { group },
        },
        AdminError::NoSuchGroup(node) => ControlError::UnknownSuperPeer { given: node.to_string() },
        AdminError::NoFreeSlot(super_peer) => ControlError::NoFreeSlot { super_peer },
        AdminError::NoSuccessor | AdminError::SuperPeer if table.count() == 1 => only(),
        AdminError::Table(TableRefusal::Full { .. }) => full_error(table, known),
        AdminError::Table(TableRefusal::ReplicationFactor(error)) => error.into(),
        AdminError::Table(refused @ TableRefusal::Joint { .. }) => change_in_progress(&refused),
        AdminError::Unknown => ControlError::Unknown { group },
        AdminError::Unreachable => {
            let reason = "no node of this network responds at that address".to_owned();
            ControlError::Unreachable { address: target.to_owned(), reason }
        }
        AdminError::NoResponse(node) => {
            let address = table.entries.get(&node).map(|entry| entry.member.peer.clone());
            let address = address.unwrap_or_else(|| node.to_string());
            if view.super_peer == Some(node) {
                return ControlError::SuperPeerUnreachable { group, super_peer: address };
            }
            let reason = format!("{node} is required but does not respond");
            ControlError::Unreachable { address, reason }
        }
        AdminError::Bound => ControlError::Declined {
            address: target.to_owned(),
            reason: AdminError::Bound.to_string(),
        },
        AdminError::Busy => ControlError::Busy { what: "another admin command".to_owned() },
        other => ControlError::Refused { reason: other.to_string() },
    }
}

/// Builds the error for a blocking configuration change, including what it waits for.
fn change_in_progress(refused: &TableRefusal) -> ControlError {
    ControlError::Busy { what: format!("another change of the group ({refused})") }
}

fn ensure_leader(view: &View, table: &GroupTable) -> Result<(), ControlError> {
    if view.state.leads() {
        return Ok(());
    }
    let group = table.name.clone();
    let leader = view.super_peer.and_then(|node| table.entries.get(&node));
    Err(match leader {
        Some(entry) => ControlError::NotSuperPeer { group, super_peer: entry.member.peer.clone() },
        None => ControlError::Election { group },
    })
}

fn full_error(table: &GroupTable, known: &[GroupAdvert]) -> ControlError {
    let next = known.iter().find(|advert| advert.free_slots() > 0 && advert.group != table.name);
    ControlError::Full {
        group: table.name.clone(),
        members: table.count(),
        capacity: table.capacity,
        next: next.map(|advert| advert.peer.clone()),
    }
}

fn resolve_super_peer(name: &str, table: &GroupTable, known: &[GroupAdvert]) -> Option<NodeId> {
    let of_table = || table.find_member(name).map(|entry| entry.member.node);
    let by_address =
        || known.iter().find(|advert| advert.peer == name).map(|advert| advert.super_peer);
    name.parse().ok().or_else(of_table).or_else(by_address)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        fixtures::node,
        group::{table::MemberEntry, view::Founder},
        world::Position,
    };

    /// The view of node 7 in a group of 7, 8 and 9, led by 8.
    fn follower_view() -> View {
        let mut view = View::founded("group-x".into(), &Founder::example(7));
        let table = Arc::make_mut(view.table.as_mut().unwrap());
        let entry = |key| MemberEntry {
            member: Founder::example(key).this,
            incarnation: 1,
            permanent: false,
        };
        table.apply(&TableCommand::Change { add: vec![entry(8), entry(9)], remove: Vec::new() });
        table.apply(&TableCommand::Acknowledge { node: node(7), epoch: 2 });
        (view.state, view.super_peer) = (RoleState::Peer, Some(node(8)));
        let alive = view.observation(&node(7));
        view.observations.extend([(node(8), alive), (node(9), alive)]);
        view
    }

    fn admin_command(request: &ControlRequest) -> AdminCommand {
        match decide(request, &follower_view(), &[]) {
            Ok(ControlDecision::Admin(command)) => command,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn follower_turns_requests_into_admin_commands() {
        let name = || "a:91".to_owned();
        let to = node(5);
        let position = Position { x: 1.0, y: 2.0 };
        for (request, command) in [
            (
                ControlRequest::AddPeer { address: "c:1".into() },
                AdminCommand::AddPeer { address: "c:1".into() },
            ),
            (ControlRequest::RemovePeer { name: name() }, AdminCommand::RemovePeer(node(9))),
            (
                ControlRequest::RemovePeer { name: node(7).to_string() },
                AdminCommand::RemovePeer(node(7)),
            ),
            (ControlRequest::PeerLeaves { name: name() }, AdminCommand::PeerLeaves(node(9))),
            (ControlRequest::PeerLeaves { name: "a:71".into() }, AdminCommand::Leave),
            (
                ControlRequest::Migrate { peer: name(), new_super_peer: to.to_string() },
                AdminCommand::Migrate { node: node(9), to },
            ),
            (ControlRequest::Notify { host: name() }, AdminCommand::Probe(node(9))),
            (
                ControlRequest::PositionOf { peer: name(), position },
                AdminCommand::SetPosition { node: node(9), position },
            ),
        ] {
            assert_eq!(admin_command(&request), command, "{request:?}");
        }
        let factor = SettingChange::ReplicationFactor(2);
        let write = Ok(ControlDecision::Admin(AdminCommand::Write(TableCommand::Set(factor))));
        assert_eq!(decide_setting(factor, &follower_view()), write);
        let zero = decide_setting(SettingChange::ReplicationFactor(0), &follower_view());
        assert!(matches!(zero, Err(ControlError::ReplicationFactor(_))), "{zero:?}");
    }

    #[test]
    fn local_requests_are_decided_immediately() {
        let decide_as_follower = |request: ControlRequest| decide(&request, &follower_view(), &[]);
        let (peer, unknown_peer) = ("a:91".to_owned(), "c:1".to_owned());
        for (request, expected) in [
            (ControlRequest::RemovePeer { name: unknown_peer.clone() }, false),
            (ControlRequest::PeerLeaves { name: unknown_peer.clone() }, false),
            (
                ControlRequest::Migrate {
                    peer: unknown_peer.clone(),
                    new_super_peer: peer.clone(),
                },
                false,
            ),
            (ControlRequest::Migrate { peer: peer.clone(), new_super_peer: "a:81".into() }, true),
            (ControlRequest::Notify { host: unknown_peer.clone() }, true),
            (ControlRequest::SuperPeerLeaves, false),
        ] {
            assert_eq!(
                decide_as_follower(request.clone()),
                Ok(ControlDecision::Respond(expected)),
                "{request:?}"
            );
        }
        // A follower rejects a join and names the leader.
        let join = ControlRequest::Join {
            peer,
            storage: unknown_peer.clone(),
            position: Position::default(),
        };
        let refused = decide_as_follower(join).unwrap_err();
        assert!(
            matches!(refused, ControlError::NotSuperPeer { super_peer, .. } if super_peer == "a:81")
        );
        for unknown in [unknown_peer, node(9).to_string()] {
            let refused = decide_as_follower(ControlRequest::Migrate {
                peer: "a:91".into(),
                new_super_peer: unknown,
            });
            assert!(matches!(refused, Err(ControlError::UnknownSuperPeer { .. })), "{refused:?}");
        }
    }

    #[test]
    fn admin_errors_map_to_actionable_control_errors() {
        let view = follower_view();
        let convert = |why: AdminError| to_control_error(why, "c:1", &view, &[]);
        let silent = convert(AdminError::NoResponse(node(8))).to_string();
        assert!(silent.contains("super-peer") && silent.contains("a:81"), "{silent}");
        let other = convert(AdminError::NoResponse(node(9))).to_string();
        assert!(other.contains("a:91") && !other.contains("super-peer"), "{other}");
        let election = ControlError::Election { group: "group-x".into() };
        assert_eq!(convert(AdminError::NotLeader { leader: Some(node(8)) }), election);
        let bound = convert(AdminError::Bound).to_string();
        assert!(bound.contains("c:1") && bound.contains("migrate"), "{bound}");
    }
}
