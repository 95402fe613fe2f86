//! Reads an object that this node lacks, in a network of several groups: from its home and, as the
//! hedge if that is slow or down, from the published copies or this group's other replicas.

use std::{sync::Arc, time::Duration};

use futures::future::{Either, select};
use tokio::{
    pin,
    time::{sleep, timeout},
};

use super::{ReadPath, group_read::AbsenceQuorum, hedging::HOME_DELAY_MIN};
use crate::{Provenance, ServiceError, Source};
use nomad_actors::{
    home_path::{Fallback, RemoteRead},
    shared::local_read::{self, Fetched},
};
use nomad_core::{
    group::RetrievalMode,
    home::{GroupName, hedge_budget::SILENCE_US},
    model::object::{Object, ObjectId},
    register::error::ReplicationError,
};
use nomad_runtime::RequestContext;

/// The time that a read waits for one replica in the probable home before it asks for a quorum.
const REPLICA_TIMEOUT: Duration = Duration::from_millis(500);
/// The further time that a read waits for the home before it uses a last resort.
const LAST_RESORT_DELAY: Duration = Duration::from_millis(500);

impl ReadPath {
    /// Reads an object that this node lacks or knows only to have left: it may have returned while
    /// this node lags.
    ///
    /// # Errors
    /// Fails if the home does not respond and there is no copy that is new enough.
    pub(super) async fn read_remote(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> Result<RemoteRead, ServiceError> {
        // A node that is no replica cannot tell whether its own group has the object.
        if self.homes.remote_hint(id).is_none() && !self.is_replica(id, &self.view.load()) {
            let in_group = self.read_in_group(cx, id, mode, AbsenceQuorum::One);
            if let Ok(Some(read)) =
                timeout(self.hedging.home_delay(self.median_round_trip()), in_group).await
            {
                return Ok(read);
            }
        }
        let (clock, wall) = (&self.system.clock, self.system.clock.wall());
        let home = self.homes.remote_hint(id);
        let at_home = async {
            let start = clock.monotonic();
            let replica = self.homes.read_from_replica(cx, id, home.clone());
            let replica = timeout(REPLICA_TIMEOUT, replica).await;
            let read = match replica.ok().flatten().filter(|read| self.is_new_enough(id, &read.0)) {
                Some(read) => read,
                None => self.homes.read_from_home(from, cx, id).await?,
            };
            let (now, home) = (clock.monotonic(), read.1.as_ref().and_then(|it| it.home.as_ref()));
            self.hedging.on_home_response(start, now, home);
            Ok(read)
        };
        let fallback = || Box::pin(self.read_fallback(cx, id, mode));
        let read = hedged(at_home, self.wait_to_hedge(home.as_ref()), fallback).await?;
        self.session.lock().on_remote_read(id, read.0.found(), wall);
        Ok(read)
    }

    /// Waits until a read of which `home` has not responded may ask for copies.
    async fn wait_to_hedge(&self, home: Option<&GroupName>) {
        // Most reads end before the delay has to be computed.
        sleep(HOME_DELAY_MIN).await;
        sleep(self.hedging.home_delay(self.median_round_trip()).saturating_sub(HOME_DELAY_MIN))
            .await;
        loop {
            let is_any_down =
                self.homes.remote().is_some_and(|it| !it.network.status().unreachable.is_empty());
            if self.hedging.admits_fallback(self.system.clock.monotonic(), home, is_any_down) {
                return;
            }
            sleep(Duration::from_micros(SILENCE_US)).await;
        }
    }

    fn is_new_enough(&self, id: &ObjectId, fetched: &Fetched) -> bool {
        self.session.lock().admits(id, fetched.found())
    }

    /// Returns the median round trip of the links' heartbeats, which includes no processing time.
    fn median_round_trip(&self) -> Duration {
        let links = self.transport.link_stats().into_iter();
        let mut times_us: Vec<_> = links.filter_map(|it| Some(it.clock?.round_trip_us)).collect();
        times_us.sort_unstable();
        Duration::from_micros(times_us.get(times_us.len() / 2).copied().unwrap_or_default())
    }

    /// Serves another group's fast read from one replica, if that has the object.
    pub(crate) async fn read_for_other_group(
        &self,
        cx: RequestContext,
        id: &ObjectId,
    ) -> Option<Object> {
        if id.is_hidden() {
            return None;
        }
        let found = match self.is_replica(id, &self.view.load()) {
            true => local_read::find_live(&*self.store, id, self.system.clock.wall()).ok()?,
            false => self.read_in_group(cx, id, RetrievalMode::Fast, AbsenceQuorum::One).await?.0,
        };
        match found {
            Fetched::Live(object) => Some(object),
            Fetched::Gone(_) | Fetched::Away(_) | Fetched::Nothing => None,
        }
    }

    /// Asks the holders and this group's replicas at once.
    async fn read_fallback(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        mode: RetrievalMode,
    ) -> Option<Fallback> {
        let in_group = async {
            let read = self.read_in_group(cx, id, mode, AbsenceQuorum::All).await?;
            Some(Fallback { read, is_last_resort: false })
        };
        let published = async {
            let copy = self.homes.read_published(id, self.system.clock.wall()).await;
            copy.filter(|copy| self.is_new_enough(id, &copy.read.0))
        };
        pin!(in_group, published);
        match select(in_group, published).await {
            Either::Left((None, published)) => published.await,
            Either::Right((None, in_group)) => in_group.await,
            Either::Left((found, _)) | Either::Right((found, _)) => found,
        }
    }

    /// Queries the other replicas. Returns `None` if they have no value that is new enough, or do
    /// not respond.
    async fn read_in_group(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        mode: RetrievalMode,
        enough: AbsenceQuorum,
    ) -> Option<RemoteRead> {
        let view = self.view.load_full();
        if view.is_single_member() {
            return None;
        }
        let found = self.read_hedged(cx, id, &view, (mode, enough)).await;
        let found = found
            .ok()
            .filter(|found| found.version().is_some() && self.is_new_enough(id, found))?;
        let home = view.group().map(|table| table.name.as_str().into());
        Some((found, Some(Provenance::new(home, Source::Group))))
    }
}

/// Returns the home's response, or a fallback if the home fails or has not responded when `delay` ends.
async fn hedged<F: Future<Output = Option<Fallback>> + Unpin>(
    at_home: impl Future<Output = Result<RemoteRead, ServiceError>>,
    delay: impl Future<Output = ()>,
    fallback: impl FnOnce() -> F,
) -> Result<RemoteRead, ServiceError> {
    // The home has responded that the value is lost. A copy would be older.
    let is_final = |read: &Result<_, _>| {
        matches!(read, Ok(_) | Err(ServiceError::NotDone(ReplicationError::Unrecoverable)))
    };
    pin!(at_home, delay);
    let first = match select(at_home, delay).await {
        Either::Left((read, _)) if is_final(&read) => return read,
        Either::Left((failed, _)) => Either::Left((failed, fallback())),
        Either::Right(((), at_home)) => select(at_home, fallback()).await,
    };
    match first {
        Either::Left((read, _)) if is_final(&read) => read,
        Either::Left((failed, fallback)) => fallback.await.map_or(failed, |copy| Ok(copy.read)),
        Either::Right((None, at_home)) => at_home.await,
        Either::Right((Some(copy), _)) if !copy.is_last_resort => Ok(copy.read),
        Either::Right((Some(copy), at_home)) => {
            timeout(LAST_RESORT_DELAY, at_home).await.ok().filter(is_final).unwrap_or(Ok(copy.read))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use nomad_core::home::group_message::HomeError;

    use super::*;

    /// Runs a read whose home responds or fails after `home_ms`. `copy` is whether a copy is a last
    /// resort. Returns the source of the result.
    async fn source(home_ms: u64, responds: bool, copy: Option<bool>) -> Option<Source> {
        let read = |source| (Fetched::Nothing, Some(Provenance::new(None, source)));
        let at_home = async {
            sleep(Duration::from_millis(home_ms)).await;
            if responds { Ok(read(Source::Home)) } else { Err(HomeError::TimedOut.into()) }
        };
        let copy =
            copy.map(|is_last_resort| Fallback { read: read(Source::Overlay), is_last_resort });
        let found = hedged(at_home, sleep(HOME_DELAY_MIN), || ready(copy)).await;
        Some(found.ok()?.1?.source)
    }

    #[tokio::test(start_paused = true)]
    async fn copies_are_the_hedge_for_a_slow_or_failed_home() {
        assert_eq!(source(10, true, Some(false)).await, Some(Source::Home));
        assert_eq!(source(100, true, Some(false)).await, Some(Source::Overlay));
        assert_eq!(source(10, false, Some(true)).await, Some(Source::Overlay));
        assert_eq!(source(100, true, Some(true)).await, Some(Source::Home));
        assert_eq!(source(5_000, true, Some(true)).await, Some(Source::Overlay));
    }

    #[tokio::test(start_paused = true)]
    async fn missing_copy_does_not_prove_absence() {
        assert_eq!(source(5_000, true, None).await, Some(Source::Home));
        assert_eq!((source(10, false, None).await, source(100, false, None).await), (None, None));
    }
}
