//! `nomad reset`: sets a stopped node's data aside, so that it starts as a new node.

use std::path::PathBuf;

use clap::Args;

use crate::{client::node_address, error::CliError, objects::selection::is_confirmed, output};
use nomad_node::DataDir;

pub(crate) const RESET_HELP: &str = "\
Examples:
  nomad reset --data-dir /var/lib/nomad
  nomad reset --data-dir nomad-data/node-0 --yes

A network retains the world of its first start. To change node.world, stop all its nodes, run this on each machine, and
start them again. To retain the objects, run nomad snapshot before and nomad restore after; their positions must fit the
new world. Nothing is deleted: the data moves to a folder set-aside-N within the directory.";

/// `nomad reset`.
#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// Data directory of the stopped node [default, in the packages: /var/lib/nomad-store]
    #[arg(long, value_name = "DIR", required = node_address::packaged_data_dir().is_none())]
    data_dir: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(args: ResetArgs) -> Result<(), CliError> {
    let path = args
        .data_dir
        .or_else(|| node_address::packaged_data_dir().map(Into::into))
        .unwrap_or_default();
    let refuse = |reason: String| CliError::NotReset { reason };
    if !DataDir::has_node(&path) {
        return Err(refuse(format!("{} has no node's data; check --data-dir", path.display())));
    }
    let dir = DataDir::lock(Some(&path)).map_err(|error| refuse(error.to_string()))?;
    let question = format!("set the identity and all objects in {} aside?", path.display());
    if !args.yes && !is_confirmed(&question)? {
        return Err(refuse("not confirmed; --yes skips the confirmation".to_owned()));
    }
    let aside = dir.set_aside().map_err(|error| refuse(error.to_string()))?;
    output::write(
        format!("the node starts anew; its former data is in {}\n", aside.display()).as_bytes(),
    )
}
