//! What a node keeps as a holder of objects: claims are compared and set in one step, outlive a restart, and have a limit.

use std::sync::mpsc::Receiver;

use crate::stores::*;
use bytes::Bytes;
use nomad_core::{
    group::deed::GroupTitle,
    home::{
        HomeEpoch,
        message::{Entry, HolderAnswer, HolderRequest, ObjectEntry, Record, RecordCopy, Signed},
    },
    model::{node_id::NodeId, object::ObjectId, time::UnixMs},
};
use nomad_ports::{
    holders::{HolderJob, Tidy, TidyJob},
    object_store::{StoreError, StoreJob},
};

const HOUR: u64 = 3_600_000;

/// The store looks at no signature: whoever hands it a request has done that.
fn unsigned<T>(word: T) -> Signed<T> {
    let founder = NodeId::from_key([0; 32]);
    let title = GroupTitle { founder, claim: 0, key: [0; 32], signature: Vec::new() };
    Signed { word, title, signature: Vec::new() }
}

fn entry(id: &ObjectId, counter: u64, group: &str) -> Signed<ObjectEntry> {
    let entry = Entry { epoch: HomeEpoch(version(counter)), group: group.into() };
    unsigned(ObjectEntry { id: id.clone(), entry })
}

fn claim(id: &ObjectId, counter: u64, group: &str) -> HolderRequest {
    HolderRequest::Claim { entry: entry(id, counter, group), base: None, named: Vec::new() }
}

fn publish(id: &ObjectId, counter: u64, value: Bytes, at: UnixMs) -> HolderRequest {
    let entry = entry(id, 1, "x");
    let mut object = object(id, counter, None);
    object.value = value;
    let record = Record {
        id: id.clone(),
        entry: entry.word.entry.clone(),
        version: object.version,
        copy: RecordCopy::Whole(object.sealed()),
        at,
    };
    HolderRequest::Publish { entry, record: Box::new(unsigned(record)) }
}

impl TestStore {
    fn begin(&self, request: HolderRequest) -> Receiver<Result<HolderAnswer, StoreError>> {
        let (done, answer) = channel();
        self.store.submit(StoreJob::Hold(HolderJob { request, implied: Vec::new(), done }));
        answer
    }

    fn hold(&self, request: HolderRequest) -> HolderAnswer {
        self.begin(request).recv().unwrap().unwrap()
    }

    fn tidy(&self, ids: Vec<ObjectId>, is_short: bool) {
        let (done, answer) = channel();
        self.store.submit(StoreJob::Tidy(TidyJob { tidy: Tidy { ids, is_short }, done }));
        answer.recv().unwrap().unwrap();
    }
}

#[test]
fn of_claims_that_come_together_one_is_granted_and_outlives_a_restart() {
    for mut test_store in TestStore::both() {
        let a = id("a");
        let claims: Vec<_> =
            (1..=20).map(|n| test_store.begin(claim(&a, n, &format!("group-{n}")))).collect();
        let answers = claims.into_iter().map(|answer| answer.recv().unwrap().unwrap());
        let granted: Vec<_> =
            answers.map(|answer| answer == HolderAnswer::Granted).enumerate().collect();
        assert_eq!(granted.iter().filter(|(_, is_granted)| *is_granted).count(), 1);
        assert!(granted[0].1);
        test_store.restart();
        assert_ne!(test_store.hold(claim(&a, 30, "late")), HolderAnswer::Granted);
        assert_eq!(test_store.hold(claim(&a, 1, "group-1")), HolderAnswer::Granted);
        let page = test_store.store.page(&a).unwrap().unwrap();
        assert_eq!(page.entries, [entry(&a, 1, "group-1")], "{}", test_store.name);
        assert_eq!(test_store.store.page(&id("b")).unwrap(), None);
        // It is no object of this node's group.
        assert_eq!((test_store.get(&a), test_store.store.register(&a).unwrap()), (None, None));
    }
}

#[test]
fn a_record_goes_when_it_is_old_and_its_entry_stays() {
    for mut test_store in TestStore::both() {
        let ids = [id("a"), id("b"), id("c")];
        for id in &ids {
            let request = publish(id, 5, Bytes::from_static(b"v"), START);
            assert_eq!(test_store.hold(request), HolderAnswer::Done);
        }
        let before = test_store.store.held().0;
        test_store.tidy(ids.to_vec(), false);
        assert_eq!(test_store.store.held().0, before);
        test_store.clock.set_wall(UnixMs(START.0 + 49 * HOUR));
        test_store.tidy(ids[..2].to_vec(), false);
        test_store.restart();
        let pages = test_store.store.pages(None, 10).unwrap();
        let has_record: Vec<_> =
            pages.iter().map(|(id, page)| (id.as_str(), page.record.is_some())).collect();
        assert_eq!(has_record, [("a", false), ("b", false), ("c", true)]);
        assert!(pages.iter().all(|(id, page)| page.entries == [entry(id, 1, "x")]));
        let after = test_store.store.held().0;
        assert!(after.pages == 3 && after.bytes < before.bytes, "{before:?} {after:?}");
        assert_eq!(test_store.store.pages(Some(&ids[0]), 1).unwrap()[0].0, ids[1]);
    }
}

#[test]
fn without_room_values_are_refused_and_claims_are_not() {
    let test_store = TestStore::fjall(|options| options.held_bytes_max = 10_000);
    let value = || Bytes::from(vec![7; 4_000]);
    let ids = [id("a"), id("b"), id("c")];
    let answers = ids.clone().map(|id| test_store.hold(publish(&id, 5, value(), START)));
    assert_eq!(answers[..2], [HolderAnswer::Done, HolderAnswer::Done]);
    assert!(
        matches!(&answers[2], HolderAnswer::Refused { reason, .. } if reason.contains("10000"))
    );
    assert_eq!(test_store.hold(claim(&id("d"), 1, "x")), HolderAnswer::Granted);
    // What others hold makes room.
    test_store.tidy(vec![ids[0].clone()], true);
    assert_eq!(test_store.hold(publish(&ids[2], 5, value(), START)), HolderAnswer::Done);
    let (sum, most) = test_store.store.held();
    assert!(sum.pages == 4 && sum.bytes < most);
}
