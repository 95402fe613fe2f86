//! Nesting is limited, because the YAML loader recurses once per level.

use super::file_problems;

#[test]
fn deep_nesting_is_reported_with_limit_and_line() {
    for (style, nested) in [
        ("block sequences", format!("{}x", "- ".repeat(10_000))),
        ("explicit keys", format!("{}x", "? ".repeat(10_000))),
        ("flow sequences", format!("{}x{}", "[".repeat(200), "]".repeat(200))),
        ("flow mappings", format!("{}x{}", "{a: ".repeat(200), "}".repeat(200))),
    ] {
        let text = file_problems(&format!("bootstrap:\n  peers:\n    {nested}\n")).join("\n");
        assert!(text.contains("32 levels") && text.contains("line 3"), "{style}: {text}");
    }
}

#[test]
fn expansion_of_aliases_is_limited() {
    let mut deep = "a0: &a0 [x, x]\n".to_owned();
    for n in 1..30 {
        deep += &format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1);
    }
    let wide = format!("a: &a [{}]\nb: [{}]\n", "x, ".repeat(500), "*a, ".repeat(50));
    for yaml in [deep, wide] {
        let text = file_problems(&yaml).join("\n");
        assert!(text.contains("10000 values"), "{text}");
    }
    let plain = "schedule: { repair: &often 20s, updatePosition: *often }\n";
    assert!(super::load_all(plain, &[], &[]).is_ok());
}

#[test]
fn deep_indentation_is_reported_with_limit_and_line() {
    let lines: Vec<_> = (0..1_000).map(|depth| format!("{}a:", " ".repeat(depth))).collect();
    let text = file_problems(&lines.join("\n")).join("\n");
    assert!(text.contains("32 levels") && text.contains("line 33"), "{text}");
}
