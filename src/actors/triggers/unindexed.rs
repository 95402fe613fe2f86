//! Has the store examine each prefix of segments once: it indexes the older segments, and checks that a start need not read them.

use std::{collections::BTreeSet, time::Duration};

use tracing::warn;

use super::TriggerPeers;
use crate::shared::store_job::submit;
use nomad_core::model::work_budget::Work;
use nomad_ports::{
    object_store::{PrefixCheck, StoreJob},
    page_len,
};
use nomad_runtime::ActorSystem;

/// Objects that one job examines, while the store's other writes wait.
const PAGE_LEN: usize = 256;
/// Reading an object is charged as much as reading this many heads.
const HEADS_PER_OBJECT: usize = 4;
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Searches wait for the index.
const INDEX_RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) async fn check_prefixes(peers: TriggerPeers, system: ActorSystem) {
    let mut rule_changes = peers.changes.subscribe();
    let mut views = peers.client.view.watch();
    if views.wait_for(|()| peers.client.view.load().group().is_some()).await.is_err() {
        return;
    }
    let mut checked = BTreeSet::new();
    loop {
        let prefixes = peers.catalog.segment_prefixes();
        let new =
            Vec::from_iter(prefixes.iter().filter(|prefix| checked.insert((*prefix).clone())));
        for prefix in &new {
            index(&peers, &system, prefix).await;
        }
        for prefix in new {
            check(&peers, &system, prefix).await;
        }
        if rule_changes.changed().await.is_err() {
            return;
        }
    }
}

/// History rule 13.
async fn index(peers: &TriggerPeers, system: &ActorSystem, prefix: &str) {
    let limit = page_len(PAGE_LEN);
    loop {
        let job = |done| StoreJob::IndexSegments { prefix: prefix.to_owned(), limit, done };
        match submit(&*peers.store, job).await {
            Ok(true) => return,
            Ok(false) => system.pacer.pace(Work::Scan, limit * HEADS_PER_OBJECT).await,
            Err(_) => tokio::time::sleep(INDEX_RETRY_DELAY).await,
        }
    }
}

async fn check(peers: &TriggerPeers, system: &ActorSystem, prefix: &str) {
    let limit = page_len(PAGE_LEN);
    loop {
        match submit(&*peers.store, |done| StoreJob::CheckPrefix {
            prefix: prefix.to_owned(),
            limit,
            done,
        })
        .await
        {
            Ok(PrefixCheck::Unindexed) => return,
            Ok(PrefixCheck::Continues(_)) => {
                system.pacer.pace(Work::Scan, limit * HEADS_PER_OBJECT).await
            }
            Ok(PrefixCheck::Indexed(id)) => {
                return warn!(
                    object = %id,
                    prefix,
                    "an object among the segments has a position or a shape, so each start reads the whole history; delete the object"
                );
            }
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
