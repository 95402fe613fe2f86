//! Parameters and error responses that many OpenAPI operations share.

use utoipa::{IntoParams, IntoResponses};

use super::response::Problem;

/// The id in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct IdPath {
    /// The object's id: 1 to 1024 bytes of UTF-8 without control characters, percent-encoded.
    #[param(
        min_length = 1,
        max_length = 1024,
        pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$",
        example = "item:99"
    )]
    id: String,
}

/// The mode of a read.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct ReadModeHeader {
    /// The read mode for this request; defaults to the node's setting.
    #[param(rename = "Nomad-Mode", pattern = "^(fast|safe|parallel)$")]
    mode: Option<String>,
}

/// The mode of a write.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct WriteModeHeader {
    /// The write mode for this request: respond once durable on this node (`fast`) or on a quorum
    /// (`safe`); defaults to the node's setting, and to `safe` for a conditional write under
    /// `/nomad/v1`.
    #[param(rename = "Nomad-Mode", pattern = "^(fast|safe)$")]
    mode: Option<String>,
}

/// The idempotency key of a write.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct KeyHeaders {
    /// Idempotency key: the write is executed once, however often it is retried. 32 lower-case hex
    /// digits, not all 0; use the same key for each retry and a new one for each write. If absent,
    /// the node generates one. A live move is applied each time that it is sent.
    #[param(
        rename = "Nomad-Request-Id",
        min_length = 32,
        max_length = 32,
        pattern = "^[0-9a-f]*[1-9a-f][0-9a-f]*$"
    )]
    request_id: Option<String>,
    /// On a retry after an unknown outcome: the milliseconds since the first attempt, and optionally a
    /// comma and the key of an earlier successful write of the object. A safe write then gets 504 if
    /// the object may have forgotten its key.
    #[param(rename = "Nomad-Resend", pattern = "^[0-9]{1,15}(,[0-9a-f]{32})?$")]
    resend: Option<String>,
}

/// The mode of a move.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct MoveModeHeader {
    /// The write mode for this request: respond from this node's memory (`live`), or once durable on
    /// this node (`fast`) or on a quorum (`safe`); defaults to the node's setting. A live move takes
    /// no expiry.
    #[param(rename = "Nomad-Mode", pattern = "^(fast|safe|live)$")]
    mode: Option<String>,
}

/// The precondition of a write.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct IfMatch {
    /// Only if the object has this version, quoted as in an `ETag`; `*` = only if it exists.
    #[param(
        rename = "If-Match",
        min_length = 1,
        pattern = r#"^([*]|"[0-9a-f]{16}-[0-9a-f]{16}")$"#
    )]
    if_match: Option<String>,
}

/// The other precondition of a write.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct IfNoneMatch {
    /// Only if the object does not have this version; `*` = only if there is no such object.
    #[param(
        rename = "If-None-Match",
        min_length = 1,
        pattern = r#"^([*]|"[0-9a-f]{16}-[0-9a-f]{16}")$"#
    )]
    if_none_match: Option<String>,
}

/// The expiry that a write sets.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct ExpiryHeaders {
    /// Seconds from now until it expires.
    #[param(rename = "Nomad-Ttl", minimum = 1, maximum = 4_000_000_000_u64)]
    ttl: Option<u64>,
    /// The Unix time in seconds at which it expires; 0 = never.
    #[param(rename = "Nomad-Expires")]
    expires: Option<u64>,
}

/// Defines an OpenAPI response type for each problem status.
macro_rules! problems {
    ($($(#[$doc:meta])* $name:ident: $status:tt;)+) => {$(
        $(#[$doc])*
        #[derive(IntoResponses)]
        #[response(status = $status, content_type = "application/problem+json")]
        pub struct $name(#[expect(dead_code, reason = "names the schema")] Problem);
    )+};
}

problems! {
    /// The request is malformed or a value is out of range.
    BadInput: 400;
    /// Not found.
    Missing: 404;
    /// An object with this id already exists.
    Conflict: 409;
    /// The value has the wrong type, or the result would be out of bounds; nothing was changed.
    EditRefused: 409;
    /// A precondition failed; nothing was changed.
    PreconditionFailed: 412;
    /// The value is larger than `node.storage.maxObjectBytes`.
    TooLarge: 413;
    /// The idempotency key was already used for a different request; `detail` says when.
    RequestIdReused: 422;
    /// The body's media type is not supported.
    MediaType: 415;
    /// The range lies outside the value.
    RangeNotSatisfiable: 416;
    /// The node does not allow it.
    Forbidden: 403;
    /// The node does not support this.
    NotImplemented: 501;
    /// The node is temporarily unavailable; `detail` says why.
    Unready: 503;
}
