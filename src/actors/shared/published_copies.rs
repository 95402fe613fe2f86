//! Reads an object's published copies, for its adoption or to find its home.

use std::time::Duration;

use futures::future::join_all;

use nomad_core::{
    home::holder_message::{HolderRequest, HolderResponse, PublishedObject},
    model::{object::ObjectId, time::UnixMs},
};
use nomad_ports::Holders;

const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the verified copies of the reachable nodes that may have one; `None` if none responds.
pub(crate) async fn read_copies(
    holders: &dyn Holders,
    id: &ObjectId,
    now: UnixMs,
) -> Option<Vec<PublishedObject>> {
    let nodes = holders.copy_holders(id).await.nodes;
    let read = async |node| {
        let request = HolderRequest::Lookup { id: id.clone(), with_value: true };
        let response = holders.ask(node, request, READ_TIMEOUT).await.ok()?;
        response.check(id, now).inspect_err(|fault| holders.report_invalid(node, *fault)).ok()?;
        let HolderResponse::Known { record, .. } = response else { return None };
        Some(record.map(|record| record.payload))
    };
    let responses: Vec<_> =
        join_all(nodes.into_iter().map(read)).await.into_iter().flatten().collect();
    (!responses.is_empty()).then(|| responses.into_iter().flatten().collect())
}
