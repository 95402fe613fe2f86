//! What `src/lib.rs` exported beyond `28ebe2e5/exports.rs`: items, public methods, variants, traits
//! and fields. A type that was not exported is left to inference.

use std::{
    error::Error,
    fmt::{Debug, Display},
    str::FromStr,
    time::Duration,
};

use nomad::{
    Area, AreaError, Config, Filter, FilterError, Geometry, ListingPage, Node, NodeStatus,
    ObjectId, Order, PlacedObject, Position, ReadOptions, ServiceError, SortKey, SpatialQuery,
    SpatialResult, SpatialSearch, Top, WatchSpec,
};
use serde::{Serialize, de::DeserializeOwned};

/// Stands for an argument whose value does not matter, or whose type was not exported.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

async fn node_methods(node: Node) -> Result<(), ServiceError> {
    let _: SpatialResult = node.search(any::<SpatialSearch>(), ReadOptions::safe()).await?;
    let _: Top<PlacedObject> =
        node.search_top(any::<SpatialSearch>(), any::<Order>(), ReadOptions::safe()).await?;
    let _: ListingPage =
        node.list_matching("prefix", any::<Filter>(), Some("after"), 1_usize).await?;
    let top: Top<_> = node.list_top("prefix", None::<Filter>, any::<Order>(), 1_usize).await?;
    for (_, item) in top.items {
        let _: ObjectId = item.id;
    }
    Ok(())
}

fn other_methods() {
    let _: fn(&str) -> Result<Filter, FilterError> = Filter::parse;
    let _: fn(&str) -> String = Filter::quote;
    let _: fn(&Filter) -> &str = Filter::as_str;
    let _: fn(&Filter, &[u8]) -> bool = Filter::matches;
    let _: fn(Filter) -> String = String::from;
    let _: fn(&SortKey) -> &str = SortKey::as_json;
    let _: fn(Area, usize) -> SpatialSearch = SpatialSearch::intersects;
    let _: fn(SpatialSearch, Filter) -> SpatialSearch = SpatialSearch::matching;
    let _: fn(Geometry, &[u8]) -> Result<Area, AreaError> = Area::from_any_geojson;
    let _: fn(&Area) -> Option<String> = Area::warning;
    let _: fn(Geometry, Position) -> Position = Geometry::clamp_rounding;
}

fn service_error_variants() -> [ServiceError; 1] {
    [ServiceError::Trigger(any())]
}

/// Each type implements the traits after it, and can be shared between threads.
macro_rules! implements {
    ($($($name:ty),+: [$($bounds:tt)+];)+) => {$(
        const _: () = {
            const fn check<T: Debug + Send + Sync + $($bounds)+>() {}
            $(check::<$name>();)+
        };
    )+};
}

implements! {
    Filter, Order, SortKey, SpatialSearch: [Clone + PartialEq + Serialize + DeserializeOwned];
    Filter, Order: [FromStr<Err = FilterError>];
    Filter: [TryFrom<String, Error = FilterError>];
    FilterError: [Error + Clone + Eq];
    Order, SortKey: [Eq];
    SortKey: [Display];
    SpatialSearch: [From<SpatialQuery>];
    Top<PlacedObject>: [Clone + PartialEq];
}

fn search_fields(search: SpatialSearch, top: Top<PlacedObject>, error: FilterError) {
    let _: SpatialQuery = search.query;
    let _: Vec<(SortKey, PlacedObject)> = top.items;
    let _: bool = top.is_complete;
    let _: usize = error.column;
    let _: String = error.reason;
}

fn watch_spec_fields(it: WatchSpec) {
    let _: Option<Filter> = it.filter;
}

fn node_status_fields(it: NodeStatus) {
    let _: Option<String> = it.group_label;
    let _: Option<bool> = it.survives_zone_loss;
    for member in it.members {
        let _: Option<String> = member.zone;
    }
}

fn config_fields(it: Config) {
    let _: Option<String> = it.node.zone;
    let _: Option<String> = it.node.group.name;
    let _: Option<bool> = it.node.group.pinned;
    let _: u64 = it.node.storage.search_cache_bytes;
    let _ = it.network.balance;
    let _: Duration = it.network.balance_after;
    let _: u64 = it.network.balance_objects;
    let _: u64 = it.network.balance_operations;
    let _: usize = it.spatial.watch_actors;
    let _: Vec<String> = it.triggers.webhook_hosts;
    let _: bool = it.security.clients.always_request_certificate;
    let _: String = it.security.tokens.subject_claim;
    let _: Duration = it.security.tokens.backdate;
}
