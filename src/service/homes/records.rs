//! Fast reads of objects that live in other groups: from the copies that their homes have published.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::timeout;

use super::{Beyond, HomePath};
use crate::{ServiceError, Source, Whence};
use nomad_actors::{Context, local_read::Fetched};
use nomad_core::{
    home::{
        GroupName,
        near_read::{NearRead, NearReadEnd, PublishedCopy},
        request::{HomeOrder, HomeRefusal},
    },
    model::{object::ObjectId, time::UnixMs},
    register::RegisterOutcome,
};

/// How long a holder has to answer a read, and the home of an object of which there is a copy.
const LOOK_LIMIT: Duration = Duration::from_millis(500);

/// What was found, and where.
type FoundFar = (Fetched, Option<Whence>);

impl HomePath {
    /// Looks up an object that this node's group knows nothing of, or of which it knows that it has gone. `is_new_enough`: a copy counts
    /// only if it is as new as what the reader has to be shown.
    ///
    /// # Errors
    /// When neither enough of its holders answer, nor its home.
    pub(crate) async fn look(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        now: UnixMs,
        is_new_enough: impl Fn(&Fetched) -> bool,
    ) -> Result<FoundFar, ServiceError> {
        // The node may have left its group while it was looking there. Nothing follows from that.
        let (Some(own), Some(beyond)) = (self.open_group(id), self.beyond.get()) else {
            return Err(HomeRefusal::NotReady.into());
        };
        let NearReadEnd { copy, is_doubtful, .. } = ask_holders(beyond, id, own).await;
        let copy = copy.map(|PublishedCopy { value, home }| {
            (Fetched::of(value, now), Some(Whence::of(home, Source::Overlay)))
        });
        let at_home = self.look_at_home(from, cx, id);
        match copy.filter(|(found, _)| is_new_enough(found)) {
            Some(copy) if !is_doubtful => Ok(copy),
            Some(copy) => match timeout(LOOK_LIMIT, at_home).await {
                // That there is no home, others may say who have not been told yet.
                Ok(Ok((found, Some(whence)))) if whence.home.is_some() => Ok((found, Some(whence))),
                _ => Ok(copy),
            },
            None => at_home.await,
        }
    }

    /// Asks the home of an object.
    async fn look_at_home(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
    ) -> Result<FoundFar, ServiceError> {
        let (ended, whence) = self.run_beyond(from, cx, id, HomeOrder::Read, None).await?;
        let found = match ended {
            RegisterOutcome::Read(Some(object)) => Fetched::Live(object),
            ended => ended.read()?.map_or(Fetched::Nothing, Fetched::Live),
        };
        Ok((found, whence))
    }
}

/// Asks the holders of an object, until enough of them have answered.
async fn ask_holders(beyond: &Beyond, id: &ObjectId, own: GroupName) -> NearReadEnd {
    let keepers = beyond.holders.keepers(id).await;
    let nodes = keepers.nodes.clone();
    let mut read = NearRead::new(id.clone(), own, keepers);
    let question = read.question();
    let ask = async |node| (node, beyond.holders.ask(node, question.clone(), LOOK_LIMIT).await);
    let mut asks: FuturesUnordered<_> = nodes.into_iter().map(ask).collect();
    while let Some((node, answer)) = asks.next().await {
        if answer.is_ok_and(|answer| read.hear(node, answer)) {
            break;
        }
    }
    let end = read.end();
    for (node, fault) in &end.faults {
        beyond.holders.doubt(*node, *fault);
    }
    end
}
