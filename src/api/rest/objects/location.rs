//! Endpoints that locate an object and transfer it to another group.

use std::sync::Arc;

use http::StatusCode;
use serde::Serialize;

use super::object_json::AsText;
#[cfg(test)]
use crate::rest::parsing::common::IdPath;
use crate::{
    backend::Call,
    error::ApiError,
    rest::{
        parsing::{
            fields::json_fields,
            json::{JsonFields, shorten},
        },
        request::{MaybeObject, RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    access::Access,
    group::advert::is_group_name,
    home::{
        HomeEpoch,
        holder_message::{HomeClaim, PublishedObject, PublishedValue},
        remote_groups::ReplicaLocation,
    },
    model::{node_id::NodeId, object::Version},
    transaction::IntentSummary,
};
use nomad_service::{HolderStatus, Location};

/// The location of an object: its home group, replicas and DHT holders.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ObjectLocation {
    /// The home group; null if the object does not exist or is in transfer.
    home: Option<HomeItem>,
    /// Set while the object is in transfer between two groups.
    on_its_way: Option<WayItem>,
    /// The latest known version.
    #[cfg_attr(test, schema(value_type = Option<String>))]
    version: Option<AsText<Version>>,
    /// Expiry time, in Unix seconds; null if it never expires or the time is unknown here.
    expires_at: Option<u64>,
    /// The replicas, as the home reports them.
    replicas: Vec<ReplicaItem>,
    /// The DHT holders, which store its published copy; empty in a standalone group.
    holders: Vec<HolderItem>,
    /// The lock that a transaction holds on the object, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    intent: Option<IntentItem>,
}

/// A transaction's lock on an object.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct IntentItem {
    /// The id of the object that decides on the commit; null if the caller may not read it.
    primary: Option<String>,
    /// The lock number; with `primary`, it names the transaction.
    #[cfg_attr(test, schema(value_type = String))]
    lock: AsText<Version>,
    /// The start of the transaction, in Unix milliseconds.
    started_at_ms: u64,
    /// Whether the transaction changes the object, rather than only reading it.
    write: bool,
}

/// A group that is or may become the home of an object.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HomeItem {
    /// The group's name.
    #[cfg_attr(test, schema(value_type = String))]
    group: Arc<str>,
    /// The home epoch, a fencing token: of two homes, the later one has the higher epoch.
    #[cfg_attr(test, schema(value_type = String))]
    epoch: AsText<Version>,
}

/// A transfer in progress.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct WayItem {
    /// The source group.
    #[cfg_attr(test, schema(value_type = String))]
    from: Arc<str>,
    /// The target group.
    #[cfg_attr(test, schema(value_type = String))]
    to: Arc<str>,
}

/// A replica of the object.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ReplicaItem {
    /// The member's id.
    #[cfg_attr(test, schema(value_type = String))]
    node_id: AsText<NodeId>,
    /// `alive`, `suspect` or `dead`, as seen by the queried member of its group.
    state: &'static str,
    /// The version of its copy; null if it has none or does not respond.
    #[cfg_attr(test, schema(value_type = Option<String>))]
    version: Option<AsText<Version>>,
}

/// A DHT holder of the object's location.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct HolderItem {
    /// The node's id.
    #[cfg_attr(test, schema(value_type = String))]
    node_id: AsText<NodeId>,
    /// Whether it responded.
    answers: bool,
    /// The ownership claims that it knows of.
    entries: Vec<HomeItem>,
    /// The copy that the home published last.
    record: Option<RecordItem>,
}

/// A copy of an object that its home has published.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RecordItem {
    /// The home that published the copy.
    home: HomeItem,
    /// The version of the copy.
    #[cfg_attr(test, schema(value_type = String))]
    version: AsText<Version>,
    /// `object`, `pointer` (only the home has the value) or `deleted`.
    kind: &'static str,
    /// Publication time, in Unix milliseconds.
    at: u64,
}

json_fields! {
    /// The target of a transfer.
    pub struct NewHome {
        /// The group's name, as `GET /nomad/v1/groups` shows it.
        #[cfg_attr(test, schema(value_type = String, pattern = "^[0-9A-Za-z._-]+$", min_length = 1, max_length = 64))]
        "group" => group: Option<String> = string,
    }
}

impl From<HomeClaim> for HomeItem {
    fn from(HomeClaim { epoch: HomeEpoch(epoch), group }: HomeClaim) -> Self {
        Self { group, epoch: AsText(epoch) }
    }
}

impl From<PublishedObject> for RecordItem {
    fn from(record: PublishedObject) -> Self {
        let kind = match record.copy {
            PublishedValue::Whole(_) => "object",
            PublishedValue::Pointer { .. } => "pointer",
            PublishedValue::Tombstone => "deleted",
        };
        Self { home: record.claim.into(), version: AsText(record.version), kind, at: record.at.0 }
    }
}

impl From<HolderStatus> for HolderItem {
    fn from(HolderStatus { node, known }: HolderStatus) -> Self {
        let is_reachable = known.is_some();
        let (entries, record) = known.map_or_else(Default::default, |location| {
            let entries = location.entries.into_iter().map(HomeItem::from).collect();
            (entries, location.record.map(RecordItem::from))
        });
        Self { node_id: AsText(node), answers: is_reachable, entries, record }
    }
}

impl From<ReplicaLocation> for ReplicaItem {
    fn from(ReplicaLocation { node, liveness, version }: ReplicaLocation) -> Self {
        Self { node_id: AsText(node), state: liveness.as_str(), version: version.map(AsText) }
    }
}

impl IntentItem {
    fn of(intent: IntentSummary, access: Option<&Access>) -> Self {
        let IntentSummary { primary, lock, started_at, is_write } = intent;
        let is_readable = access.is_none_or(|access| access.may_read(&primary));
        let primary = is_readable.then(|| primary.as_str().to_owned());
        Self { primary, lock: AsText(lock), started_at_ms: started_at.0, write: is_write }
    }
}

impl ObjectLocation {
    fn of(location: Location, access: Option<&Access>) -> Self {
        let Location { home, in_transfer, version, expires_at, replicas, holders, intent } =
            location;
        Self {
            intent: intent.map(|intent| IntentItem::of(intent, access)),
            home: home.map(HomeItem::from),
            on_its_way: in_transfer.map(|(from, to)| WayItem { from, to }),
            version: version.map(AsText),
            expires_at: expires_at.map(|at| at.secs),
            replicas: replicas.into_iter().map(ReplicaItem::from).collect(),
            holders: holders.into_iter().map(HolderItem::from).collect(),
        }
    }
}

/// Locates an object.
///
/// Without `home` and `onItsWay`, the object does not exist. If its home, or the group that keeps its
/// directory entry, does not respond, the response is 503 and names that group.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/objects/{id}/location", operation_id = "locateObject", tag = "objects",
    params(IdPath),
    responses((status = 200, description = "The object's location", body = ObjectLocation), (status = 400), (status = 503))
))]
pub async fn location(call: &mut Call, request: &RestRequest) -> MaybeObject {
    let location: Result<_, ApiError> =
        async { Ok(call.admin().locate(&request.id()?).await?) }.await;
    let is_absent = |it: &Location| it.home.is_none() && it.in_transfer.is_none();
    let may_be_object = location.as_ref().is_ok_and(is_absent);
    (location.map(|it| response::ok(&ObjectLocation::of(it, call.access()))), may_be_object)
}

/// Transfers an object to another group.
///
/// Any node accepts the request, and responds once the transfer is complete. If the request times
/// out first, the transfer continues; the object's location shows its progress.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/objects/{id}/home", operation_id = "moveObject", tag = "objects",
    params(IdPath), request_body = NewHome,
    responses(
        (status = 204, description = "The group is now the object's home"),
        (status = 400), (status = 415), (status = 404), (status = 503)
    )
))]
pub async fn move_home(call: &mut Call, request: &RestRequest) -> RestResult {
    let id = request.id()?;
    let body = request.body()?;
    let group = NewHome::read(&JsonFields::read(&body)?)?.group.ok_or_else(|| {
        ApiError::invalid("group", "group is missing; write {\"group\": \"NAME\"}")
    })?;
    if !is_group_name(&group) {
        let detail = format!(
            "group is {:?}, which is not a valid group name; GET /nomad/v1/groups lists them",
            shorten(&group)
        );
        return Err(ApiError::invalid("group", detail));
    }
    call.admin().move_home(&id, group.into()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::model::time::UnixMs;

    #[test]
    fn intent_names_its_primary_only_to_a_reader() {
        let shown = |grant: &str| {
            let access = Access::new("ada", [&grant.parse().unwrap()]).unwrap();
            let (primary, lock) = ("gold:bob".parse().unwrap(), Version::default());
            let intent = IntentSummary { primary, lock, started_at: UnixMs(1), is_write: true };
            IntentItem::of(intent, Some(&access)).primary
        };
        assert_eq!(shown("read:gold:*").as_deref(), Some("gold:bob"));
        assert_eq!(shown("read:gold:ada"), None);
    }
}
