//! The handle through which changes reach the `feed` and `publisher` actors.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::publisher::PublisherHandle;
use crate::{
    messages::feed::{FEED_TIMEOUT, FeedMsg},
    rpc::{group_client::LINK, group_server::GroupService, handler},
};
use nomad_core::{
    feed::{FeedEvent, FeedRequest, FeedResponse},
    home::GroupName,
    live::LiveMove,
    model::{node_id::NodeId, trace::TraceContext},
    register::RegisterChange,
};
use nomad_ports::PeerTransport;
use nomad_runtime::{Address, RequestContext};

/// The number of waiting reports at which further ones are dropped, and subscribers resynchronise.
const REPORTS_MAX: usize = 100_000;

/// The one way in which changes are reported. Cheap to clone.
#[derive(Clone)]
pub struct ChangeFeed {
    pub publisher: PublisherHandle,
    actor: Address<FeedMsg>,
    pub(crate) flags: Arc<FeedFlags>,
}

#[derive(Default)]
pub(crate) struct FeedFlags {
    /// Whether the feed has subscribers. If not, a change costs only this check.
    pub(crate) is_recording: AtomicBool,
    /// Whether the feed has missed something, and must start a new incarnation.
    pub(crate) is_broken: AtomicBool,
    /// The changes and moves that the actor has yet to take. One message announces them all.
    pub(crate) reports: Mutex<Vec<FeedEvent>>,
}

impl ChangeFeed {
    /// Creates the handle of the actor that is to run at `actor`.
    pub fn new(actor: Address<FeedMsg>, publisher: PublisherHandle) -> Self {
        Self { publisher, actor, flags: Arc::default() }
    }

    pub fn address(&self) -> &Address<FeedMsg> {
        &self.actor
    }

    /// Reports the end of a round to the publisher and the subscribers.
    pub fn report(&self, from: &Arc<str>, change: Box<RegisterChange>) {
        self.publisher.round_ended(from, &change);
        if change.chosen.is_none() || change.is_visible() && self.flags.is_recording.load(SeqCst) {
            self.tell(from, FeedEvent::Changed(change));
        }
    }

    /// Reports live moves to the subscribers.
    pub fn report_moves(&self, from: &Arc<str>, moves: Vec<LiveMove>) {
        if self.flags.is_recording.load(SeqCst) {
            self.tell(from, FeedEvent::Moved(moves));
        }
    }

    /// Makes the subscribers resynchronise, at their next poll at the latest.
    pub fn report_loss(&self) {
        self.flags.is_broken.store(true, SeqCst);
    }

    fn tell(&self, from: &Arc<str>, report: FeedEvent) {
        let mut reports = self.flags.reports.lock();
        let waiting = reports.len();
        if waiting >= REPORTS_MAX {
            return self.report_loss();
        }
        reports.push(report);
        drop(reports);
        if waiting == 0 {
            // An actor that is down takes the reports when it starts.
            self.actor.tell(from, RequestContext::default(), FeedMsg::Reported);
        }
    }

    /// Sends a request to this node's feed.
    pub async fn ask(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        request: FeedRequest,
    ) -> Result<FeedResponse, String> {
        let asked = self.actor.ask(from, cx, |reply| FeedMsg::Request { request, reply });
        asked.await.map_err(|error| error.to_string())
    }
}

/// Sends a request to the feed of another member.
pub fn ask_member(
    transport: &Arc<dyn PeerTransport>,
    to: NodeId,
    trace: TraceContext,
    request: &FeedRequest,
) -> BoxFuture<'static, Result<FeedResponse, String>> {
    handler::ask::<FeedMsg>(transport, to, trace, request, FEED_TIMEOUT)
}

/// Serves the subscribers in other groups.
impl GroupService for ChangeFeed {
    type Request = FeedRequest;
    type Response = FeedResponse;

    async fn serve(
        &self,
        _: GroupName,
        cx: RequestContext,
        request: FeedRequest,
    ) -> Result<FeedResponse, String> {
        self.ask(&LINK, cx, request).await
    }
}
