//! `nomad list`: the objects of the node's group as a table, read page by page.

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    args::{ListArgs, Output},
    client::{ApiClient, CliRequest},
    error::CliError,
    format::{bytes, columns, one_line, print_status, time},
    objects::pretty,
};

const HEADINGS: [&str; 6] = ["object", "size", "changed", "expires", "type", "version"];

/// A page of the node's listing.
#[derive(Debug, Deserialize)]
struct ObjectsPage<T> {
    items: Vec<T>,
    next: Option<String>,
}

/// An object's metadata. Times are Unix seconds.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ListedObject {
    id: String,
    size: u64,
    last_modified: u64,
    ttl: u64,
    content_type: Option<String>,
    version: String,
}

pub(super) async fn run(client: &ApiClient, args: &ListArgs) -> Result<Vec<u8>, CliError> {
    let (prefix, limit) = (args.prefix.as_deref().unwrap_or_default(), args.limit as usize);
    match args.output {
        Output::Json => {
            let (items, more) = find::<Value>(client, prefix, limit).await?;
            Ok(pretty(&json!({ "items": items, "more": more })))
        }
        Output::Text => {
            let (objects, more) = find(client, prefix, limit).await?;
            if more {
                print_status(&format!(
                    "there are more than these {limit} objects; --limit N shows more"
                ));
            }
            Ok(table(&objects).into_bytes())
        }
    }
}

/// Returns the first `limit` objects whose ids begin with `prefix`, and whether there are more.
pub(super) async fn find<T: DeserializeOwned>(
    client: &ApiClient,
    prefix: &str,
    limit: usize,
) -> Result<(Vec<T>, bool), CliError> {
    let (mut found, mut cursor) = (Vec::new(), None);
    loop {
        let prefix = (!prefix.is_empty()).then(|| prefix.to_owned());
        let request = CliRequest::get("/nomad/v1/objects", "list the objects");
        let request = request.query([("prefix", prefix), ("cursor", cursor)]);
        let page: ObjectsPage<T> = client.send(request).await?.json()?;
        found.extend(page.items);
        cursor = page.next;
        // A page may be empty and still have a successor, so only an extra object proves that there
        // are more.
        if cursor.is_none() || found.len() > limit {
            let more = found.len() > limit;
            found.truncate(limit);
            return Ok((found, more));
        }
    }
}

fn table(objects: &[ListedObject]) -> String {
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
