//! Renders a configuration as YAML that loads back to the same values.

use super::{
    Config,
    error::{Origin, Origins},
    load::Loaded,
    yaml_lines,
};

impl Config {
    /// Renders every key with its value as a configuration file.
    pub fn to_yaml(&self) -> String {
        serde_yaml_ng::to_string(self).expect("a configuration always serialises")
    }
}

impl Loaded {
    /// Renders the effective configuration as YAML, with a comment on the origin of each value that
    /// was set.
    pub fn to_yaml(&self) -> String {
        annotate(&self.config.to_yaml(), &self.origins)
    }
}

fn annotate(yaml: &str, origins: &Origins) -> String {
    let keys = yaml_lines::keys_by_line(yaml);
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
