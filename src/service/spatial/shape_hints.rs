//! Finds an object that was probably meant to be a shape, for the warning of an empty search.
//!
//! "In no zone" is an ordinary result, so it must not cost a listing. A node runs a bounded number of them per
//! second, over its own replicas only.

use crate::{SearchCall, handles::shape_hints::Lookup, reads::group_list::visible};
use nomad_actors::messages::replica_reader::ReplicaReaderMsg;
use nomad_core::{model::object::ObjectId, read::listing::ListingQuery, world::is_geojson_type};

impl SearchCall<'_> {
    /// Returns this node's first object with a prefix, if it lacks the content type of a shape and the caller may read it.
    /// The result may be a second old.
    pub async fn untyped_shape(&self, prefix: &str) -> Option<ObjectId> {
        let hints = &self.call.service.searches.shape_hints;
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

        let make = |reply| ReplicaReaderMsg::List { listing_query, with_queued: false, reply };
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
