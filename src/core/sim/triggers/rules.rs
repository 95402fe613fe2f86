//! Membership as each node sees it, the replicated set of rules, an admin who changes them, and the reports that
//! show the trigger as ready.

use std::{collections::BTreeMap, sync::Arc};

use rand::{RngExt as _, seq::IteratorRandom};

use super::{SimEvent, TRIGGER, World};
use crate::{
    model::{hlc, object::Version},
    replicated_set::{
        MembershipId, Peer, Receipt, Roster, RosterDigest, SetContent as _, SetEffect, SetEvent,
    },
    sim::kernel::{MS, S, pair},
    state_machine::{NoResponse, StateMachine as _, Ticket},
    trigger::{
        Coverage, DispatcherEvent, QueueStatus, READY_REPORTS, Rule, RuleExchange, RuleSet,
        RuleSpec, TriggerReport,
    },
};

/// Who waits for a call of the replicated set.
pub enum Caller {
    Peer {
        node: usize,
        generation: u64,
        exchange: Ticket,
    },
    /// The admin, before the change.
    Comparison,
    Change(Arc<Rule>),
}

/// The admin's request for the trigger's state.
pub struct Check {
    number: u64,
    asker: usize,
    roster: Roster,
    rule: Arc<Rule>,
    reports: usize,
    pending: usize,
    until: u64,
    report: TriggerReport,
    missing: Vec<String>,
}

impl World {
    pub(super) fn members(&self, group: usize) -> impl Iterator<Item = usize> {
        let is_member =
            move |n: &usize| self.nodes[*n].group == group && self.nodes[*n].incarnation.is_some();
        (0..self.nodes.len()).filter(is_member)
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.nodes[to].process.is_some() && !self.cuts.contains(&pair(from, to))
    }

    /// Lets a node learn the present members and groups.
    pub(super) fn update_roster(&mut self, n: usize) {
        let (own, mut peers) = (self.nodes[n].group, BTreeMap::new());
        let mut digest = RosterDigest::default();
        for m in self.members(own) {
            digest.members += self.nodes[m].incarnation.unwrap() << (8 * m);
            peers.extend((m != n).then(|| (Peer::Member(self.nodes[m].id), self.reaches(n, m))));
        }
        for group in (0..self.groups.len()).filter(|it| self.members(*it).next().is_some()) {
            digest.groups |= 1 << group;
            let is_reachable = self.members(group).any(|m| self.reaches(n, m));
            peers.extend(
                (group != own).then(|| (Peer::Group(group.to_string().into()), is_reachable)),
            );
        }
        let incarnation = self.nodes[n].incarnation.unwrap();
        let roster = Roster {
            membership: Some(MembershipId { group: own.to_string().into(), incarnation }),
            peers,
            is_complete: true,
            leads_group: self.members(own).find(|m| self.reaches(n, *m)) == Some(n),
            leads_network: false,
            replication_factor: 3,
            digest,
        };
        if std::mem::replace(&mut self.process(n).roster, roster.clone()) != roster {
            self.step_rules(n, SetEvent::Roster(roster));
        }
    }

    /// Starts a node. One that is no member needs a running one to admit it, or the root group to list its group.
    pub(super) fn start_or_join(&mut self, n: usize) {
        if self.nodes[n].incarnation.is_some() {
            return self.start(n);
        }
        let group = self.nodes[n].group;
        let admitting = if self.members(group).next().is_some() { group } else { 0 };
        let Some(leader) = self.running_member(admitting) else {
            self.queue.push(self.now + 200 * MS, (n, None, SimEvent::Restart));
            return;
        };
        self.nodes[n].incarnation = Some(self.nodes[n].generation + 1);
        self.count("joins");
        self.update_roster(leader);
        self.start(n);
    }

    fn find(&mut self, from: usize, peer: &Peer) -> usize {
        let candidates: Vec<_> = match peer {
            Peer::Member(id) => return self.nodes.iter().position(|it| it.id == *id).unwrap(),
            Peer::Group(group) => self.members(group.parse().unwrap()).collect(),
        };
        let reachable: Vec<_> =
            candidates.iter().copied().filter(|m| self.reaches(from, *m)).collect();
        reachable.into_iter().choose(&mut self.rng).unwrap_or(candidates[0])
    }

    pub(super) fn step_rules(&mut self, n: usize, event: SetEvent<RuleSet>) {
        let now = self.time();
        for effect in self.process(n).rules.step(now, event, &()) {
            match effect {
                SetEffect::Publish(rules, status) => {
                    self.trace(n, || {
                        format!("has {status:?} {:?}", rules.trigger("t").map(|it| it.state))
                    });
                    let changed = self.process(n).catalog.update(&rules, status);
                    self.post(2 * MS, n, SimEvent::Dispatcher(DispatcherEvent::Rules(changed)));
                    self.start_follower(n);
                }
                SetEffect::Store => {
                    let catalog = &self.process(n).catalog;
                    let event = SimEvent::RulesStored(
                        catalog.rules().all().cloned().collect(),
                        catalog.join_record(),
                    );
                    let within_us = if self.rng.random_bool(0.05) { 500 * MS } else { 5 * MS };
                    self.post(within_us, n, event);
                }
                SetEffect::Send { exchange, peer, request } => {
                    let (to, generation) = (self.find(n, &peer), self.nodes[n].generation);
                    self.send(
                        n,
                        to,
                        SimEvent::RuleRequest { from: n, generation, exchange, request },
                    );
                    let timeout = SetEvent::Response { exchange, response: Err(NoResponse) };
                    self.queue.push(self.now + S, (n, Some(generation), SimEvent::Rules(timeout)));
                }
                SetEffect::Respond { caller, response } => {
                    let Some(Caller::Peer { node, generation, exchange }) =
                        self.process(n).callers.remove(&caller)
                    else {
                        unreachable!("only a peer gets a response")
                    };
                    if self.nodes[node].generation == generation {
                        let response = response.ok_or(NoResponse);
                        self.send(
                            n,
                            node,
                            SimEvent::Rules(SetEvent::Response { exchange, response }),
                        );
                    }
                }
                SetEffect::Synchronized { caller, receipt } => {
                    self.on_synchronized(n, caller, receipt)
                }
            }
        }
        self.plan_tick(n);
    }

    pub(super) fn on_rule_request(
        &mut self,
        n: usize,
        from: usize,
        peer: Caller,
        request: RuleExchange,
    ) {
        let (is_member, sender) =
            (self.nodes[from].group == self.nodes[n].group, self.nodes[from].id);
        if !is_member || self.process(n).roster.peers.contains_key(&Peer::Member(sender)) {
            let caller = Ticket(self.queue.number());
            self.process(n).callers.insert(caller, peer);
            self.step_rules(n, SetEvent::Request { caller, is_member, request });
        }
    }

    fn synchronize(&mut self, n: usize, entries: Vec<Arc<Rule>>, waiting: Option<Caller>) {
        let caller = Ticket(self.queue.number());
        self.process(n).callers.extend(waiting.map(|waiting| (caller, waiting)));
        self.step_rules(n, SetEvent::Synchronize { caller, entries });
    }

    fn any_node(&mut self) -> Option<usize> {
        let group = self.rng.random_range(0..self.groups.len());
        self.running_member(group)
    }

    /// Creates the trigger, or later changes it or another.
    pub(super) fn change_rules(&mut self) {
        if let Some(n) = self.any_node() {
            self.synchronize(n, Vec::new(), Some(Caller::Comparison));
        }
    }

    fn on_synchronized(&mut self, n: usize, caller: Ticket, receipt: Receipt) {
        match self.process(n).callers.remove(&caller).filter(|_| receipt.is_majority()) {
            Some(Caller::Comparison) => {
                let rule = self.next_rule(n);
                self.synchronize(n, vec![Arc::clone(&rule)], Some(Caller::Change(rule)));
            }
            Some(Caller::Change(rule)) => {
                self.count("changes of rules");
                self.oracle.rules.push(rule);
            }
            Some(Caller::Peer { .. }) | None => {}
        }
    }

    fn next_rule(&mut self, n: usize) -> Arc<Rule> {
        let rules = self.process(n).catalog.rules().clone();
        let version = Version { time: hlc::from_wall(self.wall()), node: self.queue.number() };
        let retention_ms = self.rng.random_range(1_000_000..2_000_000);
        let rule = match (rules.trigger("t"), rules.trigger("other")) {
            (Err(_), _) => return Arc::clone(&self.rule),
            _ if self.rng.random_bool(0.4) => {
                rules.put("t", RuleSpec { retention_ms, ..self.rule.spec.clone() }, version)
            }
            (_, Ok(_)) => rules.delete("other", version),
            (_, Err(_)) => rules.put("other", RuleSpec::new("x", "y"), version),
        };
        Arc::new(rule.unwrap())
    }

    /// Asks for the trigger's state until it is ready.
    pub(super) fn check_readiness(&mut self) {
        match self.check.take() {
            Some(check) if check.pending > 0 => {
                self.check = Some(check).filter(|it| self.now < it.until)
            }
            Some(check) if !check.report.shows_ready(&check.rule, &check.missing) => {}
            Some(check) if check.reports < READY_REPORTS => self.gather(check),
            Some(Check { asker, rule, .. }) => {
                self.trace(asker, || "finds the trigger ready".into());
                self.oracle.ready_at = Some(self.now);
                if self.nodes[asker].process.is_some() && self.rng.random_bool(0.5) {
                    self.synchronize(asker, vec![Arc::new(rule.marked_ready())], None);
                }
            }
            None if self.oracle.ready_at.is_some() => {}
            None => {
                let Some(asker) = self.any_node() else { return };
                let process = self.process(asker);
                let Ok(rule) = process.catalog.rules().trigger("t").cloned() else { return };
                let roster = process.roster.clone();
                let (report, missing) = Default::default();
                self.gather(Check {
                    number: 0,
                    asker,
                    roster,
                    rule,
                    reports: 0,
                    pending: 0,
                    until: 0,
                    report,
                    missing,
                });
            }
        }
    }

    fn gather(&mut self, check: Check) {
        let Check { asker, ref roster, .. } = check;
        let Some(process) = &self.nodes[asker].process else { return };
        let coverage =
            Coverage::of_report(roster, &process.catalog, &[TRIGGER]).with_groups(roster);
        let (digest, number) = (roster.digest, self.queue.number());
        let report = TriggerReport { is_loaded: true, ..TriggerReport::default() };
        self.check = Some(Check {
            number,
            reports: check.reports + 1,
            until: self.now + S,
            report,
            ..check
        });
        self.ask_for_reports(asker, coverage, digest);
    }

    fn ask_for_reports(
        &mut self,
        n: usize,
        Coverage { peers, missing, .. }: Coverage,
        digest: RosterDigest,
    ) {
        let check = self.check.as_mut().unwrap();
        check.missing.extend(missing);
        check.pending += 1 + peers.len();
        let number = check.number;
        self.post(MS, n, SimEvent::Report { number, digest, is_relay: false });
        for peer in peers {
            let to = self.find(n, &peer);
            self.send(n, to, SimEvent::Report { number, digest, is_relay: !peer.is_member() });
        }
    }

    pub(super) fn on_report(
        &mut self,
        n: usize,
        number: u64,
        digest: RosterDigest,
        is_relay: bool,
    ) {
        let Some(check) = self.check.as_mut().filter(|it| it.number == number) else { return };
        let process = self.nodes[n].process.as_ref().unwrap();
        let (catalog, roster) = (&process.catalog, &process.roster);
        check.pending -= 1;
        if is_relay {
            let (coverage, digest) =
                (Coverage::of_report(roster, catalog, &[TRIGGER]), digest.within(roster));
            return self.ask_for_reports(n, coverage, digest);
        }
        let report =
            TriggerReport::new(catalog, TRIGGER, digest == roster.digest, QueueStatus::default());
        check.report.is_loaded &= report.is_loaded;
    }

    pub(super) fn check_rules_at_rest(&self) {
        assert!(self.oracle.ready_at.is_some(), "the trigger has not become ready");
        let copies = self.nodes.iter().map(|node| {
            let (catalog, mut stored) =
                (&node.process.as_ref().unwrap().catalog, RuleSet::default());
            stored.merge(node.rules.clone());
            assert!(
                stored == *catalog.rules() && !catalog.lacks_rules(),
                "a node has not caught up"
            );
            stored
        });
        let copies = Vec::from_iter(copies);
        assert!(copies.iter().all(|it| *it == copies[0]), "the rules differ at rest");
        assert!(
            self.oracle.rules.iter().all(|it| copies[0].includes(it)),
            "a confirmed rule is lost"
        );
    }
}
