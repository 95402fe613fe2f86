//! Logs and snapshots of release af6396f, whose forced changes have another layout and other rules.
//! Tuples stand for its types: postcard encodes them alike.

use std::collections::BTreeSet;

use openraft::{EntryPayload, impls::leader_id_adv::LeaderId};
use tokio::sync::watch;

use super::cluster::{id, ids, member_entry, table_of};
use crate::{
    RaftOptions,
    codec::{self, DISK},
    state_machine::{TableStateMachine, decode_table},
    store::{Changes, KEY_COMMITTED, PersistedLog, RaftStore},
    types::{Participant, RaftEntry, RaftLogId, RaftRecord, first_entries},
};
use nomad_core::group::table::{GroupIncarnation, GroupTable, TableCommand};

const GROUP: &str = "group-a";
/// The variants `Normal`, `Command` and `Force`.
const FORCE: [u8; 3] = [1, 1, 2];

enum Step {
    /// A command that has not changed since the release.
    Command(TableCommand),
    /// Leaves out the old members that have not acknowledged this epoch.
    Force(u64),
}

fn add(nodes: &[u8]) -> Step {
    let add = nodes.iter().map(|node| member_entry(*node, 1)).collect();
    Step::Command(TableCommand::Change { add, remove: Vec::new() })
}

fn acknowledge(node: u8, epoch: u64) -> Step {
    Step::Command(TableCommand::Acknowledge { node: id(node), epoch })
}

/// Commits the steps in a group founded by node 1, reopens the log, and returns its table.
async fn replay(steps: Vec<Step>) -> GroupTable {
    let dir = tempfile::tempdir().unwrap();
    let options = RaftOptions::new(dir.path(), id(1));
    let founder = Participant { node: id(1), incarnation: 1 };
    let store = RaftStore::open(&options, false).await.unwrap();
    let binding = GroupIncarnation { group: GROUP.to_owned(), incarnation: 1 };
    let first = first_entries(founder, table_of(GROUP, 1));
    store.replace(Some(&binding), None, &first).await.unwrap();
    let write = |_: &mut PersistedLog, changes: &mut Changes| {
        let mut log_id =
            RaftLogId { leader_id: LeaderId { term: 1, node_id: founder.raft_id() }, index: 1 };
        for step in steps {
            log_id.index += 1;
            let key = [&[2][..], &log_id.index.to_be_bytes()].concat();
            match step {
                Step::Command(command) => {
                    let payload = EntryPayload::Normal(RaftRecord::Command(command));
                    changes.entry(&RaftEntry { log_id, payload })?
                }
                Step::Force(epoch) => changes.put(&key, &(log_id, FORCE, epoch))?,
            };
        }
        changes.put(KEY_COMMITTED, &Some(log_id))
    };
    store.handle().write(write).await.unwrap();
    store.close().await;

    let store = RaftStore::open(&options, false).await.unwrap();
    let machine = TableStateMachine::new(store.handle(), watch::Sender::default()).unwrap();
    let table = machine.replay_committed().table.unwrap();
    store.close().await;
    GroupTable::clone(&table)
}

/// The members 2 and 3 are lost while 4 joins. The release ends a forced change without an
/// acknowledgement of the new member, so the next change is accepted.
#[tokio::test]
async fn forced_change_of_af6396f_replays_to_same_table() {
    let table = replay(vec![
        add(&[2, 3]),
        acknowledge(1, 2),
        add(&[4]),
        acknowledge(1, 4),
        Step::Force(4),
        acknowledge(1, 5),
        add(&[5]),
        acknowledge(1, 7),
    ])
    .await;
    assert_eq!((table.epoch(), table.forced), (8, 1));
    assert_eq!(table.configuration().members, ids([1, 4, 5]));
    assert_eq!(table.entries.keys().copied().collect::<BTreeSet<_>>(), ids([1, 4, 5]));
}

/// The release ends a forced change only when every survivor has acknowledged it.
#[tokio::test]
async fn repeated_force_of_af6396f_replays_to_same_table() {
    let table = replay(vec![
        add(&[2, 3, 4, 5]),
        acknowledge(1, 2),
        add(&[6]),
        acknowledge(1, 4),
        acknowledge(2, 4),
        Step::Force(4),
        acknowledge(1, 5),
        Step::Force(5),
        acknowledge(1, 6),
    ])
    .await;
    assert_eq!((table.epoch(), table.forced), (7, 2));
    assert_eq!(table.configuration().members, ids([1, 6]));
}

/// An old configuration ended in a flag `forced`, where it now has the set of lost members.
#[test]
fn snapshot_of_af6396f_with_forced_change_decodes() {
    let GroupTable { name, entries, acknowledged, settings, capacity, super_peer, site, .. } =
        table_of(GROUP, 1);
    let chain = vec![
        (4_u64, ids([1, 2]), 3_u32, Some((ids([1, 2, 3]), 3_u32, false))),
        (5, ids([1]), 3, Some((ids([1]), 3, true))),
        (6, ids([1]), 3, None),
    ];
    let (forced, dissolved) = (1_u64, None::<u8>);
    let released = (
        name,
        entries,
        chain,
        acknowledged,
        settings,
        capacity,
        super_peer,
        site,
        forced,
        dissolved,
    );
    let table = decode_table(&codec::encode(DISK, &Some(released)).unwrap()).unwrap().unwrap();
    let chain: Vec<_> = table.chain.iter().map(|it| (it.epoch, it.is_joint())).collect();
    assert_eq!(chain, [(4, true), (5, true), (6, false)]);
    assert_eq!((table.forced, table.capacity, table.super_peer), (1, capacity, id(1)));
    assert_eq!(table.configuration().members, ids([1]));
}
