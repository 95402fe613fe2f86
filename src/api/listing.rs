//! Listings, shared by REST and gRPC: their scopes, filters and orders.

use crate::{backend::Call, error::ApiError, filter};
use nomad_core::{
    filter::SortKey,
    group::advert::is_group_name,
    home::GroupName,
    model::object::{ObjectId, ObjectMeta},
    model::truncate::truncate,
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
}

pub struct Listed {
    pub items: Vec<(Option<SortKey>, ObjectMeta)>,
    pub next: Option<ObjectId>,
    /// Set if an order was requested.
    pub is_complete: Option<bool>,
    /// The number of groups that the listing leaves out.
    pub other_groups: u32,
}

/// Validates a request, and returns its page.
pub async fn page(call: &mut Call, params: ListingParams<'_>) -> Result<Listed, ApiError> {
    let ListingParams { prefix, after: (field, after), limit, .. } = params;
    let (scope, condition) =
        (scope(params.scope, params.group)?, filter::condition(params.condition)?);
    let page = match (filter::order(params.order, (field, after.is_some()))?, condition) {
        (Some(order), condition) => {
            let top =
                Box::pin(call.rank_listing(&scope, prefix, (condition, order), limit)).await?;
            let items = top.items.into_iter().map(|(key, meta)| (Some(key), meta)).collect();
            let other_groups = call.groups_outside(&scope);
            return Ok(Listed {
                items,
                next: None,
                is_complete: Some(top.is_complete),
                other_groups,
            });
        }
        (None, Some(condition)) => {
            Box::pin(call.list_matching(&scope, (prefix, after), condition, limit)).await?
        }
        (None, None) => call.list(&scope, prefix, after, limit).await?,
    };
    let items = page.items.into_iter().map(|meta| (None, meta)).collect();
    Ok(Listed {
        items,
        next: page.next,
        is_complete: None,
        other_groups: call.groups_outside(&scope),
    })
}

/// Parses the fields `scope` and `group`.
fn scope(scope: &str, group: &str) -> Result<ListingScope, ApiError> {
    match (scope, group) {
        ("" | "group", "") => Ok(ListingScope::OwnGroup),
        ("" | "group", group) => group_name("group", group).map(ListingScope::Group),
        ("network", "") => Ok(ListingScope::Network),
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
