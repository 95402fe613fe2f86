//! Static checks of the compose files.

use std::fs;

use serde_yaml_ng::Value;

use crate::{files, root};

const DATA_DIR: &str = "/var/lib/nomad";

/// A service of one compose file.
struct Service {
    /// The file and the service's name.
    name: String,
    definition: Value,
    /// The named volumes that the file declares.
    volumes: Value,
}

fn services() -> Vec<Service> {
    let mut found = Vec::new();
    for path in files(&root().join("deploy"), &["yml"]) {
        let mut file: Value = serde_yaml_ng::from_str(&fs::read_to_string(&path).unwrap()).unwrap();
        file.apply_merge().unwrap();
        let file_name = path.file_name().unwrap().display();
        for (name, definition) in file["services"].as_mapping().into_iter().flatten() {
            found.push(Service {
                name: format!("{file_name}: {}", name.as_str().unwrap()),
                definition: definition.clone(),
                volumes: file["volumes"].clone(),
            });
        }
    }
    assert!(!found.is_empty());
    found
}

fn names_where(holds: impl Fn(&Service) -> bool) -> Vec<String> {
    services().into_iter().filter(holds).map(|service| service.name).collect()
}

/// Compose builds services concurrently, and two builds that export one tag can collide.
#[test]
fn exactly_one_compose_service_builds_the_image() {
    let builders = names_where(|service| service.definition.get("build").is_some());
    assert_eq!(builders.len(), 1, "{builders:?}");
}

/// No later container gets the anonymous volume of one that `down` or a lower scale has removed.
#[test]
fn every_compose_node_keeps_its_data_in_a_named_volume() {
    let has_named_volume = |service: &Service| {
        let mounts = service.definition["volumes"].as_sequence().into_iter().flatten();
        mounts
            .filter_map(|mount| mount.as_str()?.split_once(':'))
            .any(|(name, target)| target == DATA_DIR && service.volumes.get(name).is_some())
    };
    let anonymous = names_where(|it| it.definition.get("image").is_some() && !has_named_volume(it));
    assert!(anonymous.is_empty(), "these have no named volume: {anonymous:?}");
}

/// Each `up` returns to the file's number, so a user needs a lasting way to set it. The replicas share
/// their named volume, so each must take the first free directory in it.
#[test]
fn compose_replicas_have_a_variable_number_and_a_directory_each() {
    for Service { name, definition, .. } in services() {
        let Some(replicas) = definition["deploy"].get("replicas") else { continue };
        let is_variable = replicas.as_str().is_some_and(|text| text.starts_with("${"));
        assert!(is_variable, "{name}: each `up` scales to {replicas:?}");
        assert_eq!(definition["environment"]["NODE_DATADIR"].as_str(), Some(""), "{name}");
        assert_eq!(definition["working_dir"].as_str(), Some(DATA_DIR), "{name}");
    }
}

#[test]
fn compose_publishes_only_client_ports_and_only_on_loopback() {
    let ports = |service: &Service| {
        let ports = service.definition["ports"].as_sequence().into_iter().flatten();
        Vec::from_iter(ports.map(|port| port.as_str().unwrap().to_owned()))
    };
    assert!(!names_where(|service| !ports(service).is_empty()).is_empty());
    let is_exposed = |port: &String| {
        let is_local =
            port.starts_with("127.0.0.1:") || port.starts_with("${NOMAD_ADDRESS:-127.0.0.1}:");
        !is_local || !(port.ends_with(":8080") || port.ends_with(":6735"))
    };
    assert_eq!(names_where(|service| ports(service).iter().any(is_exposed)), [""; 0]);
}
