//! Declares a group permanently lost, so that other groups adopt its objects (home rules 11 to 13).

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use thiserror::Error;

use super::RemoteGroups;
use crate::{ServiceCall, ServiceError};
use nomad_actors::network_table::is_group_reachable;
use nomad_core::{
    home::{
        GroupName,
        holder_message::{HolderRequest, HolderResponse, INVENTORY_NODES_MAX},
        inventory::HomeInventory,
    },
    model::time::UnixMs,
};
use nomad_runtime::RequestContext;

/// The time after which the group counts as unreachable.
const PROBE_TIMEOUT_US: u64 = 4_000_000;
/// The timeout of a ping to a node.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of a node's inventory.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(5);

/// The report on a group that is declared lost, or would be in a dry run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLoss {
    /// The time of the declaration; `None` if there is none.
    pub since: Option<UnixMs>,
    /// Counts of its objects that other nodes know of.
    pub inventory: HomeInventory,
    /// The number of nodes that reported an inventory, and the number asked.
    pub counted: (usize, usize),
    /// The number of nodes not yet notified of the loss. Each is notified as soon as it responds.
    pub not_notified: usize,
}

/// A refusal to declare a group lost.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LossRefusal {
    /// The group is this node's own.
    #[error(
        "{group} is this node's own group, so it is not lost; ask a node of another group, or \
         remove members with `nomad leave`"
    )]
    OwnGroup { group: GroupName },
    /// The group still responds.
    #[error(
        "{group} responds, so it is not lost: its objects can be read and changed through any node. \
         To give it up, first remove its members with `nomad leave`"
    )]
    Reachable { group: GroupName },
    /// No node knows the group.
    #[error(
        "no node knows a group {group} or any object of it; `nomad locate ID` shows an object's \
         group, and the error of a failed request names the unreachable group"
    )]
    Unknown { group: GroupName },
    /// There is no other group.
    #[error("this node knows no other group, and no object that lives in one")]
    Standalone,
    /// The declaration could not be persisted.
    #[error("the group is not declared lost: {reason}")]
    NotDeclared { reason: String },
}

impl ServiceCall {
    /// Declares a group lost; with `dry_run`, only counts what remains of it. After the
    /// declaration, each of its objects is adopted by the first group that is asked for it.
    /// Idempotent.
    ///
    /// # Errors
    /// See [`LossRefusal`].
    pub async fn adopt_group(
        &mut self,
        group: &GroupName,
        dry_run: bool,
    ) -> Result<GroupLoss, ServiceError> {
        let homes = self.service.writes.homes.clone();
        let own = homes.view.load().group().map(|table| table.name.clone());
        if own.as_deref() == Some(&**group) {
            return Err(LossRefusal::OwnGroup { group: Arc::clone(group) }.into());
        }
        let Some(remote) = homes.remote.get() else { return Err(LossRefusal::Standalone.into()) };
        let since = remote.network.status().table.as_ref().and_then(|table| table.lost_at(group));
        let deadline = self.service.system.clock.monotonic().plus_us(PROBE_TIMEOUT_US);
        let deadline = self.cx.deadline.map_or(deadline, |own| own.min(deadline));
        let cx = RequestContext { deadline: Some(deadline), ..self.cx };
        let (is_reachable, (inventory, counted)) = tokio::join!(
            is_group_reachable(&remote.groups, cx, group),
            collect_inventory(remote, group)
        );
        if since.is_none() && is_reachable {
            return Err(LossRefusal::Reachable { group: Arc::clone(group) }.into());
        }
        if since.is_none() && inventory.is_empty() && !remote.groups.has_contacts(group) {
            return Err(LossRefusal::Unknown { group: Arc::clone(group) }.into());
        }
        if dry_run {
            return Ok(GroupLoss { since, inventory, counted, not_notified: 0 });
        }
        let declared = remote.network.declare_lost(self.cx, vec![Arc::clone(group)]).await;
        let table =
            declared.map_err(|error| LossRefusal::NotDeclared { reason: error.to_string() })?;
        let (since, not_notified) = (table.lost_at(group), 0);
        Ok(GroupLoss { since, inventory, counted, not_notified })
    }
}

/// Collects an inventory of a group's objects from all reachable nodes. Also returns how many nodes
/// reported, and how many were asked.
async fn collect_inventory(
    remote: &RemoteGroups,
    group: &GroupName,
) -> (HomeInventory, (usize, usize)) {
    let known_peers = Arc::clone(&remote.holders.known_peers().borrow());
    let nodes: Vec<_> = known_peers.all().take(INVENTORY_NODES_MAX).collect();
    // Surviving members of the group hold none of its copies.
    let pings = nodes.iter().map(async |node| {
        let response = remote.holders.ask(*node, HolderRequest::Ping, PING_TIMEOUT).await;
        matches!(response, Ok(HolderResponse::Pong { group: own }) if own.as_ref() != Some(group))
            .then_some(*node)
    });
    let among: Vec<_> = join_all(pings).await.into_iter().flatten().collect();
    let asked = among.iter().map(|node| {
        let request = HolderRequest::Inventory { group: Arc::clone(group), among: among.clone() };
        remote.holders.ask(*node, request, INVENTORY_TIMEOUT)
    });
    let (mut inventory, mut counted) = (HomeInventory::default(), 0);
    for response in join_all(asked).await {
        if let Ok(HolderResponse::Inventory(part)) = response {
            inventory.add(&part);
            counted += 1;
        }
    }
    (inventory, (counted, nodes.len()))
}
