//! The route table: each path with its body and query, and each of its methods with the grant that it needs and
//! its handler. The router, the access check and the OpenAPI document all follow from it.
//!
//! The first row that has a request's path and method serves it, and the most frequent ones come first.

use futures::FutureExt as _;

#[cfg(feature = "web")]
use super::web::{console_files, pages, swagger};
use super::{
    history,
    history::{
        search::{
            BufferQuery, CleaningQuery, FencesQuery, SearchQuery, StopFencesQuery, TripsQuery,
        },
        totals::{ColumnsQuery, TotalsQuery},
    },
    network::{adopt, adoption_report, balance, groups, members, recovery, repair, world},
    node::{actors, demo, log_level, nodes, requests, security, settings, status, trace},
    objects,
    objects::{backup, batch, compat, conflicts, edits, listing, location, pipeline, transaction},
    openapi,
    parsing::near::NearQuery,
    protocol::preconditions::IfQuery,
    route::{
        BodyKind::{Area, Batch, Object, Raw, Saved, Small, SmallOrRaw},
        Endpoint, Route,
    },
    spatial::{
        antimeridian::AntimeridianQuery,
        heartbeats, nearby, ogc,
        ogc::{collections, items},
        parameters::{
            self, AreaQuery, FilterQuery, FormatQuery, PageQuery, PointQuery, PositionQuery,
        },
        positions, tiles,
    },
    trackers,
    trackers::problems,
    triggers, watch,
};
use crate::access::{
    bearer::Fallback,
    need::{
        DELETE, MOVE,
        Need::{Admin, AdminChange, Credential, Events, History, Metrics, Probe, Public, Report},
        OPERATE, OPERATE_OR_MOVE, READ, READ_OR_MOVE, READ_POSITION, WRITE,
    },
};

/// Defines a table. A row is a path, options of its [`Route`], and its methods. With `describes`, that type gets the
/// OpenAPI operations of the handlers.
macro_rules! routes {
    ($(#[$meta:meta])* $table:ident $(describes $document:ident)?: $(
        $path:literal $(.$option:ident($($argument:expr)?))* {
            $($method:ident: $need:ident => $($handler:ident)::+ $(as $kind:ident)?),+ $(,)?
        }
    )+) => {
        $(#[$meta])*
        pub static $table: &[Route] = &[$(
            Route::new($path, concat!($(allow!($method)),+).split_at(2).1, &[$(Endpoint {
                method: stringify!($method),
                call: concat!(stringify!($method), " ", $path),
                need: $need,
                handler: handler!($($handler)::+ $(as $kind)?),
            }),+])$(.$option($($argument)?))*
        ),+];

        operations!($($document)?: $($($($handler)::+,)+)+);
    };
}

macro_rules! operations {
    (: $($ignored:tt)+) => {};
    ($document:ident: $($($handler:ident)::+,)+) => {
        #[cfg(test)]
        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($($handler)::+),+))]
        pub struct $document;
    };
}

/// What a method adds to `Allow`.
macro_rules! allow {
    (GET) => {
        ", GET, HEAD"
    };
    (HEAD) => {
        ""
    };
    ($method:ident) => {
        concat!(", ", stringify!($method))
    };
}

/// A handler gets the call and the request. One that is `untraced` gets only the request, and leaves no record, so
/// that monitoring does not show up in traces. A `sub_resource` also says whether the path may be an object's id.
macro_rules! handler {
    ($($handler:ident)::+) => {
        |request| request.respond($($handler)::+).boxed()
    };
    ($($handler:ident)::+ as untraced) => {
        |request| async move { request.respond_untraced($($handler)::+(&request).await) }.boxed()
    };
    ($($handler:ident)::+ as sub_resource) => {
        |request| request.respond_or_serve_object($($handler)::+).boxed()
    };
}

routes! {
    API describes Operations:

    "/nomad/v1/objects/{id}".body(Raw).query(&[IfQuery::NAMES, NearQuery::NAMES]).except_suffixes(&["/location", "/home", "/position"]) {
        GET: READ => objects::resource::get,
        HEAD: READ => objects::resource::head,
        PUT: WRITE => objects::resource::put,
        PATCH: WRITE => edits::patch,
        DELETE: DELETE => objects::resource::delete,
    }
    "/nomad/v1/trackers/osmand".body(Raw).for_devices() {
        GET: Report => trackers::osmand_query,
        POST: Report => trackers::osmand_body,
    }
    "/nomad/v1/trackers/owntracks".body(Raw).for_devices() { POST: Report => trackers::owntracks_message }
    "/nomad/storage/get/{id}".except_values(&["health", "peer-ledger", "object-ledger"]) { GET: READ => compat::get }
    "/nomad/v1/objects/{id}/increment".body(Small).query(&[IfQuery::NAMES, NearQuery::NAMES]) { POST: WRITE => edits::increment }
    "/nomad/v1/objects/{id}/touch".query(&[IfQuery::NAMES, NearQuery::NAMES]) { POST: WRITE => edits::touch }
    "/nomad/v1/objects/{id}/heartbeat".body(Small).query(&[positions::UpsertQuery::NAMES]) { POST: MOVE => heartbeats::post }
    "/nomad/v1/objects/{id}/position".body(SmallOrRaw).query(&[positions::UpsertQuery::NAMES]) {
        GET: READ_POSITION => positions::get as sub_resource,
        PUT: MOVE => positions::put as sub_resource,
        DELETE: MOVE => positions::delete as sub_resource,
    }
    "/nomad/v1/positions".body(Batch).query(&[positions::UpsertQuery::NAMES]) { POST: MOVE => positions::positions }
    "/nomad/v1/nearby".query(&[parameters::NearQuery::NAMES, FilterQuery::NAMES, PositionQuery::NAMES, PageQuery::NAMES, FormatQuery::NAMES]) {
        GET: READ => nearby::nearby,
    }
    "/nomad/v1/within".body(Area)
        .query(&[AreaQuery::NAMES, FilterQuery::NAMES, PositionQuery::NAMES, PageQuery::NAMES, FormatQuery::NAMES]) {
        GET: READ => nearby::within_box,
        POST: READ => nearby::within,
    }
    "/nomad/v1/intersects".body(Area)
        .query(&[PointQuery::NAMES, AreaQuery::NAMES, FilterQuery::NAMES, PageQuery::NAMES, FormatQuery::NAMES, AntimeridianQuery::NAMES]) {
        GET: READ => nearby::intersects_point,
        POST: READ => nearby::intersects,
    }
    "/nomad/v1/objects".query(&[listing::ListQuery::NAMES]) { GET: READ => listing::objects }
    "/nomad/v1/batch".body(Batch) { POST: OPERATE_OR_MOVE => batch::batch }
    "/nomad/v1/transaction".body(Object) { POST: OPERATE => transaction::transaction }
    "/nomad/v1/objects/{id}/location" { GET: READ => location::location as sub_resource }
    "/nomad/v1/objects/{id}/home".body(Small) { POST: AdminChange => location::move_home }
    "/nomad/v1/watch".body(Area).session(watch::token_fallback)
        .query(&[watch::SelectorQuery::NAMES, FilterQuery::NAMES, watch::OptionsQuery::NAMES]) {
        GET: READ_OR_MOVE => watch::watch,
        POST: READ => watch::watch_area,
    }
    "/nomad/v1/pipeline".session(|_, _| Fallback::Subprotocol) { GET: OPERATE_OR_MOVE => pipeline::pipeline }
    "/nomad/v1/triggers/{name}/events".query(&[triggers::EventsQuery::NAMES]) { GET: Events => triggers::events }
    "/nomad/v1/triggers/{name}/acks".body(Batch) { POST: Events => triggers::acks }
    "/nomad/v1/triggers/{name}/releases".body(Batch) { POST: Events => triggers::releases }
    "/nomad/v1/triggers/{name}/recent".query(&[triggers::RecentQuery::NAMES]) { GET: Events => triggers::recent }
    "/nomad/v1/triggers/{name}".body(Small).except_suffixes(&["/events", "/acks", "/releases", "/recent"]) {
        GET: Events => triggers::get,
        PUT: AdminChange => triggers::put,
        DELETE: AdminChange => triggers::delete,
    }
    "/nomad/v1/triggers" { GET: Credential => triggers::list }
    "/nomad/v1/history".body(Batch).query(&[history::tracks::RangeQuery::NAMES, history::tracks::PageQuery::NAMES, AntimeridianQuery::NAMES]) {
        GET: History => history::tracks::get,
        PUT: History => history::replacement::replace,
        POST: History => history::replacement::add,
        DELETE: History => history::tracks::erase,
    }
    "/nomad/v1/history/trips".query(&[SearchQuery::NAMES, TripsQuery::NAMES, StopFencesQuery::NAMES, CleaningQuery::NAMES]) { GET: History => history::search::trips }
    "/nomad/v1/history/trips/totals".query(&[SearchQuery::NAMES, TotalsQuery::NAMES, ColumnsQuery::NAMES, TripsQuery::NAMES, CleaningQuery::NAMES]) {
        GET: History => history::totals::of_trips,
    }
    "/nomad/v1/history/visits/totals".body(Area)
        .query(&[SearchQuery::NAMES, TotalsQuery::NAMES, FencesQuery::NAMES, AreaQuery::NAMES, BufferQuery::NAMES, CleaningQuery::NAMES]) {
        GET: History => history::totals::of_visits,
        POST: History => history::totals::of_visits_to_area,
    }
    "/nomad/v1/history/visits".body(Area)
        .query(&[SearchQuery::NAMES, FencesQuery::NAMES, AreaQuery::NAMES, BufferQuery::NAMES, CleaningQuery::NAMES]) {
        GET: History => history::search::visits,
        POST: History => history::search::visits_to_area,
    }
    "/nomad/v1/history/objects".query(&[SearchQuery::NAMES]) { GET: History => history::search::objects }
    "/nomad/v1/history/rules/{name}".body(Small) {
        GET: History => history::rules::get,
        PUT: AdminChange => history::rules::put,
        DELETE: AdminChange => history::rules::delete,
    }
    "/nomad/v1/history/purge".query(&[history::purge::PurgeQuery::NAMES]) { POST: AdminChange => history::purge::purge }
    "/nomad/v1/history/rules" { GET: Credential => history::rules::list }
    "/nomad/v1/trackers/problems".query(&[problems::ProblemQuery::NAMES]) { GET: Admin => problems::list }
    "/nomad/v1/tiles/{z}/{x}/{y}.mvt".query(&[tiles::TileQuery::NAMES, PositionQuery::NAMES]) { GET: READ => tiles::tile }
    "/nomad/v1/tiles.json".query(&[tiles::TileQuery::NAMES, PositionQuery::NAMES]) { GET: READ => tiles::tile_json }
    "/nomad/v1/ogc/collections/{collection}/items/{id}".query(&[ogc::FormatQuery::NAMES, AntimeridianQuery::NAMES]) { GET: READ => items::item }
    "/nomad/v1/ogc/collections/{collection}/items".query(&[ogc::FormatQuery::NAMES, items::ItemsQuery::NAMES, AntimeridianQuery::NAMES]) {
        GET: READ => items::items,
    }
    "/nomad/v1/ogc/collections/{collection}/queryables".query(&[ogc::FormatQuery::NAMES, AntimeridianQuery::NAMES]) { GET: READ => collections::queryables }
    "/nomad/v1/ogc/collections/{collection}/schema".query(&[ogc::FormatQuery::NAMES, AntimeridianQuery::NAMES]) { GET: READ => collections::schema }
    "/nomad/v1/ogc/collections/{collection}".query(&[ogc::FormatQuery::NAMES, AntimeridianQuery::NAMES]) { GET: READ => collections::collection }
    "/nomad/v1/ogc/collections".query(&[ogc::FormatQuery::NAMES, AntimeridianQuery::NAMES]) { GET: READ => collections::list }
    "/nomad/v1/ogc/conformance".query(&[ogc::FormatQuery::NAMES, AntimeridianQuery::NAMES]) { GET: Credential => ogc::conformance }
    "/nomad/v1/ogc/api".query(&[ogc::FormatQuery::NAMES, AntimeridianQuery::NAMES]) { GET: Credential => ogc::definition }
    "/nomad/v1/ogc".query(&[ogc::FormatQuery::NAMES, AntimeridianQuery::NAMES]) { GET: Credential => ogc::landing_page }
    "/nomad/v1/backup/objects/{id}".body(Saved) { GET: READ => backup::object, PUT: WRITE => backup::restore }
    "/nomad/v1/backup/triggers" { GET: Credential => backup::triggers }
    "/nomad/v1/backup/triggers/{name}/deleted".query(&[backup::DeletedQuery::NAMES]) { GET: Events => backup::deleted }
    "/nomad/v1/backup/history" { GET: Credential => history::backup::rules }
    "/nomad/v1/backup/history/{name}/deleted".query(&[backup::DeletedQuery::NAMES]) { GET: History => history::backup::deleted }
    "/nomad/v1/backup/pending/{id}" { GET: History => history::backup::pending }
    "/nomad/v1/backup/segments".body(Saved) { POST: Admin => history::backup::restore }
    "/nomad/v1/backup/revocations".body(Saved) { POST: AdminChange => security::restore }
    "/nomad/v1/lost".query(&[conflicts::PageQuery::NAMES]) { GET: READ => conflicts::lost }
    "/nomad/v1/lost/{key}" {
        GET: READ => conflicts::get,
        DELETE: DELETE => conflicts::delete,
    }

    // They count all objects and writes, so they need a grant.
    "/nomad/v1/status" { GET: Metrics => status::status }
    "/nomad/v1/nodes" { GET: Metrics => nodes::nodes }
    "/metrics".any_query() { GET: Metrics => status::metrics as untraced }

    // A client needs these to find a node. The density is empty unless the caller may read everything.
    "/nomad/v1/groups" { GET: Credential => groups::groups }
    "/nomad/v1/groups/{name}".except_suffixes(&["/adopt", "/adoption"]) { GET: Credential => groups::group }
    "/nomad/v1/world" { GET: Credential => world::world }
    "/nomad/v1/world/density".query(&[world::DensityQuery::NAMES]) { GET: Credential => world::density }
    "/nomad/v1/position".body(Small) {
        GET: Credential => world::get_position,
        PUT: AdminChange => world::set_position,
    }
    "/nomad/v1/whoami" { GET: Credential => security::whoami }

    // Administration.
    "/nomad/v1/groups/{group}/adopt".query(&[adopt::AdoptQuery::NAMES]) { POST: AdminChange => adopt::adopt }
    "/nomad/v1/groups/{group}/adoption".query(&[adoption_report::PageQuery::NAMES]) {
        GET: Admin => adoption_report::adoption,
    }
    "/nomad/v1/balance".body(Small) {
        GET: Admin => balance::get,
        PUT: AdminChange => balance::set,
    }
    "/nomad/v1/leave" { POST: AdminChange => members::leave }
    "/nomad/v1/init" { POST: AdminChange => recovery::init }
    "/nomad/v1/confirm-restart" { POST: AdminChange => recovery::confirm_restart }
    "/nomad/v1/recover".query(&[recovery::RecoverQuery::NAMES]) { POST: AdminChange => recovery::recover }
    "/nomad/v1/members/{node}" { DELETE: AdminChange => members::remove }
    "/nomad/v1/log-level".body(Small) {
        GET: Admin => log_level::get,
        PUT: AdminChange => log_level::set,
    }
    "/nomad/v1/repair" { POST: AdminChange => repair::repair }
    "/nomad/v1/forget".query(&[history::forget::ForgetQuery::NAMES]) { POST: AdminChange => history::forget::forget }
    "/nomad/v1/compaction".query(&[history::purge::CompactionQuery::NAMES]) { POST: AdminChange => history::purge::compact }
    "/nomad/v1/revocations".body(Small).query(&[security::PageQuery::NAMES]) {
        GET: Admin => security::list,
        POST: AdminChange => security::revoke,
    }
    "/nomad/config/storage".body(Small) { POST: AdminChange => settings::storage }
    "/nomad/config/retrieval".body(Small) { POST: AdminChange => settings::retrieval }
    "/nomad/config/groups/migration".body(Small) { POST: AdminChange => settings::migration }
    "/nomad/config/groups/replication-factor".body(Small) {
        POST: AdminChange => settings::replication_factor,
    }
    "/nomad/debug/trace".body(Small).query(&[trace::TraceQuery::NAMES]) {
        GET: Admin => trace::find as untraced,
        POST: AdminChange => trace::start,
        DELETE: AdminChange => trace::stop,
    }
    "/nomad/debug/trace/capture" { GET: Admin => trace::capture as untraced }
    "/nomad/debug/requests".query(&[requests::RequestsQuery::NAMES]) { GET: Admin => requests::list as untraced }
    "/nomad/debug/requests/{name}" { GET: Admin => requests::steps as untraced }
    "/nomad/debug/actors".query(&[actors::NodeQuery::NAMES]) { GET: Admin => actors::actors as untraced }
    "/nomad/debug/actors/{name}/kill".query(&[actors::NodeQuery::NAMES]) { POST: AdminChange => actors::kill }
    "/healthz".any_query() { GET: Probe => status::healthz as untraced }
    "/readyz".any_query() { GET: Probe => status::readyz as untraced }
    "/nomad/openapi.json" { GET: Public => openapi::document as untraced }

    // The paths that exchange an object as JSON.
    "/nomad/storage/put".body(Object) { POST: WRITE => compat::put }
    "/nomad/storage/update".body(Object) { PUT: WRITE => compat::update }
    "/nomad/storage/delete/{id}" { DELETE: DELETE => compat::delete }
    "/nomad/storage/get/health".any_query() { GET: Public => status::storage_health }
    "/nomad/storage/get/peer-ledger".query(&[listing::LedgerQuery::NAMES]) { GET: READ => listing::peer_ledger }
    "/nomad/storage/get/object-ledger".query(&[listing::LedgerQuery::NAMES]) { GET: READ => listing::object_ledger }
    "/nomad/group-storage/fast-put".body(Object) { POST: WRITE => compat::fast_put }
    "/nomad/group-storage/safe-put".body(Object) { POST: WRITE => compat::safe_put }
    "/nomad/group-storage/fast-get/{id}" { GET: READ => compat::fast_get }
    "/nomad/group-storage/parallel-get/{id}" { GET: READ => compat::parallel_get }
    "/nomad/group-storage/safe-get/{id}" { GET: READ => compat::safe_get }
    "/nomad/overlay-storage/put".body(Object) { POST: WRITE => compat::overlay_put }
    "/nomad/overlay-storage/get/{id}" { GET: READ => compat::overlay_get }
}

routes! {
    ALIASES:

    // The standard writes the landing page with a final slash.
    "/nomad/v1/ogc/".query(&[ogc::FormatQuery::NAMES, AntimeridianQuery::NAMES]) { GET: Credential => ogc::landing_page }
}

routes! {
    DEMO:

    "/nomad/demo/nodes" { GET: Credential => demo::nodes as untraced }
    "/nomad/demo/nodes/{name}/kill" { POST: AdminChange => demo::kill }
    "/nomad/demo/nodes/{name}/restart" { POST: AdminChange => demo::restart }
    "/nomad/demo/groups" { POST: AdminChange => demo::add_group }
    "/nomad/demo/players/{name}" { POST: AdminChange => demo::admit_player }
    "/nomad/demo/crowd" {
        POST: AdminChange => demo::set_crowd,
        DELETE: AdminChange => demo::set_crowd,
    }
}

routes! {
    #[cfg(feature = "web")]
    PAGES:

    "/nomad/demo/{file}".any_query() { GET: Public => demo::file as untraced }
    "/nomad/world".any_query() { GET: Public => pages::console as untraced }
    "/nomad/follow".any_query() { GET: Public => pages::follow as untraced }
    "/nomad/console/{file}".any_query() { GET: Public => console_files::file as untraced }
    "/swagger/{file}".any_query() { GET: Public => swagger::swagger as untraced }
    "/nomad/swagger-ui/{file}".any_query() { GET: Public => swagger::swagger_under_nomad as untraced }
    "/swagger".any_query() { GET: Public => swagger::to_swagger as untraced }
    "/nomad/swagger-ui".any_query() { GET: Public => swagger::to_swagger as untraced }
    "/".any_query() { GET: Public => pages::root as untraced }
}

#[cfg(not(feature = "web"))]
static PAGES: &[Route] = &[];

pub fn all() -> impl Iterator<Item = &'static Route> {
    API.iter().chain(ALIASES).chain(DEMO).chain(PAGES)
}
