//! The protocol documents match the code: every cited rule exists, and every rule names its tests.

use std::{collections::BTreeSet, fs, mem, path::PathBuf};

use crate::{files, root, sources};

/// A protocol whose rules are cited by number.
struct Protocol {
    /// The end of its document's path.
    file: &'static str,
    /// The word for a rule in its headings and in citations.
    rule: &'static str,
    /// The struct of fault flags that disable its rules, and its file.
    fault_flags: (&'static str, &'static str),
}

const PROTOCOLS: [Protocol; 7] = [
    Protocol {
        file: "register/protocol.md",
        rule: "Rule",
        fault_flags: ("RegisterFaults", "register/options.rs"),
    },
    Protocol {
        file: "home/homes.md",
        rule: "Home rule",
        fault_flags: ("HomeFaults", "home/faults.rs"),
    },
    Protocol {
        file: "network/network.md",
        rule: "Network rule",
        fault_flags: ("NetworkFaults", "network/faults.rs"),
    },
    Protocol {
        file: "watch/watches.md",
        rule: "Watch rule",
        fault_flags: ("WatchFaults", "watch/event.rs"),
    },
    Protocol {
        file: "transaction/transactions.md",
        rule: "Transaction rule",
        fault_flags: ("TransactionFaults", "register/state/intent/faults.rs"),
    },
    Protocol {
        file: "trigger/triggers.md",
        rule: "Trigger rule",
        fault_flags: ("TriggerFaults", "trigger/mod.rs"),
    },
    Protocol {
        file: "history/history.md",
        rule: "History rule",
        fault_flags: ("HistoryFaults", "history_jobs/mod.rs"),
    },
];

impl Protocol {
    fn text(&self) -> String {
        let texts = files(&root(), &["md"]);
        let path = texts.iter().find(|path| path.ends_with(self.file));
        fs::read_to_string(path.unwrap()).unwrap()
    }

    /// Returns the number and the section of each rule.
    fn rules<'a>(&self, text: &'a str) -> Vec<(u32, &'a str)> {
        let head = format!("## {} ", self.rule);
        let sections = text.split("\n#").filter_map(|section| section.strip_prefix(&head));
        let number = |section: &str| section.split(':').next().unwrap().parse().unwrap();
        sections.map(|section| (number(section), section)).collect()
    }
}

fn code_spans(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// Returns the rule numbers that a text cites, as in "rules 2, 4 to 6 and 9", across line breaks.
/// Each protocol numbers its rules separately, and `rule` is its word for one.
fn cited_rule_numbers(text: &str, rule: &str) -> BTreeSet<u32> {
    if !text.contains("rule") && !text.contains("Rule") {
        return BTreeSet::new();
    }
    let lines = text.lines().map(|line| line.trim_start().trim_start_matches(['/', '!']));
    let text = lines.collect::<Vec<_>>().join(" ");
    let mut words = text.split_whitespace().peekable();
    let mut numbers = BTreeSet::new();
    let mut cited = "Rule";
    while let Some(word) = words.next() {
        // The word before belongs to another sentence.
        if word.starts_with("Rule") {
            cited = "Rule";
        }
        let word = word.trim_start_matches(|c: char| !c.is_alphabetic());
        let next = match word {
            "home" | "Home" => "Home rule",
            "network" | "Network" => "Network rule",
            "watch" | "Watch" => "Watch rule",
            "transaction" | "Transaction" => "Transaction rule",
            "trigger" | "Trigger" => "Trigger rule",
            "history" | "History" => "History rule",
            _ => "Rule",
        };
        let is_wanted = mem::replace(&mut cited, next) == rule;
        if !matches!(word, "rule" | "rules" | "Rule" | "Rules") || !is_wanted {
            continue;
        }
        while let Some(word) = words.peek() {
            let digits = word.trim_end_matches(|c: char| !c.is_ascii_digit());
            match digits.parse() {
                Ok(number) => numbers.insert(number),
                Err(_) if matches!(*word, "and" | "or" | "to") => false,
                Err(_) => break,
            };
            if word.contains([')', '.', ':', ';']) {
                break;
            }
            words.next();
        }
    }
    numbers
}

#[test]
fn rule_citations_parse_across_line_breaks() {
    let text = "//! (rules 2, 4 to\n//! 6 and 9), 7 of them\n/// See rule\n    /// 12. 3 more\n// no rule of 8 (home\n// rules 3 and 5)\n";
    assert_eq!(cited_rule_numbers(text, "Rule"), [2, 4, 6, 9, 12].into());
    assert_eq!(cited_rule_numbers(text, "Home rule"), [3, 5].into());
}

#[test]
fn every_cited_rule_exists() {
    let mut wrong = Vec::new();
    for protocol in &PROTOCOLS {
        let text = protocol.text();
        let numbers: Vec<_> = protocol.rules(&text).into_iter().map(|(number, _)| number).collect();
        assert!(numbers.is_sorted_by(|one, next| one < next), "{numbers:?}");
        for path in files(&root(), &["rs", "md"]) {
            let content = fs::read_to_string(&path).unwrap();
            for number in cited_rule_numbers(&content, protocol.rule) {
                if !numbers.contains(&number) {
                    wrong.push(format!("{} cites {} {number}", path.display(), protocol.rule));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A rule names tests as "`the_test` in `its/file.rs`", and fault flags as `RegisterFaults::field`.
#[test]
fn every_rule_cites_existing_tests_and_flags() {
    let read = |path: PathBuf| (fs::read_to_string(&path).unwrap(), path);
    let tree: Vec<_> = sources(&root()).into_iter().map(read).collect();
    PROTOCOLS.iter().for_each(|protocol| check_names(protocol, &tree));
}

fn check_names(protocol: &Protocol, tree: &[(String, PathBuf)]) {
    let text = protocol.text();
    let named = code_spans(&text);
    let is_file = |name: &&str| name.ends_with(".rs");
    let is_fault_flag = |name: &&str| name.contains("Faults::") || name.contains("Bugs::");

    let mut wrong = Vec::new();
    for (number, section) in protocol.rules(&text) {
        if !code_spans(section).iter().any(is_file) {
            wrong.push(format!("{} {number} names no test", protocol.rule));
        }
    }
    for pair in named.windows(2).filter(|pair| is_file(&pair[1])) {
        // Some are rows of a macro.
        let [as_fn, as_row] = ["(", ":"].map(|end| format!("fn {}{end}", pair[0]));
        let is_it = |(text, path): &(String, PathBuf)| {
            path.ends_with(pair[1]) && (text.contains(&as_fn) || text.contains(&as_row))
        };
        if !tree.iter().any(is_it) {
            wrong.push(format!("there is no test {} in {}", pair[0], pair[1]));
        }
    }
    for name in named.iter().copied().filter(is_fault_flag) {
        let mut parts = name.rsplit("::");
        let (field, set) = (parts.next().unwrap(), parts.next().unwrap());
        let crate_name = parts.next();
        let is_it = |(text, path): &(String, PathBuf)| {
            fault_flags(text, set).contains(&field)
                && crate_name.is_none_or(|crate_name| path.iter().any(|part| part == crate_name))
        };
        if !tree.iter().any(is_it) {
            wrong.push(format!("there is no fault flag {name}"));
        }
    }
    let (set, file) = protocol.fault_flags;
    let (options, _) = tree.iter().find(|(_, path)| path.ends_with(file)).unwrap();
    for field in fault_flags(options, set) {
        if !named.contains(&format!("{set}::{field}").as_str()) {
            wrong.push(format!("{} does not name the fault flag {set}::{field}", protocol.file));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns the fields of a struct of fault flags, if `text` declares it.
fn fault_flags<'a>(text: &'a str, set: &str) -> Vec<&'a str> {
    let (_, declared) = text.split_once(&format!("pub struct {set} {{")).unwrap_or_default();
    let lines = declared.split('}').next().unwrap_or_default().lines();
    lines.filter_map(|line| line.trim().strip_prefix("pub ")?.strip_suffix(": bool,")).collect()
}
