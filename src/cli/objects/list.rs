//! `nomad list`: the objects of a group or of the network as a table, read page by page.

use clap::{Args, builder::NonEmptyStringValueParser};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::pretty;
use crate::{
    args::{
        ConnectionArgs, Output,
        filter::{INCOMPLETE_ORDER, OrderArgs, WhereArgs},
    },
    client::{ApiClient, CliRequest},
    error::CliError,
    output::{
        format::{bytes, columns, one_line, pluralize, print_status, time},
        progress::Progress,
    },
};
use nomad_client::operator::ObjectItem;
use nomad_core::history::SEGMENT_MEDIA_TYPE;

pub(crate) const LIST_HELP: &str = "\
Examples:
  nomad list
  nomad list --no-history
  nomad list --prefix item: --limit 20
  nomad list --output json
  nomad list --prefix van: --where \"state = 'free'\"
  nomad list --prefix player: --order-by 'score DESC' --limit 10
  nomad list --prefix player: --where 'score > 1200' --count

Each object appears once, even if it moves between groups meanwhile. The command fails
if a group does not answer.";

/// `nomad list`.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// List the objects of all groups, which is the default
    #[arg(long)]
    pub all: bool,
    /// List the objects of this group only
    #[arg(long, value_name = "NAME", conflicts_with = "all", value_parser = NonEmptyStringValueParser::new())]
    pub group: Option<String>,
    /// Only objects with this id prefix
    #[arg(long)]
    pub prefix: Option<String>,
    #[command(flatten)]
    pub condition: WhereArgs,
    #[command(flatten)]
    pub order: OrderArgs,
    #[command(flatten)]
    pub history: HistoryArgs,
    /// Print only the number of objects
    #[arg(long, conflicts_with_all = ["order_by", "limit"])]
    pub count: bool,
    /// Maximum number of objects to list
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub limit: u32,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct HistoryArgs {
    /// Leave out the segments in which history is stored
    #[arg(long)]
    pub no_history: bool,
}

impl HistoryArgs {
    pub fn parameter(self) -> (&'static str, Option<String>) {
        ("noHistory", self.no_history.then(|| "true".to_owned()))
    }
}

/// Returns how many of these content types are that of a segment.
pub(crate) fn count_segments<'a>(types: impl Iterator<Item = Option<&'a str>>) -> u64 {
    types.filter(|it| *it == Some(SEGMENT_MEDIA_TYPE)).count() as u64
}

pub(crate) fn mention_segments(count: u64) {
    if count > 0 {
        print_status(&format!(
            "this includes {} of history; --no-history leaves segments out",
            pluralize(count, "segment")
        ));
    }
}

const HEADINGS: [&str; 6] = ["object", "size", "changed", "expires", "type", "version"];

/// A page of the node's listing.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ObjectsPage<T> {
    pub items: Vec<T>,
    pub next: Option<String>,
    /// The number of groups that the listing leaves out.
    #[serde(default)]
    pub other_groups: u64,
    /// Set with an order.
    complete: Option<bool>,
    count: Option<u64>,
    #[serde(default)]
    warnings: Vec<String>,
}

/// The objects to list.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope<'a> {
    Group(&'a str),
    Network,
}

impl<'a> Scope<'a> {
    /// Returns the whole network, unless a group is named.
    pub(crate) fn network_or(group: Option<&'a str>) -> Self {
        group.map_or(Self::Network, Self::Group)
    }

    /// Builds the request for the first page.
    pub(crate) fn request(self, prefix: &str) -> CliRequest {
        let scope = match self {
            Self::Group(group) => ("group", Some(group.to_owned())),
            Self::Network => ("scope", Some("network".to_owned())),
        };
        let prefix = (!prefix.is_empty()).then(|| prefix.to_owned());
        let request = CliRequest::get("/nomad/v1/objects", "list the objects");
        request.query([("prefix", prefix), scope])
    }
}

/// The first objects of a listing.
pub(crate) struct Found<T> {
    pub items: Vec<T>,
    pub has_more: bool,
    other_groups: u64,
}

pub(crate) async fn run(client: &ApiClient, args: &ListArgs) -> Result<Vec<u8>, CliError> {
    let (prefix, limit) = (args.prefix.as_deref().unwrap_or_default(), args.limit as usize);
    let scope = Scope::network_or(args.group.as_deref());
    // An order has a single page.
    let page_size = args.order.text.is_some().then(|| limit.to_string());
    let request = &scope.request(prefix).query([
        args.condition.parameter(),
        args.order.parameter(),
        args.history.parameter(),
        ("limit", page_size),
    ]);
    if args.count {
        return count(client, request, args.output).await;
    }
    match args.output {
        Output::Json => {
            let Found { items, has_more, other_groups } =
                find::<Value>(client, request, limit).await?;
            Ok(pretty(&match other_groups {
                0 => json!({ "items": items, "more": has_more }),
                _ => json!({ "items": items, "more": has_more, "otherGroups": other_groups }),
            }))
        }
        Output::Text => {
            let found = find::<ObjectItem>(client, request, limit).await?;
            if found.has_more {
                print_status(&format!(
                    "there are more than these {limit} objects; --limit N shows more"
                ));
            }
            mention_segments(count_segments(
                found.items.iter().map(|it| it.content_type.as_deref()),
            ));
            mention_others(found.other_groups);
            Ok(table(&found.items).into_bytes())
        }
    }
}

fn mention_others(other_groups: u64) {
    if other_groups > 0 {
        let others = pluralize(other_groups, "other group");
        print_status(&format!(
            "this leaves out the objects of {others}; omit --group to list them"
        ));
    }
}

async fn count(
    client: &ApiClient,
    request: &CliRequest,
    output: Output,
) -> Result<Vec<u8>, CliError> {
    let (mut total, mut cursor, mut progress) = (0, None, Progress::new("counted", None));
    loop {
        let request =
            request.clone().query([("count", Some("true".to_owned())), ("cursor", cursor)]);
        let page: ObjectsPage<Value> = client.send(request).await?.json()?;
        page.warnings.iter().for_each(|warning| print_status(&one_line(warning)));
        let count = page.count.ok_or_else(|| client.unexpected("it has no count"))?;
        progress.add(count as usize);
        (total, cursor) = (total + count, page.next);
        if cursor.is_none() {
            mention_others(page.other_groups);
            return Ok(match output {
                Output::Json => pretty(&json!({ "count": total })),
                Output::Text => format!("{total}\n").into_bytes(),
            });
        }
    }
}

/// Returns the first `limit` objects of a listing.
pub(crate) async fn find<T: DeserializeOwned>(
    client: &ApiClient,
    request: &CliRequest,
    limit: usize,
) -> Result<Found<T>, CliError> {
    let (mut items, mut cursor, mut progress) = (Vec::new(), None, Progress::new("listed", None));
    loop {
        let page: ObjectsPage<T> =
            client.send(request.clone().query([("cursor", cursor)])).await?.json()?;
        if page.complete == Some(false) {
            print_status(INCOMPLETE_ORDER);
        }
        page.warnings.iter().for_each(|warning| print_status(&one_line(warning)));
        progress.add(page.items.len());
        items.extend(page.items);
        cursor = page.next;
        // A page may be empty and still have a successor, so only an extra object proves that there
        // are more.
        if cursor.is_none() || items.len() > limit {
            let has_more = items.len() > limit;
            items.truncate(limit);
            return Ok(Found { items, has_more, other_groups: page.other_groups });
        }
    }
}

fn table(objects: &[ObjectItem]) -> String {
    let at = |seconds: u64| match seconds {
        0 => "never".to_owned(),
        seconds => time(&seconds.saturating_mul(1000).into()),
    };
    let mut rows = vec![HEADINGS.map(str::to_owned)];
    rows.extend(objects.iter().map(|object| {
        let kind = object.content_type.clone().unwrap_or_else(|| "-".to_owned());
        let (changed, expires) = (at(object.last_modified), at(object.ttl));
        [object.id.clone(), bytes(object.size), changed, expires, kind, object.version.clone()]
            .map(|cell| one_line(&cell))
    }));
    if objects.iter().any(|object| object.sort_key.is_some()) {
        let keys = objects
            .iter()
            .flat_map(|object| &object.sort_key)
            .map(|key| one_line(&key.to_string()));
        let keys = ["key".to_owned()].into_iter().chain(keys);
        let with_key = |([id, b, c, d, e, f], key): ([String; 6], _)| [id, key, b, c, d, e, f];
        return columns(
            &Vec::from_iter(rows.into_iter().zip(keys).map(with_key)),
            HEADINGS.len() + 1,
        )
        .concat();
    }
    columns(&rows, HEADINGS.len()).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_one_row_per_object() {
        let object = json!({ "id": "a\nb", "size": 2048, "lastModified": 7, "ttl": 0,
            "version": "v-1", "contentType": null, "someLaterField": 1 });
        let expected = "\
object  size     changed                   expires  type  version
a b     2.0 KiB  1970-01-01T00:00:07.000Z  never    -     v-1
";
        assert_eq!(table(&[serde_json::from_value(object).unwrap()]), expected);
    }
}
