//! The node's copy of the rules and fences, as local records of its store (trigger rule 2).
//!
//! ```text
//! "rules"                     -> all rules
//! "prefix" 00 prefix          -> whether the prefix's fences are complete
//! "fence" 00 prefix 00 id     -> a fence
//! ```
//!
//! Each value is a format byte and postcard.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::sync::oneshot;
use tracing::warn;

use crate::rpc::codec;
use nomad_core::{
    model::object::{ObjectId, Version},
    trigger::{Catalog, Fence, Rule},
    world::Geometry,
};
use nomad_ports::{
    ObjectStore,
    object_store::{JobDone, StoreError, StoreJob},
    spawn_blocking,
};

pub(super) const FORMAT: u8 = 1;
pub(super) const RULES: &str = "rules";
pub(super) const PREFIXES: &str = "prefix\0";

pub(super) type RecordChange = (String, Option<Bytes>);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FenceRecord {
    pub id: ObjectId,
    pub version: Version,
    pub content_type: Option<Arc<str>>,
    pub value: Vec<u8>,
}

impl FenceRecord {
    pub fn parse(&self, geometry: Geometry) -> Fence {
        Fence::parse(
            (self.id.clone(), self.version),
            geometry,
            self.content_type.as_deref(),
            &self.value,
        )
    }
}

pub(super) fn prefix_key(prefix: &str) -> String {
    format!("{PREFIXES}{prefix}")
}

/// With an empty id, this starts the keys of all the prefix's fences.
pub(super) fn fence_key(prefix: &str, id: &str) -> String {
    format!("fence\0{prefix}\0{id}")
}

pub(super) fn put(key: String, value: &impl Serialize) -> RecordChange {
    (key, codec::encode(FORMAT, value).ok())
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    codec::decode(FORMAT, bytes)
        .inspect_err(|reason| warn!(reason, "a record of triggers is skipped"))
        .ok()
}

/// Reads the rules. A node that has some, or is new, first asks another for those that it lacks.
pub fn load_catalog(store: &dyn ObjectStore) -> Catalog {
    let stored = store
        .local_records(RULES, None)
        .inspect_err(|error| warn!(%error, "cannot read the triggers"));
    let is_new = stored.is_err() || !matches!(store.shard_state(0), Ok(Some(_)));
    let rules = stored.ok().and_then(|page| decode::<Vec<Arc<Rule>>>(&page.first()?.1));
    let mut catalog = Catalog::default();
    catalog.merge(rules.unwrap_or_default(), None);
    catalog.lacks_rules = is_new || !catalog.triggers().is_empty();
    catalog
}

/// Submits a job at once, and returns the future of its result.
pub(super) fn submit<F: FnOnce(JobDone) -> StoreJob>(
    store: &dyn ObjectStore,
    job: F,
) -> impl Future<Output = Result<(), StoreError>> + use<F> {
    let (done, result) = oneshot::channel();
    store.submit(job(Box::new(move |result| drop(done.send(result)))));
    async { result.await.unwrap_or(Err(StoreError::Closed)) }
}

pub(super) async fn write(
    store: &dyn ObjectStore,
    changes: Vec<RecordChange>,
) -> Result<(), StoreError> {
    submit(store, |done| StoreJob::Local(changes, done)).await
}

pub(super) async fn page(
    store: &Arc<dyn ObjectStore>,
    prefix: String,
    after: Option<String>,
) -> Result<Vec<(String, Bytes)>, StoreError> {
    let store = Arc::clone(store);
    let read = spawn_blocking(move || store.local_records(&prefix, after.as_deref()));
    read.await.unwrap_or(Err(StoreError::Closed))
}

/// Removes the fences of a prefix that no trigger has.
pub(super) async fn purge(store: &Arc<dyn ObjectStore>, prefix: &str) -> Result<(), StoreError> {
    write(&**store, vec![put(prefix_key(prefix), &false)]).await?;
    let mut after = None;
    loop {
        let page = page(store, fence_key(prefix, ""), after).await?;
        after = page.last().map(|(key, _)| key.clone());
        if after.is_none() {
            return write(&**store, vec![(prefix_key(prefix), None)]).await;
        }
        write(&**store, page.into_iter().map(|(key, _)| (key, None)).collect()).await?;
    }
}

#[cfg(test)]
mod golden {
    use super::*;
    use nomad_doubles::golden::{all_versions, check_type};

    #[test]
    fn records_match_and_decode() {
        check_type("trigger-rules", FORMAT, |rules: Vec<Arc<Rule>>| {
            codec::encode(FORMAT, &rules).unwrap()
        });
        assert!(
            all_versions("trigger-rules").iter().all(|it| decode::<Vec<Arc<Rule>>>(it).is_some())
        );
        check_type("trigger-fence", FORMAT, |fence: FenceRecord| {
            codec::encode(FORMAT, &fence).unwrap()
        });
        assert!(all_versions("trigger-fence").iter().all(|it| decode::<FenceRecord>(it).is_some()));
    }
}
