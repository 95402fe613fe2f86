//! Reads one page of this node's store for an import, a rebuild or a handover.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed};

use crate::handles::network::TableStore;
use nomad_core::{
    home::{
        GroupName, Ownership,
        directory::{DirectoryEntry, entry_prefix, is_expired_delete},
        holder::LocationRecord,
    },
    model::object::ObjectId,
    network::{NetworkFaults, NetworkId, command::FormerState, slot::SlotRange},
    network_node::scan::{ScanCursor, ScanItem, ScanKind, ScanPage, ScanRequest},
    register::{SHARDS, Value},
};
use nomad_ports::{
    LocationStore,
    object_store::{RegisterHead, StoreError},
};

/// Records read from the store at a time.
const READ_SIZE: usize = 256;
/// A page ends after this many items, or after this many reads.
const PAGE_ITEMS: usize = 1_024;
const PAGE_READS: usize = 32;

/// Returns `None` unless all shards have installed the requested configuration.
pub(super) fn read_page(
    store: &dyn LocationStore,
    group: &GroupName,
    request: &ScanRequest,
    tables: &TableStore,
) -> Result<Option<ScanPage>, StoreError> {
    if let ScanKind::Adoption { lost } = request.kind {
        return Ok((tables.adopted.load(Relaxed) == lost).then(ScanPage::default));
    }
    let is_installed = || {
        (0..SHARDS).try_fold(true, |all, shard| {
            let state = store.shard_state(shard)?.filter(|state| *state.group == **group);
            Ok(all && state.is_some_and(|state| state.configuration.epoch == request.epoch))
        })
    };
    if !is_installed()? {
        return Ok(None);
    }
    let (kind, items, former) = (&request.kind, Vec::new(), BTreeMap::new());
    let mut reader = PageReader { store, group, kind, items, former };
    let next = reader.read(request.after.clone())?;
    let PageReader { items, mut former, .. } = reader;
    if matches!(kind, ScanKind::Homes { slots, .. } if *slots == [SlotRange::ALL]) {
        let before = if request.after.is_some() { tables.reported.load(Relaxed) } else { 0 };
        tables.reported.store(before + items.len() as u64, Relaxed);
    }
    if *kind == ScanKind::FormerGroups && request.after.is_none() {
        former.extend(tables.former.states());
    }
    // A later configuration may have moved replicas away during the read.
    Ok(is_installed()?.then(|| ScanPage { items, former: former.into_iter().collect(), next }))
}

/// Reads a page of this node's replicas of directory entries, in any configuration.
pub(crate) fn read_entries(
    store: &dyn LocationStore,
    network: NetworkId,
    after: Option<ScanCursor>,
) -> Result<ScanPage, StoreError> {
    // Entries do not depend on the group's name.
    let (group, kind) = (&"".into(), &ScanKind::Entries { network, slots: vec![SlotRange::ALL] });
    let mut reader = PageReader { store, group, kind, items: Vec::new(), former: BTreeMap::new() };
    let next = reader.read(after)?;
    Ok(ScanPage { items: reader.items, former: Vec::new(), next })
}

struct PageReader<'a> {
    store: &'a dyn LocationStore,
    group: &'a GroupName,
    kind: &'a ScanKind,
    items: Vec<ScanItem>,
    former: BTreeMap<GroupName, FormerState>,
}

impl PageReader<'_> {
    /// Fills the page, and returns the last position examined; `None` at the end.
    fn read(&mut self, after: Option<ScanCursor>) -> Result<Option<ScanCursor>, StoreError> {
        let (mut section, mut after) = after.map_or((0, None), |it| (it.section, Some(it.id)));
        let mut reads = 0;
        while section <= SHARDS {
            let last = match (section < SHARDS, self.kind) {
                (
                    true,
                    ScanKind::Entries { network, .. } | ScanKind::ExpiredEntries { network, .. },
                ) => self.read_entries(section, after, &entry_prefix(*network))?,
                (true, _) => self.read_registers(section, after.as_ref())?,
                (false, ScanKind::Entries { .. } | ScanKind::ExpiredEntries { .. }) => None,
                (false, _) => self.read_copies(after.as_ref())?,
            };
            reads += 1;
            match last {
                Some(id) if reads >= PAGE_READS || self.items.len() >= PAGE_ITEMS => {
                    return Ok(Some(ScanCursor { section, id }));
                }
                Some(id) => after = Some(id),
                None => (section, after) = (section + 1, None),
            }
        }
        Ok(None)
    }

    /// Each of the following reads on from `after`, and returns the last id; `None` at the end of
    /// the section.
    fn read_entries(
        &mut self,
        shard: u8,
        after: Option<ObjectId>,
        prefix: &str,
    ) -> Result<Option<ObjectId>, StoreError> {
        let start = after.or_else(|| ObjectId::read(prefix.trim_end_matches('/').as_bytes()).ok());
        let aging_time = match self.kind {
            ScanKind::ExpiredEntries { aging_time, .. } => Some(*aging_time),
            _ => None,
        };
        let mut last = None;
        for head in self.store.registers(shard, start.as_ref(), READ_SIZE)? {
            let Some(id) = head.id.as_str().strip_prefix(prefix) else { return Ok(None) };
            let id = ObjectId::parse(id).ok().filter(|id| self.kind.covers(id));
            // An entry is written after its delete, so a recent one need not be read.
            let is_wanted = match aging_time {
                Some(time) => {
                    head.is_live && head.version.is_some_and(|it| is_expired_delete(it, time))
                }
                None => head.is_live || head.is_damaged,
            };
            if let Some(id) = id.filter(|_| is_wanted) {
                let damaged = || StoreError::Damaged {
                    id: id.to_string(),
                    reason: "its directory entry cannot be read".to_owned(),
                };
                match self.store.register(&head.id)?.map(|register| register.value) {
                    Some(Value::Live(object)) => {
                        let entry = DirectoryEntry::decode(&object.value).ok_or_else(damaged)?;
                        if aging_time.is_none_or(|time| entry.homes.is_expired(time)) {
                            self.items.push(ScanItem { id, entry, version: object.version });
                        }
                    }
                    Some(Value::Damaged(_)) => return Err(damaged()),
                    _ => {}
                }
            }
            last = Some(head.id);
        }
        Ok(last)
    }

    fn read_registers(
        &mut self,
        shard: u8,
        after: Option<&ObjectId>,
    ) -> Result<Option<ObjectId>, StoreError> {
        let heads = self.store.object_registers(shard, after, READ_SIZE)?;
        let is_wanted = |head: &&RegisterHead| {
            let may_name_group = head.version.is_none() || head.forgotten_from.is_none();
            !head.id.is_hidden()
                && self.kind.covers(&head.id)
                && (may_name_group || *self.kind != ScanKind::FormerGroups)
        };
        for id in heads.iter().filter(is_wanted).map(|head| &head.id).collect::<Vec<_>>() {
            let Some(register) = self.store.register(id)? else { continue };
            let implicit = Ownership::implicit(&register.value);
            let ownership = register.lineage.ownership().unwrap_or(&implicit);
            if let ScanKind::Homes { lost, .. } = self.kind {
                let (of, register) = ((self.group, &lost[..]), (&register.value, ownership));
                self.items.extend(ScanItem::of_register(
                    id,
                    of,
                    register,
                    NetworkFaults::default(),
                ));
            } else {
                self.add_former(ownership.destination().into_iter());
            }
        }
        Ok(heads.last().map(|head| head.id.clone()))
    }

    fn read_copies(&mut self, after: Option<&ObjectId>) -> Result<Option<ObjectId>, StoreError> {
        let records = self.store.location_records(after, READ_SIZE)?;
        for (id, LocationRecord { claims, record, .. }) in &records {
            if let ScanKind::Homes { lost, .. } = self.kind {
                let copy = record.as_ref().filter(|_| self.kind.covers(id));
                self.items.extend(copy.and_then(|copy| ScanItem::of_copy(&copy.payload, lost)));
            } else {
                self.add_former(claims.iter().map(|claim| &claim.payload.claim.group));
            }
        }
        Ok(records.last().map(|(id, _)| id.clone()))
    }

    fn add_former<'g>(&mut self, groups: impl Iterator<Item = &'g GroupName>) {
        self.former.extend(groups.map(|group| (group.clone(), FormerState::Named)));
    }
}
