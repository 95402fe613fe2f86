//! Checks all conditions of a change against its object.

use crate::{
    filter::Filter,
    model::{
        change::{Change, WriteRefusal},
        conditional_change::Guard,
        object::Object,
    },
};

impl Change {
    /// Like [`check`](Self::check), with the change's guards and its filter.
    pub(crate) fn check_fully(&self, current: Option<&Object>) -> Result<(), WriteRefusal> {
        self.check(current)?;
        let Self::If(conditional) = self else { return Ok(()) };
        for guard in &conditional.guards {
            match guard {
                Guard::Near(near) => near.check(current, self.spot())?,
                Guard::Hold(step, number) => {
                    number.check(*step, current.ok_or(WriteRefusal::Missing)?)?
                }
            }
        }
        let Some(filter) = &conditional.filter else { return Ok(()) };
        Filter::parse(filter).map_err(|_| WriteRefusal::Unmatched { exists: true })?.check(current)
    }
}
