//! The protos: files, packages, RPCs, and the names, numbers and types of fields and enum values.

use std::{fs, path::Path};

use prost::Message as _;
use prost_types::FileDescriptorSet;

use crate::{
    LAST_RELEASE,
    contract::{Contract, assert_contains_release},
    read, release_dir, root,
};

/// What is removed on purpose, such as `File.proto / message Name / string field`.
const REMOVED: &[&str] = &[
    // It is `optional` now, with the same encoding.
    "SpatialService.proto / message GetVisitsRequest / double exitBuffer",
];

/// Parses one file. Each statement is an item, under the blocks that enclose it.
fn parse(file: &str, source: &str) -> Contract {
    let code: Vec<_> = source.lines().map(|line| line.split("//").next().unwrap()).collect();
    let mut contract = Contract::new();
    let mut scope = vec![file.to_owned()];
    for statement in code.join(" ").split_inclusive(['{', '}', ';']) {
        let tokens = statement.split(|c: char| c.is_whitespace() || "{};(),".contains(c));
        let text = tokens.filter(|token| !token.is_empty()).collect::<Vec<_>>().join(" ");
        // Options of a field, such as `[deprecated = true]`, do not reach the wire.
        let text = text.split(" [").next().unwrap();
        if statement.ends_with('}') {
            scope.pop();
        } else if !text.is_empty() && !text.starts_with("import ") {
            let (name, number) = text.split_once(" = ").unwrap_or((text, ""));
            contract.insert(format!("{} / {name}", scope.join(" / ")), number.to_owned());
            if statement.ends_with('{') {
                scope.push(text.to_owned());
            }
        }
    }
    contract
}

#[test]
fn released_rpcs_and_fields_exist() {
    // Only the files that are compiled into the node count as current.
    let compiled = FileDescriptorSet::decode(nomad::proto::FILE_DESCRIPTOR_SET).unwrap();
    let current = compiled.file.iter().map(|file| file.name());
    let current = current.filter(|file| !file.starts_with("google/"));
    let load = |dir: &Path, file: &str| parse(file, &read(&dir.join("proto").join(file)));
    let current = current.flat_map(|file| load(root(), file)).collect();
    let dir = release_dir(LAST_RELEASE);
    let files = fs::read_dir(dir.join("proto")).unwrap().map(|file| file.unwrap().file_name());
    let released = files.flat_map(|file| load(&dir, file.to_str().unwrap())).collect();
    assert_contains_release(&current, &released, REMOVED);
}
