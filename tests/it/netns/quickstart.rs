//! Runs the commands of the quickstart verbatim. They use fixed ports, so they get a network namespace.

use std::{
    io::{BufRead as _, BufReader},
    os::unix::fs::symlink,
    path::Path,
    process::{Child, Command, Stdio},
    thread,
};

use tempfile::TempDir;

use crate::support::{host::NetNamespace, netns::Lab, report};

/// The sections whose commands need only nomad and `curl`.
const SECTIONS: [&str; 4] = [
    "## Start three nodes",
    "## Store and read an object",
    "## Find objects by position",
    "## Inspect a node",
];

#[derive(Debug)]
struct DocumentedCommand {
    command: String,
    comment: String,
}

/// Returns the commands of [`SECTIONS`], in order.
fn commands(page: &str) -> Vec<DocumentedCommand> {
    let section = |heading: &&str| {
        let start =
            page.find(*heading).unwrap_or_else(|| panic!("the quickstart has no {heading:?}"));
        let text = &page[start + heading.len()..];
        text.split("\n## ").next().unwrap()
    };
    let blocks = SECTIONS.iter().map(section).flat_map(|text| text.split("```").skip(1).step_by(2));
    let lines = blocks.filter_map(|block| block.strip_prefix("sh\n")).flat_map(str::lines);
    let typed = lines.map(|line| {
        let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
        DocumentedCommand { command: command.trim().to_owned(), comment: comment.trim().to_owned() }
    });
    typed.filter(|typed| is_runnable(&typed.command)).collect()
}

/// Skips the build commands, and programs that a machine may lack.
fn is_runnable(command: &str) -> bool {
    ["nomad ", "curl ", "watch nomad "].iter().any(|start| command.starts_with(start))
}

/// A machine on which nomad was just built.
struct Machine {
    netns: NetNamespace,
    home: TempDir,
    nodes: Vec<Child>,
}

impl Machine {
    fn new(netns: NetNamespace) -> Self {
        let home = TempDir::new().unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        for name in ["README.md", "configs"] {
            symlink(root.join(name), home.path().join(name)).unwrap();
        }
        Self { netns, home, nodes: Vec::new() }
    }

    /// Returns a shell that runs `line`.
    fn shell(&self, line: &str) -> Command {
        let programs = Path::new(env!("CARGO_BIN_EXE_nomad")).parent().unwrap();
        let path = std::env::var("PATH").unwrap();
        let mut command = self.netns.command("sh");
        command.args(["-c", line]).current_dir(self.home.path()).env_clear();
        command.env("PATH", format!("{}:{path}", programs.display()));
        command.env("HOME", self.home.path()).env("XDG_RUNTIME_DIR", self.home.path());
        command.stdin(Stdio::null()).stderr(Stdio::inherit());
        command
    }

    /// Starts a node, and waits until it serves.
    fn start(&mut self, command: &str) {
        let mut node =
            self.shell(&format!("exec {command}")).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(node.stdout.take().unwrap()).lines();
        self.nodes.push(node);
        let serves = lines.any(|line| line.unwrap().contains("\"msg\":\"Node running\""));
        assert!(serves, "{command} has ended");
        // Its log must be drained.
        thread::spawn(move || lines.for_each(drop));
    }

    /// Runs a command to its end, and returns what it printed.
    fn run(&self, command: &str) -> String {
        let output = self.shell(&format!("timeout 60 {command}")).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{command}: {}\n{printed}", output.status);
        printed
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

#[test]
fn long_quickstart_commands_behave_as_documented() {
    if crate::support::skip_long() {
        return;
    }
    let test = "long_quickstart_commands_behave_as_documented";
    let Some(lab) = Lab::new(test) else { return };
    let switch = lab.switch("sw");
    let mut machine = Machine::new(lab.host(&switch, 1).netns);
    let has_curl = machine.shell("command -v curl").output().unwrap().status.success();
    if !has_curl {
        report(&format!("{test}: there is no curl here, its commands are left out"));
    }
    let commands = commands(include_str!("../../../docs/use/quickstart.md"));
    assert!(commands.len() > 15, "{commands:?}");
    for DocumentedCommand { command, comment } in commands {
        if command.starts_with("nomad start") {
            machine.start(&command);
        } else if has_curl || !command.starts_with("curl ") {
            // `watch` only repeats the command.
            let printed = machine.run(command.strip_prefix("watch ").unwrap_or(&command));
            let code: String = comment.chars().take_while(char::is_ascii_digit).collect();
            let has_status = printed.starts_with(&format!("HTTP/1.1 {code} "));
            assert!(code.len() != 3 || has_status, "{command}  # {comment}\n{printed}");
        }
    }
}

#[test]
fn long_dev_network_takes_the_port_of_the_examples_if_it_is_free() {
    if crate::support::skip_long() {
        return;
    }
    let Some(lab) = Lab::new("long_dev_network_takes_the_port_of_the_examples_if_it_is_free")
    else {
        return;
    };
    let mut machine = Machine::new(lab.isolated_host("dev"));
    let tables = ["first", "second"].map(|dir| {
        let mut command = machine.shell(&format!("exec nomad dev --peers 0 --data-dir {dir}"));
        let mut dev = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines().map(Result::unwrap);
        machine.nodes.push(dev);
        let row = lines.find(|line| !line.starts_with('{') && line.contains("127.0.0.1:")).unwrap();
        thread::spawn(move || lines.for_each(drop));
        row
    });
    assert_eq!(
        tables.each_ref().map(|row| row.contains("127.0.0.1:8080 ")),
        [true, false],
        "{tables:?}"
    );
}
