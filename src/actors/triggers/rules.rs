//! Spreads the rules to all nodes, and keeps them on disk (trigger rule 2).

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{Peer, TriggerPeers, records};
use nomad_core::{
    model::{hlc::HybridClock, object::Version, wire::Feature},
    trigger::{DispatcherEvent, Rule, RuleSet, TriggerError, TriggerRequest, TriggerResponse},
};

/// The interval of anti-entropy.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a member waits for another's rules before it goes by its own. Changes wait meanwhile, so this is
/// less than the time of a round.
const FIRST_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const CHANGE_POLL: Duration = Duration::from_millis(200);

impl TriggerPeers {
    fn rules(&self) -> RuleSet {
        self.catalog.with(|catalog| catalog.rules().clone())
    }

    /// Puts rules in force, and writes all. Returns whether they are on disk. If not, the next merge writes again.
    async fn merge(&self, rules: Vec<Arc<Rule>>) -> bool {
        if !rules.is_empty() {
            let now = self.system.clock.wall();
            let changed = self.catalog.update(|catalog| catalog.merge(rules, Some(now)));
            if !changed.is_empty() {
                self.changes.send_replace(());
                self.catalog.notify(DispatcherEvent::Rules(changed));
            }
        }
        let (mut stored, rules) = (self.stored.lock().await, self.rules());
        let all: Vec<_> = rules.all().cloned().collect();
        if !all.is_empty() && *stored != Some(rules.digest()) {
            let written =
                records::write(&*self.store, vec![records::put(records::RULES.into(), &all)]).await;
            *stored = written
                .inspect_err(|error| warn!(%error, "cannot store the triggers"))
                .ok()
                .map(|()| rules.digest());
            return stored.is_some();
        }
        true
    }

    /// Returns `None` if rules were sent and are not on disk.
    pub(super) async fn serve_exchange(
        &self,
        rules: Vec<Arc<Rule>>,
        digest: u64,
    ) -> Option<TriggerResponse> {
        let is_query = rules.is_empty();
        let (is_stored, own) = (self.merge(rules).await, self.rules());
        let rules = (own.digest() != digest).then(|| own.all().cloned().collect());
        let is_ready =
            own.all().next().is_some() || !self.catalog.with(|catalog| catalog.lacks_rules);
        (is_stored || is_query).then(|| TriggerResponse {
            is_ready,
            rules,
            ..TriggerResponse::default()
        })
    }

    /// Makes this node's rules and a peer's equal. Returns whether the peer knew the network's.
    async fn exchange(&self, peer: &Peer) -> Result<bool, String> {
        let request = TriggerRequest::Exchange { rules: Vec::new(), digest: self.rules().digest() };
        let TriggerResponse { is_ready, rules, .. } = self.ask(peer, &request).await?;
        if let Some(theirs) = rules {
            self.merge(theirs.clone()).await;
            let own = self.rules();
            let rules: Vec<_> = own.all().filter(|rule| !theirs.contains(rule)).cloned().collect();
            if !rules.is_empty() {
                self.ask(peer, &TriggerRequest::Exchange { rules, digest: own.digest() }).await?;
            }
        }
        Ok(is_ready)
    }

    /// Exchanges the rules with peers. Returns whether a majority of the members is among those that responded.
    pub(super) async fn reconcile(&self, peers: Vec<Peer>) -> bool {
        let results = join_all(peers.iter().map(|peer| self.exchange(peer))).await;
        let responded = peers
            .iter()
            .zip(results)
            .filter(|(peer, it)| matches!(peer, Peer::Member(_)) && it.is_ok());
        2 * responded.count() > self.view.load().members().count()
    }

    /// Makes a rule from the newest ones, and spreads it. `make` gets a new version.
    pub async fn change(
        &self,
        make: impl FnOnce(&RuleSet, Version) -> Result<Rule, TriggerError>,
    ) -> Result<Arc<Rule>, TriggerError> {
        let _turn = self.changing.lock().await;
        if !self.reconcile(self.network()).await {
            return Err(TriggerError::NoMajority);
        }
        let (rules, tag) = (self.rules(), self.view.load().this.node.tag());
        let mut clock = HybridClock::new(tag, rules.all().map(|rule| rule.version).max());
        let rule = Arc::new(make(&rules, clock.tick(self.system.clock.wall()))?);
        let is_stored = self.merge(vec![Arc::clone(&rule)]).await;
        (self.reconcile(self.network()).await && is_stored)
            .then_some(rule)
            .ok_or(TriggerError::Unconfirmed)
    }

    /// Asks for the rules once. After that, only a node that has some sends any message.
    pub(super) async fn run_anti_entropy(self) {
        let (mut views, mut changes) = (self.view.watch(), self.changes.subscribe());
        let _ = views.wait_for(|()| self.view.load().group().is_some()).await;
        let _ = timeout(FIRST_EXCHANGE_TIMEOUT, self.catch_up()).await;
        self.catalog.update(|catalog| catalog.lacks_rules = false);
        let _ = changes.wait_for(|()| self.catalog.read().is_some()).await;
        let mut known = Vec::new();
        loop {
            // A peer that was away, or is new, gets them at once.
            let (peers, digest) = (self.neighbours(), self.rules().digest());
            let mut due: Vec<_> =
                peers.iter().filter(|peer| !known.contains(*peer)).cloned().collect();
            due.extend(self.pick(peers.clone()));
            known = peers;
            self.reconcile(due).await;
            if self.rules().digest() != digest {
                self.reconcile(self.members()).await;
            }
            let changed = async {
                while self.neighbours() == known {
                    sleep(CHANGE_POLL).await;
                }
            };
            let _ = timeout(INTERVAL, changed).await;
        }
    }

    /// Returns the members and, for the super-peer, the other groups.
    fn neighbours(&self) -> Vec<Peer> {
        let view = self.view.load();
        match view.group().is_some_and(|table| table.wire_version().supports(Feature::Triggers)) {
            true if view.state.leads() => self.network(),
            true => self.members(),
            false => Vec::new(),
        }
    }

    async fn catch_up(&self) {
        loop {
            let (view, network) =
                (self.view.load_full(), self.remote.as_ref().map(|(_, it)| it.status()));
            let Some(table) =
                view.group().filter(|table| table.wire_version().supports(Feature::Triggers))
            else {
                return;
            };
            let others = view
                .members()
                .filter(|it| it.node != view.this.node)
                .map(|it| Peer::Member(it.node));
            let peers: Vec<_> = others.take(3).chain(self.pick(self.groups())).collect();
            let is_joining = table.configuration().is_federated()
                && network.is_some_and(|it| it.table.is_none());
            let mut results: FuturesUnordered<_> =
                peers.iter().map(|peer| self.exchange(peer)).collect();
            // After a cold start, all may be waiting, and none has any rules.
            let mut has_asked_all = !is_joining;
            while let Some(result) = results.next().await {
                if result == Ok(true) {
                    return;
                }
                has_asked_all &= result.is_ok();
            }
            if has_asked_all {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn pick(&self, peers: Vec<Peer>) -> Option<Peer> {
        let index = (self.system.entropy.next_u64() as usize).checked_rem(peers.len())?;
        peers.into_iter().nth(index)
    }
}
