//! Finds the line numbers of YAML keys, which the parser does not report.
//!
//! Only block style (one key per line, nested by indentation) is recognized; other keys get no line
//! number. The numbers are used only in messages.

/// Returns the 1-based line number and dotted path of each key.
pub(super) fn keys_by_line(yaml: &str) -> Vec<(usize, String)> {
    let mut open: Vec<(usize, &str)> = Vec::new();
    let mut found = Vec::new();
    for (index, line) in yaml.lines().enumerate() {
        let Some((indent, name)) = parse_key(line) else { continue };
        open.retain(|(outer, _)| *outer < indent);
        open.push((indent, name));
        let names: Vec<&str> = open.iter().map(|(_, name)| *name).collect();
        found.push((index + 1, names.join(".")));
    }
    found
}

/// Returns the line of a key, or of the innermost enclosing section that has one.
pub(super) fn line_number(lines: &[(usize, String)], path: &str) -> Option<usize> {
    let mut path = path;
    loop {
        if let Some((line, _)) = lines.iter().find(|(_, key)| key == path) {
            return Some(*line);
        }
        path = path.rsplit_once('.')?.0;
    }
}

/// Returns the indentation and the name if the line starts with a key.
fn parse_key(line: &str) -> Option<(usize, &str)> {
    let text = line.trim_start_matches(' ');
    let (name, rest) = text.split_once(':')?;
    let ends = rest.is_empty() || rest.starts_with([' ', '\t']);
    let plain = !name.is_empty() && !name.starts_with(['#', '-', '{', '[']);
    let name = name.trim_end().trim_matches(['"', '\'']);
    (ends && plain).then_some((line.len() - text.len(), name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const YAML: &str = "# node: comment\nnode:\n    maxPeers: 5 # five\n    storage:\n        \"storageMode\": safe\n    world: { height: 1 }\n\nschedule:\n  repair: 20s\nbootstrap:\n  peers:\n  - a:1\n  mdns: true\n";

    #[test]
    fn keys_are_found_with_their_sections() {
        let found = keys_by_line(YAML);
        let expected = [
            (2, "node"),
            (3, "node.maxPeers"),
            (4, "node.storage"),
            (5, "node.storage.storageMode"),
            (6, "node.world"),
            (8, "schedule"),
            (9, "schedule.repair"),
            (10, "bootstrap"),
            (11, "bootstrap.peers"),
            (13, "bootstrap.mdns"),
        ];
        let expected: Vec<_> = expected.map(|(line, path)| (line, path.to_owned())).into();
        assert_eq!(found, expected);
    }

    #[test]
    fn flow_mapping_key_uses_section_line() {
        let found = keys_by_line(YAML);
        assert_eq!(line_number(&found, "node.world.height"), Some(6));
        assert_eq!(line_number(&found, "schedule.repair"), Some(9));
        assert_eq!(line_number(&found, "trace.records"), None);
    }
}
