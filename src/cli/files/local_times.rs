//! Decides by the order of an object's rows which instant is meant by a local time that occurs twice, as at the end of summer time.

use std::collections::HashMap;

use super::{ids::id_hash, record::Record, rows::Problems};
use crate::output::format::pluralize;
use nomad_core::model::time::UnixMs;

/// The number of objects whose order is followed. They take 5 MiB.
const OBJECTS_MAX: usize = 100_000;
/// Rows count as ordered although one steps back by this much.
const JITTER_MS: i64 = 60_000;

/// The times of an object's rows so far.
#[derive(Clone, Copy)]
struct Order {
    first_ms: i64,
    last_ms: i64,
    /// The length of the last step.
    step_ms: i64,
    is_broken: bool,
}

impl Order {
    /// Returns 1 for ascending rows, -1 for descending ones, and 0 while that is open.
    fn direction(self) -> i64 {
        let span_ms = self.last_ms - self.first_ms;
        if span_ms.abs() > JITTER_MS { span_ms.signum() } else { 0 }
    }

    fn add(&mut self, time_ms: i64) {
        self.is_broken |= (time_ms - self.last_ms) * self.direction() < -JITTER_MS;
        self.step_ms = (time_ms - self.last_ms).abs();
        self.last_ms = time_ms;
    }

    /// Returns the nearer instant that continues the order.
    fn choose(self, earlier_ms: i64, later_ms: i64) -> Option<i64> {
        // Of a device that reports hourly, the same local time is the next report, and no duplicate.
        let is_sparse = 2 * self.step_ms > later_ms - earlier_ms;
        let advance_min_ms = if is_sparse { 1 } else { -JITTER_MS };
        let ascending =
            [earlier_ms, later_ms].into_iter().find(|it| it - self.last_ms >= advance_min_ms);
        let descending =
            [later_ms, earlier_ms].into_iter().find(|it| self.last_ms - it >= advance_min_ms);
        match self.direction() {
            _ if self.is_broken => None,
            1 => ascending,
            -1 => descending,
            _ => ascending.or(descending),
        }
    }
}

#[derive(Default)]
pub(super) struct LocalTimes {
    /// By the hash of the id.
    orders: HashMap<u64, Order>,
    chosen: Problems,
}

impl LocalTimes {
    /// Takes each row in the order of the input, and leaves it one time.
    pub fn resolve(&mut self, line: u64, record: &mut Record) -> Result<(), String> {
        let Some(earlier) = record.recorded_at else { return Ok(()) };
        // This bound is far beyond any valid time, and prevents an overflow.
        let signed = |time: UnixMs| time.0.min(1 << 60) as i64;
        let mut time_ms = signed(earlier);
        let key = id_hash(&record.id);
        let order = match self.orders.len() < OBJECTS_MAX {
            true => Some(self.orders.entry(key).or_insert(Order {
                first_ms: time_ms,
                last_ms: time_ms,
                step_ms: 0,
                is_broken: false,
            })),
            false => self.orders.get_mut(&key),
        };
        if let Some(later) = record.repeated_time.take() {
            let chosen = order.as_ref().and_then(|order| order.choose(time_ms, signed(later)));
            time_ms = chosen.ok_or_else(|| {
                format!(
                    "the time occurs twice in that zone, as {earlier} and as {later}, and the order of the rows does not tell which; sort \
                     the rows by time, or give the row an offset"
                )
            })?;
            let time = UnixMs(time_ms as u64);
            record.recorded_at = Some(time);
            self.chosen.add(line, time.to_string());
        }
        if let Some(order) = order {
            order.add(time_ms);
        }
        Ok(())
    }

    pub fn warning(&self) -> Option<String> {
        let (line, time) = self.chosen.1.as_ref()?;
        Some(format!(
            "{} with a local time that occurs twice, which the order of the rows has decided; line {line} is at {time}",
            pluralize(self.chosen.0, "row")
        ))
    }
}
