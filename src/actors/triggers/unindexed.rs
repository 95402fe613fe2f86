//! Has the store examine each prefix of segments once: it indexes the older segments, and checks that a start need not read them.

use std::{collections::BTreeSet, time::Duration};

use tokio::sync::watch;
use tracing::warn;

use super::TriggerPeers;
use crate::shared::store_job::submit;
use nomad_core::model::{
    wire::{CommonVersion, Feature},
    work_budget::Work,
};
use nomad_ports::{
    object_store::{IndexPart, PrefixCheck, StoreJob},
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
    let summaries = async {
        let Some(mut prefixes) = NewPrefixes::once(&peers, |_| true).await else { return };
        while let Some(new) = prefixes.next().await {
            for prefix in &new {
                index(&peers, &system, IndexPart::Summaries, prefix).await;
            }
            for prefix in &new {
                check(&peers, &system, prefix).await;
            }
        }
    };
    let calendars = async {
        // Until then, this node may go back to a release that does not maintain the calendars.
        let is_upgraded = |version: CommonVersion| version.supports(Feature::Calendars);
        let Some(mut prefixes) = NewPrefixes::once(&peers, is_upgraded).await else { return };
        while let Some(new) = prefixes.next().await {
            for prefix in &new {
                index(&peers, &system, IndexPart::Calendars, prefix).await;
            }
        }
    };
    futures::future::join(summaries, calendars).await;
}

/// The prefixes of segments, as the rules bring them.
struct NewPrefixes<'a> {
    peers: &'a TriggerPeers,
    rule_changes: watch::Receiver<()>,
    known: BTreeSet<String>,
}

impl<'a> NewPrefixes<'a> {
    /// Waits until the node is in a group with such a wire version. Returns `None` if the node stops.
    async fn once(
        peers: &'a TriggerPeers,
        is_wanted: impl Fn(CommonVersion) -> bool,
    ) -> Option<Self> {
        let view = &peers.client.view;
        let has_group =
            |(): &()| view.load().group().is_some_and(|it| is_wanted(it.wire_version()));
        view.watch().wait_for(has_group).await.ok()?;
        let mut rule_changes = peers.changes.subscribe();
        rule_changes.mark_changed();
        Some(Self { peers, rule_changes, known: BTreeSet::new() })
    }

    async fn next(&mut self) -> Option<Vec<String>> {
        self.rule_changes.changed().await.ok()?;
        let all = self.peers.catalog.segment_prefixes();
        Some(all.iter().filter(|it| self.known.insert((*it).clone())).cloned().collect())
    }
}

/// History rule 13.
async fn index(peers: &TriggerPeers, system: &ActorSystem, part: IndexPart, prefix: &str) {
    let limit = page_len(PAGE_LEN);
    loop {
        let job = |done| StoreJob::IndexSegments { part, prefix: prefix.to_owned(), limit, done };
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
