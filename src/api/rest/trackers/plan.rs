//! Decides which writes a report amounts to.

use super::{remark::Remark, report::DeviceReport};
use crate::{metrics::trackers::HeartbeatReason, readings::FixCheck};
use nomad_core::{
    model::time::UnixMs,
    write::{ClockOffset, DeviceClock, DeviceTime, Write},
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
        let device_time = report.repeated_at.or(report.recorded_at);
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
