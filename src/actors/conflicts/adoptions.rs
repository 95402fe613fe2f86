//! Records what becomes of a lost group's objects (network rule 13).

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use super::ConflictResolver;
use crate::rpc::codec;
use nomad_core::{
    home::{
        GroupName,
        event::{Adoption, FoundValue},
    },
    model::{
        object::{Object, ObjectId, Version},
        time::Expiry,
    },
    read::adoption_report::{ReportItem, count_prefix, hidden_id, item_prefix},
};
use nomad_runtime::RequestContext;

/// The format version of items and counts.
pub const REPORT_FORMAT: u8 = 1;
/// How long they are retained.
const RETENTION_SECS: u64 = 7 * 24 * 60 * 60;

/// This process's count for each lost group: its id, its version and the number.
pub(super) type AdoptionCounts = Mutex<BTreeMap<GroupName, (ObjectId, Version, u64)>>;

impl ConflictResolver {
    /// Adds an adoption to the report on its lost group. Returns whether that is durable.
    pub(crate) async fn record_adoption(&self, adoption: Adoption) -> bool {
        let Adoption { id, lost, epoch, found } = adoption;
        let item = match found {
            FoundValue::Deleted => return true,
            FoundValue::Whole => return self.count(lost, epoch.0).await.is_ok(),
            FoundValue::Pointer => ReportItem::NoValue { id },
            FoundValue::Nothing => ReportItem::NoCopy { id },
        };
        self.report_item(&lost, &item, epoch.0).await.is_ok()
    }

    async fn count(&self, lost: GroupName, epoch: Version) -> Result<(), String> {
        let (id, version, count) = {
            // Home epochs are unique, so no other process has this id.
            let first = (hidden_id(&count_prefix(&lost), &epoch.to_string()), epoch, 0);
            let mut counts = self.adoptions.lock();
            let (id, version, count) = counts.entry(lost).or_insert(first);
            (version.time, *count) = (epoch.time.max(version.time + 1), *count + 1);
            (id.clone(), *version, *count)
        };
        let value = codec::encode(REPORT_FORMAT, &count)?;
        self.retain_record(id, value, version).await
    }

    pub(super) async fn report_item(
        &self,
        lost: &str,
        item: &ReportItem,
        version: Version,
    ) -> Result<(), String> {
        let (id, value) =
            (hidden_id(&item_prefix(lost), &item.key()), codec::encode(REPORT_FORMAT, item)?);
        self.retain_record(id, value, version).await
    }

    async fn retain_record(
        &self,
        id: ObjectId,
        value: Bytes,
        version: Version,
    ) -> Result<(), String> {
        let now = self.system.clock.wall();
        let expires_at = Some(Expiry::after(now, RETENTION_SECS));
        let record = Object { expires_at, ..Object::plain(id, value, version, now.secs()) };
        self.retain(RequestContext::default(), record).await
    }
}
