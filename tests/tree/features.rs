//! What a program compiles when it embeds the library without its default features.

use std::{collections::BTreeSet, process::Command};

use crate::root;

/// Crates that only a feature or a test may bring.
const LEFT_OUT: [&str; 7] = [
    "axum",
    "clap_complete",
    "nomad-cli",
    "nomad-doubles",
    "opentelemetry",
    "tikv-jemallocator",
    "utoipa-swagger-ui",
];
/// Raise this only for a dependency that is worth its build time to every embedder.
const CRATES_MAX: usize = 450;

#[test]
fn library_without_default_features_leaves_out_optional_crates() {
    let flags = "tree --locked --offline --package nomad --no-default-features --edges normal,build \
                 --prefix none --format {p}:{f}";
    let output =
        Command::new(env!("CARGO")).args(flags.split(' ')).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8(output.stdout).unwrap();
    let name_and_version = |line| {
        let mut words = str::split(line, [' ', ':']);
        Some((words.next()?, words.next()?))
    };
    let crates: BTreeSet<_> = tree.lines().filter_map(name_and_version).collect();
    let wrong: Vec<_> = crates.iter().filter(|(name, _)| LEFT_OUT.contains(name)).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
    assert!(crates.len() <= CRATES_MAX, "{} crates", crates.len());
    let tokio = tree.lines().find(|line| line.starts_with("tokio ")).unwrap();
    assert!(tokio.contains("rt-multi-thread") && !tokio.contains("test-util"), "{tokio}");
}
