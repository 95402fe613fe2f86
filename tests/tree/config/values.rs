//! Every key's range, type and round trip through YAML.

use proptest::prelude::*;

use super::*;

/// Returns the values at, and just outside, both ends of the range.
fn boundary_values(kind: ValueType) -> Option<([String; 2], Vec<String>)> {
    let ns = |duration: Duration| format!("{}ns", duration.as_nanos());
    let tick = Duration::from_nanos(1);
    Some(match kind {
        ValueType::Count { min, max } | ValueType::Size { min, max } => {
            let below = min.checked_sub(1).map(|below| below.to_string());
            let outside = below.into_iter().chain([(max + 1).to_string(), "-1".to_owned()]);
            ([min.to_string(), max.to_string()], outside.collect())
        }
        ValueType::Duration { min, max } | ValueType::DurationOrNever { min, max } => {
            let nothing = (!min.is_zero()).then_some(Duration::ZERO);
            let outside = [min.checked_sub(tick), max.checked_add(tick), nothing];
            ([ns(min), ns(max)], outside.into_iter().flatten().map(ns).collect())
        }
        ValueType::Real { min, min_exclusive, max } => {
            let least = if min_exclusive { f64::MIN_POSITIVE } else { min };
            let below = if min_exclusive { min } else { min * 1.001 - 1e-9 };
            let outside =
                [below.to_string(), (max * 1.001).to_string(), "NaN".into(), "inf".into()];
            ([least.to_string(), max.to_string()], outside.into())
        }
        ValueType::Bool | ValueType::Choice(_) | ValueType::Text(_) | ValueType::List(_) => {
            return None;
        }
    })
}

#[test]
fn ranges_are_inclusive_and_strict() {
    let refuses = |key: &ConfigKey, value: &str| {
        match load_env(&[(&key.env_name(), value)]) {
        Ok(_) => false,
        Err(errors) => errors.problems().iter().any(
            |problem| matches!(problem, ConfigProblem::NotAllowed { setting, .. } if setting.key == key.path),
        ),
    }
    };
    for key in Config::keys() {
        let Some((inside, outside)) = boundary_values(key.kind) else { continue };
        for value in inside {
            assert!(!refuses(key, &value), "{} refuses {value}", key.path);
        }
        for value in outside {
            assert!(refuses(key, &value), "{} takes {value}", key.path);
        }
    }
}

#[test]
fn validate_checks_ranges_of_manual_config() {
    let mut config = Config::default();
    config.node.max_peers = 0;
    config.node.world.width = f64::NAN;
    config.schedule.repair = Duration::ZERO;
    config.network.name = "two words".to_owned();
    config.node.storage.durability = Durability::Interval(Duration::from_secs(61));
    let errors = config.validate(&Origins::default()).unwrap_err();
    assert_eq!(
        texts(&errors),
        [
            "node.maxPeers = 0 (default): not allowed; write a whole number from 1 to 1024",
            "node.storage.durability = interval:61s (default): not allowed; write `always`, or `interval:` and 1ms to 60s",
            "node.world.width = NaN (default): not allowed; write a number above 0 and up to 1000000000",
            "network.name = \"two words\" (default): not allowed; write 1 to 64 of a-z A-Z 0-9 . _ -",
            "schedule.repair = 0s (default): not allowed; write a duration from 10ms to 30d",
        ]
    );
}

#[test]
fn values_parse_into_typed_fields() {
    let yaml = "\
node:
  dataDir: /data
  listen: '::'
  storage: { durability: 'interval:50ms', maxObjectBytes: 512KiB, storageMode: SAFE, retrievalMode: parallel }
  networkHostnames: { peerServer: 'node-0:6731' }
security: { mode: open }
schedule: { repair: 1h 40m }
otlp: { endpoint: 'http://collector:4317', sampleRatio: 0.5 }
";
    let config = load_all(yaml, &[], &[]).unwrap().config;
    assert_eq!(config.node.data_dir, Some("/data".into()));
    assert!(config.node.listen.is_ipv6());
    let interval = Durability::Interval(Duration::from_millis(50));
    assert_eq!(config.node.storage.durability, interval);
    assert_eq!(config.node.storage.max_object_bytes, 512 * 1024);
    assert_eq!(config.node.storage.storage_mode, StorageMode::Safe);
    assert_eq!(config.node.storage.retrieval_mode, RetrievalMode::Parallel);
    assert_eq!(config.node.network_hostnames.peer_server.as_deref(), Some("node-0:6731"));
    assert_eq!(config.node.network_hostnames.overlay_hostname, None);
    assert_eq!(config.schedule.repair, Duration::from_secs(6000));
    assert_eq!(config.otlp.endpoint.as_deref(), Some("http://collector:4317"));
}

#[test]
fn effective_yaml_annotates_origins() {
    let yaml = "node:\n  maxPeers: 6\nschedule: { repair: 1h }\n";
    let flags = [("bootstrap.peers", "a:1", "--bootstrap")];
    let loaded = load_all(yaml, &[("NODE_DATADIR", "/data # 1")], &flags).unwrap();
    let file = loaded.file.clone().unwrap();
    let written = loaded.to_yaml();
    let file = file.display();
    for line in [
        format!("  maxPeers: 6 # from {file}:2"),
        format!("  repair: 3600s # from {file}:3"),
        "  dataDir: '/data # 1' # from environment variable NODE_DATADIR".to_owned(),
        "  peers: # from flag --bootstrap".to_owned(),
        "  - a:1".to_owned(),
        "  dhtBootstrap: 500s".to_owned(),
    ] {
        assert!(written.lines().any(|other| other == line), "{line}\nis not in\n{written}");
    }
    assert_eq!(load_all(&written, &[], &[]).unwrap().config, loaded.config);
}

/// Generates any valid value of a key, in its environment variable form.
fn any_value(kind: ValueType) -> BoxedStrategy<String> {
    match kind {
        ValueType::Bool => any::<bool>().prop_map(|on| on.to_string()).boxed(),
        ValueType::Count { min, max } | ValueType::Size { min, max } => {
            (min..=max).prop_map(|number| number.to_string()).boxed()
        }
        // Sides of at least 10, so that most generated positions are inside the world.
        ValueType::Real { min_exclusive: true, max, .. } => {
            (10.0..=max).prop_map(|side| side.to_string()).boxed()
        }
        ValueType::Real { max, .. } => {
            (0.0..=max.min(10.0)).prop_map(|real| real.to_string()).boxed()
        }
        ValueType::Duration { min, max } | ValueType::DurationOrNever { min, max } => {
            let range = min.as_nanos() as u64..=max.as_nanos() as u64;
            range.prop_map(|nanos| format!("{nanos}ns")).boxed()
        }
        ValueType::Choice(choices) => {
            proptest::sample::select(choices).prop_map(str::to_owned).boxed()
        }
        ValueType::Text(Syntax::Directory | Syntax::OptionalKey) => "[^\\p{C}]{0,20}".boxed(),
        ValueType::Text(Syntax::Name | Syntax::OptionalName) => "[a-zA-Z0-9._-]{1,64}".boxed(),
        ValueType::Text(Syntax::OptionalHost) => {
            "([a-z0-9]{1,9}\\.[a-z]{2,5}(:[1-9][0-9]{0,3})?)?".boxed()
        }
        ValueType::Text(Syntax::Ip) => {
            any::<std::net::IpAddr>().prop_map(|ip| ip.to_string()).boxed()
        }
        ValueType::Text(Syntax::Durability) => {
            (1..=60_000u32).prop_map(|ms| format!("interval:{ms}ms")).boxed()
        }
        ValueType::List(Syntax::Origin) => "(https://[a-z]{1,9}(:[1-9][0-9]{3})?)?".boxed(),
        ValueType::List(Syntax::Hostname) => "([a-z]{1,9}(,[a-z]{1,9}){0,5})?".boxed(),
        ValueType::List(Syntax::Network) => "(10\\.[1-9]\\.0\\.0(/16)?(,::1)?)?".boxed(),
        // Each needs other keys, so the combination would nearly always be refused.
        ValueType::List(Syntax::Role | Syntax::File) => Just(String::new()).boxed(),
        ValueType::List(_) => {
            "([a-z]{1,9}:[1-9][0-9]{0,3}(,[a-z]{1,9}:[1-9][0-9]{0,3}){0,5})?".boxed()
        }
        ValueType::Text(_) => Just(String::new()).boxed(),
    }
}

#[test]
fn unicode_line_separators_in_a_value_round_trip() {
    for text in ["a\u{2029}b", "a\u{2028}", "\u{2028}\u{2029}a", "a\u{2028} b", "a \u{2029}'b"] {
        let mut config = Config::default();
        config.node.data_dir = Some(format!("/{text}/").into());
        assert_eq!(load_all(&config.to_yaml(), &[], &[]).unwrap().config, config, "{text:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_valid_config_round_trips(
        values in Config::keys().iter().map(|key| any_value(key.kind)).collect::<Vec<_>>(),
        chosen in proptest::collection::vec(any::<bool>(), Config::keys().len()),
    ) {
        let pairs = Config::keys().iter().zip(values).zip(chosen);
        let env: Vars = pairs
            .filter(|((_, value), chosen)| *chosen && !value.is_empty())
            .map(|((key, value), _)| (key.env_name(), value))
            .collect();
        let default_file = "no/such/file.yaml".into();
        let loaded = load(Sources { default_file, ..Sources::new(&env) });
        // Cross-key rules may refuse the combination, but no key may refuse its value.
        match loaded {
            Ok(loaded) => {
                let again = load_all(&loaded.to_yaml(), &[], &[]).unwrap();
                prop_assert_eq!(&again.config, &loaded.config);
                let bare = load_all(&loaded.config.to_yaml(), &[], &[]).unwrap();
                prop_assert_eq!(&bare.config, &loaded.config);
            }
            Err(errors) => {
                let of_rules = |problem: &ConfigProblem| matches!(problem,
                    ConfigProblem::ObjectExceedsRequests { .. } | ConfigProblem::ObjectExceedsOutbox { .. } | ConfigProblem::SamePort { .. } | ConfigProblem::OutsideWorld { .. } | ConfigProblem::Position { .. } | ConfigProblem::Security { .. } | ConfigProblem::Contradiction { .. });
                prop_assert!(errors.problems().iter().all(of_rules), "{}", errors);
            }
        }
    }

    #[test]
    fn loading_arbitrary_yaml_never_panics(yaml in "(node|limits|log|peers|x|: |\\n|  |- |\\{|\\}|\\[|\\]|\"|'|#|&a|\\*a|!!|5|20s|~|,|\\t|é|[ -~]){0,40}") {
        let _ = load_all(&yaml, &[], &[]);
    }
}
