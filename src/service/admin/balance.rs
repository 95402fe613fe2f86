//! The loads of the groups, and an operator's view and settings of balancing.

use std::{collections::BTreeMap, sync::Arc};

use nomad_core::{
    balance::{Assessment, BALANCED_GROUPS_MAX, BalanceFloor, BalanceMode, GroupLoad},
    home::GroupName,
    network::{
        command::NetworkCommand,
        status::{NetworkError, NetworkStatus},
    },
};

use crate::{AdminCall, ServiceError};

/// The state of balancing, as one node finds it.
#[derive(Debug)]
pub struct BalanceReport {
    pub network: Arc<NetworkStatus>,
    /// Those of the groups that have responded.
    pub loads: BTreeMap<GroupName, GroupLoad>,
    pub assessment: Assessment,
}

impl AdminCall<'_> {
    /// Asks the groups for their loads, and judges them as the balancer does.
    pub async fn balance_report(&self, floor: BalanceFloor) -> BalanceReport {
        let network = self.call.service.map.network();
        let groups = match &network.table {
            Some(table) => {
                let live = table.live_groups().map(|(group, _)| group);
                live.filter(|it| !network.unreachable.contains_key(*it))
                    .take(BALANCED_GROUPS_MAX)
                    .cloned()
                    .collect()
            }
            None => Vec::from_iter(
                self.call.service.view.load().group().map(|own| own.name.as_str().into()),
            ),
        };
        let loads = self.call.service.group.load.loads_of(groups, 0).await;
        BalanceReport { assessment: Assessment::new(&network, &loads, floor), network, loads }
    }

    /// Changes the given settings for the whole network.
    ///
    /// # Errors
    /// There is no network yet, or its root does not respond.
    pub async fn set_balance(
        &self,
        mode: Option<BalanceMode>,
        is_paused: Option<bool>,
    ) -> Result<(), ServiceError> {
        let remote = self.call.service.writes.homes.remote().ok_or(NetworkError::NotJoined)?;
        remote.network.commit(self.call.cx, NetworkCommand::SetBalance { mode, is_paused }).await?;
        Ok(())
    }
}
