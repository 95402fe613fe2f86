//! What the survivors of a group that is no more do with its objects: each puts what it keeps into its outbox, from where
//! the next group gets it, the newest version of each object winning.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use parking_lot::Mutex;

use crate::outbox::{OutboxError, OutboxMsg};
use nomad_core::{
    group::table::{Configuration, GroupTable},
    home::{Ownership, OwnershipPhase},
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
    register::{Ballot, GroupVersionVector, Value, shard_of},
};
use nomad_ports::{ObjectStore, object_store::StoreError};
use nomad_runtime::{Address, RequestContext};

/// How many registers are read and handed over at a time.
const PAGE_SIZE: usize = 64;
/// The most groups that are remembered.
const GROUPS_MAX: usize = 64;

/// What is known of the groups that this node was a member of.
#[derive(Debug, Default)]
pub struct FormerGroups(Mutex<BTreeMap<String, GroupFate>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GroupFate {
    /// This process was its member; nothing else is known.
    Unknown,
    /// It was dissolved, or has lost its majority for good.
    Ended,
    /// It goes on without this node.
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

    /// Notes that this process is a member of a group.
    pub fn mark_member(&self, group: &str) {
        self.record(group, GroupFate::Unknown);
    }

    /// Notes that a group is no more.
    pub fn mark_ended(&self, group: &str) {
        self.record(group, GroupFate::Ended);
    }

    /// Notes that a group goes on without this node.
    pub fn mark_continued(&self, group: &str) {
        self.record(group, GroupFate::Continued);
    }

    /// Tells whether what this node keeps of a group may be the last of it, so that it is carried into the next one: the
    /// group has ended, or ended unseen before this process started. A member that left has handed its replicas over.
    pub fn should_salvage(&self, from: &str, to: &str) -> bool {
        let groups = self.0.lock();
        from != to && matches!(groups.get(from), None | Some(GroupFate::Ended))
    }
}

/// Returns the configurations that a group went on to by force, without this node (rule 14), since the epoch that it had taken
/// up as a member. Of an object that has lost its majority there, this node may have what nobody else has.
pub fn forced_configurations(this: NodeId, epoch: u64, table: &GroupTable) -> Vec<Configuration> {
    let is_lost = |next: &&Configuration| {
        next.epoch >= epoch && next.old.as_ref().is_some_and(|old| old.lost.contains(&this))
    };
    table.chain.iter().filter(is_lost).cloned().collect()
}

/// Puts those objects and deletions of a shard into the outbox that are to be carried, with what their lines have in them: all
/// that the group had. `is_lost`: it went on without this node, by force. The same is noted of the fast writes that wait there
/// already. Returns how many.
///
/// # Errors
/// Why not all of them are there: then all of it is done again.
pub async fn salvage(
    store: Arc<dyn ObjectStore>,
    (shard, group, is_lost): (u8, &str, bool),
    outbox: &Address<OutboxMsg>,
    from: &Arc<str>,
    trace: TraceContext,
    should_salvage: impl Fn(&ObjectId) -> bool,
) -> Result<usize, StoreError> {
    // Those that wait first: then they are still few.
    let (mut next, mut count) = (Some(Cursor::Queued(None)), 0);
    while let Some(cursor) = next {
        let (page, next_cursor) = read_page(&store, shard, cursor).await?;
        let cx = RequestContext { trace, deadline: None };
        let asks = page.into_iter().filter(|(id, ..)| should_salvage(id)).map(|item| {
            let (id, value, mut version_vector) = item;
            let version = value.version().unwrap_or_default();
            match is_lost {
                true => version_vector.observe_lost_member(group, version),
                false => version_vector.observe(group, version),
            }
            outbox.ask(from, cx, |reply| OutboxMsg::Salvage { id, value, version_vector, reply })
        });
        for response in join_all(asks).await {
            let failed = |error: String| StoreError::ReadOnly { reason: error };
            match response {
                Ok(Ok(_)) => count += 1,
                Ok(Err(OutboxError::Store(error))) => return Err(error),
                Ok(Err(refused)) => return Err(failed(refused.to_string())),
                Err(gone) => return Err(failed(gone.to_string())),
            }
        }
        next = next_cursor;
    }
    Ok(count)
}

/// Behind which object the next page begins.
enum Cursor {
    /// Of the registers.
    Register(Option<ObjectId>),
    /// Of the fast writes that wait in the outbox.
    Queued(Option<ObjectId>),
}

type SalvagePage = Vec<(ObjectId, Value, GroupVersionVector)>;

/// Reads what stands behind a place, and where to go on.
async fn read_page(
    store: &Arc<dyn ObjectStore>,
    shard: u8,
    cursor: Cursor,
) -> Result<(SalvagePage, Option<Cursor>), StoreError> {
    let store = Arc::clone(store);
    let read_page = move || match cursor {
        Cursor::Register(after) => {
            let heads = store.registers(shard, after.as_ref(), PAGE_SIZE)?;
            let last =
                heads.last().filter(|_| heads.len() == PAGE_SIZE).map(|head| head.id.clone());
            let mut page = Vec::new();
            for head in heads.into_iter().filter(|head| !head.is_damaged) {
                let Some(register) = store.register(&head.id)? else { continue };
                // What lives elsewhere is none of the next group's. What is on its way there may not have arrived.
                let is_mine = |ownership: &Ownership| {
                    ownership.is_home(&register.value)
                        || matches!(ownership.phase, OwnershipPhase::Sealed { .. })
                };
                let is_salvageable = register.history.ownership().is_none_or(is_mine)
                    && matches!(register.value, Value::Live(_) | Value::Tombstone(_));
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
    tokio::task::spawn_blocking(read_page).await.unwrap_or(Err(StoreError::Closed))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use nomad_core::group::{
        table::{MemberEntry, OldConfiguration},
        view::Founder,
    };

    #[test]
    fn forced_configurations_are_found_in_table() {
        let [this, other] = [1, 2].map(|key| Founder::example(key).this);
        let founder = Founder::example(2);
        let entry = MemberEntry { member: other.clone(), incarnation: 1, permanent: false };
        let mut table = GroupTable::found("g".to_owned(), entry, founder.settings, 5);
        let both = BTreeSet::from([this.node, other.node]);
        for (epoch, lost) in [(2, BTreeSet::new()), (3, BTreeSet::from([this.node]))] {
            let old = OldConfiguration { members: both.clone(), replication_factor: 2, lost };
            let members = BTreeSet::from([other.node]);
            let old = Some(old);
            let next =
                Configuration { epoch, members, replication_factor: 2, old, federated: None };
            table.chain.push_back(next);
        }
        let found = |node, epoch| {
            let found = forced_configurations(node, epoch, &table);
            found.into_iter().map(|next| next.epoch).collect::<Vec<_>>()
        };
        assert_eq!(found(this.node, 1), [3]);
        assert_eq!(found(this.node, 3), [3]);
        assert!(found(this.node, 4).is_empty(), "of an earlier membership");
        assert!(found(other.node, 1).is_empty(), "it was there");
    }

    #[test]
    fn only_ended_groups_are_salvaged() {
        let former_groups = FormerGroups::default();
        // Nothing is known of it: the process was started after its end.
        assert!(former_groups.should_salvage("old", "new"));
        assert!(!former_groups.should_salvage("old", "old"), "its members have what is newer");
        former_groups.mark_member("old");
        assert!(!former_groups.should_salvage("old", "new"), "the node has left, and handed over");
        former_groups.mark_ended("old");
        former_groups.mark_member("old");
        assert!(former_groups.should_salvage("old", "new"));
        assert!(!former_groups.should_salvage("old", "old"), "given up, while the others went on");
        former_groups.mark_continued("other");
        assert!(!former_groups.should_salvage("other", "new"));
    }
}
