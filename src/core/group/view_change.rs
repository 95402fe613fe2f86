//! Differences between two views, logged and counted when a view is published.

use crate::{
    group::view::{RoleState, View},
    model::node_id::NodeId,
};

/// One difference between two views.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ViewChange {
    /// The node switched groups, or has none.
    Group {
        from: Option<String>,
        to: Option<String>,
    },
    /// The node's new group has another replication factor than the node's configuration.
    OtherReplicationFactor {
        configured: u32,
        applied: u32,
    },
    /// The node's role changed.
    Role {
        from: RoleState,
        to: RoleState,
    },
    /// The leader changed, or there is none.
    SuperPeer {
        to: Option<NodeId>,
        term: u64,
    },
    /// The group entered a new epoch.
    Epoch {
        to: u64,
        members: u32,
        /// Whether the configuration change is still in progress.
        joint: bool,
    },
    /// The group began to drain its objects before dissolving (home rule 19).
    Draining {
        /// The successor group.
        into: String,
    },
    Joined(NodeId),
    Removed(NodeId),
    /// The group lost (`false`) or regained (`true`) its majority.
    Majority(bool),
}

/// Returns the differences in logging order. A group switch reports no members as joined or
/// removed.
pub fn changes(old: &View, new: &View) -> Vec<ViewChange> {
    let mut changes = Vec::new();
    let (was, is) = (old.group(), new.group());
    let name = |group: Option<&std::sync::Arc<crate::group::table::GroupTable>>| {
        group.map(|g| g.name.clone())
    };
    let same_group = name(was) == name(is);
    if !same_group {
        changes.push(ViewChange::Group { from: name(was), to: name(is) });
    }
    if old.state != new.state {
        changes.push(ViewChange::Role { from: old.state, to: new.state });
    }
    let Some(is) = is else { return changes };
    let (configured, applied) = (new.settings.replication_factor, is.settings.replication_factor);
    if !same_group && configured != applied {
        changes.push(ViewChange::OtherReplicationFactor { configured, applied });
    }
    if !same_group || old.super_peer != new.super_peer {
        changes.push(ViewChange::SuperPeer { to: new.super_peer, term: new.term });
    }
    let now = is.configuration();
    if !same_group || old.epoch() != now.epoch {
        let (to, members, joint) = (now.epoch, is.count(), now.is_joint());
        changes.push(ViewChange::Epoch { to, members, joint });
    }
    if let Some(into) = is
        .draining_into
        .clone()
        .filter(|_| was.is_none_or(|was| was.draining_into != is.draining_into))
    {
        changes.push(ViewChange::Draining { into });
    }
    if let (Some(was), true) = (was, same_group) {
        let (old_members, new_members) = (&was.configuration().members, &now.members);
        changes.extend(new_members.difference(old_members).copied().map(ViewChange::Joined));
        changes.extend(old_members.difference(new_members).copied().map(ViewChange::Removed));
        // A stopping or leaving node sees no majority, which says nothing about the group.
        let began_leaving = old.state != new.state && new.state == RoleState::Leaving;
        if old.has_majority != new.has_majority && !began_leaving {
            changes.push(ViewChange::Majority(new.has_majority));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::group::{
        table::{MemberEntry, TableCommand},
        view::Founder,
    };

    fn with_second_member(view: &View) -> (View, NodeId) {
        let mut view = view.clone();
        let entry =
            MemberEntry { member: Founder::example(8).this, incarnation: 1, permanent: false };
        let node = entry.member.node;
        let table = Arc::make_mut(view.table.as_mut().unwrap());
        table.apply(&TableCommand::Change { add: vec![entry], remove: Vec::new() });
        (view, node)
    }

    #[test]
    fn equal_views_have_no_changes() {
        let view = View::founded("group-x".into(), &Founder::example(7));
        assert_eq!(changes(&view, &view), []);
    }

    #[test]
    fn new_group_reports_leader_and_epoch() {
        let founder = Founder::example(7);
        let (old, new) = (View::discovering(&founder), View::founded("group-x".into(), &founder));
        let expected = [
            ViewChange::Group { from: None, to: Some("group-x".into()) },
            ViewChange::Role { from: RoleState::Discovering, to: RoleState::ProvisionalSuperPeer },
            ViewChange::SuperPeer { to: Some(founder.this.node), term: 1 },
            ViewChange::Epoch { to: 1, members: 1, joint: false },
        ];
        assert_eq!(changes(&old, &new), expected);
        // Losing the group reports only the group and the role.
        let [group, role, ..] = expected;
        assert_eq!(changes(&new, &old).len(), 2, "{group:?} {role:?}");
    }

    #[test]
    fn member_changes_are_reported_within_one_group_only() {
        let founder = Founder::example(7);
        let single = View::founded("group-x".into(), &founder);
        let (both, node) = with_second_member(&single);
        let epoch = ViewChange::Epoch { to: 2, members: 2, joint: true };
        assert_eq!(changes(&single, &both), [epoch, ViewChange::Joined(node)]);
        assert!(changes(&both, &single).contains(&ViewChange::Removed(node)));
        let (other, _) = with_second_member(&View::founded("group-y".into(), &founder));
        let reported = changes(&single, &other);
        assert!(
            !reported.iter().any(|change| matches!(change, ViewChange::Joined(_))),
            "{reported:?}"
        );
    }

    #[test]
    fn election_and_majority_loss_are_reported() {
        let old = View::founded("group-x".into(), &Founder::example(7));
        let mut new = old.clone();
        (new.super_peer, new.has_majority, new.term) = (None, false, 4);
        let expected = [ViewChange::SuperPeer { to: None, term: 4 }, ViewChange::Majority(false)];
        assert_eq!(changes(&old, &new), expected);
        new.state = RoleState::Leaving;
        let reported = changes(&old, &new);
        assert!(!reported.contains(&ViewChange::Majority(false)), "the node stops: {reported:?}");
    }
}
