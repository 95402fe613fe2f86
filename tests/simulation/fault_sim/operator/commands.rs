//! The REST calls of the commands and of a client, and the commands that a message advises.

use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;

use crate::{Machine, fault_sim::scenario::seconds, until};
use nomad_api::{server::in_process::InProcessEdges, status::NodeStatus};

/// The default of `nomad init --within`.
const INIT_SECS: u64 = 120;

/// An error, as a user sees it.
#[derive(Debug)]
pub struct Problem {
    pub status: u16,
    pub detail: String,
}

pub type Response = Result<Bytes, Problem>;

/// A command in a message.
#[derive(Debug, PartialEq, Eq)]
pub struct Advice<'a> {
    pub command: &'a str,
    /// Without placeholders such as `NODE`.
    pub arguments: Vec<&'a str>,
}

impl Problem {
    pub fn advises(&self, command: &str) -> bool {
        advice_in(&self.detail).any(|advice| advice.command == command)
    }

    fn is_transient(&self) -> bool {
        matches!(self.status, 429 | 503 | 504)
    }
}

/// Returns the quoted commands of a message, except those that only print something.
pub fn advice_in(message: &str) -> impl Iterator<Item = Advice<'_>> {
    let quoted = message.split('`').skip(1).step_by(2);
    quoted.filter(|it| !it.contains("--report") && !it.contains("--dry-run")).filter_map(|quoted| {
        let mut words = quoted.strip_prefix("nomad ")?.split(' ');
        let command = words.next()?;
        let arguments = words.filter(|word| word.chars().any(char::is_lowercase)).collect();
        Some(Advice { command, arguments })
    })
}

/// Sends a request in mode `safe`.
pub async fn send(at: &Machine, head: http::request::Builder, body: String) -> Response {
    let request = head.header("host", "localhost").header("nomad-mode", "safe");
    let request = request.body(body.into()).unwrap();
    let call = at.call(async |node| InProcessEdges::new(node.backend()).rest(request).await);
    let Some(response) = call.await else {
        return Err(Problem { status: 0, detail: "the node is down".to_owned() });
    };
    let (head, body) = response.unwrap().into_parts();
    if head.status.is_success() {
        return Ok(body);
    }
    let detail = parse(&body)["detail"].as_str().unwrap().to_owned();
    Err(Problem { status: head.status.as_u16(), detail })
}

pub fn head(method: &str, path: &str) -> http::request::Builder {
    http::Request::builder().method(method).uri(format!("/nomad/v1/{path}"))
}

pub async fn call(at: &Machine, method: &str, path: &str) -> Response {
    send(at, head(method, path), String::new()).await
}

pub fn parse(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap()
}

pub fn status(at: &Machine) -> NodeStatus {
    at.read(|node| node.status()).unwrap()
}

pub async fn get(at: &Machine, id: &str) -> Result<Option<Bytes>, Problem> {
    match call(at, "GET", &format!("objects/{id}")).await {
        Err(Problem { status: 404, .. }) => Ok(None),
        response => response.map(Some),
    }
}

pub async fn create(at: &Machine, id: &str) -> Response {
    send(at, head("PUT", &format!("objects/{id}")).header("if-none-match", "*"), "0".into()).await
}

/// Returns the ids of all objects with a position. An incomplete result is an error.
pub async fn query_all(at: &Machine) -> Result<Vec<String>, Problem> {
    let page = parse(&call(at, "GET", "nearby?x=5&y=5&limit=100").await?);
    assert!(page["complete"] == true && page["next"].is_null(), "{page}");
    let items = page["items"].as_array().unwrap();
    Ok(items.iter().map(|item| item["id"].as_str().unwrap().to_owned()).collect())
}

/// Runs `nomad init`. Returns whether the node has a group, or the error of the last request.
pub async fn init(at: &Machine) -> Result<bool, Problem> {
    let mut last = Ok(false);
    for _ in 0..INIT_SECS {
        last = call(at, "POST", "init").await.map(|_| at.group().is_some());
        match &last {
            Ok(false) => {}
            Err(problem) if problem.is_transient() => {}
            _ => break,
        }
        seconds(1).await;
    }
    last
}

/// Requests a leave, and repeats that for some seconds after a 503.
pub async fn begin_leave(at: &Machine) -> Response {
    for _ in 0..5 {
        match call(at, "POST", "leave").await {
            Err(Problem { status: 503, .. }) => seconds(1).await,
            response => return response,
        }
    }
    call(at, "POST", "leave").await
}

pub fn has_left(at: &Machine) -> bool {
    at.is_running() && at.group().is_none() && status(at).state == "leaving"
}

pub async fn until_left(at: &Machine, within: Duration) -> Result<(), String> {
    until(within, || has_left(at).then_some(()).ok_or("the node has not left".to_owned())).await
}

/// Runs `nomad remove` against a member of the node's group.
pub async fn remove(at: &Machine, node: &Machine) -> Response {
    call(at, "DELETE", &format!("members/{}", node.id().unwrap())).await
}

pub async fn adopt(at: &Machine, groups: &[&str]) -> Response {
    let (first, others) = groups.split_first().unwrap();
    let with =
        if others.is_empty() { String::new() } else { format!("?with={}", others.join(",")) };
    call(at, "POST", &format!("groups/{first}/adopt{with}")).await
}
