//! Explains a missing majority to a client: which members are down, and what an operator can do.

use super::view::View;
use crate::model::node_id::NodeId;

/// The most members that an explanation names.
const NAMED_MAX: usize = 8;

impl View {
    /// Returns the explanation; `None` if this node reaches all members.
    pub fn outage(&self) -> Option<String> {
        let table = self.group()?;
        let down = Vec::from_iter(table.entries.iter().filter(|(node, _)| self.is_gone(node)));
        let names = down.iter().take(NAMED_MAX).map(|(node, entry)| {
            let name = table.profile_of(node).name.clone().unwrap_or_else(|| node.to_string());
            format!("{name} at {}", entry.member.peer)
        });
        let more = (down.len() > NAMED_MAX).then(|| format!("{} more", down.len() - NAMED_MAX));
        let names = Vec::from_iter(names.chain(more)).join(", ");
        let group = &table.name;
        let is_gone = |node: &NodeId| self.is_gone(node);
        let mut layouts = table.configuration().layouts().chain([self.voter_layout()]);
        let remedy = if !table.forbids_split() && table.configuration().is_federated() {
            format!("if they are lost for good, run `nomad adopt {group}` against another group")
        } else if !table.forbids_split() {
            "the group continues without them after group.quorumLossGrace".to_owned()
        } else if layouts.any(|layout| layout.loses_majority(is_gone)) {
            "if they are lost for good, switch them off and run `nomad recover`".to_owned()
        } else {
            "if a rebooted member waits for them, run `nomad confirm-restart` against it".to_owned()
        };
        let text = format!("Members of {group} that are down: {names}. Start them again; {remedy}");
        (!down.is_empty()).then_some(text)
    }
}
