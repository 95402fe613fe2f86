//! Configuration from environment variables, behind a trait so that tests need no process-wide
//! state.

use std::{collections::BTreeMap, ffi::OsString};

use config::ValueKind;

use super::{
    Config,
    error::{ConfigProblem, Origin, Setting},
    keys::{self, ConfigKey},
    load::Layers,
    suggest,
};

/// Sections whose names are so common that most variables with that prefix belong to other
/// programs.
const COMMON_SECTIONS: [&str; 7] = ["node", "network", "group", "log", "trace", "debug", "otlp"];
/// In a common section, a variable within this edit distance of a key counts as a typo.
const TYPO_DISTANCE_MAX: usize = 2;

/// A source of environment variables.
pub trait Env {
    /// Returns all variables, in any order. Names that are not UTF-8 are omitted.
    fn vars(&self) -> Vec<(String, OsString)>;
}

/// The environment of this process.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProcessEnv;

impl Env for ProcessEnv {
    fn vars(&self) -> Vec<(String, OsString)> {
        std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
            .collect()
    }
}

impl Env for BTreeMap<String, String> {
    fn vars(&self) -> Vec<(String, OsString)> {
        self.iter().map(|(name, value)| (name.clone(), value.into())).collect()
    }
}

/// Applies every variable that names a key, ignoring case; the upper-case spelling wins. Warns
/// about near misses.
pub(super) fn read(env: &dyn Env, layers: &mut Layers) {
    let mut vars = env.vars();
    // Later entries win, so other spellings sort first, deterministically.
    vars.sort_by_cached_key(|(name, _)| (name.to_ascii_uppercase() == *name, name.clone()));
    for (name, value) in vars {
        match find_key(&name) {
            Some(key) => match value.into_string() {
                Ok(text) => layers.set(key, &ValueKind::String(text), Origin::Env { name }),
                Err(raw) => {
                    let text = ValueKind::String(raw.to_string_lossy().into_owned());
                    let setting = Setting::new(key.path, &text, Origin::Env { name });
                    let allowed = key.kind.allowed();
                    layers.refuse(key, ConfigProblem::NotUtf8 { setting, allowed });
                }
            },
            None => layers.warnings.extend(warning(&name)),
        }
    }
}

fn find_key(name: &str) -> Option<&'static ConfigKey> {
    let is_named = |(alias, _): &(&str, &str)| alias.replace('.', "_").eq_ignore_ascii_case(name);
    let aliased = || keys::find(keys::ALIASES.into_iter().find(is_named)?.1);
    Config::keys().iter().find(|key| key.env_name().eq_ignore_ascii_case(name)).or_else(aliased)
}

/// Returns a warning if an unknown variable looks meant for nomad: it is in one of its sections or
/// is a typo of a key.
fn warning(name: &str) -> Option<String> {
    let upper = name.to_ascii_uppercase();
    let is_in = |section: &str| {
        let section = section.replace('.', "_").to_ascii_uppercase();
        upper.strip_prefix(&section).is_some_and(|rest| rest.starts_with('_'))
    };
    let section = keys::sections().into_iter().rfind(|section| is_in(section))?;
    let (distance, key) = suggest::variable(name, section);
    if COMMON_SECTIONS.contains(&section) && distance > TYPO_DISTANCE_MAX {
        return None;
    }
    Some(format!(
        "environment variable {} is ignored: it names no key; the nearest is {}, for {}",
        super::error::printable(name),
        key.env_name(),
        key.path
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unrelated_variables_cause_no_warning() {
        for name in [
            "NODE_ENV",
            "NODE_FOO",
            "NODE_OPTIONS",
            "NODE",
            "PATH",
            "LOG_DIR",
            "DEBUG",
            "GROUP_ID",
            "TRACE_X",
            "SCHEDULER_X",
            "NETWORK_INTERFACE",
            "STORAGE_REPLICATIONFACTOR",
        ] {
            assert_eq!(warning(name), None, "{name}");
        }
    }

    #[test]
    fn unknown_variable_in_known_section_warns() {
        for (name, meant) in [
            ("NODE_STORAGE_REPLICATION_FACTOR", "NODE_STORAGE_REPLICATIONFACTOR"),
            ("NODE_STORAGE_FOO", "NODE_STORAGE_"),
            ("NODE_PORTS_RESTS", "NODE_PORTS_REST"),
            ("NODE_MAX_PEERS", "NODE_MAXPEERS"),
            ("NODE_GROUP_X", "NODE_"),
            ("SCHEDULE_REPAIRS", "SCHEDULE_REPAIR"),
            ("BOOTSTRAP_SEEDS", "BOOTSTRAP_"),
            ("limits_drains", "LIMITS_DRAIN"),
            ("LOG_LEVELS", "LOG_LEVEL"),
        ] {
            let text = warning(name).unwrap_or_else(|| panic!("no warning of {name}"));
            assert!(text.contains(&format!("the nearest is {meant}")), "{text}");
        }
    }
}
