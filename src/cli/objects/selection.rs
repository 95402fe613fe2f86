//! Multi-object commands: resolves the selection, confirms deletion, and runs an operation on each
//! object.

use std::io::{BufRead as _, Read as _, Write as _, stderr, stdin};

use clap::{Args, builder::NonEmptyStringValueParser};
use futures::{StreamExt as _, stream};
use serde::Deserialize;

use super::list::{self, Found, Scope};
use crate::{
    client::ApiClient,
    error::CliError,
    output::{format::print_status, progress::Progress},
};

/// The objects that a command applies to.
#[derive(Debug, Args)]
pub(crate) struct SelectionArgs {
    /// The objects' ids
    #[arg(value_name = "ID", required_unless_present = "prefix", value_parser = NonEmptyStringValueParser::new())]
    pub ids: Vec<String>,
    /// Select all objects of the network with this id prefix instead of listing ids
    #[arg(long, conflicts_with = "ids", value_parser = NonEmptyStringValueParser::new())]
    pub prefix: Option<String>,
    /// With --prefix: select only the objects of this group
    #[arg(long, value_name = "NAME", conflicts_with = "ids", value_parser = NonEmptyStringValueParser::new())]
    pub group: Option<String>,
}

/// Maximum number of objects that a prefix may match.
const SELECTED_MAX: usize = 1_000_000;
/// Number of objects processed concurrently.
const CONCURRENCY: usize = 8;
/// Maximum length of a reply to a confirmation prompt.
const INPUT_BYTES_MAX: u64 = 64;

/// The objects that a command applies to.
#[derive(Debug)]
pub(crate) struct Selection {
    ids: Vec<String>,
    /// The prefix, if the ids were selected by one.
    prefix: Option<String>,
    /// Whether the command applies only to the objects that meet a condition.
    is_conditional: bool,
}

#[derive(Debug, Deserialize)]
struct ListedId {
    id: String,
}

/// Prompts for confirmation and returns whether the user said yes.
pub(crate) fn is_confirmed(message: &str) -> Result<bool, CliError> {
    let _ = write!(stderr(), "nomad: {message} [y/N] ");
    let mut input = String::new();
    let read = stdin().lock().take(INPUT_BYTES_MAX).read_line(&mut input);
    read.map_err(|source| CliError::Input { from: "standard input".to_owned(), source })?;
    Ok(matches!(input.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

impl Selection {
    /// Resolves the arguments to a list of ids. A prefix selects only the objects that meet `condition`.
    pub(crate) async fn of(
        client: &ApiClient,
        args: &SelectionArgs,
        condition: Option<String>,
    ) -> Result<Self, CliError> {
        let is_conditional = condition.is_some();
        let Some(prefix) = args.prefix.clone() else {
            return Ok(Self { ids: args.ids.clone(), prefix: None, is_conditional });
        };
        let scope = Scope::network_or(args.group.as_deref());
        let request = scope.request(&prefix).query([("where", condition)]);
        let Found { items: found, has_more, .. } =
            list::find::<ListedId>(client, &request, SELECTED_MAX).await?;
        match found.len() {
            0 if is_conditional => Err(CliError::NoneMatching { prefix }),
            0 => Err(CliError::NoneSelected { prefix }),
            _ if has_more => Err(CliError::TooManySelected { prefix, max: SELECTED_MAX }),
            _ => {
                let ids = found.into_iter().map(|listed| listed.id).collect();
                Ok(Self { ids, prefix: Some(prefix), is_conditional })
            }
        }
    }

    /// Asks for confirmation, unless a single object was given by id.
    pub(super) fn confirm_deletion(&self) -> Result<(), CliError> {
        let count = self.ids.len();
        let condition = if self.is_conditional { " that meet the condition" } else { "" };
        let message = match &self.prefix {
            None if count == 1 => return Ok(()),
            None if self.is_conditional => {
                format!("delete those of these {count} objects{condition}?")
            }
            None => format!("delete these {count} objects?"),
            Some(prefix) => {
                format!(
                    "delete the objects{condition} whose ids begin with {prefix:?}, {count} of them?"
                )
            }
        };
        if is_confirmed(&message)? { Ok(()) } else { Err(CliError::NotConfirmed) }
    }

    /// Runs `work` on each object and writes the results in order. One missing or unmatched object
    /// among several does not stop the others. `verb` names the work in progress lines.
    pub(crate) async fn each(
        &self,
        verb: &'static str,
        work: impl AsyncFn(&str) -> Result<Vec<u8>, CliError>,
        write: impl Fn(&[u8]) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let (mut missing, count) = (0, self.ids.len());
        let mut results = stream::iter(&self.ids).map(|id| work(id)).buffered(CONCURRENCY);
        let mut progress = Progress::new(verb, Some(count));
        let is_skipped = |error: &CliError| {
            error.is_not_found() || self.is_conditional && error.is_precondition_failed()
        };
        while let Some(result) = results.next().await {
            progress.add(1);
            match result {
                Ok(bytes) => write(&bytes)?,
                // Deleted or changed since it was listed.
                Err(error) if is_skipped(&error) && self.prefix.is_some() => {}
                Err(error) if is_skipped(&error) && count > 1 => {
                    print_status(&error.to_string());
                    missing += 1;
                }
                Err(error) => return Err(error),
            }
        }
        match missing {
            0 => Ok(()),
            unmatched if self.is_conditional => Err(CliError::SomeUnmatched { unmatched, count }),
            _ => Err(CliError::SomeMissing { missing, count }),
        }
    }
}
