//! The REST adapter.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::{Client, header};
use crate::reference::request::{
    Action, COUNTER, Condition, Content, Id, Mode, Move, Object, Operation, Received, Reply,
    Request, Response,
};
use nomad_core::world::Position;

impl Id {
    pub fn path(&self) -> String {
        format!("/nomad/v1/objects/{}", escape(&self.0))
    }
}

pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

impl Client {
    /// Makes a safe REST call that the model does not check, and returns the body of its success.
    pub async fn call(&self, method: &str, path: &str, body: &Value) -> Result<Bytes, String> {
        self.call_in(Mode::Safe, method, path, body).await
    }

    pub async fn call_in(
        &self,
        mode: Mode,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Result<Bytes, String> {
        self.call_with(
            self.authorized_head(false).header("nomad-mode", mode.name()),
            method,
            path,
            body,
        )
        .await
    }

    pub async fn call_as(
        &self,
        has_token: bool,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Result<Value, String> {
        Ok(parse(&self.call_with(self.authorized_head(has_token), method, path, body).await?))
    }

    async fn call_with(
        &self,
        head: http::request::Builder,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Result<Bytes, String> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = self.edges.rest(head.method(method).uri(path).body(body.into()).unwrap());
        let response = response.await?;
        match response.status().is_success() {
            true => Ok(response.into_body()),
            false => Err(format!("failed call: {method} {path} has {:?}", response.body())),
        }
    }

    pub async fn call_json(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        Ok(parse(&self.call(method, path, body).await?))
    }
}

pub async fn single(client: &Client, request: &Request) -> Response {
    let Operation { id, action, filter } = &request.operations[0];
    let query = filter.map(|it| format!("?if={}", escape(&it.text()))).unwrap_or_default();
    let mut head = client.head(request).uri(id.path() + &query);
    head = match action.condition() {
        Condition::Any => head,
        Condition::Absent => head.header("if-none-match", "*"),
        Condition::Present => head.header("if-match", "*"),
        Condition::Version(version) => head.header("if-match", format!("\"{version}\"")),
    };
    let call = match action {
        Action::Get => head.method("GET").body(Bytes::new()),
        Action::Put { content, position, .. } => {
            if let Some(Position { x, y }) = position {
                head = head.header("nomad-position", format!("{x},{y}"));
            }
            let head = head.method("PUT").header("nomad-expires", content.expiry.ttl());
            head.body(content.bytes().into())
        }
        Action::Delete { .. } => head.method("DELETE").body(Bytes::new()),
        Action::Patch(patch) => head.method("PATCH").body(patch.to_string().into()),
        Action::Increment(by) => {
            let head = head.method("POST").uri(id.path() + "/increment" + &query);
            head.body(increment(*by).to_string().into())
        }
        Action::Touch(expiry) => {
            let head = head.method("POST").uri(id.path() + "/touch" + &query);
            head.header("nomad-expires", expiry.ttl()).body(Bytes::new())
        }
        Action::Move(report) if report.is_heartbeat => {
            let head = move_head(head, &(id.path() + "/heartbeat"), report);
            head.method("POST").body(move_json(report).to_string().into())
        }
        Action::Move(report) => {
            let head = move_head(head, &(id.path() + "/position"), report);
            match report.to {
                Some(_) => head.method("PUT").body(move_json(report).to_string().into()),
                None => head.method("DELETE").body(Bytes::new()),
            }
        }
    };
    let response = client.edges.rest(call.unwrap()).await.unwrap();
    Response::Replies(vec![read_single(action, &response)])
}

fn read_single(action: &Action, response: &http::Response<Bytes>) -> Received {
    let mut reply = Reply::of(response.status().as_u16());
    if !reply.is_success() {
        return Received::failed(reply.status, text(&parse(response.body())["detail"]).to_owned());
    }
    reply.is_ignored = header(response, "nomad-ignored") == "true";
    match action {
        Action::Get => {
            let ttl = header(response, "nomad-expires").parse().unwrap_or(0);
            let position = header(response, "nomad-position")
                .split_once(',')
                .map(|(x, y)| Position { x: x.parse().unwrap(), y: y.parse().unwrap() });
            reply.object =
                Some(Object { content: Content::decode(response.body(), ttl), position });
        }
        Action::Increment(_) => reply.number = parse(response.body())["number"].as_i64(),
        _ => {}
    }
    Received::new(reply, header(response, "etag").trim_matches('"'))
}

/// Sends a batch or a transaction.
pub async fn batch(client: &Client, request: &Request) -> Response {
    let path = if request.interface.is_transaction() {
        "/nomad/v1/transaction"
    } else {
        "/nomad/v1/batch"
    };
    let encode = |operation| operation_json(operation, request.interface.is_transaction());
    let operations: Vec<_> = request.operations.iter().map(encode).collect();
    post(client, client.head(request).uri(path), json!({ "operations": operations })).await
}

pub async fn positions(client: &Client, request: &Request) -> Response {
    let with_id = |operation: &Operation| {
        let mut report = move_json(operation.action.as_move().unwrap());
        report["id"] = operation.id.0.clone().into();
        report
    };
    let first = request.operations[0].action.as_move().unwrap();
    let head = move_head(client.head(request), "/nomad/v1/positions", first);
    post(client, head, request.operations.iter().map(with_id).collect()).await
}

async fn post(client: &Client, head: http::request::Builder, body: Value) -> Response {
    let call = head.method("POST").body(body.to_string().into()).unwrap();
    let response = client.edges.rest(call).await.unwrap();
    let body = parse(response.body());
    match body["results"].as_array() {
        Some(results) => Response::Replies(results.iter().map(read_result).collect()),
        None => Response::Refused {
            status: response.status().as_u16(),
            index: body["operation"]["index"].as_u64().map(|index| index as usize),
            error: text(&body["detail"]).to_owned(),
        },
    }
}

fn move_head(head: http::request::Builder, path: &str, report: &Move) -> http::request::Builder {
    let head = head.uri(format!("{path}{}", if report.is_upsert { "?upsert=true" } else { "" }));
    match report.expiry {
        Some(expiry) => head.header("nomad-expires", expiry.ttl()),
        None => head,
    }
}

fn move_json(report: &Move) -> Value {
    let mut members = report.to.map_or(json!({}), point_json);
    if let Some(recorded_ms) = report.recorded_ms {
        members["recordedAt"] = recorded_ms.into();
    }
    if let Some(patch) = &report.patch {
        members["patch"] = patch.clone();
    }
    members
}

fn point_json(at: Position) -> Value {
    json!({ "x": at.x, "y": at.y })
}

fn increment(by: i64) -> Value {
    json!({ "by": by, "pointer": format!("/{COUNTER}"), "min": 0 })
}

fn operation_json(Operation { id, action, filter }: &Operation, is_transaction: bool) -> Value {
    let mut members = match action {
        Action::Get | Action::Delete { .. } => json!({}),
        Action::Put { content, position, .. } => {
            let value = STANDARD.encode(content.bytes());
            let mut members = json!({ "value": value, "ttl": content.expiry.ttl() });
            if let Some(at) = position {
                members["position"] = point_json(*at);
            }
            members
        }
        Action::Patch(patch) => json!({ "patch": patch }),
        Action::Increment(by) => increment(*by),
        Action::Touch(expiry) => json!({ "ttl": expiry.ttl() }),
        Action::Move(report) => {
            let mut members = move_json(report);
            members["upsert"] = report.is_upsert.into();
            if let Some(expiry) = report.expiry {
                members["ttl"] = expiry.ttl().into();
            }
            members
        }
    };
    members["id"] = id.0.clone().into();
    match action.condition() {
        Condition::Any => {}
        Condition::Absent => members["create"] = true.into(),
        Condition::Present => members["mustExist"] = true.into(),
        Condition::Version(version) => members["version"] = version.clone().into(),
    }
    if let Some(filter) = filter {
        members["if"] = filter.text().into();
    }
    let name = match action {
        Action::Delete { .. } if filter.is_some() && !is_transaction => "deleteIf",
        _ => action.name(),
    };
    json!({ name: members })
}

fn read_result(result: &Value) -> Received {
    let read_object = |object: &Value| {
        let value = STANDARD.decode(text(&object["value"])).unwrap();
        let content = Content::decode(&value, object["ttl"].as_u64().unwrap());
        Object { content, position: read_position(&object["position"]) }
    };
    let reply = Reply {
        status: result["status"].as_u64().unwrap() as u16,
        is_ignored: result["ignored"] == true,
        number: result["number"].as_i64(),
        object: result.get("object").map(read_object),
    };
    let error = text(&result["detail"]).to_owned();
    Received { error, ..Received::new(reply, text(&result["version"])) }
}

pub fn read_position(point: &Value) -> Option<Position> {
    Some(Position { x: point["x"].as_f64()?, y: point["y"].as_f64()? })
}

pub fn parse(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_default()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
