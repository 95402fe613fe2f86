use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::{
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
    },
    register::shard_of,
};

/// For each member and object: its version, and whether it is live.
type Stores = Vec<BTreeMap<u8, (u64, bool)>>;

fn id(number: u8) -> ObjectId {
    ObjectId::parse(&format!("o{number}")).unwrap()
}

fn page(stores: &Stores, after: Option<&ObjectId>, share: usize, limit: usize) -> LedgerPage {
    let key = |id: &ObjectId| (shard_of(id), id.clone());
    let inventory = |store: &BTreeMap<u8, (u64, bool)>| {
        let held = store.iter().map(|(number, &(time, is_live))| {
            let version = Version { time, node: 1 };
            HeldObject { id: id(*number), version, expires_at: None, is_live }
        });
        let mut entries: Vec<_> = held.filter(|it| Some(key(&it.id)) > after.map(key)).collect();
        entries.sort_by_key(|it| key(&it.id));
        let has_more = entries.len() > share;
        entries.truncate(share);
        Some(Inventory { entries, has_more })
    };
    let nodes = (0..).map(|n| NodeId::from_key([n; 32]));
    LedgerPage::merge(nodes.zip(stores.iter().map(inventory)).collect(), limit)
}

proptest! {
    #[test]
    fn pages_of_any_size_list_each_live_object_once_with_all_replicas(
        stores in prop::collection::vec(prop::collection::btree_map(0u8..40, (0u64..3, any::<bool>()), 0..30), 1..5),
        share in 1usize..12,
        limit in 1usize..12,
    ) {
        let mut expected = BTreeMap::new();
        for number in 0..40 {
            let copies = stores.iter().filter_map(|store| store.get(&number).copied());
            let (live, deleted): (Vec<_>, Vec<_>) = copies.partition(|(_, is_live)| *is_live);
            if live.iter().any(|(time, _)| deleted.iter().all(|(other, _)| other < time)) {
                expected.insert(id(number), live.len());
            }
        }
        let (mut listed, mut after) = (BTreeMap::new(), None);
        loop {
            let LedgerPage { items, next, .. } = page(&stores, after.as_ref(), share, limit);
            let replicas: usize = items.iter().map(|item| item.replicas.len()).sum();
            prop_assert!(replicas <= limit || items.len() == 1);
            for item in items {
                prop_assert_eq!(listed.insert(item.id, item.replicas.len()), None);
            }
            let Some(next) = next else { break };
            prop_assert_ne!(after.replace(next.clone()), Some(next));
        }
        prop_assert_eq!(listed, expected);
    }
}
