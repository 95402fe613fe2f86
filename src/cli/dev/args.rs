//! The flags and help of `nomad dev`.

use std::path::PathBuf;

use clap::Args;

use crate::node::configuration::ConfigFile;

pub(crate) const DEV_HELP: &str = "\
Examples:
  nomad dev
  nomad dev --demo                      a populated world; prints the address of its map
  nomad dev --demo --earth              the same in Europe, with vehicles, depots, triggers and history
  nomad dev --peers 8 --super-peers 2
  nomad dev --data-dir dev-data         persist objects and groups across runs

All nodes run in this process, on 127.0.0.1, as an isolated network. The first takes the ports 8080 for REST
and 5001 for gRPC if they are free. A table shows all addresses.
The configuration is read as for nomad start, but this command sets ports, directories,
addresses and discovery, and no request needs a credential: it ignores the section security. Ctrl-C stops all
nodes gracefully, a second Ctrl-C immediately.
While it runs, other commands in the same working directory find it through the link nomad-data/dev.";

/// `nomad dev`.
#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// Run three groups of three with 300 moving objects, on the ports from 8080 where they are free
    #[arg(long, conflicts_with_all = ["peers", "super_peers"])]
    pub demo: bool,
    /// Make the world the Earth: positions are longitude,latitude, and distances are in metres
    #[arg(long)]
    pub earth: bool,
    /// Number of peers
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(0..=100))]
    pub peers: u32,
    /// Number of super-peers
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(0..=100))]
    pub super_peers: u32,
    /// Store the network's data under this directory [default: a temporary directory, removed on
    /// exit]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub config: ConfigFile,
}
