//! Configuration errors and value origins. Every problem names the key, the value, its origin and
//! what is allowed.

use std::{collections::BTreeMap, fmt, io, path::PathBuf};

use config::ValueKind;
use nomad_core::model::truncate::truncate;

use super::{secret::redact, value_type::ValueError};

/// The source of a value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Origin {
    /// The built-in default.
    #[default]
    Default,
    /// The configuration file.
    File {
        /// The path as given: absolute, or relative to the working directory.
        path: PathBuf,
        /// The 1-based line; absent if the key could not be located.
        line: Option<usize>,
    },
    /// An environment variable.
    Env {
        /// The variable's name, as spelt.
        name: String,
    },
    /// A command-line flag.
    Flag {
        /// The flag as the user writes it: `--data-dir`.
        name: &'static str,
    },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line: Some(line) } => write!(f, "{}:{line}", path.display()),
            Self::File { path, line: None } => write!(f, "{}", path.display()),
            Self::Env { name } => write!(f, "environment variable {name}"),
            Self::Flag { name } => write!(f, "flag {name}"),
        }
    }
}

/// The origin of each key's value. Keys without an entry have their default.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Origins(pub(super) BTreeMap<&'static str, Origin>);

impl Origins {
    /// Returns the origin of the key with this dotted path.
    pub fn of(&self, path: &str) -> Origin {
        self.0.get(path).cloned().unwrap_or_default()
    }
}

/// A key with its value and origin, for error messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// Dotted path.
    pub key: String,
    /// The value as written, truncated.
    pub value: String,
    /// The source of the value.
    pub origin: Origin,
}

impl Setting {
    pub(super) fn new(key: &str, value: &ValueKind, origin: Origin) -> Self {
        Self { key: printable(key), value: format_value(value), origin }
    }
}

/// Maximum characters of a name or a value in a message.
const CHARS_MAX: usize = 80;

/// Truncates a name, and escapes its control characters.
pub(super) fn printable(name: &str) -> String {
    truncate(redact(name), CHARS_MAX).escape_debug().to_string()
}

/// Formats a value as a user would write it, truncated to one line. A secret is hidden.
fn format_value(value: &ValueKind) -> String {
    let text = match value {
        ValueKind::Nil => "nothing".to_owned(),
        ValueKind::Float(number) => format!("{number:?}"),
        ValueKind::String(text) if redact(text) != text => redact(text).to_owned(),
        ValueKind::String(text) if is_plain(text) => text.clone(),
        ValueKind::String(text) => format!("{text:?}"),
        ValueKind::Array(items) => {
            let items: Vec<_> = items.iter().map(|item| format_value(&item.kind)).collect();
            format!("[{}]", items.join(", "))
        }
        ValueKind::Table(table) => {
            let mut names: Vec<_> = table.keys().map(|name| printable(name)).collect();
            names.sort_unstable();
            format!("{{{}}}", names.join(", "))
        }
        other => other.to_string(),
    };
    truncate(&text, CHARS_MAX).into_owned()
}

fn is_plain(text: &str) -> bool {
    !text.is_empty() && !text.chars().any(|letter| letter.is_whitespace() || letter.is_control())
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {} ({})", self.key, self.value, self.origin)
    }
}

/// A single configuration problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigProblem {
    /// The value has the wrong type or syntax, or is out of range.
    #[error("{setting}: {error}; write {allowed}")]
    NotAllowed {
        /// The rejected value.
        setting: Setting,
        /// The reason for the rejection.
        error: ValueError,
        /// A description of the allowed values.
        allowed: String,
    },
    /// A value that is not UTF-8.
    #[error("{setting}: not UTF-8; write {allowed}")]
    NotUtf8 {
        /// The value, with invalid bytes replaced.
        setting: Setting,
        /// A description of the allowed values.
        allowed: String,
    },
    /// There is no such key.
    #[error("{setting}: unknown key; {suggestion}")]
    UnknownKey {
        /// The unknown key and its value.
        setting: Setting,
        /// The likely intent.
        suggestion: Suggestion,
    },
    /// A value was given for a section.
    #[error("{setting}: this is a section; write its keys below it, such as {example}")]
    SectionNeeded {
        /// The section's path and the value.
        setting: Setting,
        /// The path of one key in the section.
        example: &'static str,
    },
    /// A request with a maximal object would exceed the byte limit of all requests.
    #[error(
        "{requests}: less than the {needed_bytes} bytes of a request with one object of \
         {object} in base64; raise the first or lower the second"
    )]
    ObjectExceedsRequests {
        /// `limits.requestBytes`.
        requests: Setting,
        /// `node.storage.maxObjectBytes`.
        object: Setting,
        /// The minimum for `limits.requestBytes`.
        needed_bytes: u64,
    },
    /// A maximal object would not fit in the outbox.
    #[error(
        "{outbox}: less than the {needed_bytes} bytes of one object of {object}; raise the first or lower the second"
    )]
    ObjectExceedsOutbox {
        /// `limits.outboxBytes`.
        outbox: Setting,
        /// `node.storage.maxObjectBytes`.
        object: Setting,
        /// The minimum for `limits.outboxBytes`.
        needed_bytes: u64,
    },
    /// Two listeners on one port.
    #[error("{first}: the same port as {second}; give each listener its own, or 0")]
    SamePort {
        /// The earlier key.
        first: Setting,
        /// The later key.
        second: Setting,
    },
    /// The node's position is outside the world.
    #[error("{coordinate}: outside the world, {side}; write a number from 0 to that side")]
    OutsideWorld {
        /// `node.position.x` or `.y`.
        coordinate: Setting,
        /// `node.world.width` or `.height`.
        side: Setting,
    },
    /// The node's position is negative on a plane from (0, 0), or outside any other world.
    #[error("{coordinate}: {reason}; correct it, or `node.world`")]
    Position {
        /// `node.position.x` or `.y`.
        coordinate: Setting,
        /// The valid range, and the likely cause.
        reason: String,
    },
    /// A value does not go with that of another key.
    #[error("{setting}: {reason}")]
    Contradiction {
        /// The key and its value.
        setting: Setting,
        /// Names the other key, and the way out.
        reason: String,
    },
    /// A key of the section `security` lacks or contradicts another, or a role is invalid.
    #[error("{setting}: {reason}")]
    Security {
        /// The key.
        setting: Setting,
        /// What is wrong, and the way out.
        reason: String,
    },
    /// The file cannot be read.
    #[error("{}: cannot read the configuration file: {kind}{}", redact(&.path.to_string_lossy()), io_hint(*.kind))]
    FileUnreadable {
        /// The path as given.
        path: PathBuf,
        /// The I/O error.
        kind: io::ErrorKind,
    },
    /// The file exceeds the size limit.
    #[error("{}: too large for a configuration file, {max_bytes} bytes are allowed", .path.display())]
    FileTooLarge {
        /// The path as given.
        path: PathBuf,
        /// The size limit.
        max_bytes: u64,
    },
    /// The file is not a YAML mapping.
    #[error("{}: not a YAML mapping: {cause}", .path.display())]
    FileSyntax {
        /// The path as given.
        path: PathBuf,
        /// The parser's message, with line and column.
        cause: String,
    },
    /// The key table and the types disagree. This is a bug in nomad.
    #[error("configuration values of the right form do not fit their types: {cause}")]
    Mismatch {
        /// The deserializer's message.
        cause: String,
    },
}

fn io_hint(kind: io::ErrorKind) -> &'static str {
    match kind {
        io::ErrorKind::NotFound => "; create it, or leave the name out to use the defaults",
        io::ErrorKind::PermissionDenied => "; let this user read it",
        _ => "",
    }
}

/// A suggestion for an unknown key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Suggestion {
    /// The nearest key or section.
    #[error("the nearest is {0}")]
    Nearest(&'static str),
    /// The key was written as one dotted name instead of nested.
    #[error("write it nested, one name per level, with a colon after each")]
    Nest,
    /// The role is set by a flag, not by a key.
    #[error("the role is chosen with the flag --type, peer or super-peer")]
    Role,
}

/// All problems of a configuration; never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigErrors(Vec<ConfigProblem>);

impl ConfigErrors {
    /// Returns `Ok` if there are no problems.
    pub(super) fn check(problems: Vec<ConfigProblem>) -> Result<(), Self> {
        if problems.is_empty() { Ok(()) } else { Err(Self(problems)) }
    }

    /// Returns the problems in order: file, environment, flags, then cross-key rules.
    pub fn problems(&self) -> &[ConfigProblem] {
        &self.0
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [only] => write!(f, "the configuration has a problem: {only}"),
            all => {
                write!(f, "the configuration has {} problems:", all.len())?;
                all.iter().try_for_each(|problem| write!(f, "\n  {problem}"))
            }
        }
    }
}

impl std::error::Error for ConfigErrors {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_formatted_as_written() {
        let table = config::Map::from([("b".to_owned(), 1), ("a".to_owned(), 2)]);
        for (value, text) in [
            (ValueKind::from("safe"), "safe"),
            (ValueKind::from(""), "\"\""),
            (ValueKind::from("a\nb"), "\"a\\nb\""),
            (ValueKind::Float(10.0), "10.0"),
            (ValueKind::from(vec!["a", "b c"]), "[a, \"b c\"]"),
            (ValueKind::from(table), "{a, b}"),
            (ValueKind::Nil, "nothing"),
        ] {
            assert_eq!(format_value(&value), text);
        }
        let long = format_value(&ValueKind::from("é".repeat(100)));
        assert_eq!(long.chars().count(), 83);
    }

    #[test]
    fn single_error_is_inline_and_several_are_listed() {
        let problem = || ConfigProblem::FileUnreadable {
            path: "my.yaml".into(),
            kind: io::ErrorKind::NotFound,
        };
        let text = "my.yaml: cannot read the configuration file: entity not found; create it, or leave the name out to use the defaults";
        let errors = |problems| ConfigErrors::check(problems).unwrap_err().to_string();
        assert_eq!(errors(vec![problem()]), format!("the configuration has a problem: {text}"));
        let two = format!("the configuration has 2 problems:\n  {text}\n  {text}");
        assert_eq!(errors(vec![problem(), problem()]), two);
        assert_eq!(ConfigErrors::check(Vec::new()), Ok(()));
    }
}
