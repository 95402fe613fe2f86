//! `nomad snapshot --chain`: lists the segments, and reads those that the chain lacks.

use std::{
    fs::{File, TryLockError},
    path::Path,
    pin::pin,
};

use futures::TryStreamExt as _;

use super::{
    Chain, ChainError,
    entries::Entry,
    increment::{Counts, Increment},
};
use crate::{
    client::ApiClient,
    error::CliError,
    objects::list::{ObjectsPage, Scope},
    output::{
        format::{pluralize, print_status},
        progress::Progress,
    },
    snapshot::{
        Contents,
        history::SavedHistory,
        listing::{ListedObject, StoredSegment, list, read_segments},
        write_all,
    },
};

/// A checkpoint follows this many pages of the listing, or bytes of values.
const CHECKPOINT_PAGES: u64 = 100;
const CHECKPOINT_BYTES: u64 = 64 << 20;

/// Adds a snapshot to a chain. An interrupted one is completed first; it may lack what was written since.
pub async fn save(client: &ApiClient, dir: &Path) -> Result<(), CliError> {
    // Segments that are hidden would count as deleted.
    if SavedHistory::fetch(client).await?.hidden {
        return Err(ChainError::new(dir, "a chain needs the grants history:* and read:*").into());
    }
    let _lock = lock(dir)?;
    if let Some(interrupted) = Increment::resume(&Chain::open(dir, None)?)? {
        print_status("completing the snapshot that was interrupted; a new one follows");
        complete(client, interrupted).await?;
    }
    let chain = Chain::open(dir, None)?;
    let mut objects = Increment::create_objects(&chain)?;
    let history = match write_all(client, Contents::WithoutSegments, &mut objects.writer).await {
        Err(CliError::Output(error)) => return Err(ChainError::new(&objects.path, error).into()),
        written => written?,
    };
    complete(client, Increment::begin(&chain, objects, history.prefixes)?).await
}

fn lock(dir: &Path) -> Result<File, ChainError> {
    let file = super::create_private_dir(dir)
        .and_then(|()| super::create_private(&dir.join("lock")))
        .map_err(ChainError::at(dir))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(ChainError::new(
            dir,
            "another `nomad snapshot` is writing to it; wait for that one",
        )),
        locked => locked.map(|()| file).map_err(ChainError::at(dir)),
    }
}

async fn complete(client: &ApiClient, mut increment: Increment) -> Result<(), CliError> {
    let mut progress = Progress::new("compared", None);
    let mut pages = 0;
    let mut durable_bytes = 0;
    while let Some(prefix) = increment.remaining().prefixes.first() {
        let cursor = increment.remaining().cursor.clone();
        let ObjectsPage { items, next, .. } =
            list(client, &Scope::Network.request(prefix), cursor).await?;
        progress.add(items.len());
        add_page(client, &mut increment, items).await?;
        increment.end_page(next);
        pages += 1;
        if pages % CHECKPOINT_PAGES == 0
            || increment.counts.saved_bytes >= durable_bytes + CHECKPOINT_BYTES
        {
            increment.checkpoint()?;
            durable_bytes = increment.counts.saved_bytes;
        }
    }
    increment.end_listing()?;
    let Counts { saved, unchanged, deleted, .. } = increment.counts;
    let dir = increment.publish()?;
    print_status(&format!(
        "{}: {} saved, {unchanged} unchanged, {deleted} deleted or expired",
        dir.display(),
        pluralize(saved, "segment")
    ));
    Ok(())
}

async fn add_page(
    client: &ApiClient,
    increment: &mut Increment,
    page: Vec<ListedObject>,
) -> Result<(), CliError> {
    let known =
        page.iter().map(|it| increment.has(&it.id, &it.version)).collect::<Result<Vec<_>, _>>()?;
    let changed = page.iter().zip(&known).filter(|(_, is_known)| !**is_known);
    let mut segments =
        pin!(read_segments(client, changed.map(|(listed, _)| listed.clone()).collect()));
    for (ListedObject { id, version, .. }, is_known) in page.into_iter().zip(known) {
        if is_known {
            increment.add(Entry { id, version: Some(version), value: String::new() })?;
        } else if let Some(StoredSegment { version, value, .. }) =
            segments.try_next().await?.flatten()
        {
            increment.add(Entry { id, version: Some(version), value })?;
        }
    }
    Ok(())
}
