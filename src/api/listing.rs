//! The scope of a listing, as REST and gRPC requests give it.

use crate::error::ApiError;
use nomad_core::{group::advert::is_group_name, home::GroupName, model::truncate::truncate};
use nomad_service::ListingScope;

/// The length to which a rejected value is cut in an error.
const SHOWN_CHARS_MAX: usize = 80;

/// Parses the fields `scope` and `group`. An empty one counts as absent.
pub fn scope(scope: &str, group: &str) -> Result<ListingScope, ApiError> {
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
