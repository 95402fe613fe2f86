//! Line ends and a byte order mark change neither a file's values nor its line numbers.

use nomad_config::Origin;

use super::{file_problems, load_all};

/// Returns the text with each kind of line end, with and without a byte order mark.
fn variants(yaml: &str) -> Vec<String> {
    let ends = ["\n", "\r\n", "\r"].map(|end| yaml.replace('\n', end));
    ends.into_iter().flat_map(|text| [format!("\u{feff}{text}"), text]).collect()
}

#[test]
fn values_and_lines_are_read_with_any_line_end() {
    for (yaml, line) in [("# a comment\nnode:\n  maxPeers: 9\n", 3), ("node:\n  maxPeers: 9\n", 2)]
    {
        for text in variants(yaml) {
            let loaded = load_all(&text, &[], &[]).unwrap();
            assert_eq!(loaded.config.node.max_peers, 9, "{text:?}");
            let origin = loaded.origins.of("node.maxPeers");
            let is_located = matches!(origin, Origin::File { line: Some(at), .. } if at == line);
            assert!(is_located, "{text:?}: {origin}");
        }
    }
}

#[test]
fn problem_names_its_line_with_any_line_end() {
    for text in variants("node:\n  # a comment\n  maxPeer: 9\n") {
        let problem = "node.maxPeer = 9 (my.yaml:3): unknown key; the nearest is node.maxPeers";
        assert_eq!(file_problems(&text), [problem], "{text:?}");
    }
}
