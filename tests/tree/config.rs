//! Black-box tests of configuration loading from a file, the environment and flags.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use nomad_config::{
    Config, ConfigErrors, ConfigKey, ConfigProblem, Durability, Env, Loaded, Origin, Origins,
    Position, RetrievalMode, Sources, StorageMode, Syntax, ValueType, key_table_markdown, load,
};
use tempfile::TempDir;

mod depth;
mod escapes;
mod line_ends;
mod nul;
mod problems;
mod security;
mod values;

type Vars = BTreeMap<String, String>;
type Flag = (&'static str, &'static str, &'static str);

fn vars(pairs: &[(&str, &str)]) -> Vars {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Loads a file with this text, this environment and these flags.
fn load_all(yaml: &str, env: &[(&str, &str)], flags: &[Flag]) -> Result<Loaded, ConfigErrors> {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("my.yaml");
    fs::write(&file, yaml).unwrap();
    load_file(&file, &vars(env), flags)
}

fn load_file(file: &Path, env: &dyn Env, flags: &[Flag]) -> Result<Loaded, ConfigErrors> {
    let flags = flags.iter().map(|(key, value, name)| ((*key).into(), (*value).into(), *name));
    load(Sources { file: Some(file.to_owned()), flags: flags.collect(), ..Sources::new(env) })
}

fn load_env(env: &[(&str, &str)]) -> Result<Loaded, ConfigErrors> {
    load_all("", env, &[])
}

/// The problems of a file as text, without the directory that differs from run to run.
fn file_problems(yaml: &str) -> Vec<String> {
    let errors = load_all(yaml, &[], &[]).expect_err("the file has a problem");
    texts(&errors)
}

fn texts(errors: &ConfigErrors) -> Vec<String> {
    let strip = |text: String| match (text.find("(/"), text.find("my.yaml")) {
        (Some(from), Some(to)) => format!("{}({}", &text[..from], &text[to..]),
        _ => text,
    };
    errors.problems().iter().map(|problem| strip(problem.to_string())).collect()
}

fn config_files() -> Vec<PathBuf> {
    let dir = crate::root().join("configs");
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[test]
fn shipped_files_load_without_warnings() {
    let files = config_files();
    assert!(files.len() > 1, "{files:?}");
    for file in files {
        // `server.yaml` listens beyond loopback.
        let loaded = load_file(&file, &vars(&[("SECURITY_NETWORKKEY", "key")]), &[]);
        let loaded = loaded.unwrap_or_else(|errors| panic!("{}: {errors}", file.display()));
        assert_eq!(loaded.warnings, Vec::<String>::new(), "{}", file.display());
    }
}

#[test]
fn default_file_sets_nothing_and_lists_every_key_with_its_default() {
    let file = crate::root().join(nomad_config::DEFAULT_FILE);
    let loaded = load_file(&file, &Vars::new(), &[]).unwrap();
    for key in Config::keys() {
        assert_eq!(loaded.origins.of(key.path), Origin::Default, "the file sets {}", key.path);
    }
    let uncomment = |line: &str| {
        let key = line.trim_start().strip_prefix("# ").and_then(|rest| rest.split_once(": "));
        // The comments on their own lines begin in the first column, or in that of the other comments.
        let depth = line.len() - line.trim_start().len();
        let is_key = (1..10).contains(&depth) && key.is_some_and(|it| it.0 != "lameDuck");
        if is_key { line.replacen("# ", "", 1) } else { line.to_owned() }
    };
    let lines = Vec::from_iter(fs::read_to_string(file).unwrap().lines().map(uncomment));
    let loaded = load_all(&lines.join("\n"), &[], &[]).unwrap();
    assert_eq!(loaded.config, Config::default());
    for key in Config::keys() {
        let is_listed = matches!(loaded.origins.of(key.path), Origin::File { line: Some(_), .. });
        assert!(is_listed || key.default_text().is_empty(), "{} is missing", key.path);
    }
}

#[test]
fn contract_keys_have_contract_defaults() {
    let contract = [
        ("node.maxPeers", "5"),
        ("node.group.migration", "false"),
        ("node.group.voronoiGrouping", "false"),
        ("node.storage.replicationFactor", "3"),
        ("node.storage.storageMode", "safe"),
        ("node.storage.retrievalMode", "safe"),
        ("node.networkHostnames.peerServer", "\"\""),
        ("node.networkHostnames.peerStorageServer", "\"\""),
        ("node.networkHostnames.overlayHostname", "\"\""),
        ("node.networkHostnames.superPeerServer", "\"\""),
        ("node.networkHostnames.groupStorageServer", "\"\""),
        ("node.world.height", "10.0"),
        ("node.world.width", "10.0"),
        ("schedule.healthCheck", "20s"),
        ("schedule.dhtBootstrap", "500s"),
        ("schedule.dbCleanup", "60s"),
        ("schedule.ledgerCleanup", "60s"),
        ("schedule.repair", "6000s"),
        ("schedule.updatePosition", "10s"),
        ("bootstrap.discoveryWindow", "5s"),
        ("bootstrap.electionTimeout", "10s"),
        ("bootstrap.provisionalPollInterval", "30s"),
        ("bootstrap.mdns", "true"),
    ];
    for (path, default) in contract {
        let key = Config::keys().iter().find(|key| key.path == path);
        assert_eq!(key.unwrap_or_else(|| panic!("no {path}")).default_text(), default, "{path}");
    }
}

#[test]
fn defaults_are_valid_and_position_is_centred() {
    let config = Config::default();
    let warnings = config.validate(&Origins::default()).unwrap();
    assert_eq!(warnings, Vec::<String>::new());
    assert_eq!(config.node.position, Position { x: 5.0, y: 5.0 });
    let wide = load_all("node: { world: { width: 100 }, position: { y: 1 } }", &[], &[]).unwrap();
    assert_eq!(wide.config.node.position, Position { x: 50.0, y: 1.0 });
    let shifted = load_all("node: { world: { minX: -20 } }", &[], &[]).unwrap();
    assert_eq!(shifted.config.node.position, Position { x: -15.0, y: 5.0 });
}

#[test]
fn position_on_earth_takes_lon_and_lat_and_reports_a_swap() {
    let yaml = "node: { world: { kind: earth }, position: { lon: -0.12 } }";
    let loaded = load_all(yaml, &[("NODE_POSITION_LAT", "51.5")], &[]).unwrap();
    assert_eq!(loaded.config.node.position, Position { x: -0.12, y: 51.5 });
    let errors = load_all(yaml, &[("NODE_POSITION_LAT", "139.7")], &[]).unwrap_err().to_string();
    assert!(errors.contains("NODE_POSITION_LAT") && errors.contains("swapped"), "{errors}");
}

#[test]
fn lame_duck_default_depends_on_listen_address() {
    let after =
        |yaml| load_all(yaml, &[("SECURITY_MODE", "open")], &[]).unwrap().config.limits.lame_duck;
    assert_eq!(after(""), Duration::ZERO);
    assert_eq!(after("node: { listen: '::1' }"), Duration::ZERO);
    assert_eq!(after("node: { listen: 0.0.0.0 }"), Duration::from_secs(2));
    assert_eq!(after("node: { listen: 0.0.0.0 }\nlimits: { lameDuck: 0s }"), Duration::ZERO);
}

#[test]
fn production_preset_changes_defaults_that_a_source_can_override() {
    let Loaded { config, warnings, .. } =
        load_all("node: {preset: production}", &[("GROUP_REMOVEAFTER", "1h")], &[]).unwrap();
    assert_eq!(config.group.quorum_loss_grace, nomad_config::GroupConfig::NEVER);
    assert!(config.bootstrap.require_init && !load_env(&[]).unwrap().config.bootstrap.require_init);
    assert_eq!((config.group.remove_after.as_secs(), warnings.len()), (3_600, 0));
    assert!(config.to_yaml().contains("quorumLossGrace: never"));
    let overridden =
        load_all("group: {quorumLossGrace: 5m}", &[("NODE_PRESET", "production")], &[]).unwrap();
    assert!(overridden.warnings.concat().contains("can split"), "{:?}", overridden.warnings);
}

#[test]
fn key_table_lists_all_keys_and_flags_inactive() {
    let table = key_table_markdown();
    for key in Config::keys() {
        let row = table.lines().find(|line| line.starts_with(&format!("| `{}` |", key.path)));
        let waits = row.unwrap().contains("(no effect in this version)");
        assert_eq!(waits, !key.acts, "{}", key.path);
    }
}

#[test]
fn precedence_is_flag_env_file_default() {
    let yaml = "node:\n  maxPeers: 6\n  storage:\n    replicationFactor: 2\nlog:\n  level: warn\n";
    let env = [("NODE_STORAGE_REPLICATIONFACTOR", "4"), ("LOG_LEVEL", "debug")];
    let flags = [("log.level", "trace", "--log-level")];
    let loaded = load_all(yaml, &env, &flags).unwrap();

    assert_eq!(loaded.config.limits.requests, 4096);
    assert_eq!(loaded.origins.of("limits.requests"), Origin::Default);
    assert_eq!(loaded.config.node.max_peers, 6);
    let file = loaded.file.clone().unwrap();
    assert_eq!(loaded.origins.of("node.maxPeers"), Origin::File { path: file, line: Some(2) });
    assert_eq!(loaded.config.node.storage.replication_factor, 4);
    let variable = Origin::Env { name: "NODE_STORAGE_REPLICATIONFACTOR".into() };
    assert_eq!(loaded.origins.of("node.storage.replicationFactor"), variable);
    assert_eq!(loaded.config.log.level, "trace");
    assert_eq!(loaded.origins.of("log.level"), Origin::Flag { name: "--log-level" });
}

#[test]
fn contract_env_variables_are_read() {
    let env = [("NODE_STORAGE_REPLICATIONFACTOR", "5"), ("NODE_WORLD_WIDTH", "100.0")];
    let config = load_env(&env).unwrap().config;
    assert_eq!(config.node.storage.replication_factor, 5);
    assert_eq!(config.node.world.width, 100.0);
}

#[test]
fn env_names_ignore_case_and_upper_case_wins() {
    let lower = ("node_maxpeers", "7");
    assert_eq!(load_env(&[lower]).unwrap().config.node.max_peers, 7);
    let both = [lower, ("NODE_MAXPEERS", "8"), ("Node_MaxPeers", "9")];
    assert_eq!(load_env(&both).unwrap().config.node.max_peers, 8);
}

#[test]
fn lists_parse_from_commas_and_repeated_flags() {
    let env = [("BOOTSTRAP_PEERS", "a:1, /ip4/10.0.0.1/tcp/4001"), ("BOOTSTRAP_DNS", "")];
    let loaded = load_all("bootstrap: { dns: [nodes.example.org] }", &env, &[]).unwrap();
    assert_eq!(loaded.config.bootstrap.peers, ["a:1", "/ip4/10.0.0.1/tcp/4001"]);
    assert_eq!(loaded.config.bootstrap.dns, Vec::<String>::new());

    let flag = |value| ("bootstrap.peers", value, "--bootstrap");
    let loaded = load_all("", &env, &[flag("b:2"), flag("c:3"), flag("b:2")]).unwrap();
    assert_eq!(loaded.config.bootstrap.peers, ["b:2", "c:3", "b:2"]);
}

/// Returns a valid value other than the default.
fn non_default_value(key: &ConfigKey) -> String {
    match key.kind {
        ValueType::Bool => (key.default_text() != "true").to_string(),
        ValueType::Count { max, .. } => (max - 1).to_string(),
        ValueType::Real { .. } => "0.25".to_owned(),
        ValueType::Duration { max, .. } if max.as_millis() < 1234 => "123ms".to_owned(),
        ValueType::Duration { .. } | ValueType::DurationOrNever { .. } => "1234ms".to_owned(),
        ValueType::Size { max, .. } => (max - 1).to_string(),
        ValueType::Choice(choices) => {
            choices.iter().rfind(|it| **it != key.default_text()).unwrap().to_string()
        }
        ValueType::List(Syntax::Origin) => {
            "https://one.example.org,http://two.example.org:2".to_owned()
        }
        ValueType::List(Syntax::Hostname) => "*.example.org,::1".to_owned(),
        ValueType::List(Syntax::Network) => "10.0.0.0/8,::1".to_owned(),
        ValueType::List(Syntax::Role) => "one=read,write:a*,two=admin".to_owned(),
        ValueType::List(_) => "one.example.org:1,two.example.org:2".to_owned(),
        ValueType::Text(form) => match form {
            _ if key.path == "console.tileUrl" => "https://one.example.org/{z}/{x}/{y}.png",
            Syntax::Directory | Syntax::File | Syntax::OptionalFile | Syntax::OptionalKey => {
                "/somewhere/else"
            }
            Syntax::Hostname => "one.example.org",
            Syntax::Role => "one=admin",
            Syntax::Ip | Syntax::Network => "::1",
            Syntax::OptionalHost | Syntax::Host | Syntax::PeerAddress => "one.example.org:1",
            Syntax::Name | Syntax::OptionalName | Syntax::Text | Syntax::OptionalText => "another",
            Syntax::Durability => "interval:20ms",
            Syntax::LogFilter => "warn,nomad=debug",
            Syntax::OptionalHttpUrl => "http://collector:4317",
            Syntax::Origin | Syntax::OptionalBaseUrl => "https://one.example.org",
        }
        .to_owned(),
    }
}

/// Returns a file with the other keys that `key` needs.
fn prerequisites(key: &ConfigKey) -> &'static str {
    match key.path {
        "security.certificate" | "security.key" => {
            "security: { certificate: c, key: k, authority: a }"
        }
        "security.clients.certificate" | "security.clients.key" => {
            "security: { networkKey: n, clients: { certificate: c, key: k } }"
        }
        path if path.starts_with("security.tokens.") => {
            "security: { networkKey: n, tokens: { keys: [k], issuer: i, audience: a } }"
        }
        path if path.starts_with("security.") => "security: { networkKey: n }",
        "trackers.osmand" | "trackers.owntracks" => "node: { world: { kind: earth } }",
        _ => "",
    }
}

#[test]
fn every_key_is_settable_by_env_and_round_trips() {
    for key in Config::keys() {
        let (name, value) = (key.env_name(), non_default_value(key));
        let base = load_all(prerequisites(key), &[], &[]).unwrap().config;
        let loaded = load_all(prerequisites(key), &[(&name, &value)], &[]);
        let loaded = loaded.unwrap_or_else(|errors| panic!("{errors}"));
        assert_ne!(loaded.config, base, "{name}={value} changed nothing");
        assert_eq!(loaded.origins.of(key.path), Origin::Env { name: name.clone() });

        let yaml = loaded.to_yaml();
        assert!(yaml.contains(&format!("# from environment variable {name}\n")), "{yaml}");
        let again = load_all(&yaml, &[], &[]).unwrap_or_else(|errors| panic!("{errors}\n{yaml}"));
        assert_eq!(again.config, loaded.config, "{yaml}");
    }
}

#[test]
fn every_key_is_settable_by_flag() {
    for key in Config::keys() {
        let env = Vars::new();
        let flags = vec![(key.path.to_owned(), non_default_value(key), "--set")];
        let dir = TempDir::new().unwrap();
        let default_file = dir.path().join("default.yaml");
        fs::write(&default_file, prerequisites(key)).unwrap();
        let base = load_file(&default_file, &env, &[]).unwrap().config;
        let loaded = load(Sources { file: None, default_file, env: &env, flags }).unwrap();
        assert_ne!(loaded.config, base, "{}", key.path);
    }
}
