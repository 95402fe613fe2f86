//! A holder's location records: claims are compared and set atomically, survive a restart, and are
//! bounded in size.

use std::sync::mpsc::Receiver;

use crate::stores::*;
use bytes::Bytes;
use nomad_core::{
    group::credentials::GroupCertificate,
    home::{
        HomeEpoch,
        holder_message::{
            HolderRequest, HolderResponse, HomeClaim, ObjectClaim, PublishedObject, PublishedValue,
            Signed,
        },
    },
    model::{node_id::NodeId, object::ObjectId, time::UnixMs},
};
use nomad_ports::{
    holders::{CleanupJob, HolderJob, LocationCleanup},
    object_store::{StoreError, StoreJob},
};

const HOUR: u64 = 3_600_000;

/// The store checks no signatures; its caller does.
fn unsigned<T>(payload: T) -> Signed<T> {
    let founder = NodeId::from_key([0; 32]);
    let certificate =
        GroupCertificate { founder, incarnation: 0, key: [0; 32], signature: Vec::new() };
    Signed { payload, certificate, signature: Vec::new() }
}

fn entry(id: &ObjectId, counter: u64, group: &str) -> Signed<ObjectClaim> {
    let claim = HomeClaim { epoch: HomeEpoch(version(counter)), group: group.into() };
    unsigned(ObjectClaim { id: id.clone(), claim })
}

fn claim(id: &ObjectId, counter: u64, group: &str) -> HolderRequest {
    HolderRequest::Claim { claim: entry(id, counter, group), base: None, resolved: Vec::new() }
}

fn publish(id: &ObjectId, counter: u64, value: Bytes, at: UnixMs) -> HolderRequest {
    let claim = entry(id, 1, "x");
    let mut object = object(id, counter, None);
    object.value = value;
    let record = PublishedObject {
        id: id.clone(),
        claim: claim.payload.claim.clone(),
        version: object.version,
        copy: PublishedValue::Whole(object.with_checksum()),
        at,
    };
    HolderRequest::Publish { claim, record: Box::new(unsigned(record)) }
}

impl TestStore {
    fn submit(&self, request: HolderRequest) -> Receiver<Result<HolderResponse, StoreError>> {
        let (done, reply) = channel();
        self.store.submit(StoreJob::Holder(HolderJob { request, implied: Vec::new(), done }));
        reply
    }

    fn execute(&self, request: HolderRequest) -> HolderResponse {
        self.submit(request).recv().unwrap().unwrap()
    }

    fn tidy(&self, ids: Vec<ObjectId>, is_low_on_space: bool) {
        let (done, reply) = channel();
        self.store.submit(StoreJob::Cleanup(CleanupJob {
            cleanup: LocationCleanup { ids, is_low_on_space },
            done,
        }));
        reply.recv().unwrap().unwrap();
    }
}

#[test]
fn concurrent_claims_grant_one_that_survives_restart() {
    for mut test_store in TestStore::both() {
        let a = id("a");
        let claims: Vec<_> =
            (1..=20).map(|n| test_store.submit(claim(&a, n, &format!("group-{n}")))).collect();
        let replies = claims.into_iter().map(|reply| reply.recv().unwrap().unwrap());
        let granted: Vec<_> =
            replies.map(|reply| reply == HolderResponse::Granted).enumerate().collect();
        assert_eq!(granted.iter().filter(|(_, is_granted)| *is_granted).count(), 1);
        assert!(granted[0].1);
        test_store.restart();
        assert_ne!(test_store.execute(claim(&a, 30, "late")), HolderResponse::Granted);
        assert_eq!(test_store.execute(claim(&a, 1, "group-1")), HolderResponse::Granted);
        let page = test_store.store.location_record(&a).unwrap().unwrap();
        assert_eq!(page.claims, [entry(&a, 1, "group-1")], "{}", test_store.name);
        assert_eq!(test_store.store.location_record(&id("b")).unwrap(), None);
        // A location record is not an object of this node's group.
        assert_eq!((test_store.get(&a), test_store.store.register(&a).unwrap()), (None, None));
    }
}

#[test]
fn old_published_object_expires_but_claim_remains() {
    for mut test_store in TestStore::both() {
        let ids = [id("a"), id("b"), id("c")];
        for id in &ids {
            let request = publish(id, 5, Bytes::from_static(b"v"), START);
            assert_eq!(test_store.execute(request), HolderResponse::Done);
        }
        let before = test_store.store.location_usage().0;
        test_store.tidy(ids.to_vec(), false);
        assert_eq!(test_store.store.location_usage().0, before);
        test_store.clock.set_wall(UnixMs(START.0 + 49 * HOUR));
        test_store.tidy(ids[..2].to_vec(), false);
        test_store.restart();
        let pages = test_store.store.location_records(None, 10).unwrap();
        let has_record: Vec<_> =
            pages.iter().map(|(id, page)| (id.as_str(), page.record.is_some())).collect();
        assert_eq!(has_record, [("a", false), ("b", false), ("c", true)]);
        assert!(pages.iter().all(|(id, page)| page.claims == [entry(id, 1, "x")]));
        let after = test_store.store.location_usage().0;
        assert!(after.records == 3 && after.bytes < before.bytes, "{before:?} {after:?}");
        assert_eq!(test_store.store.location_records(Some(&ids[0]), 1).unwrap()[0].0, ids[1]);
    }
}

#[test]
fn full_store_refuses_values_but_accepts_claims() {
    let test_store = TestStore::fjall(|options| options.held_bytes_max = 10_000);
    let value = || Bytes::from(vec![7; 4_000]);
    let ids = [id("a"), id("b"), id("c")];
    let replies = ids.clone().map(|id| test_store.execute(publish(&id, 5, value(), START)));
    assert_eq!(replies[..2], [HolderResponse::Done, HolderResponse::Done]);
    assert!(
        matches!(&replies[2], HolderResponse::Refused { reason, .. } if reason.contains("10000"))
    );
    assert_eq!(test_store.execute(claim(&id("d"), 1, "x")), HolderResponse::Granted);
    // Cleanup under space pressure evicts a published copy.
    test_store.tidy(vec![ids[0].clone()], true);
    assert_eq!(test_store.execute(publish(&ids[2], 5, value(), START)), HolderResponse::Done);
    let (sum, limit) = test_store.store.location_usage();
    assert!(sum.records == 4 && sum.bytes < limit);
}
