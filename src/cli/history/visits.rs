//! `nomad history visits`.

use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use serde::{Deserialize, Serialize};

use super::{
    PATH,
    search::SearchArgs,
    table::{Cell, Row},
};
use crate::{
    client::ApiClient,
    error::CliError,
    nearby::{args::AreaArgs, in_area},
};
use nomad_api::history_columns::{self, Column, Unit};

pub(super) const VISITS_HELP: &str = "\
Examples:
  nomad history visits van:7 --fences depot:                           the last 24 hours
  nomad history visits --prefix van: --bbox 13.37,52.51,13.38,52.52 --day 2026-05-17
  nomad history visits --prefix van: --geojson borough.geojson --output csv
  nomad history visits --prefix van: --fences depot: --from 7d --by-fence
  nomad history visits --prefix van: --fences country: --month 2026-05 --by object,fence   kilometres by country

A TIME is one with an offset, a local time or a date (its start) in --time-zone, Unix milliseconds, or an age such as 90m.
A range has at most 32 days, and in totals by day or month 367. The fences count as they are now.
A stop is one visit, and a gap is no time on site.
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
    /// Print totals instead, by some of object, fence, and day or month
    #[arg(long, value_name = "KEYS")]
    by: Option<String>,
    /// The same as --by fence
    #[arg(long, conflicts_with = "by")]
    by_fence: bool,
    /// With --by-fence: the same as --by object,fence
    #[arg(long, requires = "by_fence")]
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
    /// A node of 0.5.0 gives none.
    #[serde(skip_serializing_if = "Option::is_none")]
    distance: Option<f64>,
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

pub(super) async fn run(client: &ApiClient, args: &VisitsArgs) -> Result<(), CliError> {
    let VisitsArgs { fences, area, exit_buffer, search, .. } = args;
    let by_fence = args.by_fence.then_some(if args.per_object { "object,fence" } else { "fence" });
    let by = args.by.as_deref().or(by_fence);
    let path = format!("{PATH}/visits{}", by.map_or("", |_| "/totals"));
    let request = in_area(&path, "find the visits", area)?
        .query(search.cleaning())
        .query([("fences", fences.clone()), ("exitBuffer", exit_buffer.map(|it| it.to_string()))]);
    match by {
        Some(by) => {
            search.print_totals(client, request, by, history_columns::of_visit_totals).await
        }
        None => {
            let columns = vec![Column::new(("distance", "DISTANCE", Unit::Length))];
            search.print_items::<Visit>(client, request, columns).await
        }
    }
}
