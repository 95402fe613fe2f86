//! Endpoint that declares a group permanently lost, so that other groups adopt its objects.

use serde::Serialize;

use crate::{
    backend::Call,
    listing::group_name,
    rest::{
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::home::inventory::HomeInventory;
use nomad_service::GroupLoss;

parameters! {
    /// How a group is declared lost.
    pub struct AdoptQuery in Query {
        /// Only count the surviving objects.
        "dryRun" => dry_run: Option<bool> = query_flag,
        /// Other groups to declare lost at the same time, separated by commas. Their objects are not counted.
        #[cfg_attr(test, param(pattern = "^[0-9A-Za-z._-]{1,64}(,[0-9A-Za-z._-]{1,64})*$"))]
        "with" => with: Option<String> = query,
    }
}

/// What survives of a lost group, or would in a dry run.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct LostGroup {
    /// The group's name.
    group: String,
    /// When it was declared lost, in Unix milliseconds; null if it has not been.
    lost_since: Option<u64>,
    /// Inventory of its objects on other nodes.
    objects: LostObjects,
    /// Nodes that reported an inventory.
    counted_by: usize,
    /// Nodes that were queried. Those that did not report may belong to the lost group.
    nodes: usize,
    /// Always 0: the loss is in the network table, from which every node learns it.
    untold: usize,
}

/// Counts of a group's objects that other nodes know of.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct LostObjects {
    /// Objects with a published copy.
    copies: u64,
    /// Total size of those copies, in bytes.
    bytes: u64,
    /// Objects whose value only the group has: it was too large to publish, or `overlay.mode` is
    /// `pointer`.
    without_value: u64,
    /// Objects that the group may have but has not published in the last day.
    unpublished: u64,
    /// Deleted objects, which stay deleted.
    deleted: u64,
    /// Whether the counts are lower bounds because counting timed out.
    at_least: bool,
}

impl LostGroup {
    fn of(group: String, loss: &GroupLoss) -> Self {
        let GroupLoss { since, inventory, counted: (counted_by, nodes) } = *loss;
        let HomeInventory { copies, bytes, pointers, unpublished, deleted, is_partial } = inventory;
        let objects = LostObjects {
            copies,
            bytes,
            without_value: pointers,
            unpublished,
            deleted,
            at_least: is_partial,
        };
        Self { group, lost_since: since.map(|at| at.0), objects, counted_by, nodes, untold: 0 }
    }
}

/// Declares a group permanently lost.
///
/// Its objects become writable again through any node: the first group that receives a request for
/// an object adopts its newest published copy. This cannot be undone. Members of the lost group
/// that return join other groups as new members; their objects go to the current homes, or to the
/// lost-and-found if they have changed there since. With `dryRun=true` the call only counts what
/// other nodes have.
///
/// If the network's root group is lost, every group that does not respond must be declared lost in
/// the same call: name the others in `with`. Either all are declared lost or none.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/groups/{group}/adopt", operation_id = "adoptGroup", tag = "node",
    params(
        ("group" = String, Path, description = "The group's name", min_length = 1, max_length = 64, pattern = "^[0-9A-Za-z._-]+$"),
        AdoptQuery,
    ),
    responses(
        (status = 200, description = "What survives of the group", body = LostGroup),
        (status = 400), (status = 404), (status = 412), (status = 503)
    )
))]
pub async fn adopt(call: &mut Call, request: &RestRequest) -> RestResult {
    let group = group_name("group", &request.name()?)?;
    let AdoptQuery { dry_run, with } = AdoptQuery::read(request)?;
    let others = with.iter().flat_map(|names| names.split(','));
    let others: Vec<_> = others.map(|name| group_name("with", name)).collect::<Result<_, _>>()?;
    let loss = match dry_run.unwrap_or(false) {
        true => call.admin().count_loss(&group).await?,
        false => call.admin().adopt_groups(&group, &others).await?,
    };
    Ok(response::ok(&LostGroup::of(group.as_ref().to_owned(), &loss)))
}
