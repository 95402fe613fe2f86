//! `nomad export`: lists the network's objects, reads them in batches and writes them in the order
//! of their ids.

use std::{io::Write, pin::pin};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{
    Format,
    args::ExportArgs,
    bar::Bar,
    batch::{BATCHES_MAX, Batches},
    destination,
    record::Record,
    writer::Writer,
};
use crate::{
    client::ApiClient,
    error::CliError,
    objects::list::{ObjectsPage, Scope, count_segments, mention_segments},
    output::format::{pluralize, print_status},
    snapshot::{
        self, ListedObject, READS_MAX, SavedObject,
        listing::{list, split},
    },
};
use nomad_client::wire::{GameObject, Point};
use nomad_core::{
    group::StorageMode,
    model::{hlc, position::Spot, time::UnixMs},
    world::Position,
};

/// After a failure, an output file is as it was before.
pub(crate) async fn export(client: &ApiClient, args: &ExportArgs) -> Result<(), CliError> {
    let file = destination::file(args.file.as_deref());
    let count = destination::write(file, async |into| write_all(client, args, into).await).await?;
    print_status(&format!("{} exported", pluralize(count, "object")));
    Ok(())
}

async fn write_all(
    client: &ApiClient,
    args: &ExportArgs,
    into: impl Write,
) -> Result<u64, CliError> {
    let format = args.format.or_else(|| Format::of_name(args.file.as_ref()?));
    if format.is_none() && args.file.as_ref().is_some_and(|path| path.extension().is_some()) {
        print_status(
            "warning: the file's name gives no format, so it is NDJSON; --format names another",
        );
    }
    let mut writer = Writer::new(format.unwrap_or(Format::Ndjson), args.write, into)?;
    snapshot::limited_subject(client).await?.iter().for_each(|it| snapshot::warn_of_limit(it));
    let listing = Scope::Network.request(args.prefix.as_deref().unwrap_or_default());
    let listing = &listing.query([args.condition.parameter(), args.history.parameter()]);
    let filter = args.condition.filter();
    let mut segments = 0;
    let pages = stream::try_unfold(Some(None), async |cursor: Option<Option<String>>| {
        let Some(cursor) = cursor else { return Ok::<_, CliError>(None) };
        let ObjectsPage { items, next, .. } = list(client, listing, cursor).await?;
        Ok(Some((stream::iter(split(items)).map(Ok::<_, CliError>), next.map(Some))))
    });
    let batches = Batches::new(client, "read the objects");
    let reads = pages.try_flatten().map_ok(|listed| read_batch(&batches, listed));
    let (mut reads, mut bar) = (pin!(reads.try_buffered(BATCHES_MAX)), Bar::new("exported"));
    while let Some(mut records) = reads.try_next().await? {
        // A value may have changed since it was listed.
        records.retain(|record| filter.as_ref().is_none_or(|filter| filter.matches(&record.value)));
        if !args.times {
            records.iter_mut().for_each(|record| record.position_time = None);
        }
        records.iter().try_for_each(|record| writer.add(record))?;
        segments += count_segments(records.iter().map(|record| record.content_type.as_deref()));
        bar.add(records.len(), None);
    }
    drop(bar);
    mention_segments(segments);
    writer.finish()
}

/// Reads the objects that still exist. Where a safe and a fast read fail or differ, the object is
/// read as for a snapshot, which retries and takes the newer result.
async fn read_batch(
    batches: &Batches<'_>,
    listed: Vec<ListedObject>,
) -> Result<Vec<Record>, CliError> {
    let read = |mode| batches.get(listed.iter().map(|it| &*it.id), mode);
    let both = read(StorageMode::Safe).await?.into_iter().zip(read(StorageMode::Fast).await?);
    let client = batches.client;
    let records = stream::iter(listed.iter().zip(both)).map(async |(listed, both)| {
        let record = match both {
            (Some(safe), Some(fast))
                if safe.version == fast.version
                    && safe.position_version == fast.position_version =>
            {
                Some(Some(of_batch(safe)))
            }
            _ => snapshot::read(client, listed).await?.map(of_snapshot),
        };
        let malformed = || client.unexpected(format!("the object {:?} is malformed", listed.id));
        record.map(|record| record.ok_or_else(malformed)).transpose()
    });
    records.buffered(READS_MAX).filter_map(async |read| read.transpose()).try_collect().await
}

fn of_batch(object: GameObject) -> Record {
    let GameObject { id, value, content_type, ttl, position, position_detail, .. } = object;
    let detail = position_detail.unwrap_or_default().0;
    let spot = position.map(|Point { x, y, z }| Spot { at: Position { x, y }, z, detail });
    let expires = (ttl > 0).then_some(ttl);
    let moved = object.position_version.filter(|_| spot.is_some());
    let position_time = moved.and_then(|text| text.parse().ok()).map(hlc::to_wall);
    Record {
        id,
        value: value.0.into(),
        content_type,
        expires,
        spot,
        recorded_at: None,
        repeated_time: None,
        position_time,
    }
}

fn of_snapshot(object: SavedObject) -> Option<Record> {
    let SavedObject { id, value, content_type, expires, position, position_detail, .. } = object;
    let detail = STANDARD.decode(position_detail.unwrap_or_default()).ok()?.into();
    let spot = position.map(|text| text.parse::<Spot>()).transpose().ok()?;
    let spot = spot.map(|spot| Spot { detail, ..spot });
    Some(Record {
        id,
        value: STANDARD.decode(value).ok()?,
        content_type,
        expires,
        spot,
        recorded_at: None,
        repeated_time: None,
        position_time: object.position_time.map(UnixMs),
    })
}
