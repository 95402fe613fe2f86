//! Revokes a subject or a node, and lists the revocations.

use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    args::Output,
    client::{ApiClient, CliRequest},
    error::CliError,
    objects::pretty,
    output::format::{columns, one_line, pluralize, print_status, time},
};
use nomad_client::operator::RevocationReceipt;

const PATH: &str = "/nomad/v1/revocations";

#[derive(Deserialize)]
struct RevocationPage {
    items: Vec<Value>,
    next: Option<String>,
}

/// Revokes what was issued to `name` until now. `kind` is `subject` or `node`.
pub(super) async fn revoke(
    client: &ApiClient,
    kind: &str,
    name: &str,
) -> Result<Vec<u8>, CliError> {
    let request = CliRequest::new(Method::POST, PATH, format!("revoke the {kind} {name:?}"))
        .json(json!({ kind: name }).to_string());
    let RevocationReceipt { revoked_at, nodes, members } = client.send(request).await?.json()?;
    if nodes < members {
        print_status("the other members learn of it when they are reachable again");
    }
    let (name, at, members) =
        (one_line(name), one_line(&revoked_at), pluralize(members.into(), "member"));
    Ok(format!("revoked what was issued to {name} until {at}; stored on {nodes} of {members}\n")
        .into())
}

/// Lists all revocations.
pub(super) async fn list(client: &ApiClient, output: Output) -> Result<Vec<u8>, CliError> {
    let (mut items, mut cursor) = (Vec::new(), None);
    loop {
        let request = CliRequest::get(PATH, "list the revocations").query([("cursor", cursor)]);
        let page: RevocationPage = client.send(request).await?.json()?;
        items.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    if output == Output::Json {
        return Ok(pretty(&json!({ "items": items })));
    }
    let mut rows = vec![["kind", "name", "revoked at"].map(str::to_owned)];
    for item in &items {
        let kind = if item.get("node").is_some() { "node" } else { "subject" };
        let name = one_line(item.get(kind).and_then(Value::as_str).unwrap_or_default());
        rows.push([kind.to_owned(), name, item.get("revokedAt").map(time).unwrap_or_default()]);
    }
    Ok(columns(&rows, 3).concat().into_bytes())
}
