//! The host of the `trigger_rules` actor, which spreads the rules to all nodes, and the changes of rules (trigger
//! rule 2).

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};
use tracing::warn;

use super::{TriggerPeers, records};
use crate::{
    handles::peer_client::PeerClient, messages::replicated_set::SetMsg, replicated_set::SetHost,
    rpc::group_client::LINK,
};
use nomad_core::{
    model::object::Version,
    replicated_set::{Peer, Receipt, ReplicatedSet, SetStatus},
    state_machine::NoResponse,
    trigger::{
        Catalog, DispatcherEvent, RULE_OPTIONS, Rule, RuleExchange, RuleSet, TriggerError,
        TriggerRequest, TriggerResponse,
    },
};
use nomad_runtime::RequestContext;

pub type RulesMsg = SetMsg<RuleSet>;

/// Logs the changed rules that contradict an earlier one (trigger rule 14).
fn report_conflicts(catalog: &Catalog, changed: &[Arc<Rule>]) {
    for rule in catalog.active_rules().filter(|rule| changed.contains(rule)) {
        let (name, subjects) = (rule.short_name(), &rule.spec.subjects);
        if rule.is_renamed() {
            warn!(
                name,
                subjects,
                "two rules with one name and other prefixes have met, so the later one is renamed; take its events or positions, and delete it"
            );
        } else if let Some(earlier) = catalog.overlapping_history(rule) {
            warn!(
                name,
                subjects,
                earlier = earlier.short_name(),
                "two history rules with common subjects have met, and the earlier one records those; delete one"
            );
        }
    }
}

impl SetHost for TriggerPeers {
    type Content = RuleSet;

    fn client(&self) -> &PeerClient {
        &self.client
    }

    fn restore(&self) -> ReplicatedSet<RuleSet> {
        self.catalog.with(|catalog| {
            let joined = catalog.status().joined.clone();
            ReplicatedSet::new(Arc::new(catalog.rules().clone()), joined, RULE_OPTIONS)
        })
    }

    fn publish(&self, rules: Arc<RuleSet>, status: SetStatus) {
        let changed = self.catalog.update(|catalog| catalog.update(&rules, status));
        self.changes.send_replace(());
        if !changed.is_empty() {
            self.catalog.with(|catalog| report_conflicts(catalog, &changed));
            self.catalog.notify(DispatcherEvent::Rules(changed));
        }
    }

    fn store(&self) -> BoxFuture<'static, Result<(), NoResponse>> {
        let written = records::write(&*self.store, self.catalog.with(records::of_catalog));
        let logged =
            written.map(|it| it.inspect_err(|error| warn!(%error, "cannot store the triggers")));
        logged.map(|it| it.map_err(|_| NoResponse)).boxed()
    }

    async fn ask(self, peer: Peer, request: RuleExchange) -> Result<TriggerResponse, NoResponse> {
        self.send(&peer, &TriggerRequest::Exchange(request)).await
    }
}

impl TriggerPeers {
    pub(super) async fn serve_exchange(
        &self,
        request: RuleExchange,
        is_member: bool,
    ) -> Result<TriggerResponse, String> {
        let make = |reply| RulesMsg::PeerRequest { request, is_member, reply };
        let asked = self.rules.ask(&LINK, RequestContext::default(), make).await;
        asked.map_err(|error| error.to_string())?
    }

    /// Spreads rules, or without any compares with all peers. Returns whether a majority of the group has confirmed.
    pub async fn synchronize(&self, entries: Vec<Arc<Rule>>) -> bool {
        let make = |reply| RulesMsg::Synchronize { entries, reply };
        let receipt = self.rules.ask(self.actor.name(), RequestContext::default(), make).await;
        receipt.is_ok_and(Receipt::is_majority)
    }

    /// Makes a rule from the newest ones, and spreads it. `make` gets a new version.
    pub async fn change(
        &self,
        make: impl FnOnce(&RuleSet, Version) -> Result<Rule, TriggerError>,
    ) -> Result<Arc<Rule>, TriggerError> {
        let _turn = self.changing.lock().await;
        if !self.synchronize(Vec::new()).await {
            return Err(TriggerError::NoMajority);
        }
        let rules = self.catalog.with(|catalog| catalog.rules().clone());
        let tag = self.client.view.load().this.node.tag();
        let mut clock = Rule::clock(tag, rules.all().map(|rule| rule.version).max());
        let rule = Arc::new(make(&rules, clock.tick(self.client.system.clock.wall()))?);
        let is_confirmed = self.synchronize(vec![Arc::clone(&rule)]).await;
        is_confirmed.then_some(rule).ok_or(TriggerError::Unconfirmed)
    }
}
