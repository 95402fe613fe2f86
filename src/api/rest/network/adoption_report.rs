//! Endpoint that reports what became of a lost group's objects.

use serde::Serialize;

use crate::{
    backend::Call,
    error::ApiError,
    listing::group_name,
    rest::{
        parsing::{fields::parameters, json::shorten},
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::read::adoption_report::ReportItem;

parameters! {
    /// A page of the report.
    pub struct PageQuery in Query {
        /// The `next` of the previous page.
        #[cfg_attr(test, param(max_length = 16, pattern = "^[0-9a-f]*$"))]
        "cursor" => cursor: Option<String> = query_cursor,
    }
}

/// A page of the report on a lost group.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct AdoptionPage {
    /// The group's name.
    group: String,
    /// When it was declared lost, in Unix milliseconds.
    lost_since: u64,
    /// Whether the adoption has ended. Until then the report grows.
    complete: bool,
    /// Objects that other groups have adopted with their values.
    adopted: u64,
    /// Objects that were lost or rolled back, at most 500.
    items: Vec<AdoptionItem>,
    /// The `cursor` of the next page; null on the last one.
    next: Option<String>,
}

/// An object that the loss has damaged.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AdoptionItem {
    /// The object's id.
    id: String,
    /// `no-copy` (the directory knew the object, but no node has a copy: it counts as deleted),
    /// `no-value` (its copy has no value: it can be overwritten or deleted) or `rolled-back` (a
    /// transaction was not applied to it; the lost-and-found has the value that it would have written).
    cause: &'static str,
    /// For `rolled-back`: the transaction's primary object, which was in the lost group.
    primary: Option<String>,
    /// For `rolled-back`: with `primary`, it identifies the transaction.
    transaction: Option<String>,
}

impl From<ReportItem> for AdoptionItem {
    fn from(item: ReportItem) -> Self {
        let (id, cause, of) = match item {
            ReportItem::NoCopy { id } => (id, "no-copy", None),
            ReportItem::NoValue { id } => (id, "no-value", None),
            ReportItem::RolledBack { id, primary, lock } => {
                (id, "rolled-back", Some((primary.to_string(), lock.to_string())))
            }
        };
        let (primary, transaction) = of.unzip();
        Self { id: id.to_string(), cause, primary, transaction }
    }
}

/// Reports what became of the objects of a lost group.
///
/// Any node collects the report from all groups. Its records are retained for seven days. Objects that
/// were never published and whose directory slot was in the lost group too leave no trace.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/groups/{group}/adoption", operation_id = "getAdoption", tag = "node",
    params(
        ("group" = String, Path, description = "The group's name", min_length = 1, max_length = 64, pattern = "^[0-9A-Za-z._-]+$"),
        PageQuery,
    ),
    responses(
        (status = 200, description = "A page", body = AdoptionPage),
        (status = 400), (status = 404), (status = 503)
    )
))]
pub async fn adoption(call: &mut Call, request: &RestRequest) -> RestResult {
    let group = group_name("group", &request.name()?)?;
    let after = PageQuery::read(request)?.cursor;
    let is_key = |text: &str| text.len() == 16 && text.bytes().all(|it| it.is_ascii_hexdigit());
    if let Some(text) = after.as_ref().filter(|text| !is_key(text)) {
        let detail = format!("cursor is {:?}; pass the `next` of the previous page", shorten(text));
        return Err(ApiError::invalid("cursor", detail));
    }
    let (since, report) =
        call.admin().adoption_report(&group, after.map(|it| it.to_string())).await?;
    Ok(response::ok(&AdoptionPage {
        group: group.as_ref().to_owned(),
        lost_since: since.0,
        complete: !report.is_running,
        adopted: report.adopted,
        items: report.items.into_iter().map(|(_, item)| item.into()).collect(),
        next: report.next,
    }))
}
