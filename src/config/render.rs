//! Renders a configuration as YAML that loads back to the same values, except for secrets.

use serde_yaml_ng::Value;

use super::{
    Config,
    error::{Origin, Origins},
    load::Loaded,
    secret::redact,
    yaml::{self, Entries, Node},
};

impl Config {
    /// Renders every key with its value as a configuration file. A secret is hidden.
    pub fn to_yaml(&self) -> String {
        let mut tree = serde_yaml_ng::to_value(self).expect("a configuration always serialises");
        tree.get_mut("security").into_iter().for_each(hide_secrets);
        let yaml = serde_yaml_ng::to_string(&tree).expect("a configuration always serialises");
        // The emitter indents after these, which are line breaks in YAML 1.1. The parser reads them as text.
        let parts = yaml.split_inclusive(['\u{2028}', '\u{2029}']);
        parts.map(|part| part.trim_start_matches(' ')).collect()
    }
}

/// Hides the keys that were given where a path belongs.
fn hide_secrets(value: &mut Value) {
    match value {
        Value::String(text) => *text = redact(text).to_owned(),
        Value::Sequence(items) => items.iter_mut().for_each(hide_secrets),
        Value::Mapping(entries) => entries.values_mut().for_each(hide_secrets),
        _ => {}
    }
}

impl Loaded {
    /// Renders the effective configuration as YAML, with a comment on the origin of each value that
    /// was set.
    pub fn to_yaml(&self) -> String {
        annotate(&self.config.to_yaml(), &self.origins)
    }
}

/// Returns the line and the dotted path of each key.
fn keys_by_line(prefix: &str, entries: Entries) -> Vec<(usize, String)> {
    let mut keys = Vec::new();
    for (name, node) in entries {
        let path = format!("{prefix}{}", name.value);
        keys.push((name.referenced.line() as usize, path.clone()));
        if let Node::Mapping(entries) = node {
            keys.extend(keys_by_line(&format!("{path}."), entries));
        }
    }
    keys
}

fn annotate(yaml: &str, origins: &Origins) -> String {
    let keys = keys_by_line("", yaml::parse(yaml).unwrap_or_default());
    let mut keys = keys.iter().peekable();
    let mut annotated = String::new();
    for (index, line) in yaml.lines().enumerate() {
        annotated.push_str(line);
        if let Some((_, path)) = keys.next_if(|(number, _)| *number == index + 1) {
            let origin = origins.of(path);
            if origin != Origin::Default {
                annotated.push_str(&format!(" # from {origin}"));
            }
        }
        annotated.push('\n');
    }
    annotated
}
