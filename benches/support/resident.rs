//! Resident memory of a process, from `/proc/<pid>/status`.

use std::fs;

use anyhow::{Context as _, Result, bail};
use serde::Serialize;

const MIB: f64 = 1024.0 * 1024.0;

/// Resident memory in MiB.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Resident {
    /// `VmRSS`.
    pub total: f64,
    /// `RssAnon`: excludes file-backed pages such as the executable.
    pub anonymous: f64,
    /// `VmHWM`: the high-water mark.
    pub peak: f64,
}

pub fn resident(pid: u32) -> Result<Resident> {
    let path = format!("/proc/{pid}/status");
    let status = fs::read_to_string(&path).with_context(|| format!("{path}: the server ended"))?;
    let read = |name: &str| -> Result<f64> {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let Some(kib) = line.and_then(|rest| rest.split_whitespace().nth(1)?.parse::<f64>().ok())
        else {
            bail!("{path} has no {name}");
        };
        Ok(kib * 1024.0 / MIB)
    };
    Ok(Resident { total: read("VmRSS")?, anonymous: read("RssAnon")?, peak: read("VmHWM")? })
}
