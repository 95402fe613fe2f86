//! The two sources of a fast read of a remote object: its home, and the copies that the home has
//! published.

use std::sync::Arc;

use super::{HomePath, HomePathError, Provenance, Source};
use crate::shared::{local_read::Fetched, published_copies::read_newest};
use nomad_core::{
    home::{
        GroupName,
        group_message::{HomeError, ObjectOp},
        holder_message::{PublishedObject, PublishedValue},
        overlay_read::PublishedCopy,
    },
    model::{object::ObjectId, time::UnixMs},
    read::group_read::{GroupReadRequest, GroupReadResponse},
    register::Value,
};
use nomad_runtime::RequestContext;

/// The result of a read, and its provenance.
pub type RemoteRead = (Fetched, Option<Provenance>);

/// A substitute for the home's response.
pub struct Fallback {
    pub read: RemoteRead,
    /// Whether it is to be used only once the home has failed or timed out.
    pub is_last_resort: bool,
}

impl HomePath {
    /// Reads an object from one replica in its probable home. `None` does not show that it is absent.
    pub async fn read_from_replica(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        home: Option<GroupName>,
    ) -> Option<RemoteRead> {
        let (remote, home) = (self.remote()?, home?);
        if remote.network.status().unreachable.contains_key(&home) {
            return None;
        }
        let request = GroupReadRequest::Object(id.clone());
        match remote.locations.ask(cx, &home, &request).await.ok()? {
            GroupReadResponse::Object(Some(object)) if object.id == *id && object.is_intact() => {
                Some((Fetched::Live(object), Some(Provenance::new(Some(home), Source::Home))))
            }
            _ => None,
        }
    }

    /// Reads an object from a quorum of its cached home, or else looks the home up.
    pub async fn read_from_home(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
    ) -> Result<RemoteRead, HomePathError> {
        // The node may have left its group during the local lookup. That does not show that the
        // object is absent.
        self.federated_group(id).ok_or(HomeError::NotReady)?;
        let (ended, provenance) = self.run(from, cx, id, ObjectOp::Read).await?;
        Ok((ended.read()?.map_or(Fetched::Nothing, Fetched::Live), provenance))
    }

    /// Reads an object's newest published copy. `None` if the holders have no value for it, which
    /// does not show that it is absent.
    pub async fn read_published(&self, id: &ObjectId, now: UnixMs) -> Option<Fallback> {
        let remote = self.remote()?;
        let PublishedCopy { record, is_single_source } =
            read_newest(&*remote.holders, id, now).await?;
        let PublishedObject { claim, version, copy, .. } = record;
        let table = remote.network.status().table.clone();
        if is_single_source && table.is_none_or(|table| table.entry(&claim.group).is_none()) {
            return None;
        }
        let found = match copy {
            PublishedValue::Whole(object) => Fetched::from_value(Value::Live(object), now),
            PublishedValue::Tombstone => Fetched::Gone(version),
            PublishedValue::Pointer { .. } => return None,
        };
        // A deleted object may have been created again since.
        let is_last_resort = is_single_source || !matches!(found, Fetched::Live(_));
        let provenance = Provenance::new(Some(claim.group), Source::Overlay);
        Some(Fallback { read: (found, Some(provenance)), is_last_resort })
    }
}
