//! Searches the bytes of the nodes' files for names and coordinates.
//!
//! A coordinate with over seven decimals is stored as its eight bytes, also in a segment. Journals
//! are not compressed. The lower levels of tables are, but LZ4 retains bytes without repeats as
//! they are.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Read as _,
    ops::Add,
    path::{Path, PathBuf},
    time::Duration,
};

use xxhash_rust::xxh3::xxh3_64;

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster},
    eventually,
};

const MARK_BYTES: usize = 6;
/// Each search reads all files, which would keep a core busy.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);

/// Byte strings that no file has by chance. None has a zero byte.
pub struct Marks(BTreeSet<[u8; MARK_BYTES]>);

/// Returns a coordinate just above 1 whose lowest bytes are a mark of this report.
pub fn marked_coordinate(id: &str, number: i64) -> f64 {
    let hash = xxh3_64(format!("{id}/{number}").as_bytes());
    f64::from_bits(1f64.to_bits() | (hash >> 16) | 0x0101_0101_0101)
}

impl Marks {
    pub fn of_name(name: &str) -> Self {
        Self(name.as_bytes().array_windows().copied().collect())
    }

    pub fn of_coordinates(coordinates: impl IntoIterator<Item = f64>) -> Self {
        let mark = |coordinate: f64| *coordinate.to_le_bytes().first_chunk().unwrap();
        Self(coordinates.into_iter().map(mark).collect())
    }

    /// Waits until each node has all marks, which proves that the search can find them.
    pub async fn wait_until_on_every_disk(&self, cluster: &Cluster) {
        for number in cluster.running() {
            let dir = &cluster.node(number).data_dir;
            let has_all =
                || BTreeSet::from_iter(self.search(dir).into_values().flatten()) == self.0;
            poll(&format!("the marks are in the files of node {number}"), has_all).await;
        }
    }

    pub async fn wait_until_on_no_disk(&self, cluster: &Cluster) {
        let is_clean = || self.search(cluster.dir()).is_empty();
        poll("the marks are in no file of any node", is_clean).await;
    }

    #[track_caller]
    pub fn assert_on_no_disk(&self, cluster: &Cluster) {
        let found = self.search(cluster.dir());
        let counts = BTreeMap::from_iter(found.iter().map(|(file, marks)| (file, marks.len())));
        assert!(counts.is_empty(), "of {} marks, these files have: {counts:#?}", self.0.len());
    }

    #[track_caller]
    pub fn assert_on_some_disk(&self, cluster: &Cluster) {
        assert!(!self.search(cluster.dir()).is_empty(), "no node has any of the marks");
    }

    /// After a rewrite, this proves that the search finds marks in compressed tables too.
    #[track_caller]
    pub fn assert_on_every_disk(&self, cluster: &Cluster) {
        for number in cluster.running() {
            let found = self.search(&cluster.node(number).data_dir);
            assert!(!found.is_empty(), "node {number} has none of the marks");
        }
    }

    /// Returns the files under `dir` that have marks, each with its marks.
    fn search(&self, dir: &Path) -> BTreeMap<PathBuf, BTreeSet<[u8; MARK_BYTES]>> {
        loop {
            let listed = files(dir);
            let mut found = BTreeMap::new();
            for file in &listed {
                let content = read_without_zero_blocks(file);
                let marks = content.array_windows().copied().filter(|it| self.0.contains(it));
                found.insert(file.clone(), BTreeSet::from_iter(marks));
            }
            found.retain(|_, marks| !marks.is_empty());
            // Otherwise a mark may have moved to a file that was not listed.
            if files(dir) == listed {
                return found;
            }
        }
    }
}

impl Add for Marks {
    type Output = Self;

    fn add(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }
}

async fn poll(what: &str, is_reached: impl Fn() -> bool) {
    eventually(what, CONVERGE_TIMEOUT, async || {
        if is_reached() {
            return Some(());
        }
        tokio::time::sleep(SEARCH_INTERVAL).await;
        None
    })
    .await;
}

fn files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_file() { [path].into() } else { files(&path) }).collect()
}

/// Most of a journal is zeros. A file that has been removed counts as empty.
fn read_without_zero_blocks(path: &Path) -> Vec<u8> {
    static ZEROS: [u8; 4096] = [0; 4096];
    let Ok(mut file) = File::open(path) else { return Vec::new() };
    let mut content = Vec::new();
    let mut buffer = vec![0; 32 * ZEROS.len()];
    while let count @ 1.. = file.read(&mut buffer).unwrap() {
        let blocks = buffer[..count].chunks(ZEROS.len());
        content.extend(blocks.filter(|block| !ZEROS.starts_with(block)).flatten());
    }
    content
}
