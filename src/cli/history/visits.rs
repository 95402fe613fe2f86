//! `nomad history visits`, and its totals by fence.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use serde::{Deserialize, Serialize};

use super::{
    PATH,
    search::{Pages, SearchArgs},
    table::{Cell, Row},
};
use crate::{
    client::ApiClient,
    error::CliError,
    nearby::{args::AreaArgs, in_area},
};

pub(super) const VISITS_HELP: &str = "\
Examples:
  nomad history visits van:7 --fences depot:                           the last 24 hours
  nomad history visits --prefix van: --bbox 13.37,52.51,13.38,52.52 --day 2026-05-17
  nomad history visits --prefix van: --geojson borough.geojson --output csv
  nomad history visits --prefix van: --fences depot: --from 7d --by-fence
  nomad history visits --prefix van: --fences depot: --month 2026-05 --by-fence --per-object

A TIME is one with an offset, a local time or a date (its start) in --time-zone, Unix milliseconds, or an age such as 90m.
A range has at most 32 days. The fences count as they are now. A stop is one visit, and a gap is no time on site.
A visit that is cut may have been longer: the range, an end of the track or a gap has cut it.";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("area").required(true)))]
pub(crate) struct VisitsArgs {
    /// The start of the ids of up to 10,000 fences
    #[arg(long, value_name = "PREFIX", group = "area", conflicts_with = "long_sides", value_parser = NonEmptyStringValueParser::new())]
    fences: Option<String>,
    #[command(flatten)]
    area: AreaArgs,
    /// How far an object must be from an area to have left it; on Earth, in metres
    #[arg(long, value_name = "DISTANCE", allow_negative_numbers = true)]
    exit_buffer: Option<f64>,
    /// Print the totals of each fence instead
    #[arg(long, conflicts_with = "limit")]
    by_fence: bool,
    /// With --by-fence: print them for each object
    #[arg(long, requires = "by_fence", conflicts_with = "limit")]
    per_object: bool,
    #[command(flatten)]
    pub(super) search: SearchArgs,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Visit {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<String>,
    start: u64,
    end: u64,
    cut_at_start: bool,
    cut_at_end: bool,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Sum {
    visits: u64,
    duration_ms: u64,
    longest_ms: u64,
    /// The number of visits that are cut.
    cut: u64,
}

/// One object's visits to one fence.
#[derive(Debug, Serialize)]
struct ObjectTotal {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<String>,
    #[serde(flatten)]
    sum: Sum,
}

/// All objects' visits to one fence.
#[derive(Debug, Default, Serialize)]
struct FenceTotal {
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<String>,
    objects: u64,
    #[serde(flatten)]
    sum: Sum,
}

impl Sum {
    fn of(visit: &Visit) -> Self {
        let duration_ms = visit.end.saturating_sub(visit.start);
        let cut = u64::from(visit.cut_at_start || visit.cut_at_end);
        Self { visits: 1, duration_ms, longest_ms: duration_ms, cut }
    }

    fn add(&mut self, other: &Self) {
        self.visits += other.visits;
        self.duration_ms += other.duration_ms;
        self.longest_ms = self.longest_ms.max(other.longest_ms);
        self.cut += other.cut;
    }

    fn cells_after<'a>(&self, first: [Cell<'a>; 2]) -> Vec<Cell<'a>> {
        let own = [
            Cell::Count(self.visits),
            Cell::DurationMs(self.duration_ms),
            Cell::DurationMs(self.longest_ms),
            Cell::Count(self.cut),
        ];
        first.into_iter().chain(own).collect()
    }
}

impl Row for Visit {
    const NOUN: &str = "visits";
    const HEADINGS: &[&str] = &["ID", "FENCE", "START", "END", "TIME", "CUT"];
    const TEXTS: usize = 4;
    const CSV_HEADER: &str = "id,fence,start,end,durationMs,cutAtStart,cutAtEnd";

    fn cells(&self) -> Vec<Cell<'_>> {
        vec![
            Cell::Text(Some(&self.id)),
            Cell::Text(self.fence.as_deref()),
            Cell::UnixMs(self.start),
            Cell::UnixMs(self.end),
            Cell::DurationMs(self.end.saturating_sub(self.start)),
            Cell::Cut { start: self.cut_at_start, end: self.cut_at_end },
        ]
    }
}

impl Row for ObjectTotal {
    const NOUN: &str = Visit::NOUN;
    const HEADINGS: &[&str] = &["ID", "FENCE", "VISITS", "TIME", "LONGEST", "CUT"];
    const TEXTS: usize = 2;
    const CSV_HEADER: &str = "id,fence,visits,durationMs,longestMs,cut";

    fn cells(&self) -> Vec<Cell<'_>> {
        self.sum.cells_after([Cell::Text(Some(&self.id)), Cell::Text(self.fence.as_deref())])
    }
}

impl Row for FenceTotal {
    const NOUN: &str = Visit::NOUN;
    const HEADINGS: &[&str] = &["FENCE", "OBJECTS", "VISITS", "TIME", "LONGEST", "CUT"];
    const TEXTS: usize = 1;
    const CSV_HEADER: &str = "fence,objects,visits,durationMs,longestMs,cut";

    fn cells(&self) -> Vec<Cell<'_>> {
        self.sum.cells_after([Cell::Text(self.fence.as_deref()), Cell::Count(self.objects)])
    }
}

pub(super) async fn run(client: &ApiClient, args: &VisitsArgs) -> Result<(), CliError> {
    let VisitsArgs { fences, area, exit_buffer, search, .. } = args;
    let request = in_area(&format!("{PATH}/visits"), "find the visits", area)?
        .query(search.cleaning())
        .query([("fences", fences.clone()), ("exitBuffer", exit_buffer.map(|it| it.to_string()))]);
    if !args.by_fence {
        return search.print::<Visit>(client, request).await;
    }
    let pages = Pages::new(client, search.select(request)?);
    if args.per_object {
        let mut table = search.table(client).await?;
        for_each_total(pages, |total| table.add(&total)).await?;
        return table.finish();
    }
    let mut table = search.table(client).await?;
    // A search has a limited number of fences.
    let mut totals = BTreeMap::<_, FenceTotal>::new();
    let add = |ObjectTotal { fence, sum, .. }| {
        let total =
            totals.entry(fence.clone()).or_insert(FenceTotal { fence, ..Default::default() });
        total.objects += 1;
        total.sum.add(&sum);
        Ok(())
    };
    for_each_total(pages, add).await?;
    totals.values().try_for_each(|total| table.add(total))?;
    table.finish()
}

/// Passes on an object's totals once they are complete. The visits come in the order of their objects.
async fn for_each_total(
    mut pages: Pages<'_, Visit>,
    mut add: impl FnMut(ObjectTotal) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut totals = BTreeMap::<Option<String>, ObjectTotal>::new();
    while let Some(visits) = pages.next().await? {
        for visit in visits {
            if totals.values().next().is_some_and(|total| total.id != visit.id) {
                std::mem::take(&mut totals).into_values().try_for_each(&mut add)?;
            }
            let sum = Sum::of(&visit);
            let Visit { id, fence, .. } = visit;
            let entry = totals.entry(fence.clone());
            entry.or_insert(ObjectTotal { id, fence, sum: Sum::default() }).sum.add(&sum);
        }
    }
    totals.into_values().try_for_each(add)
}
