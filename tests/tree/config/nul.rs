//! The YAML parser takes a NUL for the end of the input, so a file with one must be refused.

use super::file_problems;

#[test]
fn nul_is_reported_with_its_line() {
    for (yaml, line) in [
        ("\0node:\n  maxPeers: 9\n", 1),
        ("# a\0comment\nnode:\n  maxPeers: 9\n", 1),
        ("log:\n  level: info\n\0node:\n  maxPeers: 9\n", 3),
        ("log:\r\n  level: info\0\r\nnode:\r\n  maxPeers: 9\r\n", 2),
    ] {
        let text = file_problems(yaml).join("\n");
        assert!(text.contains("NUL") && text.contains(&format!("line {line}")), "{yaml:?}: {text}");
    }
}
