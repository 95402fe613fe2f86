//! The history in a snapshot: its rules, the positions that wait, and the segments (history rule 6).

use std::{collections::BTreeSet, io::Write};

use futures::{StreamExt as _, stream};
use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    READS_MAX, SnapshotLine, list, send_with_retry,
    triggers::{deleted_ids, warn},
    write,
};
use crate::{
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    history::rule_request,
    objects::list::{ObjectsPage, Scope},
    output::progress::Progress,
};
use nomad_core::history::HistorySpec;

const PATH: &str = "/nomad/v1/backup";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SavedHistoryRule {
    name: String,
    definition: HistoryDefinition,
}

/// The body of the request that creates a rule.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct HistoryDefinition {
    subjects: String,
    retention: String,
    min_interval: String,
    into: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
}

/// Positions of one object and hour. A snapshot may have several with one id.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedSegment {
    pub id: String,
    /// In base64.
    pub value: String,
}

/// A network's history rules, as far as the token may have them.
#[derive(Debug, Default, Deserialize)]
pub(super) struct SavedHistory {
    pub rules: Vec<SavedHistoryRule>,
    pub prefixes: Vec<String>,
    pub hidden: bool,
}

impl SavedHistoryRule {
    /// Returns the prefix of the segments of the subjects that begin with `prefix`.
    pub fn segment_prefix(&self, prefix: &str) -> String {
        format!("{}{prefix}", self.definition.into)
    }

    /// Creates the rule unless one has its name.
    pub async fn restore(&self, client: &ApiClient) -> Result<(), CliError> {
        let Self { name, definition } = self;
        match send_with_retry(client, || rule_request(Method::GET, name, "get")).await {
            Err(error) if error.is_not_found() || error.is_denied() => {}
            found => return found.map(drop),
        }
        match send_with_retry(client, || {
            rule_request(Method::PUT, name, "restore").json(json!(definition).to_string())
        })
        .await
        {
            Err(CliError::Refused { refused, .. })
                if refused.status.is_client_error()
                    && refused.status != StatusCode::TOO_MANY_REQUESTS =>
            {
                warn(&format!("the history rule {name} is not restored: {}", refused.detail));
                Ok(())
            }
            created => created.map(drop),
        }
    }

    /// Writes the waiting positions of these subjects.
    async fn write_pending(
        &self,
        client: &ApiClient,
        ids: BTreeSet<String>,
        progress: &mut Progress,
        out: &mut dyn Write,
    ) -> Result<(), CliError> {
        #[derive(Deserialize)]
        struct Pending {
            items: Vec<SavedSegment>,
        }
        let id_bytes_max =
            HistorySpec { into: self.definition.into.clone(), ..HistorySpec::new("", 0) }
                .subject_bytes_max();
        let read = async |id: String| {
            let request = CliRequest::get(
                format!("{PATH}/pending/{}", encode(&id)),
                format!("get the history of {id:?}"),
            );
            send_with_retry(client, || request).await?.json::<Pending>()
        };
        let mut lists = stream::iter(ids.into_iter().filter(|id| id.len() <= id_bytes_max))
            .map(read)
            .buffered(READS_MAX);
        while let Some(list) = lists.next().await {
            list?
                .items
                .into_iter()
                .try_for_each(|segment| write(out, &SnapshotLine::Segment(segment)))?;
            progress.add(1);
        }
        Ok(())
    }
}

impl SavedSegment {
    /// Returns `false` if no rule covers the segment, or the token may not restore it.
    pub async fn restore(&self, client: &ApiClient) -> Result<bool, CliError> {
        let request = CliRequest::new(
            Method::POST,
            format!("{PATH}/segments"),
            format!("restore {:?}", self.id),
        );
        match send_with_retry(client, || request.json(json!(self).to_string())).await {
            Err(error) if error.is_not_found() || error.is_denied() => Ok(false),
            merged => merged.map(|_| true),
        }
    }
}

impl SavedHistory {
    pub async fn fetch(client: &ApiClient) -> Result<Self, CliError> {
        let request = || CliRequest::get(format!("{PATH}/history"), "get the history rules");
        send_with_retry(client, request).await?.json()
    }

    /// Returns what a snapshot leaves out.
    pub fn omitted(&self, is_one_group: bool) -> Option<String> {
        if is_one_group && !self.rules.is_empty() {
            return Some("the history in the snapshot is incomplete: a track may be stored in several groups".to_owned());
        }
        self.hidden.then(|| "the snapshot lacks the history of positions: it needs the grants history:* and read:*".to_owned())
    }

    pub fn is_segment(&self, id: &str) -> bool {
        self.prefixes.iter().any(|prefix| id.starts_with(prefix))
    }

    /// Writes the rules and all waiting positions. The stored segments must be read afterwards.
    pub async fn write_rules(
        &self,
        client: &ApiClient,
        scope: Scope<'_>,
        out: &mut dyn Write,
    ) -> Result<(), CliError> {
        let mut progress = Progress::new("examined", None);
        for rule in &self.rules {
            write(out, &SnapshotLine::History(rule.clone()))?;
            // No listing has these, and a subject may be deleted or created again while one runs.
            let deleted = async || match scope {
                Scope::Network => deleted_ids(client, "history", [&*rule.name]).await,
                _ => Ok(BTreeSet::new()),
            };
            rule.write_pending(client, deleted().await?, &mut progress, out).await?;
            let mut cursor = None;
            loop {
                let ObjectsPage { items, next, .. } =
                    list(client, &scope.request(&rule.definition.subjects), cursor).await?;
                rule.write_pending(
                    client,
                    items.into_iter().map(|item| item.id).collect(),
                    &mut progress,
                    out,
                )
                .await?;
                cursor = next;
                if cursor.is_none() {
                    break;
                }
            }
            rule.write_pending(client, deleted().await?, &mut progress, out).await?;
        }
        Ok(())
    }
}
