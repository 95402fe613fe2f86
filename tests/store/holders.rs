//! A holder's location records and the publisher's checkpoint: they survive a restart, and the
//! records are bounded in size.

use bytes::Bytes;

use crate::stores::*;
use nomad_core::home::refresh::{CopyName, Refresh, RefreshOutcome};
use nomad_core::{
    group::credentials::GroupCertificate,
    home::{
        HomeEpoch,
        holder_message::{
            CopyOutcome, HolderResponse, HomeClaim, PublishedObject, PublishedValue, Signed,
        },
        publisher::{OverlayMode, PublishCheckpoint},
    },
    model::{node_id::NodeId, object::ObjectId, time::UnixMs},
};
use nomad_ports::{
    holders::{CheckpointJob, CleanupJob, HolderJob, RefreshJob},
    object_store::StoreJob,
};

const HOUR: u64 = 3_600_000;

/// The store checks no signatures; its caller does.
fn unsigned<T>(payload: T) -> Signed<T> {
    let founder = NodeId::from_key([0; 32]);
    let certificate =
        GroupCertificate { founder, incarnation: 0, key: [0; 32], signature: Vec::new() };
    Signed { payload, certificate, signature: Vec::new() }
}

fn copy(id: &ObjectId, counter: u64, value_bytes: usize) -> PublishedObject {
    let mut object = object(id, counter, None);
    object.value = Bytes::from(vec![7; value_bytes]);
    PublishedObject {
        tracking: Default::default(),
        id: id.clone(),
        claim: HomeClaim { epoch: HomeEpoch(version(1)), group: "x".into() },
        version: object.version,
        copy: PublishedValue::Whole(object.with_checksum()),
        at: START,
    }
}

impl TestStore {
    fn publish(&self, records: impl IntoIterator<Item = PublishedObject>) -> Vec<CopyOutcome> {
        let (records, (done, reply)) = (records.into_iter().map(unsigned).collect(), channel());
        self.store.submit(StoreJob::Holder(HolderJob { records, done }));
        match reply.recv().unwrap().unwrap() {
            HolderResponse::Stored(outcomes) => outcomes,
            other => panic!("{other:?}"),
        }
    }

    fn refresh(&self, copy: &PublishedObject, at: UnixMs) -> RefreshOutcome {
        let refresh = Refresh {
            group: copy.claim.group.clone(),
            copy: CopyName::of(copy).unwrap(),
            at,
            proof: vec![0; 65],
        };
        let (done, reply) = channel();
        let job = RefreshJob { refreshes: vec![refresh], has_values: true, done };
        self.store.submit(StoreJob::Refresh(job));
        match reply.recv().unwrap().unwrap() {
            HolderResponse::Refreshed(outcomes) => outcomes[0],
            other => panic!("{other:?}"),
        }
    }

    /// Drops copies that were read with this time of publication.
    fn tidy(&self, ids: Vec<ObjectId>, published_at: UnixMs) {
        let records = ids.into_iter().map(|id| (id, Some(published_at))).collect();
        let (done, reply) = channel();
        self.store.submit(StoreJob::Cleanup(CleanupJob { records, done }));
        reply.recv().unwrap().unwrap();
    }
}

#[test]
fn batch_of_copies_is_one_write_that_survives_restart() {
    for mut test_store in TestStore::both() {
        let ids: Vec<_> = (0..20).map(|n| id(&format!("o{n}"))).collect();
        let before = test_store.store.stats().batches;
        let outcomes = test_store.publish(ids.iter().map(|id| copy(id, 5, 1)));
        assert_eq!(outcomes, vec![CopyOutcome::Stored; 20]);
        assert_eq!(test_store.store.stats().batches, before + 1, "{}", test_store.name);
        test_store.restart();
        let a = &ids[0];
        assert_eq!(test_store.publish([copy(a, 4, 1)]), [CopyOutcome::Stored]);
        let location = test_store.store.location_record(a).unwrap().unwrap();
        assert_eq!(location.record.unwrap().payload, copy(a, 5, 1), "{}", test_store.name);
        assert_eq!(test_store.store.location_record(&id("b")).unwrap(), None);
        // A location record is not an object of this node's group.
        assert_eq!((test_store.get(a), test_store.store.register(a).unwrap()), (None, None));
    }
}

#[test]
fn cleanup_drops_only_the_copies_that_were_read() {
    for mut test_store in TestStore::both() {
        let ids = [id("a"), id("b"), id("c")];
        test_store.publish(ids.iter().map(|id| copy(id, 5, 1)));
        let before = test_store.store.location_usage().0;
        test_store.tidy(ids.to_vec(), UnixMs(START.0 - 1));
        assert_eq!(test_store.store.location_usage().0, before);
        assert_eq!(test_store.store.location_records(Some(&ids[0]), 1).unwrap()[0].0, ids[1]);
        test_store.tidy(ids[..2].to_vec(), START);
        test_store.restart();
        let left = test_store.store.location_records(None, 10).unwrap();
        assert!(left.iter().map(|(id, _)| id).eq(&ids[2..]));
        let after = test_store.store.location_usage().0;
        assert_eq!((after.records, after.bytes), (1, before.bytes / 3));
    }
}

#[test]
fn refresh_outlasts_a_restart_and_ends_with_its_copy() {
    let hours = |count| UnixMs(START.0 + count * HOUR);
    for mut test_store in TestStore::both() {
        let a = id("a");
        let held = copy(&a, 5, 4_000);
        assert_eq!(test_store.refresh(&held, START), RefreshOutcome::Missing);
        test_store.publish([held.clone()]);
        for at in [hours(20), hours(40)] {
            assert_eq!(test_store.refresh(&held, at), RefreshOutcome::Refreshed);
            assert_eq!(test_store.refresh(&copy(&a, 6, 4_000), at), RefreshOutcome::Missing);
        }
        test_store.restart();
        test_store.clock.set_wall(hours(60));
        test_store.tidy(vec![a.clone()], hours(20));
        let location = test_store.store.location_record(&a).unwrap().unwrap();
        assert_eq!(
            test_store.store.location_records(None, 9).unwrap(),
            [(a.clone(), location.clone())]
        );
        assert_eq!(
            location.record.unwrap().payload,
            PublishedObject { at: hours(40), ..held.clone() }
        );

        test_store.clock.set_wall(hours(89));
        test_store.tidy(vec![a], hours(40));
        assert_eq!(test_store.refresh(&held, hours(89)), RefreshOutcome::Missing);
        assert_eq!(test_store.store.location_usage().0, Default::default());
    }
}

#[test]
fn full_store_refuses_new_values_but_accepts_replacements() {
    use CopyOutcome::{Full, Stored};
    let test_store = TestStore::fjall(|options| options.held_bytes_max = 10_000);
    let [a, b, c] = [id("a"), id("b"), id("c")];
    assert_eq!(
        test_store.publish([&a, &b, &c].map(|id| copy(id, 5, 4_000))),
        [Stored, Stored, Full]
    );
    // The quota counts only what a replacement adds.
    let replacements = [copy(&a, 6, 4_500), copy(&b, 6, 4_000), copy(&b, 7, 6_000)];
    assert_eq!(test_store.publish(replacements), [Stored, Stored, Full]);
    assert_eq!(test_store.publish(copy(&c, 5, 4_000).without_value()), [Stored]);
    test_store.tidy(vec![a], START);
    assert_eq!(test_store.publish([copy(&c, 6, 4_000)]), [Stored]);
    let (sum, limit) = test_store.store.location_usage();
    assert!(sum.records == 2 && sum.bytes < limit);
}

#[test]
fn publish_checkpoint_survives_restart() {
    for mut test_store in TestStore::both() {
        assert_eq!(test_store.store.publish_checkpoint(), Ok(None));
        let checkpoint = PublishCheckpoint {
            group: "x".into(),
            mode: OverlayMode::Full,
            watermark: START,
            sweep_at: UnixMs(START.0 + HOUR),
            sweep: None,
        };
        let (done, reply) = channel();
        let job = CheckpointJob { checkpoint: checkpoint.clone(), done };
        test_store.store.submit(StoreJob::Checkpoint(job));
        reply.recv().unwrap().unwrap();
        test_store.restart();
        assert_eq!(test_store.store.publish_checkpoint(), Ok(Some(checkpoint)));
    }
}
