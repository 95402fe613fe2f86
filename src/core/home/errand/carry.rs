//! Takes an object to another group (home rules 4, 7 and 8). Its register is sealed first: what comes then, any member can go on with.

use super::{
    Errand, ErrandContext, ErrandEnd, ErrandJob, ErrandStep, Input, as_answer,
    fork::{ForkStage, OtherHome},
    found::FoundCopy,
};
use crate::{
    home::{
        GroupName, HomeEpoch, HomeReceipt, HomeStep, Stance, Standing,
        message::Entry,
        request::{GroupAnswer, GroupRequest, HomeOrder, HomeRefusal, Parcel},
    },
    model::time::UnixMs,
    register::{RegisterOrder, RegisterOutcome, Value},
};

/// How often a group may refuse an object before nobody tries any more.
const REFUSALS_MAX: u32 = 8;

/// A move of an object from this group.
#[derive(Debug, Clone, Default)]
pub(in crate::home) struct Carrying {
    /// Where somebody wants it; `None` = it is enough that it is on its way no more.
    pub(super) wanted: Option<GroupName>,
    /// Whether it has to be here at the begin. Else it is looked for.
    is_from_here: bool,
    /// What is on its way.
    pub(super) sealed: Option<Sealed>,
    /// How often it was refused.
    refusals: u32,
    /// Whether the other group is there at all.
    pub(super) is_reached: bool,
    /// What was here when the other group was asked.
    pub(super) here: Option<Box<(Entry, Value)>>,
    /// Set if nothing is to be moved: a home that holders go by, and of which it is to be found out whether it lives (home rule 18).
    pub(super) rival: Option<Entry>,
}

/// What a sealed register says.
#[derive(Debug, Clone)]
pub(super) struct Sealed {
    pub to: GroupName,
    at: UnixMs,
    pub parcel: Parcel,
}

/// What a move waits for.
#[derive(Debug)]
pub(super) enum CarryStage {
    /// The own register is being sealed, or looked at.
    Seal,
    /// The other group is to say something, before anything is sealed for it.
    Reach,
    /// The other group is to take it.
    Install,
    /// The own register is to note that it has gone there.
    Leave { home: GroupName, next: HomeEpoch },
    /// The other group is to know that. The object may live in a third one by now.
    Release { home: GroupName },
    /// There are two homes (home rule 18).
    Fork(ForkStage),
}

impl Carrying {
    /// Takes an object that lives here to another group, for somebody.
    pub fn from_here(to: GroupName) -> Self {
        Self { wanted: Some(to), is_from_here: true, ..Self::default() }
    }

    /// Finds out whether an object that lives here has another home too.
    pub fn compares(rival: Entry) -> Self {
        Self { rival: Some(rival.clone()), ..Self::from_here(rival.group) }
    }

    /// Tells whether nobody should try any more to take the object there.
    fn is_hopeless(&self, cx: &ErrandContext<'_>, to: &GroupName) -> bool {
        self.refusals >= REFUSALS_MAX || cx.is_gone(to)
    }

    /// Returns the entry under which the object lived here.
    pub fn base(&self) -> Option<&Entry> {
        self.sealed.as_ref().map(|sealed| &sealed.parcel.from)
    }

    /// Returns the number under which it is to live elsewhere.
    pub fn next(&self) -> Option<HomeEpoch> {
        self.sealed.as_ref().map(|sealed| sealed.parcel.next)
    }
}

impl Errand {
    /// An object that this group may have is to live elsewhere.
    pub(super) fn move_from_here(
        &mut self,
        cx: &mut ErrandContext<'_>,
        order: HomeOrder,
    ) -> Option<ErrandEnd> {
        let HomeOrder::Move { to } = order else { return self.restart(cx) };
        self.job = ErrandJob::Carry(Carrying { wanted: Some(to), ..Carrying::default() });
        self.seal(cx)
    }

    /// Tells whether this is about an object that was sealed under this number.
    pub(super) fn is_carrying(&self, next: HomeEpoch) -> bool {
        matches!(&self.job, ErrandJob::Carry(carrying) if carrying.next() == Some(next))
    }

    /// Seals the own register, or looks whether it is sealed.
    pub(super) fn seal(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let ErrandJob::Carry(carrying) = &mut self.job else { return None };
        carrying.sealed = None;
        let own = &cx.options.group;
        let to = carrying.wanted.clone().filter(|to| *to != *own && !carrying.is_hopeless(cx, to));
        let step = match to {
            Some(to) if carrying.is_reached && !cx.faults().moves_unsealed => {
                let top = Some(self.found.own.0);
                let next = HomeEpoch(cx.clock.tick_above(cx.now.wall, top, cx.now.skew));
                HomeStep::Seal { to, next, at: cx.now.wall }
            }
            _ => HomeStep::Refuse { epoch: HomeEpoch::NONE },
        };
        self.run(cx, ErrandStep::Carry(CarryStage::Seal), RegisterOrder::Home(step))
    }

    pub(super) fn carried(
        &mut self,
        cx: &mut ErrandContext<'_>,
        stage: CarryStage,
        input: Input,
    ) -> Option<ErrandEnd> {
        match (stage, input) {
            (CarryStage::Seal, Input::Own(RegisterOutcome::Stands(standing))) => {
                self.sealed(cx, *standing)
            }
            (CarryStage::Reach, input) => match (as_answer(input)?, &mut self.job) {
                (Ok(GroupAnswer::Stands(there)), ErrandJob::Carry(carrying)) => {
                    carrying.is_reached = true;
                    self.reached(cx, &there)
                }
                (_, ErrandJob::Carry(Carrying { wanted: Some(to), .. })) => {
                    let group = to.clone();
                    Some(self.end(None, Err(HomeRefusal::Silent { group })))
                }
                _ => self.restart(cx),
            },
            (CarryStage::Install, input) => match as_answer(input)? {
                Ok(GroupAnswer::Installed) => {
                    let ErrandJob::Carry(Carrying { sealed: Some(sealed), .. }) = &self.job else {
                        return self.restart(cx);
                    };
                    let (to, next) = (sealed.to.clone(), sealed.parcel.next);
                    self.leave_to(cx, &to, next)
                }
                Ok(GroupAnswer::Refused) if cx.faults().unsealed_unclaimed => self.stay(cx),
                Err(_) if cx.faults().silence_unseals => self.stay(cx),
                Ok(GroupAnswer::Refused) => self.unseal(cx),
                _ => self.pause(cx, ErrandStep::Carry(CarryStage::Install)),
            },
            (CarryStage::Leave { home, .. }, Input::Own(RegisterOutcome::Stands(standing))) => {
                let has_left = matches!(&standing.tenure.stance, Stance::Moved { .. });
                cx.counts.moves += u64::from(has_left);
                if has_left { self.release(cx, home) } else { self.restart(cx) }
            }
            (CarryStage::Release { home }, input) => match as_answer(input)? {
                Ok(_) => self.has_left(cx, home),
                Err(_) => self.pause(cx, ErrandStep::Carry(CarryStage::Release { home })),
            },
            (CarryStage::Fork(stage), input) => self.forked(cx, stage, input),
            // A round of the own register has failed.
            _ => self.restart(cx),
        }
    }

    /// Goes on after a pause.
    pub(super) fn carry_on(
        &mut self,
        cx: &mut ErrandContext<'_>,
        stage: CarryStage,
    ) -> Option<ErrandEnd> {
        match stage {
            CarryStage::Seal | CarryStage::Reach | CarryStage::Fork(_) => self.seal(cx),
            CarryStage::Install => self.install(cx),
            CarryStage::Leave { home, next } => self.leave_to(cx, &home, next),
            CarryStage::Release { home } => self.release(cx, home),
        }
    }

    /// The own register says how it stands.
    fn sealed(&mut self, cx: &mut ErrandContext<'_>, standing: Standing) -> Option<ErrandEnd> {
        let own = cx.options.group.clone();
        let Standing { value, tenure, named } = standing;
        self.found.note_own(tenure.top);
        let ErrandJob::Carry(carrying) = &mut self.job else { return None };
        let is_on_its_way = matches!(tenure.stance, Stance::Sealed { .. });
        if carrying.wanted.is_none() && !is_on_its_way && !tenure.receipts.is_empty() {
            self.job = ErrandJob::Settle(tenure.receipts);
            return self.ask_whence(cx);
        }
        let is_home = tenure.is_home(&value);
        let (to, next, at) = match tenure.stance.clone() {
            Stance::Sealed { to, next, at } => (to, next, at),
            Stance::Open if is_home => {
                if carrying.wanted.as_ref().is_none_or(|wanted| *wanted == own) {
                    return Some(self.end(Some(own), Ok(RegisterOutcome::Done)));
                }
                let to = carrying.wanted.clone()?;
                let entry = Entry { epoch: tenure.epoch, group: own.clone() };
                let ended = carrying.rival.clone().filter(|_| cx.shelf.has_ended(&to));
                if let Some(rival) = ended.filter(|rival| *rival > entry) {
                    // What that group had was deleted, or lives elsewhere by now. The holders go by that.
                    carrying.here = Some(Box::new((entry, value)));
                    return self.make_sure(cx, rival, OtherHome::Forgotten);
                }
                if carrying.is_hopeless(cx, &to) {
                    return Some(self.end(Some(own), Err(HomeRefusal::Unwanted { group: to })));
                }
                if !carrying.is_reached {
                    carrying.here = Some(Box::new((entry, value)));
                    let look = GroupRequest::Stand { id: self.id.clone(), refuse: HomeEpoch::NONE };
                    return self.ask_group(cx, ErrandStep::Carry(CarryStage::Reach), to, look);
                }
                if !cx.faults().moves_unsealed {
                    // The number was too low, or others have sealed and unsealed it meanwhile.
                    return self.pause(cx, ErrandStep::Carry(CarryStage::Seal));
                }
                let top = Some(tenure.top.0);
                let next = HomeEpoch(cx.clock.tick_above(cx.now.wall, top, cx.now.skew));
                (to, next, cx.now.wall)
            }
            Stance::Open | Stance::Moved { .. } => {
                // It does not live here.
                if let Some(to) = carrying.wanted.clone().filter(|_| !carrying.is_from_here) {
                    self.job = ErrandJob::Order(HomeOrder::Move { to });
                    return self.stands(cx, &own, None, &tenure, None);
                }
                let ended = Ok(RegisterOutcome::Elsewhere(Box::new(tenure)));
                return Some(self.end(None, ended));
            }
        };
        let from = Entry { epoch: tenure.epoch, group: own };
        let parcel = Parcel { id: self.id.clone(), from, next, value, named };
        carrying.sealed = Some(Sealed { to, at, parcel });
        self.install(cx)
    }

    /// Asks the other group to take the object, until it answers.
    fn install(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let ErrandJob::Carry(Carrying { sealed: Some(sealed), .. }) = &self.job else {
            return self.restart(cx);
        };
        let (to, parcel) = (sealed.to.clone(), Box::new(sealed.parcel.clone()));
        if cx.is_gone(&to) {
            return self.unseal(cx);
        }
        self.ask_group(
            cx,
            ErrandStep::Carry(CarryStage::Install),
            to,
            GroupRequest::Install(parcel),
        )
    }

    /// The other group will never have the object, or is lost: it stays here, unless others have taken it over meanwhile (home rule 7).
    fn unseal(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let ErrandJob::Carry(Carrying { sealed: Some(sealed), refusals, .. }) = &mut self.job
        else {
            return self.restart(cx);
        };
        *refusals += 1;
        if let Some(lost) = cx.shelf.lost(&sealed.to) {
            self.found.lose(&sealed.to, lost.max(sealed.at));
            self.found.copies.push(FoundCopy::of(&sealed.parcel, cx.now.wall));
        }
        self.look(cx)
    }

    /// What no group may do: it takes the object back without asking anybody.
    fn stay(&mut self, cx: &mut ErrandContext<'_>) -> Option<ErrandEnd> {
        let top = Some(self.found.top());
        let epoch = HomeEpoch(cx.clock.tick_above(cx.now.wall, top, cx.now.skew));
        self.settle(cx, epoch)
    }

    /// The object lives in another group: the own register notes that.
    pub(super) fn leave_to(
        &mut self,
        cx: &mut ErrandContext<'_>,
        home: &GroupName,
        next: HomeEpoch,
    ) -> Option<ErrandEnd> {
        let ErrandJob::Carry(Carrying { sealed: Some(sealed), .. }) = &self.job else {
            return self.restart(cx);
        };
        let stage = CarryStage::Leave { home: home.clone(), next };
        let leave = HomeStep::Leave { of: sealed.parcel.next, to: home.clone(), next };
        self.run(cx, ErrandStep::Carry(stage), RegisterOrder::Home(leave))
    }

    /// Tells the group where the object has arrived that this one knows (home rule 8).
    pub(super) fn release(
        &mut self,
        cx: &mut ErrandContext<'_>,
        home: GroupName,
    ) -> Option<ErrandEnd> {
        let ErrandJob::Carry(Carrying { sealed: Some(sealed), .. }) = &self.job else {
            return self.restart(cx);
        };
        let (to, epoch) = (sealed.to.clone(), sealed.parcel.next);
        if cx.is_gone(&to) {
            return self.has_left(cx, home);
        }
        let receipt = HomeReceipt { from: cx.options.group.clone(), epoch };
        let request = GroupRequest::Release { id: self.id.clone(), receipt };
        self.ask_group(cx, ErrandStep::Carry(CarryStage::Release { home }), to, request)
    }

    /// The object has left this group.
    pub(super) fn has_left(
        &mut self,
        cx: &mut ErrandContext<'_>,
        home: GroupName,
    ) -> Option<ErrandEnd> {
        let ErrandJob::Carry(carrying) = &self.job else { return None };
        match carrying.wanted.clone() {
            // It had another destination before.
            Some(wanted) if wanted != home && carrying.is_from_here => self.seal(cx),
            Some(wanted) if wanted != home => {
                self.job = ErrandJob::Order(HomeOrder::Move { to: wanted });
                self.try_at(cx, home)
            }
            _ => Some(self.end(Some(home), Ok(RegisterOutcome::Done))),
        }
    }
}
