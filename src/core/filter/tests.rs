use std::cmp::Ordering;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

use super::*;

fn matches(filter: &str, value: &str) -> bool {
    Filter::parse(filter)
        .unwrap_or_else(|error| panic!("{filter}: {error}"))
        .matches(value.as_bytes())
}

#[test]
fn conditions_follow_the_rules_of_sql() {
    let van = r#" {"state":"free","kind":"van","load":{"kg":120.5},"hp":3,"max":4,"on":true,"nil":null,
        "tags":["a"],"a.b":1,"in":2,"who":"O'N\u00e9il","big":9007199254740993,"\ud800":0,"two":1,"two":2} "#;
    for (filter, expected) in [
        ("state = 'free' AND load.kg > 100 AND kind IN ('van','truck')", true),
        ("state = 'busy' or kind = 'van' and hp = 4", false),
        ("(state = 'busy' OR kind = 'van') AND NOT hp >= 4", true),
        (
            "hp BETWEEN 3 AND max AND hp < max AND 3.0 = hp AND hp != -3 AND hp > .3e1 OR on = TRUE",
            true,
        ),
        (r#""a.b" = 1 AND "in" = 2 AND who = 'O''Néil' AND two = 2"#, true),
        ("who LIKE 'O_N_il' AND who LIKE '%''%' AND who NOT LIKE 'o%'", true),
        ("big = 9007199254740992", false),
        ("big > 9007199254740992.0 AND big < 1e400", true),
        ("nil IS NULL AND absent IS NULL AND hp.deep IS NULL AND tags IS NOT NULL", true),
        ("absent = 1", false),
        ("NOT absent = 1", false),
        ("hp <> '3'", false),
        ("hp NOT IN (1, 'a')", false),
        ("absent = 1 OR true", true),
        ("NOT (absent = 1 AND false)", true),
    ] {
        assert_eq!(matches(filter, van), expected, "{filter}");
    }
}

#[test]
fn functions_compare_instants_folded_texts_and_elements() {
    let van = r#"{"seen":"2026-01-01T00:30:00+02:00","day":"1926-03-04","local":"2026-01-01 10:00:00","n":5,
        "name":"Straße","tags":["red",7,null,["blue"],"2026-01-01"],"none":[],"date":1,"casei":2}"#;
    for (filter, expected) in [
        ("seen < TIMESTAMP('2025-12-31T23:00:00Z') AND seen > '2026'", true),
        (
            "seen = timestamp('2025-12-31T22:30:00.000Z') AND local = TIMESTAMP('2026-01-01T10:00:00Z')",
            true,
        ),
        ("seen = DATE('2025-12-31') AND NOT seen > DATE('2025-12-31')", true),
        ("DATE('1926-03-05') > day AND day < TIMESTAMP('1926-03-04T00:00:00.000000001Z')", true),
        (
            "day BETWEEN DATE('1926-03-04') AND DATE('1970-01-01') AND day IN (DATE('1926-03-04'))",
            true,
        ),
        ("name <> DATE('2026-01-01')", false),
        ("n < TIMESTAMP('2026-01-01T00:00:00Z')", false),
        ("CASEI(name) = CASEI('STRASSE') AND name <> CASEI('Straße')", true),
        ("CASEI(name) LIKE CASEI('STR%') AND CASEI(name) IN (CASEI('A'), CASEI('straße'))", true),
        ("CASEI(name) = 'Straße'", false),
        ("A_CONTAINS(tags, ('red', 7.0)) AND A_OVERLAPS(tags, ('x', DATE('2026-01-01')))", true),
        ("A_CONTAINS(tags, ('red', 'blue'))", false),
        ("NOT A_OVERLAPS(none, ('red')) AND NOT A_OVERLAPS(tags, ('7'))", true),
        ("NOT A_OVERLAPS(name, ('red'))", false),
        ("NOT A_CONTAINS(absent, ('red'))", false),
    ] {
        assert_eq!(matches(filter, van), expected, "{filter}");
    }
    let names =
        Filter::parse("date = 1 AND casei = 2 AND casei <> 'a' OR a_contains IS NULL").unwrap();
    assert!(names.matches(van.as_bytes()));
    let many = format!("A_OVERLAPS(tags, ({}1))", "1,".repeat(64));
    for (filter, advice) in [
        ("day = DATE('2026-02-30')", "such as '2026-05-17'"),
        ("day = TIMESTAMP('2026-02-03')", "T09:30:00Z"),
        ("CASEI(a) = CASEI('b'", "closing parenthesis"),
        ("A_CONTAINS(tags, 'red')", "a list in parentheses"),
        (&many, "more than 64 conditions"),
    ] {
        let reason = Filter::parse(filter).unwrap_err().reason;
        assert!(reason.contains(advice), "{filter}: {reason}");
    }
}

#[test]
fn likely_mistakes_have_hints() {
    let hints = |filter| Filter::parse(filter).unwrap().hints().join("\n");
    assert!(hints(r#"seen > "2026-01-01""#).ends_with("write DATE('2026-01-01')"));
    assert!(hints(r#"seen > "2026-01-01T10:00:00Z""#).contains("write TIMESTAMP("));
    assert!(hints("properties.fee > 1").contains(r#"write fee without "properties.""#));
    assert_eq!(hints(r#"speed > "max speed" AND properties IS NULL"#), "");
}

#[test]
fn only_json_matches_and_a_feature_stands_for_its_properties() {
    for (value, expected) in [
        ("", false),
        ("a sword", false),
        (r#"{"n":1} x"#, false),
        ("\u{feff}{\"n\":1}\r\n", true),
        ("7", true),
        (r#"{"type":"Feature","geometry":null,"properties":{"n":1},"n":2}"#, true),
        (r#"{"type":"Feature","geometry":null,"properties":{"n":2},"n":1}"#, false),
        (r#"{"type":"Feature","n":2}"#, false),
    ] {
        assert_eq!(matches("n = 1 OR n IS NULL", value), expected, "{value}");
    }
    let deep = format!(r#"{{"a":{}{},"n":1}}"#, "[".repeat(1_000_000), "]".repeat(1_000_000));
    assert!(matches("n = 1", &deep));
}

#[test]
fn error_has_the_column_and_a_hint() {
    for (filter, column, hint) in [
        ("", 1, "such as state = 'free'"),
        ("state == 'free'", 7, "write ="),
        ("state = free", 9, "single quotes"),
        (r#"state = "free""#, 9, "single quotes"),
        ("é = 'a", 5, "not closed"),
        ("a = ‘b’", 5, "straight single quotes"),
        ("a = 1 && b = 2", 7, "write AND"),
        ("a = null", 5, "IS NULL"),
        ("max-hp > 1", 4, "double quotes"),
        ("upper(a) = 'A'", 6, "functions"),
        ("a IN ()", 7, "a number"),
        ("(a = 1", 7, "closing parenthesis"),
        ("active", 7, "expected ="),
        (r"a LIKE 'b\'", 8, "backslash"),
    ] {
        let error = Filter::parse(filter).unwrap_err();
        assert!(error.column == column && error.reason.contains(hint), "{filter}: {error}");
    }
}

#[test]
fn limits_hold_at_their_edges() {
    type Make = fn(usize) -> String;
    let limits: [(Make, usize, &str); 6] = [
        (|n| format!("{}a = 1{}", "(".repeat(n), ")".repeat(n)), 32, "deep"),
        (|n| format!("{}a = 1", "NOT ".repeat(n)), 32, "deep"),
        (|n| vec!["a = 1"; n].join(" OR "), 64, "conditions"),
        (|n| format!("{} = 1", vec!["a"; n].join(".")), 8, "names"),
        (|n| format!("a LIKE '%{}%'", "_".repeat(n)), 127, "characters"),
        (|n| format!("a = '{}'", "x".repeat(n)), FILTER_BYTES_MAX - 6, "bytes"),
    ];
    for (make, max, word) in limits {
        assert!(Filter::parse(&make(max)).is_ok(), "{word}");
        assert!(Filter::parse(&make(max + 1)).unwrap_err().reason.contains(word), "{word}");
        assert!(Filter::parse(&make(1_000_000)).unwrap_err().reason.contains("bytes"), "{word}");
    }
    let longest = format!("a LIKE '{}'", "_".repeat(127));
    let found =
        [126, 127, 128].map(|n| matches(&longest, &json!({ "a": "é".repeat(n) }).to_string()));
    assert_eq!(found, [false, true, false]);
}

const NAMES: [&str; 5] = ["a", "b", "it's \"x\"", "é.", "and"];
const CHARACTERS: [char; 8] = ['a', 'b', '\'', '"', '\\', '%', '_', '😀'];

fn text(rng: &mut SmallRng) -> String {
    (0..rng.random_range(0..4)).map(|_| *CHARACTERS.choose(rng).unwrap()).collect()
}

fn scalar(rng: &mut SmallRng) -> Value {
    match rng.random_range(0..7) {
        0 => json!(rng.random::<bool>()),
        1 => json!(rng.random_range(-2..3)),
        2 => json!(f64::from(rng.random_range(-4..5)) / 2.0),
        3 => json!((1_u64 << [53, 63].choose(rng).unwrap()) + rng.random_range(0..3)),
        4 => json!((1_u64 << [53, 63].choose(rng).unwrap()) as f64),
        _ => json!(text(rng)),
    }
}

fn object(rng: &mut SmallRng, depth: u32) -> Value {
    let json_field = |name: &str| match rng.random_range(0..10) {
        0 => None,
        1 => Some((name.to_owned(), Value::Null)),
        2 => Some((name.to_owned(), json!([scalar(rng)]))),
        3 | 4 if depth > 0 => Some((name.to_owned(), object(rng, depth - 1))),
        _ => Some((name.to_owned(), scalar(rng))),
    };
    Value::Object(NAMES.into_iter().filter_map(json_field).collect())
}

/// All numbers of these tests are multiples of a half.
fn compare(a: &Value, b: &Value) -> Option<Ordering> {
    let halves = |n: &serde_json::Number| {
        n.as_i128().map_or_else(|| (n.as_f64().unwrap() * 2.0) as i128, |n| n * 2)
    };
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => Some(halves(a).cmp(&halves(b))),
        (Value::String(a), Value::String(b)) => Some(a.chars().cmp(b.chars())),
        (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
        _ => None,
    }
}

fn like(pattern: &[char], text: &[char]) -> bool {
    match (pattern, text) {
        (['%', rest @ ..], _) => (0..=text.len()).any(|skipped| like(rest, &text[skipped..])),
        (['_', rest @ ..], [_, tail @ ..]) => like(rest, tail),
        (['\\', wanted, rest @ ..] | [wanted, rest @ ..], [found, tail @ ..]) => {
            wanted == found && like(rest, tail)
        }
        _ => pattern.is_empty() && text.is_empty(),
    }
}

fn literal(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), Filter::quote)
}

/// Returns a random filter, and its truth for a document: 0 is false, 1 unknown and 2 true.
fn condition(rng: &mut SmallRng, document: &Value, depth: u32) -> (String, u8) {
    let names: Vec<_> =
        (0..rng.random_range(2..6) / 2).map(|_| *NAMES.choose(rng).unwrap()).collect();
    let json_field = names.iter().fold(document, |value, name| &value[name]);
    let quoted = |name: &&str| {
        if name.len() == 1 {
            name.to_string()
        } else {
            format!("\"{}\"", name.replace('"', "\"\""))
        }
    };
    let path = names.iter().map(quoted).collect::<Vec<_>>().join(".");
    let truth = |other: &Value, holds: fn(Ordering) -> bool| {
        compare(json_field, other).map_or(1, |it| 2 * u8::from(holds(it)))
    };
    let (a, b, is_negated) = (scalar(rng), scalar(rng), rng.random_bool(0.3));
    let (not, negate) =
        (if is_negated { "nOt " } else { "" }, |it: u8| if is_negated { 2 - it } else { it });
    match rng.random_range(0..if depth == 0 { 5 } else { 8 }) {
        0 => {
            type Holds = fn(Ordering) -> bool;
            let all: [(&str, Holds); 6] = [
                ("=", Ordering::is_eq),
                ("<>", Ordering::is_ne),
                ("<", Ordering::is_lt),
                ("<=", Ordering::is_le),
                (">", Ordering::is_gt),
                (">=", Ordering::is_ge),
            ];
            let (symbol, holds) = *all.choose(rng).unwrap();
            (format!("{not}{path}{symbol}{}", literal(&a)), negate(truth(&a, holds)))
        }
        1 => (format!("{path} IS {not}NULL"), negate(2 * u8::from(json_field.is_null()))),
        2 => (
            format!("{path} {not}in ({},{})", literal(&a), literal(&b)),
            negate(truth(&a, Ordering::is_eq).max(truth(&b, Ordering::is_eq))),
        ),
        3 => (
            format!("{path} {not}BETWEEN {} AND {}", literal(&a), literal(&b)),
            negate(truth(&a, Ordering::is_ge).min(truth(&b, Ordering::is_le))),
        ),
        4 => {
            let pattern = format!("{}{}", text(rng), ['%', '_', 'a'].choose(rng).unwrap());
            let chars = |text: &str| text.chars().collect::<Vec<_>>();
            let found = json_field
                .as_str()
                .map_or(1, |it| 2 * u8::from(like(&chars(&pattern), &chars(it))));
            (format!("{path} {not}LIKE {}", Filter::quote(&pattern)), negate(found))
        }
        _ => {
            let [(a, x), (b, y), (c, z)] = [(); 3].map(|()| condition(rng, document, depth - 1));
            (format!("{not}({a} OR {b}\nAND {c})"), negate(x.max(y.min(z))))
        }
    }
}

#[test]
fn random_filters_agree_with_a_plain_reference() {
    let mut seen = [0; 3];
    for seed in 0..20_000 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let document = object(rng, 1);
        let (filter, truth) = condition(rng, &document, 2);
        let value = if rng.random() { format!("{document:#}") } else { document.to_string() };
        let found = [filter.clone(), format!("NOT ({filter})")].map(|it| matches(&it, &value));
        assert_eq!(found, [truth == 2, truth == 0], "seed {seed}: {filter} of {value}");
        seen[usize::from(truth)] += 1;
    }
    assert!(seen.iter().all(|count| *count > 2_000), "{seen:?}");
}

#[test]
fn mutated_filters_parse_or_name_a_column() {
    let (mut valid, noise) = (0, "()'\"., \\%-e0<>=!\0é\u{feff}".chars().collect::<Vec<_>>());
    for seed in 0..30_000 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let document = object(rng, 1);
        let mut chars: Vec<_> = condition(rng, &document, 1).0.chars().collect();
        for _ in 0..rng.random_range(1..4) {
            let at = rng.random_range(0..=chars.len());
            let end = chars.len().min(at + rng.random_range(0..3));
            let inserted = noise.choose(rng).copied().filter(|_| rng.random());
            chars.splice(at..end, inserted);
        }
        let text = String::from_iter(&chars);
        let errors = [
            Filter::parse(&text).map(|it| it.matches(document.to_string().as_bytes())).err(),
            text.parse::<Order>().err(),
        ];
        valid += u32::from(errors[0].is_none());
        for error in errors.into_iter().flatten() {
            assert!((1..=chars.len() + 1).contains(&error.column), "seed {seed}: {text}: {error}");
            assert!(!error.reason.contains(char::is_control), "seed {seed}: {error:?}");
        }
    }
    assert!((1_000..29_000).contains(&valid), "{valid}");
}

#[test]
fn ranking_with_cutoffs_equals_a_stable_sort() {
    for seed in 0..500 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let (limit, order) =
            (rng.random_range(1..8), *["a", "a asc", "-a", "a DESC"].choose(rng).unwrap());
        let documents: Vec<_> = (0..40).map(|_| object(rng, 0)).enumerate().collect();
        let mut ranking = Ranking::new("b IS NOT NULL".parse().ok(), order.parse().unwrap(), limit);
        for page in documents.chunks(5) {
            let criteria = ranking.criteria();
            let values = page.iter().map(|(id, document)| (*id, document.to_string().into_bytes()));
            values.filter(|(_, it)| criteria.accepts(it)).for_each(|(id, it)| ranking.add(&it, id));
        }
        let mut expected = documents;
        expected
            .retain(|(_, it)| !it["b"].is_null() && (it["a"].is_number() || it["a"].is_string()));
        expected.sort_by(|(_, x), (_, y)| match compare(&x["a"], &y["a"]) {
            Some(ordering) if ["-a", "a DESC"].contains(&order) => ordering.reverse(),
            ordering => ordering.unwrap_or(x["a"].is_string().cmp(&y["a"].is_string())),
        });
        let expected = expected.iter().take(limit).map(|(id, it)| (it["a"].to_string(), *id));
        let found = ranking.finish(true).items.into_iter().map(|(key, id)| (key.to_string(), id));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "seed {seed}");
    }
}
