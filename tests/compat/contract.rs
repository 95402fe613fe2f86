//! An interface as a flat map, so that one comparison serves all interfaces.

use std::{collections::BTreeMap, path::Path};

use crate::{RELEASES, release_dir};

/// What an interface offers: each item with its value, which is empty if the item only has to exist.
pub type Contract = BTreeMap<String, String>;

/// Asserts that `current` has every item of every release. Where two releases give an item
/// different values, the later one stands.
#[track_caller]
pub fn assert_contains_releases(current: &Contract, load: impl Fn(&Path) -> Contract) {
    let mut released = BTreeMap::new();
    for release in RELEASES {
        let contract = load(&release_dir(release));
        assert!(!contract.is_empty(), "nothing was parsed for {release}");
        released.extend(contract.into_iter().map(|(item, value)| (item, (release, value))));
    }
    let broken = released.iter().filter_map(|(item, (release, value))| match current.get(item) {
        None => Some(format!("{item}: offered by {release}, missing now")),
        Some(now) if now != value => Some(format!("{item}: {value} in {release}, {now} now")),
        Some(_) => None,
    });
    let broken: Vec<_> = broken.collect();
    assert!(broken.is_empty(), "released items changed:\n{}", broken.join("\n"));
}
