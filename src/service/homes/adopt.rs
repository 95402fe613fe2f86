//! Declares a group lost for good, so that its objects are taken over by other groups (home rules 11 to 13).

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use thiserror::Error;

use super::RemoteGroups;
use crate::{ServiceCall, ServiceError};
use nomad_actors::losses::is_group_reachable;
use nomad_core::{
    home::{
        GroupName,
        holder_message::{HolderRequest, HolderResponse, INVENTORY_NODES_MAX},
        inventory::HomeInventory,
    },
    model::time::UnixMs,
};
use nomad_runtime::RequestContext;

/// How long the group has to answer before it is taken for silent.
const PROBE_TIMEOUT_US: u64 = 4_000_000;
/// How long a node may take to say that it is there.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node may take to count what it holds.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long other nodes have to hear that a group is lost, before whoever has declared it is answered.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(3);

/// What is left of a group that is lost, or would be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLoss {
    /// When it was declared lost; `None` = it is not.
    pub since: Option<UnixMs>,
    /// What other nodes have of its objects.
    pub inventory: HomeInventory,
    /// How many nodes have counted, and how many were asked.
    pub counted: (usize, usize),
    /// How many nodes have not heard yet that the group is lost. They are told as soon as they answer.
    pub not_notified: usize,
}

/// Why a group is not declared lost.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LossRefusal {
    /// It is the group of the node that is asked.
    #[error(
        "{group} is the group of this node, so it is not lost; ask a node of another group, or take members out with `nomad leave`"
    )]
    OwnGroup {
        /// The group.
        group: GroupName,
    },
    /// It is there.
    #[error(
        "{group} answers, so it is not lost: its objects can be read and changed through any node. To give it up, take its members out \
         with `nomad leave` first"
    )]
    Reachable {
        /// The group.
        group: GroupName,
    },
    /// No node has heard of it.
    #[error(
        "no node knows a group {group}, nor any object of it; `nomad locate ID` names the group of an object, and a request that \
         fails names the group that does not answer"
    )]
    Unknown {
        /// The name.
        group: GroupName,
    },
    /// There is no other group.
    #[error("this node knows of no group but its own, and of no object that lives elsewhere")]
    Standalone,
    /// It could not be written down.
    #[error("the group is not declared lost: {reason}")]
    NotDeclared {
        /// Why.
        reason: String,
    },
}

impl ServiceCall {
    /// Declares a group lost, or only counts what would be left of it. Once it is declared, its objects are taken over by whichever group
    /// is asked for them first. Done twice it does what it does once.
    ///
    /// # Errors
    /// When the group is not lost, or not known, or it cannot be written down.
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
        let since = remote.lost_groups.store.watch().borrow().lost_at(group);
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
        let declared = remote.lost_groups.declare(group, NOTIFY_TIMEOUT).await;
        let not_notified = declared.map_err(|reason| LossRefusal::NotDeclared { reason })?;
        let since = remote.lost_groups.store.watch().borrow().lost_at(group);
        Ok(GroupLoss { since, inventory, counted, not_notified })
    }
}

/// Asks all nodes that answer what they have of a group's objects. Returns how many of how many have counted.
async fn collect_inventory(
    remote: &RemoteGroups,
    group: &GroupName,
) -> (HomeInventory, (usize, usize)) {
    let known_peers = Arc::clone(&remote.holders.known_peers().borrow());
    let nodes: Vec<_> = known_peers.all().take(INVENTORY_NODES_MAX).collect();
    // To tell nothing is the shortest question.
    let pings = nodes.iter().map(async |node| {
        let request = HolderRequest::Losses(Vec::new());
        remote.holders.ask(*node, request, PING_TIMEOUT).await.is_ok().then_some(*node)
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
