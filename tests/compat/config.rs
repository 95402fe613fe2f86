//! Configuration keys and their defaults, as `nomad config check` prints them.

use serde_json::Value;

use crate::{
    RELEASES,
    contract::{Contract, assert_contains_releases},
    read, release_dir,
    support::cli::nomad,
};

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

#[tokio::test]
async fn released_config_keys_have_their_defaults() {
    assert_contains_releases(&effective(&[]).await, |dir| parse(&read(&dir.join("config.yaml"))));
}

#[tokio::test]
async fn released_config_files_load() {
    for release in RELEASES {
        let file = release_dir(release).join("config.yaml");
        let loaded = effective(&["--config", file.to_str().unwrap()]).await;
        for (key, value) in parse(&read(&file)) {
            assert_eq!(loaded.get(&key), Some(&value), "{key} of {release}");
        }
    }
}
