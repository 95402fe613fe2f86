//! Reads the published copies of an object from its holders. Drives [`OverlayRead`].

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::timeout;

use nomad_core::{
    home::{
        holder_message::{HolderRequest, PublishedObject},
        overlay_read::{OverlayRead, PublishedCopy},
    },
    model::{node_id::NodeId, object::ObjectId, time::UnixMs},
};
use nomad_ports::Holders;

/// Timeout of a request for an adoption, and of each chunk of a download.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a request for a fast read, and the time that it waits for a further response once two
/// holders agree.
const FAST_TIMEOUT: Duration = Duration::from_millis(500);
const FAST_GRACE: Duration = Duration::from_millis(20);

/// Returns the newest verified copy of each home that has published the object. `None` if its
/// holders are not known yet, or too few nodes have responded: see [`OverlayRead::into_copies`].
pub(crate) async fn read_copies(
    holders: &dyn Holders,
    id: &ObjectId,
    required: Vec<NodeId>,
    now: UnixMs,
) -> Option<Vec<PublishedObject>> {
    let closest = Some(holders.closest(id).await).filter(|closest| !closest.is_guess)?;
    let read = OverlayRead::new(id.clone(), closest.nodes, required);
    search(holders, (id, read), now, PATIENT_TIMEOUT, PATIENT_TIMEOUT).await.into_copies()
}

/// Returns the copy that a fast read may use, without waiting long for unreachable nodes.
pub async fn read_newest(
    holders: &dyn Holders,
    id: &ObjectId,
    now: UnixMs,
) -> Option<PublishedCopy> {
    let read = OverlayRead::new(id.clone(), holders.closest(id).await.nodes, Vec::new());
    search(holders, (id, read), now, FAST_TIMEOUT, FAST_GRACE).await.into_newest()
}

async fn search(
    holders: &dyn Holders,
    (id, mut read): (&ObjectId, OverlayRead),
    now: UnixMs,
    limit: Duration,
    grace: Duration,
) -> OverlayRead {
    let ask = async |node: NodeId, with_value: bool, limit: Duration| {
        let request = HolderRequest::Lookup { id: id.clone(), with_value };
        (node, holders.ask(node, request, limit).await.ok())
    };
    let add = |read: &mut OverlayRead, (node, response): (NodeId, Option<_>)| {
        if let Some(Err(fault)) = response.map(|response| read.on_response(now, node, response)) {
            holders.report_invalid(node, fault);
        }
    };
    loop {
        let mut asks: FuturesUnordered<_> =
            read.next_wave().into_iter().map(|node| ask(node, false, limit)).collect();
        if asks.is_empty() {
            break;
        }
        while let Some(response) = match read.is_corroborated() {
            true => timeout(grace, asks.next()).await.unwrap_or_default(),
            false => asks.next().await,
        } {
            add(&mut read, response);
        }
    }
    while let Some(node) = read.next_download() {
        let response = ask(node, true, PATIENT_TIMEOUT).await;
        add(&mut read, response);
    }
    read
}
