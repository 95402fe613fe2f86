//! What has become of an import's rows, and the summary of that.

use std::collections::BTreeSet;

use super::FileError;
use crate::{
    error::CliError,
    output::{
        self,
        format::{one_line, pluralize, print_status},
    },
};
use nomad_core::model::truncate::truncate;

/// The number of bad rows that are printed: those with the lowest lines.
const BAD_ROWS_SHOWN_MAX: usize = 100;
const REASON_CHARS_MAX: usize = 300;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Imported,
    /// The history has the row, and the object has a newer position.
    Backfilled,
    Expired,
    /// The object has a newer position, and no history is known to have the row.
    Late,
    BeyondRetention,
    /// The history has another position in the row's interval.
    Thinned,
    /// The history has no position in the row's interval.
    Erased,
    Bad {
        line: u64,
        reason: String,
    },
}

#[derive(Default)]
pub(super) struct Tally {
    /// The backfilled rows are among these.
    imported: u64,
    backfilled: u64,
    /// The points whose position is not usable. They have no [`Outcome`].
    pub skipped: u64,
    expired: u64,
    late: u64,
    beyond_retention: u64,
    thinned: u64,
    erased: u64,
    bad: u64,
    first_bad: BTreeSet<(u64, u64, String)>,
}

impl Tally {
    pub fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Imported => self.imported += 1,
            Outcome::Backfilled => {
                self.imported += 1;
                self.backfilled += 1;
            }
            Outcome::Late => self.late += 1,
            Outcome::Expired => self.expired += 1,
            Outcome::BeyondRetention => self.beyond_retention += 1,
            Outcome::Thinned => self.thinned += 1,
            Outcome::Erased => self.erased += 1,
            Outcome::Bad { line, reason } => {
                self.bad += 1;
                // The count tells apart equal faults on one line, as in minified JSON.
                let reason = one_line(&truncate(&reason, REASON_CHARS_MAX));
                self.first_bad.insert((line, self.bad, reason));
                if self.first_bad.len() > BAD_ROWS_SHOWN_MAX {
                    self.first_bad.pop_last();
                }
            }
        }
    }

    /// Prints the bad rows and the counts.
    pub fn conclude(self, verb: &str, result: Result<(), CliError>) -> Result<(), CliError> {
        for (line, _, reason) in &self.first_bad {
            print_status(&format!("line {line}: {reason}"));
        }
        let hidden = self.bad - self.first_bad.len() as u64;
        if hidden > 0 {
            print_status(&format!("and {}", pluralize(hidden, "more bad row")));
        }
        if self.backfilled > 0 {
            let rows = pluralize(self.backfilled, "row");
            print_status(&format!(
                "{rows} went only into the history, without events, since the object has a newer position"
            ));
        }
        let mut counts = format!("{} {verb}", pluralize(self.imported, "row"));
        let others = [
            (self.skipped, "skipped", ""),
            (self.expired, "expired", ""),
            (
                self.late,
                "late",
                "a late row is older than its object's position, so only a history rule can record it",
            ),
            (
                self.beyond_retention,
                "beyond the retention",
                "the history lacks the rows that are older than its rule's retention; see nomad history rules",
            ),
            (
                self.thinned,
                "thinned",
                "the history retains one position for each minInterval; if that is one of an earlier import, --replace replaces it",
            ),
            (
                self.erased,
                "in an erased range",
                "the history takes no rows where it was erased or replaced, unless you give --replace",
            ),
            (self.bad, "bad", ""),
        ];
        for (count, what, warning) in others.into_iter().filter(|(count, ..)| *count > 0) {
            counts.push_str(&format!(", {count} {what}"));
            if !warning.is_empty() {
                print_status(&format!("warning: {warning}"));
            }
        }
        if result.is_err() {
            print_status(&format!("stopped: {counts}; the input can be imported again"));
            return result;
        }
        let written = output::write(format!("{counts}\n").as_bytes());
        if self.bad > 0 { Err(FileError::BadRows(self.bad).into()) } else { written }
    }
}
