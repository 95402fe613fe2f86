//! Endpoints that list the groups of the network.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::{
    backend::Call,
    balance::{LoadStatus, PlanStatus, label_of},
    error::{ApiError, ErrorCode},
    groups::NetworkGroup,
    rest::{
        parsing::json::shorten,
        request::{RestRequest, RestResult},
        response,
    },
    status::PositionStatus,
};
use nomad_core::{
    group::{advert::GroupAdvert, profile::MemberProfile, view::View},
    model::node_id::NodeId,
};
use nomad_service::GroupReports;

/// The groups of a network.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Groups {
    /// The network's id; null if the node's group is standalone or has not joined one yet.
    network: Option<String>,
    /// The version of this node's copy of the network table; 0 without one.
    version: u64,
    /// The group that commits changes to the table. A standalone group is its own root; otherwise
    /// null without a table.
    root: Option<String>,
    /// The wire version that all nodes are known to speak. It rises at the end of an upgrade. Null while
    /// the node has no group, or its group has not joined the network.
    wire_version: Option<u8>,
    /// The node's own group, then the table's others by name, then those that are only advertised.
    /// Groups that have ended are omitted.
    groups: Vec<GroupSummary>,
}

/// A group. The fields that it shares with `NetworkGroup` are described there.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct GroupSummary {
    /// The group's name.
    name: String,
    /// Its label, `node.group.name`.
    label: Option<String>,
    /// `importing`, `active`, `draining`, `ended`, `lost` or `unlisted`.
    state: &'static str,
    /// While it is importing: about how many of its objects it has registered in the directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    imported: Option<u64>,
    /// The number of directory slots that it owns.
    slots: u32,
    /// The id of its super-peer; null during an election, or if it is unknown.
    super_peer: Option<String>,
    /// The same as `memberCount`.
    members: u32,
    /// Number of members.
    member_count: u32,
    /// All its members if it responded; otherwise up to three that the table names. Only the 128
    /// nearest groups are asked.
    nodes: Vec<MemberAddress>,
    /// Maximum number of members; 0 if unknown.
    capacity: u32,
    /// The epoch of its configuration; 0 if unknown.
    epoch: u64,
    /// Its site: the position of its super-peer.
    site: PositionStatus,
    plan: Option<PlanStatus>,
    load: Option<LoadStatus>,
    /// The zones whose loss would stop its safe operations; null if it has no zones, or did not respond.
    critical_zones: Option<Vec<String>>,
    /// False if it does not respond, has ended or is lost.
    reachable: bool,
    /// Since when it has not responded to this node, in Unix milliseconds.
    unreachable_since: Option<u64>,
}

/// A member and the addresses at which it serves clients.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MemberAddress {
    /// The member's id.
    node: String,
    /// Its display name, `node.name`.
    name: Option<String>,
    /// Its zone, `node.zone`.
    zone: Option<String>,
    /// Its REST listener, as `host:port`.
    rest: String,
    /// Its gRPC storage listener, as `host:port`.
    grpc: String,
    /// `alive`, `suspect`, `dead` or `leaving`, as its group sees it; absent if that did not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
}

impl MemberAddress {
    fn new(node: NodeId, rest: &str, grpc: &str, profile: Option<&MemberProfile>) -> Self {
        Self {
            node: node.to_string(),
            name: profile.and_then(|it| it.name.clone()),
            zone: profile.and_then(|it| it.zone.as_deref().map(str::to_owned)),
            rest: rest.to_owned(),
            grpc: grpc.to_owned(),
            state: None,
        }
    }
}

impl GroupSummary {
    /// Describes a group by its own report if there is one, else by the table and its advertisement.
    fn of(
        group: NetworkGroup,
        view: &View,
        known: &GroupReports,
        advert: Option<&GroupAdvert>,
        load: Option<LoadStatus>,
    ) -> Self {
        let NetworkGroup { name, state, slots, member_count, reachable, unreachable_since } = group;
        let entry = known.network.table.as_ref().and_then(|table| table.entry(&name));
        let info = entry.and_then(|entry| entry.info.as_ref());
        let own_site = view.group().filter(|own| own.name == name).map(|own| own.site);
        let site = own_site.or(info.map(|info| info.site)).or(advert.map(|advert| advert.site));
        let (super_peer, member_count, capacity, epoch, nodes) = match known.reports.get(&*name) {
            Some(report) => {
                let members = report.members.iter();
                let nodes = members.map(|it| {
                    let profile = report.details.profiles.get(&it.status.node);
                    let state =
                        if it.status.is_leaving { "leaving" } else { it.status.liveness.as_str() };
                    MemberAddress {
                        state: Some(state),
                        ..MemberAddress::new(it.status.node, &it.rest, &it.storage, profile)
                    }
                });
                let nodes = nodes.collect();
                (report.super_peer(), report.member_count(), report.capacity, report.epoch, nodes)
            }
            None => {
                let contacts = info.iter().flat_map(|info| &info.contacts);
                let advertised_count = advert.filter(|_| info.is_none()).map(|it| it.members);
                (
                    advert.map(|advert| advert.super_peer),
                    advertised_count.unwrap_or(member_count),
                    advert.map_or(0, |advert| advert.capacity),
                    advert.map_or(0, |advert| advert.epoch),
                    contacts
                        .map(|it| MemberAddress::new(it.node, &it.rest, &it.storage, None))
                        .collect(),
                )
            }
        };
        let critical = known.reports.get(&*name).and_then(|it| it.details.critical_zones.as_ref());
        Self {
            imported: known.imported.get(&*name).copied(),
            label: label_of(&name, known),
            plan: PlanStatus::of(&name, &known.network),
            load,
            critical_zones: critical.map(|zones| zones.iter().map(ToString::to_string).collect()),
            name,
            state,
            slots,
            super_peer: super_peer.map(|node| node.to_string()),
            members: member_count,
            member_count,
            nodes,
            capacity,
            epoch,
            site: PositionStatus::of(site.unwrap_or_default()),
            reachable,
            unreachable_since,
        }
    }
}

impl Groups {
    /// Lists all groups, or the one named `only`, even if it has ended.
    async fn known(call: &mut Call, only: Option<&str>) -> Self {
        let known = call.admin().group_reports().await;
        let (backend, network) = (call.backend(), &known.network);
        let view = backend.service.view.load();
        let adverts = (backend.network.known_groups)(view.this.position);
        let own = view.group().map(|own| own.name.as_str());
        let table = network.table.as_deref();
        let is_listed = |name: &str| table.is_some_and(|table| table.entry(name).is_some());
        let advertised = adverts.iter().map(|advert| advert.group.as_str());
        let unlisted = advertised.filter(|name| Some(*name) != own && !is_listed(name));
        let ended = only.filter(|name| table.is_some_and(|table| table.has_ended(name)));
        let mut groups = NetworkGroup::all(&view, network);
        groups.extend(unlisted.chain(ended).map(|name| NetworkGroup::of(name, &view, network)));
        groups.retain(|group| only.is_none_or(|name| group.name == name));
        let adverts: BTreeMap<_, _> = adverts.iter().map(|it| (it.group.as_str(), it)).collect();
        let loads = LoadStatus::of_reports(call, &known);
        let summary = |group: NetworkGroup| {
            let (advert, load) =
                (adverts.get(&*group.name).copied(), loads.get(&*group.name).copied());
            GroupSummary::of(group, &view, &known, advert, load)
        };
        let root = table.map(|table| &**table.root()).or(own.filter(|_| !view.is_federated()));
        let standalone = view.group().filter(|_| !view.is_federated()).map(|it| it.wire_version());
        Self {
            wire_version: table
                .map(|table| table.header.wire_version)
                .or(standalone)
                .map(|it| it.0),
            network: table.map(|table| table.network().to_string()),
            version: table.map_or(0, |table| table.version().number),
            root: root.map(str::to_owned),
            groups: groups.into_iter().map(summary).collect(),
        }
    }
}

/// Lists the groups of the network, with their states, directory slots and members.
///
/// A group stays listed, whether it responds or not, until it has ended. The loads are null unless the
/// caller may read all objects.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/groups", operation_id = "listGroups", tag = "node",
    responses((status = 200, description = "The groups", body = Groups))
))]
pub async fn groups(call: &mut Call, _: &RestRequest) -> RestResult {
    Ok(response::ok(&Groups::known(call, None).await))
}

/// Returns one group, as a list with one element.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/groups/{name}", operation_id = "getGroup", tag = "node",
    params(("name" = String, Path, description = "The group's name", min_length = 1)),
    responses((status = 200, description = "The group", body = Groups), (status = 400), (status = 404))
))]
pub async fn group(call: &mut Call, request: &RestRequest) -> RestResult {
    let name = request.name()?;
    let known = Groups::known(call, Some(&name)).await;
    if known.groups.is_empty() {
        let name = shorten(&name);
        let detail =
            format!("this node knows no group {name:?}; GET /nomad/v1/groups lists the known ones");
        return Err(ApiError::new(ErrorCode::NotFound, detail));
    }
    Ok(response::ok(&known))
}
