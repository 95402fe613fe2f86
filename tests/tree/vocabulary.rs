//! The project uses the field's terms. These tests keep the words that they replaced out of the tree.

use std::{collections::BTreeSet, fs, path::PathBuf};

use crate::{files, root};

/// Words that may appear nowhere, with the term to use.
const RETIRED: &[(&str, &str)] = &[
    ("ancestry", "version vector"),
    ("arrange arranged arranges arranging", "change the Raft membership"),
    ("beat beats", "heartbeat"),
    ("birth births born unborn", "creation"),
    ("bookkeeper bookkeepers", "ledger sync"),
    ("burial burials buried buries bury burying", "tombstone garbage collection"),
    ("census", "actor registry"),
    ("consent consents", "pre-vote"),
    ("deed deeds", "group credentials"),
    ("desk desks", "coordinator or service"),
    ("door doors", "RPC handler"),
    ("errand errands", "cross-group operation"),
    ("farewell", "drain"),
    ("heir heirs", "transfer target or successor"),
    ("intruder intruders stranger strangers", "non-member or unknown peer"),
    ("kit kits", "actor system"),
    ("life", "generation"),
    ("mend mended mending mends", "repair"),
    ("mistake mistakes", "planted bug or error"),
    ("news", "completion"),
    ("outlived", "expired"),
    ("owe owed owes", "completion guard"),
    ("parcel parcels", "transfer payload"),
    ("parted", "concurrent"),
    ("retirement", "fencing"),
    ("room rooms", "crate, space or capacity"),
    ("roster rosters", "known peers"),
    ("seat seated seats unseated", "member entry"),
    ("shelf", "environment"),
    ("sighting sightings", "liveness observation"),
    ("spared sparing", "skipped or log limiter"),
    ("stance stances tenure tenures", "ownership"),
    ("survey surveyed surveys", "scan or inventory"),
    ("teller tellers", "broadcaster"),
    ("unite united unites uniting", "merge"),
    ("vitals", "actor stats"),
    ("waste", "reclaimable space"),
    ("whence", "provenance"),
    ("witness witnesses", "boot marker or verifier"),
    ("yardstick yardsticks", "baseline"),
];

/// Ordinary English words that may appear in sentences, but not in Rust identifiers.
const RETIRED_IN_IDENTIFIERS: &[(&str, &str)] = &[
    ("answer answered answering answers", "response"),
    ("beyond", "remote"),
    ("carried carries carry carrying", "salvage, transfer or execute"),
    ("figure figures", "metrics or stats"),
    ("hand", "in flight or handoff"),
    ("heard said told", "sent or received"),
    ("kept", "persisted"),
    ("notice notices", "notification"),
    ("offer offered offers", "advertisement or proposal"),
    ("place places", "position, slot or cursor"),
    ("question questions", "request"),
    ("standing", "status"),
];

/// Names that cannot change, with the file or folder in which they may appear.
const PINNED: &[(&str, &str)] = &[
    // Messages and fields of the released protos.
    ("proto/Link.proto", "Beat beat STRANGER"),
    ("src/network/link", "Answer Beat beat kept Notice Stranger"),
    ("tests/simulation/links.rs", "beat Notice"),
    ("src/api/grpc", "answers"),
    // Fields and schemas of the REST API.
    ("src/api/metrics/storage.rs", "kept_for kept_tombstones"),
    ("src/api/rest", "answers kept PlaceItem PlacePage"),
    ("src/api/status.rs", "requests_in_hand"),
    // Deprecated items of the library.
    ("src/lib.rs", "PlacesAnswer"),
    ("src/node/client_api.rs", "find_places"),
    // A method of a trait of rustls.
    ("src/security/tls.rs", "offer_client_auth"),
    // Keys of log lines.
    ("src/actors/network_table/mod.rs", "said_at"),
    ("src/consensus/leader_transfer.rs", "answer"),
    ("src/network/overlay/event_loop.rs", "places"),
    ("src/service/conflicts.rs", "is_kept"),
    ("src/telemetry/lib.rs", "place"),
    // A key in the Raft store, a key of a bench report, a step of a script, and DNS terms.
    ("src/consensus/store.rs", "x01deed"),
    ("benches/ratio.rs", "yardstick"),
    ("tests/network/README.md", "life"),
    ("src/network/overlay/mdns.rs", "add_answer answers"),
];

/// Files that hold released names: fixtures of past releases, and this list.
const EXEMPT: &[&str] = &[
    "tests/compat/clients",
    "tests/compat/library",
    "tests/compat/releases",
    "tests/tree/vocabulary.rs",
];

/// Splits a snake case, camel case or upper case name into its words, in lower case.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut is_after_lowercase = false;
    for c in name.chars() {
        if c.is_uppercase() && is_after_lowercase {
            spaced.push(' ');
        }
        is_after_lowercase = c.is_lowercase();
        spaced.push(if c.is_alphabetic() { c.to_ascii_lowercase() } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

/// Returns a message for each name in `text` that holds one of the `retired` words.
fn violations(path: &str, text: &str, retired: &[(&str, &str)]) -> Vec<String> {
    let names: BTreeSet<_> = text.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    let check = |name: &str| {
        let words = words(name);
        let is_used =
            |forms: &str| forms.split(' ').any(|form| words.iter().any(|word| word == form));
        let (_, term) = retired.iter().find(|(forms, _)| is_used(forms))?;
        Some(format!("`{name}`: say {term}"))
    };
    let is_pinned = |name: &str| {
        PINNED.iter().any(|(prefix, names)| {
            path.starts_with(prefix) && names.split(' ').any(|pinned| pinned == name)
        })
    };
    names.into_iter().filter(|name| !is_pinned(name)).filter_map(check).collect()
}

/// Returns Rust source without its line comments and string literals.
fn without_prose(source: &str) -> String {
    let mut code = String::new();
    let mut rest = source;
    while let Some(c) = rest.chars().next() {
        let skip_to = |end: &str, from: usize| {
            rest[from..].find(end).map_or(rest.len(), |at| from + at + end.len())
        };
        let skipped = match c {
            '/' if rest.starts_with("//") => skip_to("\n", 0),
            'r' if rest.starts_with("r#\"") => skip_to("\"#", 3),
            '\'' if rest.starts_with("'\"'") => 3,
            '"' => {
                let mut is_escaped = true;
                let is_end = |c| {
                    let was_escaped = std::mem::take(&mut is_escaped);
                    is_escaped = c == '\\' && !was_escaped;
                    c == '"' && !was_escaped
                };
                rest.find(is_end).map_or(rest.len(), |at| at + 1)
            }
            _ => 0,
        };
        code.push(if skipped == 0 { c } else { ' ' });
        rest = &rest[skipped.max(c.len_utf8())..];
    }
    code
}

fn assert_no_violations(extensions: &[&str], check: impl Fn(&str, &str) -> Vec<String>) {
    let is_checked =
        |path: &PathBuf| !EXEMPT.iter().any(|exempt| path.starts_with(root().join(exempt)));
    let mut wrong = Vec::new();
    for path in files(&root(), extensions).into_iter().filter(is_checked) {
        let name = path.strip_prefix(root()).unwrap().display().to_string();
        let found = check(&name, &fs::read_to_string(&path).unwrap())
            .into_iter()
            .chain(check(&name, &name));
        wrong.extend(found.map(|violation| format!("{name}: {violation}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn tree_has_no_retired_word() {
    let extensions = ["rs", "md", "proto", "toml", "yaml", "yml", "sh", "html"];
    assert_no_violations(&extensions, |path, text| violations(path, text, RETIRED));
}

#[test]
fn identifiers_have_no_retired_word() {
    assert_no_violations(&["rs"], |path, source| {
        violations(path, &without_prose(source), RETIRED_IN_IDENTIFIERS)
    });
}

#[test]
fn retired_words_are_found_in_every_case_but_not_inside_other_words() {
    let found = violations(
        "src/x.rs",
        "HomeErrand, SEATS_MAX, a door; heartbeat, indeed, lifecycle",
        RETIRED,
    );
    let expected = [
        "`HomeErrand`: say cross-group operation",
        "`SEATS_MAX`: say member entry",
        "`door`: say RPC handler",
    ];
    assert_eq!(found, expected);
}

#[test]
fn comments_and_strings_are_not_identifiers() {
    let source = "a // b\n\"c \\\" d\\\\\" e '\"' r#\"f \" g\"# h";
    assert_eq!(words(&without_prose(source)), ["a", "e", "h"]);
}
