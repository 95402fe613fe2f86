//! Joining a group: request admission, and follow its log until the table lists this node. `discovery` chooses the group.

pub(super) mod discovery;
pub(super) mod founding;
pub(super) mod history;
mod start_plan;
mod status;

use std::collections::BTreeMap;

use self::history::ClosedReason;
use super::{
    AskFailure, AskResult, Membership, MembershipEffect, MembershipRefusal, MembershipReport,
    MembershipRequest, MembershipResponse, MembershipStage, SearchGoal, group_switch::SwitchGoal,
    output::PendingRequest, timer::ActiveTime,
};
use crate::{
    group::{
        advert::{FoundGroups, GroupAdvert},
        credentials::GroupCredentials,
        view::JoinWait,
    },
    model::node_id::NodeId,
};

/// Maximum redirects to follow before searching again.
const HOPS_MAX: u32 = 4;
/// Failed requests after which a group's address is abandoned.
const FAILURES_MAX: u32 = 3;
/// Time to search for another address of a group after one fails.
const CONTACT_US: u64 = 2_000_000;
/// Time to avoid a full group.
const AVOID_FULL_US: u64 = 3_000_000;
/// Time to avoid a group that refused or did not respond.
const AVOID_REFUSED_US: u64 = 10_000_000;
/// Time for which members may still name a super-peer that has failed.
const STALE_LEAD_US: u64 = 3_000_000;

/// A group to join and the address to contact.
#[derive(Debug, Clone)]
pub(super) struct JoinTarget {
    pub group: String,
    pub address: String,
    hops: u32,
    /// The group's last known permanent super-peer. Another permanent one does not join while it
    /// leads.
    dedicated: Option<NodeId>,
}

/// A join in progress.
#[derive(Debug)]
pub(super) struct Joining {
    target: JoinTarget,
    since: ActiveTime,
    next_at: ActiveTime,
    /// Set once the group has accepted the request.
    accepted: bool,
    /// Whether a request has had no response, so the group may have accepted it.
    is_in_doubt: bool,
    /// The credentials received on admission.
    credentials: Option<Box<GroupCredentials>>,
    follows: bool,
    /// Per address: the failure count, and the earliest retry if a member redirects to it.
    failures: BTreeMap<String, (u32, ActiveTime)>,
    wait: JoinWait,
    /// The time of the group's last response, or of the start.
    responded_at: ActiveTime,
}

impl JoinTarget {
    pub(super) fn from_advert(advert: &GroupAdvert) -> Self {
        Self::new(advert.group.clone(), advert.peer.clone())
    }

    pub(super) fn new(group: String, address: String) -> Self {
        Self { group, address, hops: 0, dedicated: None }
    }
}

impl Joining {
    pub(super) fn new(target: JoinTarget, now: ActiveTime) -> Self {
        let failures = BTreeMap::new();
        let wait = JoinWait::Response;
        Self {
            target,
            since: now,
            next_at: now,
            accepted: false,
            is_in_doubt: false,
            credentials: None,
            follows: false,
            failures,
            wait,
            responded_at: now,
        }
    }

    /// Returns the group's known address with the fewest failures, preferring the super-peer's.
    fn contact(&self, found: &FoundGroups) -> Option<String> {
        let group = &self.target.group;
        let adverts = found.adverts.iter().filter(|advert| advert.group == *group);
        let members = found.whereabouts.iter().filter(|member| member.group == *group);
        let known = adverts.map(|advert| &advert.peer).chain(members.map(|member| &member.peer));
        let known = known.chain([&self.target.address]);
        let known = known.filter(|address| self.failure_count(address) < FAILURES_MAX);
        known.min_by_key(|address| self.failure_count(address)).cloned()
    }

    fn failure_count(&self, address: &str) -> u32 {
        self.failures.get(address).map_or(0, |(count, _)| *count)
    }
}

impl Membership {
    fn has_slot(&self, advert: &GroupAdvert) -> bool {
        advert.free_slots() > 0 && self.can_join(advert)
    }

    /// Returns whether an advert is usable: its group has this node's label and is neither avoided nor
    /// ended, and it is not this node's own stale advert.
    fn can_join(&self, advert: &GroupAdvert) -> bool {
        advert.super_peer != self.node()
            && self.has_same_label(advert)
            && !self.joins.is_avoided(self.clock.now(), &advert.group)
            && !self.known_groups.has_ended(&advert.group)
    }

    pub(super) fn run_joining(&mut self) {
        let MembershipStage::Joining(joining) = &self.stage else { return };
        let give_up_at = joining.since.plus(3 * self.config.election_timeout_us);
        let (next_at, accepted, follows) = (joining.next_at, joining.accepted, joining.follows);
        if self.known_groups.is_gone(&joining.target.group) {
            self.switch_group(SwitchGoal::Discover(None));
            return;
        }
        if self.clock.is_due(give_up_at) {
            self.give_up_join(None, "the join timed out");
            return;
        }
        if accepted && !follows && !self.output.awaits(PendingRequest::Follow) {
            self.binding.on_opening_log();
            let MembershipStage::Joining(joining) = &self.stage else { return };
            let (group, credentials) = (joining.target.group.clone(), joining.credentials.clone());
            let incarnation = self.binding.incarnation();
            let ticket = self.output.ticket(PendingRequest::Follow);
            self.output.emit(MembershipEffect::FollowLog {
                ticket,
                group,
                incarnation,
                credentials,
            });
        }
        let is_asking = |pending_request: &PendingRequest| {
            matches!(pending_request, PendingRequest::Join | PendingRequest::Contact)
        };
        if !self.output.awaits_any(is_asking) && self.clock.is_due(next_at) {
            // Repeat the request even after acceptance, until the table lists this node: the
            // responder may have been a deposed leader.
            let MembershipStage::Joining(joining) = &self.stage else { return };
            let JoinTarget { group, address, .. } = joining.target.clone();
            let (entry, world) = (self.own_entry(), self.config.world);
            let request = MembershipRequest::Join { group, entry, world };
            self.output.ask_address(address, PendingRequest::Join, request);
        }
    }

    pub(super) fn on_followed(&mut self, done: bool) {
        let next_at = self.clock.jittered(500_000);
        if let MembershipStage::Joining(joining) = &mut self.stage {
            joining.follows = done;
            if !done {
                joining.accepted = false;
                joining.next_at = next_at;
            }
        }
    }

    pub(super) fn on_join_response(&mut self, response: AskResult) {
        let (now, later) = (self.clock.now(), self.clock.jittered(2_000_000));
        let MembershipStage::Joining(joining) = &mut self.stage else { return };
        // A group that has admitted this node may need it for a majority, and could not force it out (rule 31).
        if self.config.forbids_split {
            joining.is_in_doubt |= response == Err(AskFailure::Unknown);
            if response.is_err() && (joining.accepted || joining.is_in_doubt) {
                joining.since = now;
            }
        }
        if response.is_ok() {
            joining.responded_at = now;
        }
        joining.wait = match &response {
            Ok(
                MembershipResponse::Done
                | MembershipResponse::Admitted(_)
                | MembershipResponse::Later { .. },
            ) => JoinWait::Change,
            Ok(MembershipResponse::NotLeader { leader: None }) => JoinWait::Election,
            _ => JoinWait::Response,
        };
        match response {
            Err(_) | Ok(MembershipResponse::Refused(MembershipRefusal::OtherGroup)) => {
                self.on_no_contact();
            }
            Ok(MembershipResponse::Done) => {
                joining.accepted = true;
                joining.next_at = later;
            }
            Ok(MembershipResponse::Admitted(credentials)) => {
                joining.credentials = Some(credentials);
                joining.accepted = true;
                joining.next_at = later;
            }
            Ok(MembershipResponse::NotLeader { leader }) => self.on_other_leader(leader),
            Ok(MembershipResponse::Later { after_ms }) => {
                let us = after_ms.clamp(50, 5_000) * 1_000;
                joining.next_at = self.clock.jittered(us);
            }
            Ok(MembershipResponse::Full { next }) => self.on_full(next),
            Ok(MembershipResponse::Dissolved { into }) => {
                self.switch_group(SwitchGoal::Discover(into))
            }
            // The switch voids this incarnation, and the next one is valid.
            Ok(MembershipResponse::Refused(MembershipRefusal::StaleIncarnation)) => {
                self.switch_group(SwitchGoal::Discover(None))
            }
            Ok(MembershipResponse::Refused(refusal)) => {
                // Founding a second group with another world size would hide the misconfiguration.
                let is_closed = !matches!(refusal, MembershipRefusal::OtherWorld { .. });
                self.give_up_join(is_closed.then_some(ClosedReason::Refuses), &refusal.to_string());
            }
            _ => joining.next_at = later,
        }
    }

    /// Searches for another address of the group after one failed or turned out to be a non-member.
    fn on_no_contact(&mut self) {
        let again_at = self.clock.jittered(CONTACT_US);
        let MembershipStage::Joining(joining) = &mut self.stage else { return };
        let address = joining.target.address.clone();
        let (count, at) = joining.failures.entry(address).or_default();
        (*count, *at) = (*count + 1, again_at);
        let group = joining.target.group.clone();
        let excluded = joining.failures.keys().cloned().collect();
        self.find(PendingRequest::Contact, CONTACT_US, SearchGoal::Contact { group, excluded });
    }

    pub(super) fn on_contacts_found(&mut self, found: &FoundGroups) {
        let (now, later) = (self.clock.now(), self.clock.jittered(CONTACT_US));
        let MembershipStage::Joining(joining) = &mut self.stage else { return };
        if let Some(address) = joining.contact(found) {
            joining.target.address = address;
            joining.target.hops = 0;
            joining.next_at = now;
        } else if joining.accepted || joining.is_in_doubt {
            // Wait for a group that has accepted; any other may be gone permanently.
            joining.failures.clear();
            joining.next_at = later;
        } else {
            self.give_up_join(None, "it does not respond");
        }
    }

    /// Handles a `NotLeader` response. A group without a leader is alive and electing, so the node
    /// waits for it.
    fn on_other_leader(&mut self, leader: Option<(NodeId, String)>) {
        let (soon, later) = (self.clock.jittered(200_000), self.clock.jittered(500_000));
        let now = self.clock.now();
        let MembershipStage::Joining(joining) = &mut self.stage else { return };
        joining.next_at = later;
        let Some((node, address)) = leader else {
            joining.target.hops = 0;
            return;
        };
        if joining.target.dedicated == Some(node) {
            if now.since(joining.since) >= STALE_LEAD_US {
                self.give_up_join(Some(ClosedReason::Dedicated), "it has a permanent super-peer");
            }
        } else if joining.failures.get(&address).is_some_and(|(_, at)| now < *at) {
            // The named leader may have failed; if so, the member soon names another.
        } else if joining.target.hops < HOPS_MAX {
            joining.target.hops += 1;
            joining.target.address = address;
            joining.next_at = soon;
        } else {
            joining.target.hops = 0;
        }
    }

    fn on_full(&mut self, next: Option<GroupAdvert>) {
        let MembershipStage::Joining(joining) = &self.stage else { return };
        let hops = joining.target.hops + 1;
        let group = joining.target.group.clone();
        self.joins.avoid(
            &mut self.clock,
            &self.config,
            group,
            AVOID_FULL_US,
            Some(ClosedReason::Full),
        );
        // The group suggests the same one to all, so a node that has a choice makes its own.
        let has_choice = !self.config.voronoi_grouping
            && self.known_groups.adverts().iter().filter(|advert| self.has_slot(advert)).count()
                > 1;
        let next = next.filter(|advert| hops < HOPS_MAX && self.can_join(advert) && !has_choice);
        self.switch_group(match next {
            // A migrating node returns to its previous group.
            _ if self.migration.previous_group().is_some() => {
                SwitchGoal::Discover(self.migration.previous_group().cloned())
            }
            Some(advert) => {
                SwitchGoal::Join(JoinTarget { hops, ..JoinTarget::from_advert(&advert) })
            }
            None => SwitchGoal::Discover(None),
        });
    }

    pub(super) fn give_up_silent_join(&mut self) {
        if self.waits_for().is_some_and(|it| it.wait == JoinWait::LongSilence) {
            self.joins.founding_mut().on_network_missed();
            self.give_up_join(None, "it does not respond");
        }
    }

    fn give_up_join(&mut self, closed: Option<ClosedReason>, reason: &str) {
        let MembershipStage::Joining(joining) = &self.stage else { return };
        let group = joining.target.group.clone();
        self.joins.avoid(&mut self.clock, &self.config, group.clone(), AVOID_REFUSED_US, closed);
        self.joins.on_refused(&group, reason);
        self.output.report(MembershipReport::JoinRefused { group, reason: reason.to_owned() });
        self.switch_group(SwitchGoal::Discover(self.migration.previous_group().cloned()));
    }

    /// Returns whether this node may accept an invitation: it has no group, or leads a
    /// single-member one.
    pub(super) fn accepts_invitation(&self) -> bool {
        match &self.stage {
            MembershipStage::Discovering(_) | MembershipStage::Joining(_) => true,
            MembershipStage::Member(_) => {
                self.leads() && self.table().is_some_and(|t| t.entries.len() == 1)
            }
            _ => false,
        }
    }
}
