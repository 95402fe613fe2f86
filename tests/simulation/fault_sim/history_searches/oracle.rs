//! The reports of each van, and what a search that runs beside further ones may return.
//!
//! Invariant: a van's reports are in order of time, and the acknowledged ones are the first.

use std::collections::BTreeMap;

use nomad_core::{
    history_jobs::search::{Trip, Visit},
    model::time::UnixMs,
    world::{Bounds, Position},
};

pub const AREA: Bounds =
    Bounds { min: Position { x: 4.0, y: 4.0 }, max: Position { x: 5.0, y: 5.0 } };
const TOLERANCE: f64 = 1e-6;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Report {
    pub time: UnixMs,
    pub at: Position,
}

/// The reports, by van.
pub type Tracks = BTreeMap<String, Vec<Report>>;

#[derive(Debug)]
pub enum Found {
    Visits(Vec<Visit>),
    /// With a radius in which no van stops.
    Trips(Vec<Trip>),
}

impl Report {
    pub fn is_inside(&self) -> bool {
        AREA.contains(self.at)
    }
}

impl Found {
    /// `acknowledged` has the reports from before the request, and `sent` those from before the response.
    pub fn check(&self, acknowledged: &Tracks, sent: &Tracks) -> Result<(), String> {
        let keys = match self {
            Self::Visits(all) => Vec::from_iter(all.iter().map(|it| (it.id.as_str(), it.start))),
            Self::Trips(all) => Vec::from_iter(all.iter().map(|it| (it.id.as_str(), it.start))),
        };
        if !keys.is_sorted_by(|a, b| a < b) || keys.iter().any(|(id, _)| !sent.contains_key(*id)) {
            return Err(format!("invented: the items are {keys:?}"));
        }
        for (id, sent) in sent {
            let acknowledged = acknowledged.get(id).map_or(&[][..], Vec::as_slice);
            let checked = match self {
                Self::Visits(all) => {
                    let own = Vec::from_iter(all.iter().filter(|it| it.id.as_str() == id));
                    check_visits(&own, acknowledged, sent)
                }
                Self::Trips(all) => {
                    let own = all.iter().filter(|it| it.id.as_str() == id);
                    check_distance(own.map(|it| it.distance).sum(), acknowledged, sent)
                }
            };
            checked.map_err(|error| format!("{error}, for {id}"))?;
        }
        Ok(())
    }
}

fn check_visits(found: &[&Visit], acknowledged: &[Report], sent: &[Report]) -> Result<(), String> {
    let mut found = found.iter();
    let runs = Vec::from_iter(acknowledged.chunk_by(|a, b| a.is_inside() == b.is_inside()));
    for (index, run) in runs.iter().enumerate().filter(|(_, run)| run[0].is_inside()) {
        let visit = found.next();
        let is_right = visit.is_some_and(|visit| {
            let has_right_end = match runs.get(index + 1) {
                Some(outside) => visit.end == outside[0].time && !visit.is_cut_at_end,
                None => visit.end >= run[run.len() - 1].time && has_reported_end(visit, sent),
            };
            visit.start == run[0].time && visit.is_cut_at_start == (index == 0) && has_right_end
        });
        if !is_right {
            return Err(format!("incomplete: the visit from {} is {visit:?}", run[0].time));
        }
    }
    // A search may see any of the reports that were not acknowledged before it.
    let further = &sent[acknowledged.len()..];
    let is_reported = |visit: &Visit| {
        further.iter().any(|report| report.time == visit.start && report.is_inside())
            && has_reported_end(visit, sent)
    };
    found.find(|visit| !is_reported(visit)).map_or(Ok(()), |it| Err(format!("invented: {it:?}")))
}

fn has_reported_end(visit: &Visit, sent: &[Report]) -> bool {
    visit.start <= visit.end
        && sent.iter().any(|it| it.time == visit.end && it.is_inside() == visit.is_cut_at_end)
}

/// Each sample that a track lacks makes it shorter.
fn check_distance(distance: f64, acknowledged: &[Report], sent: &[Report]) -> Result<(), String> {
    let step = |pair: &[Report]| (pair[0].at.x - pair[1].at.x).hypot(pair[0].at.y - pair[1].at.y);
    let [least, most] = [acknowledged, sent].map(|it| it.windows(2).map(step).sum::<f64>());
    if distance < least - TOLERANCE {
        return Err(format!("incomplete: the distance is {distance} instead of {least}"));
    }
    if distance > most + TOLERANCE {
        return Err(format!("invented: the distance is {distance} instead of {most}"));
    }
    Ok(())
}
