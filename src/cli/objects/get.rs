//! `nomad get`.

use std::io::{IsTerminal as _, stdout};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::{
    Args, ValueEnum,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
};
use serde_json::{Value, json};

use super::{
    MODE, header_value, path, pretty,
    selection::{Selection, SelectionArgs},
};
use crate::{
    args::ConnectionArgs,
    client::{ApiClient, CliRequest, CliResponse, encode},
    error::CliError,
};
use nomad_core::group::RetrievalMode;

pub(crate) const GET_HELP: &str = "\
Examples:
  nomad get item:99
  nomad get map:7 > map.bin
  nomad get item:99 --output json --mode safe
  nomad get --prefix item: --output json

The values, or JSON documents, of several objects are printed in sequence without a separator.";

/// `nomad get`.
#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    pub which: SelectionArgs,
    /// Output format: raw = only the value's bytes; json = the whole object, with the value in
    /// base64
    #[arg(long, value_enum, default_value_t)]
    pub output: GetOutput,
    /// Read mode [default: the node's setting]
    #[arg(long, value_parser = retrieval_mode())]
    pub mode: Option<RetrievalMode>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Output format of `nomad get`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum GetOutput {
    #[default]
    Raw,
    Json,
}

/// Parser for read modes, with help for each value.
fn retrieval_mode() -> impl TypedValueParser<Value = RetrievalMode> {
    PossibleValuesParser::new([
        PossibleValue::new("fast").help("The nearest replica that has it"),
        PossibleValue::new("safe").help("Quorum read"),
        PossibleValue::new("parallel").help("All replicas at once; the first that has it"),
    ])
    .try_map(|text| text.parse::<RetrievalMode>())
}

/// Ids shadowed by other routes of the `/nomad/storage` API.
const SHADOWED: [&str; 3] = ["health", "peer-ledger", "object-ledger"];

/// Prints the selected objects in order, as raw values or as JSON.
pub(crate) async fn get(
    client: &ApiClient,
    args: &GetArgs,
    write: impl Fn(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let selection = Selection::of(client, &args.which, None).await?;
    selection.each("read", async |id| get_one(client, args, id).await, write).await
}

async fn get_one(client: &ApiClient, args: &GetArgs, id: &str) -> Result<Vec<u8>, CliError> {
    let what = format!("get {id:?}");
    let mode = args.mode.map(|mode| mode.as_str().to_owned());
    match args.output {
        GetOutput::Raw => {
            let mut request = CliRequest::get(path(id), what);
            if let Some(mode) = mode {
                request = request.header(MODE, header_value(&mode)?);
            }
            let mut value = client.send(request).await?.body.to_vec();
            // On a terminal, end with a newline before the prompt. Files and pipes get the exact
            // bytes.
            if stdout().is_terminal() && !value.ends_with(b"\n") {
                value.push(b'\n');
            }
            Ok(value)
        }
        GetOutput::Json => {
            let mode = match mode {
                None if SHADOWED.contains(&id) => Some(default_mode(client).await?),
                named => named,
            };
            let id = encode(id);
            let path = match mode {
                None => format!("/nomad/storage/get/{id}"),
                Some(mode) => format!("/nomad/group-storage/{mode}-get/{id}"),
            };
            let response = client.send(CliRequest::get(path, what)).await?;
            Ok(pretty(&object(&response)?))
        }
    }
}

/// The node's default read mode.
async fn default_mode(client: &ApiClient) -> Result<String, CliError> {
    let status =
        client.send(CliRequest::get("/nomad/v1/status", "ask for the node's mode")).await?;
    let status: Value = status.json()?;
    let mode = status.pointer("/settings/retrievalMode").and_then(Value::as_str);
    Ok(mode.unwrap_or("fast").to_owned())
}

/// Parses the object in a response, filling in fields that the node omits when empty.
fn object(response: &CliResponse) -> Result<Value, CliError> {
    let mut object: serde_json::Map<String, Value> = response.json()?;
    for name in ["creationTime", "lastModified", "ttl"] {
        object.entry(name).or_insert(json!(0));
    }
    object.entry("value").or_insert(json!(STANDARD.encode([])));
    if let Some(version) = response.version() {
        object.entry("version").or_insert(json!(version));
    }
    Ok(Value::Object(object))
}
