//! Two homes of one object: what must not be, and can be all the same. Two groups were alone when it was born in each of them, or more holders
//! were replaced at once than claims bear. The home with the lower entry ends (home rule 18). What it has is shown to the other one first: if
//! that one does not know it, it goes to the lost-and-found.

use super::{
    Errand, ErrandContext, ErrandEnd, ErrandJob, ErrandStep, Input, as_answer, carry::CarryStage,
};
use crate::{
    home::{
        GroupName, HomeEpoch, HomeStep, Stance, Standing,
        event::HomeEffect,
        message::Entry,
        request::{GroupAnswer, GroupRequest, GroupStanding, HomeOrder},
    },
    register::{Ancestry, Carried, RegisterOrder, RegisterOutcome, Tombstone, Value},
};

/// What the end of one of two homes waits for. Each names the home that goes before.
#[derive(Debug)]
pub(super) enum ForkStage {
    /// The other home is the lower one: its group is to find that out.
    Call,
    /// The own register is to say whether it still has the object: then there were two homes at the same time, for certain.
    Sure(Entry, OtherHome),
    /// The other home is to say whether it knows the value.
    Show(Entry),
    /// The value is to be kept.
    Keep(Entry),
    /// The own register is to end.
    End(Entry),
}

/// What has become of a home that goes before this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OtherHome {
    /// The object lives there.
    Lives,
    /// It is on its way from there.
    Sealed,
    /// It was deleted there, and forgotten.
    Forgotten,
}

impl Errand {
    /// The group where the object is to go says how its own register stands.
    pub(super) fn reached(
        &mut self,
        cx: &mut ErrandContext<'_>,
        there: &GroupStanding,
    ) -> Option<ErrandEnd> {
        let ErrandJob::Carry(carrying) = &mut self.job else { return None };
        let Some(((here, _), to)) = carrying.here.as_deref().zip(carrying.wanted.clone()) else {
            return self.restart(cx);
        };
        let theirs = Entry { epoch: there.tenure.epoch, group: to.clone() };
        let rival = carrying.rival.clone().filter(|rival| rival > here);
        let is_higher = theirs > *here;
        match &there.tenure.stance {
            _ if there.is_home && is_higher => self.make_sure(cx, theirs, OtherHome::Lives),
            _ if there.is_home => self.call(cx, to),
            // A lower one that is sealed may be where the object came from.
            Stance::Sealed { .. } if is_higher => self.make_sure(cx, theirs, OtherHome::Sealed),
            Stance::Open if rival.is_some() => self.make_sure(cx, rival?, OtherHome::Forgotten),
            _ if carrying.rival.is_some() => Some(self.end(None, Ok(RegisterOutcome::Done))),
            _ => {
                carrying.is_reached = true;
                self.seal(cx)
            }
        }
    }

    /// What is sealed here lives in another group. Either others have taken it over from the group that was to have it, or there were two
    /// homes.
    pub(super) fn lives_there(
        &mut self,
        cx: &mut ErrandContext<'_>,
        group: &GroupName,
        epoch: HomeEpoch,
    ) -> Option<ErrandEnd> {
        let theirs = Entry { epoch, group: group.clone() };
        match self.sealed_for_one_that_is_there(cx) {
            Some(here) if theirs > *here => self.make_sure(cx, theirs, OtherHome::Lives),
            Some(_) => self.call(cx, group.clone()),
            None => self.leave_to(cx, group, epoch),
        }
    }

    /// Looks whether the object is still here, now that another home is known that goes before this one.
    pub(super) fn make_sure(
        &mut self,
        cx: &mut ErrandContext<'_>,
        home: Entry,
        there: OtherHome,
    ) -> Option<ErrandEnd> {
        let look = RegisterOrder::Home(HomeStep::Refuse { epoch: HomeEpoch::NONE });
        let stage = CarryStage::Fork(ForkStage::Sure(home, there));
        self.run(cx, ErrandStep::Carry(stage), look)
    }

    /// Tells whether another group has sealed the object under a higher entry than this one has, though nobody can have taken it over.
    pub(super) fn is_passed_over(&self, cx: &ErrandContext<'_>, theirs: &Entry) -> bool {
        self.sealed_for_one_that_is_there(cx).is_some_and(|here| theirs > here)
    }

    /// Returns the entry under which the object was sealed here, if the group that was to have it can be asked.
    fn sealed_for_one_that_is_there(&self, cx: &ErrandContext<'_>) -> Option<&Entry> {
        let ErrandJob::Carry(carrying) = &self.job else { return None };
        let sealed = carrying.sealed.as_ref().filter(|sealed| !cx.is_gone(&sealed.to))?;
        Some(&sealed.parcel.from)
    }

    /// Has a group end its home, which is the lower one: it finds that out when it is to move the object here.
    fn call(&mut self, cx: &mut ErrandContext<'_>, group: GroupName) -> Option<ErrandEnd> {
        let order = HomeOrder::Move { to: cx.options.group.clone() };
        let request = GroupRequest::Run { id: self.id.clone(), order, name: None };
        self.ask_group(cx, ErrandStep::Carry(CarryStage::Fork(ForkStage::Call)), group, request)
    }

    /// Ends this group's home for another one, which knows the value, or is told.
    fn yield_to(
        &mut self,
        cx: &mut ErrandContext<'_>,
        home: Entry,
        there: OtherHome,
    ) -> Option<ErrandEnd> {
        let Some((_, value)) = self.held() else { return self.restart(cx) };
        let is_deleted = matches!(value, Value::Tombstone(_)) && there == OtherHome::Forgotten;
        if !value.is_whole() || is_deleted || cx.faults().forks_vanish {
            return self.end_here(cx, home);
        }
        if there == OtherHome::Forgotten {
            let version = home.epoch.0;
            return self.keep(cx, home, Value::Tombstone(Tombstone { version }));
        }
        let (id, group) = (self.id.clone(), home.group.clone());
        let request = if there == OtherHome::Lives {
            let mut ancestry = Ancestry::default();
            ancestry.take_in(&cx.options.group, value.version().unwrap_or_default());
            // What is there stays, whatever its version.
            let carried = Carried { value: value.clone(), ancestry, noted: None, returns: true };
            GroupRequest::Run { id, order: HomeOrder::Carry(Box::new(carried)), name: None }
        } else {
            // It says what is on its way from there.
            GroupRequest::Stand { id, refuse: home.epoch }
        };
        let step = ErrandStep::Carry(CarryStage::Fork(ForkStage::Show(home)));
        self.ask_group(cx, step, group, request)
    }

    pub(super) fn forked(
        &mut self,
        cx: &mut ErrandContext<'_>,
        stage: ForkStage,
        input: Input,
    ) -> Option<ErrandEnd> {
        let ErrandJob::Carry(carrying) = &self.job else { return None };
        match (stage, input) {
            (ForkStage::Call, _) if carrying.rival.is_some() => {
                Some(self.end(None, Ok(RegisterOutcome::Done)))
            }
            (ForkStage::Sure(home, there), Input::Own(RegisterOutcome::Stands(standing)))
                if self.still_has(&standing) =>
            {
                self.yield_to(cx, home, there)
            }
            (ForkStage::Show(home), input) => match as_answer(input)? {
                Ok(GroupAnswer::Ran(outcome)) => match *outcome {
                    RegisterOutcome::Done => self.end_here(cx, home),
                    RegisterOutcome::Parted(stays) => self.keep(cx, home, stays),
                    _ => self.restart(cx),
                },
                Ok(GroupAnswer::Stands(there)) => match there.sealed {
                    Some(stays) => self.keep(cx, home, stays),
                    None => self.restart(cx),
                },
                _ => self.restart(cx),
            },
            (ForkStage::Keep(home), Input::Kept(true)) => self.end_here(cx, home),
            (ForkStage::End(home), Input::Own(RegisterOutcome::Stands(standing)))
                if matches!(standing.tenure.stance, Stance::Moved { .. }) =>
            {
                cx.out.push(HomeEffect::Yielded { id: self.id.clone(), home: home.group.clone() });
                match carrying.sealed {
                    Some(_) => self.release(cx, home.group),
                    None => self.has_left(cx, home.group),
                }
            }
            // The object has changed since, say.
            _ => self.restart(cx),
        }
    }

    /// Returns what this group has of the object, and under which entry.
    fn held(&self) -> Option<(&Entry, &Value)> {
        let ErrandJob::Carry(carrying) = &self.job else { return None };
        let sealed = carrying.sealed.as_ref().map(|sealed| &sealed.parcel);
        let here = carrying.here.as_deref().map(|(entry, value)| (entry, value));
        sealed.map(|parcel| (&parcel.from, &parcel.value)).or(here)
    }

    /// Tells whether the register stands as it did before another home was found.
    fn still_has(&self, Standing { value, tenure, .. }: &Standing) -> bool {
        let ErrandJob::Carry(carrying) = &self.job else { return false };
        match (&carrying.sealed, carrying.here.as_deref()) {
            (Some(sealed), _) => {
                matches!(&tenure.stance, Stance::Sealed { next, .. } if *next == sealed.parcel.next)
            }
            (None, Some((here, _))) => tenure.is_home(value) && tenure.epoch == here.epoch,
            (None, None) => false,
        }
    }

    fn keep(&mut self, cx: &mut ErrandContext<'_>, home: Entry, stays: Value) -> Option<ErrandEnd> {
        let Some((_, value)) = self.held() else { return self.restart(cx) };
        let (id, value, group) = (self.id.clone(), value.clone(), home.group.clone());
        self.turn(ErrandStep::Carry(CarryStage::Fork(ForkStage::Keep(home))));
        let ticket = self.ticket(cx);
        cx.out.push(HomeEffect::Keep { ticket, id, value, stays, home: group });
        None
    }

    fn end_here(&mut self, cx: &mut ErrandContext<'_>, home: Entry) -> Option<ErrandEnd> {
        let ErrandJob::Carry(carrying) = &self.job else { return None };
        let Entry { epoch: next, group: to } = home.clone();
        let step = match (&carrying.sealed, carrying.here.as_deref()) {
            (Some(sealed), _) => HomeStep::Leave { of: sealed.parcel.next, to, next },
            (None, Some((here, value))) => {
                let version = value.version().unwrap_or_default();
                HomeStep::Yield { of: here.epoch, version, to, next }
            }
            (None, None) => return self.restart(cx),
        };
        let stage = CarryStage::Fork(ForkStage::End(home));
        self.run(cx, ErrandStep::Carry(stage), RegisterOrder::Home(step))
    }
}
