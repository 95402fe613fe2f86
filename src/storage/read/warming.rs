//! Fills the search cache in the background with the values under the prefixes that filtered queries use. A store that
//! gets no such query spends no memory on values.
//!
//! The prefixes are a local record, so that the first queries after a start find their values too.

use std::{collections::BTreeMap, sync::Arc, thread};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tracing::debug;

use super::listing;
use crate::{
    fjall_store::StoreShared,
    format::{
        local_records,
        location_records::{decode_checked, encode_checked},
    },
    table::{RecordSnapshot, RecordTable},
};
use nomad_core::model::{object::Object, time::UnixSecs};
use nomad_ports::object_store::{StoreError, StoreJob};

const RECORD_NAME: &str = "filtered-prefixes";
/// The values under further prefixes are cached only as queries test them.
const PREFIXES_MAX: usize = 32;
/// A prefix's time of use is stored at most this often.
const RECORD_INTERVAL_SECS: u64 = 86_400;
/// A prefix is forgotten this long after its stored time of use.
const RETENTION_SECS: u64 = 7 * RECORD_INTERVAL_SECS;

/// The prefixes that filtered queries have used.
#[derive(Debug, Default)]
pub(crate) struct FilteredPrefixes {
    used_at: RwLock<BTreeMap<String, UnixSecs>>,
    /// Held during a pass, so that warming takes at most one core.
    pass: Mutex<()>,
}

fn is_retained(used_at: UnixSecs, now: UnixSecs) -> bool {
    now.0.saturating_sub(used_at.0) < RETENTION_SECS
}

impl FilteredPrefixes {
    /// An unreadable record has no prefixes.
    pub fn load(table: &impl RecordTable, now: UnixSecs) -> Self {
        let records = local_records::page(table, RECORD_NAME, None).unwrap_or_default();
        let mut used_at: BTreeMap<String, UnixSecs> =
            records.first().and_then(|(_, record)| decode_checked(record)).unwrap_or_default();
        used_at.retain(|_, at| is_retained(*at, now));
        Self { used_at: RwLock::new(used_at), pass: Mutex::default() }
    }

    /// Records a use, and passes `submit` the job that stores it, if one is due. Returns whether the prefix is new.
    pub fn on_use(&self, prefix: &str, now: UnixSecs, submit: impl FnOnce(StoreJob)) -> bool {
        let is_due = |used_at: &BTreeMap<String, UnixSecs>| match used_at.get(prefix) {
            Some(at) => now.0.saturating_sub(at.0) >= RECORD_INTERVAL_SECS,
            None => used_at.values().filter(|at| is_retained(**at, now)).count() < PREFIXES_MAX,
        };
        if !is_due(&self.used_at.read()) {
            return false;
        }
        let mut used_at = self.used_at.write();
        if !is_due(&used_at) {
            return false;
        }
        used_at.retain(|_, at| is_retained(*at, now));
        let is_new = used_at.insert(prefix.to_owned(), now).is_none();
        let record: Option<Bytes> = encode_checked(&*used_at).ok();
        // Under the lock, so that the last job has the last state. A failure costs only the warming after a start.
        submit(StoreJob::Local(vec![(RECORD_NAME.into(), record)], Box::new(drop)));
        is_new
    }

    pub fn all(&self) -> Vec<String> {
        self.used_at.read().keys().cloned().collect()
    }
}

impl StoreShared {
    /// Runs [`warm`](Self::warm) on a new thread.
    pub(crate) fn spawn_warming(self: &Arc<Self>, prefix: String) {
        let shared = Arc::clone(self);
        let thread = thread::Builder::new().name("nomad-warming".into());
        if let Err(error) = thread.spawn(move || shared.warm(&prefix)) {
            debug!(%error, "cannot start to fill the search cache; queries fill it");
        }
    }

    /// Caches an object's value if it has one of the prefixes, and the cache has room.
    pub(crate) fn warm_if_filtered(&self, object: &Object, prefixes: &[String]) {
        if prefixes.iter().any(|prefix| object.id.as_str().starts_with(prefix)) {
            self.search_cache.warm(object);
        }
    }

    /// Caches the values of a prefix's objects that have a position, until the cache is full.
    fn warm(&self, prefix: &str) {
        let _pass = self.filtered_prefixes.pass.lock();
        if let Err(error) = self.warm_pages(prefix) {
            debug!(%error, prefix, "cannot fill the search cache; queries fill it");
        }
    }

    fn warm_pages(&self, prefix: &str) -> Result<(), StoreError> {
        let mut after = None;
        while !self.search_cache.is_nearly_full() {
            after = self.with_engine(|engine| {
                let table = RecordSnapshot::of(engine);
                listing::positioned(&table, prefix, after, |object| self.search_cache.warm(object))
            })?;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }
}
