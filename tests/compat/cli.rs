//! Commands, arguments and flags, as `-h` lists them, and the exit codes.

use crate::{
    contract::{Contract, assert_contains_release},
    read_interface,
    support::{cli::nomad, node::Node},
};

/// Commands and flags that are removed or changed on purpose, such as `nomad get --flag`.
const REMOVED: &[&str] = &[
    // It is the default now, and takes an optional value.
    "nomad history show --cut-antimeridian",
    // An hourly tracker has trips and no gaps.
    "nomad history trips --gap default",
    // A long side needs the flag.
    "nomad history visits --long-sides default",
    "nomad import --long-sides default",
    "nomad intersects --long-sides default",
    "nomad watch --long-sides default",
    "nomad within --long-sides default",
    // An existing trigger retains its value.
    "nomad trigger create --retention default",
];

/// The subcommands, arguments and flags of a help text, each on one line.
fn entries(help: &str) -> Vec<String> {
    let mut entries = Vec::<String>::new();
    let mut is_in_section = false;
    for line in help.lines().take_while(|line| !line.starts_with("Example")) {
        let text = line.trim_start();
        match line.len() - text.len() {
            0 => is_in_section = text.ends_with(':'),
            _ if !is_in_section => {}
            1..=6 => entries.push(text.to_owned()),
            _ => entries.last_mut().unwrap().push_str(&format!("  {text}")),
        }
    }
    entries
}

fn subcommand(entry: &str) -> Option<&str> {
    entry.split(' ').next().filter(|name| name.starts_with(char::is_alphabetic))
}

/// The content of `[name: ..]` in an entry.
fn annotation<'a>(entry: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = entry.rsplit_once(&format!("[{name}: "))?;
    rest.split(']').next()
}

/// Parses the help text of `command`, such as `nomad lost get`.
fn parse(command: &str, help: &str) -> Contract {
    let mut contract = Contract::new();
    let mut arguments = 0;
    for entry in entries(help) {
        let syntax = entry.split("  ").next().unwrap();
        let item = match subcommand(&entry) {
            Some(name) => format!("{command} {name}"),
            None if !entry.starts_with('-') => {
                arguments += 1;
                format!("{command} argument {arguments}")
            }
            None => {
                let flags = syntax.split([' ', ',']).filter(|token| token.starts_with('-'));
                let item = format!("{command} {}", flags.clone().next_back().unwrap_or(syntax));
                contract.extend(flags.map(|flag| (format!("{item} as {flag}"), String::new())));
                contract.insert(format!("{item} takes a value"), syntax.contains('<').to_string());
                item
            }
        };
        // A default with spaces is a description, such as "the node's".
        if let Some(default) = annotation(&entry, "default").filter(|text| !text.contains(' ')) {
            contract.insert(format!("{item} default"), default.to_owned());
        }
        if let Some(variable) = annotation(&entry, "env") {
            contract.insert(format!("{item} env"), variable.trim_end_matches('=').to_owned());
        }
        for value in annotation(&entry, "possible values").iter().flat_map(|all| all.split(", ")) {
            contract.insert(format!("{item} accepts {value}"), String::new());
        }
        contract.insert(item, String::new());
    }
    contract
}

#[tokio::test]
async fn released_commands_and_flags_exist() {
    let mut current = Contract::new();
    let mut commands = vec!["nomad".to_owned()];
    while let Some(command) = commands.pop() {
        let help = nomad(command.split(' ').skip(1).chain(["-h"])).ok().await.text();
        current.extend(parse(&command, &help));
        for entry in entries(&help) {
            let name = subcommand(&entry).filter(|name| *name != "help");
            commands.extend(name.map(|name| format!("{command} {name}")));
        }
    }
    let transcript = format!("\n{}", read_interface("cli.txt"));
    let helps = transcript.split("\n$ ").filter_map(|help| help.split_once(" -h\n"));
    let released = helps.flat_map(|(command, help)| parse(command, help)).collect();
    assert_contains_release(&current, &released, REMOVED);
}

#[tokio::test]
async fn released_exit_codes_are_unchanged() {
    let mut node = Node::builder().started().await;
    nomad(["put", "item", "a sword"]).on(&node).ok().await;
    nomad(["get", "--no-such-flag"]).fails(2).await;
    nomad(["get", "missing"]).on(&node).fails(3).await;
    nomad(["put", "item", "a shield"]).on(&node).fails(3).await;
    node.stop().await;
    nomad(["get", "item"]).on(&node).fails(4).await;
}
