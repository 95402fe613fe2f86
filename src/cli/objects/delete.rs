//! `nomad delete`.

use clap::Args;
use http::{Method, header};

use super::{
    format_result, path, quoted,
    selection::{Selection, SelectionArgs},
};
use crate::{
    args::{ConnectionArgs, Output, filter::IfArgs, version},
    client::{ApiClient, CliRequest},
    error::CliError,
};

pub(crate) const DELETE_HELP: &str = "\
Examples:
  nomad delete item:99
  nomad delete item:99 --if-version \"$VERSION\"
  nomad delete item:99 --near player:3 --distance 2
  nomad delete item:1 item:2 item:3
  nomad delete --prefix item: --yes
  nomad delete --prefix order: --if \"state = 'delivered'\"
  nomad delete --prefix item: --group group-5kAXWHr5

Asks for confirmation before deleting several objects, unless --yes is given. --prefix covers all groups,
and deletes nothing if one of them does not answer. With --if, it selects the objects that meet the
condition, and checks each again as it deletes it.";

/// `nomad delete`.
#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    pub which: SelectionArgs,
    /// Delete a single object only if it has this version
    #[arg(long, value_name = "VERSION", value_parser = version, conflicts_with = "prefix")]
    pub if_version: Option<String>,
    #[command(flatten)]
    pub condition: IfArgs,
    /// Delete multiple objects without asking for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Deletes the selected objects and reports each.
pub(crate) async fn delete(
    client: &ApiClient,
    args: &DeleteArgs,
    write: impl Fn(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    if args.if_version.is_some() && args.which.ids.len() > 1 {
        return Err(CliError::VersionWithMultipleIds);
    }
    let selection = Selection::of(client, &args.which, args.condition.text.clone()).await?;
    if !args.yes {
        selection.confirm_deletion()?;
    }
    selection.each("deleted", async |id| delete_one(client, args, id).await, write).await
}

async fn delete_one(client: &ApiClient, args: &DeleteArgs, id: &str) -> Result<Vec<u8>, CliError> {
    let mut request = CliRequest::new(Method::DELETE, path(id), format!("delete {id:?}"))
        .query(args.condition.parameters());
    if let Some(version) = &args.if_version {
        request = request.header(header::IF_MATCH, quoted(version)?);
    }
    let response = client.send(request).await?;
    Ok(format_result(&response, id, "deleted", args.output))
}
