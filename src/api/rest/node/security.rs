//! Endpoints for credentials: the caller's own, and revocations.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::StatusCode;
use serde::{Deserialize, Serialize};

use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
    rest::{
        parsing::{
            fields::{json_fields, parameters},
            json::{JsonFields, shorten},
        },
        request::{RestRequest, RestResult},
        response,
        triggers::read,
    },
};
use nomad_core::{
    access::Grant,
    model::{date_time::parse_unix_ms, time::UnixMs},
    revocation::{RESTORED_MAX, Revocation, Revoked},
};
use nomad_security::token::rfc3339;

/// Default and maximum page size.
const PAGE_MAX: usize = 1_000;

parameters! {
    /// A page of the revocations.
    pub struct PageQuery in Query {
        /// Maximum entries per page; default 1000.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 1000))]
        "limit" => limit: Option<usize> = query_limit(PAGE_MAX),
        /// The `next` of the previous page.
        #[cfg_attr(test, param(pattern = "^([sn][A-Za-z0-9_-]+)?$"))]
        "cursor" => cursor: Option<String> = query_cursor,
    }
}

/// The caller's credential.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Identity<'a> {
    /// The subject; null without a credential.
    subject: Option<&'a str>,
    /// `token`, `certificate`, or `none` if the node does not enforce security.
    credential: &'static str,
    /// Its grants, including those of its roles.
    grants: &'a [String],
    /// The first 8 of its roles that are not in `security.roles`; absent if there are none.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    unknown_roles: &'a [String],
    /// When it expires, as in RFC 3339.
    expires_at: Option<String>,
}

json_fields! {
    /// The name whose credentials to revoke. Give one field.
    #[cfg_attr(test, schema(example = json!({ "subject": "player-1" })))]
    pub struct NewRevocation {
        /// The subject of tokens and client certificates.
        #[cfg_attr(test, schema(nullable, min_length = 1, max_length = 256))]
        "subject" => subject: Option<String> = string,
        /// The common name of node certificates.
        #[cfg_attr(test, schema(nullable, min_length = 1, max_length = 256))]
        "node" => node: Option<String> = string,
    }
}

/// A stored revocation.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RevocationReceipt {
    /// Credentials issued until this time are refused; as in RFC 3339.
    revoked_at: String,
    /// The members of this node's group that have stored it. The other nodes follow.
    nodes: u32,
    /// The members of that group.
    members: u32,
}

/// A page of revocations.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RevocationPage<'a> {
    /// The subjects, then the nodes, each sorted by name.
    items: Vec<RevocationItem<'a>>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<String>,
}

/// A revoked subject or node.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RevocationItem<'a> {
    /// The subject of tokens and client certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a str>,
    /// The common name of node certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<&'a str>,
    /// Credentials issued until this time are refused; as in RFC 3339.
    revoked_at: String,
}

/// Revocations from a snapshot.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schema(example = json!({ "items": [{ "subject": "player-1", "revokedAt": "2025-05-17T09:00:00.000Z" }] })))]
pub struct SavedRevocations {
    /// 1 to 1000 revocations, as they were listed.
    items: Vec<SavedRevocation>,
}

/// A revocation from a snapshot. Give either `subject` or `node`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SavedRevocation {
    /// The subject of tokens and client certificates.
    subject: Option<String>,
    /// The common name of node certificates.
    node: Option<String>,
    /// Credentials issued until this time are refused; as in RFC 3339.
    revoked_at: String,
}

impl SavedRevocation {
    fn parse(self) -> Result<Revocation, ApiError> {
        let at = parse_unix_ms(&self.revoked_at).ok_or_else(|| {
            let detail = format!(
                "revokedAt is {:?}; give a time as in RFC 3339, such as 2025-05-17T09:00:00Z",
                shorten(&self.revoked_at)
            );
            ApiError::invalid("revokedAt", detail)
        })?;
        Ok((read_name(self.subject, self.node)?, at))
    }
}

impl<'a> RevocationItem<'a> {
    fn of(&(revoked, at): &(&'a Revoked, UnixMs)) -> Self {
        let (subject, node) = match revoked {
            Revoked::Subject(name) => (Some(&**name), None),
            Revoked::Node(name) => (None, Some(&**name)),
        };
        Self { subject, node, revoked_at: rfc3339(at) }
    }
}

/// Returns the caller's subject and grants.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/whoami", operation_id = "whoami", tag = "security",
    responses((status = 200, description = "The credential", body = Identity))
))]
pub async fn whoami(call: &mut Call, _: &RestRequest) -> RestResult {
    let everything = [Grant::Admin.to_string()];
    Ok(response::ok(&match call.caller().and_then(|caller| caller.credential()) {
        Some(credential) => Identity {
            subject: Some(credential.access().subject()),
            credential: credential.kind(),
            grants: credential.grants(),
            unknown_roles: credential.access().unknown_roles(),
            expires_at: Some(rfc3339(credential.expires_at())),
        },
        None => Identity {
            subject: None,
            credential: "none",
            grants: &everything,
            unknown_roles: &[],
            expires_at: None,
        },
    }))
}

/// Revokes the credentials that a subject or a node has been issued until now.
///
/// Every node refuses them within seconds, and ends their streams. Later ones are valid. A revocation
/// cannot be undone.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/revocations", operation_id = "revoke", tag = "security",
    request_body = NewRevocation,
    responses(
        (status = 200, description = "A majority of the group has stored it", body = RevocationReceipt),
        (status = 400), (status = 415), (status = 412), (status = 503)
    )
))]
pub async fn revoke(call: &mut Call, request: &RestRequest) -> RestResult {
    let body = request.body()?;
    let NewRevocation { subject, node } = NewRevocation::read(&JsonFields::read(&body)?)?;
    let revoked = read_name(subject, node)?;
    check_secure(request)?;
    let receipt = call.admin().revoke(revoked).await?;
    let (revoked_at, nodes, members) = (rfc3339(receipt.at), receipt.nodes, receipt.members);
    Ok(response::ok(&RevocationReceipt { revoked_at, nodes, members }))
}

/// Adds saved revocations with their times.
///
/// Credentials that were issued after those times stay valid. A later revocation of the same name stays in force.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/backup/revocations", operation_id = "restoreRevocations", tag = "backup",
    request_body = SavedRevocations,
    responses(
        (status = 204, description = "A majority of the group has stored them"),
        (status = 400), (status = 412), (status = 413), (status = 415), (status = 503)
    )
))]
pub async fn restore(call: &mut Call, request: &RestRequest) -> RestResult {
    let SavedRevocations { items } = read(request, "the items of a page of revocations")?;
    if !(1..=RESTORED_MAX).contains(&items.len()) {
        let detail = format!("items has {} revocations; give 1 to {RESTORED_MAX}", items.len());
        return Err(ApiError::invalid("items", detail));
    }
    let entries = items.into_iter().map(SavedRevocation::parse).collect::<Result<Vec<_>, _>>()?;
    check_secure(request)?;
    call.admin().restore_revocations(entries).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

fn read_name(subject: Option<String>, node: Option<String>) -> Result<Revoked, ApiError> {
    match (subject, node) {
        (Some(subject), None) => Ok(Revoked::Subject(subject)),
        (None, Some(node)) => Ok(Revoked::Node(node)),
        _ => {
            let detail = r#"give either {"subject": "NAME"} or {"node": "NAME"}"#;
            Err(ApiError::invalid("subject", detail))
        }
    }
}

fn check_secure(request: &RestRequest) -> Result<(), ApiError> {
    if request.backend().guard.is_none() {
        let detail = "security.mode is open, so this node checks no credentials; set \
                      security.networkKey first";
        return Err(ApiError::new(ErrorCode::FailedPrecondition, detail));
    }
    Ok(())
}

/// Lists the revocations that this node knows.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/revocations", operation_id = "listRevocations", tag = "security",
    params(PageQuery),
    responses((status = 200, description = "A page", body = RevocationPage), (status = 400))
))]
pub async fn list(_: &mut Call, request: &RestRequest) -> RestResult {
    let PageQuery { limit, cursor } = PageQuery::read(request)?;
    let after = cursor.map(|text| read_cursor(&text)).transpose()?;
    let all = request.backend().service.revocations().borrow().clone();
    let mut rest = all.iter().filter(|(revoked, _)| after.as_ref().is_none_or(|it| *revoked > it));
    let page: Vec<_> = rest.by_ref().take(limit.unwrap_or(PAGE_MAX)).collect();
    let next = rest.next().and(page.last()).map(|(last, _)| write_cursor(last));
    Ok(response::ok(&RevocationPage { items: page.iter().map(RevocationItem::of).collect(), next }))
}

fn write_cursor(last: &Revoked) -> String {
    let kind = if matches!(last, Revoked::Node(_)) { 'n' } else { 's' };
    format!("{kind}{}", URL_SAFE_NO_PAD.encode(last.name()))
}

fn read_cursor(text: &str) -> Result<Revoked, ApiError> {
    let name = |encoded| String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok();
    let last = match text.split_at_checked(1) {
        Some(("s", encoded)) => name(encoded).map(Revoked::Subject),
        Some(("n", encoded)) => name(encoded).map(Revoked::Node),
        _ => None,
    };
    last.ok_or_else(|| {
        let detail = format!(
            "cursor is {:?}, which this node did not issue; omit it to get the first page",
            shorten(text)
        );
        ApiError::invalid("cursor", detail)
    })
}
