//! What `--help` says beyond the flags: the groups of commands, and examples.

use clap::{Command, CommandFactory as _};

use super::args::Cli;

/// The commands in the order and under the headings of `nomad --help`.
const GROUPS: [(&str, &[&str]); 4] = [
    ("Run a node", &["start", "dev", "config"]),
    (
        "Work with objects",
        &[
            "put",
            "get",
            "list",
            "update",
            "delete",
            "move",
            "nearby",
            "within",
            "locate",
            "move-home",
            "lost",
        ],
    ),
    (
        "Look into a node",
        &[
            "status",
            "world",
            "position",
            "actors",
            "trace",
            "repair",
            "log-level",
            "leave",
            "adopt",
            "debug",
        ],
    ),
    ("More", &["snapshot", "restore", "bench", "completions"]),
];

const EXAMPLES: &str = "\
Examples:
  nomad dev                             run a network of four nodes, to try things out
  nomad start                           run a node, with its data in ./nomad-data/node-0
  nomad put item:99 '{\"x\":1}'           create an object on it
  nomad get item:99                     print the object's value
  nomad status                          show the node

Commands other than start and dev find the node by --url, NOMAD_URL or --data-dir, else take the lowest
nomad-data/node-N in the working directory that runs. nomad COMMAND --help says more.
Exit codes: 0 done, 1 failed, 2 bad usage or bad configuration, 3 not found or a condition that did not hold,
4 no answer or not available now.";

pub(super) const START: &str = "\
Examples:
  nomad start
  nomad start --type super-peer --config configs/config.yaml
  nomad start --data-dir /var/lib/nomad
  nomad start --bootstrap 10.0.0.1:4001 --bootstrap 10.0.0.2:4001
  NODE_PORTS_REST=8080 nomad start

Every key of the configuration can be set from the environment. The node logs one line \"Node running\"
with its addresses when it serves. SIGTERM and SIGINT stop it in order, a second one at once; SIGHUP has it
read log.level again.";

pub(super) const DEV: &str = "\
Examples:
  nomad dev
  nomad dev --peers 8 --super-peers 2
  nomad dev --data-dir dev-data         keeps its objects and groups for the next time

All nodes run in this process, on 127.0.0.1 with free ports, as a network of their own. The table says
where each one listens. The configuration is read as nomad start reads it; ports, directories, addresses
and the ways to find other nodes are set by this command. Ctrl-C stops all nodes, a second one at once.";

pub(super) const CONFIG: &str = "\
Example:
  nomad config check -c configs/config.yaml";

pub(super) const CONFIG_CHECK: &str = "\
Examples:
  nomad config check
  nomad config check -c configs/config.yaml
  NODE_WORLD_WIDTH=100.0 nomad config check

What differs from the defaults says where it came from. Warnings and problems go to standard error.";

pub(super) const PUT: &str = "\
Examples:
  nomad put item:99 '{\"x\":1}' --content-type application/json
  nomad put map:7 --file map.bin --ttl 1h
  nomad put player:3 ada --at 0.5,0.25
  date | nomad put now

It creates, and fails if the object exists; nomad update replaces. Values that begin with a dash
go behind --, as in: nomad put item:1 -- --value";

pub(super) const UPDATE: &str = "\
Examples:
  nomad update item:99 '{\"x\":2}'
  nomad update map:7 --file map.bin --if-version \"$VERSION\"

It fails if the object does not exist; nomad put creates. The new expiry is the one given, none if
there is none. nomad get --output json shows the version.";

pub(super) const GET: &str = "\
Examples:
  nomad get item:99
  nomad get map:7 > map.bin
  nomad get item:99 --output json --mode safe
  nomad get --prefix item: --output json

The values of several objects come one after the other, with nothing between them; so do their documents.";

pub(super) const LIST: &str = "\
Examples:
  nomad list
  nomad list --prefix item: --limit 20
  nomad list --output json";

pub(super) const DELETE: &str = "\
Examples:
  nomad delete item:99
  nomad delete item:99 --if-version \"$VERSION\"
  nomad delete item:1 item:2 item:3
  nomad delete --prefix item: --yes

Before it deletes several objects it asks; --yes answers that.";

pub(super) const STATUS: &str = "\
Examples:
  nomad status
  nomad status --url http://127.0.0.1:8080 --output json
  nomad status --check || echo 'not ready'";

pub(super) const LOCATE: &str = "\
Examples:
  nomad locate item:99
  nomad locate item:99 --output json

An object lives in one group of the network, its home. Any node reads and writes it there.";

pub(super) const NEARBY: &str = "\
Examples:
  nomad nearby 0.5,0.3 --radius 0.1
  nomad nearby 0.5,0.3 --limit 10 --prefix player:

The distance is the one in the plane.";

pub(super) const WITHIN: &str = "\
Examples:
  nomad within --bbox 0,0,0.5,0.5
  echo '[[0,0],[0.5,0],[0,0.5]]' > corner.json && nomad within --polygon corner.json

The border belongs to an area.";

pub(super) const MOVE: &str = "\
Examples:
  nomad move player:3 0.5,0.3
  nomad move bird:1 0.1,0.2,35 --mode safe

The world reaches from 0,0 to node.world.width,node.world.height; the third number is the height. A move changes
neither the value nor its version.";

pub(super) const MOVE_HOME: &str = "\
Examples:
  nomad move-home item:99 group-5kAXWHr5
  curl http://127.0.0.1:8080/nomad/v1/groups       list the groups

It returns when the object lives there. It is read and written on the way; a write may wait for a moment.";

pub(super) const ADOPT: &str = "\
Examples:
  nomad adopt group-5kAXWHr5 --dry-run       count what is left of its objects
  nomad adopt group-5kAXWHr5                 ask, then declare it lost

For a group whose machines will not come back. Any node of another group can be told. From then on the newest published copy of each
object counts, and any node can change it again. This cannot be undone. If members of the group come back all the same, they join
another group, and what they have is compared: nomad lost list.";

pub(super) const LOST: &str = "\
Examples:
  nomad lost list
  nomad lost get ENTRY > value
  nomad lost take ENTRY                      put it back, in place of what is there
  nomad lost drop ENTRY

A value comes here when another one of the same object stays: two groups that became one had both changed it, or a group that was declared
lost has come back. It is kept for seven days.";

pub(super) const LEAVE: &str = "\
Examples:
  nomad leave
  nomad leave --url http://127.0.0.1:8080 --within 5m

The node goes on running without a group, and looks for none until it is started again or asked into one
with addPeer. Stopping a node is not leaving: it comes back as the same member.
If it has not left in time, the exit code is 1, and nomad status shows how it goes on.";

pub(super) const WORLD: &str = "\
Examples:
  nomad world
  nomad world --output json | jq '.cells[] | {group, corners}'

The same as a picture that follows what happens: the page /nomad/world of any node, in a browser.";

pub(super) const POSITION: &str = "\
Examples:
  nomad position                        where the node stands
  nomad position 2.5,4                  has it stand there, until it is started again

With node.group.migration on, a node that stands in the cell of another group goes to that group.";

pub(super) const SNAPSHOT: &str = "\
Examples:
  nomad snapshot > objects.snapshot
  kubectl exec nomad-0 -- nomad snapshot | gzip > objects.snapshot.gz
  nomad snapshot | sed 1d | jq -r '.object.id // empty'

It has each object as it was at some moment while the command ran: all that was acknowledged before is in it. A fast
write that another member took in the last moment may be missing.";

pub(super) const RESTORE: &str = "\
Examples:
  nomad restore < objects.snapshot
  zcat objects.snapshot.gz | nomad restore --url http://127.0.0.1:8080

Objects that are there stay as they are, so a restore that was interrupted can be run again. The others get new
versions, and are on most of their replicas when it is done.";

pub(super) const REPAIR: &str = "\
Examples:
  nomad repair
  nomad repair --url http://127.0.0.1:8080 --within 1h

Each node does this of itself every schedule.repair. It shows on standard error how far it is.";

pub(super) const LOG_LEVEL: &str = "\
Examples:
  nomad log-level
  nomad log-level info,nomad=debug
  kill -HUP PID                         go back to the level of the configuration, which is read again

It holds until it is changed again or the node ends.";

pub(super) const ACTORS: &str = "\
Examples:
  nomad actors
  nomad actors --output json";

pub(super) const TRACE: &str = "\
Examples:
  nomad trace --limit 20
  nomad trace --object item:99
  nomad trace --request 4bf92f3577b34da6a3ce929d0e0e4736
  nomad trace --actor replica_writer-0 --follow
  nomad trace capture --limit 100 --object item:99

It shows what clients have asked for; --all adds what the nodes do of themselves. A step is a message that
an actor handled. --limit counts steps, so the oldest request shown may lack some. Filters add up.";

pub(super) const TRACE_CAPTURE: &str = "\
Examples:
  nomad trace capture --limit 100                     begin
  nomad trace capture --limit 100 --object item:99    begin, this object only
  nomad trace capture                                 show what it has
  nomad trace capture --stop                          end it

The node must allow it: debug.allowCapture: true, or DEBUG_ALLOWCAPTURE=true.";

pub(super) const DEBUG: &str = "\
Example:
  nomad debug kill replica_writer-0";

pub(super) const DEBUG_KILL: &str = "\
Example:
  nomad debug kill replica_writer-0 && nomad actors

The node must allow it: debug.allowKill: true, or DEBUG_ALLOWKILL=true.";

pub(super) const COMPLETIONS: &str = "\
Examples:
  source <(nomad completions bash)
  nomad completions zsh > ~/.zfunc/_nomad
  nomad completions fish > ~/.config/fish/completions/nomad.fish";

/// The whole command line, its top-level help in groups.
pub(super) fn command() -> Command {
    let command = Cli::command();
    let template = template(&command);
    command.help_template(template)
}

fn template(command: &Command) -> String {
    let style = command.get_styles();
    let (header, literal) = (style.get_header(), style.get_literal());
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        text.push_str(&format!("\n{header}{heading}:{header:#}\n"));
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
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
        let mut grouped: Vec<_> =
            GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        grouped.sort_unstable();
        let command = command();
        let mut names: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
        names.sort_unstable();
        assert_eq!(grouped, names);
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
