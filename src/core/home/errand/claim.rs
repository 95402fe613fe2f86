//! Makes this group the home of an object, once enough of its holders have granted that (home rule 5).

use super::{
    Errand, ErrandContext, ErrandEnd, ErrandJob, ErrandStep, HolderPurpose, found::HolderTally,
};
use crate::{
    home::{
        GroupName, HomeEpoch, HomeStep,
        event::{GroupSilence, HomeEffect},
        message::{Entry, HolderAnswer, HolderRequest, NAMED_MAX, ObjectEntry},
        request::{GroupAnswer, GroupRequest, HomeRefusal},
        serving,
    },
    machine::NoAnswer,
    model::node_id::NodeId,
    register::{RegisterOrder, RegisterOutcome},
};

impl Errand {
    /// Claims a number that is above all that is known of the object.
    pub(super) fn claim(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let order = match &self.job {
            ErrandJob::Order(order) => Some(order.clone()),
            _ => None,
        };
        // Where this group ends, nothing begins in it any more.
        let heir = cx.shelf.heir();
        let is_heir = heir.is_some();
        let host = heir.or_else(|| self.place(cx));
        if let Some((order, group)) = order.zip(host) {
            self.is_offered = !order.is_repeatable();
            let request = GroupRequest::Host { id: self.id.clone(), order, name: self.name };
            let step = ErrandStep::Host { group: group.clone(), is_heir };
            return self.ask_group(cx, step, group, request);
        }
        let top = Some(self.found.top());
        let epoch = HomeEpoch(cx.clock.tick_above(cx.now.wall, top, cx.now.skew));
        self.claim_as(cx, epoch)
    }

    /// Returns the group in whose cell the object stands that is to be born, once. Not one that has not published all that it has: it may
    /// know of no other group yet.
    fn place(&mut self, cx: &ErrandContext<'_>) -> Option<GroupName> {
        let ErrandJob::Order(order) = &self.job else { return None };
        let at = order.position().filter(|_| !self.is_placed && self.found.lost.is_none())?;
        self.is_placed = true;
        let is_known = |group: &GroupName| {
            *group != cx.options.group
                && !cx.is_gone(group)
                && !cx.silent.rests(cx.now.monotonic, group)
                && cx.shelf.implied().iter().all(|entry| entry.group != *group)
        };
        cx.shelf.cell_of(at).filter(is_known)
    }

    /// Another group was asked to do what is wanted, and to have the object if there is none.
    pub(super) fn hosted(
        &mut self,
        cx: &mut ErrandContext<'_>,
        group: &GroupName,
        is_heir: bool,
        answer: Result<GroupAnswer, GroupSilence>,
    ) -> Option<ErrandEnd> {
        cx.heard_of(group, answer.is_ok());
        match answer {
            Ok(GroupAnswer::Ran(ended)) if !matches!(*ended, RegisterOutcome::Elsewhere(_)) => {
                // Else it may have found the object anywhere.
                let is_born = matches!(*ended, RegisterOutcome::Written { created: true, .. });
                Some(self.end(is_born.then(|| group.clone()), Ok(*ended)))
            }
            // Nothing was done there. An object may live anywhere: this one settles later.
            Ok(GroupAnswer::NotDone(_)) | Err(GroupSilence::Unheard) if !is_heir => {
                self.is_offered = false;
                self.claim(cx)
            }
            answer => self.heard(cx, group, None, answer),
        }
    }

    /// Claims this number.
    pub(super) fn claim_as(
        &mut self,
        cx: &mut ErrandContext<'_>,
        epoch: HomeEpoch,
    ) -> Option<ErrandEnd> {
        if self.found.done.len() > NAMED_MAX {
            return self.fail(cx, HomeRefusal::Crowded);
        }
        let faults = cx.faults();
        let is_unclaimed = match &self.job {
            ErrandJob::Order(_) => faults.born_unclaimed && self.found.lost.is_none(),
            ErrandJob::Arrive(_) => faults.arrives_unclaimed,
            ErrandJob::Carry(_) | ErrandJob::Withdraw(_) | ErrandJob::Settle(_) => false,
        };
        if is_unclaimed {
            return self.settle(cx, epoch);
        }
        self.find_holders(cx, HolderPurpose::Claim(epoch))
    }

    pub(super) fn send_claims(
        &mut self,
        cx: &mut ErrandContext<'_>,
        epoch: HomeEpoch,
        tally: HolderTally,
        nodes: &[NodeId],
    ) -> Option<ErrandEnd> {
        let entry = Entry { epoch, group: cx.options.group.clone() };
        let Some(entry) = cx.shelf.sign_entry(ObjectEntry { id: self.id.clone(), entry }) else {
            return self.fail(cx, HomeRefusal::NotReady);
        };
        let (base, named) = (self.base(), self.found.done.clone());
        let request = HolderRequest::Claim { entry, base, named };
        self.found.holders = nodes.to_vec();
        self.ask_holders(cx, ErrandStep::Claim { epoch, tally }, nodes, &request)
    }

    /// Returns the entry under which the object was last at home, if that is proven: by a seal.
    pub(super) fn base(&self) -> Option<Entry> {
        match &self.job {
            ErrandJob::Carry(carrying) => carrying.base().cloned(),
            ErrandJob::Arrive(parcel) => Some(parcel.from.clone()),
            ErrandJob::Order(_) | ErrandJob::Withdraw(_) | ErrandJob::Settle(_) => None,
        }
    }

    /// A holder has granted a claim, or has not.
    pub(super) fn claimed(
        &mut self,
        cx: &mut ErrandContext<'_>,
        epoch: HomeEpoch,
        mut tally: HolderTally,
        answer: Result<HolderAnswer, NoAnswer>,
    ) -> Option<ErrandEnd> {
        // Who denies the first claim says what it knows: then nobody need be asked for that.
        let is_look = self.tries == 0
            && self.found.done.is_empty()
            && matches!(self.job, ErrandJob::Order(_));
        match answer {
            Ok(HolderAnswer::Granted) => tally.yes += 1,
            Ok(known @ HolderAnswer::Known { .. }) => {
                tally.no += 1;
                if is_look {
                    self.found.hear(known);
                }
            }
            Ok(_) | Err(NoAnswer) => tally.silent += 1,
        }
        let needed = if cx.faults().few_grants { 2 } else { tally.grants() };
        if tally.yes >= needed {
            cx.counts.claims_granted += 1;
            return self.settle(cx, epoch);
        }
        let is_enough = tally.yes + tally.no >= tally.answers();
        if tally.most() >= needed || (is_look && !is_enough && tally.is_waiting()) {
            self.step = ErrandStep::Claim { epoch, tally };
            return None;
        }
        cx.counts.claims_denied += 1;
        if matches!(self.job, ErrandJob::Arrive(_)) {
            return self.refuse_arrival(cx);
        }
        if tally.yes > 0 || !is_enough {
            cx.besides.push(ErrandJob::Withdraw(epoch));
        }
        if tally.no == 0 {
            let (answered, needed) = (tally.most() as u32, needed as u32);
            return self.fail(cx, HomeRefusal::FewHolders { answered, needed });
        }
        if is_look {
            // Somebody knows of the object.
            self.tries = 1;
            return if is_enough { self.looked(cx) } else { self.look(cx) };
        }
        self.restart(cx)
    }

    /// The claim is granted: the own register becomes the home, unless it has gone past that number (home rule 3).
    pub(super) fn settle(
        &mut self,
        cx: &mut ErrandContext<'_>,
        epoch: HomeEpoch,
    ) -> Option<ErrandEnd> {
        let faults = cx.faults();
        self.found.claimed = epoch;
        let of = match &self.job {
            ErrandJob::Carry(carrying) => carrying.next(),
            _ => self.found.sealed_here.as_ref().map(|(_, next)| *next),
        };
        let is_blind = faults.unseals_blindly && matches!(self.job, ErrandJob::Carry(_));
        let order = match &self.job {
            ErrandJob::Arrive(_) => return self.arrive(cx),
            _ if self.found.lost.is_some() && !is_blind => {
                let (value, adopted) = self.found.heritage(cx.now.wall, faults.any_copy);
                RegisterOrder::Home(HomeStep::Adopt { epoch, value, adopted, of })
            }
            ErrandJob::Order(order) => {
                let Some(order) = order.for_register() else { return self.restart(cx) };
                self.is_offered = matches!(order, RegisterOrder::Change(_));
                RegisterOrder::Born { epoch, order: Box::new(order) }
            }
            ErrandJob::Carry(_) | ErrandJob::Withdraw(_) | ErrandJob::Settle(_) => {
                let Some(of) = of else { return self.restart(cx) };
                RegisterOrder::Home(HomeStep::Unseal { of, epoch })
            }
        };
        self.run(cx, ErrandStep::Begin, order)
    }

    /// The own register has become the home, or has not.
    pub(super) fn begun(
        &mut self,
        cx: &mut ErrandContext<'_>,
        outcome: RegisterOutcome,
    ) -> Option<ErrandEnd> {
        match outcome {
            RegisterOutcome::Elsewhere(_) => {
                self.is_offered = false;
                self.restart(cx)
            }
            // It is there, and now comes what was wanted of it.
            RegisterOutcome::Stands(standing) => {
                // Not if another member was faster.
                let is_mine =
                    self.found.lost.is_some() && standing.tenure.epoch == self.found.claimed;
                let adopted = standing.tenure.adopted.filter(|_| is_mine);
                if let Some(adopted) = adopted {
                    let (id, taken) = (self.id.clone(), adopted.clone());
                    cx.out.push(HomeEffect::Adopted { id, adopted: taken });
                    self.adopted = Some(adopted);
                }
                self.begin(cx)
            }
            outcome if matches!(self.job, ErrandJob::Order(_)) && self.found.lost.is_none() => {
                Some(self.end(Some(cx.options.group.clone()), Ok(outcome)))
            }
            _ => self.restart(cx),
        }
    }

    /// The own register has refused a number: nobody else needs to ask for it.
    pub(super) fn withdrawn(
        &mut self,
        cx: &mut ErrandContext<'_>,
        outcome: RegisterOutcome,
    ) -> Option<ErrandEnd> {
        let (ErrandJob::Withdraw(epoch), RegisterOutcome::Stands(standing)) = (&self.job, outcome)
        else {
            return Some(ErrandEnd::Quiet);
        };
        let entry = Entry { epoch: *epoch, group: cx.options.group.clone() };
        let refusal = serving::refusal(cx.shelf, &self.id, entry, &standing);
        self.found.refusals.extend(refusal);
        if self.found.refusals.is_empty() {
            return Some(ErrandEnd::Quiet);
        }
        self.find_holders(cx, HolderPurpose::Strike)
    }
}
