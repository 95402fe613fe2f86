//! Messages show control characters in names as escapes, so that a terminal does not act on them.

use super::{file_problems, load_env};

#[test]
fn control_characters_in_keys_are_escaped() {
    for (yaml, shown) in [
        (r#""\e[2Jname": 1"#, r"\u{1b}[2Jname"),
        (r#"node: { "two\nlines": 1 }"#, r"two\nlines"),
        (r#""a.\ab": 1"#, r"a.\u{7}b"),
        (r#"other: { "\e[31m": 1 }"#, r"\u{1b}[31m"),
        (r#"log: { level: { "\e[31m": 1 } }"#, r"\u{1b}[31m"),
    ] {
        let text = file_problems(yaml).concat();
        assert!(!text.contains(char::is_control) && text.contains(shown), "{yaml}: {text:?}");
    }
}

#[test]
fn control_characters_in_variable_names_are_escaped() {
    let text = load_env(&[("SCHEDULE_\u{1b}[2J", "1")]).unwrap().warnings.concat();
    assert!(!text.contains(char::is_control) && text.contains(r"\u{1b}[2J"), "{text:?}");
}
