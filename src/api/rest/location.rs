//! Where an object lives, and its move to another group.

use std::sync::Arc;

use http::StatusCode;
use serde::Serialize;
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
    json::{Members, shorten},
    object_json::AsText,
    openapi_parts::{BadInput, IdPath, MediaType, Missing, Unready},
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
};
use crate::{backend::Call, error::ApiError};
use nomad_core::{
    group::advert::is_group_name,
    home::{
        HomeEpoch,
        holder_message::{HomeClaim, PublishedObject, PublishedValue},
        remote_groups::ReplicaLocation,
    },
    model::{node_id::NodeId, object::Version},
};
use nomad_service::{HolderStatus, Location};

pub static LOCATION: RestRoute = RestRoute::get(&["GET /nomad/v1/objects/{id}/location"]);
pub static HOME: RestRoute =
    RestRoute::post(&["POST /nomad/v1/objects/{id}/home"], BodyKind::Small);

/// Where an object lives, and who knows.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectLocation {
    /// The group that is its home; null = there is no such object, or it is on its way.
    home: Option<HomeItem>,
    /// Set while it is on its way between two groups.
    on_its_way: Option<WayItem>,
    /// The version of its last change, as far as is known.
    #[schema(value_type = Option<String>)]
    version: Option<AsText<Version>>,
    /// When it expires, in seconds since 1970; null = never, or it is not known here.
    expires_at: Option<u64>,
    /// The members that keep it, if it lives in the group of the node that is asked.
    replicas: Vec<ReplicaItem>,
    /// The nodes that know where it lives; none where there is one group alone.
    holders: Vec<HolderItem>,
}

/// A group that is the home of an object, or may be.
#[derive(Debug, Serialize, ToSchema)]
pub struct HomeItem {
    /// The group.
    #[schema(value_type = String)]
    group: Arc<str>,
    /// The number under which it is: of two homes the later one has the higher number.
    #[schema(value_type = String)]
    epoch: AsText<Version>,
}

/// The way of an object.
#[derive(Debug, Serialize, ToSchema)]
pub struct WayItem {
    /// The group that it leaves.
    #[schema(value_type = String)]
    from: Arc<str>,
    /// The group where it is to live.
    #[schema(value_type = String)]
    to: Arc<str>,
}

/// A member that keeps the object.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaItem {
    /// The member.
    #[schema(value_type = String)]
    node_id: AsText<NodeId>,
    /// `alive`, `suspect` or `dead`, as the member of its group sees it that was asked.
    state: &'static str,
    /// The version of its copy; null = it has none, or does not answer.
    #[schema(value_type = Option<String>)]
    version: Option<AsText<Version>>,
}

/// A node that knows where the object lives.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct HolderItem {
    /// The node.
    #[schema(value_type = String)]
    node_id: AsText<NodeId>,
    /// Whether it answers.
    answers: bool,
    /// The groups that may be the home, as far as it knows.
    entries: Vec<HomeItem>,
    /// What the home has published last.
    record: Option<RecordItem>,
}

/// A copy of an object that its home has published.
#[derive(Debug, Serialize, ToSchema)]
pub struct RecordItem {
    /// The home.
    home: HomeItem,
    /// The version of the copy.
    #[schema(value_type = String)]
    version: AsText<Version>,
    /// `object`, `pointer` (the home has the value) or `deleted`.
    kind: &'static str,
    /// When it was published, in milliseconds since 1970.
    at: u64,
}

/// The group where an object is to live.
#[derive(Debug, ToSchema)]
#[expect(dead_code, reason = "it describes what is read by hand")]
pub struct NewHome {
    /// The group's name, as `GET /nomad/v1/groups` shows it.
    #[schema(pattern = "^[0-9A-Za-z._-]+$", min_length = 1, max_length = 64)]
    group: String,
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

impl From<Location> for ObjectLocation {
    fn from(location: Location) -> Self {
        let Location { home, in_transfer, version, expires_at, replicas, holders } = location;
        Self {
            home: home.map(HomeItem::from),
            on_its_way: in_transfer.map(|(from, to)| WayItem { from, to }),
            version: version.map(AsText),
            expires_at: expires_at.map(|at| at.secs),
            replicas: replicas.into_iter().map(ReplicaItem::from).collect(),
            holders: holders.into_iter().map(HolderItem::from).collect(),
        }
    }
}

/// Finds out where an object lives.
#[utoipa::path(
    get, path = "/nomad/v1/objects/{id}/location", operation_id = "locateObject", tag = "objects",
    params(IdPath),
    responses((status = 200, description = "Where it lives, and who knows", body = ObjectLocation), BadInput, Unready)
)]
pub async fn location(request: RestRequest) -> Response {
    request
        .respond(async |call, request| {
            let id = request.id()?;
            Ok(response::ok(&ObjectLocation::from(call.locate(&id).await?)))
        })
        .await
}

/// Has an object live in another group from now on.
///
/// Any node may be asked. The answer comes once the object lives there. If its time is over first, the move goes on; its location
/// shows how far it is.
#[utoipa::path(
    post, path = "/nomad/v1/objects/{id}/home", operation_id = "moveObject", tag = "objects",
    params(IdPath), request_body = NewHome,
    responses((status = 204, description = "It lives there"), BadInput, MediaType, Missing, Unready)
)]
pub async fn move_home(request: RestRequest) -> Response {
    request.respond(async |call, request| transfer_home(call, request).await).await
}

async fn transfer_home(call: &mut Call, request: &RestRequest) -> RestResult {
    let id = request.id()?;
    let body = request.body()?;
    let members = Members::read(&body)?;
    let group = members.text("group")?.ok_or_else(|| {
        ApiError::invalid("group", "group is missing; write {\"group\": \"NAME\"}")
    })?;
    if !is_group_name(group) {
        let detail = format!(
            "group is {:?}, which is no group's name; GET /nomad/v1/groups lists them",
            shorten(group)
        );
        return Err(ApiError::invalid("group", detail));
    }
    call.move_home(&id, group.into()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}
