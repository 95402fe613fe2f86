//! Sends revocations to other nodes, and compares lists with them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all, stream};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::{debug, warn};

use super::{PeerResponse, REQUEST_TIMEOUT, RevocationStore, RevocationsMsg};
use crate::{
    network_table::TableStore,
    rpc::{group_client::GroupClient, handler},
    shared::group_view::GroupView,
};
use nomad_core::{
    home::GroupName,
    model::{node_id::NodeId, time::UnixMs},
    revocation::{Revocation, RevocationError, RevocationRequest, RevocationResponse},
};
use nomad_ports::PeerTransport;
use nomad_runtime::{ActorSystem, RequestContext};

/// The interval of anti-entropy.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a node that has started waits for a group, and then for its members' lists, before it
/// goes by its own.
const GROUP_WAIT: Duration = Duration::from_secs(15);
const LISTS_WAIT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);
const CHANGE_POLL: Duration = Duration::from_millis(200);
const GROUPS_IN_FLIGHT_MAX: usize = 64;

/// The result of a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RevocationReceipt {
    /// Credentials that were issued until then are refused.
    pub at: UnixMs,
    /// The members of this node's group that have it on disk: a majority.
    pub nodes: u32,
    pub members: u32,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct RevocationPeers {
    pub system: ActorSystem,
    pub store: Arc<RevocationStore>,
    pub view: GroupView,
    pub transport: Arc<dyn PeerTransport>,
    /// The way to other groups, and their names.
    pub remote: Option<(GroupClient, Arc<TableStore>)>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Peer {
    Member(NodeId),
    Group(GroupName),
}

impl RevocationPeers {
    /// Stores a new revocation on this node and on the other members.
    pub(super) async fn store_in_group(
        &self,
        entry: Revocation,
    ) -> Result<RevocationReceipt, RevocationError> {
        let (at, members) = (entry.1, self.members().len() as u32 + 1);
        let entries = vec![entry];
        let ((_, stored), others) =
            futures::join!(self.store.merge(entries.clone()), self.send_to_members(entries));
        let stored = stored.inspect_err(|error| warn!("{error}"));
        match others + u32::from(stored.is_ok()) {
            nodes if 2 * nodes > members => Ok(RevocationReceipt { at, nodes, members }),
            nodes => Err(RevocationError::Unconfirmed { nodes, members }),
        }
    }

    /// Returns the number of members that have stored the entries.
    pub(super) async fn send_to_members(&self, entries: Vec<Revocation>) -> u32 {
        if entries.is_empty() {
            return 0;
        }
        let request = RevocationRequest::Exchange { entries, bucket: None };
        let sent = self.members().into_iter().map(|member| self.ask(member, &request));
        join_all(sent).await.iter().filter(|response| response.is_ok()).count() as u32
    }

    pub(super) async fn send_to_groups(&self, entries: Vec<Revocation>) {
        let request = RevocationRequest::Exchange { entries, bucket: None };
        let sent = stream::iter(self.groups()).map(|group| self.ask(group, &request));
        sent.buffer_unordered(GROUPS_IN_FLIGHT_MAX).count().await;
    }

    pub(super) async fn run_anti_entropy(self, is_current: watch::Sender<bool>) {
        let mut views = self.view.watch();
        let _ = timeout(GROUP_WAIT, views.wait_for(|()| self.view.load().group().is_some())).await;
        let _ = timeout(LISTS_WAIT, self.catch_up()).await;
        is_current.send_replace(true);
        loop {
            let surroundings = self.surroundings();
            let group = self.pick(self.groups()).filter(|_| self.view.load().state.leads());
            let peers = self.pick(self.members()).into_iter().chain(group);
            join_all(peers.map(|peer| self.reconcile(peer))).await;
            // A node that joins a group, or a group that joins a network, compares at once.
            let changed = async {
                while self.surroundings() == surroundings {
                    sleep(CHANGE_POLL).await;
                }
            };
            let _ = timeout(INTERVAL, changed).await;
        }
    }

    /// Returns the group's epoch, and whether the node knows of other groups.
    fn surroundings(&self) -> (u64, bool) {
        let table = self.remote.as_ref().and_then(|(_, tables)| tables.status().table.clone());
        (self.view.load().epoch(), table.is_some_and(|table| table.groups().len() > 1))
    }

    /// Compares with a majority of the members, of which one has each confirmed revocation.
    async fn catch_up(&self) {
        let mut compared = BTreeSet::new();
        loop {
            let mut members = self.members();
            let needed = members.len().div_ceil(2);
            members.retain(|member| !compared.contains(member));
            let reconcile = |member: Peer| async { (self.reconcile(member.clone()).await, member) };
            let mut results: stream::FuturesUnordered<_> =
                members.into_iter().map(reconcile).collect();
            while compared.len() < needed
                && let Some((is_done, member)) = results.next().await
            {
                compared.extend(is_done.then_some(member));
            }
            if compared.len() >= needed {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Makes this node's list and a peer's equal. Returns whether that succeeded.
    async fn reconcile(&self, peer: Peer) -> bool {
        let result = self.exchange(&peer).await;
        result.inspect_err(|error| debug!(?peer, error, "cannot compare revocations")).is_ok()
    }

    async fn exchange(&self, peer: &Peer) -> Result<(), String> {
        let unexpected = || "unexpected response".to_owned();
        let compare = RevocationRequest::Compare { digest: self.store.current().digest() };
        let RevocationResponse::Digests(digests) = self.ask(peer.clone(), &compare).await? else {
            return Err(unexpected());
        };
        // Merged at the end, so that a long list is written once.
        let (list, mut received, mut result) = (self.store.current(), Vec::new(), Ok(()));
        for bucket in list.differing(&digests) {
            let request =
                RevocationRequest::Exchange { entries: list.bucket(bucket), bucket: Some(bucket) };
            match self.ask(peer.clone(), &request).await {
                Ok(RevocationResponse::Stored(entries)) => received.extend(entries),
                other => {
                    result = other.and(Err(unexpected()));
                    break;
                }
            }
        }
        let (new, stored) = self.store.merge(received).await;
        if matches!(peer, Peer::Group(_)) {
            // The members get any others by anti-entropy.
            self.send_to_members(new.into_iter().take(super::ENTRIES_MAX).collect()).await;
        }
        result.and(stored)
    }

    async fn ask(&self, peer: Peer, request: &RevocationRequest) -> PeerResponse {
        let deadline = self.system.clock.monotonic().plus_us(REQUEST_TIMEOUT.as_micros() as u64);
        let cx = RequestContext { deadline: Some(deadline), ..RequestContext::default() };
        match (peer, &self.remote) {
            (Peer::Member(node), _) => {
                let transport = &self.transport;
                handler::ask::<RevocationsMsg>(transport, node, cx.trace, request, REQUEST_TIMEOUT)
                    .await?
            }
            (Peer::Group(group), Some((groups, _))) => {
                groups.ask(cx, &group, request).await.map_err(|error| error.to_string())
            }
            (Peer::Group(group), None) => Err(format!("there is no way to {group}")),
        }
    }

    /// Returns the other members.
    fn members(&self) -> Vec<Peer> {
        let view = self.view.load();
        let others = view.members().filter(|member| member.node != view.this.node);
        others.map(|member| Peer::Member(member.node)).collect()
    }

    /// Returns the other live groups.
    fn groups(&self) -> Vec<Peer> {
        let view = self.view.load();
        let table = self.remote.as_ref().and_then(|(_, tables)| tables.status().table.clone());
        let groups = table.iter().flat_map(|table| table.live_groups()).map(|(group, _)| group);
        let others = groups.filter(|group| view.group().is_some_and(|own| *own.name != ***group));
        others.cloned().map(Peer::Group).collect()
    }

    fn pick(&self, peers: Vec<Peer>) -> Option<Peer> {
        let index = (self.system.entropy.next_u64() as usize).checked_rem(peers.len())?;
        peers.into_iter().nth(index)
    }
}
