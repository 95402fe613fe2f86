//! Per-node wall clocks that a test can set, using libfaketime (`apt-get install faketime`). The
//! monotonic clock is unaffected, as on a real machine.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tempfile::TempDir;

use crate::support::node::Builder;

/// The clocks of some nodes.
pub struct Clocks {
    library: PathBuf,
    dir: TempDir,
}

impl Clocks {
    /// Returns `None`, after reporting the skip, if libfaketime is missing. `NOMAD_FAKETIME`
    /// overrides the library's path.
    pub fn new() -> Option<Self> {
        let usual = || {
            let roots = fs::read_dir("/usr/lib").ok()?.flatten();
            let mut at = roots.map(|dir| dir.path().join("faketime/libfaketimeMT.so.1"));
            at.find(|path| path.exists())
        };
        let named = std::env::var_os("NOMAD_FAKETIME").map(PathBuf::from);
        let Some(library) = named.or_else(usual) else {
            nomad_doubles::skip_test("libfaketime is missing: apt-get install faketime");
            return None;
        };
        assert!(library.exists(), "NOMAD_FAKETIME={}: there is no such file", library.display());
        Some(Self { library, dir: TempDir::new().unwrap() })
    }

    fn file(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("clock-{node}"))
    }

    /// Configures a node to use its fake clock, initially without offset.
    pub fn with_clock(&self, node: usize, builder: Builder) -> Builder {
        self.set(node, 0);
        builder
            .env("LD_PRELOAD", self.library.display())
            .env("FAKETIME_TIMESTAMP_FILE", self.file(node).display())
            .env("FAKETIME_NO_CACHE", 1)
            .env("FAKETIME_DONT_FAKE_MONOTONIC", 1)
            .env("DONT_FAKE_MONOTONIC", 1)
    }

    /// Sets a node's offset from the real time.
    pub fn set(&self, node: usize, seconds: i64) {
        // Rename, so that the node never reads a half-written file.
        let new: &Path = &self.dir.path().join("new");
        fs::write(new, format!("{seconds:+}\n")).unwrap();
        fs::rename(new, self.file(node)).unwrap();
    }
}
