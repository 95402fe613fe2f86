use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

fn node(key: u8) -> NodeId {
    NodeId::from_key([key; 32])
}

fn id(text: &str) -> ObjectId {
    ObjectId::parse(text).unwrap()
}

fn version(time: u64) -> Version {
    Version { time, node: 1 }
}

fn held(text: &str, time: u64) -> HeldObject {
    HeldObject { id: id(text), version: version(time), expires_at: None }
}

fn expiring(text: &str, at: u64) -> HeldObject {
    HeldObject { expires_at: Some(UnixSecs(at)), ..held(text, 1) }
}

fn ledger_with_members(keys: impl IntoIterator<Item = u8>) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.set_members(&keys.into_iter().map(node).collect());
    ledger
}

fn replicas(ledger: &Ledger, text: &str, now: u64) -> Vec<(NodeId, u64)> {
    let entry = ledger.entries(None, None).find(|entry| entry.id == id(text));
    let replicas =
        entry.map(|entry| ledger.live_replicas(entry, UnixSecs(now))).unwrap_or_default();
    replicas.into_iter().map(|replica| (replica.node, replica.version.time)).collect()
}

fn all(ledger: &Ledger, limit: usize, now: u64) -> BTreeMap<String, Vec<NodeId>> {
    let (mut after, mut shown) = (None, BTreeMap::new());
    loop {
        let page = ledger.page(after.as_deref(), limit, UnixSecs(now));
        for ObjectReplicas { id, replicas } in page.items {
            let nodes = replicas.into_iter().map(|replica| replica.node).collect();
            assert_eq!(shown.insert(id.to_string(), nodes), None);
        }
        match page.next {
            Some(next) => after = Some(next),
            None => return shown,
        }
    }
}

#[test]
fn add_ignores_duplicate_and_older_reports() {
    let mut ledger = ledger_with_members([1]);
    assert_eq!(ledger.add(node(1), held("a", 5)), AddOutcome::New);
    assert_eq!(ledger.add(node(1), held("a", 5)), AddOutcome::Duplicate);
    assert_eq!(ledger.add(node(1), held("a", 4)), AddOutcome::Older);
    assert_eq!(replicas(&ledger, "a", 0), [(node(1), 5)]);
    assert_eq!(ledger.add(node(1), held("a", 6)), AddOutcome::Newer);
    assert_eq!(ledger.add(node(2), held("a", 6)), AddOutcome::UnknownMember);
    assert_eq!(replicas(&ledger, "a", 0), [(node(1), 6)]);
    assert_eq!((ledger.objects(), ledger.holdings()), (1, 1));
    // A member's own report always applies.
    assert!(ledger.set(node(1), held("a", 2)) && !ledger.set(node(1), held("a", 2)));
    assert_eq!(replicas(&ledger, "a", 0), [(node(1), 2)]);
    assert!(ledger.remove(node(1), "a") && !ledger.remove(node(1), "a"));
    assert_eq!((ledger.objects(), ledger.digest(&node(1))), (0, Some(&Digest::default())));
}

#[test]
fn forgotten_member_is_hidden_then_purged_incrementally() {
    let mut ledger = ledger_with_members([1, 2]);
    for n in 0..100 {
        ledger.set(node(1), held(&format!("o{n}"), 1));
    }
    ledger.set(node(2), held("o0", 1));
    assert!(ledger.forget(node(1)) && !ledger.forget(node(1)));
    assert_eq!(all(&ledger, 10, 0), BTreeMap::from([("o0".into(), vec![node(2)])]));
    assert_eq!((ledger.objects(), ledger.holdings()), (100, 1));
    // The member reports again before its old entries are purged.
    ledger.set(node(1), held("o7", 2));
    ledger.set_members(&[node(1), node(3)].into());
    let mut steps = 0;
    while ledger.purge(100) {
        steps += 1;
    }
    assert_eq!((steps > 10, ledger.objects(), ledger.holdings()), (true, 1, 1));
    assert_eq!(replicas(&ledger, "o7", 0), [(node(1), 2)]);
    // Slots are reused.
    ledger.set_members(&[node(4), node(5), node(1)].into());
    while ledger.purge(BUCKETS) {}
    assert!(ledger.slots.len() <= 4, "{}", ledger.slots.len());
}

#[test]
fn expired_entries_are_hidden_then_swept() {
    let mut ledger = ledger_with_members([1, 2]);
    for node in [node(1), node(2)] {
        ledger.set(node, expiring("a", 10));
        ledger.set(node, expiring("b", 20));
    }
    ledger.set(node(2), held("a", 7));
    assert_eq!(replicas(&ledger, "a", 9).len(), 2);
    assert_eq!(replicas(&ledger, "a", 10), [(node(2), 7)]);
    assert_eq!(all(&ledger, 10, 20).len(), 1);
    assert_eq!(ledger.sweep(0..BUCKETS, UnixSecs(10)), 1);
    assert_eq!(ledger.sweep(0..BUCKETS, UnixSecs(20)), 2);
    assert_eq!((ledger.objects(), ledger.holdings()), (1, 1));
    assert_eq!(ledger.digest(&node(1)).unwrap().root().count, 0);
}

#[test]
fn under_replicated_objects_are_counted_and_listed() {
    let mut ledger = ledger_with_members([1, 2, 3]);
    let totals = |ledger: &Ledger, cutoff: u64, now: u64| {
        let mut found = Vec::new();
        let counted = (3, version(cutoff), UnixSecs(now));
        (ledger.count_objects(0..BUCKETS, counted, &mut found, 1), found)
    };
    for key in 1..=3 {
        ledger.set(node(key), held("full", 1));
    }
    for key in 1..=2 {
        ledger.set(node(key), held("lacks", 1));
        ledger.set(node(key), expiring("expired", 10));
    }
    ledger.set(node(3), held("behind", 1));
    ledger.set(node(1), held("behind", 50));
    let few = |objects, under_replicated| LedgerTotals { objects, under_replicated };
    assert_eq!(totals(&ledger, 40, 10), (few(3, 1), vec![id("lacks")]));
    let (counts, found) = totals(&ledger, 60, 10);
    assert_eq!((counts, found.len()), (few(3, 2), 1));
    assert_eq!(totals(&ledger, 0, 9).0, few(4, 0));
    // An object held only by a forgotten member no longer counts.
    ledger.set_members(&[node(2), node(3)].into());
    assert_eq!(totals(&ledger, 60, 10).0, few(3, 3));
    ledger.set_members(&[node(4)].into());
    assert_eq!(totals(&ledger, 60, 10).0, few(0, 0));
}

/// To print the sizes: `cargo test --lib size_of_a_million -- --nocapture`. The bound covers the
/// entries, without allocator overhead.
#[test]
fn size_of_a_million_objects_is_bounded() {
    let mut ledger = ledger_with_members([1, 2, 3, 4, 5]);
    let count: u64 = if std::env::var_os("NOMAD_SOAK").is_some() { 1_000_000 } else { 50_000 };
    for n in 0..count {
        for key in 0..3 {
            ledger.set(node(((n + key) % 5) as u8 + 1), held(&format!("object-{n:013}"), n + 1));
        }
    }
    let capacity: usize = ledger.buckets.iter().map(Vec::capacity).sum();
    // Per id: its bytes and two reference counts, rounded up to an allocator size class.
    let bytes = capacity * size_of::<LedgerObject>() + count as usize * 48;
    let each = bytes as f64 / count as f64;
    eprintln!("{count} objects, 3 replicas each: {each:.0} bytes per object, {capacity} slots");
    assert_eq!((ledger.objects(), ledger.holdings()), (count, 3 * count));
    assert!(each < 130.0, "{each}");
}

#[derive(Debug, Clone)]
enum Step {
    Set(u8, u8, u64),
    Add(u8, u8, u64),
    Remove(u8, u8),
    Reconcile(u8, Vec<(u8, u64)>),
    SetMembers(Vec<u8>),
    Forget(u8),
    Purge(u16),
    Sweep(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let (node, object, time) = (1u8..6, 0u8..30, 1u64..40);
    prop_oneof![
        6 => (node.clone(), object.clone(), time.clone()).prop_map(|(n, o, t)| Step::Set(n, o, t)),
        2 => (node.clone(), object.clone(), time.clone()).prop_map(|(n, o, t)| Step::Add(n, o, t)),
        3 => (node.clone(), object.clone()).prop_map(|(n, o)| Step::Remove(n, o)),
        1 => (node.clone(), prop::collection::vec((object, time), 0..10)).prop_map(|(n, h)| Step::Reconcile(n, h)),
        1 => prop::collection::vec(node.clone(), 1..5).prop_map(Step::SetMembers),
        1 => node.prop_map(Step::Forget),
        1 => (1u16..800).prop_map(Step::Purge),
        1 => (0u64..30).prop_map(Step::Sweep),
    ]
}

proptest! {
    /// Checks arbitrary operation sequences against plain maps: lookups by member and by object,
    /// digests, pages, inventories and counts.
    #[test]
    fn ledger_matches_reference_model(steps in prop::collection::vec(step(), 1..80), limit in 1usize..9) {
        let mut ledger = ledger_with_members(1..6);
        let mut plain: BTreeMap<NodeId, BTreeMap<String, u64>> = (1..6).map(|key| (node(key), BTreeMap::new())).collect();
        // An even time never expires; an odd time is also the expiry.
        let held = |object: &str, time: u64| HeldObject { expires_at: (time % 2 == 1).then_some(UnixSecs(time)), ..held(object, time) };
        for step in steps {
            match step {
                Step::Set(key, object, time) => {
                    let object = format!("o{object}");
                    let changed = ledger.set(node(key), held(&object, time));
                    let old = plain.get_mut(&node(key)).map(|of| of.insert(object, time));
                    prop_assert_eq!(changed, old.is_some_and(|old| old != Some(time)));
                }
                Step::Add(key, object, time) => {
                    let object = format!("o{object}");
                    let added = ledger.add(node(key), held(&object, time));
                    let known = plain.get(&node(key)).map(|of| of.get(&object).copied());
                    let expected = match known {
                        None => AddOutcome::UnknownMember,
                        Some(None) => AddOutcome::New,
                        Some(Some(known)) if known < time => AddOutcome::Newer,
                        Some(Some(known)) if known == time => AddOutcome::Duplicate,
                        Some(Some(_)) => AddOutcome::Older,
                    };
                    prop_assert_eq!(added, expected);
                    if matches!(added, AddOutcome::New | AddOutcome::Newer) {
                        plain.get_mut(&node(key)).unwrap().insert(object, time);
                    }
                }
                Step::Remove(key, object) => {
                    let object = format!("o{object}");
                    let removed = ledger.remove(node(key), &object);
                    let was = plain.get_mut(&node(key)).and_then(|of| of.remove(&object));
                    prop_assert_eq!(removed, was.is_some());
                }
                Step::Reconcile(key, objects) => {
                    let objects: BTreeMap<_, _> = objects.into_iter().map(|(o, t)| (format!("o{o}"), t)).collect();
                    let all = objects.iter().map(|(object, time)| held(object, *time)).collect();
                    ledger.reconcile(node(key), 0..BUCKETS, None, None, all);
                    if let Some(of) = plain.get_mut(&node(key)) {
                        *of = objects;
                    }
                }
                Step::SetMembers(keys) => {
                    let nodes: BTreeSet<_> = keys.into_iter().map(node).collect();
                    ledger.set_members(&nodes);
                    plain.retain(|node, _| nodes.contains(node));
                    for node in nodes {
                        plain.entry(node).or_default();
                    }
                }
                Step::Forget(key) => {
                    let was = plain.get_mut(&node(key)).map(std::mem::take);
                    prop_assert_eq!(ledger.forget(node(key)), was.is_some_and(|of| !of.is_empty()));
                }
                Step::Purge(buckets) => {
                    ledger.purge(buckets);
                }
                Step::Sweep(now) => {
                    let before: usize = plain.values().map(BTreeMap::len).sum();
                    for of in plain.values_mut() {
                        of.retain(|_, time| *time % 2 == 0 || *time > now);
                    }
                    let after: usize = plain.values().map(BTreeMap::len).sum();
                    prop_assert_eq!(ledger.sweep(0..BUCKETS, UnixSecs(now)), before - after);
                }
            }
            prop_assert_eq!(ledger.holdings(), plain.values().map(|of| of.len() as u64).sum::<u64>());
        }
        let mut by_object: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        for (node, of) in &plain {
            let mut digest = Digest::default();
            for (object, time) in of {
                by_object.entry(object.clone()).or_default().push(*node);
                digest.add(bucket_of(object), Fingerprint::from_version(object, version(*time)));
                prop_assert_eq!(ledger.held(*node, &id(object)), Some(held(object, *time)));
            }
            prop_assert_eq!(ledger.digest(node), Some(&digest));
            let (mut after, mut inventory) = (None, BTreeMap::new());
            loop {
                let part = ledger.inventory(*node, &BucketSet::all(), after.as_ref(), limit);
                prop_assert!(part.entries.len() <= limit);
                inventory.extend(part.entries.into_iter().map(|held| (held.id.to_string(), held.version.time)));
                after = part.next;
                if after.is_none() {
                    break;
                }
            }
            prop_assert_eq!(&inventory, of);
        }
        prop_assert_eq!(all(&ledger, limit, 0), by_object.clone());
        while ledger.purge(BUCKETS) {}
        prop_assert_eq!(ledger.objects(), by_object.len() as u64);
    }
}
