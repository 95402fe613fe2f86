//! The JSON bodies of the REST API.
// Generated from the OpenAPI document by generate.py. Do not edit.

use serde::{Deserialize, Serialize};

pub use crate::base64_bytes::Base64;

/// An area. Set exactly one field. The body may also be a bare GeoJSON object, which is the same as
/// that object in `geojson`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AskedArea {
    /// A rectangle: minX, minY, maxX, maxY. On Earth, it crosses the antimeridian if minX is above
    /// maxX.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bbox: Option<Vec<f64>>,
    /// All points within a radius of a centre.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub circle: Option<AskedCircle>,
    /// The id of an object whose value is such GeoJSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub geofence: Option<String>,
    /// A GeoJSON Polygon, MultiPolygon, GeometryCollection, Feature or FeatureCollection, of at
    /// most 100,000 vertices. A Feature with the property `radius` may have points and lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub geojson: Option<serde_json::Value>,
    /// The 3 to 1,000 vertices of a polygon that does not intersect itself, each as x and y. A
    /// height is ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub polygon: Option<Vec<Vec<f64>>>,
}

/// A circle.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AskedCircle {
    /// Its radius; on Earth, in metres.
    pub radius: f64,
    /// The x of its centre. It may be named `lon` instead.
    pub x: f64,
    /// The y of its centre. It may be named `lat` instead.
    pub y: f64,
}

/// A group that was queried.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AskedGroup {
    /// The group's name.
    pub name: String,
    /// `answered`, `partial` (too few of its fields responded), `timeout` or `unreachable`.
    pub state: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BatchMove {
    /// A payload attached to the position, as in a single move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<Base64>,
    /// The object's id.
    pub id: String,
    /// A JSON merge patch (RFC 7396) of the value, not in base64. As in a single move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patch: Option<serde_json::Value>,
    /// When the device has recorded the position, as in a single move. In mode live, it makes all
    /// moves of the request safe writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_at: Option<u64>,
    /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged. It makes the move a
    /// safe write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
    /// Create a missing object, with an empty value; default false. That needs the grant `write`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upsert: Option<bool>,
    /// On Earth, the longitude. A request may name it `lon` instead.
    pub x: f64,
    /// On Earth, the latitude. A request may name it `lat` instead.
    pub y: f64,
    /// The height; optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub z: Option<f64>,
}

/// The results, in the order of the operations.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BatchResults {
    /// One result per operation.
    pub results: Vec<OperationResult>,
}

/// The results of a committed transaction.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CommittedTransaction {
    /// Whether an earlier request with the same idempotency key has committed the transaction. Its
    /// gets then have their versions, but no objects.
    pub replayed: bool,
    /// One result per operation, in order, as in a batch. A check has the status 204, and the
    /// version if the object exists. A get of an absent object has the status 404.
    pub results: Vec<OperationResult>,
}

/// An object.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GameObject {
    /// The media type of the value, if one was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Creation time, in Unix seconds.
    pub creation_time: u64,
    /// The object's id: 1 to 1024 bytes of UTF-8 without control characters.
    pub id: String,
    /// Time of the last change by the node's clock, in Unix seconds.
    pub last_modified: u64,
    /// The position, if the object has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Point>,
    /// The payload attached to the position, in standard base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_detail: Option<Base64>,
    /// The version of the last move. A move changes this and leaves `version` unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_version: Option<String>,
    /// Expiry time, in Unix seconds; 0 = never.
    pub ttl: u64,
    /// The value in standard base64.
    pub value: Base64,
    /// The version of the last change; the `ETag` of the resource API.
    pub version: String,
}

/// A group's load, as one member estimates it from its own replicas. It is a few seconds old, and
/// more in a group with very many objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupLoad {
    /// The total size of their values.
    pub bytes: u64,
    /// The objects that are still to be transferred to another group.
    pub misplaced: u64,
    /// The number of its objects.
    pub objects: u64,
    /// Writes and moves of existing objects, per second.
    pub operations: u64,
    /// Its bytes or its operations, whichever is more, as a multiple of its fair part. Null for a
    /// group that is not balanced, or unless all balanced groups have reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ratio: Option<f64>,
}

/// How a group gets its objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupPlan {
    /// Whether balancing leaves it alone: its site follows its super-peer, and its share is 1.
    pub pinned: bool,
    /// The fraction of all ids that it takes. The other objects in its cell go to the next groups.
    pub share: f64,
    /// The site of its cell.
    pub site: PositionStatus,
}

/// A group. The fields that it shares with `NetworkGroup` are described there.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupSummary {
    /// Maximum number of members; 0 if unknown.
    pub capacity: u32,
    /// The zones whose loss would stop its safe operations; null if it has no zones, or did not
    /// respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub critical_zones: Option<Vec<String>>,
    /// The epoch of its configuration; 0 if unknown.
    pub epoch: u64,
    /// Its label, `node.group.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<GroupLoad>,
    /// Number of members.
    pub member_count: u32,
    /// The same as `memberCount`.
    pub members: u32,
    /// The group's name.
    pub name: String,
    /// All its members if it responded; otherwise up to three that the table names. Only the 128
    /// nearest groups are asked.
    pub nodes: Vec<MemberAddress>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<GroupPlan>,
    /// False if it does not respond, has ended or is lost.
    pub reachable: bool,
    /// Its site: the position of its super-peer.
    pub site: PositionStatus,
    /// The number of directory slots that it owns.
    pub slots: u32,
    /// `importing`, `active`, `draining`, `ended`, `lost` or `unlisted`.
    pub state: String,
    /// The id of its super-peer; null during an election, or if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub super_peer: Option<String>,
    /// Since when it has not responded to this node, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable_since: Option<u64>,
}

/// The groups of a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Groups {
    /// The node's own group, then the table's others by name, then those that are only advertised.
    /// Groups that have ended are omitted.
    pub groups: Vec<GroupSummary>,
    /// The network's id; null if the node's group is standalone or has not joined one yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// The group that commits changes to the table. A standalone group is its own root; otherwise
    /// null without a table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// The version of this node's copy of the network table; 0 without one.
    pub version: u64,
    /// The wire version that all nodes are known to speak. It rises at the end of an upgrade. Null
    /// while the node has no group, or its group has not joined the network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wire_version: Option<u32>,
}

/// The result of an increment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Incremented {
    /// The number after this increment.
    pub number: i64,
    /// The same in decimal, for clients whose JSON numbers have only 53 bits.
    pub number_text: String,
    /// The object's new version.
    pub version: String,
}

/// An object that is no valid fence.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InvalidFence {
    /// Its id.
    pub id: String,
    /// Why its value is no area.
    pub reason: String,
}

/// A member and the addresses at which it serves clients.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberAddress {
    /// Its gRPC storage listener, as `host:port`.
    pub grpc: String,
    /// Its display name, `node.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The member's id.
    pub node: String,
    /// Its REST listener, as `host:port`.
    pub rest: String,
    /// Its zone, `node.zone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// An increment. Its integers have 64 bits, and may also be given as strings of digits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewIncrement {
    /// The amount to add, which may be negative; default 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<i64>,
    /// Refuse a result above this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<i64>,
    /// Refuse a result below this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<i64>,
    /// A JSON Pointer (RFC 6901) to the field to change. If absent, the whole value is a decimal
    /// integer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
}

/// A position to set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewPoint {
    /// On Earth, the longitude. A request may name it `lon` instead.
    pub x: f64,
    /// On Earth, the latitude. A request may name it `lat` instead.
    pub y: f64,
    /// The height; optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub z: Option<f64>,
}

/// A new position for an object.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewPosition {
    /// A payload attached to the position, such as heading and speed: at most 64 bytes, in standard
    /// base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<Base64>,
    /// On Earth, the longitude. A request may name it `lon` instead.
    pub x: f64,
    /// On Earth, the latitude. A request may name it `lat` instead.
    pub y: f64,
    /// The height; optional, and ignored in distances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub z: Option<f64>,
}

/// Up to 64 operations.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewTransaction {
    /// The operations to execute.
    pub operations: Vec<TransactionOperation>,
}

/// The definition of a trigger.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewTrigger {
    /// The stay after which a visit has a `dwell` event; at most 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dwell_ms: Option<u64>,
    /// How far a subject must be from a fence to have left it. Default: the stored value, or else
    /// 30 metres on Earth and 0 on a plane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_buffer: Option<f64>,
    /// The prefix of the objects whose values are the areas, in GeoJSON. It cannot change. With
    /// `silentMs`, `where` or the kind `report`, it may be omitted or empty.
    pub fences: String,
    /// The kinds of events, by default all that apply: `enter` and `exit` with `fences` and in an
    /// alert, `dwell` with `dwellMs`, and `silent` and `resumed` with `silentMs`. Only if it is
    /// named, `report` has an event for each safe report whose own fields meet `where`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kinds: Option<Vec<String>>,
    /// How long an event waits for its acknowledgement, `1s` to `30d`. Default: the stored value,
    /// or else `7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<String>,
    /// The key of the webhook's signatures: `whsec_` and 24 to 64 bytes in base64. Default: the
    /// present one if the host stays, or else a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The prefix of the objects that move. It cannot change.
    pub subjects: String,
    /// The URL to which each event is posted. Its host must be in `triggers.webhookHosts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// A condition on a subject's value, as in a query. One that does not meet it is in no fence,
    /// and does not become silent. Without `fences` and `silentMs`, the trigger is an alert: a
    /// subject enters when it begins to match, and exits when it ceases to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#where: Option<String>,
}

/// The metadata of an object.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectItem {
    /// The media type of the value; null if none was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Creation time, in Unix seconds.
    pub creation_time: u64,
    /// The object's id.
    pub id: String,
    /// Time of the last change by the node's clock, in Unix seconds.
    pub last_modified: u64,
    /// Size of the value in bytes.
    pub size: u64,
    /// With `orderBy`: the number or text by which the object is sorted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sort_key: Option<serde_json::Value>,
    /// Expiry time, in Unix seconds; 0 = never.
    pub ttl: u64,
    /// The version of the last change.
    pub version: String,
}

/// A page of object metadata.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectPage {
    /// With `orderBy`: whether all objects were examined before the time ran out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete: Option<bool>,
    /// The objects, sorted by id or by `orderBy`.
    pub items: Vec<ObjectItem>,
    /// The `cursor` of the next page; null on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The number of groups whose objects the listing leaves out; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_groups: Option<u32>,
}

/// An object and its position.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hit {
    /// Its distance from the query point; on Earth, in metres.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distance: Option<f64>,
    /// Its home group.
    pub home: String,
    /// The object's id.
    pub id: String,
    /// Its position. For `intersects`, the centre of the shape's bounding box.
    pub position: Point,
    /// The version of its last move.
    pub position_version: String,
    /// With `orderBy`: the number or text by which the object is sorted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sort_key: Option<serde_json::Value>,
    /// Its value in standard base64, if values were requested and the object still exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Base64>,
    /// The version of its value.
    pub version: String,
}

/// A page of spatial query results.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HitPage {
    /// Whether all matching objects could be found. A complete result is exact while nothing moves.
    pub complete: bool,
    /// With `count=true`: the number of objects. If `next` is set, the node ran out of time;
    /// continue with that cursor and add up the counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// Age in milliseconds of the oldest group advertisement, whose extent a fast query uses to
    /// skip groups; 0 if there is none.
    pub directory_age_ms: u64,
    /// The groups that were queried because they may have objects in the area.
    pub groups: Vec<AskedGroup>,
    /// The objects: nearest first for `nearby`, else by id, unless `orderBy` is given.
    pub items: Vec<Hit>,
    /// The `cursor` of the next page; null on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Probable errors in the query, such as an area outside the world.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A point in the world.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Point {
    /// On Earth, the longitude.
    pub x: f64,
    /// On Earth, the latitude.
    pub y: f64,
    /// The height, if it was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub z: Option<f64>,
}

/// A point in the world.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PositionStatus {
    /// On Earth, the longitude. A request may name it `lon` instead.
    pub x: f64,
    /// On Earth, the latitude. A request may name it `lat` instead.
    pub y: f64,
}

/// The result of one operation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OperationResult {
    /// The error code, if the operation failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// What failed, with which value, and how to fix it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// Durability of the result, as in `Nomad-Durability`.
    pub durability: String,
    /// The offending field of the operation, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// In a pipeline, the group that is probably the object's home, if there are several groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// The number after an increment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<i64>,
    /// The same in decimal, for clients whose JSON numbers have only 53 bits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number_text: Option<String>,
    /// The object that was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<GameObject>,
    /// The HTTP status that the operation would have had on its own at `/nomad/v1/objects/{id}`.
    pub status: u32,
    /// The version of the object that was read or written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The fields of the operation that were ignored, and why a value of the type
    /// `application/geo+json` is no shape.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TransactionDelete {
    /// The object's id.
    pub id: String,
    /// Commit only if the object exists; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_exist: Option<bool>,
    /// Commit only if the object does not exist; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_not_exist: Option<bool>,
    /// Delete only this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TransactionIncrement {
    /// The amount to add, which may be negative; default 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<i64>,
    /// The object's id.
    pub id: String,
    /// Refuse a result above this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<i64>,
    /// Refuse a result below this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<i64>,
    /// Commit only if the object exists; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_exist: Option<bool>,
    /// Commit only if the object does not exist; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_not_exist: Option<bool>,
    /// A JSON Pointer (RFC 6901) to the field to change; absent = the whole value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
    /// Change only this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TransactionOperation {
    /// Reads an object.
    Get(TransactionRead),
    /// Only checks a condition.
    Check(TransactionRead),
    /// Creates or replaces an object.
    Put(TransactionPut),
    /// Deletes an object. Without a condition, it may be absent.
    Delete(TransactionDelete),
    /// Adds to an integer.
    Increment(TransactionIncrement),
    /// Applies a JSON merge patch.
    Patch(TransactionPatch),
    /// Sets or removes an object's expiry.
    Touch(TransactionTouch),
    /// Moves an object, and gives it a new version. It takes no `recordedAt` and no condition: put
    /// a check before it.
    Move(BatchMove),
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TransactionPatch {
    /// The object's id.
    pub id: String,
    /// Commit only if the object exists; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_exist: Option<bool>,
    /// Commit only if the object does not exist; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_not_exist: Option<bool>,
    /// The JSON merge patch (RFC 7396) itself, not in base64.
    pub patch: serde_json::Value,
    /// The new expiry time, in Unix seconds; 0 = never, absent = unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
    /// Change only this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TransactionPut {
    /// The media type of the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Store the object only if it does not exist; default false
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create: bool,
    /// Creation time, in Unix seconds; 0 or absent = now. An update preserves the stored time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creation_time: Option<u64>,
    /// The object's id: 1 to 1024 bytes of UTF-8 without control characters.
    pub id: String,
    /// Accepted but ignored: the node sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_modified: Option<u64>,
    /// Commit only if the object exists; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_exist: Option<bool>,
    /// Commit only if the object does not exist; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_not_exist: Option<bool>,
    /// The position; if absent, an existing object retains its position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<NewPoint>,
    /// A payload attached to the position: at most 64 bytes, in standard base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_detail: Option<Base64>,
    /// Expiry time, in Unix seconds, which must be in the future; 0 or absent = never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
    /// The value in padded standard base64; absent = empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Base64>,
    /// In an update: replace this version only. Copy it from a `version` or an `ETag`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TransactionRead {
    /// The object's id.
    pub id: String,
    /// Commit only if the object exists; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_exist: Option<bool>,
    /// Commit only if the object does not exist; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_not_exist: Option<bool>,
    /// Commit only if the object has this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TransactionTouch {
    /// The object's id.
    pub id: String,
    /// Commit only if the object exists; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_exist: Option<bool>,
    /// Commit only if the object does not exist; default false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub must_not_exist: Option<bool>,
    /// The new expiry time, in Unix seconds; 0 = never.
    pub ttl: u64,
    /// Change only this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// A trigger, and its state in the whole network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Trigger {
    /// The stay after which a visit has a `dwell` event; 0 = never.
    pub dwell_ms: u64,
    /// How far a subject must be from a fence to have left it.
    pub exit_buffer: f64,
    /// The number of valid fences.
    pub fence_count: u64,
    /// The prefix of the objects whose values are the areas; empty if there are none.
    pub fences: String,
    /// The number of objects with the prefix of the fences that are no areas.
    pub invalid_fence_count: u64,
    /// The first 20 of them.
    pub invalid_fences: Vec<InvalidFence>,
    /// The kinds of events, besides `gap` and `dropped`.
    pub kinds: Vec<String>,
    /// The age of the oldest of them.
    pub lag_ms: u64,
    /// The groups, or members as `group/node`, that these numbers lack, or that the trigger needs
    /// to become ready.
    pub missing: Vec<String>,
    /// Its name.
    pub name: String,
    /// Whether every node has had the trigger and its fences, and none that responds is loading
    /// them.
    pub ready: bool,
    /// How long an event waits for its acknowledgement.
    pub retention: String,
    /// The key of the webhook's signatures. Only the response to a PUT has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The prefix of the objects that move.
    pub subjects: String,
    /// The number of unacknowledged events, of the subjects that the caller's grant covers.
    pub waiting: u64,
    /// The URL to which each event is posted. Only an admin sees it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// Why the last request to the webhook has failed, unless one has succeeded since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_error: Option<String>,
    /// The condition on a subject's value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#where: Option<String>,
}

/// An event of a trigger.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TriggerEvent {
    /// `moved`, `filter`, `area`, `deleted`, `expired`, `stayed`, `timeout` or `reported`. For
    /// `gap`: `adopted` or `merged`. For `dropped`: `limit`, `retention` or `overlap`.
    pub cause: String,
    /// For `dropped`, the number of events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The id of the fence; only for `enter`, `exit` and `dwell`, and not in an alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<String>,
    /// The same in every delivery of this event, and never that of another.
    pub id: String,
    /// One of the trigger's `kinds`, such as `enter` or `exit`; `gap` if events of the subject may
    /// be missing or repeated here; `dropped` if some were dropped at a limit.
    pub kind: String,
    /// The subject's position at that time, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Point>,
    /// The payload attached to the position, in standard base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_detail: Option<Base64>,
    /// Counts the events of this subject and trigger from 1.
    pub sequence: u64,
    /// The id of the object that the event is about.
    pub subject: String,
    /// When it happened, in Unix milliseconds; for a move, its `recordedAt`.
    pub time: u64,
    /// The trigger's name.
    pub trigger: String,
}

/// Events of a trigger.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TriggerEvents {
    /// Whether the nodes that have responded cover all subjects.
    pub complete: bool,
    /// Those of each subject are in order.
    pub events: Vec<TriggerEvent>,
    /// The groups, or members as `group/node`, that are lacking. Their events come later.
    pub missing: Vec<String>,
    /// For recent events, the `since` of the next request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// All triggers whose events the caller may have.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TriggerList {
    /// Sorted by name.
    pub items: Vec<Trigger>,
}

/// An event of a watch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WatchEvent {
    /// For `exit`: `moved`, `area`, `filter`, `deleted` or `expired`. For `move`: `rewound`, if
    /// live moves were lost in a crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// For `error`: the error code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The object's distance from the centre of a circle or `around`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distance: Option<f64>,
    /// For `error`: no watch with this number is running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended: bool,
    /// The object's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// `put`, `move`, `delete`, `expire`, `enter`, `exit`, `inside`, `snapshotEnd`, `bookmark`,
    /// `gap`, `degraded`, `recovered` or `error`.
    pub kind: String,
    /// For `error`: what failed, and how to fix it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// For `degraded`: the groups, or members as `group/node`, that do not respond.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// For `put`, `enter` and `inside`, the object's state. For `move`, its position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<WatchedObject>,
    /// For `bookmark`: the token with which any node continues after this event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The value was requested, but has more than 16 KiB.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub value_omitted: bool,
    /// The number of the watch on a WebSocket; absent if it is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch: Option<u32>,
}

/// The object of an event.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WatchedObject {
    /// The media type of the value, if one was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Its position, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Point>,
    /// The payload attached to the position, in standard base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_detail: Option<Base64>,
    /// The version of its last move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_version: Option<String>,
    /// Expiry time, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
    /// Its value in standard base64, if values were requested and it is not empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Base64>,
    /// The version of its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}
