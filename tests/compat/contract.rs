//! An interface as a flat map, so that one comparison serves all interfaces.

use std::collections::BTreeMap;

/// What an interface offers: each item with its value, which is empty if the item only has to exist.
pub type Contract = BTreeMap<String, String>;

/// Returns whether `item` is `whole` or a part of it. A part's name continues after a space or a dot.
pub fn is_part_of(item: &str, whole: &str) -> bool {
    item.strip_prefix(whole).is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '.']))
}

/// Describes each released item that is missing or changed although `removed` does not name it, and
/// each entry of `removed` that excuses nothing.
fn violations(current: &Contract, released: &Contract, removed: &[&str]) -> Vec<String> {
    let broken: Vec<_> =
        released.iter().filter(|(item, value)| current.get(*item) != Some(*value)).collect();
    let mut violations = Vec::new();
    for (item, value) in &broken {
        if !removed.iter().any(|whole| is_part_of(item, whole)) {
            violations.push(match current.get(*item) {
                None => format!("{item}: missing now"),
                Some(now) => format!("{item}: {value} in the release, {now} now"),
            });
        }
    }
    for whole in removed {
        if !broken.iter().any(|(item, _)| is_part_of(item, whole)) {
            violations.push(format!("{whole}: listed as removed, but nothing of it has changed"));
        }
    }
    violations
}

/// Asserts that `current` has every item of the release, apart from exactly those in `removed`.
#[track_caller]
pub fn assert_contains_release(current: &Contract, released: &Contract, removed: &[&str]) {
    assert!(!released.is_empty(), "nothing was parsed for the release");
    let violations = violations(current, released, removed);
    assert!(violations.is_empty(), "released items changed:\n{}", violations.join("\n"));
}

#[test]
fn violations_are_unlisted_changes_and_idle_removals() {
    let contract = |items: &[(&str, &str)]| -> Contract {
        items.iter().map(|(item, value)| ((*item).to_owned(), (*value).to_owned())).collect()
    };
    let released = contract(&[("get", ""), ("get limit", "1"), ("getter", "")]);
    let cases = [
        (contract(&[("get", ""), ("get limit", "1"), ("getter", ""), ("new", "")]), vec![], 0),
        (contract(&[("get", ""), ("get limit", "2"), ("getter", "")]), vec![], 1),
        (contract(&[("getter", "")]), vec![], 2),
        (contract(&[("getter", "")]), vec!["get"], 0),
        (contract(&[]), vec!["get"], 1),
        (released.clone(), vec!["get"], 1),
    ];
    for (current, removed, count) in cases {
        let found = violations(&current, &released, &removed);
        assert_eq!(found.len(), count, "{current:?} without {removed:?}: {found:?}");
    }
}
