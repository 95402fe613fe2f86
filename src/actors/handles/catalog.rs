//! The node's catalog of triggers, which the `triggers` actor changes and rounds read.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use crate::messages::triggers::TriggersMsg;
use nomad_core::{
    history::SegmentPrefixes,
    model::object::ObjectId,
    register::Register,
    trigger::{Catalog, ChosenTracking, DispatcherEvent},
};
use nomad_runtime::{Address, RequestContext};

/// The mailbox length at which events are dropped, and the actor sweeps instead.
const MAILBOX_LEN_MAX: u64 = 10_000;
/// The same for the subjects that wait for the actor's poll.
const UNPOLLED_MAX: usize = 100_000;

/// Cheap to clone. It outlives the actor's generations. The default has no actor, and stays empty.
#[derive(Clone, Default)]
pub struct SharedCatalog(Arc<Shared>);

#[derive(Default)]
struct Shared {
    catalog: RwLock<Catalog>,
    /// Spares a node without triggers the lock.
    is_used: AtomicBool,
    has_dropped: AtomicBool,
    /// The written subjects that are not urgent, while the actor polls for them. Under load, that saves a message for each commit.
    unpolled: Mutex<Option<Vec<(ObjectId, bool)>>>,
    actor: Option<Address<TriggersMsg>>,
}

impl std::fmt::Debug for SharedCatalog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedCatalog").finish_non_exhaustive()
    }
}

impl SharedCatalog {
    /// Creates the catalog of the actor that is to run at `actor`.
    pub fn new(actor: Address<TriggersMsg>, catalog: Catalog) -> Self {
        let is_used = AtomicBool::new(!catalog.is_empty());
        Self(Arc::new(Shared {
            catalog: catalog.into(),
            is_used,
            actor: Some(actor),
            ..Shared::default()
        }))
    }

    /// Returns `None` while the catalog is empty. A thread must hold one guard at a time.
    pub fn read(&self) -> Option<RwLockReadGuard<'_, Catalog>> {
        self.0.is_used.load(SeqCst).then(|| self.0.catalog.read())
    }

    pub fn with<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        read(&self.0.catalog.read())
    }

    /// Rounds wait meanwhile, so `change` must be brief.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Catalog) -> T) -> T {
        let mut catalog = self.0.catalog.write();
        let result = change(&mut catalog);
        self.0.is_used.store(!catalog.is_empty(), SeqCst);
        result
    }

    pub fn segment_prefixes(&self) -> SegmentPrefixes {
        self.with(|catalog| catalog.segment_prefixes().clone())
    }

    pub fn is_subject(&self, id: &ObjectId) -> bool {
        self.read().is_some_and(|catalog| catalog.is_subject(id))
    }

    /// Returns a function to call once the store has written these registers; `None` if none is a subject's.
    pub(crate) fn on_written<'a>(
        &self,
        writes: impl Iterator<Item = &'a (ObjectId, Option<Register>)>,
    ) -> Option<Box<dyn FnOnce() + Send>> {
        let catalog = self.read()?;
        let subjects = writes.filter(|(id, _)| catalog.is_subject(id));
        let subjects: Vec<_> = subjects
            .map(|(id, it)| (id.clone(), it.as_ref().is_some_and(Register::is_urgent)))
            .collect();
        let shared = (!subjects.is_empty()).then(|| self.clone())?;
        Some(Box::new(move || shared.report_written(subjects)))
    }

    fn report_written(&self, subjects: Vec<(ObjectId, bool)>) {
        if !subjects.iter().any(|(_, is_urgent)| *is_urgent)
            && let Some(unpolled) = self.0.unpolled.lock().as_mut()
        {
            return match unpolled.len() < UNPOLLED_MAX {
                true => unpolled.extend(subjects),
                false => self.0.has_dropped.store(true, SeqCst),
            };
        }
        self.notify(DispatcherEvent::Stored(subjects));
    }

    /// Returns the subjects that were written since the last call. If there are some, or `polls_again` is set, further ones wait for another call.
    pub(crate) fn poll_written(&self, polls_again: bool) -> Vec<(ObjectId, bool)> {
        let mut unpolled = self.0.unpolled.lock();
        let subjects = unpolled.take().unwrap_or_default();
        *unpolled = (polls_again || !subjects.is_empty()).then(Vec::new);
        subjects
    }

    /// Passes on a tracking that has just been chosen.
    pub(crate) fn on_chosen(&self, chosen: ChosenTracking) {
        self.notify(DispatcherEvent::Chosen(chosen));
    }

    /// Sends the dispatcher an event. An actor that is down sweeps when it starts.
    pub(crate) fn notify(&self, event: DispatcherEvent) {
        let Some(actor) = &self.0.actor else { return };
        if actor.mailbox_len() >= MAILBOX_LEN_MAX {
            return self.0.has_dropped.store(true, SeqCst);
        }
        actor.tell(actor.name(), RequestContext::default(), TriggersMsg::Changed(event));
    }

    /// Returns whether events were dropped since the last call.
    pub(crate) fn take_dropped(&self) -> bool {
        self.0.has_dropped.swap(false, SeqCst)
    }
}
