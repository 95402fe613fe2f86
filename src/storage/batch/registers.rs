//! Stages a shard's changes: registers, their objects, and expiry index entries.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::BatchBuilder;
use crate::{
    format::{encode_object, encode_version, expiry_key, object_key, tier_tag},
    locks::LockKind,
    records::{self, RecordedValue, RegisterRecord, expiring_key, register_key, register_keys},
    table::RecordTable,
};
use nomad_core::{
    home::OwnershipPhase,
    model::{
        object::{Object, ObjectId, Tier},
        time::{Expiry, UnixSecs},
    },
    register::{History, Register, Value, shard_of},
};
use nomad_ports::object_store::{JobDone, RegisterJob, StoreError};

/// A register job without its completion callback.
pub struct ShardWrites {
    shard: u8,
    wipe: bool,
    state: Option<nomad_core::register::ShardState>,
    writes: Vec<(ObjectId, Option<Register>)>,
}

impl ShardWrites {
    pub fn of(job: RegisterJob) -> (JobDone, Self) {
        let RegisterJob { shard, wipe, state, writes, done } = job;
        (done, Self { shard, wipe, state, writes })
    }
}

/// The stored records of a register, which a write must replace or remove.
#[derive(Default)]
struct Footprint {
    /// Also `None` if the record is corrupt.
    record: Option<RegisterRecord>,
    /// `None` if there is no record.
    record_len: Option<usize>,
    has_object: bool,
    /// Key of its expiry index entry.
    index: Option<Vec<u8>>,
}

impl Footprint {
    /// Whether the object may have had a position.
    fn had_position(&self) -> bool {
        match &self.record {
            Some(record) => record.position().is_some(),
            None => self.record_len.is_some(),
        }
    }
}

/// A write together with the stored state that it replaces.
struct PlannedWrite {
    id: ObjectId,
    register: Option<Register>,
    before: Footprint,
    /// Whether the object has to be written.
    is_new: bool,
}

impl<T: RecordTable> BatchBuilder<'_, T> {
    pub(super) fn registers(&mut self, shard_writes: ShardWrites) -> Result<(), StoreError> {
        let ShardWrites { shard, wipe, state, writes } = shard_writes;
        let state = state.map(|state| records::encode_shard(&state)).transpose()?;
        let wiped = if wipe { self.shard_footprints(shard)? } else { BTreeMap::new() };
        // The last write of an object wins.
        let writes: BTreeMap<ObjectId, Option<Register>> = writes.into_iter().collect();
        let mut planned = Vec::with_capacity(writes.len());
        for (id, register) in writes {
            debug_assert_eq!(shard_of(&id), shard, "{id} belongs to another shard");
            planned.push(self.plan(id, register, wipe)?);
        }
        if planned.iter().any(|planned| planned.is_new) {
            self.ensure_space()?;
        }
        // From here on nothing fails.
        for (id, before) in wiped {
            self.remove_register(&id, before);
        }
        for PlannedWrite { id, register, before, is_new } in planned {
            match register {
                Some(register) => self.put_register(&id, &register, before, is_new)?,
                None => self.remove_register(&id, before),
            }
        }
        match state {
            Some(state) => self.put(records::shard_key(shard), state),
            None if wipe => self.remove(records::shard_key(shard)),
            None => {}
        }
        Ok(())
    }

    fn plan(
        &self,
        id: ObjectId,
        register: Option<Register>,
        wiped: bool,
    ) -> Result<PlannedWrite, StoreError> {
        let before = if wiped { Footprint::default() } else { self.footprint(&id)? };
        let is_new = match &register {
            Some(register) => self.has_new_object(&id, register, &before)?,
            None => false,
        };
        Ok(PlannedWrite { id, register, before, is_new })
    }

    /// Whether the register holds an object that is not stored yet. A ballot identifies one value.
    /// Under another ballot the value may still be the same, and reading it to compare is cheaper
    /// than rewriting it.
    fn has_new_object(
        &self,
        id: &ObjectId,
        register: &Register,
        before: &Footprint,
    ) -> Result<bool, StoreError> {
        let Value::Live(object) = &register.value else { return Ok(false) };
        let stored = before
            .record
            .as_ref()
            .filter(|record| record.is_live() && record.version() == Some(object.version));
        let moved = object.position.as_ref().map(|position| position.version);
        match stored {
            None => Ok(true),
            // The object's record must show that there is a position to look up in the register.
            Some(stored) if stored.position().is_none() && moved.is_some() => Ok(true),
            Some(stored)
                if stored.accepted == register.accepted || stored.position_version() < moved =>
            {
                Ok(false)
            }
            Some(_) => {
                let stored = self.intact_object(id)?;
                let stored =
                    stored.map(|stored| Object { position: object.position.clone(), ..stored });
                Ok(stored.as_ref() != Some(object))
            }
        }
    }

    fn footprint(&self, id: &ObjectId) -> Result<Footprint, StoreError> {
        match self.record(&register_key(id))? {
            Some(record) => self.record_footprint(id, &record),
            None if self.staged.metadata.is_loose => self.loose_footprint(id),
            None => Ok(Footprint::default()),
        }
    }

    fn record_footprint(&self, id: &ObjectId, record: &[u8]) -> Result<Footprint, StoreError> {
        let expiring = |at: Option<UnixSecs>| at.map(|at| expiring_key(at, id));
        let record_len = Some(record.len());
        let Ok(record) = RegisterRecord::decode(id, record) else {
            // The register is corrupt: find the index entry through the object, so that nothing is
            // left behind.
            let object = self.intact_object(id)?;
            let index = expiring(object.and_then(|object| object.expires_at).map(Expiry::whole));
            return Ok(Footprint { record: None, record_len, has_object: true, index });
        };
        let index = match &record.value {
            RecordedValue::Live { expires_at, .. } => expiring(*expires_at),
            _ => None,
        };
        let has_object = record.is_live();
        Ok(Footprint { record: Some(record), record_len, has_object, index })
    }

    fn loose_footprint(&self, id: &ObjectId) -> Result<Footprint, StoreError> {
        if self.record(&object_key(Tier::Group, id.as_str()))?.is_none() {
            return Ok(Footprint::default());
        }
        let object = self.intact_object(id)?;
        let at = object.as_ref().and_then(|object| object.expires_at);
        Ok(Footprint {
            record: object.as_ref().map(RegisterRecord::loose),
            record_len: None,
            has_object: true,
            index: at.map(|at| expiry_key(at.whole(), Tier::Group, id.as_str())),
        })
    }

    /// Reads an object of the group tier; a corrupt one counts as absent.
    fn intact_object(&self, id: &ObjectId) -> Result<Option<Object>, StoreError> {
        match self.object(Tier::Group, id) {
            Err(StoreError::Damaged { .. }) => Ok(None),
            object => object,
        }
    }

    /// Collects the footprints of all objects of a shard.
    fn shard_footprints(&self, shard: u8) -> Result<BTreeMap<ObjectId, Footprint>, StoreError> {
        let mut found = BTreeMap::new();
        let (start, end) = register_keys(shard);
        self.for_each_record(start, end, |key, record| {
            if let Ok(id) = ObjectId::read(key.get(2..).unwrap_or_default()) {
                let footprint = self.record_footprint(&id, record)?;
                found.insert(id, footprint);
            }
            Ok(())
        })?;
        if self.staged.metadata.is_loose {
            let tag = tier_tag(Tier::Group);
            self.for_each_record(vec![tag], vec![tag + 1], |key, _| {
                if let Ok(id) = ObjectId::read(key.get(1..).unwrap_or_default())
                    && shard_of(&id) == shard
                    && !found.contains_key(&id)
                {
                    let footprint = self.loose_footprint(&id)?;
                    found.insert(id, footprint);
                }
                Ok(())
            })?;
        }
        Ok(found)
    }

    /// Visits the records of a range, including staged changes, in no particular order.
    fn for_each_record(
        &self,
        start: Vec<u8>,
        end: Vec<u8>,
        mut visit: impl FnMut(&[u8], &Bytes) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let staged = &self.staged.ops;
        for (key, op) in staged.range(start.clone()..end.clone()) {
            if let Some(record) = op {
                visit(key, record)?;
            }
        }
        for entry in self.table.range(start, end) {
            let (key, record) = entry?;
            if !staged.contains_key(&key[..]) {
                visit(&key, &record)?;
            }
        }
        Ok(())
    }

    fn put_register(
        &mut self,
        id: &ObjectId,
        register: &Register,
        before: Footprint,
        is_new: bool,
    ) -> Result<(), StoreError> {
        let mut record = RegisterRecord::of(register);
        if let Some(stored) =
            before.record.as_ref().filter(|stored| stored.accepted == record.accepted)
            && register.value.is_damaged()
        {
            // A promise leaves a corrupt value's record unchanged.
            record.value = stored.value.clone();
        }
        if record.position().is_some() || before.had_position() {
            self.staged.position_changes.insert(id.clone(), record.positioned(id));
        }
        let phase = register.history.ownership().map(|ownership| &ownership.phase);
        if before.had_position() && matches!(phase, Some(OwnershipPhase::Transferred { .. })) {
            self.staged.departed_at = self.now;
        }
        self.index_locks(id, &before, Some(&register.history));
        let latest = |record: &RegisterRecord| record.version().max(record.position_version());
        self.observe(latest(&record));
        // Rewriting the same version does not count as a write of the object.
        let was = before.record.as_ref().and_then(latest);
        self.staged.writes += u64::from(latest(&record).is_some_and(|latest| Some(latest) != was));
        let index = match &record.value {
            RecordedValue::Live { version, expires_at: Some(at), .. } => {
                Some((expiring_key(*at, id), *version))
            }
            _ => None,
        };
        let is_same = before.index.as_deref() == index.as_ref().map(|(key, _)| &key[..]);
        if let Some(old) = before.index.filter(|_| !is_same) {
            self.remove(old);
        }
        if let Some((key, version)) = index
            && (is_new || !is_same)
        {
            self.put(key, encode_version(version).to_vec());
        }
        match &register.value {
            Value::Live(object) if is_new => {
                let key = object_key(Tier::Group, id.as_str());
                match before.has_object {
                    true => self.put(key, encode_object(object)),
                    false => self.add(key, encode_object(object)),
                }
            }
            Value::Live(_) => {}
            _ if before.has_object && !record.is_live() => {
                self.remove(object_key(Tier::Group, id.as_str()));
            }
            _ => {}
        }
        self.replace(register_key(id), before.record_len, Some(record.encode()?.into()));
        self.staged.metadata.has_registers = true;
        self.staged.register_writes += 1;
        Ok(())
    }

    /// Updates the index of the locks. `history` is `None` for a register that is removed.
    fn index_locks(&mut self, id: &ObjectId, before: &Footprint, history: Option<&History>) {
        for kind in LockKind::ALL {
            let number = history.and_then(|history| kind.number_in(history));
            let is_same = match &before.record {
                Some(record) => kind.number_in(&record.history) == number,
                // A corrupt record may have had a lock.
                None => before.record_len.is_none() && number.is_none(),
            };
            if is_same {
                continue;
            }
            match number {
                Some(number) => self.put(kind.key(id), encode_version(number).to_vec()),
                None => self.remove(kind.key(id)),
            }
            self.staged.lock_changes.insert((kind, id.clone()), number);
        }
    }

    fn remove_register(&mut self, id: &ObjectId, before: Footprint) {
        self.index_locks(id, &before, None);
        if before.had_position() {
            self.staged.position_changes.insert(id.clone(), None);
        }
        if before.record_len.is_some() {
            self.replace(register_key(id), before.record_len, None);
        }
        if before.has_object {
            self.remove(object_key(Tier::Group, id.as_str()));
        }
        if let Some(index) = before.index {
            self.remove(index);
        }
        self.staged.register_writes += 1;
    }
}
