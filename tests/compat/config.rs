//! Configuration keys and their defaults, as `nomad config check` prints them.

use serde_json::Value;

use crate::{
    contract::{Contract, assert_contains_release, is_part_of},
    read_interface,
    support::cli::nomad,
};

/// Keys and sections that are removed on purpose or have another default, as dotted paths.
const REMOVED: &[&str] = &[
    "group.quorumLossGrace",
    "node.storage.retrievalMode",
    "node.storage.storageMode",
    "trackers.attributes",
    "trackers.maxAccuracy",
];

fn flatten(key: &str, value: &Value) -> Contract {
    let Some(fields) = value.as_object() else {
        return [(key.trim_start_matches('.').to_owned(), value.to_string())].into();
    };
    fields.iter().flat_map(|(name, value)| flatten(&format!("{key}.{name}"), value)).collect()
}

fn parse(yaml: &str) -> Contract {
    flatten("", &serde_yaml_ng::from_str(yaml).unwrap())
}

/// The effective configuration, with no file or variable other than in `args`.
async fn effective(args: &[&str]) -> Contract {
    let empty = tempfile::tempdir().unwrap();
    let run = nomad(["config", "check"].into_iter().chain(args.iter().copied()));
    let output = run.cwd(empty.path()).into_command().env_clear().output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    parse(&String::from_utf8_lossy(&output.stdout))
}

/// Drops the lines of the keys in [`REMOVED`]. Each level of `yaml` is indented by two spaces.
fn without_removed_keys(yaml: &str) -> String {
    let mut path = Vec::new();
    let lines = yaml.split_inclusive('\n').filter(|line| {
        let text = line.trim_start();
        if let Some((name, _)) = text.split_once(':').filter(|_| !text.starts_with(['#', '-'])) {
            path.truncate((line.len() - text.len()) / 2);
            path.push(name.to_owned());
        }
        !REMOVED.iter().any(|whole| is_part_of(&path.join("."), whole))
    });
    lines.collect()
}

#[tokio::test]
async fn released_config_keys_have_their_defaults() {
    assert_contains_release(&effective(&[]).await, &parse(&read_interface("config.yaml")), REMOVED);
}

#[tokio::test]
async fn released_config_file_loads() {
    let yaml = without_removed_keys(&read_interface("config.yaml"));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.yaml");
    std::fs::write(&file, &yaml).unwrap();
    let loaded = effective(&["--config", file.to_str().unwrap()]).await;
    assert_contains_release(&loaded, &parse(&yaml), &[]);
}
