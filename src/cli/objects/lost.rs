//! `nomad lost`: the lost-and-found, which holds conflict losers.

use std::fmt::Write as _;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use http::{HeaderValue, Method, header};

use super::{CREATION_TIME, MODE, POSITION, POSITION_DETAIL, path};
use crate::{
    args::{ConnectionArgs, ShowArgs},
    client::{ApiClient, CliRequest, CliResponse, encode},
    commands::run_and_print,
    error::CliError,
    output::format::{bytes, columns, one_line, time},
};
use nomad_client::operator::{ConflictItem, ConflictList, SideItem};

pub(crate) const LOST_HELP: &str = "\
Examples:
  nomad lost list
  nomad lost get ENTRY > value
  nomad lost take ENTRY                      restore it, overwriting the current value
  nomad lost drop ENTRY

The lost-and-found holds conflict losers until you drop them. A conflict arises when two merged groups had both
changed an object, or when a group that was declared lost returns.";

/// `nomad lost ..`.
#[derive(Debug, Subcommand)]
pub(crate) enum LostCommand {
    /// List the entries
    #[command(after_help = LOST_HELP)]
    List(ShowArgs),
    /// Print an entry's value
    #[command(after_help = LOST_HELP)]
    Get(LostArgs),
    /// Restore an entry's value to its object, overwriting the current value, and drop the entry
    #[command(after_help = LOST_HELP)]
    Take(LostArgs),
    /// Drop an entry
    #[command(after_help = LOST_HELP)]
    Drop(LostArgs),
}

/// One entry of the lost-and-found.
#[derive(Debug, Args)]
pub(crate) struct LostArgs {
    /// The entry, as shown by nomad lost list
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub entry: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(crate) fn run(command: LostCommand) -> Result<(), CliError> {
    use LostCommand::{Drop, Get, List, Take};
    let (List(ShowArgs { connection, .. })
    | Get(LostArgs { connection, .. })
    | Take(LostArgs { connection, .. })
    | Drop(LostArgs { connection, .. })) = &command;
    run_and_print(connection, async |client| match &command {
        List(args) => list(&client, args).await,
        Get(args) => get(&client, args).await,
        Take(args) => take(&client, args).await,
        Drop(args) => discard(&client, args).await,
    })
}

const HEADINGS: [&str; 6] = ["object", "found", "lost", "stayed", "cause", "entry"];

fn side(SideItem { group, version, size }: &SideItem) -> String {
    format!("{version} ({}) of {group}", size.map_or("deleted".to_owned(), bytes))
}

/// The number of entries as text; `None` if there are none.
pub(crate) fn count(found: &ConflictList) -> Option<String> {
    let more = if found.next.is_some() { "more than " } else { "" };
    (!found.items.is_empty()).then(|| format!("{more}{}", found.items.len()))
}

pub(crate) fn first_page() -> CliRequest {
    CliRequest::get("/nomad/v1/lost", "list the lost-and-found")
}

pub(crate) async fn list(client: &ApiClient, args: &ShowArgs) -> Result<Vec<u8>, CliError> {
    client.show(first_page(), args.output, page).await
}

fn page(found: &ConflictList) -> String {
    if found.items.is_empty() {
        return "the lost-and-found is empty\n".to_owned();
    }
    let mut rows = vec![HEADINGS.map(str::to_owned).to_vec()];
    for ConflictItem { key, id, found_at, lost, stayed, cause } in &found.items {
        let found = time(&(*found_at * 1_000).into());
        let cells = [id.clone(), found, side(lost), side(stayed), cause.clone(), key.clone()];
        rows.push(cells.iter().map(|cell| one_line(cell)).collect());
    }
    let mut page = columns(&rows, HEADINGS.len()).concat();
    if let Some(next) = &found.next {
        let _ = writeln!(page, "there are more: GET /nomad/v1/lost?cursor={}", one_line(next));
    }
    page
}

pub(crate) async fn get(client: &ApiClient, args: &LostArgs) -> Result<Vec<u8>, CliError> {
    Ok(value(client, args).await?.body.to_vec())
}

/// Restores an entry's value to its object, and drops the entry.
pub(crate) async fn take(client: &ApiClient, args: &LostArgs) -> Result<Vec<u8>, CliError> {
    let id = find(client, &args.entry).await?.id;
    let response = value(client, args).await?;
    let what = format!("put {:?} back", one_line(&id));
    let is_deletion = response.version().is_none();
    let method = if is_deletion { Method::DELETE } else { Method::PUT };
    let mut put =
        CliRequest::new(method, path(&id), what).header(MODE, HeaderValue::from_static("safe"));
    if !is_deletion {
        put = put.body(response.body.clone());
        for name in [header::CONTENT_TYPE, CREATION_TIME, POSITION, POSITION_DETAIL] {
            if let Some(header_value) = response.headers.get(&name) {
                put = put.header(name, header_value.clone());
            }
        }
    }
    match client.send(put).await {
        // Already deleted.
        Err(error) if is_deletion && error.is_not_found() => {}
        sent => drop(sent?),
    }
    discard(client, args).await?;
    let done = if is_deletion { "is deleted again" } else { "has this value again" };
    Ok(format!("{} {done}\n", one_line(&id)).into_bytes())
}

pub(crate) async fn discard(client: &ApiClient, args: &LostArgs) -> Result<Vec<u8>, CliError> {
    client.send(entry_request(Method::DELETE, args, "drop")).await?;
    Ok(format!("{} is dropped\n", one_line(&args.entry)).into_bytes())
}

async fn value(client: &ApiClient, args: &LostArgs) -> Result<CliResponse, CliError> {
    client.send(entry_request(Method::GET, args, "get")).await
}

fn entry_request(method: Method, args: &LostArgs, verb: &str) -> CliRequest {
    let what = format!("{verb} {:?}", one_line(&args.entry));
    CliRequest::new(method, format!("/nomad/v1/lost/{}", encode(&args.entry)), what)
}

/// Finds an entry by its key.
async fn find(client: &ApiClient, key: &str) -> Result<ConflictItem, CliError> {
    let mut cursor = None;
    loop {
        let response = client.send(first_page().query([("cursor", cursor)])).await?;
        let ConflictList { items, next } = response.json()?;
        if let Some(found) = items.into_iter().find(|item| item.key == key) {
            return Ok(found);
        }
        cursor = Some(next.ok_or_else(|| CliError::NotFound { key: one_line(key) })?);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_row_shows_both_versions() {
        let document = serde_json::json!({ "items": [{
            "key": "k-1", "id": "item:1", "foundAt": 0,
            "lost": { "group": "group-a", "version": "v1", "size": 3 },
            "stayed": { "group": "group-b", "version": "v2", "size": null }, "cause": "merged",
        }], "next": "k-1" });
        let lost: ConflictList = serde_json::from_value(document).unwrap();
        assert_eq!(count(&lost).unwrap(), "more than 1");
        let page = page(&lost);
        for text in
            ["item:1", "v1 (3 B) of group-a", "v2 (deleted) of group-b", "merged", "cursor=k-1"]
        {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(super::page(&ConflictList::default()).contains("empty"));
    }
}
