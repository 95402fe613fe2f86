//! Explains what waits for the members that are down, and what an operator can do.

use super::{table::GroupTable, view::View};
use crate::model::node_id::NodeId;

/// The most members that an explanation names.
const NAMED_MAX: usize = 8;

impl View {
    /// Explains a missing majority; `None` if this node reaches all members.
    pub fn outage(&self) -> Option<String> {
        let (table, down) = self.members_down()?;
        let is_gone = |node: &NodeId| self.is_gone(node);
        let mut layouts = table.configuration().layouts().chain([self.voter_layout()]);
        let remedy = if !table.forbids_split() && table.configuration().is_federated() {
            "if this lasts, `nomad status` against another group says what to do"
        } else if !table.forbids_split() {
            "the group continues without them after group.quorumLossGrace"
        } else if layouts.any(|layout| layout.loses_majority(is_gone)) {
            "if they are lost for good, switch them off and run `nomad recover`"
        } else {
            "if a rebooted member waits for them, run `nomad confirm-restart` against it"
        };
        Some(format!("{down}. Start them again; {remedy}"))
    }

    /// Explains a wait for every member; `None` if this node reaches them all.
    pub fn absent_members(&self) -> Option<String> {
        let (table, down) = self.members_down()?;
        if self.voter_layout().loses_majority(|node| self.is_gone(node)) {
            return self.outage();
        }
        let gone = table.entries.keys().filter(|node| self.is_gone(node)).take(NAMED_MAX);
        let commands = Vec::from_iter(gone.map(|node| format!("`nomad remove {node}`")));
        Some(format!(
            "{down}. Start them again or, if they are lost for good, run {} against their group",
            commands.join(" and ")
        ))
    }

    /// Returns why a member that is up must stay: the others that are up would be no majority.
    pub fn refusal_to_release(&self, node: &NodeId) -> Option<String> {
        let layout = self.group()?.configuration().layout();
        let is_needed = layout.needs_for_majority(node, |node| self.is_gone(node));
        let advice = self.absent_members().filter(|_| is_needed)?;
        Some(format!("the group would lose its majority without {node}. {advice}"))
    }

    fn members_down(&self) -> Option<(&GroupTable, String)> {
        let table = self.group()?;
        let down = Vec::from_iter(table.entries.iter().filter(|(node, _)| self.is_gone(node)));
        let names = down.iter().take(NAMED_MAX).map(|(node, entry)| {
            let name = table.profile_of(node).name.clone().unwrap_or_else(|| node.to_string());
            format!("{name} at {}", entry.member.peer)
        });
        let more = (down.len() > NAMED_MAX).then(|| format!("{} more", down.len() - NAMED_MAX));
        let names = Vec::from_iter(names.chain(more)).join(", ");
        let text = format!("Members of {} that are down: {names}", table.name);
        (!down.is_empty()).then_some((table, text))
    }
}
