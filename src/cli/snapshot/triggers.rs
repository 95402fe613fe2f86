//! The triggers in a snapshot: what a token may save of them, and their creation by a restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{DeletedSubject, RETRY, RETRY_DELAY, SnapshotLine, send_with_retry};
use crate::{
    bench::clock::now,
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    output::{
        format::{one_line, pluralize, print_status},
        progress::Waiting,
    },
    trigger,
};
use nomad_client::{operator::Trigger, transport::Retry};

const PATH: &str = "/nomad/v1/backup";
/// How long a restore waits for all nodes to load a trigger's fences.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a snapshot waits for nodes that examine all subjects, after a start or a change of a trigger.
const SWEEP_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SavedTrigger {
    name: String,
    definition: Definition,
    has_webhook: bool,
}

/// The body of the request that creates a trigger.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Definition {
    subjects: String,
    fences: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    r#where: Option<String>,
    kinds: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dwell_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    silent_ms: Option<u64>,
    exit_buffer: f64,
    retention: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    webhook: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    webhook_timeout: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    webhook_concurrency: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pair_by: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hours: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_zone: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    webhook_headers: Option<BTreeMap<String, String>>,
}

/// A subject's visits and waiting events for one trigger.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedState {
    name: String,
    pub waiting: u64,
    state: String,
}

/// A network's triggers, as far as the token may have them.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SavedTriggers {
    items: Vec<SavedTrigger>,
    hidden_count: u64,
    admin: bool,
}

pub(super) fn warn(text: &str) {
    print_status(&one_line(&format!("warning: {text}")));
}

pub(super) fn object_request(method: Method, id: &str, verb: &str) -> CliRequest {
    CliRequest::new(method, format!("{PATH}/objects/{}", encode(id)), format!("{verb} {id:?}"))
}

impl SavedTrigger {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn subjects(&self) -> &str {
        &self.definition.subjects
    }

    pub fn fences(&self) -> Option<&str> {
        Some(&*self.definition.fences).filter(|prefix| !prefix.is_empty())
    }
}

impl SavedTriggers {
    pub async fn fetch(client: &ApiClient) -> Result<Self, CliError> {
        let request = || CliRequest::get(format!("{PATH}/triggers"), "get the triggers");
        send_with_retry(client, request).await?.json()
    }

    /// Returns the triggers to save, and what is left out.
    pub fn select(self, is_one_group: bool) -> (Vec<SavedTrigger>, Vec<String>) {
        let lacks = |count, reason: &str| {
            let triggers = pluralize(count, "trigger");
            Vec::from_iter((count > 0).then(|| {
                format!("the snapshot lacks {triggers}, with visits and waiting events: {reason}")
            }))
        };
        let total = self.items.len() as u64 + self.hidden_count;
        if is_one_group {
            return (Vec::new(), lacks(total, "--group saves only objects"));
        }
        let mut omitted = lacks(self.hidden_count, "they need the grant events:*");
        let hidden =
            self.items.iter().filter(|it| it.has_webhook && it.definition.webhook.is_none());
        omitted.extend(hidden.map(|it| {
            format!("the snapshot lacks the webhook and the secret of the trigger {}: they need the grant admin", it.name)
        }));
        let overlap = |a: &str, b: &str| a.starts_with(b) || b.starts_with(a);
        let has_fences = |it: &&SavedTrigger| {
            self.items
                .iter()
                .filter_map(SavedTrigger::fences)
                .any(|fences| overlap(it.subjects(), fences))
        };
        omitted.extend(self.items.iter().filter(has_fences).map(|it| {
            format!("some subjects of the trigger {} are fences too; a restore leaves out their visits and events", it.name)
        }));
        (self.items, omitted)
    }
}

/// Reads a subject with its visits and events. `None` if it has neither a value nor events.
pub(super) async fn read_subject(
    client: &ApiClient,
    id: &str,
) -> Result<Option<SnapshotLine>, CliError> {
    let mut saved: BTreeMap<String, Value> =
        match send_with_retry(client, || object_request(Method::GET, id, "get")).await {
            // The token may have the events of subjects that it may not read.
            Err(error) if error.is_not_found() || error.is_denied() => return Ok(None),
            response => response?.json()?,
        };
    saved.insert("id".to_owned(), id.into());
    let line = match saved.contains_key("value") {
        true => serde_json::from_value(json!(saved)).map(SnapshotLine::Object),
        false => serde_json::from_value::<DeletedSubject>(json!(saved)).map(SnapshotLine::Deleted),
    };
    line.map(Some).map_err(|error| client.unexpected(error))
}

/// Returns the deleted subjects whose events or positions wait. `kind` is `triggers` or `history`.
pub(super) async fn deleted_ids<'a>(
    client: &ApiClient,
    kind: &str,
    names: impl IntoIterator<Item = &'a str>,
) -> Result<BTreeSet<String>, CliError> {
    #[derive(Deserialize)]
    struct Page {
        ids: Vec<String>,
        next: Option<String>,
    }
    let mut all = BTreeSet::new();
    for name in names {
        let path = format!("{PATH}/{kind}/{}/deleted", encode(name));
        let (request, mut cursor) = (CliRequest::get(path, "list the deleted subjects"), None);
        loop {
            let page = request.clone().query([("cursor", cursor)]);
            let (retry, mut progress) = (Retry { within: SWEEP_TIMEOUT, ..RETRY }, Waiting::new());
            let response = match send_with_retry(client, || page.clone()).await {
                Err(error) if error.is_transient() => {
                    progress
                        .show(format!("waiting for the nodes to examine the subjects of {name}"));
                    client.send_with_retry(page, retry, |error| error).await
                }
                response => response,
            };
            let Page { ids, next } = response?.json()?;
            all.extend(ids);
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
    }
    Ok(all)
}

/// The triggers of the network into which a restore writes.
pub(super) struct TargetTriggers {
    present: SavedTriggers,
    /// Why no triggers are created, if so.
    obstacle: Option<&'static str>,
    /// Those of the current snapshot that take its visits and events.
    ready: BTreeSet<String>,
    pub created: u64,
    /// The subjects that were to be restored without some of their visits or events.
    stripped: u64,
}

impl TargetTriggers {
    pub async fn fetch(
        client: &ApiClient,
        obstacle: Option<&'static str>,
    ) -> Result<Self, CliError> {
        let present = SavedTriggers::fetch(client).await?;
        Ok(Self { present, obstacle, ready: BTreeSet::new(), created: 0, stripped: 0 })
    }

    pub fn begin_snapshot(&mut self) {
        self.ready.clear();
    }

    /// Creates a trigger unless it exists, and waits until it is ready.
    pub async fn restore(
        &mut self,
        client: &ApiClient,
        saved: SavedTrigger,
    ) -> Result<(), CliError> {
        let name = saved.name.clone();
        let present = self.present.items.iter().find(|it| it.name == name);
        let obstacle = match present {
            _ if !self.present.admin => Some("that needs the grant admin"),
            Some(it) if (it.subjects(), it.fences()) != (saved.subjects(), saved.fences()) => {
                Some("one of that name has other subjects or fences")
            }
            Some(_) if self.obstacle.is_some() && !state(client, &name).await?.ready => {
                Some("it is not ready")
            }
            Some(_) => None,
            None => self.obstacle,
        };
        if let Some(obstacle) = obstacle {
            warn(&format!(
                "the trigger {name} is not restored, nor are its visits and events: {obstacle}"
            ));
            return Ok(());
        }
        if present.is_none() {
            create(client, &saved).await?;
            self.created += 1;
            self.present.items.push(saved);
        }
        await_ready(client, &name).await?;
        self.ready.insert(name);
        Ok(())
    }

    /// Removes the states that no trigger takes.
    pub fn retain(&mut self, states: &mut Vec<SavedState>) {
        let len = states.len();
        states.retain(|state| self.ready.contains(&state.name));
        self.stripped += u64::from(states.len() < len);
    }

    pub fn finish(&self) {
        if self.stripped > 0 {
            warn(&format!(
                "the visits and events of {} were left out",
                pluralize(self.stripped, "subject")
            ));
        }
    }
}

async fn create(
    client: &ApiClient,
    SavedTrigger { name, definition, .. }: &SavedTrigger,
) -> Result<(), CliError> {
    let put = async |definition: &Definition| {
        let request = trigger::request(Method::PUT, name, "", "restore");
        send_with_retry(client, || request.json(json!(definition).to_string())).await.map(drop)
    };
    match put(definition).await {
        Err(CliError::Refused { refused, .. })
            if refused.status == StatusCode::BAD_REQUEST && definition.webhook.is_some() =>
        {
            put(&Definition {
                webhook: None,
                secret: None,
                webhook_timeout: None,
                webhook_concurrency: None,
                webhook_headers: None,
                ..definition.clone()
            })
            .await?;
            warn(&format!(
                "the trigger {name} is restored without its webhook, so its events wait: {}",
                refused.detail
            ));
            Ok(())
        }
        created => created,
    }
}

async fn state(client: &ApiClient, name: &str) -> Result<Trigger, CliError> {
    send_with_retry(client, || trigger::request(Method::GET, name, "", "get")).await?.json()
}

async fn await_ready(client: &ApiClient, name: &str) -> Result<(), CliError> {
    let (start, mut progress) = (now(), Waiting::new());
    loop {
        let Trigger { ready, missing, .. } = state(client, name).await?;
        if ready {
            return Ok(());
        }
        let awaited = if missing.is_empty() { "its fences".to_owned() } else { missing.join(", ") };
        let waiting = one_line(&format!("the trigger {name} waits for {awaited}"));
        if now() - start >= READY_TIMEOUT {
            let advice =
                "bring that back, remove a dead member with nomad remove, or give --no-triggers";
            return Err(CliError::setup("restore the subjects")(format!("{waiting}; {advice}")));
        }
        progress.show(waiting);
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
