//! Concurrent requests to `POST /nomad/v1/batch`.

use std::cell::Cell;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode};
use serde::{Deserialize, de::DeserializeOwned};

use super::json_record::json_string;
use crate::{
    client::{ApiClient, CliRequest},
    error::CliError,
    objects::MODE,
    snapshot::RETRY,
};
use nomad_client::{
    transport::Retry,
    wire::{GameObject, OperationResult},
};
use nomad_core::group::StorageMode;

/// The number of batches in flight.
pub(crate) const BATCHES_MAX: usize = 4;
/// The most operations that a node accepts in a batch.
pub(crate) const OPERATIONS_MAX: usize = 1_000;
/// The size of the objects in a batch of several, a quarter of a node's default limit.
pub(crate) const BATCH_BYTES_MAX: usize = 1024 * 1024;

#[derive(Deserialize)]
struct BatchResults<T> {
    results: Vec<T>,
}

pub(crate) struct Batches<'a> {
    pub client: &'a ApiClient,
    /// Completes "cannot ..".
    action: &'static str,
    completed: Cell<u64>,
}

impl<'a> Batches<'a> {
    pub fn new(client: &'a ApiClient, action: &'static str) -> Self {
        Self { client, action, completed: Cell::new(0) }
    }

    /// Returns one result for each id: `None` if the object is absent, or was not read.
    pub async fn get(
        &self,
        ids: impl Iterator<Item = &str>,
        mode: StorageMode,
    ) -> Result<Vec<Option<GameObject>>, CliError> {
        let gets =
            Vec::from_iter(ids.map(|id| format!(r#"{{"get":{{"id":{}}}}}"#, json_string(id))));
        let results = self
            .send::<OperationResult>(&Vec::from_iter(gets.iter().map(String::as_str)), mode)
            .await?;
        let mut objects = Vec::from_iter(results.into_iter().flatten().map(|result| result.object));
        objects.resize_with(gets.len(), || None);
        Ok(objects)
    }

    /// Sends operations in JSON, and returns one result for each. `None` if the batch is too large.
    pub async fn send<T: DeserializeOwned>(
        &self,
        operations: &[&str],
        mode: StorageMode,
    ) -> Result<Option<Vec<T>>, CliError> {
        let body = Bytes::from(format!(r#"{{"operations":[{}]}}"#, operations.join(",")));
        let request = || {
            CliRequest::new(Method::POST, "/nomad/v1/batch", self.action)
                .header(MODE, HeaderValue::from_static(mode.as_str()))
                .json(body.clone())
        };
        let response = loop {
            let completed = self.completed.get();
            // An overloaded node closes the connection without reading a large body.
            let retry = Retry { without_response: completed > 0, ..RETRY };
            match self.client.send_with_retry(request(), retry, |error| error).await {
                // Under overload, one batch can lose to the others for any length of time.
                Err(error) if error.is_transient() && self.completed.get() > completed => {}
                Err(CliError::Refused { refused, .. })
                    if refused.status == StatusCode::PAYLOAD_TOO_LARGE =>
                {
                    return Ok(None);
                }
                response => break response?,
            }
        };
        self.completed.set(self.completed.get() + 1);
        let BatchResults { results } = response.json()?;
        match results.len() == operations.len() {
            true => Ok(Some(results)),
            false => Err(self.client.unexpected("a batch lacks the results of some operations")),
        }
    }
}
