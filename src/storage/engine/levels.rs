//! Merges all tables into the last level while writes continue.
//!
//! The engine's major compaction locks out all others. New tables then pile up in level 0, and at 30 the engine halts writes.
//! Here each level is merged into the next, which keeps newer records above older ones whatever the engine does in between.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use fjall::AbstractTree as _;
use lsm_tree::{TableId, compaction::PullDown};

use super::Engine;
use crate::format::KEY_NOTHING;

const LAST_LEVEL: u8 = 6;
/// The number of runs in level 0 that shows that a merge blocks the engine, whose own threshold is 4.
const FIRST_LEVEL_RUNS_MAX: usize = 8;
/// Interval and number of attempts at a merge whose tables the engine is compacting: ten minutes in total.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const ATTEMPTS_MAX: u32 = 30_000;

impl Engine {
    /// Rewrites all tables without the records that are overwritten or deleted in a table, and that no snapshot sees.
    pub(crate) fn merge_levels(&self) -> Result<(), String> {
        let is_done = AtomicBool::new(false);
        thread::scope(|scope| {
            let first_level = thread::Builder::new()
                .name("nomad-level-0".into())
                .spawn_scoped(scope, || self.drain_first_level(&is_done))
                .map_err(|error| error.to_string())?;
            let merged = (0..LAST_LEVEL).try_for_each(|level| self.merge_into_next(level));
            is_done.store(true, Relaxed);
            merged.and(first_level.join().unwrap_or_else(|_| Err("a merge has panicked".into())))
        })
    }

    /// The engine merges level 0 into the first level that has tables, and waits while that is being merged. Level 1 is free.
    fn drain_first_level(&self, is_done: &AtomicBool) -> Result<(), String> {
        while !is_done.load(Relaxed) {
            if self.objects.tree.l0_run_count() >= FIRST_LEVEL_RUNS_MAX {
                self.pull_down(0)?;
            }
            thread::park_timeout(POLL_INTERVAL);
        }
        Ok(())
    }

    fn merge_into_next(&self, level: u8) -> Result<(), String> {
        let is_last = level + 1 == LAST_LEVEL;
        for _ in 0..ATTEMPTS_MAX {
            let mut inputs = self.tables_of(level);
            if inputs.is_empty() && !is_last {
                return Ok(());
            }
            inputs.append(&mut self.tables_of(level + 1));
            if inputs.is_empty() {
                return Ok(());
            }
            self.pull_down(level)?;
            // The engine silently declines a merge of tables that it is compacting.
            let is_replaced = (0..=LAST_LEVEL).all(|it| self.tables_of(it).is_disjoint(&inputs));
            if is_replaced && (is_last || !self.tables_of(level + 1).is_empty()) {
                return self.release_tables();
            }
            thread::park_timeout(POLL_INTERVAL);
        }
        Err(format!("the engine has kept level {level} busy for ten minutes"))
    }

    fn pull_down(&self, level: u8) -> Result<(), String> {
        let merged =
            self.objects.tree.compact(Arc::new(PullDown(level, level + 1)), self.unseen_before());
        merged.map_err(|error| self.damage.classify(&error.into()).to_string())
    }

    /// Returns the sequence number below which no snapshot needs an overwritten record. Each flush advances it.
    pub(crate) fn unseen_before(&self) -> u64 {
        self.db.supervisor.snapshot_tracker.get_seqno_safe_to_gc()
    }

    fn tables_of(&self, level: u8) -> BTreeSet<TableId> {
        let version = self.objects.tree.current_version();
        version.level(level.into()).into_iter().flat_map(|level| level.list_ids()).collect()
    }

    /// Has the engine remove replaced tables, which it does once it has flushed something after them.
    pub(crate) fn release_tables(&self) -> Result<(), String> {
        self.objects.remove(KEY_NOTHING).map_err(|error| error.to_string())?;
        self.flush()
    }

    pub(crate) fn flush(&self) -> Result<(), String> {
        self.objects.rotate_memtable().map_err(|error| error.to_string())?;
        self.wait_flushed(0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{StoreOptions, engine::recovery};

    #[test]
    fn merges_beside_writes_and_flushes_retain_the_last_change_of_each_record() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, _) = recovery::open(&StoreOptions::new(dir.path())).unwrap();
        let key = |index: u16| [&[0x7f][..], &index.to_be_bytes()].concat();
        let write = || {
            let mut rng = SmallRng::seed_from_u64(1);
            let mut expected = BTreeMap::new();
            for round in 0..120u8 {
                let first = rng.random_range(0..2_000);
                for index in first..first + rng.random_range(1..400) {
                    let value = rng.random_bool(0.7).then_some([round; 100]);
                    match value {
                        Some(value) => engine.objects.insert(key(index), value).unwrap(),
                        None => engine.objects.remove(key(index)).unwrap(),
                    }
                    expected.insert(index, value);
                }
                engine.flush().unwrap();
            }
            expected
        };
        let expected = thread::scope(|scope| {
            let writer = scope.spawn(write);
            while !writer.is_finished() {
                engine.merge_levels().unwrap();
            }
            writer.join().unwrap()
        });
        for (index, value) in expected {
            let found = engine.objects.get(key(index)).unwrap();
            assert_eq!(found.as_deref(), value.as_ref().map(|it| &it[..]), "{index}");
        }
    }
}
