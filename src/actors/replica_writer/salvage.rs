//! Salvage of an ended group's objects: each surviving node puts its replicas into its outbox,
//! which merges them into the next group. The newest version of each object wins.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use parking_lot::Mutex;

use crate::outbox::{OutboxError, OutboxMsg};
use nomad_core::{
    group::table::{Configuration, GroupTable},
    home::{Ownership, OwnershipPhase},
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
    register::{Ballot, GroupVersionVector, Register, ShardState, Value, shard_of},
    transaction::Intent,
};
use nomad_ports::{ObjectStore, object_store::StoreError};
use nomad_runtime::{Address, RequestContext};

/// Registers read and queued per page.
const PAGE_SIZE: usize = 64;
/// Maximum former groups that are remembered.
const GROUPS_MAX: usize = 64;

/// The fate of the groups that this node has been a member of.
#[derive(Debug, Default)]
pub struct FormerGroups(Mutex<BTreeMap<String, GroupFate>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GroupFate {
    /// This node was a member, and has not seen the group end.
    Unknown,
    /// Dissolved, or has permanently lost its majority.
    Ended,
    /// Continues without this node.
    Continued,
}

impl FormerGroups {
    fn record(&self, group: &str, fate: GroupFate) {
        let mut groups = self.0.lock();
        if groups.len() >= GROUPS_MAX && !groups.contains_key(group) {
            groups.pop_first();
        }
        let known = groups.entry(group.to_owned()).or_insert(fate);
        if fate != GroupFate::Unknown {
            *known = fate;
        }
    }

    pub fn mark_member(&self, group: &str) {
        self.record(group, GroupFate::Unknown);
    }

    pub fn mark_ended(&self, group: &str) {
        self.record(group, GroupFate::Ended);
    }

    pub fn mark_continued(&self, group: &str) {
        self.record(group, GroupFate::Continued);
    }

    /// Returns whether the replicas from group `from` may be the last copies and must be salvaged
    /// into `to`: the group has ended, or may have ended before this process started. A member that
    /// left has already handed off its replicas.
    pub fn should_salvage(&self, from: &str, to: &str) -> bool {
        let groups = self.0.lock();
        from != to && matches!(groups.get(from), None | Some(GroupFate::Ended))
    }
}

/// Returns the forced configurations that excluded this node (rule 14), from the last epoch that it
/// installed as a member. This node may have the only copy of an object that lost its majority in
/// one of them.
pub fn forced_configurations(this: NodeId, epoch: u64, table: &GroupTable) -> Vec<Configuration> {
    let is_lost = |next: &&Configuration| {
        next.epoch >= epoch && next.old.as_ref().is_some_and(|old| old.lost.contains(&this))
    };
    table.chain.iter().filter(is_lost).cloned().collect()
}

/// Puts the shard's objects and tombstones that match `should_salvage` into the outbox, each with a
/// version vector that covers all it had in the `former` group. Fast writes already in the outbox get such a
/// vector too. `is_lost` means that the group continued without this node by a forced change.
/// Returns the number of entries.
///
/// # Errors
/// If any entry could not be queued. The whole salvage is then repeated.
pub async fn salvage(
    store: Arc<dyn ObjectStore>,
    (shard, former, is_lost): (u8, &ShardState, bool),
    outbox: &Address<OutboxMsg>,
    from: &Arc<str>,
    trace: TraceContext,
    should_salvage: impl Fn(&ObjectId) -> bool,
) -> Result<usize, StoreError> {
    let (group, may_be_live) = (&former.group, former.configuration.is_federated() && !is_lost);
    // Start with the outbox, while it is still small.
    let (mut next, mut count) = (Some(Cursor::Queued(None)), 0);
    while let Some(cursor) = next {
        let (page, next_cursor) = read_page(&store, shard, may_be_live, cursor).await?;
        let mut page: SalvagePage =
            page.into_iter().filter(|(id, ..)| should_salvage(id)).collect();
        for (_, value, version_vector) in &mut page {
            let version = value.version().unwrap_or_default();
            match is_lost {
                true => version_vector.observe_lost_member(group, version),
                false => version_vector.observe(group, version),
            }
        }
        count += enqueue(outbox, from, trace, page).await?;
        next = next_cursor;
    }
    Ok(count)
}

/// Marks the shard's fast writes in the outbox as those of a removed member. Its group has not waited
/// for them before purging tombstones (rule 12).
pub async fn mark_removed(
    store: Arc<dyn ObjectStore>,
    shard: u8,
    outbox: &Address<OutboxMsg>,
    from: &Arc<str>,
    trace: TraceContext,
) -> Result<(), StoreError> {
    let mut next = Some(Cursor::Queued(None));
    while let Some(cursor @ Cursor::Queued(_)) = next {
        let (mut page, next_cursor) = read_page(&store, shard, false, cursor).await?;
        page.retain(|(id, ..)| !id.is_hidden());
        for (_, value, version_vector) in &mut page {
            version_vector.observe_removed_member(value.version().unwrap_or_default());
        }
        enqueue(outbox, from, trace, page).await?;
        next = next_cursor;
    }
    Ok(())
}

/// Puts a page into the outbox, and returns its length.
async fn enqueue(
    outbox: &Address<OutboxMsg>,
    from: &Arc<str>,
    trace: TraceContext,
    page: SalvagePage,
) -> Result<usize, StoreError> {
    let (cx, count) = (RequestContext { trace, deadline: None }, page.len());
    let asks = page.into_iter().map(|(id, value, version_vector)| {
        outbox.ask(from, cx, |reply| OutboxMsg::Salvage { id, value, version_vector, reply })
    });
    for response in join_all(asks).await {
        let failed = |error: String| StoreError::ReadOnly { reason: error };
        match response {
            Ok(Ok(_)) => {}
            Ok(Err(OutboxError::Store(error))) => return Err(error),
            Ok(Err(refused)) => return Err(failed(refused.to_string())),
            Err(gone) => return Err(failed(gone.to_string())),
        }
    }
    Ok(count)
}

/// The id after which the next page starts, in the registers or in the outbox.
enum Cursor {
    Register(Option<ObjectId>),
    Queued(Option<ObjectId>),
}

type SalvagePage = Vec<(ObjectId, Value, GroupVersionVector)>;

/// Returns the new values of the transaction that has locked a register, if this node's replica of
/// its primary has the commit. The values of other shards are included, since the shard of the primary
/// may be cleared before theirs are salvaged.
fn committed_values(store: &dyn ObjectStore, locked: &Register) -> Result<SalvagePage, StoreError> {
    let Some(Intent { transaction, .. }) = locked.history.intent() else { return Ok(Vec::new()) };
    let primary = store.register(&transaction.primary)?.unwrap_or_default();
    let intent = primary.history.intent().filter(|intent| intent.transaction == *transaction);
    let Some(mut locks) = intent.and_then(|intent| intent.committed.clone()) else {
        return Ok(Vec::new());
    };
    locks.push((transaction.primary.clone(), transaction.lock));
    let mut values = Vec::new();
    for (id, lock) in locks {
        let Register { value, history, .. } = store.register(&id)?.unwrap_or_default();
        if let Some(intent) = history.intent().filter(|it| it.lock == lock && it.next.is_some()) {
            values.push((id, intent.applied_to(&value), history.version_vector().clone()));
        }
    }
    Ok(values)
}

/// Reads the page at `cursor`, and returns it with the next cursor. If the former group may be a live
/// one of the network, the values of transactions get entries of their own (transaction rule 14).
async fn read_page(
    store: &Arc<dyn ObjectStore>,
    shard: u8,
    may_be_live: bool,
    cursor: Cursor,
) -> Result<(SalvagePage, Option<Cursor>), StoreError> {
    let store = Arc::clone(store);
    let read_page = move || match cursor {
        Cursor::Register(after) => {
            let heads = store.registers(shard, after.as_ref(), PAGE_SIZE)?;
            let last =
                heads.last().filter(|_| heads.len() == PAGE_SIZE).map(|head| head.id.clone());
            let mut page = Vec::new();
            // The network's state has moved to other groups, or is rebuilt.
            for head in heads.into_iter().filter(|it| !it.is_damaged && !it.id.is_network_state()) {
                let Some(register) = store.register(&head.id)? else { continue };
                // Skip objects whose home is another group, but not sealed ones: their transfer may
                // not have completed.
                let is_mine = |ownership: &Ownership| {
                    ownership.is_home(&register.value)
                        || matches!(ownership.phase, OwnershipPhase::Sealed { .. })
                };
                let is_salvageable = register.history.ownership().is_none_or(is_mine)
                    && matches!(register.value, Value::Live(_) | Value::Tombstone(_));
                for (id, value, version_vector) in committed_values(&*store, &register)? {
                    let key = if may_be_live { id.of_commit() } else { id };
                    page.push((key.clone(), value.renamed(key), version_vector));
                }
                if register.accepted != Ballot::NONE && is_salvageable {
                    page.push((head.id, register.value, register.history.version_vector().clone()));
                }
            }
            Ok((page, last.map(|last| Cursor::Register(Some(last)))))
        }
        Cursor::Queued(after) => {
            let queued = store.outbox(after.as_ref(), PAGE_SIZE)?;
            let last = queued.last().map(|(id, _)| id.clone());
            let mut page = Vec::new();
            for (id, value) in queued.into_iter().filter(|(id, _)| shard_of(id) == shard) {
                if store.outbox_version_vector(&id)?.is_empty() {
                    page.push((id, value, GroupVersionVector::default()));
                }
            }
            Ok((page, Some(last.map_or(Cursor::Register(None), |last| Cursor::Queued(Some(last))))))
        }
    };
    nomad_ports::spawn_blocking(read_page).await.unwrap_or(Err(StoreError::Closed))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::test_group::persist_transaction;
    use nomad_core::group::{
        table::{MemberEntry, OldConfiguration},
        view::Founder,
    };
    use nomad_doubles::ManualClock;
    use nomad_storage::MemoryStore;

    #[test]
    fn forced_configurations_are_found_in_table() {
        let [this, other] = [1, 2].map(|key| Founder::example(key).this);
        let founder = Founder::example(2);
        let entry = MemberEntry { member: other.clone(), incarnation: 1, permanent: false };
        let mut table = GroupTable::found("g".to_owned(), entry, founder.settings, 5);
        let both = BTreeSet::from([this.node, other.node]);
        for (epoch, lost) in [(2, BTreeSet::new()), (3, BTreeSet::from([this.node]))] {
            let old = OldConfiguration {
                members: both.clone(),
                replication_factor: 2,
                lost,
                zones: Default::default(),
            };
            let members = BTreeSet::from([other.node]);
            let old = Some(old);
            let next = Configuration { old, ..Configuration::stable(epoch, members, 2) };
            table.chain.push_back(next);
        }
        let found = |node, epoch| {
            let found = forced_configurations(node, epoch, &table);
            found.into_iter().map(|next| next.epoch).collect::<Vec<_>>()
        };
        assert_eq!(found(this.node, 1), [3]);
        assert_eq!(found(this.node, 3), [3]);
        assert!(found(this.node, 4).is_empty(), "belongs to a former membership");
        assert!(found(other.node, 1).is_empty(), "this member was not lost");
    }

    #[tokio::test]
    async fn either_shard_salvages_the_whole_of_a_committed_transaction() {
        for (is_committed, from) in [(true, 0), (true, 1), (false, 0), (false, 1)] {
            let store = MemoryStore::new(Arc::new(ManualClock::default()));
            let ids = persist_transaction(&store, is_committed);
            let store: Arc<dyn ObjectStore> = Arc::new(store);
            let (page, _) = read_page(&store, shard_of(&ids[from]), false, Cursor::Register(None))
                .await
                .unwrap();
            let live = page.into_iter().filter(|(_, value, _)| value.object().is_some());
            let expected = BTreeSet::from_iter(ids.into_iter().filter(|_| is_committed));
            assert_eq!(live.map(|(id, ..)| id).collect::<BTreeSet<_>>(), expected);
        }
    }

    #[tokio::test]
    async fn unconfirmed_commit_replaces_no_entry_of_its_object() {
        let store = MemoryStore::new(Arc::new(ManualClock::default()));
        let [id, _] = persist_transaction(&store, true);
        let store: Arc<dyn ObjectStore> = Arc::new(store);
        let (page, _) =
            read_page(&store, shard_of(&id), true, Cursor::Register(None)).await.unwrap();
        let value_at = |key: &ObjectId| &page.iter().find(|(id, ..)| id == key).unwrap().1;
        assert!(matches!(value_at(&id), Value::Tombstone(_)));
        let key = ObjectId::read(id.of_commit().as_str().as_bytes()).unwrap();
        assert!(value_at(&key).object().is_some_and(|it| it.id == key && it.is_intact()));
        assert_eq!(key.committed(), Some(id));
    }

    #[test]
    fn only_ended_groups_are_salvaged() {
        let former_groups = FormerGroups::default();
        // Unknown group: the process started after it ended.
        assert!(former_groups.should_salvage("old", "new"));
        assert!(!former_groups.should_salvage("old", "old"), "its members have newer data");
        former_groups.mark_member("old");
        assert!(
            !former_groups.should_salvage("old", "new"),
            "the node left and handed off its replicas"
        );
        former_groups.mark_ended("old");
        former_groups.mark_member("old");
        assert!(former_groups.should_salvage("old", "new"));
        assert!(
            !former_groups.should_salvage("old", "old"),
            "the node gave up, but the group continued"
        );
        former_groups.mark_continued("other");
        assert!(!former_groups.should_salvage("other", "new"));
    }
}
