//! Static checks of the compose files.

use std::fs;

use serde_yaml_ng::Value;

use crate::{files, root};

/// Compose builds services concurrently, and two builds that export one tag can collide.
#[test]
fn exactly_one_compose_service_builds_the_image() {
    let mut builders = Vec::new();
    for path in files(&root().join("deploy"), &["yml"]) {
        let mut file: Value = serde_yaml_ng::from_str(&fs::read_to_string(path).unwrap()).unwrap();
        file.apply_merge().unwrap();
        for (name, service) in file["services"].as_mapping().into_iter().flatten() {
            if service.get("build").is_some() {
                builders.push(name.as_str().unwrap().to_owned());
            }
        }
    }
    assert_eq!(builders.len(), 1, "{builders:?}");
}
