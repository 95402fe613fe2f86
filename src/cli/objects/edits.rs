//! `nomad increment`, `patch` and `touch`.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use http::{HeaderValue, Method, header};
use serde_json::{json, value::RawValue};

use super::{
    check, format_result, path, pretty, quoted, result_document, transaction_operation::ShortForm,
    value, with_expiry,
};
use crate::{
    args::{ConnectionArgs, Output, filter::IfArgs, ttl, version},
    client::{ApiClient, CliRequest},
    commands::run_and_print,
    error::CliError,
};
use nomad_client::wire::Incremented;

pub(crate) const INCREMENT_HELP: &str = "\
Examples:
  nomad increment visits
  nomad increment player:3 -30 --pointer /gold --min 0
  nomad increment player:3 -5 --pointer /hp --min 0 --clamp
  nomad increment logins:ada --max 5 --ttl 1m

Prints the new number. A missing object or field starts at 0. The write is safe, and concurrent increments
all count. If the value is no integer or the result is out of bounds, nothing changes and the exit code is 3.
Without --ttl or --expires the expiry stays.";

pub(crate) const PATCH_HELP: &str = "\
Examples:
  nomad patch player:3 '{\"hp\":9,\"shield\":null}'
  nomad patch player:3 --file changes.json --if-version \"$VERSION\"
  nomad patch courier:7 '{\"state\":\"busy\"}' --if \"state = 'free'\"

Fields of the patch are set, null removes one, and all others stay. The write is safe. If there is no such
object or its value is not JSON, the exit code is 3. Without --ttl or --expires the expiry stays.";

pub(crate) const TOUCH_HELP: &str = "\
Examples:
  nomad touch session:7 --ttl 30m
  nomad touch session:7 --expires 0     never expire

The value stays, and the object gets a new version. The write is safe.";

/// The object that an edit applies to, and the flags that all edits have.
#[derive(Debug, Args)]
pub(crate) struct EditArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Expire after this time, such as 90s or 1h
    #[arg(long, value_name = "DURATION", value_parser = ttl, conflicts_with = "expires", allow_hyphen_values = true)]
    pub ttl: Option<Duration>,
    /// Expire at this Unix time in seconds; 0 = never
    #[arg(long, value_name = "SECONDS")]
    pub expires: Option<u64>,
    /// Change the object only if it has this version
    #[arg(long, value_name = "VERSION", value_parser = version)]
    pub if_version: Option<String>,
    #[command(flatten)]
    pub condition: IfArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// `nomad increment`.
#[derive(Debug, Args)]
pub(crate) struct IncrementArgs {
    #[command(flatten)]
    pub edit: EditArgs,
    /// The amount to add, which may be negative
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    pub by: i64,
    /// Change this field of a JSON value, such as /gold (RFC 6901) [default: the whole value]
    #[arg(long)]
    pub pointer: Option<String>,
    /// Refuse a result below this
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub min: Option<i64>,
    /// Refuse a result above this
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub max: Option<i64>,
    /// Stop at --min or --max, instead of refusing the result
    #[arg(long)]
    pub clamp: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad patch`.
#[derive(Debug, Args)]
pub(crate) struct PatchArgs {
    #[command(flatten)]
    pub edit: EditArgs,
    /// The JSON merge patch (RFC 7396); read from standard input if - or omitted
    #[arg(allow_negative_numbers = true)]
    pub patch: Option<OsString>,
    /// Read the patch from this file; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "patch")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad touch`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("expiry").args(["ttl", "expires"]).required(true)))]
pub(crate) struct TouchArgs {
    #[command(flatten)]
    pub edit: EditArgs,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(crate) async fn increment(
    client: &ApiClient,
    args: &IncrementArgs,
) -> Result<Vec<u8>, CliError> {
    let IncrementArgs { edit, by, pointer, min, max, clamp, .. } = args;
    let mut body = json!({ "by": by, "pointer": pointer, "min": min, "max": max });
    // A node of the previous release refuses the field.
    if let Some(members) = body.as_object_mut().filter(|_| *clamp) {
        members.insert("clamp".into(), true.into());
    }
    let request = request(edit, Method::POST, "/increment", "increment")?;
    let response = client.send(request.json(body.to_string())).await?;
    let Incremented { number, .. } = response.json()?;
    Ok(match edit.output {
        Output::Text => format!("{number}\n").into_bytes(),
        Output::Json => {
            let mut document = result_document(&response, &edit.id, "incremented");
            if let Some(members) = document.as_object_mut() {
                members.insert("number".into(), number.into());
            }
            pretty(&document)
        }
    })
}

/// Fails before it looks for a node if there is no value.
pub(crate) fn run_patch(args: PatchArgs) -> Result<(), CliError> {
    check(args.patch.as_deref(), args.file.as_deref())?;
    run_and_print(&args.connection, async |client| patch(&client, &args).await)
}

pub(crate) async fn patch(client: &ApiClient, args: &PatchArgs) -> Result<Vec<u8>, CliError> {
    let request = request(&args.edit, Method::PATCH, "", "patch")?
        .header(header::CONTENT_TYPE, HeaderValue::from_static("application/merge-patch+json"))
        .body(value(args.patch.as_deref(), args.file.as_deref())?);
    Ok(format_result(&client.send(request).await?, &args.edit.id, "patched", args.edit.output))
}

pub(crate) async fn touch(client: &ApiClient, args: &TouchArgs) -> Result<Vec<u8>, CliError> {
    let request = request(&args.edit, Method::POST, "/touch", "touch")?;
    Ok(format_result(&client.send(request).await?, &args.edit.id, "touched", args.edit.output))
}

fn request(
    edit: &EditArgs,
    method: Method,
    suffix: &str,
    verb: &str,
) -> Result<CliRequest, CliError> {
    let request = CliRequest::new(method, path(&edit.id) + suffix, format!("{verb} {:?}", edit.id));
    let request = with_expiry(request.query(edit.condition.parameters()), edit.ttl, edit.expires);
    Ok(match &edit.if_version {
        Some(version) => request.header(header::IF_MATCH, quoted(version)?),
        None => request,
    })
}

/// The edits in `nomad txn`.
pub(super) const SHORT_FORMS: [ShortForm; 3] = [
    ShortForm {
        usage: "increment ID [BY] [pointer=P] [min=N] [max=N] [clamp]",
        note: "",
        past_tense: "incremented",
        parse: |id, options| Some(short_increment(id, options)),
    },
    ShortForm {
        usage: "patch ID JSON",
        note: "",
        past_tense: "patched",
        parse: |id, patch| Some(short_patch(id, patch)),
    },
    ShortForm {
        usage: "touch ID TIME",
        note: "in Unix seconds; 0 = never",
        past_tense: "touched",
        parse: |id, time| {
            let ttl = integer("the Unix time", time.trim());
            Some(ttl.map(|ttl| json!({ "id": id, "ttl": ttl }).to_string()))
        },
    },
];

fn short_increment(id: &str, options: &str) -> Result<String, String> {
    let mut members = serde_json::Map::from_iter([("id".to_owned(), id.into())]);
    for option in options.split_whitespace() {
        let (name, value) = option.split_once('=').unwrap_or(match option {
            "clamp" => (option, ""),
            _ => ("by", option),
        });
        let value = match name {
            "by" | "min" | "max" => integer(name, value)?.into(),
            "pointer" => value.into(),
            "clamp" if value.is_empty() => true.into(),
            _ => {
                return Err(format!(
                    "there is no {name:?}; there are pointer=, min=, max= and clamp"
                ));
            }
        };
        if members.insert(name.to_owned(), value).is_some() {
            return Err(format!("{name} is there twice; give it once"));
        }
    }
    Ok(serde_json::Value::from(members).to_string())
}

/// Its text is passed on, so that it retains its exact numbers.
fn short_patch(id: &str, patch: &str) -> Result<String, String> {
    let patch: &RawValue = serde_json::from_str(patch.trim())
        .map_err(|error| format!("the patch is not JSON: {error}"))?;
    Ok(format!(r#"{{"id":{},"patch":{patch}}}"#, json!(id)))
}

fn integer(name: &str, text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| format!("{name} is {text:?}, but must be an integer"))
}
