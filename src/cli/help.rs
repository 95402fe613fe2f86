//! `--help` text other than the flags: command groups and examples.

use clap::{Command, CommandFactory as _};

use super::args::Cli;

/// The commands in the order and under the headings of `nomad --help`.
const SECTIONS: [(&str, &[&str]); 5] = [
    ("Run a node", &["start", "dev", "config"]),
    (
        "Work with objects",
        &[
            "put",
            "get",
            "list",
            "update",
            "increment",
            "patch",
            "touch",
            "delete",
            "txn",
            "move",
            "nearby",
            "within",
            "watch",
            "locate",
            "move-home",
            "lost",
        ],
    ),
    (
        "Inspect and operate a node",
        &[
            "status",
            "groups",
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
    ("Secure a network", &["network", "token"]),
    ("More", &["import", "export", "snapshot", "restore", "bench", "completions", "manual"]),
];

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

pub(super) const START: &str = "\
Examples:
  nomad start
  nomad start --type super-peer --config configs/config.yaml
  nomad start --data-dir /var/lib/nomad
  nomad start --bootstrap 10.0.0.1:4001 --bootstrap 10.0.0.2:4001
  NODE_PORTS_REST=8080 nomad start

Every configuration key can be set from the environment. Once it serves, the node logs \"Node running\"
with its addresses. SIGTERM or SIGINT stops it gracefully, a second signal immediately. SIGHUP reloads
log.level.";

pub(super) const DEV: &str = "\
Examples:
  nomad dev
  nomad dev --demo                      a populated world; prints the address of its map
  nomad dev --demo --earth              the same in London, in longitude and latitude
  nomad dev --peers 8 --super-peers 2
  nomad dev --data-dir dev-data         persist objects and groups across runs

All nodes run in this process, on free ports of 127.0.0.1, as an isolated network. A table shows their
addresses. The configuration is read as for nomad start, but this command sets ports, directories,
addresses and discovery, and the network is always open: it ignores the section security. Ctrl-C stops all
nodes gracefully, a second Ctrl-C immediately.
While it runs, other commands in the same working directory find it through the link nomad-data/dev.";

pub(super) const CONFIG: &str = "\
Example:
  nomad config check -c configs/config.yaml";

pub(super) const CONFIG_CHECK: &str = "\
Examples:
  nomad config check
  nomad config check -c configs/config.yaml
  NODE_WORLD_WIDTH=100.0 nomad config check

Values that differ from the defaults are annotated with their source. Warnings and errors go to standard
error.";

pub(super) const PUT: &str = "\
Examples:
  nomad put item:99 '{\"x\":1}' --content-type application/json
  nomad put map:7 --file map.bin --ttl 1h
  nomad put player:3 ada --at 0.5,0.25
  nomad put cafe:1 Zoë --lon -0.12 --lat 51.5
  date | nomad put now --replace

Fails if the object exists, unless --replace is given. Put values that begin with a dash
after --, as in: nomad put item:1 -- --value";

pub(super) const UPDATE: &str = "\
Examples:
  nomad update item:99 '{\"x\":2}'
  nomad update map:7 --file map.bin --if-version \"$VERSION\"

Fails if the object does not exist; use nomad put to create it. The expiry is replaced too: without --ttl
or --expires the object never expires. nomad get --output json shows the version.";

pub(super) const INCREMENT: &str = "\
Examples:
  nomad increment visits
  nomad increment player:3 -30 --pointer /gold --min 0
  nomad increment logins:ada --max 5 --ttl 1m

Prints the new number. A missing object or member starts at 0. The write is safe, and concurrent increments
all count. If the value is no integer or the result is out of bounds, nothing changes and the exit code is 3.
Without --ttl or --expires the expiry stays.";

pub(super) const PATCH: &str = "\
Examples:
  nomad patch player:3 '{\"hp\":9,\"shield\":null}'
  nomad patch player:3 --file changes.json --if-version \"$VERSION\"

Members of the patch are set, null removes one, and all others stay. The write is safe. If there is no such
object or its value is not JSON, the exit code is 3. Without --ttl or --expires the expiry stays.";

pub(super) const TOUCH: &str = "\
Examples:
  nomad touch session:7 --ttl 30m
  nomad touch session:7 --expires 0     never expire

The value stays, and the object gets a new version. The write is safe.";

pub(super) const TXN: &str = "\
Examples:
  nomad txn 'increment gold:ada -30 min=0' 'increment gold:bob 30' 'put sword:7 ada'
  nomad txn 'get gold:ada' 'get gold:bob'            a consistent read
  nomad txn --file trade.json
  echo '{\"operations\":[{\"delete\":{\"id\":\"bid:1\",\"mustExist\":true}}]}' | nomad txn

Up to 64 operations, each of them one argument:
  get ID
  check ID VERSION|absent|present
  put ID VALUE
  delete ID
  increment ID [BY] [pointer=P] [min=N] [max=N]
  patch ID JSON
  touch ID TIME                                      in Unix seconds; 0 = never

A put creates or replaces; a check before it is its condition. Ids with spaces, binary values and positions
need the JSON form, which is the body of POST /nomad/v1/transaction.

If an operation is refused, nothing changes and the exit code is 3. Without a response, the command sends
the transaction twice more with the same idempotency key, so that it commits at most once. If the outcome
is still unknown, the exit code is 4, and the error names the --request-id with which to repeat it.";

pub(super) const GET: &str = "\
Examples:
  nomad get item:99
  nomad get map:7 > map.bin
  nomad get item:99 --output json --mode safe
  nomad get --prefix item: --output json

The values, or JSON documents, of several objects are printed in sequence without a separator.";

pub(super) const LIST: &str = "\
Examples:
  nomad list
  nomad list --prefix item: --limit 20
  nomad list --all --output json

With --all, each object appears once, even if it moves between groups meanwhile. The command then fails
if a group does not answer.";

pub(super) const DELETE: &str = "\
Examples:
  nomad delete item:99
  nomad delete item:99 --if-version \"$VERSION\"
  nomad delete item:1 item:2 item:3
  nomad delete --prefix item: --yes
  nomad delete --prefix item: --group group-5kAXWHr5

Asks for confirmation before deleting several objects, unless --yes is given. --prefix covers all groups,
and deletes nothing if one of them does not answer.";

pub(super) const STATUS: &str = "\
Examples:
  nomad status
  nomad status --url http://127.0.0.1:8080 --output json
  nomad status --check || echo 'not ready'";

pub(super) const LOCATE: &str = "\
Examples:
  nomad locate item:99
  nomad locate item:99 --output json

Each object belongs to one group, its home. It can be read and written through any node. The exit code
is 3 if there is no such object, and 4 if its home does not answer.";

pub(super) const NEARBY: &str = "\
Examples:
  nomad nearby 0.5,0.3 --radius 0.1
  nomad nearby 0.5,0.3 --limit 10 --prefix player:
  nomad nearby -0.12,51.5 --radius 2000 --output geojson
  nomad nearby --around bus:7 --radius 500 --count

On Earth, X,Y is longitude,latitude, and distances are metres on the great circle. Height is ignored.";

pub(super) const WITHIN: &str = "\
Examples:
  nomad within --bbox 0,0,0.5,0.5
  echo '[[0,0],[0.5,0],[0,0.5]]' > corner.json && nomad within --polygon corner.json
  nomad within --geojson borough.geojson --count
  nomad put zone:1 --file borough.geojson && nomad within --geofence zone:1

An area includes its border. GeoJSON is a Polygon, a MultiPolygon, or a Feature or collection of them.";

pub(super) const WATCH: &str = "\
Examples:
  nomad watch --id item:99 --value
  nomad watch --prefix player: --output json
  nomad watch --bbox 0,0,5,5 --kinds enter,exit
  nomad watch --geofence zone:1 --prefix bus: --kinds enter,exit
  nomad watch --around player:3 --radius 2 --max-hz 1
  nomad watch --id job:7 --no-snapshot --count 1      wait for the next change
  nomad watch --prefix item: --resume \"$TOKEN\"

The objects that match come first, then snapshotEnd, then the changes: put, move, delete and expire, or in
an area enter, put, move and exit. Changes in quick succession may be reported as one. After gap, a new
snapshot replaces the old state. Between degraded and recovered, changes may be late or missing.
If the stream ends, the command reconnects and continues from its last bookmark, which may repeat events.
When it ends, also by Ctrl-C, it prints the token for --resume on standard error.";

pub(super) const MOVE: &str = "\
Examples:
  nomad move player:3 0.5,0.3
  nomad move bird:1 0.1,0.2,35 --mode safe
  nomad move player:3 0.5,0.4 --mode live
  nomad move bus:7 --lon -0.12 --lat 51.5 --upsert

nomad world shows the world's bounds. On Earth, X,Y is longitude,latitude. The third number is the height.
A move changes neither the value nor its version.";

pub(super) const MOVE_HOME: &str = "\
Examples:
  nomad move-home item:99 group-5kAXWHr5
  nomad groups                          list the groups

Returns when the transfer is complete. The object stays readable and writable meanwhile, but a write may
be delayed briefly.";

pub(super) const ADOPT: &str = "\
Examples:
  nomad adopt group-5kAXWHr5 --dry-run       count its surviving objects
  nomad adopt group-5kAXWHr5                 confirm, then declare it lost
  nomad adopt group-5kAXWHr5 group-Jq2vR8xT  declare both lost at once
  nomad adopt group-5kAXWHr5 --report        print again what was adopted and what was lost

Use this when a group's machines will not come back. Run it against any node of another group. The newest
published copy of each object becomes its value, and any node can write it again. This cannot be undone.
The command waits for the adoption and prints a report, which is retained for a week.
If members of the lost group do return, they join another group and their objects are compared with the
current ones: see nomad lost list. If the network's root group is lost, name every group that is gone in
one command.";

pub(super) const LOST: &str = "\
Examples:
  nomad lost list
  nomad lost get ENTRY > value
  nomad lost take ENTRY                      restore it, overwriting the current value
  nomad lost drop ENTRY

The lost-and-found holds conflict losers for seven days. A conflict arises when two merged groups had both
changed an object, or when a group that was declared lost returns.";

pub(super) const LEAVE: &str = "\
Examples:
  nomad leave
  nomad leave --url http://127.0.0.1:8080 --within 5m

The node keeps running without a group, and joins none until it is restarted or added with addPeer.
Stopping a node is not leaving: it comes back as the same member.
If the node has not left in time, the exit code is 1, and nomad status shows the progress.";

pub(super) const GROUPS: &str = "\
Examples:
  nomad groups
  nomad groups --output json | jq '.groups[] | select(.unreachableSince) | .name'

A group stays listed, whether it answers or not, until it has ended. While one does not answer, safe
creates of the ids in its directory slots fail: bring it back, or see nomad adopt.";

pub(super) const WORLD: &str = "\
Examples:
  nomad world
  nomad world --output json | jq '.cells[] | {group, corners}'

For a live map, open /nomad/world on any node in a browser.";

pub(super) const POSITION: &str = "\
Examples:
  nomad position                        show the node's position
  nomad position 2.5,4                  set it until the node restarts

With node.group.migration on, a node positioned in another group's cell migrates to that group.";

pub(super) const SNAPSHOT: &str = "\
Examples:
  nomad snapshot > objects.snapshot
  kubectl exec nomad-0 -- nomad snapshot | gzip > objects.snapshot.gz
  nomad snapshot --group group-5kAXWHr5 > group.snapshot
  nomad snapshot | sed 1d | jq -r '.object.id // empty'

Each object is saved as it was at some moment while the command ran, so the snapshot includes writes that
were acknowledged before. Only a very recent fast write accepted by another node may be missing.
If a group does not answer, the command fails, and removes what it wrote if the output is a file. Progress
goes to standard error.";

pub(super) const RESTORE: &str = "\
Examples:
  nomad restore < objects.snapshot
  nomad restore --url http://127.0.0.1:8080 < objects.snapshot.gz
  cat newer.snapshot older.snapshot | nomad restore
  nomad restore --prefix player:7: --overwrite < objects.snapshot

Without --overwrite, existing objects are left unchanged. So an interrupted restore can be run again,
and of several snapshots with the same id the first wins. Restored objects get new versions, and are on a
majority of their replicas when the command returns. The network may have other groups than the one that
was saved, but its world must contain that one's. Progress goes to standard error.";

pub(super) const REPAIR: &str = "\
Examples:
  nomad repair
  nomad repair --url http://127.0.0.1:8080 --within 1h

Each node also does this automatically every schedule.repair. Progress goes to standard error.";

pub(super) const LOG_LEVEL: &str = "\
Examples:
  nomad log-level
  nomad log-level info,nomad=debug
  kill -HUP PID                         reload the level from the configuration

The level applies until it is changed again or the node stops.";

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

Shows client requests; --all adds the nodes' background work. A step is one message handled by an actor.
--limit counts steps, so the oldest request shown may be incomplete. A step must match all filters.";

pub(super) const TRACE_CAPTURE: &str = "\
Examples:
  nomad trace capture --limit 100                     start
  nomad trace capture --limit 100 --object item:99    start, for this object only
  nomad trace capture                                 show the captured steps
  nomad trace capture --stop                          stop and discard

The node must allow it: debug.allowCapture: true, or DEBUG_ALLOWCAPTURE=true.";

pub(super) const DEBUG: &str = "\
Example:
  nomad debug kill replica_writer-0";

pub(super) const DEBUG_KILL: &str = "\
Example:
  nomad debug kill replica_writer-0 && nomad actors

The node must allow it: debug.allowKill: true, or DEBUG_ALLOWKILL=true.";

pub(super) const NETWORK: &str = "\
Examples:
  nomad network init secrets
  SECURITY_NETWORKKEY=secrets/network.key nomad start
  nomad status --network-key secrets/network.key

A node that has the network key needs nothing else. To keep the key off the nodes, see nomad network issue.";

pub(super) const TOKEN: &str = "\
Examples:
  export SECURITY_NETWORKKEY=secrets/network.key
  nomad token create ada --grant 'read,move:player:{sub}' > ada.token
  nomad token inspect < ada.token
  nomad token revoke ada";

pub(super) const COMPLETIONS: &str = "\
Examples:
  source <(nomad completions bash)
  nomad completions zsh > ~/.zfunc/_nomad
  nomad completions fish > ~/.config/fish/completions/nomad.fish";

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
    for (heading, names) in SECTIONS {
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
            SECTIONS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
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
