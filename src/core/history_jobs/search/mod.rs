//! Searches in the history: trips and visits (history rules 13 to 15).
//!
//! | module | job |
//! |---|---|
//! | `query` | a request, and its pages |
//! | `summary` | where a segment has samples, as a replica's index records it |
//! | `calendar` | the hours in which a subject has segments, likewise |
//! | `candidates` | the subjects and hours that a search must read |
//! | `naming` | how a replica finds those |
//! | `scan` | the order in which a search asks for those |
//! | `analysis` | the job that passes one subject's timeline through an analysis |
//! | `hours` | the hours that the job must read for that |
//! | `timeline` | a track's credible positions, stops, gaps and lengths |
//! | `trips`, `visits` | the functions of a timeline |
//! | `fences`, `cuts` | the areas and the periods of those |
//! | `totals` | their sums |
//! | `point` | distances |

mod analysis;
mod calendar;
mod candidates;
mod cuts;
mod fences;
mod hours;
mod naming;
mod point;
mod query;
#[cfg(test)]
mod range_tests;
mod scan;
mod summary;
#[cfg(test)]
mod tests;
mod timeline;
mod totals;
mod trips;
mod visits;

pub use self::{
    analysis::{Analyse, Analysis, Areas},
    calendar::{Calendar, Evidence},
    candidates::{
        Candidate, CandidatePage, CandidateQuery, CandidateSource, DEPARTURES_RETAINED_US, HourSet,
    },
    cuts::Cuts,
    fences::{FENCES_BYTES_MAX, FENCES_MAX, SearchFences},
    naming::{CandidateBuilder, SegmentIndex},
    query::{
        HistoryPage, HistoryQuery, ITEMS_MAX, Item, ItemKey, RecordedObject, Search, SubjectItems,
    },
    scan::{Scan, Scope},
    summary::SegmentSummary,
    totals::{
        Divisible, FieldSums, Grouping, Period, Sums, Total, Totalled, Totalling, TripSums,
        VisitSums,
    },
    trips::{Trip, TripKind, TripOptions, Trips},
    visits::{Visit, VisitAreas, Visits},
};
