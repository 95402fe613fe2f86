//! Takes in an object from another group (home rules 3, 5 and 8).

use super::{Errand, ErrandContext, ErrandEnd, ErrandJob, ErrandStep};
use crate::{
    home::{
        HomeEpoch, HomeReceipt, HomeStep, Stance,
        event::GroupSilence,
        message::Entry,
        request::{GroupAnswer, GroupRequest, HomeRefusal},
    },
    register::{RegisterOrder, RegisterOutcome},
};

impl Errand {
    /// Looks whether the object has arrived already, or never will.
    pub(super) fn inspect(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let look = HomeStep::Refuse { epoch: HomeEpoch::NONE };
        self.run(cx, ErrandStep::Arrive { has_claimed: false }, RegisterOrder::Home(look))
    }

    /// The claim is granted.
    pub(super) fn arrive(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let ErrandJob::Arrive(parcel) = &self.job else { return None };
        let arrive = HomeStep::Arrive {
            from: parcel.from.group.clone(),
            epoch: parcel.next,
            value: parcel.value.clone(),
            named: parcel.named.clone(),
        };
        self.run(cx, ErrandStep::Arrive { has_claimed: true }, RegisterOrder::Home(arrive))
    }

    /// The object cannot live here. Before that is said, it is made true.
    pub(super) fn refuse_arrival(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let ErrandJob::Arrive(parcel) = &self.job else { return None };
        let refuse = HomeStep::Refuse { epoch: parcel.next };
        self.run(cx, ErrandStep::Arrive { has_claimed: true }, RegisterOrder::Home(refuse))
    }

    /// The own register says how it stands.
    pub(super) fn inspected(
        &mut self,
        cx: &mut ErrandContext<'_>,
        has_claimed: bool,
        outcome: RegisterOutcome,
    ) -> Option<ErrandEnd> {
        let (ErrandJob::Arrive(parcel), RegisterOutcome::Stands(standing)) = (&self.job, outcome)
        else {
            return self.fail(cx, HomeRefusal::Busy);
        };
        let receipt = HomeReceipt { from: parcel.from.group.clone(), epoch: parcel.next };
        let next = parcel.next;
        if standing.tenure.receipts.contains(&receipt) {
            return Some(ErrandEnd::Arrival(GroupAnswer::Installed));
        }
        // Who is the home already will not become it again: one of the two would have to end.
        if standing.tenure.top >= next || standing.tenure.is_home(&standing.value) {
            return Some(ErrandEnd::Arrival(GroupAnswer::Refused));
        }
        if has_claimed {
            return self.fail(cx, HomeRefusal::Busy);
        }
        // What is sealed here under a higher entry is not where the object came from: there are two homes, and this one may wait for
        // the other one to end (home rule 18).
        let here = Entry { epoch: standing.tenure.epoch, group: cx.options.group.clone() };
        let is_fork = matches!(standing.tenure.stance, Stance::Sealed { .. }) && here > parcel.from;
        if is_fork { self.refuse_arrival(cx) } else { self.claim_as(cx, next) }
    }

    // ---- whence it came (home rule 8) ----

    /// Asks the next group whence the object came how its register stands. If it is sealed there, that group goes on with the move by
    /// itself, now that somebody asks.
    pub(super) fn ask_whence(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let ErrandJob::Settle(receipts) = &self.job else { return None };
        let Some(HomeReceipt { from, .. }) = receipts.last().cloned() else {
            return Some(ErrandEnd::Quiet);
        };
        if cx.is_gone(&from) {
            return self.forget_whence(cx);
        }
        let request = GroupRequest::Stand { id: self.id.clone(), refuse: HomeEpoch::NONE };
        self.ask_group(cx, ErrandStep::Settle, from, request)
    }

    pub(super) fn told_whence(
        &mut self,
        cx: &mut ErrandContext<'_>,
        answer: Result<GroupAnswer, GroupSilence>,
    ) -> Option<ErrandEnd> {
        let ErrandJob::Settle(receipts) = &mut self.job else { return None };
        let epoch = receipts.last()?.epoch;
        let is_waiting = |stance: &Stance| match stance {
            Stance::Sealed { next, .. } => *next == epoch,
            Stance::Open | Stance::Moved { .. } => false,
        };
        match answer {
            Ok(GroupAnswer::Stands(standing)) if !is_waiting(&standing.tenure.stance) => {
                self.forget_whence(cx)
            }
            _ => {
                receipts.pop();
                self.ask_whence(cx)
            }
        }
    }

    fn forget_whence(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let ErrandJob::Settle(receipts) = &mut self.job else { return None };
        let release = HomeStep::Release { receipt: receipts.pop()? };
        self.run(cx, ErrandStep::Settle, RegisterOrder::Home(release))
    }
}
