//! The memory of the machine or of the node's container, from which the read cache takes its share.

use std::{fs, path::Path};

use nomad_config::{Config, StorageConfig};

/// The largest value of `node.storage.cacheBytes`.
const CACHE_BYTES_MAX: u64 = 64 << 30;

/// Returns what `node.storage.cachePercent` adds to the store's read cache.
pub fn extra_cache_bytes(config: &StorageConfig) -> u64 {
    // A program that embeds a node sets the field, and the loader's rule does not apply.
    let is_size_set = config.cache_bytes != Config::default().node.storage.cache_bytes;
    let memory = memory_bytes(|path| fs::read_to_string(path).ok()).filter(|_| !is_size_set);
    let share = memory.unwrap_or(0) / 100 * config.cache_percent;
    share.min(CACHE_BYTES_MAX).saturating_sub(config.cache_bytes)
}

/// Returns the least of the machine's memory and the limits of the process's control groups; `None` outside Linux.
fn memory_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let mut least = total.split_whitespace().next()?.parse::<u64>().ok()?.saturating_mul(1024);
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        // A container sees its own group as the root, under whatever name.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit = read(&Path::new(root).join(group).join(file));
            least = least.min(limit.and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX));
        }
    }
    Some(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_the_least_limit_of_the_machine_and_the_control_groups() {
        let machine = ("/proc/meminfo", "MemTotal:        8 kB\nMemFree: 1 kB\n");
        let service = ("/proc/self/cgroup", "0::/system.slice/nomad.service\n");
        let unlimited = ("/sys/fs/cgroup/system.slice/nomad.service/memory.max", "max\n");
        let slice = ("/sys/fs/cgroup/system.slice/memory.max", "5000\n");
        let container = ("/proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n");
        let root = ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n");
        for (files, expected) in [
            (&[][..], None),
            (&[machine], Some(8_192)),
            (&[machine, service, unlimited], Some(8_192)),
            (&[machine, service, unlimited, slice], Some(5_000)),
            (&[machine, container, root], Some(3_000)),
        ] {
            let read = |path: &Path| {
                files
                    .iter()
                    .find(|(name, _)| Path::new(name) == path)
                    .map(|(_, text)| (*text).to_owned())
            };
            assert_eq!(memory_bytes(read), expected, "{files:?}");
        }
    }

    #[test]
    fn size_that_is_set_is_the_limit() {
        let default = Config::default().node.storage;
        assert_eq!(
            extra_cache_bytes(&StorageConfig { cache_bytes: 1 << 20, ..default.clone() }),
            0
        );
        assert_eq!(extra_cache_bytes(&StorageConfig { cache_percent: 0, ..default }), 0);
    }
}
