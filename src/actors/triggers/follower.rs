//! Drives a [`Follower`] for each set of fences, and keeps the fences' copy on disk (trigger rule 2).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, OptionFuture},
    stream::{BoxStream, FuturesUnordered},
};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use super::{TriggersArgs, records};
use nomad_core::{
    model::object::{Object, ObjectId, Version},
    state_machine::{NoResponse, StateMachine as _},
    trigger::{
        DispatcherEvent, Fence, FenceChange, FenceRead, FenceRecord, FenceSet, Follower,
        FollowerEffect, FollowerEvent,
    },
    watch::WatchEvent,
    world::Geometry,
};
use nomad_ports::{object_store::StoreError, spawn_blocking};
use nomad_runtime::TaskScope;

/// The number of fences that are changed under one lock of the catalog.
const CHUNK_LEN: usize = 64;
/// How long a follower without a timer sleeps.
const IDLE_INTERVAL: Duration = Duration::from_secs(3_600);

/// Runs one follower for each set of fences, and removes the copies of other prefixes.
pub(super) async fn follow_all(args: TriggersArgs, tasks: TaskScope) {
    let (mut rule_changes, mut views) =
        (args.peers.changes.subscribe(), args.peers.client.view.watch());
    // The group knows the geometry.
    let _ = views.wait_for(|()| args.peers.client.view.load().group().is_some()).await;
    let mut followers = BTreeMap::new();
    loop {
        let sets: BTreeSet<_> = args.peers.catalog.with(|catalog| {
            catalog.fence_sets().map(|(prefix, set)| (prefix.clone(), set.origin)).collect()
        });
        followers.retain(|set, _| sets.contains(set));
        let has_rules = args.peers.catalog.with(|catalog| catalog.rules().all().next().is_some());
        if has_rules && let Err(error) = purge_others(&args, &sets).await {
            warn!(%error, "cannot remove the fences of a deleted trigger");
        }
        for (prefix, origin) in sets {
            let geometry = args.peers.client.view.load().world.geometry;
            let set = SharedSet { args: args.clone(), prefix: prefix.clone(), origin, geometry };
            followers
                .entry((prefix, origin))
                .or_insert_with(|| AbortOnDropHandle::new(tasks.spawn(set.follow())));
        }
        if rule_changes.changed().await.is_err() {
            return;
        }
    }
}

async fn purge_others(
    args: &TriggersArgs,
    sets: &BTreeSet<(String, Version)>,
) -> Result<(), StoreError> {
    for (key, _) in records::page(&args.peers.store, records::PREFIXES.into(), None).await? {
        let prefix = key.strip_prefix(records::PREFIXES).unwrap_or_default();
        if sets.iter().all(|(used, _)| used != prefix) {
            records::purge(&args.peers.store, prefix).await?;
        }
    }
    Ok(())
}

fn to_change(event: WatchEvent) -> Option<FenceChange> {
    Some(match event {
        WatchEvent::Put { object, .. } => {
            let (id, version) = (object.id.clone(), object.version);
            let Some(value) = &object.value else { return Some(FenceChange::Large(id, version)) };
            let content_type = object.content_type.clone();
            FenceChange::Put(FenceRecord { id, version, content_type, value: value.to_vec() })
        }
        WatchEvent::Delete { id } | WatchEvent::Expire { id } => FenceChange::Removed(id),
        WatchEvent::Gap => FenceChange::Gap,
        WatchEvent::SnapshotEnd => FenceChange::SnapshotEnd,
        WatchEvent::Degraded { missing } => FenceChange::Missing(missing),
        WatchEvent::Recovered => FenceChange::Missing(Vec::new()),
        _ => return None,
    })
}

/// A follower's watch, and its reads in flight.
#[derive(Default)]
struct Inputs {
    watch: Option<BoxStream<'static, Vec<WatchEvent>>>,
    reads: FuturesUnordered<BoxFuture<'static, FenceRead>>,
}

impl Inputs {
    async fn next(&mut self, timeout: Option<Duration>) -> FollowerEvent {
        tokio::select! {
            biased;
            Some(first) = self.reads.next() => {
                // Those that have ended together share one write.
                let others = std::iter::from_fn(|| self.reads.next().now_or_never().flatten());
                FollowerEvent::Reads([first].into_iter().chain(others).collect())
            }
            Some(batch) = OptionFuture::from(self.watch.as_mut().map(|it| it.next())) => match batch {
                Some(events) => FollowerEvent::Changes(events.into_iter().filter_map(to_change).collect()),
                None => {
                    self.watch = None;
                    FollowerEvent::WatchEnded
                }
            },
            () = sleep(timeout.unwrap_or(IDLE_INTERVAL)) => FollowerEvent::Tick,
        }
    }
}

/// One set of the catalog.
#[derive(Clone)]
struct SharedSet {
    args: TriggersArgs,
    prefix: String,
    origin: Version,
    geometry: Geometry,
}

impl SharedSet {
    /// Reads the set, unless it was replaced.
    fn read<T: Default>(&self, read: impl FnOnce(&FenceSet) -> T) -> T {
        self.args.peers.catalog.with(|catalog| {
            catalog
                .fences(&self.prefix)
                .filter(|set| set.origin == self.origin)
                .map(read)
                .unwrap_or_default()
        })
    }

    fn update<T: Default>(&self, change: impl FnOnce(&mut FenceSet) -> T) -> T {
        self.args.peers.catalog.update(|catalog| {
            let set = catalog.fences_mut(&self.prefix).filter(|set| set.origin == self.origin);
            set.map(change).unwrap_or_default()
        })
    }

    async fn follow(self) {
        let is_complete = self.read(FenceSet::is_loaded)
            || self.load_from_disk().await.unwrap_or_else(|error| {
                warn!(prefix = self.prefix, %error, "cannot read the stored fences; loading them from the network");
                false
            });
        let (mut follower, mut inputs) = (Follower::default(), Inputs::default());
        let (system, mut event) =
            (&self.args.peers.client.system, FollowerEvent::Started { is_complete });
        loop {
            let now = system.clock.now(&*system.entropy);
            let Some(effects) = self.read(|set| Some(follower.step(now, event, set))) else {
                return;
            };
            for effect in effects {
                match effect {
                    FollowerEffect::Watch => {
                        inputs.watch = Some(self.args.paths.watch(self.prefix.clone()))
                    }
                    FollowerEffect::Read { id, snapshot } => {
                        inputs.reads.push(self.read_fence(id, snapshot))
                    }
                    FollowerEffect::Apply(changes) => self.store(changes).await,
                    FollowerEffect::Finish => self.finish_loading().await,
                    FollowerEffect::Missing(missing) => self.update(|set| set.missing = missing),
                }
            }
            let timeout_us = follower.next_due().map(|due| due.since(system.clock.monotonic()));
            event = inputs.next(timeout_us.map(Duration::from_micros)).await;
        }
    }

    fn read_fence(&self, id: ObjectId, snapshot: u64) -> BoxFuture<'static, FenceRead> {
        let record = |Object { id, version, content_type, value, .. }| FenceRecord {
            id,
            version,
            content_type,
            value: value.into(),
        };
        let result = self
            .args
            .paths
            .read(id.clone())
            .map(move |found| Ok(found.ok_or(NoResponse)?.map(record)));
        result.map(move |result| FenceRead { id, snapshot, result }).boxed()
    }

    /// Returns whether the copy is complete.
    async fn load_from_disk(&self) -> Result<bool, StoreError> {
        let (store, key) = (&self.args.peers.store, records::prefix_key(&self.prefix));
        let markers = records::page(store, key.clone(), None).await?;
        let Some((_, is_complete)) = markers.first().filter(|(found, _)| *found == key) else {
            return records::write(&**store, vec![records::put(key, &false)]).await.map(|()| false);
        };
        let mut after = None;
        loop {
            let page = records::page(store, records::fence_key(&self.prefix, ""), after).await?;
            let Some((last, _)) = page.last() else { break };
            after = Some(last.clone());
            let stored = page.iter().filter_map(|(_, bytes)| records::decode(bytes)).collect();
            self.apply(self.parse(stored).await, &[]);
        }
        Ok(records::decode(is_complete) == Some(true))
    }

    async fn parse(&self, records: Vec<FenceRecord>) -> Vec<Fence> {
        let geometry = self.geometry;
        let parse = move || records.iter().map(|record| record.parse(geometry)).collect();
        // A panic of the parser is a defect, and restarts the actor.
        spawn_blocking(parse).await.unwrap_or_else(|error| panic!("cannot parse fences: {error}"))
    }

    async fn finish_loading(&self) {
        let marker = records::put(records::prefix_key(&self.prefix), &true);
        if let Err(error) = records::write(&*self.args.peers.store, vec![marker]).await {
            warn!(prefix = self.prefix, %error, "cannot store the fences; a restart loads them again");
        }
        let this = self.clone();
        let index = spawn_blocking(move || this.read(|set| Some(set.index(this.geometry))));
        let Ok(Some(index)) = index.await else { return };
        self.update(|set| set.finish_loading(index));
        let ((fences, invalid), catalog) = (self.read(FenceSet::counts), &self.args.peers.catalog);
        info!(prefix = self.prefix, fences, invalid, "the fences of a trigger are loaded");
        let mut rules = catalog.with(|catalog| catalog.triggers().to_vec());
        rules.retain(|rule| rule.spec.fences == self.prefix);
        catalog.notify(DispatcherEvent::Rules(rules));
    }

    fn apply(&self, fences: Vec<Fence>, removed: &[ObjectId]) {
        let (mut fences, mut changed) = (fences.into_iter(), Vec::new());
        while fences.len() > 0 {
            self.update(|set| {
                changed.extend(fences.by_ref().take(CHUNK_LEN).flat_map(|it| set.insert(it)))
            });
            if self.read(|_| Some(())).is_none() {
                return;
            }
        }
        for ids in removed.chunks(CHUNK_LEN) {
            self.update(|set| changed.extend(ids.iter().flat_map(|id| set.remove(id))));
        }
        if !changed.is_empty() {
            self.args.peers.catalog.notify(DispatcherEvent::Fences(self.prefix.clone(), changed));
        }
    }

    /// Writes changes to the disk, and applies them. If the write fails, the next start corrects the copy.
    async fn store(&self, changes: BTreeMap<ObjectId, Option<FenceRecord>>) {
        let (mut writes, mut stored, mut removed) = (Vec::new(), Vec::new(), Vec::new());
        for (id, record) in changes {
            let key = records::fence_key(&self.prefix, id.as_str());
            writes.push(
                record.as_ref().map_or((key.clone(), None), |record| records::put(key, record)),
            );
            match record {
                Some(record) => stored.push(record),
                None => removed.push(id),
            }
        }
        let (written, fences) =
            futures::join!(records::write(&*self.args.peers.store, writes), self.parse(stored));
        if let Err(error) = written {
            debug!(prefix = self.prefix, %error, "cannot store fences");
        }
        self.apply(fences, &removed);
    }
}
