//! Merges the sources: defaults < file < environment < flags.
//!
//! Each value is validated as soon as it is seen, so that problems are reported even in values that
//! a later source overrides.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

use config::{Value, ValueKind};

use super::{
    Config,
    env::{self, Env},
    error::{ConfigErrors, ConfigProblem, Origin, Origins, Setting, Suggestion},
    file,
    keys::{self, ConfigKey},
    preset, suggest,
    value_type::ValueType,
};

/// The file that is read when the user names none, relative to the working directory.
pub const DEFAULT_FILE: &str = "configs/config.yaml";

/// The sources of a configuration.
pub struct Sources<'a> {
    /// The file that the user named. It must exist.
    pub file: Option<PathBuf>,
    /// The file that is read when the user named none. It may be absent.
    pub default_file: PathBuf,
    /// The environment.
    pub env: &'a dyn Env,
    /// Flags as dotted key, value and flag name. For a repeated key the last value wins; lists
    /// accumulate.
    pub flags: Vec<(String, String, &'static str)>,
}

impl<'a> Sources<'a> {
    /// Uses `env` and [`DEFAULT_FILE`], without flags.
    pub fn new(env: &'a dyn Env) -> Self {
        Self { file: None, default_file: DEFAULT_FILE.into(), env, flags: Vec::new() }
    }
}

/// The result of loading a configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct Loaded {
    /// The effective configuration.
    pub config: Config,
    /// Valid but suspicious settings, to be logged.
    pub warnings: Vec<String>,
    /// The origin of each value.
    pub origins: Origins,
    /// The file that was read.
    pub file: Option<PathBuf>,
}

/// Reads all sources and validates the result.
///
/// # Errors
/// Returns all problems of all sources at once.
pub fn load(sources: Sources<'_>) -> Result<Loaded, ConfigErrors> {
    let mut layers = Layers::default();
    let is_explicit = sources.file.is_some();
    let path = sources.file.unwrap_or(sources.default_file);
    let file = file::read(&path, is_explicit, &mut layers).then_some(path);
    env::read(sources.env, &mut layers);
    read_flags(sources.flags, &mut layers);
    layers.apply_preset();

    let Layers { values, origins, refused, mut problems, mut warnings } = layers;
    let config = match deserialise(values) {
        Ok(config) => config,
        Err(error) => {
            problems.push(ConfigProblem::Mismatch { cause: error.to_string() });
            Config::default()
        }
    };
    let findings = config.check(&origins, &refused);
    problems.extend(findings.problems);
    warnings.extend(findings.warnings);
    ConfigErrors::check(problems)?;
    Ok(Loaded { config, warnings, origins, file })
}

fn deserialise(mut values: BTreeMap<&str, ValueKind>) -> Result<Config, config::ConfigError> {
    let has_position = ["node.position.x", "node.position.y"].map(|key| values.contains_key(key));
    let is_on = |key| values.get(key) == Some(&ValueKind::Boolean(true));
    if has_position == [false; 2]
        && (is_on("node.group.migration") || is_on("node.group.voronoiGrouping"))
    {
        values.entry("node.randomPosition").or_insert(ValueKind::Boolean(true));
    }
    // A position needs both coordinates. Those that are not given are replaced below.
    for coordinate in ["node.position.x", "node.position.y"] {
        values.entry(coordinate).or_insert(ValueKind::Float(0.0));
    }
    // Only remote clients need time to notice that the node is stopping.
    let is_local = match values.get("node.listen") {
        Some(ValueKind::String(ip)) => ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()),
        _ => true,
    };
    let lame_duck = if is_local { "0s" } else { "2s" };
    values.entry("limits.lameDuck").or_insert(ValueKind::String(lame_duck.to_owned()));
    if values.get("group.quorumLossGrace") == Some(&ValueKind::from("never")) {
        values.entry("bootstrap.requireInit").or_insert(ValueKind::Boolean(true));
    }
    if let Some(mode) = values.get("node.storage.retrievalMode").cloned() {
        values.entry("node.storage.queryMode").or_insert(mode);
    }
    // A size that is set is a limit, even if it equals the default.
    for (size, percent) in [
        ("overlay.maxBytes", "overlay.diskPercent"),
        ("node.storage.cacheBytes", "node.storage.cachePercent"),
    ] {
        if values.contains_key(size) {
            values.entry(percent).or_insert(ValueKind::U64(0));
        }
    }
    let mut builder = config::Config::builder();
    for (path, value) in values {
        builder = builder.set_override(path, Value::new(None, value))?;
    }
    let mut config: Config = builder.build()?.try_deserialize()?;
    let ([has_x, has_y], centre) = (has_position, config.node.world.centre());
    let position = &mut config.node.position;
    position.x = if has_x { position.x } else { centre.x };
    position.y = if has_y { position.y } else { centre.y };
    Ok(config)
}

fn read_flags(flags: Vec<(String, String, &'static str)>, layers: &mut Layers) {
    // Accumulate list items before validating, so that a bad one is reported once.
    let mut lists: Vec<(&'static ConfigKey, String, Origin)> = Vec::new();
    for (path, text, name) in flags {
        let origin = Origin::Flag { name };
        let Some(key) = keys::find(&path) else {
            let setting = Setting::new(&path, &ValueKind::String(text), origin);
            let suggestion = Suggestion::Nearest(suggest::key_or_section(&path));
            layers.problems.push(ConfigProblem::UnknownKey { setting, suggestion });
            continue;
        };
        let begun = lists.iter_mut().find(|(list, ..)| list.path == key.path);
        match (key.kind, begun) {
            (ValueType::List(_), Some((_, items, _))) => *items = format!("{items},{text}"),
            (ValueType::List(_), None) => lists.push((key, text, origin)),
            _ => layers.set(key, &ValueKind::String(text), origin),
        }
    }
    for (key, items, origin) in lists {
        layers.set(key, &ValueKind::String(items), origin);
    }
}

/// The merged state of the sources read so far.
#[derive(Debug, Default)]
pub(super) struct Layers {
    /// The normalized value of each key that was set.
    values: BTreeMap<&'static str, ValueKind>,
    origins: Origins,
    /// Keys with a problem; cross-key rules skip them.
    refused: BTreeSet<&'static str>,
    pub(super) problems: Vec<ConfigProblem>,
    pub(super) warnings: Vec<String>,
}

impl Layers {
    /// Overrides a key, or records why the value is invalid.
    pub(super) fn set(&mut self, key: &'static ConfigKey, value: &ValueKind, origin: Origin) {
        match key.kind.read(value) {
            Ok(read) => {
                self.values.insert(key.path, read);
                self.origins.0.insert(key.path, origin);
            }
            Err(error) => {
                let setting = Setting::new(key.path, value, origin);
                let allowed = key.kind.allowed();
                self.refuse(key, ConfigProblem::NotAllowed { setting, error, allowed });
            }
        }
    }

    /// Sets the keys of the selected preset that no source has set. They get the origin of `node.preset`.
    fn apply_preset(&mut self) {
        if self.values.get("node.preset") != Some(&ValueKind::from("production")) {
            return;
        }
        for (path, text) in preset::PRODUCTION {
            if let Some(key) = keys::find(path).filter(|_| !self.values.contains_key(path)) {
                self.set(key, &ValueKind::from(text), self.origins.of("node.preset"));
            }
        }
    }

    /// Records a problem with a key's value.
    pub(super) fn refuse(&mut self, key: &'static ConfigKey, problem: ConfigProblem) {
        self.refused.insert(key.path);
        self.problems.push(problem);
    }
}
