//! Lists objects in large pages, and reads the listed segments in batches.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;

use super::{READS_MAX, read, send_with_retry};
use crate::{
    client::{ApiClient, CliRequest},
    error::CliError,
    files::batch::{BATCH_BYTES_MAX, BATCHES_MAX, Batches, OPERATIONS_MAX},
    objects::list::ObjectsPage,
};
use nomad_client::wire::GameObject;
use nomad_core::group::StorageMode;

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedObject {
    pub id: String,
    pub version: String,
    pub content_type: Option<String>,
    pub creation_time: Option<u64>,
    #[serde(default)]
    size: usize,
}

/// A segment as a majority of its replicas has it.
pub(super) struct StoredSegment {
    pub id: String,
    pub version: String,
    /// In base64.
    pub value: String,
}

pub(crate) async fn list(
    client: &ApiClient,
    listing: &CliRequest,
    cursor: Option<String>,
) -> Result<ObjectsPage<ListedObject>, CliError> {
    let request = || listing.clone().query([("cursor", cursor.clone())]);
    let large = || request().query([("limit", Some(OPERATIONS_MAX.to_string()))]);
    match send_with_retry(client, large).await {
        // The node's `limits.pageSize` is lower.
        Err(CliError::Refused { refused, .. }) if refused.field.as_deref() == Some("limit") => {
            send_with_retry(client, request).await?.json()
        }
        response => response?.json(),
    }
}

/// Divides a page into batches by size.
pub(crate) fn split(page: Vec<ListedObject>) -> Vec<Vec<ListedObject>> {
    let mut batches = Vec::<Vec<_>>::new();
    let mut size_bytes = 0;
    for object in page {
        size_bytes += object.size;
        match batches.last_mut() {
            Some(batch) if size_bytes <= BATCH_BYTES_MAX => batch.push(object),
            _ => {
                size_bytes = object.size;
                batches.push(vec![object]);
            }
        }
    }
    batches
}

/// Yields one item for each listed segment, in order: `None` if the segment has been deleted since. Only safe writes change
/// segments, so a safe read suffices.
pub(super) fn read_segments(
    client: &ApiClient,
    listed: Vec<ListedObject>,
) -> impl Stream<Item = Result<Option<StoredSegment>, CliError>> {
    let complete = move |(listed, found): (ListedObject, Option<GameObject>)| async move {
        Ok(match found {
            Some(GameObject { id, version, value, .. }) => {
                Some(StoredSegment { id, version, value: STANDARD.encode(value.0) })
            }
            // This tells an absent segment from a failed read, and retries.
            None => read(client, &listed).await?.map(|it| StoredSegment {
                id: it.id,
                version: it.version,
                value: it.value,
            }),
        })
    };
    let read_batch = move |listed: Vec<ListedObject>| async move {
        let ids = listed.iter().map(|it| &*it.id);
        let found = Batches::new(client, "read the history").get(ids, StorageMode::Safe).await?;
        let segments =
            stream::iter(listed.into_iter().zip(found)).map(complete).buffered(READS_MAX);
        let segments: Result<Vec<_>, CliError> = segments.try_collect().await;
        Ok::<_, CliError>(stream::iter(segments?).map(Ok))
    };
    stream::iter(split(listed)).map(read_batch).buffered(BATCHES_MAX).try_flatten()
}
