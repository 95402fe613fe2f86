//! The analysis that adds up another's items as they are found.

use std::sync::Arc;

use super::{Sums, Total};
use crate::{
    history_jobs::search::{
        Analysis, Areas, Cuts, Item, ItemKey, SubjectItems,
        timeline::{Scales, Timeline},
    },
    model::{position::Position, time::UnixMs},
    world::StepBudget,
};

/// An analysis that can divide its items.
pub trait Divisible: Analysis {
    fn set_cuts(&mut self, cuts: Cuts);
}

pub struct Totalled<A, S> {
    pub(super) inner: A,
    /// The start and the name of each period, in order.
    pub(super) periods: Vec<(UnixMs, Option<Arc<str>>)>,
    pub(super) by_fence: bool,
    /// The totals up to this key have been on earlier pages.
    pub(super) after: Option<ItemKey>,
    pub(super) sums: std::marker::PhantomData<S>,
}

impl<A: Analysis, S: Sums<Item = A::Item>> Totalled<A, S> {
    fn add_items(
        &self,
        totals: &mut SubjectItems<Total<S>>,
        find: impl FnOnce(&mut SubjectItems<A::Item>),
    ) {
        let mut found = totals.unlimited();
        find(&mut found);
        for (ItemKey { start, fence }, item) in found.into_items() {
            let Some((start, period)) = self.periods.iter().rfind(|(from, _)| *from <= start)
            else {
                continue;
            };
            let total = Total {
                id: Some(totals.id.clone()),
                fence: fence.filter(|_| self.by_fence),
                period: period.clone(),
                objects: 1,
                sums: S::of(item),
                start: *start,
            };
            if self.after.as_ref().is_none_or(|after| *after < total.key()) {
                totals.add(total);
            }
        }
    }
}

impl<A: Analysis, S: Sums<Item = A::Item>> Analysis for Totalled<A, S> {
    type Item = Total<S>;
    type State = A::State;
    const HAS_FIELDS: bool = A::HAS_FIELDS;

    fn scales(&self) -> Scales {
        self.inner.scales()
    }

    fn lead_ms(&self) -> u64 {
        self.inner.lead_ms()
    }

    fn areas(&self) -> Option<Areas> {
        self.inner.areas()
    }

    fn selects(&self, at: Position, steps: &mut StepBudget) -> bool {
        self.inner.selects(at, steps)
    }

    fn is_near(&self, at: Position) -> bool {
        self.inner.is_near(at)
    }

    fn is_idle(&self, state: &A::State) -> bool {
        self.inner.is_idle(state)
    }

    fn is_settled(&self, state: &A::State) -> bool {
        self.inner.is_settled(state)
    }

    fn add(
        &self,
        state: &mut A::State,
        timeline: &Timeline,
        index: usize,
        totals: &mut SubjectItems<Total<S>>,
        steps: &mut StepBudget,
    ) {
        self.add_items(totals, |items| self.inner.add(state, timeline, index, items, steps));
    }

    fn end_pass(&self, state: &mut A::State, timeline: &Timeline) {
        self.inner.end_pass(state, timeline);
    }

    fn finish(&self, state: A::State, totals: &mut SubjectItems<Total<S>>) {
        self.add_items(totals, |items| self.inner.finish(state, items));
    }
}
