//! Decides which writes a report amounts to.

use super::{
    CLOCK_FIELD, HeartbeatReason, readings::FixCheck, remark::Remark, report::DeviceReport,
};
use crate::{
    group::RetrievalMode,
    model::{change::Condition, edit::ValueEdit, json::json_fields, object::Object, time::UnixMs},
    write::{ClockOffset, DeviceClock, DeviceTime, ExpiryChange, Write},
};

/// All that the plan of a report depends on.
pub struct Planner {
    pub clock: DeviceClock,
    /// How far the device's clock is ahead.
    pub offset_ms: i64,
    /// The new value of the field `deviceClock`, if the request changes that.
    pub clock_change: Option<Option<ClockOffset>>,
    /// Whether `offset_ms` is the node's estimate.
    pub is_offset_estimated: bool,
    /// The device's time of a report that counts from its arrival too.
    pub overtaken_time: Option<UnixMs>,
    pub check: FixCheck,
    pub attributes: Option<std::sync::Arc<str>>,
    /// The earliest time that the object's history retains, if a rule records the object.
    pub horizon: Option<UnixMs>,
}

#[derive(Debug, Default)]
pub struct ReportPlan {
    /// The last one decides whether the report is late.
    pub writes: Vec<Write>,
    /// `None` if the time of arrival counts.
    pub time: Option<UnixMs>,
    /// Set unless the last write is a move.
    pub heartbeat: Option<HeartbeatReason>,
    /// Whether the last write has an alarm.
    pub has_alarm: bool,
    pub remarks: Vec<Remark>,
}

impl Planner {
    pub fn plan(&self, report: &DeviceReport) -> ReportPlan {
        let mut plan = ReportPlan { writes: Vec::with_capacity(1), ..ReportPlan::default() };
        let defect =
            report.at.and_then(|at| self.check.defect(at, report.is_invalid, report.accuracy_m));
        let defect = defect.map(Remark::Unusable);
        let at = report.at.filter(|_| defect.is_none());
        plan.remarks.extend(defect);
        plan.heartbeat = match (defect, at) {
            (Some(defect), _) => defect.heartbeat_reason(),
            (None, None) => Some(HeartbeatReason::NoPosition),
            (None, Some(_)) => report.repeated_at.map(|_| HeartbeatReason::Ping),
        };
        let device_time = report.device_time();
        let (time, remark) = self.time(device_time);
        plan.time = time;
        plan.remarks.extend(remark);
        let mut steps = Vec::new();
        let mut last = (at.filter(|_| plan.heartbeat.is_none()), time);
        if plan.heartbeat.is_none() {
            let expired = time.filter(|time| Some(*time) < self.horizon);
            plan.remarks.extend(expired.map(|at| Remark::BeyondRetention { at }));
        } else {
            // A ping usually repeats the stored position, but may be the first report that has it.
            let recorded_at = at.and(self.time(report.recorded_at).0);
            steps.extend(recorded_at.map(|time| (at, Some(time))));
        }
        if time.is_some() && device_time == self.overtaken_time {
            steps.push(last);
            last.1 = None;
        }
        let write = |report: &DeviceReport, (at, time)| {
            report.to_write(at, time, self.attributes.as_ref(), self.clock_change)
        };
        // Each write with the alarm would cause an event.
        let quiet =
            || DeviceReport { attributes: report.attributes.without_alarm(), ..report.clone() };
        plan.writes.extend(steps.into_iter().map(|step| write(&quiet(), step)));
        plan.writes.push(write(report, last));
        plan.has_alarm = self.attributes.is_some() && report.attributes.has_alarm();
        match self.attributes {
            None if report.attributes.has_alarm() => plan.remarks.push(Remark::DroppedAlarm),
            Some(_) if report.attributes.is_incomplete => {
                plan.remarks.push(Remark::DroppedAttributes)
            }
            _ => {}
        }
        plan
    }

    /// Returns how the device's object is read for its clock offset, given the `times` of its reports; `None` if it need not be.
    /// The report of a device whose clock is right costs no further round.
    pub fn mode_of_offset_read(&self, times: &[UnixMs]) -> Option<RetrievalMode> {
        let is_future =
            |time: &UnixMs| matches!(self.clock.assess(*time), DeviceTime::Future { .. });
        let mode =
            if times.iter().any(is_future) { RetrievalMode::Safe } else { RetrievalMode::Fast };
        (!times.is_empty()).then_some(mode)
    }

    /// Takes the device's clock offset after reports with these times.
    #[must_use]
    pub fn with_estimated_offset(self, device: Option<&Object>, times: Vec<UnixMs>) -> Self {
        let value = device.and_then(|it| str::from_utf8(&it.value).ok());
        let may_have_field = |json: &&str| json.contains(CLOCK_FIELD) || json.contains('\\');
        let field = value.filter(may_have_field).and_then(|it| json_fields(it, [CLOCK_FIELD])[0]);
        let stored = field.and_then(|json| serde_json::from_str(json).ok());
        let position_time = device.and_then(|it| it.position_time());
        let new = ClockOffset::after(stored, position_time, times, self.clock);
        let offset_ms = new.map_or(0, |it| i64::try_from(it.offset_ms).unwrap_or(i64::MAX));
        let overtaken = new.filter(|it| {
            stored.zip(position_time).is_some_and(|(last, at)| it.is_overtaken(last, at))
        });
        Self {
            offset_ms,
            clock_change: (stored != new).then_some(new),
            is_offset_estimated: offset_ms > 0,
            overtaken_time: overtaken.map(|it| UnixMs(it.device_time)),
            ..self
        }
    }

    /// Returns the write that stores a changed offset if all reports were late, and so have changed no value.
    pub fn offset_write(&self) -> Option<Write> {
        let patch = serde_json::json!({ CLOCK_FIELD: self.clock_change? }).to_string();
        Some(Write::edit(ValueEdit::Patch(patch.into()), ExpiryChange::Keep, Condition::Any))
    }

    /// Records that a plan's last write has found a newer position.
    pub fn on_late(&self, plan: &mut ReportPlan) {
        let is_in_history =
            plan.heartbeat.is_none() && self.horizon.is_some() && plan.time >= self.horizon;
        plan.remarks.push(Remark::Late { is_in_history });
        plan.remarks.extend(plan.has_alarm.then_some(Remark::RaisedAlarm));
    }

    /// Returns the time that counts. A time in the future does not, or a device whose clock is ahead would lose every report.
    fn time(&self, given: Option<UnixMs>) -> (Option<UnixMs>, Option<Remark>) {
        let corrected = given.map(|at| UnixMs(at.0.saturating_add_signed(-self.offset_ms)));
        match corrected.map(|at| self.clock.assess(at)) {
            None => (None, None),
            Some(DeviceTime::Plausible(at)) => {
                let shifted = Remark::Shifted { offset_ms: self.offset_ms.unsigned_abs() };
                (Some(at), self.is_offset_estimated.then_some(shifted))
            }
            Some(DeviceTime::RolledOver(corrected)) => {
                (Some(corrected), Some(Remark::RolledOver { corrected }))
            }
            Some(DeviceTime::Future { ahead_ms }) => (None, Some(Remark::Future { ahead_ms })),
        }
    }
}

/// Takes the writes of a batch's valid reports, in the order of their execution, each with the index of its report.
pub fn ordered_writes<E>(plans: &mut [Result<ReportPlan, E>]) -> Vec<(usize, Write)> {
    // Each would take a round of its own, and all would have one time.
    let untimed =
        plans.iter_mut().flatten().filter(|plan| plan.time.is_none() && !plan.writes.is_empty());
    for plan in untimed.rev().skip(1).filter(|plan| !plan.has_alarm) {
        plan.writes.clear();
        plan.remarks.push(Remark::Superseded);
    }
    let mut writes = Vec::with_capacity(plans.len());
    for (index, plan) in plans.iter_mut().enumerate() {
        let Ok(plan) = plan else { continue };
        writes.extend(plan.writes.drain(..).map(|write| (index, write)));
    }
    // Only adjacent reports with a time share rounds.
    writes.sort_by_key(|(_, write)| write.recorded_at().is_none());
    writes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::hlc::Skew,
        world::{Geometry, Position},
    };

    const NOW: UnixMs = UnixMs(1_800_000_000_000);

    fn planner() -> Planner {
        Planner {
            clock: DeviceClock { now: NOW, skew: Skew::default(), tolerance_ms: 60_000 },
            offset_ms: 0,
            clock_change: None,
            is_offset_estimated: false,
            overtaken_time: None,
            check: FixCheck { geometry: Geometry::Earth, max_accuracy_m: 100 },
            attributes: None,
            horizon: None,
        }
    }

    #[test]
    fn batch_has_its_timed_reports_first_and_only_the_last_of_the_others() {
        let earlier = UnixMs(NOW.0 - 1_000);
        let future = UnixMs(NOW.0 + 3_600_000);
        let plan = |recorded_at| {
            let at = Some(Position { x: 1.0, y: 2.0 });
            Ok(planner().plan(&DeviceReport { at, recorded_at, ..DeviceReport::default() }))
        };
        let mut plans = [plan(None), Err(()), plan(Some(future)), plan(Some(earlier))];
        let writes = ordered_writes(&mut plans);
        let order =
            Vec::from_iter(writes.iter().map(|(index, write)| (*index, write.recorded_at())));
        assert_eq!(order, [(3, Some(earlier)), (2, None)]);
        assert_eq!(plans[0].as_ref().unwrap().remarks, [Remark::Superseded]);
    }
}
