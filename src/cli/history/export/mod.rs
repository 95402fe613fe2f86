//! `nomad history export`: writes the tracks of all objects with a prefix into one file.

mod geoparquet;
mod spool;
mod tracks;

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use jiff::tz::TimeZone;
use tokio::signal::unix::{SignalKind, signal};

use self::{geoparquet::GeoParquetWriter, spool::Spool, tracks::Tracks};
use super::{
    range::{RangeArgs, from_the_oldest},
    rules_request,
    time::now_ms,
    track_writer::{TrackFormat, TrackWriter},
};
use crate::{
    args::ConnectionArgs,
    client::ApiClient,
    error::CliError,
    files::{Bar, destination},
    network::world::WorldJson,
    output::format::{one_line, pluralize, print_status},
    snapshot::send_with_retry,
};
use nomad_client::operator::HistoryRuleList;
use nomad_core::world::Geometry;

pub(super) const EXPORT_HELP: &str = "\
Examples:
  nomad history export --prefix van: fleet.parquet                     all retained positions
  nomad history export --prefix van: --from 2026-01-01 --to 2027-01-01 2026.parquet
  nomad history export --prefix van: --month 2026-05 --time-zone Europe/Berlin may.csv
  nomad history export --prefix van: --from 7d week.csv.gz

A TIME is one with an offset, a local time or a date (its start) in --time-zone, Unix milliseconds, or an age such as 90m.
Each position is a row, with the rule's fields. Each object's rows are in order of time. Deleted objects are
included. With security, the file has the objects that the grant history covers. After a failure, it is as it was.";

#[derive(Debug, Args)]
#[command(mut_arg("from", from_the_oldest))]
pub(crate) struct ExportArgs {
    /// The file to create or replace: .parquet, .csv or .csv.gz; - is standard output
    file: PathBuf,
    /// The start of the objects' ids
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    prefix: String,
    #[command(flatten)]
    range: RangeArgs,
    /// The file's format [default: by its name]
    #[arg(long, value_enum)]
    format: Option<ExportFormat>,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ExportFormat {
    /// With a header
    Csv,
    /// GeoParquet 1.1
    Parquet,
}

impl ExportFormat {
    fn of_name(path: &Path) -> Result<Self, CliError> {
        let name = path.to_string_lossy().to_ascii_lowercase();
        if name.ends_with(".parquet") || name.ends_with(".geoparquet") {
            Ok(Self::Parquet)
        } else if name.ends_with(".csv") || name.ends_with(".csv.gz") {
            Ok(Self::Csv)
        } else {
            let reason = format!(
                "is needed for {path:?}; give it, or a name that ends in .parquet, .csv or .csv.gz"
            );
            Err(CliError::BadFlag { flag: "--format", reason })
        }
    }
}

struct Export<'a> {
    tracks: Tracks<'a>,
    geometry: Geometry,
    /// Those of the rules that record the objects.
    fields: Vec<String>,
}

pub(super) async fn run(client: &ApiClient, args: &ExportArgs) -> Result<(), CliError> {
    let ExportArgs { file, prefix, .. } = args;
    let format = args.format.map_or_else(|| ExportFormat::of_name(file), Ok)?;
    let now_ms = now_ms();
    let range = args.range.of_positions(now_ms).checked()?;
    let zone = &args.range.time_zone;
    range.print(zone);
    let geometry = WorldJson::fetch(client).await?.to_world().geometry;
    let HistoryRuleList { items: mut rules } =
        send_with_retry(client, rules_request).await?.json()?;
    rules.retain(|rule| rule.subjects.starts_with(prefix) || prefix.starts_with(&rule.subjects));
    let mut retention_ms = 0;
    for rule in &rules {
        let retention = humantime::parse_duration(&rule.retention);
        let ms = retention.map_err(|error| client.unexpected(error))?.as_millis();
        retention_ms = retention_ms.max(ms.try_into().unwrap_or(u64::MAX));
    }
    let fields = BTreeSet::from_iter(rules.into_iter().flat_map(|rule| rule.fields));
    let tracks = Tracks { client, prefix, windows: tracks::windows(range, retention_ms, now_ms) };
    let export = Export { tracks, geometry, fields: Vec::from_iter(fields) };

    let file = destination::file(Some(file));
    let written = destination::write(file, async |into| match format {
        ExportFormat::Csv => export.write_csv(into, zone).await,
        ExportFormat::Parquet => export.write_parquet(into, file).await,
    });
    // The default action of a signal would leave the temporary file behind.
    let count = tokio::select! {
        count = written => count?,
        error = interruption(), if file.is_some() => return Err(error),
    };
    print_status(&format!("{} exported", pluralize(count, "position")));
    Ok(())
}

async fn interruption() -> CliError {
    match (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) {
        (Ok(mut interrupt), Ok(mut terminate)) => tokio::select! {
            _ = interrupt.recv() => CliError::ExportInterrupted,
            _ = terminate.recv() => CliError::ExportInterrupted,
        },
        (Err(error), _) | (_, Err(error)) => CliError::setup("listen for signals")(error),
    }
}

impl Export<'_> {
    async fn write_csv(
        &self,
        into: &mut (dyn Write + Send),
        zone: &TimeZone,
    ) -> Result<u64, CliError> {
        let is_earth = self.geometry == Geometry::Earth;
        let mut writer = TrackWriter::new(TrackFormat::Csv, "", is_earth, self.fields.clone())?;
        writer.zone = zone.clone();
        // The header waits for the first page, so that a refused export prints nothing.
        let count = self
            .tracks
            .read(|page| {
                writer.id.clone_from(&page.id);
                Ok(into.write_all(writer.add(&page.positions).as_bytes())?)
            })
            .await?;
        into.write_all(writer.add(&[]).as_bytes())?;
        into.flush()?;
        warn_of_omitted(writer.omitted_fields());
        Ok(count)
    }

    /// A column's type precedes its first value, but a rule does not declare types. So the positions wait in a spool.
    async fn write_parquet(
        &self,
        into: &mut (dyn Write + Send),
        file: Option<&Path>,
    ) -> Result<u64, CliError> {
        let mut spool = Spool::beside(file)?;
        let mut types = geoparquet::FieldTypes::new(&self.fields);
        let count = self
            .tracks
            .read(|page| {
                types.observe(&page.positions);
                Ok(spool.add(page)?)
            })
            .await?;
        warn_of_omitted(&types.omitted);
        for name in types.mixed() {
            print_status(&one_line(&format!(
                "warning: the field {name} has numbers and truth values; its column has 1 for true and 0 for false"
            )));
        }
        let mut writer =
            GeoParquetWriter::new(&mut *into, self.geometry, &types).map_err(io::Error::other)?;
        let mut bar = Bar::of_rows("written");
        for page in spool.into_pages()? {
            let page = page?;
            writer.add(&page).map_err(io::Error::other)?;
            bar.add(page.positions.len(), Some(bar.count() as f64 / count.max(1) as f64));
            // This lets a signal end the export.
            tokio::task::yield_now().await;
        }
        writer.finish().map_err(io::Error::other)?;
        into.flush()?;
        Ok(count)
    }
}

fn warn_of_omitted(names: &BTreeSet<String>) {
    for name in names {
        print_status(&one_line(&format!(
            "warning: some positions have the field {name}, which the rule no longer has; it has no column"
        )));
    }
}
