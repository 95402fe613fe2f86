//! Rules of the source tree: which crate may import which, a pure core, supervised tasks, and no
//! placeholders.

use std::{collections::BTreeMap, fs, path::Path};

use crate::{root, sources};

/// The workspace crates that each crate may depend on. Its tests may use more.
const ALLOWED_IMPORTS: [(&str, &[&str]); 15] = [
    ("core", &[]),
    ("ports", &["core"]),
    ("config", &["core"]),
    ("security", &["core", "ports", "config"]),
    ("telemetry", &["core", "config"]),
    ("proto", &[]),
    ("storage", &["core", "ports"]),
    // It shares with the store only the code that opens fjall.
    ("consensus", &["core", "ports", "storage"]),
    ("network", &["core", "ports", "proto", "security"]),
    ("runtime", &["core", "ports", "telemetry"]),
    ("actors", &["core", "ports", "runtime"]),
    ("service", &["core", "ports", "runtime", "actors", "telemetry"]),
    ("api", &["core", "ports", "config", "runtime", "actors", "service", "proto", "security"]),
    (
        "node",
        &[
            "core",
            "ports",
            "config",
            "security",
            "runtime",
            "actors",
            "storage",
            "consensus",
            "network",
            "service",
            "api",
            "telemetry",
        ],
    ),
    (
        "cli",
        &["core", "ports", "config", "api", "node", "proto", "telemetry", "security", "client"],
    ),
];

/// The modules of `core`. Each imports only those before it.
const CORE_LAYERS: [&str; 35] = [
    "model",
    "filter",
    "state_machine",
    "boot",
    "world",
    "hold",
    "access",
    "group",
    "position",
    "network",
    "replicated_set",
    "revocation",
    "balance",
    "history",
    "trigger",
    "register",
    "home",
    "history_jobs",
    "ledger",
    "overlay",
    "repair",
    "write",
    "session",
    "tracker",
    "order",
    "outbox",
    "transaction",
    "live",
    "network_node",
    "spatial",
    "feed",
    "read",
    "salvage",
    "watch",
    "membership",
];

/// The modules of `actors`. Each imports only those before it.
const ACTOR_LAYERS: [&str; 36] = [
    "group_view",
    "rpc",
    "shared",
    "messages",
    "handles",
    "home_path",
    "write_order",
    "conflicts",
    "register_client",
    "replicated_set",
    "peer_links",
    "network_table",
    // No other module imports these.
    "balancer",
    "expiry",
    "feed",
    "group_table",
    "held_copies",
    "homes",
    "ledger",
    "live_positions",
    "local_store",
    "losses",
    "membership",
    "outbox",
    "overlay",
    "position_updater",
    "publisher",
    "repair_sweeper",
    "replica_reader",
    "replica_writer",
    "revocations",
    "settler",
    "starts",
    "transactions",
    "triggers",
    "watcher",
];

/// The modules of `service`. Each imports only those before it.
const SERVICE_LAYERS: [&str; 32] = [
    "durability",
    "latency",
    "options",
    "refusals",
    "error",
    "idempotency",
    "response_budget",
    "shape_input",
    "geofence_cache",
    // What the requests of a node share.
    "reads",
    "writes",
    "group_requests",
    "world_map",
    "wiring",
    "handles",
    "node_service",
    "group_switch",
    // One request.
    "call",
    "access",
    "network",
    "execute",
    "batch",
    "realtime",
    "transactions",
    "leave",
    "listing",
    "spatial",
    "triggers",
    "history",
    "backup",
    "admin",
    "legacy_tier_migration",
];

/// The part of a file before its tests: tests may use anything.
fn without_tests(text: &str) -> &str {
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text)
}

fn is_test_file(path: &Path) -> bool {
    let mut parts = path.strip_prefix(root()).unwrap().iter().filter_map(|part| part.to_str());
    parts.any(|part| matches!(part, "tests.rs" | "tests" | "sim") || part.starts_with("test_"))
}

#[test]
fn crates_import_only_allowed_crates() {
    for (crate_name, allowed) in ALLOWED_IMPORTS {
        let path = root().join("src").join(crate_name).join("Cargo.toml");
        let text = fs::read_to_string(&path).unwrap();
        let (_, shipped) = text.split_once("[dependencies]").unwrap();
        let shipped = shipped.split("\n[").next().unwrap();
        let imports = shipped.lines().filter_map(|line| {
            let (name, _) = line.strip_prefix("nomad-")?.split_once('.')?;
            Some(name)
        });
        let wrong: Vec<_> = imports.filter(|import| !allowed.contains(import)).collect();
        assert!(wrong.is_empty(), "{} imports {wrong:?}", path.display());
    }
}

#[test]
fn every_source_folder_is_a_known_crate() {
    let crate_names: Vec<_> = ALLOWED_IMPORTS.iter().map(|(crate_name, _)| *crate_name).collect();
    for entry in fs::read_dir(root().join("src")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        assert!(
            crate_names.contains(&name) || ["lib.rs", "main.rs"].contains(&name),
            "{name} is not a known crate"
        );
    }
}

/// Returns the first segments of a path, or of the paths in a `use` tree.
fn first_segments(tree: &str) -> Vec<&str> {
    let mut starts = vec![0];
    if tree.starts_with('{') {
        let mut depth = 0;
        for (at, letter) in tree.char_indices() {
            depth += i32::from(letter == '{') - i32::from(letter == '}');
            match (depth, letter) {
                (0, _) => break,
                (1, '{' | ',') => starts.push(at + 1),
                _ => {}
            }
        }
    }
    let is_end = |letter: char| !letter.is_alphanumeric() && letter != '_';
    starts.into_iter().filter_map(|at| tree[at..].trim_start().split(is_end).next()).collect()
}

/// Returns the module of each type and constant that a crate's `lib.rs` exports from one.
fn exports(folder: &Path) -> BTreeMap<String, String> {
    let text = fs::read_to_string(folder.join("lib.rs")).unwrap();
    let tree = text.split("pub use self::{\n").nth(1).and_then(|it| it.split("\n};").next());
    let mut exports = BTreeMap::new();
    let mut module = "";
    for line in tree.unwrap_or_default().lines() {
        let mut words =
            line.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|it| !it.is_empty());
        if !line.starts_with("     ") {
            module = words.next().unwrap_or(module);
        }
        let names = words.filter(|word| word.starts_with(char::is_uppercase));
        exports.extend(names.map(|name| (name.to_owned(), module.to_owned())));
    }
    exports
}

/// Returns the imports with which a crate's module reaches a later one of `layers`.
fn upward_imports(crate_name: &str, layers: &[&str]) -> Vec<String> {
    let folder = root().join("src").join(crate_name);
    let exports = exports(&folder);
    let layer = |name: &str| {
        let module = exports.get(name).map_or(name, String::as_str);
        layers.iter().position(|it| *it == module)
    };
    let mut wrong = Vec::new();
    for path in sources(&folder) {
        let name = path.strip_prefix(&folder).unwrap().to_str().unwrap().trim_end_matches(".rs");
        let is_for_tests = is_test_file(&path) || name.ends_with("_tests");
        if is_for_tests || ["lib", "fixtures", "golden"].contains(&name) {
            continue;
        }
        let name = name.trim_end_matches("/mod");
        let own = layer(name.split('/').next().unwrap());
        assert!(own.is_some(), "add the module of {name} to the layers of {crate_name}");
        let text = fs::read_to_string(&path).unwrap();
        let code = without_tests(&text).lines().filter_map(|line| line.split("//").next());
        let code =
            code.collect::<String>().replace(&"super::".repeat(name.split('/').count()), "crate::");
        let imports = code.split("crate::").skip(1).flat_map(first_segments);
        wrong.extend(imports.filter(|it| layer(it) > own).map(|it| format!("{name} imports {it}")));
    }
    wrong
}

#[test]
fn core_modules_have_no_import_cycle() {
    assert_eq!(first_segments("{a::{b, c}, d}; e"), ["", "a", "d"]);
    let wrong = upward_imports("core", &CORE_LAYERS);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn actor_modules_have_no_import_cycle() {
    let wrong = upward_imports("actors", &ACTOR_LAYERS);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let mut reversed = ACTOR_LAYERS;
    reversed.reverse();
    assert!(upward_imports("actors", &reversed).contains(&"outbox imports messages".to_owned()));
}

#[test]
fn service_modules_have_no_import_cycle() {
    let wrong = upward_imports("service", &SERVICE_LAYERS);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let mut reversed = SERVICE_LAYERS;
    reversed.reverse();
    assert!(upward_imports("service", &reversed).contains(&"leave imports ServiceCall".to_owned()));
}

#[test]
fn core_is_pure() {
    let banned = [
        "async ",
        "std::fs",
        "std::net",
        "SystemTime",
        "Instant",
        "tokio::",
        "tracing::",
        // Generators are seeded from an argument.
        "rand::rng",
        "rand::random",
        "thread_rng",
        "make_rng",
        "SysRng",
    ];
    let mut wrong = Vec::new();
    for path in sources(&root().join("src/core")) {
        // These files are compiled only for tests.
        if is_test_file(&path) {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        for (number, line) in without_tests(&text).lines().enumerate() {
            let code = line.split("//").next().unwrap_or("");
            let mut words = code.split(|c: char| !c.is_alphanumeric() && c != '_');
            if banned.iter().any(|word| code.contains(word)) || words.any(|word| word == "await") {
                wrong.push(format!("{}:{}: {line}", path.display(), number + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn tree_has_no_debug_or_placeholder_macros() {
    let banned = [
        concat!("dbg", "!("),
        concat!("todo", "!("),
        concat!("unimplemented", "!("),
        concat!("#[", "ignore"),
    ];
    let mut wrong = Vec::new();
    for dir in ["src", "tests", "benches", "examples"] {
        for path in sources(&root().join(dir)) {
            let text = fs::read_to_string(&path).unwrap();
            for (number, line) in text.lines().enumerate() {
                if banned.iter().any(|word| line.contains(word)) {
                    wrong.push(format!("{}:{}: {line}", path.display(), number + 1));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn main_only_starts_cli() {
    let text = fs::read_to_string(root().join("src/main.rs")).unwrap();
    assert!(text.lines().count() <= 60);
}

/// A task of an actor is spawned in its `TaskScope`, so that a panic restarts the actor.
#[test]
fn actors_spawn_no_unsupervised_tasks() {
    // It delays one log line, on behalf of a link and not of an actor.
    let exception = "rpc/member_filter.rs";
    let mut wrong = Vec::new();
    for dir in ["src/actors", "src/service", "src/node"] {
        for path in sources(&root().join(dir)) {
            let text = fs::read_to_string(&path).unwrap();
            let spawns = without_tests(&text).contains("tokio::spawn(");
            if spawns && !is_test_file(&path) && !path.ends_with(exception) {
                wrong.push(path);
            }
        }
    }
    assert!(wrong.is_empty(), "use `cx.tasks` in place of `tokio::spawn` in {wrong:?}");
}

/// The filter `long_` selects the long tests, and would miss one with another name.
#[test]
fn skipped_tests_are_named_long() {
    let mut count = 0;
    for path in ["src", "tests"].into_iter().flat_map(|dir| sources(&root().join(dir))) {
        let text = fs::read_to_string(&path).unwrap();
        for (at, _) in text.match_indices(concat!("skip_long()", " {")) {
            let (_, test) = text[..at].rsplit_once("fn ").unwrap();
            assert!(test.starts_with("long_"), "{}: {test}", path.display());
            count += 1;
        }
    }
    assert!(count > 0);
}
