//! Reads and parses the configuration file, and applies each key with its line number.

use std::{
    fs,
    io::{self, Read as _},
    path::Path,
};

use config::ValueKind;

use super::{
    error::{ConfigProblem, Origin, Setting, Suggestion},
    keys,
    load::Layers,
    suggest,
    yaml::{self, Entries, Node},
};
use nomad_core::model::byte_order_mark;

/// Maximum size of a configuration file.
const MAX_BYTES: u64 = 1 << 20;

/// Reads the file into `layers`. Returns false if it is optional and missing.
pub(super) fn read(path: &Path, must_exist: bool, layers: &mut Layers) -> bool {
    let unreadable = |error: io::Error| ConfigProblem::FileUnreadable {
        path: path.to_owned(),
        kind: error.kind(),
    };
    let file = match fs::File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound && !must_exist => return false,
        Err(error) => {
            layers.problems.push(unreadable(error));
            return true;
        }
    };
    let mut bytes = Vec::new();
    if let Err(error) = file.take(MAX_BYTES + 1).read_to_end(&mut bytes) {
        layers.problems.push(unreadable(error));
    } else if bytes.len() as u64 > MAX_BYTES {
        let problem = ConfigProblem::FileTooLarge { path: path.to_owned(), max_bytes: MAX_BYTES };
        layers.problems.push(problem);
    } else {
        match parse(&bytes) {
            Ok(entries) => SectionVisitor { path, layers }.section("", entries),
            Err(cause) => {
                layers.problems.push(ConfigProblem::FileSyntax { path: path.to_owned(), cause })
            }
        }
    }
    true
}

fn parse(bytes: &[u8]) -> Result<Entries, String> {
    let text = str::from_utf8(byte_order_mark::strip(bytes).map_err(|error| error.to_string())?)
        .map_err(|error| format!("not UTF-8 at byte {}", error.valid_up_to()))?;
    // The parser would take a NUL for the end of the file.
    if let Some(index) = text.lines().position(|line| line.contains('\0')) {
        let line = index + 1;
        return Err(format!(
            "line {line} has a NUL character; remove it, or save the file as UTF-8"
        ));
    }
    yaml::parse(text)
}

/// Walks the sections of a parsed file.
struct SectionVisitor<'a> {
    path: &'a Path,
    layers: &'a mut Layers,
}

impl SectionVisitor<'_> {
    fn section(&mut self, section: &str, entries: Entries) {
        for (name, node) in entries {
            let line = Some(name.referenced.line() as usize);
            let origin = Origin::File { path: self.path.to_owned(), line };
            let path = match section {
                "" => name.value.clone(),
                _ => format!("{section}.{}", name.value),
            };
            if name.value.contains('.') {
                self.report_unknown(Setting::new(&path, &node.into(), origin), Suggestion::Nest);
            } else {
                self.entry(&path, node, origin);
            }
        }
    }

    fn entry(&mut self, path: &str, node: Node, origin: Origin) {
        match (keys::find(path), keys::first_key_in_section(path), node) {
            // An empty value, as when everything below the key is commented out.
            (Some(_), _, Node::Other(ValueKind::Nil))
            | (_, Some(_), Node::Other(ValueKind::Nil)) => {}
            (Some(key), _, node) => self.layers.set(key, &node.into(), origin),
            (None, Some(_), Node::Mapping(entries)) => self.section(path, entries),
            (None, Some(example), node) => {
                let setting = Setting::new(path, &node.into(), origin);
                let problem = ConfigProblem::SectionNeeded { setting, example: example.path };
                self.layers.problems.push(problem);
            }
            (None, None, node) => {
                self.report_unknown(Setting::new(path, &node.into(), origin), suggestion(path))
            }
        }
    }

    fn report_unknown(&mut self, setting: Setting, suggestion: Suggestion) {
        self.layers.problems.push(ConfigProblem::UnknownKey { setting, suggestion });
    }
}

fn suggestion(path: &str) -> Suggestion {
    match path {
        "node.type" => Suggestion::Role,
        _ => Suggestion::Nearest(suggest::key_or_section(path)),
    }
}
