//! The documents match the code and each other: key table, links, architecture, actors and glossary.

use std::{collections::BTreeSet, fs};

use nomad_config::key_table_markdown;

use crate::{files, root, sources};

#[test]
fn documented_key_table_matches_code() {
    let path = root().join("docs/reference/configuration.md");
    let document = fs::read_to_string(&path).unwrap();
    let (before, rest) = document.split_once("<!-- keys -->\n").unwrap();
    let (table, after) = rest.split_once("<!-- /keys -->").unwrap();
    let expected = format!("\n{}\n", key_table_markdown());
    if std::env::var_os("NOMAD_UPDATE_DOCUMENTS").is_some() && table != expected {
        let updated = format!("{before}<!-- keys -->\n{expected}<!-- /keys -->{after}");
        fs::write(path, updated).unwrap();
        return;
    }
    assert!(table == expected, "run NOMAD_UPDATE_DOCUMENTS=1 cargo test --test tree");
}

/// Returns the anchors that code hosts derive from a document's headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
    };
    headings.map(anchor).collect()
}

#[test]
fn document_links_resolve() {
    let mut wrong = Vec::new();
    for path in files(&root(), &["md"]) {
        let text = fs::read_to_string(&path).unwrap();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.contains("://") {
                continue;
            }
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let leads = target.exists()
                && (anchor.is_empty()
                    || anchors(&fs::read_to_string(&target).unwrap()).contains(anchor));
            if !leads {
                wrong.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A file is named by its path from the root, and `name()` is a function of the file named last before it. `NAME` is a
/// placeholder.
#[test]
fn architecture_references_existing_files_and_functions() {
    let read = |page| fs::read_to_string(root().join("docs/internals").join(page)).unwrap();
    let pages = ["architecture.md", "extending.md", "join.md"].map(read);
    let prose = pages.iter().flat_map(|text| text.split("```").step_by(2));
    let (mut file, mut count, mut wrong) = (("", String::new()), 0, Vec::new());
    for name in prose.flat_map(|part| part.split('`').skip(1).step_by(2)) {
        if let Some(function) = name.strip_suffix("()") {
            let (path, code) = &file;
            if !["(", "<"].iter().any(|end| code.contains(&format!("fn {function}{end}"))) {
                wrong.push(format!("{path} has no function {function}"));
            }
        } else if ["src/", "tests/"].iter().any(|dir| name.starts_with(dir))
            && !name.contains("NAME")
        {
            if !root().join(name).exists() {
                wrong.push(format!("there is no {name}"));
            }
            file = (name, fs::read_to_string(root().join(name)).unwrap_or_default());
            count += 1;
        }
    }
    assert!(count > 100, "{count}");
    for text in &pages {
        assert!(text.len() <= 15_000, "a page has grown to {} bytes", text.len());
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn glossary_is_short_and_has_no_duplicate_terms() {
    let glossary = fs::read_to_string(root().join("docs/reference/glossary.md")).unwrap();
    let rows = glossary.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" |"));
    let words: Vec<_> = rows.map(|(word, _)| word).filter(|word| *word != "term").collect();
    assert!((31..=45).contains(&words.len()), "{words:?}");
    let mut seen = BTreeSet::new();
    let twice: Vec<_> = words.iter().filter(|word| !seen.insert(**word)).collect();
    assert!(twice.is_empty(), "{twice:?}");
}

/// Returns the variants of the enum `name`, if `code` declares it.
fn enum_variants<'a>(code: &'a str, name: &str) -> Option<BTreeSet<&'a str>> {
    let after_name =
        [" {", "<"].iter().find_map(|next| code.split_once(&format!(" enum {name}{next}")));
    let (_, declaration) = after_name?.1.split_once('\n')?;
    let lines = declaration.lines().take_while(|line| *line != "}");
    let items = lines.filter_map(|line| line.strip_prefix("    "));
    let variants = items.filter(|item| item.starts_with(char::is_uppercase));
    Some(variants.filter_map(|item| item.split(|c: char| !c.is_alphanumeric()).next()).collect())
}

/// `tests/it/monitoring/actors.rs` compares the same table with the live tree.
#[test]
fn actors_md_lists_exactly_the_message_variants() {
    let read = |path| fs::read_to_string(path).unwrap();
    let code: Vec<_> = sources(&root().join("src")).into_iter().map(read).collect();
    let text = read(root().join("actors.md"));
    let rows: Vec<_> = text.lines().filter(|line| line.starts_with("| `")).collect();
    assert!(rows.len() > 20, "{rows:?}");
    for row in rows {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let (actor, name) = (cells[1], cells[3].trim_matches('`'));
        let documented: BTreeSet<_> = cells[4].split('`').skip(1).step_by(2).collect();
        let declared: Vec<_> = code.iter().filter_map(|code| enum_variants(code, name)).collect();
        assert_eq!(declared, [documented], "the variants of {name}, the messages of {actor}");
    }
}
