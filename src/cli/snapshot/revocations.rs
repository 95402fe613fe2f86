//! The revocations in a snapshot. Without them, a network with the same key would accept revoked credentials again.

use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Identity, send_with_retry, triggers::warn};
use crate::{
    client::{ApiClient, CliRequest},
    error::CliError,
    output::format::pluralize,
};
use nomad_core::revocation::RESTORED_MAX;

/// A revoked subject or node, as the REST API lists it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SavedRevocation {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    /// As in RFC 3339.
    revoked_at: String,
}

/// Returns all revocations; `None` if the client may not read them.
pub(super) async fn fetch(client: &ApiClient) -> Result<Option<Vec<SavedRevocation>>, CliError> {
    #[derive(Deserialize)]
    struct Page {
        items: Vec<SavedRevocation>,
        next: Option<String>,
    }
    if !Identity::fetch(client).await?.is_admin() {
        return Ok(None);
    }
    let mut all = Vec::new();
    let mut cursor: Option<String> = None;
    loop {
        let request = CliRequest::get("/nomad/v1/revocations", "list the revocations")
            .query([("cursor", cursor)]);
        let Page { items, next } = send_with_retry(client, || request).await?.json()?;
        all.extend(items);
        cursor = next;
        if cursor.is_none() {
            return Ok(Some(all));
        }
    }
}

/// Warns that a snapshot has no list of revocations.
pub(super) fn warn_of_absence(reason: &str) {
    warn(&format!(
        "the snapshot lacks the revocations: {reason}. A new network with the same key accepts \
         revoked tokens and certificates; revoke them again there, or rotate the key"
    ));
}

/// The revocations of the network into which a restore writes.
pub(super) struct TargetRevocations {
    /// Why none are restored, if so.
    obstacle: Option<&'static str>,
    pub restored: u64,
    skipped: u64,
}

impl TargetRevocations {
    pub fn new(obstacle: Option<&'static str>) -> Self {
        Self { obstacle, restored: 0, skipped: 0 }
    }

    pub async fn restore(
        &mut self,
        client: &ApiClient,
        saved: &[SavedRevocation],
    ) -> Result<(), CliError> {
        for items in saved.chunks(RESTORED_MAX) {
            if self.obstacle.is_none() {
                self.obstacle = send(client, items).await?;
            }
            match self.obstacle {
                None => self.restored += items.len() as u64,
                Some(_) => self.skipped += items.len() as u64,
            }
        }
        Ok(())
    }

    pub fn finish(&self) {
        if let Some(obstacle) = self.obstacle.filter(|_| self.skipped > 0) {
            warn(&format!(
                "left out {}, so revoked tokens and certificates may be valid here: {obstacle}",
                pluralize(self.skipped, "revocation")
            ));
        }
    }
}

/// Stores revocations. Returns the obstacle if the node takes none from this client.
async fn send(
    client: &ApiClient,
    items: &[SavedRevocation],
) -> Result<Option<&'static str>, CliError> {
    let request =
        CliRequest::new(Method::POST, "/nomad/v1/backup/revocations", "restore the revocations")
            .json(json!({ "items": items }).to_string());
    match send_with_retry(client, || request).await {
        Ok(_) => Ok(None),
        Err(error) if error.is_denied() => Ok(Some("they need the grant admin")),
        Err(CliError::Refused { refused, .. })
            if refused.status == StatusCode::PRECONDITION_FAILED =>
        {
            Ok(Some("security.mode is open; set security.networkKey, and restore again"))
        }
        Err(error) => Err(error),
    }
}
