//! Reads and parses the configuration file, and applies each key with its line number.

use std::{
    fs,
    io::{self, Read as _},
    path::Path,
};

use config::{File, FileFormat, Map, Source as _, Value, ValueKind};

use super::{
    error::{ConfigProblem, Origin, Setting, Suggestion},
    keys,
    load::Layers,
    secret::redact,
    suggest, yaml_alias_limit, yaml_depth_limit, yaml_lines,
};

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
        read_yaml(path, bytes, layers);
    }
    true
}

fn read_yaml(path: &Path, bytes: Vec<u8>, layers: &mut Layers) {
    let parsed = String::from_utf8(bytes)
        .map_err(|error| format!("not UTF-8 at byte {}", error.utf8_error().valid_up_to()))
        .map(|text| text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
        .and_then(|text| parse(&text).map(|table| (yaml_lines::keys_by_line(&text), table)));
    match parsed {
        Ok((lines, table)) => SectionVisitor { path, lines, layers }.section("", table),
        Err(mut cause) => {
            // The parser quotes a file that is one scalar, as a key file is.
            if redact(&cause) != cause {
                cause = "it holds a key; name that file in security.networkKey".to_owned();
            }
            layers.problems.push(ConfigProblem::FileSyntax { path: path.to_owned(), cause });
        }
    }
}

fn parse(text: &str) -> Result<Map<String, Value>, String> {
    // The parser would take a NUL for the end of the file.
    if let Some(index) = text.lines().position(|line| line.contains('\0')) {
        let line = index + 1;
        return Err(format!(
            "line {line} has a NUL character; remove it, or save the file as UTF-8"
        ));
    }
    let is_blank = |line: &str| matches!(line.trim(), "" | "---") || line.trim().starts_with('#');
    if text.lines().all(is_blank) {
        return Ok(Map::new());
    }
    yaml_depth_limit::check(text)?;
    yaml_alias_limit::check(text)?;
    File::from_str(text, FileFormat::Yaml).collect().map_err(|error| error.to_string())
}

/// Walks the sections of a parsed file.
struct SectionVisitor<'a> {
    path: &'a Path,
    lines: Vec<(usize, String)>,
    layers: &'a mut Layers,
}

impl SectionVisitor<'_> {
    fn section(&mut self, section: &str, table: Map<String, Value>) {
        let join = |name: &str| match section {
            "" => name.to_owned(),
            _ => format!("{section}.{name}"),
        };
        let mut entries: Vec<_> =
            table.into_iter().map(|(name, value)| (join(&name), name, value.kind)).collect();
        // The parser's map is unordered; report problems in file order.
        entries.sort_by_cached_key(|(path, ..)| {
            (yaml_lines::line_number(&self.lines, path), path.clone())
        });
        for (path, name, value) in entries {
            if name.contains('.') {
                self.report_unknown(&path, &value, Suggestion::Nest);
            } else {
                self.entry(&path, value);
            }
        }
    }

    fn entry(&mut self, path: &str, value: ValueKind) {
        match (keys::find(path), keys::first_key_in_section(path), value) {
            // An empty value, as when everything below the key is commented out.
            (Some(_), _, ValueKind::Nil) | (_, Some(_), ValueKind::Nil) => {}
            (Some(key), _, value) => {
                let origin = self.origin(path);
                self.layers.set(key, &value, origin);
            }
            (None, Some(_), ValueKind::Table(table)) => self.section(path, table),
            (None, Some(example), value) => {
                let setting = Setting::new(path, &value, self.origin(path));
                let problem = ConfigProblem::SectionNeeded { setting, example: example.path };
                self.layers.problems.push(problem);
            }
            (None, None, value) => self.report_unknown(path, &value, suggestion(path)),
        }
    }

    fn report_unknown(&mut self, path: &str, value: &ValueKind, suggestion: Suggestion) {
        let setting = Setting::new(path, value, self.origin(path));
        self.layers.problems.push(ConfigProblem::UnknownKey { setting, suggestion });
    }

    fn origin(&self, path: &str) -> Origin {
        Origin::File {
            path: self.path.to_owned(),
            line: yaml_lines::line_number(&self.lines, path),
        }
    }
}

fn suggestion(path: &str) -> Suggestion {
    match path {
        "node.type" => Suggestion::Role,
        _ => Suggestion::Nearest(suggest::key_or_section(path)),
    }
}
