//! Fast reads of objects that live in other groups: from the copies that their homes have published.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::timeout;

use super::{HomePath, RemoteGroups};
use crate::{Provenance, ServiceError, Source};
use nomad_actors::shared::local_read::Fetched;
use nomad_core::{
    home::{
        GroupName,
        group_message::{HomeError, ObjectOp},
        overlay_read::{OverlayRead, OverlayReadResult, PublishedCopy},
    },
    model::{object::ObjectId, time::UnixMs},
    register::RegisterOutcome,
};
use nomad_runtime::RequestContext;

/// How long a holder has to answer a read, and the home of an object of which there is a copy.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// What was found, and where.
type RemoteRead = (Fetched, Option<Provenance>);

impl HomePath {
    /// Looks up an object that this node's group knows nothing of, or of which it knows that it has gone. `is_new_enough`: a copy counts
    /// only if it is as new as what the reader has to be shown.
    ///
    /// # Errors
    /// When neither enough of its holders answer, nor its home.
    pub(crate) async fn read_published(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        now: UnixMs,
        is_new_enough: impl Fn(&Fetched) -> bool,
    ) -> Result<RemoteRead, ServiceError> {
        // The node may have left its group while it was looking there. Nothing follows from that.
        let (Some(own), Some(remote)) = (self.federated_group(id), self.remote.get()) else {
            return Err(HomeError::NotReady.into());
        };
        let OverlayReadResult { copy, is_single_source, .. } = ask_holders(remote, id, own).await;
        let copy = copy.map(|PublishedCopy { value, home }| {
            (Fetched::from_value(value, now), Some(Provenance::new(home, Source::Overlay)))
        });
        let at_home = self.read_from_home(from, cx, id);
        match copy.filter(|(found, _)| is_new_enough(found)) {
            Some(copy) if !is_single_source => Ok(copy),
            Some(copy) => match timeout(READ_TIMEOUT, at_home).await {
                // That there is no home, others may say who have not been told yet.
                Ok(Ok((found, Some(provenance)))) if provenance.home.is_some() => {
                    Ok((found, Some(provenance)))
                }
                _ => Ok(copy),
            },
            None => at_home.await,
        }
    }

    /// Asks the home of an object.
    async fn read_from_home(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
    ) -> Result<RemoteRead, ServiceError> {
        let (ended, provenance) = self.run_remote(from, cx, id, ObjectOp::Read, None).await?;
        let found = match ended {
            RegisterOutcome::Read(Some(object)) => Fetched::Live(object),
            ended => ended.read()?.map_or(Fetched::Nothing, Fetched::Live),
        };
        Ok((found, provenance))
    }
}

/// Asks the holders of an object, until enough of them have answered.
async fn ask_holders(remote: &RemoteGroups, id: &ObjectId, own: GroupName) -> OverlayReadResult {
    let keepers = remote.holders.copy_holders(id).await;
    let nodes = keepers.nodes.clone();
    let mut read = OverlayRead::new(id.clone(), own, keepers);
    let request = read.request();
    let ask = async |node| (node, remote.holders.ask(node, request.clone(), READ_TIMEOUT).await);
    let mut asks: FuturesUnordered<_> = nodes.into_iter().map(ask).collect();
    while let Some((node, response)) = asks.next().await {
        if response.is_ok_and(|response| read.on_response(node, response)) {
            break;
        }
    }
    let end = read.finish();
    for (node, fault) in &end.faults {
        remote.holders.report_invalid(*node, *fault);
    }
    end
}
