//! Finds the home of an object (home rule 10): where its register here says that it has gone, where it was last, or where its holders
//! say that it may be.

use std::mem;

use super::{
    Carrying, Errand, ErrandContext, ErrandEnd, ErrandJob, ErrandStep, HolderPurpose,
    fork::OtherHome,
    found::{FoundCopy, HolderTally},
};
use crate::{
    home::{
        GroupName, HomeEpoch, HomeStep, Stance, Tenure,
        event::{GroupSilence, HomeEffect},
        holder::RECORD_MS,
        message::{Entry, HOLDERS, HolderAnswer, HolderRequest},
        request::{GroupAnswer, GroupRequest, HomeOrder, HomeRefusal},
    },
    machine::NoAnswer,
    model::hlc,
    register::{RegisterOrder, RegisterOutcome, Value},
};

/// Where an answer belongs: the entry that it was asked for, and whether for the last time.
type Place = Option<(usize, bool)>;

impl Errand {
    /// Asks a group that is probably the home to do what is wanted.
    pub(super) fn try_at(
        &mut self,
        cx: &mut ErrandContext<'_>,
        group: GroupName,
    ) -> Option<ErrandEnd> {
        if group != cx.options.group && cx.is_gone(&group) {
            if cx.shelf.has_ended(&group) {
                // What has led there leads no further.
                self.found.past = self.found.past.max(self.found.sent);
            }
            return self.look(cx);
        }
        self.ask_to(cx, ErrandStep::Try(group.clone()), group, None)
    }

    /// Asks a group to do what is wanted if it is the home; or how it stands, and never to become the home under this number.
    fn ask_to(
        &mut self,
        cx: &mut ErrandContext<'_>,
        step: ErrandStep,
        group: GroupName,
        refuse: Option<HomeEpoch>,
    ) -> Option<ErrandEnd> {
        let is_own = group == cx.options.group;
        let order = match (&self.job, refuse) {
            (ErrandJob::Order(order), None) => order.clone(),
            (_, refuse) if is_own => {
                let refuse = HomeStep::Refuse { epoch: refuse.unwrap_or_default() };
                return self.run(cx, step, RegisterOrder::Home(refuse));
            }
            (_, refuse) => {
                let refuse = refuse.unwrap_or_default();
                let request = GroupRequest::Stand { id: self.id.clone(), refuse };
                return self.ask_group(cx, step, group, request);
            }
        };
        if !is_own {
            self.is_offered = !order.is_repeatable();
            let request = GroupRequest::Run { id: self.id.clone(), order, name: self.name };
            return self.ask_group(cx, step, group, request);
        }
        match order.for_register() {
            Some(order) => {
                self.is_offered = matches!(order, RegisterOrder::Change(_));
                self.run(cx, step, order)
            }
            None => self.move_from_here(cx, order),
        }
    }

    /// A group has answered, or has not.
    pub(super) fn heard(
        &mut self,
        cx: &mut ErrandContext<'_>,
        group: &GroupName,
        place: Place,
        answer: Result<GroupAnswer, GroupSilence>,
    ) -> Option<ErrandEnd> {
        cx.heard_of(group, answer.is_ok());
        cx.counts.redirects += u64::from(*group != cx.options.group && has_gone_on(&answer));
        if mem::take(&mut self.is_short_cut) && !self.may_be_done(&answer) {
            self.is_offered = false;
            return self.begin(cx);
        }
        match answer {
            Ok(GroupAnswer::Ran(outcome)) => match *outcome {
                RegisterOutcome::Elsewhere(tenure) => {
                    self.is_offered = false;
                    self.stands(cx, group, place, &tenure, None)
                }
                // A round of the own register has failed.
                _ if matches!(self.job, ErrandJob::Carry(_)) => self.restart(cx),
                outcome => Some(self.end(Some(group.clone()), Ok(outcome))),
            },
            Ok(GroupAnswer::Stands(standing)) if standing.is_home => {
                self.at_home(cx, group, &standing.tenure)
            }
            Ok(GroupAnswer::Stands(standing)) => {
                self.found.refusals.extend(standing.refusal);
                self.stands(cx, group, place, &standing.tenure, standing.sealed)
            }
            Ok(GroupAnswer::NotDone(refusal)) => {
                self.is_offered = false;
                self.fail(cx, refusal)
            }
            Ok(GroupAnswer::Installed | GroupAnswer::Refused) => {
                self.silent(cx, group, place, GroupSilence::Unanswered)
            }
            Err(silence) => self.silent(cx, group, place, silence),
        }
    }

    /// Tells whether what is wanted is done, or may be.
    fn may_be_done(&self, answer: &Result<GroupAnswer, GroupSilence>) -> bool {
        match answer {
            Ok(GroupAnswer::Ran(outcome)) => !matches!(**outcome, RegisterOutcome::Elsewhere(_)),
            Ok(_) | Err(GroupSilence::Unheard) => false,
            Err(GroupSilence::Unanswered) => self.is_offered,
        }
    }

    /// A group says that it is the home.
    fn at_home(
        &mut self,
        cx: &mut ErrandContext<'_>,
        group: &GroupName,
        tenure: &Tenure,
    ) -> Option<ErrandEnd> {
        match self.job {
            ErrandJob::Carry(_) => self.lives_there(cx, group, tenure.epoch),
            _ => self.try_at(cx, group.clone()),
        }
    }

    /// A group does not answer. Nothing follows from that.
    fn silent(
        &mut self,
        cx: &mut ErrandContext<'_>,
        group: &GroupName,
        place: Place,
        silence: GroupSilence,
    ) -> Option<ErrandEnd> {
        if silence == GroupSilence::Unanswered && self.is_offered {
            // It may be done there, or still be: it must not be done again elsewhere.
            return Some(self.end(Some(group.clone()), Ok(RegisterOutcome::Unknown)));
        }
        self.is_offered = false;
        match place {
            Some((at, is_last)) if cx.faults().silent_has_nothing => self.ask(cx, at + 1, is_last),
            Some((at, is_last)) if self.passes(cx, at) => self.ask(cx, at, is_last),
            Some((at, _)) if self.is_doubtful(at) => {
                self.found.wants_all = true;
                self.look(cx)
            }
            // It may have gone on from there.
            None if *group != cx.options.group && !self.found.was_silent => {
                self.found.was_silent = true;
                self.look(cx)
            }
            _ => self.fail(cx, HomeRefusal::Silent { group: group.clone() }),
        }
    }

    /// Tells whether a group that does not answer can be passed over: one that has not been the home for certain, or, after a while, one of
    /// which nobody knows more than that it has not published all. If it had the object, there are two homes then, of which one ends
    /// (home rule 18).
    fn passes(&self, cx: &ErrandContext<'_>, at: usize) -> bool {
        let Some(entry) = self.found.entries.get(at) else { return false };
        let silent_us = cx.silent.silent_us(cx.now.monotonic, &entry.group);
        self.found.is_lone(entry)
            || (self.found.is_guess(entry) && silent_us >= cx.options.patience_us)
    }

    /// Tells whether it has to be known what all holders say of an entry.
    fn is_doubtful(&self, at: usize) -> bool {
        let Some(entry) = self.found.entries.get(at) else { return false };
        !self.found.wants_all && self.found.voices.get(entry) == Some(&1)
    }

    /// A group is not the home, and says how its register stands.
    pub(super) fn stands(
        &mut self,
        cx: &mut ErrandContext<'_>,
        group: &GroupName,
        place: Place,
        tenure: &Tenure,
        sealed: Option<Value>,
    ) -> Option<ErrandEnd> {
        let is_own = *group == cx.options.group;
        if is_own {
            self.found.note_own(tenure.top);
        }
        let known = self.known.take_if(|_| is_own && place.is_none());
        match (&tenure.stance, place) {
            (Stance::Open | Stance::Moved { .. }, None) if known.is_some() => {
                self.try_at(cx, known?)
            }
            (Stance::Open, None) => {
                if tenure.top >= self.found.sent {
                    // What has led here has ended.
                    self.found.past = self.found.past.max(self.found.sent);
                }
                self.search(cx)
            }
            (Stance::Open, Some((at, is_last))) => self.ask(cx, at + 1, is_last),
            // It leads to an entry that is asked too.
            (Stance::Moved { next, .. }, Some((at, is_last))) if *next <= self.found.highest() => {
                self.ask(cx, at + 1, is_last)
            }
            (Stance::Moved { to, next }, _) => {
                self.found.sent = *next;
                self.try_at(cx, to.clone())
            }
            (Stance::Sealed { next, .. }, _) if is_own && self.is_carrying(*next) => {
                self.go_on(cx, place)
            }
            (Stance::Sealed { to, next, at }, _) => {
                let Some(lost) = cx.shelf.lost(to) else {
                    let theirs = Entry { epoch: tenure.epoch, group: group.clone() };
                    if is_own {
                        cx.besides.push(ErrandJob::Carry(Carrying::default()));
                    } else if self.is_passed_over(cx, &theirs) {
                        return self.make_sure(cx, theirs, OtherHome::Sealed);
                    }
                    return self.restart(cx);
                };
                if is_own {
                    let entry = Entry { epoch: tenure.epoch, group: group.clone() };
                    self.found.sealed_here = Some((entry, *next));
                }
                if place.is_some() {
                    self.found.lose(to, lost.max(*at));
                }
                if let Some(value) = sealed {
                    let version = value.version().unwrap_or_default();
                    let (epoch, group, at) = (tenure.epoch, group.clone(), cx.now.wall);
                    self.found.copies.push(FoundCopy { epoch, group, version, value, at });
                }
                self.go_on(cx, place)
            }
        }
    }

    fn go_on(&mut self, cx: &mut ErrandContext<'_>, place: Place) -> Option<ErrandEnd> {
        match place {
            Some((at, is_last)) => self.ask(cx, at + 1, is_last),
            None => self.look(cx),
        }
    }

    /// Nothing leads to the object. A birth claims at once: the holders refuse it if they know of anything (home rule 5).
    fn search(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let is_first = self.tries == 0 && self.found.sent == HomeEpoch::NONE;
        if self.is_birth() && is_first && cx.shelf.implied().is_empty() {
            return self.absent(cx);
        }
        self.look(cx)
    }

    /// Tells whether the object is born if there is none.
    fn is_birth(&self) -> bool {
        matches!(&self.job, ErrandJob::Order(order) if order.without_object().is_none())
    }

    /// Asks the holders.
    pub(super) fn look(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        self.look_up.get_or_insert((cx.now.monotonic, 0));
        self.find_holders(cx, HolderPurpose::Look)
    }

    /// Tells whether what holders have of the object may be needed.
    pub(super) fn wants_copies(&self) -> bool {
        let brings = matches!(&self.job, ErrandJob::Order(order) if order.brings().is_some());
        self.found.lost.is_some() || brings
    }

    /// A holder has said what it knows.
    pub(super) fn looked_at(
        &mut self,
        cx: &mut ErrandContext<'_>,
        mut tally: HolderTally,
        answer: Result<HolderAnswer, NoAnswer>,
    ) -> Option<ErrandEnd> {
        match answer {
            Ok(known @ HolderAnswer::Known { .. }) => {
                tally.yes += 1;
                self.found.hear(known);
            }
            Ok(_) | Err(NoAnswer) => tally.silent += 1,
        }
        let needed = if cx.faults().one_holder_tells { 1 } else { tally.answers() };
        if tally.yes >= needed && !(self.found.wants_all && tally.is_waiting()) {
            self.found.has_all = tally.yes >= HOLDERS;
            return self.looked(cx);
        }
        if tally.most() < needed {
            let (answered, needed) = (tally.most() as u32, needed as u32);
            return self.fail(cx, HomeRefusal::FewHolders { answered, needed });
        }
        self.step = ErrandStep::Look(tally);
        None
    }

    /// Enough holders have answered.
    pub(super) fn looked(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        if cx.faults().records_are_truth
            && matches!(self.job, ErrandJob::Order(HomeOrder::Read))
            && let Some(copy) = self.found.copies.iter().max_by_key(|copy| copy.version)
        {
            let object = copy.value.object().cloned();
            return Some(self.end(None, Ok(RegisterOutcome::Read(object))));
        }
        let base = self.base();
        let found = &mut self.found;
        // Nobody has signed these: one holder that invents a group is not heard.
        let known = cx.shelf.implied();
        let implied = mem::take(&mut found.implied);
        let is_told = |entry: &&Entry| {
            known.contains(entry) || implied.iter().filter(|other| other == entry).count() > 1
        };
        found.entries.extend(implied.iter().filter(is_told).cloned());
        found.entries.extend(known.iter().cloned());
        // What is on its way from here is asked like the others: it may be the last copy.
        found.entries.extend(found.sealed_here.iter().map(|(entry, _)| entry.clone()));
        found.entries.sort_unstable_by(|a, b| b.cmp(a));
        found.entries.dedup();
        let is_over = |entry: &Entry| {
            base.as_ref().is_some_and(|base| entry.epoch < base.epoch || entry == base)
        };
        // Whoever was passed over need not be, if more holders know its entry now.
        let lone: Vec<_> =
            found.passed.iter().filter(|entry| found.is_lone(entry)).cloned().collect();
        let (done, is_known) = (&found.done, |entry: &Entry| lone.contains(entry));
        found.entries.retain(|entry| !done.contains(entry) && !is_known(entry) && !is_over(entry));
        if found.entries.is_empty() { self.absent(cx) } else { self.ask(cx, 0, false) }
    }

    /// Asks the groups one after the other, from this place on, and then again. The last time they are to refuse (home rule 6).
    pub(super) fn ask(
        &mut self,
        cx: &mut ErrandContext<'_>,
        from: usize,
        is_last: bool,
    ) -> Option<ErrandEnd> {
        let mut at = from;
        while let Some(entry) = self.found.entries.get(at).cloned() {
            match cx.shelf.lost(&entry.group) {
                // It has refused all that names it.
                _ if cx.shelf.has_ended(&entry.group) => {}
                Some(lost) if entry.group != cx.options.group => {
                    self.found.lose(&entry.group, lost);
                }
                _ if cx.silent.rests(cx.now.monotonic, &entry.group) && self.passes(cx, at) => {
                    self.found.passed.push(entry);
                }
                _ => {
                    self.found.has_asked = true;
                    // A group that is alone would let the object be born there.
                    let is_own_move = entry.group == cx.options.group
                        && matches!(self.job, ErrandJob::Order(HomeOrder::Move { .. }));
                    let is_question =
                        is_own_move || (self.is_birth() && entry.epoch == HomeEpoch::FIRST);
                    let refuse = match is_last {
                        true => Some(entry.epoch),
                        false => is_question.then_some(HomeEpoch::NONE),
                    };
                    return self.ask_to(cx, ErrandStep::Ask { at, is_last }, entry.group, refuse);
                }
            }
            at += 1;
        }
        // Whoever was asked may have been about to become the home.
        if mem::take(&mut self.found.has_asked) && !is_last {
            return self.pause(cx, ErrandStep::AskAgain);
        }
        self.strike(cx);
        self.found.deal();
        // The claim of a birth is a second look.
        let is_sure = self.is_birth() && self.found.lost.is_none() && !self.wants_copies();
        if is_sure || cx.faults().no_second_look { self.absent(cx) } else { self.look(cx) }
    }

    /// Tells the holders which entries stand for nothing. Nobody waits for their answers.
    pub(super) fn strike(&mut self, cx: &mut ErrandContext<'_>) {
        for refusal in mem::take(&mut self.found.refusals) {
            for node in &self.found.holders {
                let (ticket, request) = (cx.tickets.draw(), HolderRequest::Strike(refusal.clone()));
                cx.out.push(HomeEffect::AskHolder { ticket, node: *node, request });
            }
        }
    }

    /// The object has no home, as far as enough holders know and the groups that they name.
    pub(super) fn absent(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let ErrandJob::Order(order) = &self.job else { return self.claim(cx) };
        if self.found.lost.is_some() {
            return self.claim(cx);
        }
        if let Some(outcome) = order.without_object() {
            return Some(self.end(None, Ok(outcome)));
        }
        if let Some(value) = order.brings() {
            let version = value.version().unwrap_or_default();
            let newer = self.found.copies.iter().filter(|copy| copy.version >= version);
            let newer = newer.max_by_key(|copy| copy.version);
            if let Some(newer) = newer.filter(|_| !cx.faults().merges_blindly) {
                // It was deleted since. What comes back from another group may never have been known here.
                let parts = matches!(order, HomeOrder::Carry(carried) if carried.may_part(newer.version, cx.now.wall));
                let ended = match parts {
                    true => RegisterOutcome::Parted(newer.value.clone()),
                    false => RegisterOutcome::Done,
                };
                return Some(self.end(None, Ok(ended)));
            }
            let oldest = cx.now.wall.0.saturating_sub(RECORD_MS);
            if hlc::at(version).0 <= oldest && !cx.faults().merges_of_any_age {
                return Some(self.end(None, Err(HomeRefusal::Outdated)));
            }
        }
        self.claim(cx)
    }
}

/// Tells whether a group that was to do something says that the object has moved.
fn has_gone_on(answer: &Result<GroupAnswer, GroupSilence>) -> bool {
    let Ok(GroupAnswer::Ran(outcome)) = answer else { return false };
    let RegisterOutcome::Elsewhere(tenure) = &**outcome else { return false };
    matches!(tenure.stance, Stance::Moved { .. })
}
