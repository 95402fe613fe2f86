//! The sizes of pages, and the merge of the pages of several searches.

use super::{SPATIAL_PAGE_MAX, SpatialPage, SpatialQuery};
use crate::model::object::ObjectId;

/// Maximum number of objects in a page that a node reads for itself. Each page of an area examines all objects in the area, so one
/// long page is cheaper than ten short ones.
pub const LONG_PAGE_MAX: usize = 10_000;

/// The largest encoding of a hit, apart from the text of its id.
const HIT_BYTES_MAX: usize = 80;
/// A long page needs no larger message than a short one.
const PAGE_BYTES_MAX: usize = SPATIAL_PAGE_MAX * (ObjectId::BYTES_MAX + HIT_BYTES_MAX);

/// Ends a page with a cursor where it becomes too large for a message to another node.
pub fn fit_into_message(page: &mut SpatialPage, query: &SpatialQuery) {
    let mut size_bytes = 0;
    let first_excess = page.items.iter().position(|item| {
        size_bytes += item.id.as_str().len() + HIT_BYTES_MAX;
        size_bytes > PAGE_BYTES_MAX
    });
    if let Some(count) = first_excess {
        page.items.truncate(count);
        page.next = page.items.last().map(|last| query.rank(last));
    }
}

/// Turns the items of pages that began at the same cursor into one page, and returns its cursor. Of items with the same rank, the
/// first is kept.
pub fn merge_pages<T, R: Ord>(
    items: &mut Vec<T>,
    cursors: impl IntoIterator<Item = R>,
    limit: usize,
    rank: impl Fn(&T) -> R,
) -> Option<R> {
    // After the end of any page, the other pages alone would be incomplete.
    let end = cursors.into_iter().min();
    items.retain(|item| end.as_ref().is_none_or(|end| rank(item) <= *end));
    items.sort_by_cached_key(&rank);
    items.dedup_by_key(|item| rank(item));
    if items.len() <= limit {
        return end;
    }
    items.truncate(limit);
    items.last().map(rank)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{
        model::{
            object::Version,
            time::{UnixMs, UnixSecs},
        },
        spatial::{PlacedObject, PositionIndex},
        world::{Area, Position, Shape, World},
    };

    #[test]
    fn long_pages_fit_into_messages_and_have_each_object_once() {
        let rng = &mut SmallRng::seed_from_u64(1);
        let version = Version { time: u64::MAX, node: u64::MAX };
        for (id_bytes, page_count) in [(30, 1), (31, 2), (ObjectId::BYTES_MAX, 10)] {
            let objects = Vec::from_iter((0..LONG_PAGE_MAX).map(|number| PlacedObject {
                id: format!("{number:0id_bytes$}").parse().unwrap(),
                at: Position { x: rng.random(), y: rng.random() },
                z: Some(1.0),
                moved: version,
                version,
                expires_at: Some(UnixSecs(u64::MAX)),
            }));
            let index = PositionIndex::load(objects.clone());
            let area = Area::new(Shape::Box(World::EARTH.bounds())).unwrap();
            let mut query = SpatialQuery::within(area, LONG_PAGE_MAX);
            let mut found = Vec::new();
            for _ in 0..page_count {
                let mut page = index.page(&query, UnixMs(0));
                fit_into_message(&mut page, &query);
                assert!(postcard::to_vec(&page).unwrap().len() <= PAGE_BYTES_MAX);
                found.extend(page.items);
                query.after = page.next;
            }
            assert!(found == objects && query.after.is_none(), "ids of {id_bytes} bytes");
        }
    }

    #[test]
    fn merged_pages_have_each_item_of_any_search_once() {
        for seed in 0..300 {
            let rng = &mut SmallRng::seed_from_u64(seed);
            let searches = [0.05, 0.3, 0.6]
                .map(|share| BTreeSet::from_iter((1..=60).filter(|_| rng.random_bool(share))));
            let limit = rng.random_range(1..10);
            let mut found = Vec::new();
            let mut cursor = Some(0);
            while let Some(after) = cursor {
                let mut items: Vec<u32> = Vec::new();
                let mut cursors = Vec::new();
                for matches in &searches {
                    // A search may spend its budget anywhere, also before its first match.
                    let end = after + rng.random_range(1..30);
                    items.extend(matches.range(after + 1..=end));
                    cursors.extend((end < 60).then_some(end));
                }
                cursor = merge_pages(&mut items, cursors, limit, |item| *item);
                assert!(
                    items.len() <= limit && cursor.is_none_or(|next| next > after),
                    "seed {seed}"
                );
                found.extend(items);
            }
            assert_eq!(
                found,
                Vec::from_iter(BTreeSet::from_iter(searches.into_iter().flatten())),
                "seed {seed}"
            );
        }
    }
}
