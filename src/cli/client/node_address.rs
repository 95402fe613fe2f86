//! Finds a command's target node: the one specified, else the lowest-numbered one running in the
//! working directory, else the first one of a `nomad dev` that was started there. The packaged command then tries the package's node.
//!
//! A serving node writes `addresses.json` to its data directory. A killed node leaves the file
//! behind, so it counts only while its process is alive.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use rustix::{
    io::Errno,
    process::{Pid, test_kill_process},
};
use serde::Deserialize;

use crate::{args::ConnectionArgs, bench::RestBase, error::CliError, output::format::print_status};

/// Parent of the default data directories.
const DATA_ROOT: &str = "nomad-data";
/// The link in [`DATA_ROOT`] to the data directory of a running `nomad dev`.
const DEV_LINK: &str = "dev";
/// The name of the command in the packages, and the data directory of their systemd unit.
const PACKAGED_COMMAND: &str = "nomad-store";
const PACKAGED_DATA_DIR: &str = "/var/lib/nomad-store";

/// Contents of a running node's `addresses.json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Addresses {
    pub pid: i32,
    /// `host:port` of its REST listener.
    pub rest: String,
    /// `host:port` of its storage listener.
    pub storage: String,
}

/// Finds the node's REST listener. Flags take precedence over the environment (`nomad_url`).
pub(crate) fn find(
    connection: &ConnectionArgs,
    nomad_url: Option<OsString>,
    cwd: &Path,
) -> Result<RestBase, CliError> {
    if let Some(url) = &connection.url {
        return Ok(url.clone());
    }
    if connection.data_dir.is_none()
        && let Some(url) = nomad_url.filter(|url| !url.is_empty())
    {
        return url.to_string_lossy().parse().map_err(CliError::BadUrl);
    }
    let (dir, addresses) = running_or(connection.data_dir.as_deref(), cwd, packaged_data_dir())?;
    if connection.data_dir.is_none()
        && let Some(killed) = killed_before(&dir)
    {
        let (killed, chosen) = (killed.display(), dir.display());
        print_status(&format!("the node in {killed} was killed, so the one in {chosen} is asked"));
    }
    let base = format!("http://{}", addresses.rest).parse().map_err(|problem| {
        CliError::NoNodeIn { dir, reason: format!("its addresses.json is damaged: {problem}") }
    })?;
    Ok(RestBase { scheme: None, ..base })
}

/// Returns the data directory of the package's node, if this is the package's command.
pub(crate) fn packaged_data_dir() -> Option<&'static Path> {
    let is_packaged = std::env::current_exe().is_ok_and(|path| path.ends_with(PACKAGED_COMMAND));
    is_packaged.then_some(Path::new(PACKAGED_DATA_DIR))
}

/// Returns the directory and addresses of the node running in `data_dir`, else of the
/// lowest-numbered one under `cwd`.
pub(crate) fn running(
    data_dir: Option<&Path>,
    cwd: &Path,
) -> Result<(PathBuf, Addresses), CliError> {
    if let Some(dir) = data_dir {
        let dir = cwd.join(dir);
        return match read(&dir) {
            Ok(addresses) => Ok((dir, addresses)),
            Err(reason) => Err(CliError::NoNodeIn { dir, reason }),
        };
    }
    let root = cwd.join(DATA_ROOT);
    let found = first_running(&root).or_else(|| first_running(&root.join(DEV_LINK)));
    found.ok_or(CliError::NoNode { dir: root })
}

/// Like [`running`], but tries `fallback` last, if that exists. Only root can follow the link that systemd puts there.
fn running_or(
    data_dir: Option<&Path>,
    cwd: &Path,
    fallback: Option<&Path>,
) -> Result<(PathBuf, Addresses), CliError> {
    match (running(data_dir, cwd), fallback.filter(|dir| dir.symlink_metadata().is_ok())) {
        (Err(CliError::NoNode { .. }), Some(dir)) => running(Some(dir), cwd),
        (found, _) => found,
    }
}

fn first_running(root: &Path) -> Option<(PathBuf, Addresses)> {
    numbered(root).into_iter().find_map(|dir| {
        let addresses = read(&dir).ok()?;
        Some((dir, addresses))
    })
}

/// Makes the nodes of `nomad dev` known to other commands, until it is dropped.
pub(crate) struct DevLink {
    root: PathBuf,
    has_created_root: bool,
}

impl DevLink {
    /// Links to the parent of the nodes' directories. Returns `None` if commands in `cwd` find
    /// another node, or if `cwd` is not writable.
    pub(crate) fn create(cwd: &Path, nodes_dir: &Path) -> Option<Self> {
        if running(None, cwd).is_ok() {
            return None;
        }
        let (root, target) = (cwd.join(DATA_ROOT), nodes_dir.canonicalize().ok()?);
        let (has_created_root, path) = (std::fs::create_dir(&root).is_ok(), root.join(DEV_LINK));
        if path.is_symlink() {
            // Left by a `nomad dev` that was killed.
            std::fs::remove_file(&path).ok()?;
        }
        std::os::unix::fs::symlink(target, path).ok()?;
        Some(Self { root, has_created_root })
    }
}

impl Drop for DevLink {
    fn drop(&mut self) {
        // Best effort: a link to nodes that have ended is ignored.
        let _ = std::fs::remove_file(self.root.join(DEV_LINK));
        if self.has_created_root {
            let _ = std::fs::remove_dir(&self.root);
        }
    }
}

/// The first lower-numbered directory that a killed node has left behind.
fn killed_before(dir: &Path) -> Option<PathBuf> {
    let before = numbered(dir.parent()?).into_iter().take_while(|other| other != dir);
    before.into_iter().find(|other| other.join("addresses.json").exists())
}

/// The `node-N` directories, sorted by N.
fn numbered(root: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root).into_iter().flatten().flatten();
    let mut dirs: Vec<(u64, PathBuf)> = entries
        .filter_map(|entry| {
            let number = entry.file_name().to_str()?.strip_prefix("node-")?.parse().ok()?;
            Some((number, entry.path()))
        })
        .collect();
    dirs.sort();
    dirs.into_iter().map(|(_, dir)| dir).collect()
}

/// The addresses of the node running in `dir`, or the reason why there is none.
fn read(dir: &Path) -> Result<Addresses, String> {
    let text = std::fs::read(dir.join("addresses.json"))
        .map_err(|error| format!("its addresses.json: {error}"))?;
    let addresses: Addresses = serde_json::from_slice(&text)
        .map_err(|error| format!("its addresses.json is damaged: {error}"))?;
    match is_alive(addresses.pid) {
        true => Ok(addresses),
        false => Err(format!("its process {} has ended", addresses.pid)),
    }
}

fn is_alive(pid: i32) -> bool {
    // Zero and negative ids denote process groups.
    let Some(pid) = Pid::from_raw(pid).filter(|pid| pid.as_raw_nonzero().get() > 0) else {
        return false;
    };
    // `EPERM` means that the process exists but belongs to another user.
    matches!(test_kill_process(pid), Ok(()) | Err(Errno::PERM))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// An unused process id: above Linux's maximum.
    const DEAD_PID: i32 = i32::MAX;

    fn node(root: &Path, name: &str, pid: i32, port: u16) {
        let dir = root.join(name);
        std::fs::create_dir_all(&dir).unwrap();
        let text = format!(
            r#"{{"pid":{pid},"nodeId":"n","rest":"127.0.0.1:{port}","peer":"p","storage":"s"}}"#
        );
        std::fs::write(dir.join("addresses.json"), text).unwrap();
    }

    fn connection(url: Option<&str>, data_dir: Option<&str>) -> ConnectionArgs {
        ConnectionArgs {
            url: url.map(|url| url.parse().unwrap()),
            data_dir: data_dir.map(Into::into),
            timeout: Duration::from_secs(1),
            credentials: Default::default(),
        }
    }

    #[test]
    fn packaged_node_is_chosen_only_if_none_runs_in_the_working_directory() {
        let (cwd, me) = (tempfile::tempdir().unwrap(), std::process::id() as i32);
        let packaged = cwd.path().join("packaged");
        let found =
            || running_or(None, cwd.path(), Some(&packaged)).map(|(_, addresses)| addresses.rest);
        assert!(matches!(found(), Err(CliError::NoNode { .. })));
        node(cwd.path(), "packaged", me, 1);
        assert_eq!(found().unwrap(), "127.0.0.1:1");
        node(&cwd.path().join(DATA_ROOT), "node-0", me, 2);
        assert_eq!(found().unwrap(), "127.0.0.1:2");
    }

    #[test]
    fn lowest_running_node_is_chosen() {
        let cwd = tempfile::tempdir().unwrap();
        let me = std::process::id() as i32;
        for (name, pid, port) in [
            ("nomad-data/node-0", DEAD_PID, 1),
            ("nomad-data/node-10", me, 10),
            ("nomad-data/node-9", me, 9),
            ("nomad-data/node-1", 0, 2),
            ("nomad-data/node-x", me, 3),
            ("elsewhere", me, 4),
            ("killed", DEAD_PID, 5),
        ] {
            node(cwd.path(), name, pid, port);
        }
        let find = |url, dir, env: Option<&str>| {
            find(&connection(url, dir), env.map(Into::into), cwd.path())
                .map(|base| base.to_string())
                .map_err(|error| error.to_string())
        };
        assert_eq!(find(None, None, None).unwrap(), "http://127.0.0.1:9");
        assert_eq!(find(None, Some("elsewhere"), None).unwrap(), "http://127.0.0.1:4");
        // Precedence: flags, then the environment, then local nodes.
        assert_eq!(find(None, None, Some("http://a:1")).unwrap(), "http://a:1");
        assert_eq!(
            find(None, Some("elsewhere"), Some("http://a:1")).unwrap(),
            "http://127.0.0.1:4"
        );
        assert_eq!(find(Some("http://b:2"), None, Some("http://a:1")).unwrap(), "http://b:2");
        assert!(find(None, None, Some("nonsense")).unwrap_err().contains("NOMAD_URL"));
        let killed = find(None, Some("killed"), None).unwrap_err();
        assert!(killed.contains("killed") && killed.contains(&DEAD_PID.to_string()), "{killed}");
    }

    #[test]
    fn dev_network_is_found_only_without_other_nodes() {
        let (cwd, dev) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let found = || running(None, cwd.path()).ok().map(|(_, addresses)| addresses.rest);
        let me = std::process::id() as i32;
        node(dev.path(), "killed/node-0", DEAD_PID, 1);
        node(dev.path(), "first/node-0", me, 2);
        node(dev.path(), "second/node-0", me, 3);
        let link = |name| DevLink::create(cwd.path(), &dev.path().join(name));
        std::mem::forget(link("killed").unwrap());
        assert_eq!(found(), None);
        let first = link("first").unwrap();
        assert!(link("second").is_none());
        assert_eq!(found().unwrap(), "127.0.0.1:2");
        node(cwd.path(), "nomad-data/node-0", me, 4);
        assert_eq!(found().unwrap(), "127.0.0.1:4");
        drop(first);
        assert!(!cwd.path().join("nomad-data/dev").is_symlink());
        assert!(dev.path().join("first/node-0").exists());
    }

    #[test]
    fn missing_node_error_suggests_next_steps() {
        let cwd = tempfile::tempdir().unwrap();
        let error = find(&connection(None, None), None, cwd.path()).unwrap_err().to_string();
        for part in ["nomad start", "--url", "NOMAD_URL", "--data-dir"] {
            assert!(error.contains(part), "{error}");
        }
        std::fs::create_dir(cwd.path().join("d")).unwrap();
        std::fs::write(cwd.path().join("d/addresses.json"), "{").unwrap();
        let error = find(&connection(None, Some("d")), None, cwd.path()).unwrap_err().to_string();
        assert!(error.contains("damaged"), "{error}");
    }
}
