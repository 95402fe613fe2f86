//! Finds or founds a network, and merges networks that meet (network rules 9 and 10).

use std::sync::Arc;

use super::{
    Purpose, Step,
    agent::Agent,
    event::NetworkEffect,
    message::Peer,
    update::{SignedTable, table_id},
};
use crate::{
    home::GroupName,
    model::{change::Condition, time::MonotonicUs, wire::CommonVersion},
    network::{
        NetworkId,
        command::{FormerState, NetworkCommand, TableDraft},
        table::{EntryState, NetworkTable},
    },
    register::{RegisterOp, RegisterOutcome},
};

/// How long a group leaves the founding of a network to one that precedes it.
const FOUNDING_DELAY_US: u64 = 3_000_000;
/// How long it waits for an advertised group that does not respond, and so may have a table.
const SILENCE_MAX_US: u64 = 30_000_000;
/// Maximum number of groups asked for their table at a time.
const ASKED_MAX: usize = 4;
/// Time for which the groups may respond with their numbers of objects.
const WEIGHING_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Joining {
    /// Start of the search for a network.
    since: Option<MonotonicUs>,
    search_at: MonotonicUs,
    searches: u32,
    /// The groups that were unlisted at the last search.
    unlisted: Vec<GroupName>,
    is_founding: bool,
    /// The table of the highest other network that was met.
    other: Option<Arc<NetworkTable>>,
    /// The end of the count of this network's objects.
    weighed_at: Option<MonotonicUs>,
}

impl Step<'_> {
    /// Asks other groups for their table, and founds a network if they have none.
    pub(super) fn find_network(&mut self, agent: &mut Agent, is_prepared: bool) {
        let facts = self.facts();
        let since = *agent.joining.since.get_or_insert(self.now.monotonic);
        // A group that has objects goes first, since it would otherwise import them twice.
        let order = |(group, is_unpublished): &(GroupName, bool)| (!is_unpublished, group.clone());
        let mut others = self.env.advertised().to_vec();
        others.sort_by_key(order);
        let is_searching =
            self.search(agent, others.iter().map(|(group, _)| group.clone()).collect());
        if let Some(floor) = facts.floor {
            // The group may be the root, with no member that has the table on its disk.
            if is_searching {
                self.execute(table_id(floor.network), RegisterOp::Read, Purpose::ReadTable);
            }
            return;
        }
        let former = self.former_groups(agent);
        // It was founded beside a group that has objects, and may only be cut off from that one. A group whose registers
        // name others is older than network tables instead.
        if facts.forbids_split && !facts.is_unpublished && former.is_empty() {
            return;
        }
        let named = former.iter().filter(|(_, state)| *state == FormerState::Named);
        let own = order(&(self.own().clone(), facts.is_unpublished));
        // A federated group has known another one, whose advertisement a restart may have lost.
        let is_first = others.first().is_some_and(|other| own < order(other))
            && named.map(|(group, _)| group).all(|group| own.1 < *group);
        let is_candidate = is_first || self.is_due(since.plus_us(FOUNDING_DELAY_US));
        if !is_candidate || !is_prepared || agent.joining.is_founding {
            return;
        }
        let is_unknown =
            |group: &&GroupName| self.node.follower.peer(group).is_none_or(|it| it.head.is_some());
        let unknown: Vec<_> = others.iter().map(|(group, _)| group).filter(is_unknown).collect();
        if unknown.is_empty() || self.is_due(since.plus_us(SILENCE_MAX_US)) {
            self.found(agent, former);
        } else if is_searching {
            unknown.into_iter().for_each(|group| self.sync(Peer::Group(group.clone())));
        }
    }

    /// Compares tables with some of `groups`, if that is due. Returns whether it was.
    fn search(&mut self, agent: &mut Agent, groups: Vec<GroupName>) -> bool {
        let joining = &mut agent.joining;
        if groups.iter().any(|group| !joining.unlisted.contains(group)) {
            (joining.searches, joining.search_at) = (0, self.now.monotonic);
        }
        joining.unlisted = groups;
        if !self.is_due(joining.search_at) {
            return false;
        }
        // The first group is the likely founder. The others take turns.
        let skipped = joining.searches as usize * (ASKED_MAX - 1) % joining.unlisted.len().max(1);
        let others = joining.unlisted.iter().cycle().skip(skipped + 1).take(ASKED_MAX - 1);
        for group in joining.unlisted.first().into_iter().chain(others) {
            self.sync(Peer::Group(group.clone()));
        }
        joining.search_at = self.backoff(joining.searches + 1);
        joining.searches = joining.searches.saturating_add(1);
        self.is_due(joining.search_at);
        true
    }

    /// Returns the groups that this one knew before there was a table (network rule 10).
    pub(super) fn former_groups(&self, agent: &Agent) -> Vec<(GroupName, FormerState)> {
        let mut former = agent.scans.former.clone();
        former.remove(self.own());
        if former.values().any(|state| *state == FormerState::Named) {
            let published = self.env.advertised().iter().filter(|(_, is_new)| !is_new);
            for (group, _) in published {
                former.entry(group.clone()).or_insert(FormerState::Named);
            }
        }
        former.into_iter().collect()
    }

    fn found(&mut self, agent: &mut Agent, former: Vec<(GroupName, FormerState)>) {
        let Some(version) = self.founding_version(agent) else { return };
        let (facts, own) = (self.facts(), self.own().clone());
        let mut first =
            NetworkTable::found(NetworkId(self.now.entropy), own.clone(), facts.info.clone());
        // A group that is only named may run the previous release.
        first.header.wire_version = match former.iter().any(|(_, it)| *it == FormerState::Named) {
            true => version.min(CommonVersion::PREVIOUS),
            false => version,
        };
        first.header.balance.mode = self.node.options.balance;
        let mut draft = TableDraft::new(&first, self.node.options.faults());
        let info = facts.info.clone();
        if draft
            .apply(&own, &NetworkCommand::Describe { info, epoch: facts.epoch, former })
            .is_err()
        {
            return;
        }
        let table = draft.finish().unwrap_or_else(|| first.clone());
        if let Some(signed) = self.sign(table) {
            agent.joining.is_founding = true;
            self.write_table(&signed, Condition::Absent, Purpose::Found(Arc::clone(&signed)));
        }
    }

    pub(super) fn on_founded(&mut self, table: Arc<SignedTable>, outcome: &RegisterOutcome) {
        if matches!(outcome, RegisterOutcome::Written { .. }) {
            self.accept(table, true);
        }
        if let Some(agent) = &mut self.node.agent {
            agent.joining = Joining::default();
        }
    }

    pub(super) fn on_table_read(&mut self, outcome: RegisterOutcome) {
        if let RegisterOutcome::Read(Some(object)) = outcome
            && let Some(signed) = SignedTable::decode(&object.value)
        {
            self.accept(Arc::new(signed), true);
        }
    }

    /// Notes a table that neither continues this node's nor precedes it.
    pub(super) fn on_other_network(&mut self, other: Arc<NetworkTable>) {
        let is_other = self.table().is_some_and(|own| !own.continues(other.network()));
        let Some(agent) = self.node.agent.as_mut().filter(|_| is_other) else { return };
        let is_higher = |known: &Arc<NetworkTable>| {
            other.header.rank() > known.header.rank() || other.version().includes(known.version())
        };
        if agent.joining.other.as_ref().is_none_or(is_higher) {
            agent.joining.other = Some(other);
        }
    }

    /// Looks at the groups that the table does not list. Returns the next command of a merge with
    /// their network, and its recipient.
    pub(super) fn meet_other_networks(
        &mut self,
        agent: &mut Agent,
        table: &Arc<NetworkTable>,
    ) -> Option<(GroupName, NetworkCommand)> {
        let own = self.own().clone();
        let advertised = self.env.advertised().iter().map(|(group, _)| group);
        // A group that is only named may be in another network. So may one that has lost the table
        // between asking to be listed and raising its floor.
        let is_unlisted = |group: &&GroupName| {
            let head = self.node.follower.peer(group).and_then(|peer| peer.head);
            let is_elsewhere = head.is_some_and(|head| !table.continues(head.network));
            table.entry(group).is_none_or(|it| it.is_live() && (it.info.is_none() || is_elsewhere))
        };
        let unlisted: Vec<_> = advertised.filter(is_unlisted).cloned().collect();
        if *table.root() != own {
            return self.follow_root(agent, table);
        }
        if unlisted.is_empty() {
            agent.joining.unlisted.clear();
        } else {
            self.search(agent, unlisted);
        }
        // A network that has joined this one, or of which no group is left, is no longer met.
        let is_present = |other: &Arc<NetworkTable>| {
            !table.continues(other.network())
                && other.live_groups().any(|(group, _)| agent.joining.unlisted.contains(group))
        };
        let Some(other) = agent.joining.other.clone().filter(is_present) else {
            (agent.joining.other, agent.joining.weighed_at) = (None, None);
            return None;
        };
        if !table.header.is_yielding {
            if agent.joining.weighed_at.is_none() {
                self.broadcast();
            }
            let end = self.now.monotonic.plus_us(WEIGHING_US);
            if !self.is_due(*agent.joining.weighed_at.get_or_insert(end)) {
                return None;
            }
            // Rounding keeps the weight stable while clients write.
            let others =
                table.live_groups().filter_map(|(group, _)| self.node.follower.peer(group));
            let count =
                others.fold(self.env.object_count(), |sum, it| sum.saturating_add(it.objects));
            let objects = count.checked_ilog2().map_or(0, |log| 1 << log);
            if objects > table.header.weight {
                return Some((own, NetworkCommand::Weigh { objects }));
            }
        }
        // A root cannot read a table of a later wire version, and refuses one of an earlier one.
        let is_same_version = other.header.wire_version == table.header.wire_version;
        if other.header.rank() < table.header.rank() || !is_same_version {
            return None;
        }
        if !table.header.is_yielding {
            return Some((own, NetworkCommand::Yield { to: other.header.rank() }));
        }
        Some(self.ask_to_absorb(&other, NetworkTable::clone(table)))
    }

    /// Outside the root: asks the network that the root has joined to absorb this table too. It lacks
    /// a network that the root absorbed after it had yielded.
    fn follow_root(
        &mut self,
        agent: &mut Agent,
        table: &NetworkTable,
    ) -> Option<(GroupName, NetworkCommand)> {
        let has_root = |other: &Arc<NetworkTable>| {
            let state = other.entry(table.root()).map(|entry| entry.state);
            !table.continues(other.network())
                && matches!(state, Some(EntryState::Active | EntryState::Ended))
        };
        let other = agent.joining.other.take().filter(has_root);
        agent.joining = Joining { other: other.clone(), ..Joining::default() };
        let (other, mut last) = (other?, table.clone());
        last.header.is_yielding = true;
        Some(self.ask_to_absorb(&other, last))
    }

    fn ask_to_absorb(
        &mut self,
        other: &NetworkTable,
        table: NetworkTable,
    ) -> (GroupName, NetworkCommand) {
        let group = other.root().clone();
        let info = other.entry(&group).and_then(|entry| entry.info.as_ref());
        let contacts = info.map(|info| info.contacts.clone()).unwrap_or_default();
        self.out.push(NetworkEffect::AddContacts { group: group.clone(), contacts });
        (group, NetworkCommand::Absorb(Box::new(table)))
    }
}
