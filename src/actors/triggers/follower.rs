//! Keeps the catalog's fences, and their copy on disk, equal to the objects under their prefixes (trigger
//! rule 2). Each prefix has a watch, which converges by the watch rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use super::{
    TriggersArgs,
    records::{self, FenceRecord},
};
use nomad_core::{
    model::object::{Object, ObjectId, Version},
    trigger::{DispatcherEvent, Fence, FenceSet},
    watch::WatchEvent,
    world::Geometry,
};
use nomad_ports::{object_store::StoreError, spawn_blocking};
use nomad_runtime::TaskScope;

const RETRY_DELAY: Duration = Duration::from_secs(1);
const READS_MAX: usize = 32;
/// The number of fences that are changed under one lock of the catalog.
const CHUNK_LEN: usize = 64;

/// Runs one follower for each set of fences, and removes the copies of other prefixes.
pub(super) async fn follow_all(args: TriggersArgs, tasks: TaskScope) {
    let (mut rule_changes, mut views) = (args.peers.changes.subscribe(), args.peers.view.watch());
    // The group knows the geometry.
    let _ = views.wait_for(|()| args.peers.view.load().group().is_some()).await;
    let mut followers = BTreeMap::new();
    loop {
        let sets: BTreeSet<_> = args.peers.catalog.with(|catalog| {
            catalog.fence_sets().map(|(prefix, set)| (prefix.clone(), set.origin)).collect()
        });
        followers.retain(|set, _| sets.contains(set));
        if args.peers.catalog.with(|catalog| catalog.rules().all().next().is_some())
            && let Err(error) = purge_others(&args, &sets).await
        {
            warn!(%error, "cannot remove the fences of a deleted trigger");
        }
        for set in sets {
            let follower = Follower::new(args.clone(), set.clone());
            followers
                .entry(set)
                .or_insert_with(|| AbortOnDropHandle::new(tasks.spawn(follower.run())));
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

struct Follower {
    args: TriggersArgs,
    prefix: String,
    origin: Version,
    geometry: Geometry,
    /// Fences of the set that the watch has not shown. They may be deleted.
    unseen: BTreeSet<ObjectId>,
    /// Versions whose values are too large for an event, and are not read yet.
    unread: BTreeMap<ObjectId, Version>,
    has_snapshot: bool,
    /// Whether the watch lacks more than single members, whose objects have other replicas.
    is_degraded: bool,
    /// Whether it has done so since its snapshot began, and may still be catching up.
    was_degraded: bool,
}

impl Follower {
    fn new(args: TriggersArgs, (prefix, origin): (String, Version)) -> Self {
        let geometry = args.peers.view.load().world.geometry;
        let (unseen, unread, has_snapshot, is_degraded, was_degraded) = Default::default();
        Self {
            args,
            prefix,
            origin,
            geometry,
            unseen,
            unread,
            has_snapshot,
            is_degraded,
            was_degraded,
        }
    }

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

    async fn run(mut self) {
        if !self.read(FenceSet::is_loaded)
            && let Err(error) = self.load_from_disk().await
        {
            warn!(prefix = self.prefix, %error, "cannot read the stored fences; loading them from the network");
        }
        loop {
            self.watch().await;
            sleep(RETRY_DELAY).await;
        }
    }

    async fn load_from_disk(&self) -> Result<(), StoreError> {
        let (store, key) = (&self.args.peers.store, records::prefix_key(&self.prefix));
        let markers = records::page(store, key.clone(), None).await?;
        let Some((_, is_complete)) = markers.first().filter(|(found, _)| *found == key) else {
            return records::write(&**store, vec![records::put(key, &false)]).await;
        };
        let mut after = None;
        loop {
            let page = records::page(store, records::fence_key(&self.prefix, ""), after).await?;
            let Some((last, _)) = page.last() else { break };
            after = Some(last.clone());
            let stored = page.iter().filter_map(|(_, bytes)| records::decode(bytes)).collect();
            self.apply(self.parse(stored).await, &[]);
        }
        if records::decode(is_complete) == Some(true) {
            self.finish_loading().await;
        }
        Ok(())
    }

    async fn parse(&self, records: Vec<FenceRecord>) -> Vec<Fence> {
        let geometry = self.geometry;
        let parse = move || records.iter().map(|record| record.parse(geometry)).collect();
        // A panic of the parser is a defect, and restarts the actor.
        spawn_blocking(parse).await.unwrap_or_else(|error| panic!("cannot parse fences: {error}"))
    }

    async fn finish_loading(&self) {
        let follower = Self::new(self.args.clone(), (self.prefix.clone(), self.origin));
        let index = spawn_blocking(move || follower.read(|set| Some(set.index(follower.geometry))));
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

    /// Follows one watch until it ends.
    async fn watch(&mut self) {
        let mut batches = self.args.paths.watch(self.prefix.clone());
        self.begin_snapshot();
        (self.is_degraded, self.was_degraded) = (false, false);
        loop {
            match timeout(RETRY_DELAY, batches.next()).await {
                Ok(None) => return,
                Ok(Some(events)) => self.on_events(events).await,
                Err(_) => self.was_degraded = self.is_degraded,
            }
            self.read_large().await;
            if self.has_snapshot {
                self.remove_unseen().await;
                self.complete().await;
            }
        }
    }

    fn begin_snapshot(&mut self) {
        (self.unseen, self.has_snapshot) = (self.read(|set| set.ids().cloned().collect()), false);
        self.unread.clear();
    }

    async fn on_events(&mut self, events: Vec<WatchEvent>) {
        // A batch has at most one state of an object, unless a gap lies between them.
        let mut changes = BTreeMap::new();
        for event in events {
            match event {
                WatchEvent::Put { object, .. } => {
                    let (id, version) = (object.id.clone(), object.version);
                    self.forget(&id);
                    match &object.value {
                        _ if self.read(|set| set.get(&id).map(|it| it.version))
                            == Some(version) =>
                        {
                            changes.remove(&id);
                        }
                        Some(value) => {
                            let (content_type, value) =
                                (object.content_type.clone(), value.to_vec());
                            changes.insert(
                                id.clone(),
                                Some(FenceRecord { id, version, content_type, value }),
                            );
                        }
                        None => drop(self.unread.insert(id, version)),
                    }
                }
                WatchEvent::Delete { id } | WatchEvent::Expire { id } => {
                    self.forget(&id);
                    changes.insert(id, None);
                }
                WatchEvent::Gap => {
                    self.store(std::mem::take(&mut changes)).await;
                    self.begin_snapshot();
                }
                WatchEvent::SnapshotEnd => self.has_snapshot = true,
                WatchEvent::Degraded { missing } => {
                    self.is_degraded = missing.iter().any(|name| !name.contains('/'));
                    self.was_degraded |= self.is_degraded;
                }
                WatchEvent::Recovered => (self.is_degraded, self.was_degraded) = (false, false),
                _ => {}
            }
        }
        self.store(changes).await;
    }

    fn forget(&mut self, id: &ObjectId) {
        self.unseen.remove(id);
        self.unread.remove(id);
    }

    /// Writes changes to the disk, and applies them. If the write fails, the next start corrects the copy.
    async fn store(&self, changes: BTreeMap<ObjectId, Option<FenceRecord>>) {
        if changes.is_empty() {
            return;
        }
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

    /// Reads objects at their homes, and leaves out those from the first failure on.
    async fn read_objects(&self, ids: Vec<ObjectId>) -> Vec<(ObjectId, Option<Object>)> {
        let paths = Arc::clone(&self.args.paths);
        let read = move |id: ObjectId| {
            futures::FutureExt::map(paths.read(id.clone()), |found| Some((id, found?)))
        };
        let reads = stream::iter(ids).map(read).buffered(READS_MAX);
        reads.scan((), |(), found| std::future::ready(found)).collect().await
    }

    async fn read_large(&mut self) {
        let ids: Vec<_> = self.unread.keys().cloned().collect();
        for ids in ids.chunks(READS_MAX) {
            let (found, mut changes) = (self.read_objects(ids.to_vec()).await, BTreeMap::new());
            let has_failed = found.len() < ids.len();
            // The watch will report any other version.
            for Object { id, version, content_type, value, .. } in
                found.into_iter().filter_map(|(_, it)| it)
            {
                if self.unread.get(&id) == Some(&version) {
                    self.unread.remove(&id);
                    changes.insert(
                        id.clone(),
                        Some(FenceRecord { id, version, content_type, value: value.into() }),
                    );
                }
            }
            self.store(changes).await;
            if has_failed {
                return;
            }
        }
    }

    /// A snapshot may lack the objects of a group that is down, so only a read shows a fence as deleted.
    async fn remove_unseen(&mut self) {
        if self.is_degraded || self.unseen.is_empty() {
            return;
        }
        let found = self.read_objects(self.unseen.iter().cloned().collect()).await;
        let absent = found.into_iter().filter(|(_, object)| object.is_none());
        let changes: BTreeMap<_, _> = absent.map(|(id, _)| (id, None)).collect();
        changes.keys().for_each(|id| self.forget(id));
        self.store(changes).await;
    }

    async fn complete(&self) {
        let is_complete = !self.was_degraded && self.unseen.is_empty() && self.unread.is_empty();
        if is_complete && !self.read(FenceSet::is_loaded) {
            let marker = records::put(records::prefix_key(&self.prefix), &true);
            if let Err(error) = records::write(&*self.args.peers.store, vec![marker]).await {
                warn!(prefix = self.prefix, %error, "cannot store the fences; a restart loads them again");
            }
            self.finish_loading().await;
        }
    }
}
