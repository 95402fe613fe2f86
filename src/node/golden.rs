//! Golden bytes of the JSON files in the data directory.

use std::fs;

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    boot::Refusal,
    state_file::{FORMAT, StateFile},
};
use nomad_core::{
    boot::{BootHistory, DurableSeq, EndedBoot},
    home::lost_groups::LostGroups,
    membership::MembershipHardState,
    model::node_id::NodeId,
};
use nomad_doubles::golden::{all_versions, check_json, samples};

fn check<T: Serialize + DeserializeOwned>(name: &str, records: &[T]) {
    let dir = tempfile::tempdir().unwrap();
    let file = StateFile::new(&nomad_storage::DirFiles::open(dir.path()), "record.json");
    let texts = records.iter().map(|record| {
        file.save(record).unwrap();
        fs::read_to_string(file.path()).unwrap()
    });
    check_json(name, FORMAT, texts);
    for text in all_versions(name) {
        fs::write(file.path(), text).unwrap();
        file.load::<T>().unwrap().unwrap();
    }
}

#[test]
fn membership_file_matches_and_decodes() {
    check("file-membership", &samples::<MembershipHardState>());
}

#[test]
fn lost_groups_file_matches_and_decodes() {
    check("file-lost-groups", &samples::<LostGroups>());
}

#[test]
fn refused_file_matches_and_decodes() {
    check("file-refused", &samples::<Refusal>());
}

/// Written by hand, since the generator's strings are not node ids.
#[test]
fn boots_file_matches_and_decodes() {
    let boots = BootHistory {
        incarnation: 1,
        boot: 2,
        began: DurableSeq { store: 3, log: 4 },
        count: 5,
        history: vec![EndedBoot { boot: 6, durable_seq: DurableSeq { store: 7, log: 8 } }],
        acknowledgers: [NodeId::from_key([9; 32])].into(),
    };
    check("file-starts", &[boots]);
}
