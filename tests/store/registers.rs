//! Registers and shard states on both stores: round trips, consistency with their objects, listing,
//! expiry and wipes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::mpsc,
};

use crate::stores::*;
use nomad_core::{
    home::HomeEpoch,
    model::{
        change::{Change, Condition},
        object::{Object, ObjectId, Version},
        time::{Expiry, UnixMs, UnixSecs},
    },
    register::{Ballot, Register, SHARDS, ShardState, Value, shard_of},
    transaction::{Intent, Priority, TransactionId},
};
use nomad_ports::{
    Clock as _, SystemClock,
    object_store::{Expired, ListingQuery, RegisterHead, StoreError, StoreJob, Tier},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

const BALLOT_OF_UNREGISTERED: Ballot = Ballot { epoch: 0, counter: 1, node: 0 };

#[test]
fn register_round_trips_across_restart() {
    for mut test_store in TestStore::both() {
        let (a, b, c) = (id("a"), id("b"), id("c"));
        let absent = Register { promised: ballot(4), ..Register::default() };
        let stored = [(a, live(&id("a"), 1, None)), (b, tombstone(2)), (c, absent)];
        test_store
            .persist_all(stored.iter().map(|(id, r)| (id.clone(), Some(r.clone()))).collect());
        for round in 0..2 {
            for (id, register) in &stored {
                let what = format!("{} {round} {id}", test_store.name);
                assert_eq!(
                    test_store.store.register(id).unwrap().as_ref(),
                    Some(register),
                    "{what}"
                );
                let Value::Live(object) = &register.value else {
                    assert_eq!(test_store.get(id), None, "{what}");
                    continue;
                };
                assert_eq!(test_store.get(id).as_ref(), Some(object), "{what}");
            }
            assert_eq!(test_store.store.register(&id("d")).unwrap(), None);
            test_store.restart();
        }
    }
}

#[test]
fn intents_are_indexed_until_removed_or_wiped() {
    for mut test_store in TestStore::both() {
        let ids = shard_ids(2, "k", 4);
        let lock = Version { time: 9, node: 1 };
        let locked = |id: &ObjectId| {
            let transaction = TransactionId { primary: id.clone(), lock, group: "g".into() };
            let priority = Priority { started_at: UnixMs(1), tiebreak: 0 };
            let next = Some(live(id, 9, None).value);
            let mut register = live(id, 1, None);
            register.lineage.set_intent(Some(Intent {
                transaction,
                lock,
                priority,
                next,
                committed: None,
            }));
            register
        };
        let listed = |test_store: &TestStore, after: Option<&ObjectId>| {
            let after = after.map(ObjectId::to_string);
            let intents =
                test_store.store.intents(&ListingQuery { prefix: "k".into(), after, limit: 9 });
            intents.into_iter().map(|(id, _)| id).collect::<BTreeSet<_>>()
        };
        test_store.persist_all(ids.iter().map(|id| (id.clone(), Some(locked(id)))).collect());
        test_store.persist_one(&ids[0], Some(live(&ids[0], 9, None))).unwrap();
        test_store.persist_one(&ids[1], None).unwrap();
        for _ in 0..2 {
            let left: BTreeSet<_> = ids[2..].iter().cloned().collect();
            assert_eq!(listed(&test_store, None), left, "{}", test_store.name);
            assert_eq!(
                listed(&test_store, left.first()),
                left.last().cloned().into_iter().collect()
            );
            assert_eq!(test_store.store.register(&ids[2]).unwrap(), Some(locked(&ids[2])));
            assert_eq!(test_store.get(&ids[2]).as_ref(), locked(&ids[2]).value.object());
            test_store.restart();
        }
        test_store.persist(Registers { shard: 2, wipe: true, ..Registers::default() }).unwrap();
        test_store.restart();
        assert_eq!(test_store.store.stats().intents, 0, "{}", test_store.name);
    }
}

/// A wipe must also clear the shard's state. Otherwise the shard would load its old identity and be
/// wiped at every start.
#[test]
fn shard_state_persists_until_wiped() {
    for mut test_store in TestStore::both() {
        assert_eq!(test_store.store.shard_state(2).unwrap(), None);
        let stored = Registers { shard: 2, state: Some(state(10)), ..Registers::default() };
        test_store.persist(stored).unwrap();
        let [one] = &shard_ids(2, "k", 1)[..] else { panic!() };
        test_store.persist_one(one, Some(live(one, 1, None))).unwrap();
        test_store.restart();
        assert_eq!(
            test_store.store.shard_state(2).unwrap(),
            Some(state(10)),
            "{}",
            test_store.name
        );
        let wipe =
            Registers { shard: 2, wipe: true, state: Some(state(20)), ..Registers::default() };
        test_store.persist(wipe).unwrap();
        // The wipe of another shard leaves this one's state alone.
        test_store.persist(Registers { shard: 3, wipe: true, ..Registers::default() }).unwrap();
        test_store.restart();
        assert_eq!(
            test_store.store.shard_state(2).unwrap(),
            Some(state(20)),
            "{}",
            test_store.name
        );
        test_store.persist(Registers { shard: 2, wipe: true, ..Registers::default() }).unwrap();
        test_store.restart();
        assert_eq!(test_store.store.shard_state(2).unwrap(), None, "{}", test_store.name);
        assert_eq!(test_store.store.shard_state(3).unwrap(), None);
    }
}

#[test]
fn object_delete_leaves_tombstone_register_delete_nothing() {
    for mut test_store in TestStore::both() {
        let (a, b) = (id("a"), id("b"));
        let later = Some(UnixSecs(NOW.0 + 10));
        test_store.persist_one(&a, Some(live(&a, 1, later))).unwrap();
        test_store.persist_one(&b, Some(live(&b, 1, later))).unwrap();
        test_store.persist_one(&a, Some(tombstone(2))).unwrap();
        test_store.persist_one(&b, None).unwrap();
        test_store.restart();
        assert_eq!((test_store.get(&a), test_store.get(&b)), (None, None));
        assert_eq!(test_store.store.register(&a).unwrap(), Some(tombstone(2)));
        assert_eq!(test_store.store.register(&b).unwrap(), None);
        test_store.clock.advance_ms(10_000);
        assert_eq!(
            test_store.store.expired(test_store.now(), None, 10).unwrap(),
            [],
            "{}",
            test_store.name
        );
    }
}

/// Only a round may turn an expired register into a tombstone, so the sweep leaves it to repair.
#[test]
fn expired_registers_are_listed_not_swept() {
    for mut test_store in TestStore::both() {
        let ids = shard_ids(1, "k", 5);
        for (index, id) in (0..).zip(&ids) {
            let at = Some(UnixSecs(NOW.0 + 10 + index / 2));
            test_store.persist_one(id, Some(live(id, index, at))).unwrap();
        }
        let (loose, overlay) = (id("loose"), id("overlay"));
        let at = Some(UnixSecs(NOW.0 + 10));
        test_store.write(Tier::Group, &loose, content("x", at)).unwrap().unwrap();
        test_store.write(Tier::Overlay, &overlay, content("x", at)).unwrap().unwrap();
        assert_eq!(test_store.store.expired(test_store.now(), None, 10).unwrap(), []);
        test_store.clock.advance_ms(11_000);
        for _ in 0..2 {
            let (mut found, mut after) = (Vec::new(), None::<Expired>);
            loop {
                let page = test_store.store.expired(test_store.now(), after.as_ref(), 2).unwrap();
                let Some(last) = page.last() else { break };
                after = Some(last.clone());
                found.extend(page.into_iter().map(|expired| (expired.id, expired.version)));
            }
            let expected: Vec<_> =
                (0..).zip(&ids).take(4).map(|(i, id)| (id.clone(), version(i))).collect();
            assert_eq!(found, expected, "{}", test_store.name);
            assert_eq!(test_store.get(&ids[0]), None);
            let swept = test_store.sweep(100).removed;
            assert!(swept == 2 || swept == 0, "{swept}");
            test_store.restart();
        }
        assert_eq!(test_store.store.stats().swept, if test_store.name == "memory" { 2 } else { 0 });
        assert!(matches!(
            test_store.store.register(&ids[0]).unwrap().unwrap().value,
            Value::Live(_)
        ));
        // A new expiry replaces the old one; a promise leaves it unchanged.
        let longer = live(&ids[0], 9, Some(UnixSecs(NOW.0 + 100)));
        test_store.persist_one(&ids[0], Some(longer)).unwrap();
        let stored = test_store.store.register(&ids[1]).unwrap().unwrap();
        test_store.persist_one(&ids[1], Some(promise(&stored, 50))).unwrap();
        let left = test_store.store.expired(test_store.now(), None, 9).unwrap();
        assert_eq!(
            left.iter().map(|expired| &expired.id).collect::<Vec<_>>(),
            [&ids[1], &ids[2], &ids[3]]
        );
    }
}

#[test]
fn unregistered_objects_get_lowest_ballot() {
    for mut test_store in TestStore::both() {
        let ids = shard_ids(5, "k", 9);
        for (index, id) in (0..).zip(&ids) {
            match index % 3 {
                0 => test_store.persist_one(id, Some(live(id, index, None))).unwrap(),
                1 => {
                    test_store
                        .write(Tier::Group, id, content("x", Some(UnixSecs(NOW.0 + 9))))
                        .unwrap()
                        .unwrap();
                }
                _ => test_store.persist_one(id, Some(tombstone(index))).unwrap(),
            }
        }
        test_store.write(Tier::Overlay, &ids[0], content("x", None)).unwrap().unwrap();
        test_store.restart();
        for page in [1, 2, 4, 100] {
            let heads = test_store.heads(5, page);
            let listed: Vec<_> = heads.iter().map(|head| &head.id).collect();
            assert_eq!(listed, ids.iter().collect::<Vec<_>>(), "{} by {page}", test_store.name);
            assert_eq!((heads[0].accepted, heads[0].is_live), (ballot(0), true));
            assert_eq!(
                (heads[1].accepted, heads[1].promised),
                (BALLOT_OF_UNREGISTERED, BALLOT_OF_UNREGISTERED)
            );
            assert_eq!(heads[1].expires_at, Some(UnixSecs(NOW.0 + 9)));
            assert_eq!((heads[2].version, heads[2].is_live), (Some(version(2)), false));
        }
        let loose = test_store.store.register(&ids[1]).unwrap().unwrap();
        assert_eq!(
            (loose.accepted, loose.value.live(START).map(|o| &o.value[..])),
            (BALLOT_OF_UNREGISTERED, Some(&b"x"[..]))
        );
        // Its first promise gives it a register; from then on only rounds may change it.
        test_store.persist_one(&ids[1], Some(promise(&loose, 7))).unwrap();
        assert_eq!(test_store.store.register(&ids[1]).unwrap(), Some(promise(&loose, 7)));
        for id in [&ids[0], &ids[1], &ids[2]] {
            let refused = test_store.write(Tier::Group, id, content("y", None)).unwrap_err();
            assert_eq!(refused, StoreError::Replicated { id: id.to_string() });
            let delete = Change::Delete { condition: Condition::Any };
            test_store.write(Tier::Group, id, delete).unwrap_err();
        }
        test_store.write(Tier::Group, &ids[4], content("y", None)).unwrap().unwrap();
        test_store.clock.advance_ms(9_000);
        assert_eq!(
            test_store.sweep(9).removed,
            1,
            "only ids[7] is swept; ids[1] now has a register"
        );
        let expired = test_store.store.expired(test_store.now(), None, 9).unwrap();
        assert_eq!(
            expired.into_iter().map(|expired| expired.id).collect::<Vec<_>>(),
            [ids[1].clone()]
        );
        // Deleting the register also removes an object that has none.
        test_store.persist_one(&ids[4], None).unwrap();
        assert_eq!((test_store.get(&ids[4]), test_store.heads(5, 100).len()), (None, 7));
    }
}

#[test]
fn wipe_clears_one_shard_then_applies_writes() {
    for mut test_store in TestStore::both() {
        let (mine, other) = (shard_ids(3, "k", 20), shard_ids(4, "k", 5));
        let later = Some(UnixSecs(NOW.0 + 10));
        for (index, id) in (0..).zip(mine.iter().chain(&other)) {
            match index % 3 {
                0 => test_store.persist_one(id, Some(live(id, index, later))).unwrap(),
                1 => drop(test_store.write(Tier::Group, id, content("x", later)).unwrap().unwrap()),
                _ => test_store.persist_one(id, Some(tombstone(index))).unwrap(),
            }
        }
        test_store.write(Tier::Overlay, &mine[0], content("x", None)).unwrap().unwrap();
        let before = test_store.heads(4, 100);
        let writes =
            vec![(mine[1].clone(), Some(live(&mine[1], 40, later))), (mine[2].clone(), None)];
        let wipe = Registers { shard: 3, wipe: true, state: Some(state(1)), writes };
        test_store.persist(wipe).unwrap();
        test_store.restart();
        let left = test_store.heads(3, 100);
        assert_eq!(
            left.iter().map(|head| &head.id).collect::<Vec<_>>(),
            [&mine[1]],
            "{}",
            test_store.name
        );
        assert_eq!(test_store.store.register(&mine[1]).unwrap(), Some(live(&mine[1], 40, later)));
        assert!(mine.iter().filter(|id| **id != mine[1]).all(|id| test_store.get(id).is_none()));
        assert_eq!(test_store.heads(4, 100), before);
        assert!(test_store.store.get_in(Tier::Overlay, &mine[0], START).unwrap().is_some());
        test_store.clock.advance_ms(10_000);
        let expired = test_store.store.expired(test_store.now(), None, 100).unwrap();
        assert_eq!(expired.iter().filter(|e| shard_of(&e.id) == 3).count(), 1);
        assert_eq!(
            test_store.sweep(100).removed,
            before.iter().filter(|h| h.accepted == BALLOT_OF_UNREGISTERED).count()
        );
    }
}

/// Versions from other nodes may be ahead of the local clock. They advance the HLC, but not the
/// time used for expiry.
#[test]
fn future_versions_advance_hlc_but_expire_nothing() {
    for mut test_store in TestStore::both() {
        let (a, b, c) = (id("a"), id("b"), id("c"));
        let ahead = Version { time: (START.0 + 3_600_000) << 16, node: 9 };
        let mut register = live(&a, 1, Some(UnixSecs(NOW.0 + 60)));
        if let Value::Live(object) = &mut register.value {
            object.version = ahead;
            *object = object.clone().with_checksum();
        }
        test_store.persist_one(&a, Some(register)).unwrap();
        test_store.restart();
        assert!(test_store.store.latest_version() >= ahead);
        assert!(
            test_store.get(&a).is_some(),
            "{}: it expires by the clock, not by a version",
            test_store.name
        );
        test_store.write(Tier::Overlay, &b, content("x", None)).unwrap().unwrap();
        let written = test_store.store.get_in(Tier::Overlay, &b, START).unwrap().unwrap();
        assert!(written.version > ahead);
        let further = Version { time: ahead.time + (1 << 40), node: 9 };
        let mut deleted = tombstone(2);
        deleted.value = Value::Tombstone(nomad_core::register::Tombstone { version: further });
        test_store.persist_one(&c, Some(deleted)).unwrap();
        test_store.restart();
        assert!(test_store.store.latest_version() >= further);
        test_store.clock.set_wall(UnixMs(START.0 + 60_000));
        assert_eq!(test_store.get(&a), None);
    }
}

#[test]
fn jobs_complete_in_order_despite_refusals() {
    let mut test_store = TestStore::fjall(|_| {});
    let ids = shard_ids(0, "k", 100);
    for id in &ids {
        test_store.persist_one(id, Some(live(id, 1, None))).unwrap();
    }
    test_store.restart_with(|options| {
        let stat = rustix::fs::statvfs(options.dir.parent().unwrap()).unwrap();
        let free = stat.f_bavail * stat.f_frsize;
        // More than is free.
        options.min_free_bytes = free + free / 4;
    });
    let (sender, replies) = mpsc::channel();
    for (index, id) in ids.iter().enumerate() {
        let stored = live(id, 1, None);
        let register = match index % 4 {
            0 => Some(live(id, 2, None)),
            1 => Some(promise(&stored, 5)),
            2 => Some(tombstone(2)),
            _ => None,
        };
        let sender = sender.clone();
        let done = Box::new(move |result| sender.send((index, result)).unwrap());
        let writes = vec![(id.clone(), register)];
        let job = Registers { shard: 0, writes, ..Registers::default() };
        test_store.store.submit(StoreJob::Registers(job.with(done)));
    }
    for (index, id) in ids.iter().enumerate() {
        let (completed, result) = replies.recv().unwrap();
        assert_eq!(completed, index);
        let stored = test_store.store.register(id).unwrap();
        match index % 4 {
            0 => {
                let refused = result.unwrap_err().to_string();
                assert!(refused.contains("minFreeBytes"), "{refused}");
                assert_eq!(stored, Some(live(id, 1, None)));
            }
            1 => assert_eq!((result, stored), (Ok(()), Some(promise(&live(id, 1, None), 5)))),
            2 => assert_eq!((result, stored), (Ok(()), Some(tombstone(2)))),
            _ => assert_eq!((result, stored), (Ok(()), None)),
        }
    }
}

/// A reconfiguration deletes all registers that the node no longer replicates in one job, however
/// many.
#[test]
fn long_one_job_deletes_or_wipes_many_registers() {
    if nomad_doubles::skip_long() {
        return;
    }
    let mut test_store = TestStore::fjall(|_| {});
    let later = Some(UnixSecs(NOW.0 + 10));
    let ids = shard_ids(6, "an object with a name of some length:", 100_000);
    let fill = |test_store: &TestStore, ids: &[ObjectId]| {
        for part in ids.chunks(2_000) {
            let writes = part.iter().map(|id| (id.clone(), Some(live(id, 1, later)))).collect();
            test_store.persist(Registers { shard: 6, writes, ..Registers::default() }).unwrap();
        }
        assert_eq!(test_store.heads(6, 1_000).len(), ids.len());
    };
    let is_empty = |test_store: &TestStore| {
        assert_eq!(test_store.heads(6, 9).len(), 0);
        let first = ListingQuery { prefix: String::new(), after: None, limit: 1 };
        assert!(test_store.store.list(&first, START).unwrap().items.is_empty());
        assert_eq!(test_store.store.expired(UnixSecs(NOW.0 + 10), None, 1).unwrap(), []);
    };
    let clock = SystemClock::new();
    fill(&test_store, &ids);
    let start = clock.monotonic();
    let writes = ids.iter().map(|id| (id.clone(), None)).collect();
    let purge = Registers { shard: 6, state: Some(state(1)), writes, ..Registers::default() };
    test_store.persist(purge).unwrap();
    println!("{} deletions: {} us", ids.len(), clock.monotonic().since(start));
    test_store.restart();
    is_empty(&test_store);
    assert_eq!(test_store.store.shard_state(6).unwrap(), Some(state(1)));
    let ids = &ids[..20_000];
    fill(&test_store, ids);
    let start = clock.monotonic();
    test_store.persist(Registers { shard: 6, wipe: true, ..Registers::default() }).unwrap();
    println!("a wipe of {}: {} us", ids.len(), clock.monotonic().since(start));
    test_store.restart();
    is_empty(&test_store);
}

/// The expected contents of both stores.
#[derive(Default)]
struct Model {
    registers: BTreeMap<ObjectId, Register>,
    loose: BTreeMap<ObjectId, Object>,
    states: BTreeMap<u8, ShardState>,
}

impl Model {
    fn register(&self, id: &ObjectId) -> Option<Register> {
        let loose = |object: &Object| Register {
            promised: BALLOT_OF_UNREGISTERED,
            accepted: BALLOT_OF_UNREGISTERED,
            value: Value::Live(object.clone()),
            ..Register::default()
        };
        self.registers.get(id).cloned().or_else(|| self.loose.get(id).map(loose))
    }

    fn head(&self, id: &ObjectId) -> RegisterHead {
        let register = self.register(id).unwrap();
        let object = match &register.value {
            Value::Live(object) => Some(object),
            _ => None,
        };
        RegisterHead {
            id: id.clone(),
            promised: register.promised,
            accepted: register.accepted,
            version: register.value.version(),
            position_version: object.and_then(|it| it.position.as_ref()).map(|it| it.version),
            is_live: object.is_some(),
            expires_at: object.and_then(|object| object.expires_at).map(Expiry::whole),
            checksum: object.and_then(|object| object.checksum),
            is_damaged: false,
            has_tracking: !register.lineage.tracking().is_empty(),
            last_recorded_at: match &register.value {
                Value::Tombstone(it) => register.lineage.last_recorded_at(it.version),
                _ => None,
            },
            forgotten_from: Some(HomeEpoch::NONE),
            copy_epoch: object.map(|_| HomeEpoch::FIRST),
            is_pinned: false,
            position: object.and_then(|it| Some(it.position.as_ref()?.spot.as_ref()?.at)),
        }
    }

    fn apply(&mut self, job: &Registers) {
        if job.wipe {
            self.registers.retain(|id, _| shard_of(id) != job.shard);
            self.loose.retain(|id, _| shard_of(id) != job.shard);
            self.states.remove(&job.shard);
        }
        if let Some(state) = &job.state {
            self.states.insert(job.shard, state.clone());
        }
        for (id, register) in &job.writes {
            self.loose.remove(id);
            match register {
                Some(register) => self.registers.insert(id.clone(), register.clone()),
                None => self.registers.remove(id),
            };
        }
    }

    fn check(&self, test_store: &TestStore, ids: &[ObjectId], page: usize, what: &str) {
        let (now, wall) = (test_store.now(), test_store.wall());
        for id in ids {
            let register = self.register(id);
            let object = register.as_ref().and_then(|register| register.value.live(wall).cloned());
            assert_eq!(test_store.store.register(id).unwrap(), register, "{what}: {id}");
            assert_eq!(test_store.get(id), object, "{what}: {id}");
        }
        let known: BTreeSet<_> = self.registers.keys().chain(self.loose.keys()).collect();
        for shard in 0..SHARDS {
            let heads: Vec<_> =
                known.iter().filter(|id| shard_of(id) == shard).map(|id| self.head(id)).collect();
            assert_eq!(test_store.heads(shard, page), heads, "{what}: shard {shard} by {page}");
            assert_eq!(
                test_store.store.shard_state(shard).unwrap().as_ref(),
                self.states.get(&shard)
            );
        }
        let mut expired: Vec<_> = self.registers.keys().map(|id| self.head(id)).collect();
        expired.retain(|head| head.expires_at.is_some_and(|at| at <= now));
        expired.sort_by_key(|head| (head.expires_at, head.id.clone()));
        let found = test_store.store.expired(now, None, 1_000).unwrap();
        let found: Vec<_> =
            found.into_iter().map(|e| (e.id, Some(e.version), Some(e.expires_at))).collect();
        let expired: Vec<_> =
            expired.into_iter().map(|head| (head.id, head.version, head.expires_at)).collect();
        assert_eq!(found, expired, "{what}");
    }
}

/// Goal: after any sequence of jobs both stores match the model, through every read path.
#[test]
fn both_stores_match_model() {
    let seed: u64 = std::env::var("NOMAD_SEED").map_or(1, |seed| seed.parse().unwrap());
    for seed in seed..seed + 4 {
        println!("NOMAD_SEED={seed}");
        for mut test_store in TestStore::both() {
            run_model_check(&mut test_store, seed);
        }
    }
}

fn run_model_check(test_store: &mut TestStore, seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let ids: Vec<_> = (0..40).map(|index| id(&format!("k{index:02}"))).collect();
    let mut model = Model::default();
    let mut counter = 10;
    for step in 0..300 {
        counter += 10;
        let what = format!("NOMAD_SEED={seed} {} step {step}", test_store.name);
        match rng.random_range(0..20) {
            0..12 => {
                let job = random_job(&mut rng, &model, &ids, counter, test_store.now());
                model.apply(&job);
                test_store.persist(job).unwrap();
            }
            12..15 => write_without_register(test_store, &mut rng, &mut model, &ids),
            15..17 => test_store.clock.advance_ms(rng.random_range(0..3_000)),
            17 => {
                let now = test_store.wall();
                while test_store.sweep(rng.random_range(1..5)).more {}
                model.loose.retain(|_, object| !object.is_expired(now));
            }
            _ => test_store.restart(),
        }
        if step % 5 == 0 {
            model.check(test_store, &ids, rng.random_range(1..50), &what);
        }
    }
}

fn random_job(
    rng: &mut SmallRng,
    model: &Model,
    ids: &[ObjectId],
    counter: u64,
    now: UnixSecs,
) -> Registers {
    let shard = shard_of(ids.choose(rng).unwrap());
    let mine: Vec<_> = ids.iter().filter(|id| shard_of(id) == shard).collect();
    let wipe = rng.random_range(0..15) == 0;
    let state = rng.random_bool(0.2).then(|| state(counter));
    let mut writes = Vec::new();
    for index in 0..rng.random_range(0..4) {
        let id = (*mine.choose(rng).unwrap()).clone();
        let counter = counter + index;
        let stored = model.register(&id).filter(|_| !wipe);
        let register = match rng.random_range(0..6) {
            0 => None,
            1 => Some(tombstone(counter)),
            // A promise, and the same value again under another ballot.
            2 => stored.map(|stored| promise(&stored, counter)),
            3 => stored
                .map(|stored| Register { accepted: ballot(counter), ..promise(&stored, counter) }),
            _ => {
                let later = UnixSecs(now.0 + rng.random_range(1..5));
                let register = live(&id, counter, rng.random_bool(0.5).then_some(later));
                // Both forms of an object, and every change between them.
                Some(if rng.random_bool(0.3) { enlarged(register) } else { register })
            }
        };
        writes.push((id, register));
    }
    Registers { shard, wipe, state, writes }
}

/// Writes an object as the embedded store does.
fn write_without_register(
    test_store: &TestStore,
    rng: &mut SmallRng,
    model: &mut Model,
    ids: &[ObjectId],
) {
    let id = ids.choose(rng).unwrap();
    let at = rng.random_bool(0.5).then(|| UnixSecs(test_store.now().0 + rng.random_range(1..5)));
    let written = test_store.write(Tier::Group, id, content("loose", at));
    if model.registers.contains_key(id) {
        assert_eq!(written, Err(StoreError::Replicated { id: id.to_string() }));
        return;
    }
    written.unwrap().unwrap();
    model.loose.insert(id.clone(), test_store.get(id).unwrap());
}
