//! Turns the registers and the outbox entries of a former membership into entries for the present group.

use std::collections::BTreeSet;

use super::{
    Commit, CopyStatus, Decision, DepartureCause, Evidence, FormerCopy, GroupState,
    IncludedVersions, Origin, Witness, WitnessKind, decide, is_merge_recent,
};
use crate::{
    group::{
        exclusion::Exclusion,
        table::{Configuration, GroupTable},
    },
    model::{GroupName, node_id::NodeId, object::ObjectId, time::UnixMs},
    outbox,
    register::{
        Ballot, CarriedState, Contents, GroupVersionVector, Lineage, OwnershipPhase, Register,
        ShardState, Value, is_forced,
    },
};

/// An entry for the outbox. Its version vector and its carried state are merged with those of an existing entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboxItem {
    pub key: ObjectId,
    pub value: Value,
    pub version_vector: GroupVersionVector,
    pub carried: Option<CarriedState>,
}

/// A shard's former membership, as the node sees it from its present group.
#[derive(Debug, Clone)]
pub struct FormerMembership {
    node: NodeId,
    group: GroupName,
    configuration: Configuration,
    /// The epoch of `configuration`, or 0 if the group may have another configuration of that epoch.
    common_epoch: u64,
    cause: DepartureCause,
    present: GroupTable,
    /// How the group has removed the node, if the node has joined it again.
    exclusion: Option<Exclusion>,
    /// The members that have joined the present group before this node.
    earlier_members: BTreeSet<NodeId>,
    now: UnixMs,
}

impl FormerMembership {
    /// `cause` is `None` if the node has left without any response, or under an older release.
    pub fn new(
        node: NodeId,
        state: &ShardState,
        cause: Option<DepartureCause>,
        present: &GroupTable,
        now: UnixMs,
    ) -> Self {
        let epoch = state.configuration.epoch;
        let common_epoch = match cause {
            Some(DepartureCause::Recovered { common_epoch }) if epoch > common_epoch => 0,
            _ => epoch,
        };
        let cause = match cause {
            Some(DepartureCause::HandedOff) => DepartureCause::HandedOff,
            _ if state.group == present.name => DepartureCause::Removed,
            cause => cause.unwrap_or(DepartureCause::Abandoned),
        };
        let before_join = present.chain.iter().rfind(|it| !it.members.contains(&node));
        Self {
            node,
            group: state.group.as_str().into(),
            configuration: state.configuration.clone(),
            common_epoch,
            cause,
            present: present.clone(),
            exclusion: (state.group == present.name)
                .then(|| Exclusion::find(present, node, common_epoch)),
            earlier_members: before_join.map(|it| it.members.clone()).unwrap_or_default(),
            now,
        }
    }

    /// Returns whether any register may have to be salvaged.
    pub fn needs_registers(&self) -> bool {
        self.cause != DepartureCause::HandedOff
            && !matches!(&self.exclusion, Some(Exclusion::Complete { forced }) if forced.is_empty())
    }

    /// Returns the entries for a register: its value, and the new values of the transaction that has locked
    /// it. Those of other shards are included, since the primary's shard may be cleared before theirs.
    ///
    /// # Errors
    /// Those of `read`, which returns another of this node's registers.
    pub fn register_items<E>(
        &self,
        id: &ObjectId,
        register: &Register,
        read: impl Fn(&ObjectId) -> Result<Register, E>,
    ) -> Result<Vec<OutboxItem>, E> {
        let Register { accepted, value, lineage, .. } = register;
        let mut items = self.commit_items(id, register, read)?;
        // The transfer of a sealed object may not have completed.
        let is_home = lineage.ownership().is_none_or(|ownership| {
            ownership.is_home(value) || matches!(ownership.phase, OwnershipPhase::Sealed { .. })
        });
        let has_value = matches!(value, Value::Live(_) | Value::Tombstone(_));
        // The network's state has moved to other groups, or is rebuilt.
        if is_home && has_value && *accepted != Ballot::NONE && !id.is_network_state() {
            items.extend(self.item(id, value, lineage, None));
        }
        Ok(items)
    }

    /// Returns what to add to an entry that has been in the outbox since the former membership.
    pub fn outbox_item(
        &self,
        key: ObjectId,
        value: Value,
        stored: &GroupVersionVector,
    ) -> Option<OutboxItem> {
        let (version, copied) = (value.version()?, key.copied().or_else(|| key.committed()));
        let source = Origin::find(&value, stored).map(|marked| marked.origin.group);
        let is_from_this_salvage = source.as_ref().or(stored.last()) == Some(&self.group);
        // Other moves cannot undo a delete.
        let created =
            outbox::as_moves(&key, &value).filter(|(_, it)| it.creates()).map(|(id, _)| id);
        if is_from_this_salvage || key.is_hidden() && copied.is_none() && created.is_none() {
            return None;
        }
        let status = self.status(copied.as_ref().or(created.as_ref()).unwrap_or(&key));
        let has_continued = matches!(status, CopyStatus::HandedOff | CopyStatus::Removed);
        // Only a directory remembers the deletes whose tombstones are purged (rule 12).
        let has_directory =
            self.configuration.is_federated() && self.present.configuration().is_federated();
        let mut version_vector = GroupVersionVector::default();
        let is_first_write = stored.is_empty() && created.is_none();
        if is_first_write && self.was_forced(&key) {
            version_vector.observe_lost_member(&self.group, version);
        } else if (has_continued || matches!(status, CopyStatus::Lagging | CopyStatus::Redundant))
            && !has_directory
        {
            version_vector.observe_removed_member(version);
        }
        if is_first_write && !has_continued {
            version_vector.observe(&self.group, version);
        }
        (!version_vector.is_empty()).then_some(OutboxItem {
            key,
            value,
            version_vector,
            carried: None,
        })
    }

    fn status(&self, id: &ObjectId) -> CopyStatus {
        match self.cause {
            DepartureCause::HandedOff => CopyStatus::HandedOff,
            DepartureCause::Removed | DepartureCause::Recovered { .. } => CopyStatus::Removed,
            DepartureCause::Dissolved(at) if !is_merge_recent(at, self.now) => {
                self.status_after(id, &self.earlier_members, false)
            }
            DepartureCause::Dissolved(_) if self.configuration.is_federated() => CopyStatus::First,
            DepartureCause::Dissolved(_) => CopyStatus::Dissolved,
            DepartureCause::MissedDissolution { may_have_forced } => {
                self.status_after(id, &self.configuration.participants(), may_have_forced)
            }
            DepartureCause::Abandoned => self.status_after(id, &self.earlier_members, true),
        }
    }

    /// Returns the status of a copy, given that the nodes `ahead` have brought theirs.
    fn status_after(
        &self,
        id: &ObjectId,
        ahead: &BTreeSet<NodeId>,
        may_be_excluded: bool,
    ) -> CopyStatus {
        let (mut has_any, mut has_majority) = (false, true);
        for layout in self.configuration.layouts() {
            let replicas = layout.replicas(id);
            let count =
                replicas.iter().filter(|it| **it != self.node && ahead.contains(it)).count();
            has_any |= count > 0;
            has_majority &= 2 * count > replicas.len();
        }
        match (has_majority, has_any) {
            (true, _) if may_be_excluded => CopyStatus::Redundant,
            (true, _) => CopyStatus::Lagging,
            (false, true) => CopyStatus::Later,
            (false, false) => CopyStatus::First,
        }
    }

    /// Returns the state of a copy's group, if the node knows it without asking.
    fn group_state(&self, origin: &Origin) -> Option<GroupState> {
        if origin.group == self.group && self.exclusion.is_some() {
            return self.exclusion.clone().map(GroupState::Live);
        }
        if *origin.group == *self.present.name {
            return Some(GroupState::Live(Exclusion::find(
                &self.present,
                origin.node,
                origin.epoch,
            )));
        }
        let is_federated =
            self.configuration.is_federated() || self.present.configuration().is_federated();
        (!is_federated).then_some(GroupState::Unlisted)
    }

    fn own_origin(&self, id: &ObjectId) -> Origin {
        let Self { node, group, common_epoch, .. } = self;
        let status = self.status(id);
        Origin { group: group.clone(), epoch: *common_epoch, node: *node, status }
    }

    /// Returns whether the node has rejoined its group, which has forced a change for this id.
    fn was_forced(&self, id: &ObjectId) -> bool {
        matches!(
            &self.exclusion,
            Some(Exclusion::Complete { forced })
                if forced.iter().any(|change| is_forced(id, change))
        )
    }

    fn item(
        &self,
        id: &ObjectId,
        value: &Value,
        lineage: &Lineage,
        commit: Option<&Commit>,
    ) -> Option<OutboxItem> {
        // The callers have decided about the ownership and the intent. Fast writes of the former group arrive as salvaged
        // values, which need no write log.
        let Contents {
            idempotency_records,
            version_vector: stored,
            ownership: _,
            intent: _,
            tracking,
            writes: _,
        } = lineage.contents();
        let (mut origin, mut version_vector) = (self.own_origin(id), stored.clone());
        if id.is_hidden() {
            // The lost-and-found and the like are the group's own, and no delete of them matters.
            let is_kept_by_others =
                matches!(origin.status, CopyStatus::HandedOff | CopyStatus::Removed);
            let item = || OutboxItem {
                key: id.clone(),
                value: value.clone(),
                version_vector,
                carried: None,
            };
            return (!is_kept_by_others || self.was_forced(id)).then(item);
        }
        // A standalone group that has only stored another group's copy does not vouch for it.
        let brings_copy = matches!(origin.status, CopyStatus::Dissolved | CopyStatus::First);
        if let Some(earlier) = Origin::find(value, stored).filter(|it| !it.has_moved)
            && brings_copy
            && !self.configuration.is_federated()
        {
            version_vector.observe(&self.group, value.version()?);
            origin = Origin { status: CopyStatus::First, ..earlier.origin };
        }
        let carried = Some(CarriedState {
            tracking: tracking.clone(),
            idempotency_records: idempotency_records.to_vec(),
            is_complete: origin.status == CopyStatus::Dissolved,
        });
        let copy = FormerCopy { id, value, status: origin.status, commit };
        let evidence =
            Evidence { group: self.group_state(&origin), now: self.now, ..Evidence::default() };
        match decide(copy, &evidence) {
            Decision::Discard => None,
            // Under the object's own key, this node's fast reads and writes see it at once.
            Decision::Merge(
                included @ (IncludedVersions::Confirmed | IncludedVersions::Unconfirmed),
            ) => {
                let version_vector = origin.included(included, value, &version_vector);
                Some(OutboxItem { key: id.clone(), value: value.clone(), version_vector, carried })
            }
            _ => {
                commit.inspect(|commit| commit.mark(&origin.group, &mut version_vector));
                origin.mark(value, &mut version_vector);
                let key = if commit.is_some() { id.of_commit() } else { id.of_copy() };
                Some(OutboxItem {
                    value: value.clone().renamed(key.clone()),
                    key,
                    version_vector,
                    carried,
                })
            }
        }
    }

    /// Returns the entries for the new values of the transaction that has locked a register: all of them if this
    /// node's replica of the primary has the commit, and otherwise that of this register, if it is a secondary.
    fn commit_items<E>(
        &self,
        id: &ObjectId,
        locked: &Register,
        read: impl Fn(&ObjectId) -> Result<Register, E>,
    ) -> Result<Vec<OutboxItem>, E> {
        let Some(own) = locked.lineage.intent() else { return Ok(Vec::new()) };
        let transaction = &own.transaction;
        let primary = read(&transaction.primary)?;
        let intent = primary.lineage.intent().filter(|intent| intent.transaction == *transaction);
        let Some(secondaries) = intent.and_then(|intent| intent.committed.clone()) else {
            if *id == transaction.primary || own.next.is_none() {
                return Ok(Vec::new());
            }
            let (lock, kind) = (transaction.lock, WitnessKind::Primary);
            let commit =
                Commit { witnesses: vec![Witness { id: transaction.primary.clone(), lock, kind }] };
            let value = own.applied_to(&locked.value);
            return Ok(Vec::from_iter(self.item(id, &value, &locked.lineage, Some(&commit))));
        };
        let mut registers = vec![(transaction.primary.clone(), transaction.lock, primary)];
        let (mut commit, mut is_applied) = (Commit::default(), false);
        for (id, lock) in secondaries {
            let register = read(&id)?;
            // The issuer of a lock number is a member of the object's home.
            let is_foreign = self.configuration.is_federated()
                && self.configuration.participants().iter().all(|node| node.tag() != lock.node);
            let kind = if is_foreign { WitnessKind::Foreign } else { WitnessKind::Local };
            let witness = Witness { id: id.clone(), lock, kind };
            is_applied |= witness.confirms(&register.value);
            commit.witnesses.push(witness);
            registers.push((id, lock, register));
        }
        commit.witnesses.sort_by_key(|witness| witness.kind);
        // A secondary that has its new value is a witness already.
        commit.witnesses.truncate(if is_applied { 0 } else { Commit::WITNESSES_MAX });
        let items = registers.iter().filter_map(|(id, lock, Register { value, lineage, .. })| {
            let intent = lineage.intent().filter(|it| it.lock == *lock && it.next.is_some())?;
            self.item(id, &intent.applied_to(value), lineage, Some(&commit))
        });
        Ok(items.collect())
    }
}
