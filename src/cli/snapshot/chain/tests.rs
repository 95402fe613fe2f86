//! Chains against a map of segments, with kills between all steps.

use std::collections::BTreeMap;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    entries::Entry,
    increment::{Counts, Increment},
    *,
};

/// Each segment's version, which is also its value.
type Segments = BTreeMap<String, String>;

/// Returns `None` if the snapshot is killed.
fn take_snapshot(
    dir: &Path,
    segments: &Segments,
    mut chance: impl FnMut() -> bool,
) -> Option<Counts> {
    let chain = Chain::open(dir, None).unwrap();
    let mut increment = Increment::resume(&chain).unwrap().unwrap_or_else(|| {
        let prefixes = ["b:", "a:1", "a:"].map(String::from).into();
        Increment::begin(&chain, Increment::create_objects(&chain).unwrap(), prefixes).unwrap()
    });
    while let Some(prefix) = increment.remaining().prefixes.first() {
        let cursor = increment.remaining().cursor.as_ref();
        let page = Vec::from_iter(
            segments.iter().filter(|(id, _)| id.starts_with(prefix) && Some(*id) > cursor).take(3),
        );
        for &(id, version) in &page {
            let value = if increment.has(id, version).unwrap() { "" } else { version };
            increment
                .add(Entry { id: id.clone(), version: Some(version.clone()), value: value.into() })
                .unwrap();
            (!chance()).then_some(())?;
        }
        increment.end_page(page.get(2).map(|(id, _)| id.to_string()));
        if !chance() {
            increment.checkpoint().unwrap();
        }
    }
    increment.end_listing().unwrap();
    (!chance()).then_some(())?;
    let counts = increment.counts;
    increment.publish().unwrap();
    Some(counts)
}

fn restored(dir: &Path, last: Option<usize>) -> Result<Segments, ChainError> {
    let mut entries = Chain::open(dir, last)?.segments()?;
    let mut segments = Segments::new();
    while let Some(Entry { id, value, .. }) = entries.next_up_to(None)? {
        assert!(segments.insert(id, value).is_none());
    }
    Ok(segments)
}

fn segments(ids: &[&str]) -> Segments {
    ids.iter().map(|id| (id.to_string(), "1".to_owned())).collect()
}

#[test]
fn each_snapshot_of_a_chain_restores_its_segments_despite_kills() {
    for seed in 0..std::env::var("NOMAD_SEEDS").map_or(10, |count| count.parse().unwrap()) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let dir = tempfile::tempdir().unwrap();
        let mut states = vec![Segments::new()];
        for _ in 0..4 {
            let mut segments = states.last().unwrap().clone();
            for _ in 0..rng.random_range(0..30) {
                let id =
                    format!("{}:{}", ["a", "b"][rng.random_range(0..2)], rng.random_range(0..12));
                // A salvaged segment may have an older version.
                match rng.random_range(0..4) {
                    0 => segments.remove(&id),
                    version => segments.insert(id, version.to_string()),
                };
            }
            while take_snapshot(dir.path(), &segments, || rng.random_bool(0.2)).is_none() {
                assert_eq!(restored(dir.path(), None).ok().as_ref(), states.last(), "seed {seed}");
            }
            states.push(segments);
        }
        for (number, segments) in states.iter().enumerate() {
            assert_eq!(restored(dir.path(), Some(number)).unwrap(), *segments, "seed {seed}");
        }
    }
}

#[test]
fn increment_saves_only_the_differences() {
    let dir = tempfile::tempdir().unwrap();
    take_snapshot(dir.path(), &segments(&["a:1", "a:2", "b:9"]), || false);
    let counts = take_snapshot(dir.path(), &segments(&["a:2", "a:3"]), || false);
    assert_eq!(counts, Some(Counts { saved: 1, saved_bytes: 1, unchanged: 1, deleted: 2 }));
}

#[test]
fn gap_truncation_and_corruption_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    for id in ["a:1", "a:2", "a:3"] {
        take_snapshot(dir.path(), &segments(&[id]), || false);
    }
    let assert_refused = |last, text: &str| {
        let error =
            Chain::open(dir.path(), last).and_then(|it| it.segments()).err().unwrap().to_string();
        assert!(error.contains(text), "{error}");
    };
    assert_refused(Some(4), "ends with snapshot 3");
    let path = dir.path().join("002/000000.segments.gz");
    let mut bytes = fs::read(&path).unwrap();
    let checksum_at = bytes.len() - 8;
    bytes[checksum_at] ^= 1;
    fs::write(&path, &bytes).unwrap();
    assert_refused(None, "checksum");
    fs::write(&path, &bytes[..9]).unwrap();
    assert_refused(None, "it has 9 bytes");
    fs::remove_dir_all(dir.path().join("002")).unwrap();
    assert_refused(None, "003: the snapshot before it is missing");
    assert_eq!(restored(dir.path(), Some(1)).unwrap(), segments(&["a:1"]));
}

#[test]
fn manifests_and_entries_match_their_pinned_format() {
    use nomad_doubles::golden::{check_json, samples};
    let manifests = samples::<Manifest>().into_iter().map(|it| serde_json::to_string(&it).unwrap());
    let entries = samples::<Entry>().into_iter().map(|it| serde_json::to_string(&it).unwrap());
    check_json("file-chain", FORMAT, manifests.chain(entries));
}
