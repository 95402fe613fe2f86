//! What the searches in the history share: their flags and their pages.

use std::marker::PhantomData;

use clap::{Args, builder::NonEmptyStringValueParser};
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    range::{Range, RangeArgs},
    table::{Row, Table, TableFormat, Total},
    time::now_ms,
};
use crate::{
    args::ConnectionArgs,
    client::{ApiClient, CliRequest},
    error::CliError,
    network::world::WorldJson,
    output::format::{one_line, print_status},
    snapshot::send_with_retry,
};
use nomad_api::history_columns::Column;
use nomad_core::{
    history_jobs::search::{Grouping, ITEMS_MAX},
    trigger::TriggerError,
};

#[derive(Debug, Args)]
pub(super) struct SearchArgs {
    /// The object's id
    #[arg(required_unless_present = "prefix", value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// All objects with this id prefix instead, deleted ones included
    #[arg(long, conflicts_with = "id", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    #[command(flatten)]
    range: RangeArgs,
    /// Skip the positions whose field accuracy is above this [default on Earth: 100 metres]
    #[arg(long, value_name = "DISTANCE", allow_negative_numbers = true)]
    max_accuracy: Option<f64>,
    /// Skip a run of up to eight positions, or of two minutes, if going there and back exceeds this speed [default on Earth: 70 metres a second]
    #[arg(long, value_name = "SPEED", allow_negative_numbers = true)]
    spike_speed: Option<f64>,
    /// Print at most this many items [default: all]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: TableFormat,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

impl SearchArgs {
    pub fn cleaning(&self) -> [(&'static str, Option<String>); 2] {
        [
            ("maxAccuracy", self.max_accuracy.map(|it| it.to_string())),
            ("spikeSpeed", self.spike_speed.map(|it| it.to_string())),
        ]
    }

    /// Prints the items of a search. `columns` follow their own.
    pub async fn print_items<R: Row + DeserializeOwned>(
        &self,
        client: &ApiClient,
        request: CliRequest,
        columns: Vec<Column>,
    ) -> Result<(), CliError> {
        self.print::<R>(client, request, self.range.of_search(now_ms())?, columns).await
    }

    /// Prints the totals with the keys `by`.
    pub async fn print_totals(
        &self,
        client: &ApiClient,
        request: CliRequest,
        by: &str,
        columns: impl FnOnce(&Grouping) -> Vec<Column>,
    ) -> Result<(), CliError> {
        let invalid = |error: TriggerError| CliError::InvalidRequest {
            what: "--by",
            reason: error.to_string(),
        };
        let grouping = Grouping::parse(by).map_err(invalid)?;
        let range = self.range.of_totals(now_ms(), grouping.period)?;
        let request = request
            .query([("by", Some(by.to_owned())), ("timeZone", Some(self.range.zone_name()))]);
        self.print::<Total>(client, request, range, columns(&grouping)).await
    }

    /// Prints the range, and the rows up to `--limit`.
    async fn print<R: Row + DeserializeOwned>(
        &self,
        client: &ApiClient,
        request: CliRequest,
        range: Range,
        columns: Vec<Column>,
    ) -> Result<(), CliError> {
        range.print(&self.range.time_zone);
        let subjects = [("id", self.id.clone()), ("prefix", self.prefix.clone())];
        let mut pages = Pages::<R>::new(client, between(request.query(subjects), range));
        let geometry = WorldJson::fetch(client).await?.to_world().geometry;
        let mut table = Table::new(self.output, geometry, self.range.time_zone.clone(), columns);
        let mut left = self.limit.map_or(usize::MAX, |limit| limit as usize);
        // Only one more item proves that there are more.
        pages.limit = left.saturating_add(1).min(ITEMS_MAX);
        while let Some(items) = pages.next().await? {
            items.iter().take(left).try_for_each(|item| table.add(item))?;
            if items.len() > left {
                table.finish()?;
                print_status("there are more items; a higher --limit, or none, shows them");
                return Ok(());
            }
            left -= items.len();
        }
        table.finish()
    }
}

pub(super) fn between(request: CliRequest, Range { from, to }: Range) -> CliRequest {
    request.query([("from", from.map(|ms| ms.to_string())), ("to", to.map(|ms| ms.to_string()))])
}

#[derive(Deserialize)]
struct Page<T> {
    items: Vec<T>,
    next: Option<String>,
    #[serde(default)]
    warnings: Vec<String>,
}

/// The pages of a search, of which one is in memory at a time.
pub(super) struct Pages<'a, T> {
    client: &'a ApiClient,
    /// `None` after the last page.
    request: Option<CliRequest>,
    cursor: Option<String>,
    limit: usize,
    item: PhantomData<T>,
}

impl<'a, T: DeserializeOwned> Pages<'a, T> {
    pub fn new(client: &'a ApiClient, request: CliRequest) -> Self {
        Self { client, request: Some(request), cursor: None, limit: ITEMS_MAX, item: PhantomData }
    }

    /// A page may be empty although another follows.
    pub async fn next(&mut self) -> Result<Option<Vec<T>>, CliError> {
        let Some(request) = self.request.take() else { return Ok(None) };
        let is_first = self.cursor.is_none();
        let parameters = [("limit", Some(self.limit.to_string())), ("cursor", self.cursor.take())];
        let response = send_with_retry(self.client, || request.clone().query(parameters)).await;
        let Page { items, next, warnings } = response.map_err(with_flag)?.json()?;
        // Each page repeats them.
        for warning in warnings.iter().filter(|_| is_first) {
            print_status(&format!("warning: {}", one_line(warning)));
        }
        self.request = next.is_some().then_some(request);
        self.cursor = next;
        Ok(Some(items))
    }
}

/// Names the flag of a refused parameter.
fn with_flag(error: CliError) -> CliError {
    let CliError::Refused { what, refused, hint } = error else { return error };
    let hint = match refused.field.as_deref() {
        Some("stopMs") => "; its flag is --stop",
        Some("stopRadius") => "; its flag is --stop-radius",
        Some("gapMs") => "; its flag is --gap",
        Some("maxAccuracy") => "; its flag is --max-accuracy",
        Some("spikeSpeed") => "; its flag is --spike-speed",
        Some("exitBuffer") => "; its flag is --exit-buffer",
        _ => hint,
    };
    CliError::Refused { what, refused, hint }
}
