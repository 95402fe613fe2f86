//! Durable sequence numbers: numbers a database's batches consecutively, tagged with the boot that
//! writes them (rules 16, 17).
//!
//! The number is written in the batch itself, so it shows how current a database is. It survives a
//! reopen.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use fjall::OwnedWriteBatch;

use crate::{
    Engine,
    format::{commit_record, commit_record::CommitField},
    table::{Map, RecordTable},
};
use nomad_ports::object_store::StoreError;

/// Key of the last batch's boot and number, in a database without a commit record.
pub(crate) const KEY_BATCH: &[u8] = b"\x01batch";

type Observer = Box<dyn Fn(u64) + Send + Sync>;

/// A database's boot id and durable sequence number.
#[derive(Default)]
pub struct Sequence {
    boot: AtomicU64,
    number: AtomicU64,
    observer: OnceLock<Observer>,
}

impl std::fmt::Debug for Sequence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Sequence({} of boot {})", self.number(), self.boot())
    }
}

impl Sequence {
    /// The boot that batches are tagged with; before [`begin`](Self::begin), that of the last
    /// batch. 0 if there is none.
    pub fn boot(&self) -> u64 {
        self.boot.load(SeqCst)
    }

    /// The number of the last written batch, which is durable with `durability: always`. 0 if there
    /// is none.
    pub fn number(&self) -> u64 {
        self.number.load(SeqCst)
    }

    /// Sets the boot that subsequent batches are tagged with.
    pub fn begin(&self, boot: u64) {
        self.boot.store(boot, SeqCst);
    }

    /// Registers a callback for the number of each written batch. Only the first registration takes
    /// effect.
    pub fn observe(&self, observer: impl Fn(u64) + Send + Sync + 'static) {
        let _ = self.observer.set(Box::new(observer));
    }

    /// Loads the boot and number of the last batch. Fails if the record is corrupt.
    pub(crate) fn load(&self, table: &impl RecordTable) -> Result<(), StoreError> {
        let Some(record) = commit_record::read(table, CommitField::Sequence)? else {
            return Ok(());
        };
        let number = |bytes: &[u8]| Some(u64::from_be_bytes(bytes.try_into().ok()?));
        let halves = record.split_at_checked(8);
        let read = halves.and_then(|(boot, batch)| Some((number(boot)?, number(batch)?)));
        let (boot, batch) = read
            .ok_or_else(|| StoreError::Engine("the number of its last batch is corrupt".into()))?;
        self.restore(boot, batch);
        Ok(())
    }

    /// Returns the next batch's number, and the record of it.
    pub(crate) fn next(&self) -> (u64, Vec<u8>) {
        let number = self.number() + 1;
        (number, [self.boot().to_be_bytes(), number.to_be_bytes()].concat())
    }

    /// Numbers a batch that was just applied to a table in memory.
    pub(crate) fn number_batch(&self, records: &mut Map) {
        let (number, record) = self.next();
        records.insert(KEY_BATCH.to_vec(), record.into());
        self.advance(number);
    }

    fn restore(&self, boot: u64, number: u64) {
        // A reopened database keeps the boot of this process.
        let _ = self.boot.compare_exchange(0, boot, SeqCst, SeqCst);
        self.number.store(number, SeqCst);
    }

    pub(crate) fn advance(&self, number: u64) {
        self.number.store(number, SeqCst);
        if let Some(observer) = self.observer.get() {
            observer(number);
        }
    }
}

/// The number of a batch that is not written yet.
#[must_use = "pass it to `mark_written` after the commit"]
pub struct BatchNumber(u64);

impl Engine {
    /// Adds the next number to a batch.
    pub fn assign_number(&self, batch: &mut OwnedWriteBatch) -> BatchNumber {
        let (number, record) = self.sequence.next();
        batch.insert(&self.objects, KEY_BATCH, record);
        BatchNumber(number)
    }

    /// Advances the sequence after the batch has been written.
    pub fn mark_written(&self, BatchNumber(number): BatchNumber) {
        self.sequence.advance(number);
    }

    /// Whether `key` is the one that [`assign_number`](Self::assign_number) writes.
    pub fn is_sequence_key(key: &[u8]) -> bool {
        key == KEY_BATCH
    }
}
