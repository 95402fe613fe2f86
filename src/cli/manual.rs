//! `nomad manual` and `nomad completions`: files that are generated from the command definitions.
//!
//! Both use the name by which the program was called, because packages install it as `nomad-store`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;

use super::{error::CliError, help, output};

pub(super) const COMPLETIONS_HELP: &str = "\
Examples:
  source <(nomad completions bash)
  nomad completions zsh > ~/.zfunc/_nomad
  nomad completions fish > ~/.config/fish/completions/nomad.fish";

#[derive(Debug, Args)]
pub(super) struct CompletionsArgs {
    /// Shell to generate the script for
    pub shell: Shell,
}

#[derive(Debug, Args)]
pub(super) struct ManualArgs {
    /// Directory for the pages; created if missing
    pub dir: PathBuf,
}

pub(super) const HELP: &str = "\
Example:
  nomad manual ~/.local/share/man/man1";

/// Prints the completion script for `shell`.
pub(super) fn print_completions(
    CompletionsArgs { shell }: CompletionsArgs,
) -> Result<(), CliError> {
    output::write(completions(shell, &program_name()).as_bytes())
}

fn completions(shell: Shell, program: &str) -> String {
    // clap's script for bash completes no subcommand's flags if the program's name has a hyphen. Only
    // its `complete` commands, which end in the name, need the real one.
    let name = if shell == Shell::Bash { program.replace('-', "_") } else { program.to_owned() };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut help::command(), &name, &mut script);
    String::from_utf8_lossy(&script).replace(&format!(" {name}\n"), &format!(" {program}\n"))
}

/// Writes one man page for each command into `dir`.
pub(super) fn write_pages(ManualArgs { dir }: ManualArgs) -> Result<(), CliError> {
    write_pages_of(&program_name(), &dir).map_err(|error| CliError::Setup {
        what: "write the man pages",
        reason: format!("{}: {error}", dir.display()),
    })
}

fn write_pages_of(program: &str, dir: &Path) -> std::io::Result<()> {
    let root = help::command().after_help(help::EXAMPLES).display_name(program).bin_name(program);
    let names: Vec<_> = root.get_subcommands().map(|it| it.get_name().to_owned()).collect();
    let mut root = rename_in_examples(root, program, &names);
    root.build();
    fs::create_dir_all(dir)?;
    let source = format!("{program} {}", env!("CARGO_PKG_VERSION"));
    let mut pending = vec![&root];
    while let Some(command) = pending.pop() {
        Man::new(command.clone()).source(&source).generate_to(dir)?;
        pending.extend(command.get_subcommands().filter(|it| it.get_name() != "help"));
    }
    Ok(())
}

/// Makes the examples of `command` and its subcommands call `program`.
fn rename_in_examples(command: Command, program: &str, subcommands: &[String]) -> Command {
    let mut examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    for name in subcommands {
        examples = examples.replace(&format!("nomad {name}"), &format!("{program} {name}"));
    }
    command.after_help(examples).mut_subcommands(|it| rename_in_examples(it, program, subcommands))
}

/// Returns the program's file name, unless a shell script would have to quote it.
fn program_name() -> String {
    let path = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&path).file_name().and_then(|name| name.to_str());
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    name.filter(|name| name.chars().all(is_plain)).unwrap_or("nomad").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bash_script_of_hyphenated_program_handles_every_subcommand() {
        let script = completions(Shell::Bash, "nomad-store");
        let states = script.lines().filter_map(|line| line.trim().strip_prefix("cmd=\""));
        let states: Vec<_> = states.map(|state| state.trim_end_matches('"')).collect();
        assert!(states.len() > 30, "{states:?}");
        for state in states.iter().filter(|state| !state.is_empty()) {
            assert!(script.contains(&format!(" {state})\n")), "{state}");
        }
        assert!(script.contains("-o default nomad-store\n"));
    }

    #[test]
    fn pages_are_named_after_the_program_and_call_it() {
        let dir = tempfile::tempdir().unwrap();
        write_pages_of("nomad-store", dir.path()).unwrap();
        for entry in fs::read_dir(dir.path()).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(name.starts_with("nomad-store"), "{name}");
        }
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap().replace("\\-", "-");
        assert!(read("nomad-store.1").contains("nomad-store-put(1)"));
        let put = read("nomad-store-put.1");
        assert!(put.contains("--ttl") && !put.contains("nomad put"), "{put}");
        assert!(read("nomad-store-token-create.1").contains("nomad-store token create"));
    }
}
