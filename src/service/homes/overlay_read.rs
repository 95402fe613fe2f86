//! Fast reads of remote objects from the copies that their homes have published.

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

/// The timeout of a read from a holder, and from the home if a copy is available as a fallback.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of a read, and its provenance.
type RemoteRead = (Fetched, Option<Provenance>);

impl HomePath {
    /// Reads an object that is unknown to this node's group, or known to have left it. A published
    /// copy is used only if `is_new_enough` accepts it, which enforces the session guarantees.
    ///
    /// # Errors
    /// Fails if neither enough holders nor the home respond.
    pub(crate) async fn read_published(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        now: UnixMs,
        is_new_enough: impl Fn(&Fetched) -> bool,
    ) -> Result<RemoteRead, ServiceError> {
        // The node may have left its group during the local lookup. That does not show that the
        // object is absent.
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
                // Trust only a response that names a home: "no home" may come from nodes that are
                // not up to date.
                Ok(Ok((found, Some(provenance)))) if provenance.home.is_some() => {
                    Ok((found, Some(provenance)))
                }
                _ => Ok(copy),
            },
            None => at_home.await,
        }
    }

    /// Reads an object from its home.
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

/// Queries an object's holders until enough of them have responded.
async fn ask_holders(remote: &RemoteGroups, id: &ObjectId, own: GroupName) -> OverlayReadResult {
    let copy_holders = remote.holders.copy_holders(id).await;
    let nodes = copy_holders.nodes.clone();
    let mut read = OverlayRead::new(id.clone(), own, copy_holders);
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
