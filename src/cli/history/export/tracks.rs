//! Finds the objects that have positions in a range of any length, and reads their tracks concurrently.

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use crate::{
    client::{ApiClient, CliRequest},
    error::CliError,
    files::Bar,
    history::{
        PATH,
        range::{DAY_MS, RANGE_MS_MAX, Range},
        search::{Pages, between},
    },
    output::format::{one_line, print_status},
    snapshot::send_with_retry,
};
use nomad_client::operator::{HistoryPage, HistoryPosition};

/// The number of tracks that are read concurrently, each with one page in memory.
const READS_MAX: usize = 8;
/// How far this machine's clock may differ from the nodes'.
const SKEW_MS_MAX: u64 = DAY_MS;
/// The last window may end at the node's present, so a window leaves room for the skew.
const WINDOW_MS: u64 = RANGE_MS_MAX - SKEW_MS_MAX;

/// A part of one object's track.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TrackPage {
    pub id: String,
    pub positions: Vec<HistoryPosition>,
    /// Whether some of the object's positions, of any time, were dropped at a limit.
    pub has_dropped: bool,
}

#[derive(Debug, Deserialize)]
struct RecordedObject {
    id: String,
    from: u64,
    to: u64,
}

pub(super) struct Tracks<'a> {
    pub client: &'a ApiClient,
    pub prefix: &'a str,
    pub windows: Vec<Range>,
}

/// Divides the retained part of a range into ranges that a node searches. There is at least one, so that a
/// node checks the prefix and the grant.
pub(super) fn windows(range: Range, retention_ms: u64, now_ms: u64) -> Vec<Range> {
    let horizon = now_ms.saturating_sub(retention_ms.saturating_add(SKEW_MS_MAX));
    let end = range.to.map_or(now_ms, |to| to.min(now_ms));
    let mut from = range.from.unwrap_or_default().max(horizon.min(end));
    let mut windows = Vec::new();
    while end.saturating_sub(from) >= WINDOW_MS {
        // Both ends are part of a range.
        windows.push(Range { from: Some(from), to: Some(from + WINDOW_MS - 1) });
        from += WINDOW_MS;
    }
    windows.push(Range { from: Some(from), to: range.to });
    windows
}

impl Tracks<'_> {
    /// Passes on all pages, and returns the number of positions. Each object's pages are in order, since a
    /// window begins only when the previous one is complete.
    pub async fn read(
        &self,
        mut add: impl FnMut(&TrackPage) -> Result<(), CliError>,
    ) -> Result<u64, CliError> {
        let request = CliRequest::get(format!("{PATH}/objects"), "find the recorded objects")
            .query([("prefix", Some(self.prefix.to_owned()))]);
        let mut bar = Bar::of_rows("read");
        let mut incomplete = None;
        for window in &self.windows {
            let mut listing = Pages::new(self.client, between(request.clone(), *window));
            while let Some(objects) = listing.next().await? {
                let tracks = stream::iter(objects).map(|object| Box::pin(self.track(object)));
                let mut pages = tracks.flatten_unordered(READS_MAX);
                while let Some(page) = pages.try_next().await? {
                    add(&page)?;
                    bar.add(page.positions.len(), None);
                    incomplete = incomplete.or(page.has_dropped.then_some(page.id));
                }
            }
        }
        let count = bar.count() as u64;
        drop(bar);
        if let Some(id) = incomplete {
            print_status(&one_line(&format!(
                "warning: the history of {id}, and perhaps that of others, lacks positions that were dropped at a limit"
            )));
        }
        Ok(count)
    }

    fn track(
        &self,
        RecordedObject { id, from, to }: RecordedObject,
    ) -> impl Stream<Item = Result<TrackPage, CliError>> {
        let client = self.client;
        stream::try_unfold(Some(from), move |from| {
            let id = id.clone();
            async move {
                let Some(from) = from else { return Ok(None) };
                let request = CliRequest::get(PATH, format!("get the history of {id:?}"))
                    .query([("id", Some(id.clone()))]);
                let request = between(request, Range { from: Some(from), to: Some(to) });
                let HistoryPage { items, next, dropped, .. } =
                    send_with_retry(client, || request).await?.json()?;
                Ok(Some((TrackPage { id, positions: items, has_dropped: dropped > 0 }, next)))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_cover_each_retained_millisecond_once() {
        let now_ms = 20_000 * DAY_MS;
        let ago = |days: u64| Some(now_ms - days * DAY_MS);
        for (from, to, first, count) in [
            (None, None, ago(366), 12),
            (Some(0), Some(u64::MAX), ago(366), 12),
            (ago(62), ago(31), ago(62), 2),
            (ago(1), None, ago(1), 1),
            (ago(900), ago(800), ago(800), 1),
            (Some(u64::MAX), None, Some(u64::MAX), 1),
        ] {
            let windows = windows(Range { from, to }, 365 * DAY_MS, now_ms);
            assert_eq!((windows[0].from, windows.len()), (first, count), "{from:?} {to:?}");
            assert_eq!(windows[count - 1].to, to);
            assert!(windows.windows(2).all(|pair| pair[0].to.map(|to| to + 1) == pair[1].from));
            let len =
                |it: &Range| it.to.unwrap_or(now_ms).min(now_ms).saturating_sub(it.from.unwrap());
            assert!(windows.iter().all(|window| len(window) < RANGE_MS_MAX));
        }
    }
}
