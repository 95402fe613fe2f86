//! The standalone store for embedding: async functions around the group commit, without actors or
//! networking.

use std::sync::Arc;

use bytes::Bytes;
use thiserror::Error;
use tokio::sync::oneshot;

use super::{FjallStore, StoreOpenError, StoreOptions};
use nomad_core::model::{
    change::{Change, Condition, Content, ContentError, WriteRefusal, Written},
    object::{Object, ObjectId, ObjectIdError, Version},
    time::{Expiry, UnixSecs},
};
use nomad_ports::{
    ObjectStore as _,
    object_store::{
        Completion, ListingPage, ListingQuery, Receipt, StoreError, StoreHealth, StoreJob,
        StoreStats, SweepResult, Tier, WriteJob, WriteResult,
    },
};

/// A durable store of objects in a directory. Cheap to clone; the last clone closes it.
///
/// ```
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # extern crate nomad_storage as nomad;
/// use nomad::{Store, StoreOptions};
/// let store = Store::open(StoreOptions::new(dir.path()))?;
/// store.put("item:1", "hello", None).await?;
/// assert_eq!(&store.get("item:1")?.expect("just put").value[..], b"hello");
/// # Ok(())
/// # }
/// # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
/// ```
#[derive(Debug, Clone)]
pub struct Store {
    inner: Arc<FjallStore>,
}

/// A failed store operation.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StoreWriteError {
    /// The id is invalid.
    #[error(transparent)]
    Id(#[from] ObjectIdError),
    /// The content is invalid, for example too large.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The object's current state does not satisfy the write's condition.
    #[error(transparent)]
    Refused(#[from] WriteRefusal),
    /// The store failed or is unavailable.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A caller of [`Store`] that waits for its write.
struct PendingWrite(oneshot::Sender<WriteResult>);

impl Completion for PendingWrite {
    fn is_abandoned(&self) -> bool {
        self.0.is_closed()
    }

    fn complete(self: Box<Self>, receipt: Receipt) {
        // A caller that is gone has cancelled only the response, not the write.
        let _ = self.0.send(receipt.result);
    }
}

impl Store {
    /// Opens the store in a directory. Only one process may have it open at a time.
    ///
    /// # Errors
    /// If the directory is locked, unusable, corrupt or in an unsupported format.
    pub fn open(options: StoreOptions) -> Result<Self, StoreOpenError> {
        Ok(Self { inner: Arc::new(FjallStore::open(options)?) })
    }

    /// Creates an object and returns its version once it is durable. `ttl` is the expiry as Unix
    /// time in seconds.
    ///
    /// # Errors
    /// [`WriteRefusal::Exists`] if the id is taken.
    pub async fn put(
        &self,
        id: &str,
        value: impl Into<Bytes>,
        ttl: Option<UnixSecs>,
    ) -> Result<Version, StoreWriteError> {
        self.write_value(id, value.into(), ttl, Condition::Absent).await
    }

    /// Replaces an object, preserving its creation time.
    ///
    /// # Errors
    /// [`WriteRefusal::Missing`] if there is none.
    pub async fn update(
        &self,
        id: &str,
        value: impl Into<Bytes>,
        ttl: Option<UnixSecs>,
    ) -> Result<Version, StoreWriteError> {
        self.write_value(id, value.into(), ttl, Condition::Present).await
    }

    /// Removes an object.
    ///
    /// # Errors
    /// [`WriteRefusal::Missing`] if there is none.
    pub async fn delete(&self, id: &str) -> Result<(), StoreWriteError> {
        self.change(id, Change::Delete { condition: Condition::Any }).await.map(|_| ())
    }

    /// Applies an arbitrary conditional change.
    ///
    /// # Errors
    /// If the id or content is invalid, the condition fails, or the store cannot write.
    pub async fn change(&self, id: &str, change: Change) -> Result<Written, StoreWriteError> {
        let id = ObjectId::parse(id)?;
        let options = self.inner.options();
        if let Change::Write { content, .. } = &change {
            content.check(options.clock.wall(), options.max_object_bytes)?;
        }
        let (reply, response) = oneshot::channel();
        self.inner.submit(StoreJob::Write(WriteJob {
            tier: Tier::Group,
            id,
            change,
            done: Box::new(PendingWrite(reply)),
        }));
        Ok(response.await.unwrap_or(Err(StoreError::Closed))??)
    }

    /// Returns an object, `None` if there is none or it has expired.
    ///
    /// # Errors
    /// If the id is invalid or the engine cannot read.
    pub fn get(&self, id: &str) -> Result<Option<Object>, StoreWriteError> {
        let now = self.inner.options().clock.wall();
        Ok(self.inner.get(&ObjectId::parse(id)?, now)?)
    }

    /// Returns up to `limit` objects whose ids start with `prefix`, sorted by id, starting after
    /// `after`.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, StoreError> {
        let now = self.inner.options().clock.wall();
        let after = after.map(str::to_owned);
        self.inner.list(&ListingQuery { prefix: prefix.to_owned(), after, limit }, now)
    }

    /// Removes up to `limit` expired objects from the disk. They are already invisible; this only
    /// frees space.
    ///
    /// # Errors
    /// When the store refuses writes.
    pub async fn sweep(&self, limit: usize) -> Result<SweepResult, StoreError> {
        let (reply, response) = oneshot::channel();
        let done = Box::new(move |swept| drop(reply.send(swept)));
        self.inner.submit(StoreJob::Sweep { limit, done });
        response.await.unwrap_or(Err(StoreError::Closed))
    }

    /// Returns the store's current health.
    pub fn health(&self) -> StoreHealth {
        self.inner.health()
    }

    /// Returns the counters.
    pub fn counts(&self) -> StoreStats {
        self.inner.stats()
    }

    /// Makes everything durable and closes the store for all clones.
    pub async fn close(self) {
        let inner = self.inner;
        // Joining the writer blocks, so keep it off the caller's runtime thread.
        let closed = tokio::task::spawn_blocking(move || inner.close()).await;
        debug_assert!(closed.is_ok(), "closing the store does not panic");
    }

    async fn write_value(
        &self,
        id: &str,
        value: Bytes,
        ttl: Option<UnixSecs>,
        condition: Condition,
    ) -> Result<Version, StoreWriteError> {
        let expires_at = ttl.map(Expiry::from);
        let content = Content { expires_at, ..Content::of(value) };
        match self.change(id, Change::Write { content, condition }).await?.version() {
            Some(version) => Ok(version),
            None => unreachable!("a write of content never removes the object"),
        }
    }
}
