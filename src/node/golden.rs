//! Golden bytes of the JSON files in the data directory.

use std::fs;

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    own_start::Refusal,
    record_file::{FORMAT, RecordFile},
};
use nomad_core::{
    group::{
        membership::Durable,
        starts::{EndedStart, Marks, OwnStarts},
    },
    home::losses::LostGroups,
    model::node_id::NodeId,
};
use nomad_doubles::golden::{all_versions, check_json, samples};

fn check<T: Serialize + DeserializeOwned>(name: &str, records: &[T]) {
    let dir = tempfile::tempdir().unwrap();
    let file = RecordFile::of(dir.path(), "record.json");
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
    check("file-membership", &samples::<Durable>());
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
    let boots = OwnStarts {
        claim: 1,
        start: 2,
        began: Marks { kept: 3, logged: 4 },
        count: 5,
        past: vec![EndedStart { start: 6, marks: Marks { kept: 7, logged: 8 } }],
        noted: [NodeId::from_key([9; 32])].into(),
    };
    check("file-starts", &[boots]);
}
