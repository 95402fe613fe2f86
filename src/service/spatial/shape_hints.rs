//! Finds an object that was probably meant to be a shape, for the warning of an empty search.
//!
//! "In no zone" is an ordinary result, so it must not cost a listing. A node runs a bounded number of them per
//! second, over its own replicas only.

use crate::{SearchCall, listing::visible};
use nomad_actors::messages::replica_reader::ReplicaReaderMsg;
use nomad_core::{
    model::{
        object::{ObjectId, Tier},
        time::MonotonicUs,
    },
    read::listing::ListingQuery,
    world::is_geojson_type,
};

/// The time for which the results of the listings are used.
const WINDOW_US: u64 = 1_000_000;
/// The number of prefixes that are listed in a window. Further ones get no hint.
const PREFIXES_MAX: usize = 8;

/// The prefixes that were listed in the current window.
#[derive(Default)]
pub(crate) struct ShapeHints {
    window_end: MonotonicUs,
    listed: Vec<ListedPrefix>,
}

struct ListedPrefix {
    prefix: String,
    /// The prefix's first object, if that is no shape. `None` while the listing runs.
    suspect: Option<ObjectId>,
}

enum Lookup {
    Known(Option<ObjectId>),
    MustList,
}

impl ShapeHints {
    fn look_up(&mut self, prefix: &str, now: MonotonicUs) -> Lookup {
        if now >= self.window_end {
            self.window_end = now.plus_us(WINDOW_US);
            self.listed.clear();
        }
        match self.listed.iter().find(|listed| listed.prefix == prefix) {
            Some(listed) => Lookup::Known(listed.suspect.clone()),
            None if self.listed.len() == PREFIXES_MAX => Lookup::Known(None),
            None => {
                self.listed.push(ListedPrefix { prefix: prefix.to_owned(), suspect: None });
                Lookup::MustList
            }
        }
    }

    fn on_listed(&mut self, prefix: &str, suspect: Option<ObjectId>) {
        if let Some(listed) = self.listed.iter_mut().find(|listed| listed.prefix == prefix) {
            listed.suspect = suspect;
        }
    }
}

impl SearchCall<'_> {
    /// Returns this node's first object with a prefix, if it lacks the content type of a shape and the caller may read it.
    /// The result may be a second old.
    pub async fn untyped_shape(&self, prefix: &str) -> Option<ObjectId> {
        let hints = &self.call.service.reads.shape_hints;
        let lookup = hints.lock().look_up(prefix, self.call.service.system.clock.monotonic());
        let suspect = match lookup {
            Lookup::Known(suspect) => suspect,
            Lookup::MustList => {
                let suspect = Box::pin(self.list_untyped_shape(prefix)).await;
                hints.lock().on_listed(prefix, suspect.clone());
                suspect
            }
        };
        suspect.filter(|id| matches!(self.call.may_read(id), Ok(true)))
    }

    /// Ignores the caller's grants, because all callers share the result.
    async fn list_untyped_shape(&self, prefix: &str) -> Option<ObjectId> {
        let listing_query = visible(ListingQuery { prefix: prefix.into(), after: None, limit: 1 });
        let tier = Tier::Group;
        let make =
            |reply| ReplicaReaderMsg::List { tier, listing_query, with_queued: false, reply };
        let (_, page, _) = self
            .call
            .service
            .reads
            .actor
            .ask(self.call.from, self.call.cx, make)
            .await
            .ok()?
            .ok()?;
        let first = page.items.into_iter().next()?;
        (!is_geojson_type(first.content_type.as_deref())).then_some(first.id)
    }
}
