//! Numbers the batches of a database, one after the other, under the name of the node's start that writes them (rules 16, 17).
//!
//! The number is in the batch itself, so that it says how old a database is. It outlives a database that is opened again.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use fjall::OwnedWriteBatch;

use super::Engine;

/// Where a database keeps the number of its last batch.
const KEY_BATCH: &[u8] = b"\x01batch";

type Observer = Box<dyn Fn(u64) + Send + Sync>;

/// How far a database has got.
#[derive(Default)]
pub struct Sequence {
    boot: AtomicU64,
    number: AtomicU64,
    observer: OnceLock<Observer>,
}

impl std::fmt::Debug for Sequence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Sequence({} of start {})", self.number(), self.boot())
    }
}

impl Sequence {
    /// Returns the start that batches are written under; before [`begin`](Self::begin), the one that wrote the last batch.
    /// 0 = none has a name.
    pub fn boot(&self) -> u64 {
        self.boot.load(SeqCst)
    }

    /// Returns the number of the last batch that was written; with `durability: always` it is durable. 0 = there is none.
    pub fn number(&self) -> u64 {
        self.number.load(SeqCst)
    }

    /// Names the start that the next batches are written under.
    pub fn begin(&self, boot: u64) {
        self.boot.store(boot, SeqCst);
    }

    /// Says who takes the number of each batch once it is written. The first one does.
    pub fn observe(&self, observer: impl Fn(u64) + Send + Sync + 'static) {
        let _ = self.observer.set(Box::new(observer));
    }

    fn restore(&self, boot: u64, number: u64) {
        // A database that is opened again goes on under the start of this process.
        let _ = self.boot.compare_exchange(0, boot, SeqCst, SeqCst);
        self.number.store(number, SeqCst);
    }

    fn advance(&self, number: u64) {
        self.number.store(number, SeqCst);
        if let Some(observer) = self.observer.get() {
            observer(number);
        }
    }
}

/// The number of a batch that is not written yet.
#[must_use = "a batch that is written has to be counted"]
pub struct BatchNumber(u64);

impl Engine {
    /// Looks how far the database has got.
    ///
    /// # Errors
    /// When that does not read back.
    pub(super) fn load_sequence(&self) -> Result<(), String> {
        let Some(record) = self.objects.get(KEY_BATCH).map_err(|error| error.to_string())? else {
            return Ok(());
        };
        let number = |bytes: &[u8]| Some(u64::from_be_bytes(bytes.try_into().ok()?));
        let halves = record.split_at_checked(8);
        let read = halves.and_then(|(boot, batch)| Some((number(boot)?, number(batch)?)));
        let (boot, batch) = read.ok_or("the number of its last batch does not read back")?;
        self.sequence.restore(boot, batch);
        Ok(())
    }

    /// Gives a batch its number.
    pub fn assign_number(&self, batch: &mut OwnedWriteBatch) -> BatchNumber {
        let number = self.sequence.number() + 1;
        let record = [self.sequence.boot().to_be_bytes(), number.to_be_bytes()].concat();
        batch.insert(&self.objects, KEY_BATCH, record);
        BatchNumber(number)
    }

    /// Takes note that a batch is written.
    pub fn mark_written(&self, BatchNumber(number): BatchNumber) {
        self.sequence.advance(number);
    }

    /// Tells whether a key is the one that [`number`](Self::number) writes.
    pub fn is_sequence_key(key: &[u8]) -> bool {
        key == KEY_BATCH
    }
}
