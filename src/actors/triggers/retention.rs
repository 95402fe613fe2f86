//! Extends the stored segments after a retention was lengthened, those that expire next first (history rule 9).

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use tokio::time::sleep;
use tracing::{info, warn};

use super::{FLUSH_TIMEOUT_US, TriggersArgs, replicas::StoreEnv};
use nomad_core::{
    history::HistorySpec,
    history_jobs::Update,
    model::{time::UnixSecs, work_budget::Work},
    repair::Expired,
    trigger::DispatcherEnv as _,
};
use nomad_ports::{page_len, spawn_blocking};
use nomad_runtime::{ActorSystem, RequestContext};

/// A routine pass covers the objects that expire within this time.
const LEAD_S: u64 = 7 * 86_400;
/// The pause after a pass: for each object, and its bounds.
const OBJECT_PAUSE: Duration = Duration::from_millis(1);
const PAUSE_MIN: Duration = Duration::from_secs(20);
const PAUSE_MAX: Duration = Duration::from_secs(1_800);
const PAGE_LEN: usize = 512;
const RUNNING_MAX: usize = 32;

pub(super) struct Extender {
    pub args: TriggersArgs,
    pub system: ActorSystem,
    /// The actor's name.
    pub from: Arc<str>,
}

#[derive(Default)]
struct PassResult {
    examined: u32,
    extended: usize,
    failure: Option<String>,
}

impl Extender {
    pub async fn run(self) {
        let mut rule_changes = self.args.peers.changes.subscribe();
        let mut specs = self.specs();
        let mut is_changed = false;
        loop {
            let has_changed =
                async { while rule_changes.changed().await.is_ok() && self.specs() == specs {} };
            tokio::select! {
                biased;
                () = has_changed => {}
                () = self.run_passes(is_changed), if !specs.is_empty() => {}
            }
            specs = self.specs();
            is_changed = true;
        }
    }

    fn specs(&self) -> Vec<HistorySpec> {
        self.args
            .peers
            .catalog
            .with(|it| it.histories().iter().filter_map(|rule| rule.spec.history.clone()).collect())
    }

    /// After a change of the rules, the first pass starts at once and covers all objects.
    async fn run_passes(&self, mut is_changed: bool) {
        let mut retry_pause = PAUSE_MIN;
        let mut pause = if is_changed { Duration::ZERO } else { PAUSE_MIN };
        loop {
            sleep(pause).await;
            let lead_s = if std::mem::take(&mut is_changed) { u64::MAX } else { LEAD_S };
            let until = UnixSecs(self.system.clock.wall().secs().0.saturating_add(lead_s));
            let PassResult { examined, extended, failure } = self.pass(until).await;
            if extended > 0 {
                info!(extended, "segments of history were extended to a longer retention");
            }
            pause = (OBJECT_PAUSE * examined).clamp(PAUSE_MIN, PAUSE_MAX);
            if let Some(reason) = failure {
                warn!(reason, "cannot extend some segments of history; trying again");
                pause = pause.min(retry_pause);
                retry_pause = 2 * pause;
            } else {
                retry_pause = PAUSE_MIN;
            }
        }
    }

    async fn pass(&self, until: UnixSecs) -> PassResult {
        let mut result = PassResult::default();
        let mut after = None;
        loop {
            let store = Arc::clone(&self.args.peers.store);
            let read =
                spawn_blocking(move || store.expiring(until, after.as_ref(), page_len(PAGE_LEN)));
            let Ok(Ok(mut page)) = read.await else {
                return PassResult { failure: Some("the store cannot be read".into()), ..result };
            };
            result.examined = result.examined.saturating_add(page.len() as u32);
            let mut extensions = stream::iter(self.extensions(&page))
                .map(|job| self.extend(job))
                .buffer_unordered(RUNNING_MAX);
            while let Some(extended) = extensions.next().await {
                result.extended += usize::from(extended == Ok(true));
                result.failure = extended.err().or(result.failure);
            }
            self.system.pacer.pace(Work::Scan, page.len()).await;
            after = page.pop();
            if after.is_none() {
                return result;
            }
        }
    }

    /// Returns the jobs for those of the objects for which this node is responsible.
    fn extensions(&self, page: &[Expired]) -> Vec<Update> {
        let peers = &self.args.peers;
        let view = peers.client.view.load();
        let now = self.system.clock.wall();
        peers.catalog.with(|catalog| {
            let env = StoreEnv { catalog, store: &*peers.store, view: &view };
            let job = |Expired { id, expires_at, .. }: &Expired| {
                Update::extension(catalog, id, *expires_at, now)
                    .filter(|_| env.responsible(id) == Some(env.this()))
            };
            page.iter().filter_map(job).collect()
        })
    }

    /// Returns whether the segment was written.
    async fn extend(&self, mut job: Update) -> Result<bool, String> {
        self.system.pacer.pace(Work::Extension, 1).await;
        let deadline = Some(self.system.clock.monotonic().plus_us(FLUSH_TIMEOUT_US));
        let request = RequestContext { deadline, ..self.system.new_context() };
        self.args
            .homes
            .run_job(&self.from, request, &mut job)
            .await
            .map_err(|error| error.to_string())?;
        Ok(job.has_written())
    }
}
