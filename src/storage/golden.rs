//! Golden bytes of the store's keys and records. All are keyed by the directory's format.

use std::collections::BTreeMap;

use crate::{
    format,
    format::{
        FORMAT, boots, location_records, records,
        records::{RegisterRecord, SalvagedParts},
    },
    table::Map,
};
use nomad_core::{
    boot::{BootChanges, BootRecord},
    home::{holder::LocationRecord, publisher::PublishCheckpoint, refresh::RefreshRecord},
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::{Expiry, UnixMs, UnixSecs},
    },
    register::{Ballot, CarriedState, GroupVersionVector, Lineage, Register, ShardState, Value},
};
use nomad_doubles::golden::{all_versions, check_bytes, check_type, samples};
use nomad_ports::{
    holders::LocationUsage,
    object_store::{BootChangeSource, Tier},
};

fn id() -> ObjectId {
    ObjectId::parse("object").unwrap()
}

/// Replaces a sample's invented checksums with valid ones.
fn intact(sample: Object) -> Object {
    let has_checksum = sample.checksum.is_some();
    let object = sample.renamed(id());
    if has_checksum { object.with_checksum() } else { object }
}

fn held_expiry() -> Expiry {
    Expiry::with_tail(9, 0x0a0b_0c0d_0103)
}

#[test]
fn held_expiry_matches() {
    check_bytes("expiry-held", FORMAT, [postcard::to_vec(&held_expiry()).unwrap()]);
}

#[test]
fn keys_match() {
    let (id, at) = (id(), UnixSecs(258));
    let keys = [
        format::KEY_FORMAT.to_vec(),
        format::KEY_CLOCK.to_vec(),
        format::KEY_LOOSE.to_vec(),
        format::KEY_LIVE.to_vec(),
        location_records::KEY_HELD.to_vec(),
        format::object_key(Tier::Group, id.as_str()),
        format::object_key(Tier::Overlay, id.as_str()),
        format::expiry_key(at, Tier::Group, id.as_str()),
        format::expiry_key(at, Tier::Overlay, id.as_str()),
        records::register_key(&id).to_vec(),
        records::shard_key(3),
        records::outbox_key(&id),
        records::outbox_key(&id.of_move()),
        records::expiring_key(at, &id),
        boots::key(NodeId::from_key([7; 32])),
        location_records::location_key(&id),
        crate::index::locks::LockKind::Intent.key(&id),
        records::outbox_key(&id.of_copy()),
    ];
    check_bytes("store-keys", FORMAT, keys);
}

#[test]
fn objects_match_and_decode() {
    check_type("store-object", FORMAT, |object: Object| format::encode_object(&intact(object)));
    // An expiry at a whole second selects the two older record formats.
    let whole_seconds = samples::<Object>().into_iter().map(|object| {
        format::encode_object(&intact(Object { expires_at: Some(UnixSecs(9).into()), ..object }))
    });
    check_bytes("store-object-whole-seconds", FORMAT, whole_seconds);
    let held = samples::<Object>().into_iter().map(|object| {
        format::encode_object(&intact(Object { expires_at: Some(held_expiry()), ..object }))
    });
    check_bytes("store-object-held", FORMAT, held);
    let names = ["store-object", "store-object-whole-seconds", "store-object-held"];
    for record in names.into_iter().flat_map(all_versions) {
        format::decode_object(&id(), record.into()).unwrap();
    }
}

#[test]
fn registers_match_and_decode() {
    let encode = |register: Register| RegisterRecord::of(&register).encoded();
    check_type("store-register", FORMAT, encode);
    let without_lineage = samples::<Value>().into_iter().map(|value| {
        let promised = Ballot { epoch: 1, counter: 2, node: 3 };
        let accepted = Ballot { epoch: 4, counter: 5, node: 6 };
        encode(Register { promised, accepted, value, lineage: Lineage::default() })
    });
    check_bytes("store-register-no-history", FORMAT, without_lineage);
    for record in ["store-register", "store-register-no-history"].into_iter().flat_map(all_versions)
    {
        RegisterRecord::decode(&id(), &record).unwrap();
    }
}

#[test]
fn inline_objects_match_and_decode() {
    check_type("store-register-inline", format::FORMAT_INLINE, |object: Object| {
        let (object, mut out) = (intact(object), Vec::new());
        let record = RegisterRecord::loose(&object);
        record.encode_inline(&mut out, |out| format::put_object(out, &object, None)).unwrap();
        out
    });
    for record in all_versions("store-register-inline") {
        let table = Map::from([(records::register_key(&id()).to_vec(), record.into())]);
        let register = crate::read::reader::register(&table, &id(), false).unwrap().unwrap();
        assert!(register.value.object().is_some_and(Object::is_intact));
    }
}

#[test]
fn shard_states_match_and_decode() {
    let encode = |state: ShardState| records::encode_shard(&state).unwrap();
    check_type("store-shard", FORMAT, encode);
    // Set by name, so that a swap of these fields fails even together with a rename.
    let by_name = ShardState {
        counter_limit: 1,
        version_limit: 2,
        floor: Ballot { epoch: 3, counter: 4, node: 5 },
        ceiling: Ballot { epoch: 6, counter: 7, node: 8 },
        ..samples::<ShardState>().remove(0)
    };
    check_bytes("store-shard-limits", FORMAT, [encode(by_name)]);
    for record in all_versions("store-shard") {
        records::decode_shard(0, &record).unwrap();
    }
}

#[test]
fn outbox_entries_match_and_decode() {
    let mut entries = Vec::new();
    let vector = samples::<GroupVersionVector>().remove(0);
    let carried = samples::<CarriedState>().pop();
    for (version_vector, carried) in
        [(GroupVersionVector::default(), None), (vector.clone(), None), (vector, carried)]
    {
        let parts = SalvagedParts { version_vector, carried };
        for value in samples::<Value>() {
            let value = match value {
                Value::Live(object) => Value::Live(intact(object)),
                other => other,
            };
            entries.extend(records::encode_outbox(&value, &parts).unwrap());
        }
    }
    check_bytes("store-outbox", FORMAT, entries);
    for record in all_versions("store-outbox") {
        records::decode_outbox(&id(), &record.into()).unwrap();
    }
}

#[test]
fn holder_pages_match_and_decode() {
    check_type("store-holder-page", FORMAT, |page: LocationRecord| {
        location_records::encode_checked(&page).unwrap()
    });
    for record in all_versions("store-holder-page") {
        location_records::decode_location_record(&id(), &record).unwrap();
    }
}

#[test]
fn refreshes_match_and_decode() {
    check_type("store-holder-refresh", FORMAT, |record: RefreshRecord| {
        location_records::encode_checked(&record).unwrap()
    });
    for record in all_versions("store-holder-refresh") {
        location_records::decode_checked::<RefreshRecord>(&record).unwrap();
    }
}

#[test]
fn publish_checkpoints_match_and_decode() {
    check_type("store-publish-checkpoint", FORMAT, |checkpoint: PublishCheckpoint| {
        location_records::encode_checked(&checkpoint).unwrap()
    });
    for record in all_versions("store-publish-checkpoint") {
        let table = Map::from([(b"\x01published".to_vec(), record.into())]);
        assert!(location_records::checkpoint(&table).unwrap().is_some());
    }
}

#[test]
fn holder_totals_match_and_decode() {
    let totals = LocationUsage { records: 1, bytes: 2 };
    check_bytes("store-holder-totals", FORMAT, [location_records::encode_sum(totals)]);
    for record in all_versions("store-holder-totals") {
        let table = Map::from([(location_records::KEY_HELD.to_vec(), record.into())]);
        assert_eq!(location_records::sum(&table).unwrap(), totals);
    }
}

#[test]
fn clock_matches_and_decodes() {
    let (version, latest) = (Version { time: 1, node: 2 }, UnixMs(3));
    check_bytes("store-clock", FORMAT, [format::encode_clock(version, latest)]);
    for record in all_versions("store-clock") {
        assert_eq!(format::decode_clock(&record), Some((version, latest)));
    }
}

#[test]
fn commit_record_matches_and_supersedes_older_records() {
    use crate::{
        engine::recovery::load_state,
        format::commit_record::{KEY_COMMIT, encode},
        table::Map,
    };
    let clock = (Version { time: 1, node: 2 }, UnixMs(3));
    check_bytes("store-commit", FORMAT, [encode(&[4; 16], clock, 5)]);
    let mut table = Map::from([(format::KEY_LIVE.to_vec(), 9u64.to_be_bytes().to_vec().into())]);
    assert_eq!(load_state(&table).unwrap().metadata.live_bytes, 9);
    for record in all_versions("store-commit") {
        table.insert(KEY_COMMIT.to_vec(), record.to_vec().into());
        let state = load_state(&table).unwrap();
        assert_eq!(((state.clock.unwrap(), state.latest), state.metadata.live_bytes), (clock, 5));
        table.insert(KEY_COMMIT.to_vec(), record[1..].to_vec().into());
        assert!(load_state(&table).is_err());
    }
}

#[test]
fn peer_boots_match_and_decode() {
    #[derive(Debug)]
    struct Fixed(BootChanges);

    impl BootChangeSource for Fixed {
        fn changes(&self) -> BootChanges {
            self.0.clone()
        }

        fn on_written(&self, _: u64) {}
    }

    let encode = |boot: BootRecord| {
        let changes = BootChanges { known: vec![boot], ..BootChanges::default() };
        let mut batch = BTreeMap::new();
        boots::add(&mut batch, &Fixed(changes));
        batch.into_values().flatten().next().unwrap().to_vec()
    };
    check_type("store-peer-boot", FORMAT, encode);
    // Set by name, so that a swap of these fields fails even together with a rename.
    let by_name =
        BootRecord { incarnation: 1, boot: 2, count: 3, ..samples::<BootRecord>().remove(0) };
    check_bytes("store-peer-boot-numbers", FORMAT, [encode(by_name)]);
    for record in all_versions("store-peer-boot") {
        let table = Map::from([(boots::key(NodeId::from_key([7; 32])), record.into())]);
        assert_eq!(boots::read(&table).unwrap().len(), 1);
    }
}
