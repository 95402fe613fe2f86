//! Shard states of release af6396f.

use std::collections::BTreeSet;

use nomad_core::model::node_id::NodeId;

use crate::stores::{Registers, TestStore, ballot, edit, state};

/// An old configuration ended in a flag `forced`, where it now has the set of lost members.
#[test]
fn shard_state_of_af6396f_within_forced_change_is_read() {
    const KEY: [u8; 2] = [6, 0];
    let mut test = TestStore::fjall(|_| {});
    test.persist(Registers { state: Some(state(11)), ..Registers::default() }).unwrap();
    let members = BTreeSet::from([NodeId::from_key([1; 32])]);
    let configuration = (5_u64, &members, 3_u32, Some((&members, 3_u32, true)));
    let released = ("group-a", 7_u64, configuration, 11_u64, 0_u64, ballot(1), ballot(9));
    test.edit_while_closed(|dir| {
        edit(dir, |records| {
            let format = records.get(KEY).unwrap().unwrap()[0];
            records.insert(KEY, postcard::to_vec(&(format, &released)).unwrap()).unwrap();
        });
    });
    let read = test.store.shard_state(0).unwrap().unwrap();
    assert_eq!((read.configuration.epoch, read.counter_limit, read.ceiling), (5, 11, ballot(9)));
    assert_eq!(read.configuration.old.unwrap().members, members);
}
