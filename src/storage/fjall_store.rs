//! The store on fjall: the queue to the one writer thread (see `writer`), and reads beside it.
//!
//! Nothing here waits for the writer, for an fsync, or for the database to be opened again.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc::{SyncSender, TrySendError, sync_channel},
    },
    thread::{self, JoinHandle},
};

use parking_lot::{Mutex, RwLock};
use tracing::error;

use super::{
    StoreOpenError, StoreOptions,
    cache::RecordCache,
    damage::Damage,
    engine::Engine,
    holders,
    opened_dir::OpenedDir,
    places::StorePlaces,
    reading::{self, Facts},
    recovery,
    stage::QueuedJob,
    starts,
    table::RecordSnapshot,
    writer::{Writer, value_bytes},
};
use nomad_core::{
    group::starts::KnownStart,
    home::holder::HolderPage,
    model::{
        hlc::HybridClock,
        object::{Object, ObjectId, Tier, Version},
        position::ObjectPosition,
        time::{UnixMs, UnixSecs},
    },
    register::{Ancestry, Register, ShardState, Value},
    spatial::{Density, SpatialAnswer, SpatialQuery},
    world::{Extent, World},
};
use nomad_ports::{
    HolderBook, ObjectStore,
    holders::HeldSum,
    object_store::{
        Expired, ListingPage, ListingQuery, RegisterHead, StartsRider, StoreCounts, StoreError,
        StoreHealth, StoreJob,
    },
};

/// The most jobs that wait for the writer.
const QUEUE_MAX: usize = 16_384;
/// The most bytes of values that wait for the writer.
const QUEUE_BYTES_MAX: u64 = 256 << 20;
/// What is said once the writer thread has ended by a defect.
pub(super) const WRITER_FAILED: &str = "the store's writer thread has panicked";

/// A store on fjall. Dropping it, or [`close`](Self::close), finishes what waits and stops the writer.
#[derive(Debug)]
pub struct FjallStore {
    shared: Arc<StoreShared>,
    queue: Mutex<Option<SyncSender<QueuedJob>>>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// What the writer and the readers share.
#[derive(Debug)]
pub(super) struct StoreShared {
    pub options: StoreOptions,
    /// `None` only while the database is being opened again.
    pub engine: RwLock<Option<Engine>>,
    /// Of that database.
    pub cache: RecordCache,
    pub health: RwLock<StoreHealth>,
    /// What the store does not do while its disk is too full for more. Nothing has failed then.
    pub shortage: RwLock<StoreHealth>,
    /// The directory that the database was opened in.
    pub opened: OpenedDir,
    /// When somebody last looked how much room there is, in microseconds.
    pub room_seen: AtomicU64,
    pub writer_failed: AtomicBool,
    /// The latest time seen, in milliseconds. A wall clock that is set back does not bring back what has expired.
    latest_ms: AtomicU64,
    /// The time of the greatest version that the writer has given or seen.
    pub latest_version: AtomicU64,
    /// What is known of the records; the writer sets it.
    pub facts: Mutex<Facts>,
    /// What the writer has done.
    pub counts: Mutex<StoreCounts>,
    damage: Damage,
    /// Where the objects stand.
    pub places: StorePlaces,
    pub waiting: Waiting,
    /// What is remembered of other nodes; set once somebody does.
    pub starts: OnceLock<Arc<dyn StartsRider>>,
}

/// What waits for the writer.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    pub jobs: AtomicU64,
    pub bytes: AtomicU64,
}

impl FjallStore {
    /// Opens the store of a directory and starts its writer thread.
    ///
    /// # Errors
    /// Says why it does not open, with the way out.
    pub fn open(options: StoreOptions) -> Result<Self, StoreOpenError> {
        let (engine, found) = recovery::open(&options)?;
        let opened = OpenedDir::of(&options.dir)
            .map_err(|source| StoreOpenError::Dir { dir: options.dir.clone(), source })?;
        let clock = HybridClock::new(options.node_tag, found.clock);
        let shared = Arc::new(StoreShared {
            cache: RecordCache::new(options.record_cache_bytes()),
            options,
            engine: RwLock::new(Some(engine)),
            health: RwLock::new(StoreHealth::Up),
            shortage: RwLock::new(StoreHealth::Up),
            opened,
            room_seen: AtomicU64::new(0),
            writer_failed: AtomicBool::new(false),
            latest_ms: AtomicU64::new(found.latest.0),
            latest_version: AtomicU64::new(clock.last().time),
            facts: Mutex::new(found.facts),
            counts: Mutex::default(),
            damage: Damage::default(),
            places: StorePlaces::default(),
            waiting: Waiting::default(),
            starts: OnceLock::new(),
        });
        let (queue, jobs) = sync_channel(QUEUE_MAX);
        let mut writer = Writer::new(Arc::clone(&shared), clock);
        writer.measure();
        writer.load_places();
        let writer = thread::Builder::new()
            .name("nomad-writer".into())
            .spawn(move || writer.run(&jobs))
            .map_err(|source| StoreOpenError::Dir { dir: shared.options.dir.clone(), source })?;
        Ok(Self { shared, queue: Mutex::new(Some(queue)), writer: Mutex::new(Some(writer)) })
    }

    /// Returns the options that the store was opened with.
    pub fn options(&self) -> &StoreOptions {
        &self.shared.options
    }

    /// Returns what this node remembers of the starts of others.
    ///
    /// # Errors
    /// When that does not read back.
    pub fn known_starts(&self) -> Result<Vec<KnownStart>, StoreError> {
        self.shared.with_engine(starts::read)
    }

    /// Forgets that, durably. To be called before [`keep_starts`](Self::keep_starts).
    ///
    /// # Errors
    /// When the engine does not write.
    pub fn forget_starts(&self) -> Result<(), StoreError> {
        self.shared.with_engine(|engine| {
            let known = starts::read(engine)?;
            let forgotten = known.into_iter().map(|known| (starts::key(known.node), None));
            engine.write_unnumbered(forgotten.collect(), true).map_err(StoreError::Engine)
        })
    }

    /// Has what this remembers kept with the batches from now on.
    pub fn keep_starts(&self, of: Arc<dyn StartsRider>) {
        let _ = self.shared.starts.set(of);
    }

    /// Finishes what waits, makes it durable, and closes the database. Later writes get [`StoreError::Closed`].
    pub fn close(&self) {
        self.queue.lock().take();
        // Nobody else waits at the lock for the writer to end.
        let writer = self.writer.lock().take();
        if let Some(writer) = writer
            && writer.join().is_err()
        {
            error!("the writer thread ended in a panic");
        }
        *self.shared.engine.write() = None;
    }
}

impl Drop for FjallStore {
    fn drop(&mut self) {
        self.close();
    }
}

impl ObjectStore for FjallStore {
    fn submit(&self, job: StoreJob) {
        let at = self.shared.options.clock.monotonic();
        let queue = self.queue.lock();
        let Some(queue) = queue.as_ref() else {
            return job.refuse(StoreError::Closed);
        };
        let Waiting { jobs, bytes: all_bytes } = &self.shared.waiting;
        let bytes = value_bytes(&job) as u64;
        let waiting = jobs.fetch_add(1, Relaxed);
        let waiting_bytes = all_bytes.fetch_add(bytes, Relaxed);
        let sent = if waiting > 0 && waiting_bytes.saturating_add(bytes) > QUEUE_BYTES_MAX {
            Err(TrySendError::Full(QueuedJob { job, at }))
        } else {
            queue.try_send(QueuedJob { job, at })
        };
        let Err(error) = sent else { return };
        jobs.fetch_sub(1, Relaxed);
        all_bytes.fetch_sub(bytes, Relaxed);
        match error {
            TrySendError::Full(QueuedJob { job, .. }) => job.refuse(StoreError::Full { waiting }),
            TrySendError::Disconnected(QueuedJob { job, .. }) => job.refuse(StoreError::Closed),
        }
    }

    fn get(&self, tier: Tier, id: &ObjectId, now: UnixMs) -> Result<Option<Object>, StoreError> {
        let now = self.shared.latest_ms(now);
        let StoreShared { damage, cache, .. } = &*self.shared;
        let object =
            self.shared.with_engine(|engine| damage.object(&cache.of(engine), tier, id))?;
        Ok(object.filter(|object| !object.is_expired(now)))
    }

    fn list(
        &self,
        tier: Tier,
        wanted: &ListingQuery,
        now: UnixMs,
    ) -> Result<ListingPage, StoreError> {
        let now = self.shared.latest_ms(now);
        self.shared.with_engine(|engine| reading::list(engine, tier, wanted, now))
    }

    fn register(&self, id: &ObjectId) -> Result<Option<Register>, StoreError> {
        let is_loose = self.shared.facts.lock().is_loose;
        let StoreShared { damage, cache, .. } = &*self.shared;
        self.shared.with_engine(|engine| {
            // A register names its object: if a batch has come between the two, they do not fit, as if one was damaged.
            if !is_loose
                && let Ok(register) = reading::register(&cache.of(engine), id, false)
                && register.as_ref().is_none_or(|register| !register.value.is_damaged())
            {
                return Ok(register);
            }
            damage.register(&RecordSnapshot::of(engine), id, is_loose)
        })
    }

    fn damaged(&self) -> Result<Vec<ObjectId>, StoreError> {
        if self.shared.damage.counts().1 == 0 {
            return Ok(Vec::new());
        }
        let is_loose = self.shared.facts.lock().is_loose;
        self.shared.with_engine(|engine| {
            Ok(self.shared.damage.left(&RecordSnapshot::of(engine), is_loose))
        })
    }

    fn registers(
        &self,
        shard: u8,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<RegisterHead>, StoreError> {
        let is_loose = self.shared.facts.lock().is_loose;
        self.shared.with_engine(|engine| {
            reading::registers(&RecordSnapshot::of(engine), shard, after, limit, is_loose)
        })
    }

    fn shard_state(&self, shard: u8) -> Result<Option<ShardState>, StoreError> {
        self.shared.with_engine(|engine| reading::shard_state(engine, shard))
    }

    fn expired(
        &self,
        now: UnixSecs,
        after: Option<&Expired>,
        limit: usize,
    ) -> Result<Vec<Expired>, StoreError> {
        let now = self.shared.latest(now);
        self.shared.with_engine(|engine| reading::expired(engine, now, after, limit))
    }

    fn outbox_entry(&self, id: &ObjectId) -> Result<Option<Value>, StoreError> {
        if self.shared.facts.lock().outbox_entries == 0 {
            return Ok(None);
        }
        self.shared.with_engine(|engine| reading::outbox_entry(engine, id))
    }

    fn outbox_move(&self, id: &ObjectId) -> Result<Option<ObjectPosition>, StoreError> {
        if self.shared.facts.lock().outbox_entries == 0 {
            return Ok(None);
        }
        self.shared.with_engine(|engine| reading::outbox_move(engine, id))
    }

    fn outbox_ancestry(&self, id: &ObjectId) -> Result<Ancestry, StoreError> {
        if !self.shared.facts.lock().is_carrying {
            return Ok(Ancestry::default());
        }
        self.shared.with_engine(|engine| reading::outbox_ancestry(engine, id))
    }

    fn outbox(
        &self,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<(ObjectId, Value)>, StoreError> {
        self.shared.with_engine(|engine| reading::outbox(engine, after, limit))
    }

    fn places(&self, query: &SpatialQuery, now: UnixMs) -> SpatialAnswer {
        self.shared.places.page(query, self.shared.latest_ms(now))
    }

    fn extent(&self, world: World) -> Option<Extent> {
        self.shared.places.extent(world)
    }

    fn density(&self, world: World) -> Density {
        self.shared.places.density(world)
    }

    fn latest_version(&self) -> Version {
        let time = self.shared.latest_version.load(Relaxed);
        Version { time, node: u64::MAX }
    }

    fn health(&self) -> StoreHealth {
        if self.shared.writer_failed.load(Relaxed) {
            return StoreHealth::Failed { reason: WRITER_FAILED.into() };
        }
        let health = self.shared.health.read().clone();
        match health {
            StoreHealth::Up => self.shared.shortage(),
            failing => failing,
        }
    }

    fn counts(&self) -> StoreCounts {
        let Facts { outbox_entries, outbox_bytes, live_bytes, .. } = *self.shared.facts.lock();
        let waiting = self.shared.waiting.jobs.load(Relaxed);
        let (damaged, damaged_left) = self.shared.damage.counts();
        let counts = *self.shared.counts.lock();
        StoreCounts {
            waiting,
            live_bytes,
            outbox_entries,
            outbox_bytes,
            damaged,
            damaged_left,
            ..counts
        }
    }
}

impl HolderBook for FjallStore {
    fn page(&self, id: &ObjectId) -> Result<Option<HolderPage>, StoreError> {
        self.shared.with_engine(|engine| holders::page(engine, id))
    }

    fn pages(
        &self,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Result<Vec<(ObjectId, HolderPage)>, StoreError> {
        self.shared.with_engine(|engine| holders::pages(engine, after, limit))
    }

    fn held(&self) -> (HeldSum, u64) {
        (self.shared.facts.lock().held, self.shared.options.held_bytes_max)
    }
}

impl StoreShared {
    /// Reads without ever waiting for a recovery: while the database is being opened again, that is the answer.
    fn with_engine<T>(
        &self,
        read: impl FnOnce(&Engine) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let slot = self.engine.try_read().ok_or(StoreError::Reopening)?;
        slot.as_ref().map_or(Err(StoreError::Reopening), read)
    }

    pub fn set_health(&self, health: StoreHealth) {
        *self.health.write() = health;
    }

    /// Returns `now`, or the latest time seen before if the clock was set back. What the clocks of other members confirm is right,
    /// though it was later here before.
    pub fn latest_ms(&self, now: UnixMs) -> UnixMs {
        // Read first: a write on each read of an object would make all of them wait for one another.
        let latest = self.latest_ms.load(Relaxed);
        let clock = &self.options.clock;
        if latest > clock.skew().after(now, 1).0 && clock.standing().knows_time() {
            self.latest_ms.store(now.0, Relaxed);
            now
        } else if now.0 <= latest {
            UnixMs(latest)
        } else {
            UnixMs(self.latest_ms.fetch_max(now.0, Relaxed).max(now.0))
        }
    }

    fn latest(&self, now: UnixSecs) -> UnixSecs {
        self.latest_ms(UnixMs(now.0.saturating_mul(1000))).secs()
    }
}
