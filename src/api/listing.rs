//! Listings, shared by REST and gRPC: their scopes, filters and orders.

use crate::{backend::Call, error::ApiError, filter};
use nomad_core::{
    filter::{Filter, SortKey},
    group::advert::is_group_name,
    home::GroupName,
    model::object::{ObjectId, ObjectMeta},
    model::truncate::truncate,
    read::listing::ListingPage,
};
use nomad_service::ListingScope;

/// The length to which a rejected value is cut in an error.
const SHOWN_CHARS_MAX: usize = 80;

/// The fields of a request. An empty one counts as absent.
pub struct ListingParams<'a> {
    pub scope: &'a str,
    pub group: &'a str,
    pub prefix: &'a str,
    /// The cursor, and the name of its field.
    pub after: (&'static str, Option<&'a str>),
    pub condition: &'a str,
    pub order: &'a str,
    pub limit: usize,
    /// Whether to return the number of objects instead of them.
    pub is_count: bool,
    pub omits_history: bool,
}

#[derive(Default)]
pub struct Listed {
    pub items: Vec<(Option<SortKey>, ObjectMeta)>,
    pub next: Option<ObjectId>,
    /// Set if an order was requested.
    pub is_complete: Option<bool>,
    /// The number of groups that the listing leaves out.
    pub other_groups: u32,
    pub count: Option<u64>,
    /// Why a filter may have matched nothing.
    pub warnings: Vec<String>,
}

/// Validates a request, and returns its page.
pub async fn page(call: &mut Call, params: ListingParams<'_>) -> Result<Listed, ApiError> {
    let ListingParams { prefix, after: (field, after), limit, is_count, .. } = params;
    let (scope, condition) =
        (scope(params.scope, params.group)?, filter::condition(params.condition)?);
    if params.omits_history {
        call.omit_history();
    }
    let mut listed = Listed::default();
    let hints = condition.as_ref().map(Filter::hints).unwrap_or_default();
    let mut page = ListingPage::default();
    match (filter::order(params.order, (field, after.is_some()))?, condition) {
        (Some(_), _) if is_count => {
            return Err(ApiError::invalid(
                "count",
                "a count returns no objects; omit orderBy or count",
            ));
        }
        (None, condition) if is_count => {
            let (count, next) =
                Box::pin(call.count_listing(&scope, (prefix, after), condition)).await?;
            (listed.count, page.next) = (Some(count), next);
        }
        (Some(order), condition) => {
            let top =
                Box::pin(call.rank_listing(&scope, prefix, (condition, order), limit)).await?;
            listed.items = top.items.into_iter().map(|(key, meta)| (Some(key), meta)).collect();
            listed.is_complete = Some(top.is_complete);
        }
        (None, Some(condition)) => {
            page = Box::pin(call.list_matching(&scope, (prefix, after), condition, limit)).await?;
        }
        (None, None) => page = call.list(&scope, prefix, after, limit).await?,
    }
    listed.items.extend(page.items.into_iter().map(|meta| (None, meta)));
    if listed.items.is_empty() && listed.count.unwrap_or(0) == 0 && after.is_none() {
        listed.warnings = hints;
    }
    Ok(Listed { next: page.next, other_groups: call.groups_outside(&scope), ..listed })
}

/// Parses the fields `scope` and `group`.
fn scope(scope: &str, group: &str) -> Result<ListingScope, ApiError> {
    match (scope, group) {
        ("group", "") => Ok(ListingScope::OwnGroup),
        ("" | "network", "") => Ok(ListingScope::Network),
        ("" | "group", group) => group_name("group", group).map(ListingScope::Group),
        ("network", _) => {
            Err(ApiError::invalid("group", "scope=network covers all groups; omit scope or group"))
        }
        (scope, _) => {
            let scope = truncate(scope, SHOWN_CHARS_MAX);
            let detail = format!("scope is {scope:?}, but must be group or network");
            Err(ApiError::invalid("scope", detail))
        }
    }
}

/// Parses the group name in a request's `field`.
pub fn group_name(field: &'static str, name: &str) -> Result<GroupName, ApiError> {
    if is_group_name(name) {
        return Ok(name.into());
    }
    let name = truncate(name, SHOWN_CHARS_MAX);
    let detail = format!(
        "{field} is {name:?}, which is not a valid group name; `nomad groups` lists the groups"
    );
    Err(ApiError::invalid(field, detail))
}
