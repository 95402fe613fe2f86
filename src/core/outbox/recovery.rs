//! Outbox recovery: loads the persisted entries after a restart. It first waits until no write of
//! an earlier generation can still reach the store.

use super::{
    HELD_MAX, LOAD_FAILURES_MAX, LoadPhase, LoadedEntry, Outbox, OutboxEffect, OutboxEntry,
    OutboxEnv, OutboxEvent, OutboxRefusal, OutboxTask, backoff_us, entry_bytes,
};
use crate::{model::object::Version, state_machine::Now};

impl Outbox {
    pub(super) fn begin_loading(&mut self, now: Now) {
        let is_time = match self.phase {
            LoadPhase::New => true,
            LoadPhase::Failed(at) => at <= now.monotonic,
            LoadPhase::Loading | LoadPhase::Ready => false,
        };
        if is_time {
            self.phase = LoadPhase::Loading;
            let ticket = self.ticket(OutboxTask::Barrier);
            self.out.push(OutboxEffect::RaiseWatermark { ticket, watermark: Version::default() });
        }
    }

    pub(super) fn hold(&mut self, event: OutboxEvent) {
        // A node that has just started may join its group slightly before its store is open.
        let is_failed = matches!(self.phase, LoadPhase::Failed(_));
        let is_late = is_failed && self.failed_loads > LOAD_FAILURES_MAX;
        if !is_late && self.held.len() < HELD_MAX {
            self.held.push(event);
        } else if let OutboxEvent::Put { op, .. }
        | OutboxEvent::Salvage { op, .. }
        | OutboxEvent::Flush { op, .. }
        | OutboxEvent::Watermark { op } = event
        {
            self.out.push(OutboxEffect::Refuse { op, refused: OutboxRefusal::NotLoaded });
        }
    }

    pub(super) fn on_loaded(&mut self, now: Now, page: Vec<LoadedEntry>, env: &dyn OutboxEnv) {
        if !matches!(self.phase, LoadPhase::Loading) {
            return;
        }
        let Some(last) = page.last().map(|entry| entry.id.clone()) else {
            self.phase = LoadPhase::Ready;
            self.failed_loads = 0;
            for event in std::mem::take(&mut self.held) {
                self.handle_event(now, event, env);
            }
            return;
        };
        for loaded in page {
            self.insert_loaded(&loaded);
            // The keys of moves sort first, so an object that has some stays in memory.
            if loaded.is_salvaged {
                self.admit_salvaged(&loaded.id);
            }
            self.schedule(&loaded.id, now.monotonic);
        }
        self.out.push(OutboxEffect::Load { after: Some(last) });
    }

    pub(super) fn insert_loaded(&mut self, loaded: &LoadedEntry) {
        let LoadedEntry { ref id, version, bytes, upsert, .. } = *loaded;
        self.clock.observe(version);
        let bytes = entry_bytes(id, bytes);
        let mut entry = OutboxEntry::persisted(version, bytes);
        entry.upsert = upsert;
        let is_new = self.entries.insert(id.clone(), entry).is_none();
        debug_assert!(is_new, "{id} was loaded twice");
        self.bytes += bytes;
        self.oldest.insert((version, id.clone()));
        self.reindex(id);
    }

    pub(super) fn on_load_failed(&mut self, now: Now) {
        if !matches!(self.phase, LoadPhase::Loading) {
            return;
        }
        // The next attempt starts from the beginning.
        self.entries.clear();
        self.due.clear();
        self.oldest.clear();
        self.window = Default::default();
        self.overflow = None;
        self.bytes = 0;
        self.failed_loads += 1;
        self.phase =
            LoadPhase::Failed(now.monotonic.plus_us(backoff_us(self.failed_loads, now.entropy)));
        for event in std::mem::take(&mut self.held) {
            self.hold(event);
        }
    }
}
