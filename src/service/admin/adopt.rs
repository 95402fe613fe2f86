//! Declares a group permanently lost, so that other groups adopt its objects (network rule 8).

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use crate::{AdminCall, LossRefusal, RemoteGroups, ServiceError};
use nomad_actors::handles::network::is_group_reachable;
use nomad_core::{
    home::{
        GroupName,
        holder_message::{HolderRequest, HolderResponse, INVENTORY_NODES_MAX},
        inventory::HomeInventory,
    },
    model::time::UnixMs,
    network::status::NetworkError,
};

/// The time after which the group counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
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
}

impl AdminCall<'_> {
    /// Declares `group` lost, together with `others`, and reports what remains of `group`. After
    /// the declaration, each of their objects is adopted by the first group that is asked for it.
    /// Idempotent.
    ///
    /// # Errors
    /// See [`LossRefusal`] and [`NetworkError`]. Either all the groups are declared lost or none.
    pub async fn adopt_groups(
        &mut self,
        group: &GroupName,
        others: &[GroupName],
    ) -> Result<GroupLoss, ServiceError> {
        let groups: Vec<_> = [group].into_iter().chain(others).cloned().collect();
        let remote = self.check_adoptable(group)?;
        others.iter().try_for_each(|other| self.check_adoptable(other).map(drop))?;
        // Count first: adoption starts with the declaration, and changes the copies' home.
        let (inventory, counted) = collect_inventory(remote, group).await;
        let table = match remote.network.declare_lost(self.call.cx, groups).await {
            Err(NetworkError::Reachable { group }) => Err(LossRefusal::Reachable { group })?,
            declared => declared?,
        };
        Ok(GroupLoss { since: table.lost_at(group), inventory, counted })
    }

    /// Reports what would remain of a group that is declared lost, and changes nothing.
    ///
    /// # Errors
    /// See [`LossRefusal`].
    pub async fn count_loss(&mut self, group: &GroupName) -> Result<GroupLoss, ServiceError> {
        let remote = self.check_adoptable(group)?;
        let since = remote.network.status().table.as_ref().and_then(|table| table.lost_at(group));
        let cx = self.call.context_within(PROBE_TIMEOUT);
        let probe =
            async { since.is_none() && is_group_reachable(&remote.groups, cx, group).await };
        let (is_reachable, (inventory, counted)) =
            tokio::join!(probe, collect_inventory(remote, group));
        if is_reachable {
            return Err(LossRefusal::Reachable { group: Arc::clone(group) }.into());
        }
        Ok(GroupLoss { since, inventory, counted })
    }

    /// Refuses a group that this node knows cannot be declared lost.
    fn check_adoptable(&self, group: &GroupName) -> Result<&RemoteGroups, LossRefusal> {
        let view = self.call.service.view.load();
        if view.is_member_of(group) {
            return Err(LossRefusal::OwnGroup { group: Arc::clone(group) });
        }
        let is_known = match &self.call.service.map.network().table {
            Some(table) => table.is_live(group) || table.lost_at(group).is_some(),
            // The first table may be waiting for that very group.
            None => view.is_federated(),
        };
        let remote = self.call.service.writes.homes.remote().filter(|_| is_known);
        remote.ok_or_else(|| LossRefusal::Unknown { group: Arc::clone(group) })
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
