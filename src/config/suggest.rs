//! "Did you mean" suggestions for misspelt keys.

use super::{
    keys::{self, ConfigKey},
    model::Config,
};

/// Returns the key or section nearest to an unknown dotted path, excluding the sections that
/// contain it.
pub(super) fn key_or_section(unknown: &str) -> &'static str {
    let is_around =
        |section: &str| unknown.strip_prefix(section).is_some_and(|inside| inside.starts_with('.'));
    let sections = keys::sections().into_iter().filter(|section| !is_around(section));
    let paths = Config::keys().iter().map(|key| key.path).chain(sections);
    let unknown = normalize(unknown);
    paths
        .min_by_key(|path| {
            (weighted_distance(&unknown, &normalize(path)), path.matches('.').count())
        })
        .expect("the table of keys is not empty")
}

/// Returns the edit distance, discounted for the right name in the wrong section and for a partial
/// name in the right one.
fn weighted_distance(unknown: &str, known: &str) -> usize {
    let (unknown_section, unknown_name) = unknown.rsplit_once('.').unwrap_or(("", unknown));
    let (section, name) = known.rsplit_once('.').unwrap_or(("", known));
    let letters = distance(unknown_name, name);
    let is_half = unknown_name.len() >= 4 && name.contains(unknown_name);
    let in_section = match unknown_section == section {
        true if is_half => letters.min(1),
        true => letters,
        false if letters <= name.len() / 4 => letters * 2 + 2,
        false => usize::MAX,
    };
    in_section.min(distance(unknown, known))
}

/// Returns the edit distance and the key in `section` whose environment variable is nearest to
/// `name`.
pub(super) fn variable(name: &str, section: &str) -> (usize, &'static ConfigKey) {
    let bare = |text: &str| normalize(text).replace('.', "");
    let name = bare(name);
    Config::keys()
        .iter()
        .filter(|key| key.path.starts_with(section))
        .map(|key| (distance(&name, &bare(key.path)), key))
        .min_by_key(|(letters, _)| *letters)
        .expect("a section has keys")
}

/// Removes the usual sources of typos: case, `_` and `-`.
fn normalize(path: &str) -> String {
    path.chars().filter(|letter| !"_-".contains(*letter)).flat_map(char::to_lowercase).collect()
}

/// Returns the Levenshtein distance.
fn distance(from: &str, to: &str) -> usize {
    // Longer inputs are not typos, and the cost is the product of the lengths.
    if from.len() > 128 { from.len() } else { strsim::levenshtein(from, to) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_suggest_intended_key() {
        for (unknown, meant) in [
            ("node.maxPeer", "node.maxPeers"),
            ("node.max_peers", "node.maxPeers"),
            ("maxPeers", "node.maxPeers"),
            ("node.replicationFactor", "node.storage.replicationFactor"),
            ("node.storage.replication-factor", "node.storage.replicationFactor"),
            ("node.storage.mode", "node.storage.storageMode"),
            ("storage", "node.storage"),
            ("Node", "node"),
            ("shedule", "schedule"),
            ("node.lisen", "node.listen"),
            ("node.x", "node.position.x"),
            ("schedule.repairs", "schedule.repair"),
            ("limits.headTimeout", "limits.headerTimeout"),
        ] {
            assert_eq!(key_or_section(unknown), meant, "{unknown}");
        }
    }

    #[test]
    fn unrelated_name_still_gets_suggestion() {
        assert!(!key_or_section(&"x".repeat(10_000)).is_empty());
    }
}
