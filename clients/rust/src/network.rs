//! Keeps a client in the network that it first reached. clients/README.md has the rules.

use std::{collections::HashSet, sync::Arc, time::Duration};

use http::Method;
use parking_lot::Mutex;
use serde::Deserialize;

use crate::{
    transport::{BoxError, Connector, Request, Transport},
    wire::Groups,
};

/// Ends the check of a connection that the pool completes after its attempt has ended.
const CHECK_LIMIT: Duration = Duration::from_secs(60);

/// What the last list of nodes said.
#[derive(Debug, Default)]
pub(crate) struct Network(Mutex<Listed>);

#[derive(Debug, Default)]
struct Listed {
    node_ids: HashSet<String>,
    /// The node ids, group names and network id. Each alone may change.
    identifiers: HashSet<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Health {
    node_id: String,
}

impl Network {
    /// Records a list of nodes, unless it is empty or that of another network.
    pub fn accept(&self, list: &Groups) -> bool {
        let groups = list.groups.iter().filter(|group| !group.nodes.is_empty());
        let members = groups.clone().flat_map(|group| &group.nodes);
        let node_ids: HashSet<_> = members.map(|member| member.node.clone()).collect();
        if node_ids.is_empty() {
            return false;
        }
        let names = groups.map(|group| &group.name);
        let identifiers = node_ids.iter().chain(names).chain(&list.network).cloned().collect();
        let mut listed = self.0.lock();
        if !listed.identifiers.is_empty() && listed.identifiers.is_disjoint(&identifiers) {
            tracing::warn!("a given address now leads to another network; create a new client");
            return false;
        }
        *listed = Listed { node_ids, identifiers };
        true
    }

    /// Returns a connector that connects only while its address leads to a listed node.
    pub fn restrict(self: &Arc<Self>, connector: Connector) -> Connector {
        let network = Arc::clone(self);
        connector
            .clone()
            .with_check(Arc::new(move || Box::pin(Arc::clone(&network).check(connector.clone()))))
    }

    async fn check(self: Arc<Self>, connector: Connector) -> Result<(), BoxError> {
        // A pooled connection could lead to the former owner of the address.
        let transport = Transport::new(connector, "");
        let response = transport.send(&Request::new(Method::GET, "/healthz"), CHECK_LIMIT).await?;
        let Health { node_id } = response.json()?;
        match self.0.lock().node_ids.contains(&node_id) {
            true => Ok(()),
            false => Err("the address leads to no known node of this client's network".into()),
        }
    }
}
