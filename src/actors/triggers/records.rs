//! The node's copy of the rules and fences, as local records of its store (trigger rule 2).
//!
//! ```text
//! "rules"                     -> all rules
//! "joined"                    -> the membership in which the node has learned them
//! "prefix" 00 prefix          -> whether the prefix's fences are complete
//! "fence" 00 prefix 00 id     -> a fence
//! ```
//!
//! Each value is a format byte and postcard.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tracing::warn;

use crate::{rpc::codec, shared::store_job::submit};
use nomad_core::{
    replicated_set::MembershipId,
    trigger::{Catalog, JoinRecord, Rule},
};
use nomad_ports::{
    ObjectStore,
    object_store::{StoreError, StoreJob},
    spawn_blocking,
};

pub(super) const FORMAT: u8 = 1;
const RULES: &str = "rules";
const JOINED: &str = "joined";
pub(super) const PREFIXES: &str = "prefix\0";

pub(super) type RecordChange = (String, Option<Bytes>);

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

/// Reads the rules. A node that cannot counts as new, and so learns them from another.
pub fn load_catalog(store: &dyn ObjectStore) -> Catalog {
    let read = |key| store.local_records(key, None).map(|page| page.into_iter().next());
    let (Ok(rules), Ok(joined)) = (read(RULES), read(JOINED)) else {
        warn!("cannot read the triggers");
        return Catalog::restore(Vec::new(), JoinRecord::default());
    };
    let Some(rules) = rules.map_or(Some(Vec::new()), |(_, it)| decode::<Vec<Arc<Rule>>>(&it))
    else {
        return Catalog::restore(Vec::new(), JoinRecord::default());
    };
    let joined = joined.map(|(_, it)| decode(&it).unwrap_or_default()).unwrap_or_else(|| {
        // Releases before 0.4.0 have no such record. Their registers name the membership.
        let state = store.shard_state(0).ok().flatten();
        let membership =
            state.map(|it| MembershipId { group: it.group.into(), incarnation: it.incarnation });
        let record =
            JoinRecord { membership, inherited: rules.iter().map(|rule| rule.created).collect() };
        // It precedes the registers of a later membership.
        drop(write(store, vec![put(JOINED.into(), &record)]));
        record
    });
    Catalog::restore(rules, joined)
}

pub(super) fn of_catalog(catalog: &Catalog) -> Vec<RecordChange> {
    let rules: Vec<_> = catalog.rules().all().collect();
    vec![put(RULES.into(), &rules), put(JOINED.into(), &catalog.join_record())]
}

/// Like [`submit`], for changes of records.
pub(super) fn write(
    store: &dyn ObjectStore,
    changes: Vec<RecordChange>,
) -> impl Future<Output = Result<(), StoreError>> + use<> {
    submit(store, |done| StoreJob::Local(changes, done))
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
    use nomad_core::trigger::FenceRecord;
    use nomad_doubles::golden::{all_versions, check_type};

    #[test]
    fn records_match_and_decode() {
        check_type("file-snapshot-state", 2_u32, |log: nomad_core::trigger::TriggerLog| {
            log.encode()
        });
        let is_log =
            |it: &Vec<u8>| postcard::from_bytes::<nomad_core::trigger::TriggerLog>(it).is_ok();
        assert!(all_versions("file-snapshot-state").iter().all(is_log));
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
        check_type("trigger-join", FORMAT, |record: JoinRecord| {
            codec::encode(FORMAT, &record).unwrap()
        });
        assert!(all_versions("trigger-join").iter().all(|it| decode::<JoinRecord>(it).is_some()));
    }
}
