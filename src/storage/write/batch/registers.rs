//! Stages a shard's changes: registers, their objects, and expiry index entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use fjall::Slice;
use smallvec::SmallVec;

use super::BatchBuilder;
use crate::{
    format,
    format::{
        encode_object, encode_version, expiry_key, object_key, records,
        records::{INLINE_BYTES_MAX, RecordedValue, RegisterRecord, expiring_key, register_key},
    },
    index::locks::LockKind,
    read::{cache::CacheUpdate, reader::StoredRegister},
    table::RecordTable,
};
use nomad_core::{
    home::OwnershipPhase,
    model::{
        hlc,
        object::{Object, ObjectId},
        position::ObjectPosition,
    },
    register::{Lineage, Register, Value, shard_of},
    world::is_geojson_type,
};
use nomad_ports::object_store::{ShardWrites, StoreError, Tier};

/// Maximum size of the buffer for records that is retained.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// The stored records of a register, which a write must replace or remove.
#[derive(Default)]
struct Footprint {
    /// Also `None` if the record is corrupt.
    record: Option<RegisterRecord>,
    /// `None` if there is no record.
    record_len: Option<usize>,
    /// Whether the object may have a record of its own.
    has_object: bool,
    /// The length of that record, if it is known to be intact.
    object_len: Option<usize>,
    /// Whether the record is that of a cached register, which was intact.
    is_cached: bool,
    /// Key of its expiry index entry.
    index: Option<Vec<u8>>,
}

impl Footprint {
    fn new(id: &ObjectId, record: RegisterRecord, record_len: usize, has_object: bool) -> Self {
        let index = match record.value {
            RecordedValue::Live { expires_at, .. } => expires_at.map(|at| expiring_key(at, id)),
            _ => None,
        };
        let (record, record_len) = (Some(record), Some(record_len));
        Self { record, record_len, has_object, object_len: None, is_cached: false, index }
    }

    /// Whether there may have been an object.
    fn may_be_live(&self) -> bool {
        self.record.as_ref().map_or(self.has_object, RegisterRecord::is_live)
    }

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
    key: Slice,
    register: Option<Register>,
    before: Footprint,
    /// Whether the object has to be written.
    is_new: bool,
}

impl<T: RecordTable> BatchBuilder<'_, T> {
    pub(super) fn registers(&mut self, commit: ShardWrites) -> Result<(), StoreError> {
        let ShardWrites { shard, removes_state, state, mut writes } = commit;
        let state = state.map(|state| records::encode_shard(&state)).transpose()?;
        // The last write of an object wins.
        if writes.len() > 1 {
            writes = writes.into_iter().collect::<BTreeMap<_, _>>().into_iter().collect();
        }
        let mut planned = SmallVec::<_, 1>::with_capacity(writes.len());
        for (id, register) in writes {
            debug_assert_eq!(shard_of(&id), shard, "{id} belongs to another shard");
            planned.push(self.plan(id, register)?);
        }
        if planned.iter().any(|planned| planned.is_new) {
            self.ensure_space()?;
        }
        // From here on nothing fails.
        for PlannedWrite { id, key, register, before, is_new } in planned {
            match register {
                Some(register) => self.put_register(id, key, register, before, is_new)?,
                None => self.remove_register(&id, before),
            }
        }
        match state {
            Some(state) => self.put(records::shard_key(shard), state),
            None if removes_state => self.remove(records::shard_key(shard)),
            None => {}
        }
        Ok(())
    }

    fn plan(&self, id: ObjectId, register: Option<Register>) -> Result<PlannedWrite, StoreError> {
        let key = register_key(&id);
        let before = self.footprint(&id, &key)?;
        let is_new = match &register {
            Some(register) => self.has_new_object(&id, register, &before)?,
            None => false,
        };
        Ok(PlannedWrite { id, key, register, before, is_new })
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
            // An inline object is written with its register in any case.
            Some(RegisterRecord {
                value: RecordedValue::Live { checksum: Some(sum), .. }, ..
            }) if before.is_cached && !before.has_object && object.checksum == Some(*sum) => {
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

    fn footprint(&self, id: &ObjectId, key: &Slice) -> Result<Footprint, StoreError> {
        let cache = self.cache.filter(|_| !self.staged.ops.contains_key(key));
        let of_cached = |stored: Option<&StoredRegister>| {
            let StoredRegister { register, record_len, object_len } = stored?;
            let (record, len) = (RegisterRecord::of(register), (*record_len)? as usize);
            let footprint = Footprint::new(id, record, len, object_len.is_some());
            let object_len = object_len.map(|len| len as usize);
            Some(Footprint { object_len, is_cached: true, ..footprint })
        };
        let record = match cache.and_then(|cache| cache.peek(id, of_cached)) {
            Some(Some(footprint)) => return Ok(footprint),
            Some(None) => None,
            None => self.record(key)?,
        };
        match record {
            Some(record) => self.record_footprint(id, &record),
            None if self.staged.metadata.is_loose => self.loose_footprint(id),
            None => Ok(Footprint::default()),
        }
    }

    fn record_footprint(&self, id: &ObjectId, bytes: &Bytes) -> Result<Footprint, StoreError> {
        let Ok(record) = RegisterRecord::decode(id, bytes) else {
            // The register is corrupt: find the index entry through the object, so that nothing is
            // left behind.
            let object = self.intact_object(id)?;
            let index = object.and_then(|it| it.expires_at).map(|at| expiring_key(at.whole(), id));
            let record_len = Some(bytes.len());
            return Ok(Footprint { record_len, has_object: true, index, ..Footprint::default() });
        };
        let has_object = record.is_live() && records::inline_object(bytes).is_none();
        Ok(Footprint::new(id, record, bytes.len(), has_object))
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
            object_len: None,
            is_cached: false,
            index: at.map(|at| expiry_key(at.whole(), Tier::Group, id.as_str())),
        })
    }

    /// Reads an object of the group tier; a corrupt one counts as absent.
    pub(super) fn intact_object(&self, id: &ObjectId) -> Result<Option<Object>, StoreError> {
        let object = match self.inline_object(id)? {
            Some(record) => format::decode_object(id, record).map(Some),
            None => self.object(Tier::Group, id),
        };
        match object {
            Err(StoreError::Damaged { .. }) => Ok(None),
            object => object,
        }
    }

    fn inline_object(&self, id: &ObjectId) -> Result<Option<Bytes>, StoreError> {
        Ok(self.record(&register_key(id))?.as_ref().and_then(records::inline_object))
    }

    fn put_register(
        &mut self,
        id: ObjectId,
        key: Slice,
        register: Register,
        before: Footprint,
        is_new: bool,
    ) -> Result<(), StoreError> {
        let mut record = RegisterRecord::of(&register);
        let mut corrupt_object = None;
        if let Some(stored) =
            before.record.as_ref().filter(|stored| stored.accepted == record.accepted)
            && register.value.is_damaged()
        {
            // A promise leaves a corrupt value's record unchanged.
            record.value = stored.value.clone();
            corrupt_object = self.inline_object(&id).ok().flatten();
        }
        self.index_register(&id, &record, &before, is_new);
        if is_new || !record.is_live() {
            self.index_shape(&id, register.value.object(), &before);
        }
        // A value that is damaged retains its entry, so that a search reads it.
        if is_new || matches!(record.value, RecordedValue::Absent | RecordedValue::Tombstone { .. })
        {
            self.index_segment(&id, register.value.object());
        }
        let (inline, separate) = match register.value.object() {
            Some(object) if object.value.len() <= INLINE_BYTES_MAX => (Some(object), None),
            object => (None, object),
        };
        let object_len = match separate {
            Some(object) if is_new || !before.has_object => {
                let encoded = encode_object(object);
                self.replace_object(&id, &before, Some(&encoded));
                Some(encoded.len())
            }
            Some(_) => before.object_len,
            None if before.has_object && (inline.is_some() || !record.is_live()) => {
                self.replace_object(&id, &before, None);
                None
            }
            None => None,
        };
        let mut encoded = std::mem::take(self.buffer);
        encoded.clear();
        match (inline, corrupt_object) {
            (Some(object), _) => {
                record.encode_inline(&mut encoded, |out| format::put_object(out, object, None))?;
            }
            (None, Some(bytes)) => record.encode_inline(&mut encoded, |out| out.extend(bytes))?,
            (None, None) => record.encode(&mut encoded)?,
        }
        if inline.is_some() && !std::mem::replace(&mut self.staged.metadata.has_inline, true) {
            self.replace(format::KEY_FORMAT, None, Some(&[format::FORMAT_INLINE]));
        }
        self.replace(key, before.record_len, Some(&encoded));
        // The cache must not hide the corruption of an object that was neither read nor written.
        let update = if separate.is_some() && object_len.is_none() {
            CacheUpdate::Evict
        } else {
            let [record_len, object_len] =
                [Some(encoded.len()), object_len].map(|it| Some(it? as u32));
            CacheUpdate::Set(StoredRegister { register, record_len, object_len })
        };
        self.staged.cache_updates.push((id, update));
        if encoded.capacity() <= BUFFER_BYTES_MAX {
            *self.buffer = encoded;
        }
        self.staged.metadata.has_registers = true;
        self.staged.register_writes += 1;
        Ok(())
    }

    /// Replaces or removes the object's own record.
    fn replace_object(&mut self, id: &ObjectId, before: &Footprint, after: Option<&[u8]>) {
        let key = object_key(Tier::Group, id.as_str());
        let len = before.object_len.or_else(|| before.has_object.then(|| self.record_len(&key))?);
        self.replace(key, len, after);
    }

    /// Updates the indexes of positions, locks and expiry, the clock and the count of writes.
    fn index_register(
        &mut self,
        id: &ObjectId,
        record: &RegisterRecord,
        before: &Footprint,
        is_new: bool,
    ) {
        if record.position().is_some() || before.had_position() {
            self.staged.position_changes.push((id.clone(), record.positioned(id)));
        }
        let phase = record.lineage.ownership().map(|ownership| &ownership.phase);
        if !id.is_hidden() && matches!(phase, Some(OwnershipPhase::Transferred { .. })) {
            if before.may_be_live() {
                self.staged.departed_at = self.now;
            }
            if before.may_be_live()
                || before.record.as_ref().is_some_and(|it| it.lineage.tracking().has_backlog())
            {
                self.staged.departed.push(id.clone());
            }
        }
        self.index_locks(id, before, Some(&record.lineage));
        let latest = |record: &RegisterRecord| record.version().max(record.position_version());
        // A device's time that is ahead advances no clock (rule 29).
        let is_plausible = |it: &&ObjectPosition| {
            it.clock_version().is_some() || hlc::to_wall(it.version) < self.now
        };
        self.observe(
            record.version().max(record.position().filter(is_plausible).map(|it| it.version)),
        );
        // Rewriting the same version does not count as a write of the object.
        let was = before.record.as_ref().and_then(latest);
        let is_written = latest(record).is_some_and(|latest| Some(latest) != was);
        self.staged.writes += u64::from(is_written);
        if is_written && was.is_some() && !id.is_hidden() {
            self.staged.updated.push(id.clone());
        }
        let index = match &record.value {
            RecordedValue::Live { version, expires_at: Some(at), .. } => {
                Some((expiring_key(*at, id), *version))
            }
            _ => None,
        };
        let is_same = before.index.as_deref() == index.as_ref().map(|(key, _)| &key[..]);
        if let Some(old) = before.index.clone().filter(|_| !is_same) {
            self.remove(old);
        }
        if let Some((key, version)) = index
            && (is_new || !is_same)
        {
            self.put(key, encode_version(version));
        }
    }

    /// Updates the index of the shapes for a new value, or for none.
    fn index_shape(&mut self, id: &ObjectId, object: Option<&Object>, before: &Footprint) {
        let shape = object.filter(|object| is_geojson_type(object.content_type.as_deref()));
        if shape.is_some() || before.may_be_live() {
            self.staged.shape_changes.push((id.clone(), shape.cloned().map(Box::new)));
        }
    }

    /// Updates the index of the locks. `lineage` is `None` for a register that is removed.
    fn index_locks(&mut self, id: &ObjectId, before: &Footprint, lineage: Option<&Lineage>) {
        for kind in LockKind::ALL {
            let number = lineage.and_then(|lineage| kind.number_in(lineage));
            let held = before.record.as_ref().map(|record| kind.number_in(&record.lineage));
            // A corrupt record may have had a lock.
            let held = held.or(before.record_len.is_none().then_some(None));
            if held == Some(number) {
                continue;
            }
            let (key, entry) = (kind.key(id), number.map(encode_version));
            let len = held
                .map_or_else(|| self.record_len(&key), |it| it.map(|it| encode_version(it).len()));
            self.replace(key, len, entry.as_ref().map(|it| &it[..]));
            self.staged.lock_changes.insert((kind, id.clone()), number);
        }
    }

    fn remove_register(&mut self, id: &ObjectId, before: Footprint) {
        self.index_locks(id, &before, None);
        self.index_shape(id, None, &before);
        self.index_segment(id, None);
        if before.had_position() {
            self.staged.position_changes.push((id.clone(), None));
        }
        if before.record_len.is_some() {
            self.replace(register_key(id), before.record_len, None);
        }
        if before.has_object {
            self.replace_object(id, &before, None);
        }
        self.evict(Tier::Group, id);
        if let Some(index) = before.index {
            self.remove(index);
        }
        self.staged.register_writes += 1;
    }
}
