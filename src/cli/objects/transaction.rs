//! `nomad txn`.

use std::{collections::BTreeMap, fmt::Write as _, path::PathBuf, time::Duration};

use clap::Args;
use http::{HeaderName, HeaderValue, Method};
use rand::{TryRng as _, rngs::SysRng};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    pretty,
    transaction_operation::{self, ShortForm},
};
use crate::{
    args::{ConnectionArgs, Output},
    client::{ApiClient, CliRequest, CliResponse},
    commands::run_and_print,
    error::CliError,
    objects,
    output::format::one_line,
};
use nomad_client::{
    transport::Retry,
    wire::{CommittedTransaction, OperationResult},
};
use nomad_core::model::{
    byte_order_mark,
    trace::{TraceContext, TraceId},
};

const EXAMPLES: &str = "\
Examples:
  nomad txn 'increment gold:ada -30 min=0' 'increment gold:bob 30' 'put sword:7 ada'
  nomad txn 'get gold:ada' 'get gold:bob'            a consistent read
  nomad txn \"check courier:7 if state = 'free'\" 'patch courier:7 {\"state\":\"busy\"}' 'delete offer:3'
  nomad txn --file trade.json
  echo '{\"operations\":[{\"delete\":{\"id\":\"bid:1\",\"mustExist\":true}}]}' | nomad txn

Up to 64 operations, each of them one argument:";

const RULES: &str = "\
A put creates or replaces; a check before it is its condition. Ids with spaces, binary values and a put with a
position need the JSON form, which is the body of POST /nomad/v1/transaction.

If an operation is refused, nothing changes and the exit code is 3. Without a response, the command sends
the transaction twice more with the same idempotency key, so that it commits at most once. If the outcome
is still unknown, the exit code is 4, and the error names the --request-id with which to repeat it.";

pub(crate) fn help() -> String {
    let line =
        |form: &ShortForm| format!("  {:<56}{}", form.usage, form.note).trim_end().to_owned();
    let forms: Vec<_> = transaction_operation::forms().map(line).collect();
    format!("{EXAMPLES}\n{}\n\n{RULES}", forms.join("\n"))
}

const REQUEST_ID: HeaderName = HeaderName::from_static("nomad-request-id");
const RETRY: Retry = Retry {
    delay: Duration::from_millis(500),
    within: Duration::MAX,
    attempts_max: 3,
    without_response: true,
};

/// `nomad txn`.
#[derive(Debug, Args)]
pub(crate) struct TransactionArgs {
    /// The operations, one per argument; if there are none, JSON is read from standard input
    #[arg(value_name = "OPERATION", value_parser = transaction_operation::parse)]
    pub operations: Vec<String>,
    /// Read the operations as JSON from this file; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "operations")]
    pub file: Option<PathBuf>,
    /// The idempotency key, of 32 hex digits [default: a random one]
    #[arg(long, value_name = "ID", value_parser = request_id)]
    pub request_id: Option<TraceId>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// The verb and the id of each operation of a request.
#[derive(Deserialize)]
struct RequestJson {
    operations: Vec<BTreeMap<String, TargetJson>>,
}

#[derive(Deserialize)]
struct TargetJson {
    id: String,
}

fn request_id(text: &str) -> Result<TraceId, String> {
    let context = TraceContext::parse_request_id(text);
    context.map(|it| it.trace).ok_or("it must be 32 lower-case hex digits, not all 0".to_owned())
}

/// Returns the request body, before any node is looked up.
fn read_body(args: &TransactionArgs) -> Result<Vec<u8>, CliError> {
    if !args.operations.is_empty() {
        return Ok(format!(r#"{{"operations":[{}]}}"#, args.operations.join(",")).into_bytes());
    }
    objects::check(None, args.file.as_deref()).map_err(|_| CliError::NoOperations)?;
    objects::value(None, args.file.as_deref())
}

pub(crate) fn start(args: TransactionArgs) -> Result<(), CliError> {
    let body = read_body(&args)?;
    run_and_print(&args.connection, async |client| run(&client, &args, &body).await)
}

async fn run(client: &ApiClient, args: &TransactionArgs, body: &[u8]) -> Result<Vec<u8>, CliError> {
    let key = args.request_id.map_or_else(random_key, Ok)?;
    let response = send(client, key, body).await?;
    if args.output == Output::Json {
        let mut document: Map<String, Value> = response.json()?;
        document.insert("requestId".into(), key.to_string().into());
        return Ok(pretty(&document.into()));
    }
    let CommittedTransaction { results, replayed } = response.json()?;
    // The node has accepted the body, so it parses.
    let request = serde_json::from_slice(byte_order_mark::strip(body).unwrap_or(body));
    let operations = request.map(|it: RequestJson| it.operations).unwrap_or_default();
    let mut page = String::new();
    for ((verb, target), result) in operations.iter().flatten().zip(&results) {
        let _ = writeln!(page, "{}", one_line(&describe(verb, &target.id, result)));
    }
    let when = if replayed { " by an earlier request" } else { "" };
    let durability = one_line(response.header("nomad-durability").unwrap_or("unknown"));
    let _ = writeln!(page, "committed{when}, durable: {durability}");
    Ok(page.into_bytes())
}

fn random_key() -> Result<TraceId, CliError> {
    let mut bytes = [0; 16];
    SysRng.try_fill_bytes(&mut bytes).map_err(CliError::setup("make an idempotency key"))?;
    Ok(TraceId(u128::from_be_bytes(bytes).max(1)))
}

/// Sends the transaction, and again with the same key while a retry may succeed.
async fn send(client: &ApiClient, key: TraceId, body: &[u8]) -> Result<CliResponse, CliError> {
    let digits = HeaderValue::from_bytes(&key.digits()).map_err(CliError::setup("send the key"))?;
    let request = CliRequest::new(Method::POST, "/nomad/v1/transaction", "commit the transaction")
        .header(REQUEST_ID, digits)
        .json(body.to_vec());
    let if_unknown = |cause| CliError::OutcomeUnknown { key, cause: Box::new(cause) };
    client.send_with_retry(request, RETRY, if_unknown).await
}

fn describe(verb: &str, id: &str, result: &OperationResult) -> String {
    let what = match (verb, &result.version) {
        ("delete", _) => "deleted",
        (_, None) => "absent",
        _ if result.status == 201 => "created",
        _ => transaction_operation::form(verb).map_or(verb, |form| form.past_tense),
    };
    let mut line = format!("{what} {id}");
    if let Some(version) = &result.version {
        let _ = write!(line, ", version {version}");
    }
    if let Some(number) = result.number {
        let _ = write!(line, ": {number}");
    }
    if let Some(object) = &result.object {
        let _ = write!(line, ": {}", String::from_utf8_lossy(&object.value.0));
    }
    line
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use http::StatusCode;
    use warp::Filter as _;

    use super::*;
    use crate::{Credentials, bench::RestBase};

    const KEY: TraceId = TraceId(0xabc);

    /// Sends a transaction to a server that responds with `statuses` in turn, and asserts that it
    /// gets as many requests, all with the same key.
    async fn send_to(statuses: &'static [u16]) -> Result<CliResponse, CliError> {
        let keys = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&keys);
        let respond = warp::header("nomad-request-id").map(move |key: String| {
            let mut keys = received.lock().unwrap();
            keys.push(key);
            warp::reply::with_status("{}", StatusCode::from_u16(statuses[keys.len() - 1]).unwrap())
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base: RestBase = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(warp::serve(respond).incoming(listener).run());
        let client = ApiClient::new(base, Credentials::default(), Duration::from_secs(30)).unwrap();
        let result = send(&client, KEY, b"{}").await;
        assert_eq!(*keys.lock().unwrap(), vec![KEY.to_string(); statuses.len()]);
        result
    }

    #[tokio::test]
    async fn retries_use_one_key_and_remember_an_unknown_outcome() {
        let (committed, refused, unavailable, unknown) = tokio::join!(
            send_to(&[504, 503, 200]),
            send_to(&[412]),
            send_to(&[503, 429, 503]),
            send_to(&[504, 503, 503]),
        );
        assert!(committed.is_ok(), "{committed:?}");
        assert!(matches!(refused, Err(CliError::Refused { .. })), "{refused:?}");
        assert!(unavailable.unwrap_err().is_transient());
        let unknown = unknown.unwrap_err().to_string();
        assert!(unknown.contains(&format!("--request-id {KEY}")), "{unknown}");
    }
}
