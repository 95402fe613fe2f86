//! The overview that `nomad --help` prints.

use clap::{Command, CommandFactory as _};

use super::commands::{Cli, SECTIONS};

pub(super) const EXAMPLES: &str = "\
Examples:
  nomad dev                             run a network of four nodes, to try things out
  nomad start                           run a node, with its data in ./nomad-data/node-0
  nomad put item:99 '{\"x\":1}'           create an object on it
  nomad get item:99                     print the object's value
  nomad status                          show the node

Commands other than start and dev find the node by --url, NOMAD_URL or --data-dir, or else use the lowest
running nomad-data/node-N in the working directory, or a nomad dev that was started there.
A secure network also needs NOMAD_CA and NOMAD_TOKEN, or its --network-key.
See nomad COMMAND --help for details.
Exit codes: 0 success, 1 failure, 2 invalid usage or configuration, 3 not found or precondition failed,
4 no response or temporarily unavailable.";

/// The complete clap command, with its top-level help in groups.
pub(super) fn command() -> Command {
    let command = Cli::command();
    let template = template(&command);
    command.help_template(template)
}

fn template(command: &Command) -> String {
    let style = command.get_styles();
    let (header, literal) = (style.get_header(), style.get_literal());
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    let mut commands = command.get_subcommands();
    for &(heading, count) in SECTIONS {
        text.push_str(&format!("\n{header}{heading}:{header:#}\n"));
        for command in commands.by_ref().take(count) {
            let (name, about) = (command.get_name(), command.get_about());
            let about = about.map(ToString::to_string).unwrap_or_default();
            text.push_str(&format!("  {literal}{name:<12}{literal:#} {about}\n"));
        }
    }
    text + &format!("\n{header}Options:{header:#}\n{{options}}\n\n{EXAMPLES}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_help_group() {
        let (command, overview) = (command(), command().render_help().to_string());
        for name in command.get_subcommands().map(Command::get_name) {
            assert_eq!(overview.matches(&format!("\n  {name:<12} ")).count(), 1, "{name}");
        }
    }

    #[test]
    fn every_command_has_examples_and_is_well_formed() {
        fn walk(command: &Command) {
            let help = command.clone().render_help().to_string();
            assert!(help.contains("Example"), "{help}");
            assert!(help.contains("Usage: "), "{help}");
            command.get_subcommands().for_each(walk);
        }
        let mut command = command();
        command.build();
        command.clone().debug_assert();
        walk(&command);
    }
}
