//! Where other groups have shapes. A node asks them while it serves fast searches for shapes, so a network
//! without those sends nothing.

use std::{collections::BTreeMap, sync::Arc};

use futures::StreamExt as _;

use crate::{ReadPath, SearchCall, ServiceError, reads::group_query::COVER_TIMEOUT};
use nomad_actors::messages::replica_reader::ReplicaReaderMsg;
use nomad_core::{
    home::GroupName,
    read::listing::{ListingRequest, ListingResponse},
    register::error::ReplicationError,
    spatial::{GroupSpatialRequest, GroupSpatialResponse, covers_all_writes},
    world::Extent,
};
use nomad_runtime::RequestContext;

/// The interval at which one search asks a group again, while the others use its last extent.
const REFRESH_INTERVAL_US: u64 = 1_000_000;
/// The age from which an extent no longer counts.
const EXTENT_TTL_US: u64 = 2_000_000;

impl SearchCall<'_> {
    /// Replaces the extents of the groups' positions with those of their shapes. A group without a recent
    /// one may have shapes anywhere.
    pub(super) async fn replace_with_shape_extents(&self, groups: &mut [(GroupName, Extent)]) {
        let (map, now) = (&self.call.service.map, self.call.service.system.clock.monotonic());
        let mut due = Vec::new();
        for (group, _) in &*groups {
            let mut all = map.shape_extents.lock();
            let known = all.entry(Arc::clone(group)).or_default();
            if known.refresh_at <= now {
                known.refresh_at = now.plus_us(REFRESH_INTERVAL_US);
                due.push(Arc::clone(group));
            }
        }
        due.retain(|group| !map.is_silent(group));
        let responses: Vec<_> =
            self.ask_groups(due, GroupSpatialRequest::ShapeExtent, false).collect().await;
        let mut all = map.shape_extents.lock();
        for (group, response) in responses {
            if let Ok(GroupSpatialResponse::ShapeExtent(Some(extent))) = response {
                all.entry(group).or_default().extent = Some((extent, now));
            }
        }
        if all.len() > groups.len() {
            all.retain(|_, known| now < known.refresh_at);
        }
        for (group, extent) in groups {
            let known = all.get(group).and_then(|known| known.extent.as_ref());
            let recent = known.filter(|(_, at)| now.since(*at) < EXTENT_TTL_US);
            *extent = recent.map_or_else(Extent::everywhere, |(extent, _)| extent.clone());
        }
    }
}

impl ReadPath {
    /// Returns where the group has shapes; `None` if too few members know.
    pub(super) async fn shape_extent(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
    ) -> Result<Option<Extent>, ServiceError> {
        let view = self.view.load_full();
        let table = view.group().ok_or(ReplicationError::NotReady)?;
        let make = |reply| ReplicaReaderMsg::ShapeExtent { world: view.world, reply };
        let own = self.actor.ask(from, cx, make).await??;
        let mut extents = BTreeMap::from_iter(own.map(|own| (view.this.node, own)));
        let take = |node, response| {
            let ListingResponse::ShapeExtent(extent) = response else { return false };
            extents.extend(extent.map(|extent| (node, extent)));
            true
        };
        let request = ListingRequest::ShapeExtent { group: table.name.clone() };
        // A search waits for this, so a slow member is left out.
        let end = self.deadline_after_us(COVER_TIMEOUT.as_micros() as u64);
        let cx = RequestContext { deadline: Some(cx.deadline.map_or(end, |at| at.min(end))), ..cx };
        self.ask_members(cx, (&view, table), &request, take).await;
        let is_complete =
            covers_all_writes(table.configuration(), &extents.keys().copied().collect());
        Ok(is_complete.then(|| extents.values().fold(Extent::default(), Extent::union)))
    }
}
