//! What the port's callers and the running swarm share about the holders of objects, and this node's answers as a holder.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, oneshot, watch};

use super::{Libp2pOverlay, packets::PACKET_BYTES_MAX, shared::OverlayShared};
use nomad_core::{
    home::{
        holder::{self, HolderPage},
        losses::LossWord,
        message::{Entry, HolderAnswer, HolderRequest, Signed, WordFault},
        roster::{Keepers, Presence, Roster},
        survey::HomeSurvey,
    },
    model::{
        node_id::NodeId,
        object::ObjectId,
        sparing::Sparing,
        time::{MonotonicUs, UnixMs},
    },
};
use nomad_ports::{
    holders::{HolderBook, HolderJob, HolderTraffic, Holders, LossKeeper},
    object_store::{StoreError, StoreJob},
};

/// The most calls that wait for the swarm.
const WAITING_MAX: usize = 4_096;
/// How long it is remembered who the holders of an object are, and of how many objects.
const FOUND_US: u64 = 20_000_000;
const FOUND_MAX: usize = 16_384;
/// How long the network is asked for the holders of an object.
const SEARCH_LIMIT: Duration = Duration::from_secs(10);

/// How long objects are counted for somebody, and how many pages are read at a time.
const SURVEY_US: u64 = 3_000_000;
const SURVEY_PAGE: usize = 1_024;

/// What the swarm is asked to do.
pub enum HolderCall {
    /// Find the nodes that are nearest to an object.
    Find(ObjectId, oneshot::Sender<Vec<NodeId>>),
    /// Send this to a node, and bring what it answers.
    Ask(NodeId, Vec<u8>, oneshot::Sender<Result<Vec<u8>, String>>),
}

impl HolderCall {
    /// Tells whether nobody waits for it any more.
    pub fn is_abandoned(&self) -> bool {
        match self {
            Self::Find(_, reply) => reply.is_closed(),
            Self::Ask(_, _, reply) => reply.is_closed(),
        }
    }
}

/// The desk.
pub struct HolderDesk {
    /// What waits for the swarm.
    waiting: Mutex<VecDeque<HolderCall>>,
    /// Wakes it.
    pub called: Notify,
    /// The nodes that this one knows of; the running swarm writes it.
    pub roster: watch::Sender<Arc<Roster>>,
    /// Who was there a moment ago, and who is not now.
    pub presence: Mutex<Presence>,
    /// Whether these are all that matter; before that, nobody is named as a holder.
    pub has_learnt: watch::Sender<bool>,
    /// Who the holders are of objects that the network was asked for, and when that was.
    found: Mutex<BTreeMap<ObjectId, (MonotonicUs, Vec<NodeId>)>>,
    /// What this node keeps as a holder; set once its store is open.
    pub book: OnceLock<Arc<dyn HolderBook>>,
    /// Who keeps which groups are lost; set then too.
    pub losses: OnceLock<Arc<dyn LossKeeper>>,
    /// Held while the pages are counted for somebody: that takes long.
    survey: Mutex<()>,
    pub traffic: Traffic,
    log: Mutex<Sparing>,
}

/// Counts what goes over the network.
#[derive(Default)]
pub struct Traffic {
    pub asked: AtomicU64,
    pub served: AtomicU64,
    pub refused: AtomicU64,
    pub bytes_in: AtomicU64,
    pub bytes_out: AtomicU64,
    false_requests: FaultCounts,
    false_answers: FaultCounts,
}

/// How often each fault was found, in their order.
type FaultCounts = [AtomicU64; WordFault::ALL.len()];

/// What a node has said that does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FalseWord {
    Request,
    Answer,
}

impl HolderDesk {
    pub fn new(me: NodeId) -> Self {
        Self {
            waiting: Mutex::default(),
            called: Notify::new(),
            roster: watch::Sender::new(Arc::new(Roster::new(me, []))),
            presence: Mutex::default(),
            has_learnt: watch::Sender::new(false),
            found: Mutex::default(),
            book: OnceLock::new(),
            losses: OnceLock::new(),
            survey: Mutex::default(),
            traffic: Traffic::default(),
            log: Mutex::default(),
        }
    }

    pub fn call(&self, call: HolderCall) {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= WAITING_MAX {
            waiting.retain(|call| !call.is_abandoned());
        }
        // Dropped, it tells its caller so.
        if waiting.len() < WAITING_MAX {
            waiting.push_back(call);
        }
        drop(waiting);
        self.called.notify_one();
    }

    /// Takes the call that waits longest.
    pub fn next_call(&self) -> Option<HolderCall> {
        let mut waiting = self.waiting.lock();
        std::iter::from_fn(|| waiting.pop_front()).find(|call| !call.is_abandoned())
    }

    fn remembered(&self, now: MonotonicUs, id: &ObjectId) -> Option<Vec<NodeId>> {
        let found = self.found.lock();
        let (at, nodes) = found.get(id)?;
        (now.since(*at) < FOUND_US).then(|| nodes.clone())
    }

    fn remember(&self, now: MonotonicUs, id: ObjectId, nodes: Vec<NodeId>) {
        let mut found = self.found.lock();
        if found.len() >= FOUND_MAX {
            found.retain(|_, (at, _)| now.since(*at) < FOUND_US);
        }
        if found.len() < FOUND_MAX {
            found.insert(id, (now, nodes));
        }
    }
}

impl Holders for Libp2pOverlay {
    fn closest(&self, id: &ObjectId) -> BoxFuture<'static, Vec<NodeId>> {
        let (shared, id) = (Arc::clone(&self.shared), id.clone());
        Box::pin(async move {
            // A node that has just started knows of no other one, and would name itself alone.
            let mut learnt = shared.holders.has_learnt.subscribe();
            let learnt = learnt.wait_for(|has_learnt| *has_learnt).map(|learnt| learnt.is_ok());
            if tokio::time::timeout(SEARCH_LIMIT, learnt).await != Ok(true) {
                return Vec::new();
            }
            let roster = Arc::clone(&shared.holders.roster.borrow());
            if roster.is_sure(&id) {
                return roster.holders(&id);
            }
            let now = shared.clock.monotonic();
            if let Some(nodes) = shared.holders.remembered(now, &id) {
                return nodes;
            }
            let (reply, found) = oneshot::channel();
            shared.holders.call(HolderCall::Find(id.clone(), reply));
            match tokio::time::timeout(SEARCH_LIMIT, found).await {
                Ok(Ok(nodes)) if !nodes.is_empty() => {
                    shared.holders.remember(now, id, nodes.clone());
                    nodes
                }
                // What this node knows itself is near enough for another try.
                _ => roster.holders(&id),
            }
        })
    }

    fn are_new(&self, id: &ObjectId) -> bool {
        let (now, desk) = (self.shared.clock.monotonic(), &self.shared.holders);
        let roster = Arc::clone(&desk.roster.borrow());
        desk.presence.lock().are_holders_new(now, id, &roster)
    }

    fn keepers(&self, id: &ObjectId) -> BoxFuture<'static, Keepers> {
        let (shared, id, closest) = (Arc::clone(&self.shared), id.clone(), self.closest(id));
        Box::pin(async move {
            let nodes = closest.await;
            let roster = Arc::clone(&shared.holders.roster.borrow());
            if nodes.is_empty() || !roster.is_sure(&id) {
                return Keepers { holders: nodes.len(), nodes, newcomers: Vec::new() };
            }
            shared.holders.presence.lock().keepers(shared.clock.monotonic(), &id, &roster)
        })
    }

    fn ask(
        &self,
        node: NodeId,
        request: HolderRequest,
        limit: Duration,
    ) -> BoxFuture<'static, Result<HolderAnswer, String>> {
        let shared = Arc::clone(&self.shared);
        let asked = async move {
            if node == shared.node {
                return Ok(shared.serve(request).await);
            }
            let packet = postcard::to_allocvec(&request).map_err(|error| error.to_string())?;
            if packet.len() > PACKET_BYTES_MAX {
                return Err(format!("{} bytes are too many for a message", packet.len()));
            }
            let (reply, answer) = oneshot::channel();
            shared.holders.call(HolderCall::Ask(node, packet, reply));
            let answer = answer.await.map_err(|_| "the overlay is busy, or was started again")?;
            let answer = answer?;
            if answer.is_empty() {
                return Err("it ended before it had answered".to_owned());
            }
            read(&answer).map_err(|fault| {
                shared.doubt(node, FalseWord::Answer, fault);
                fault.to_string()
            })
        };
        Box::pin(async move {
            match tokio::time::timeout(limit, asked).await {
                Ok(answer) => answer,
                Err(_) => Err(format!("no answer within {limit:?}")),
            }
        })
    }

    fn doubt(&self, node: NodeId, fault: WordFault) {
        self.shared.doubt(node, FalseWord::Answer, fault);
    }

    fn roster(&self) -> watch::Receiver<Arc<Roster>> {
        self.shared.holders.roster.subscribe()
    }

    fn traffic(&self) -> HolderTraffic {
        let traffic = &self.shared.holders.traffic;
        let read = |counts: &FaultCounts| counts.each_ref().map(|count| count.load(Relaxed));
        HolderTraffic {
            asked: traffic.asked.load(Relaxed),
            served: traffic.served.load(Relaxed),
            refused: traffic.refused.load(Relaxed),
            bytes_in: traffic.bytes_in.load(Relaxed),
            bytes_out: traffic.bytes_out.load(Relaxed),
            false_requests: read(&traffic.false_requests),
            false_answers: read(&traffic.false_answers),
        }
    }
}

impl OverlayShared {
    /// Answers another node that asks this one as a holder. What is said to it was written by anybody.
    pub async fn serve_packet(self: Arc<Self>, from: NodeId, packet: Vec<u8>) -> Vec<u8> {
        let answer = match read(&packet) {
            Ok(request) => self.serve(request).await,
            Err(fault) => HolderAnswer::refused(fault),
        };
        self.holders.traffic.served.fetch_add(1, Relaxed);
        if let HolderAnswer::Refused { fault, .. } = &answer {
            self.holders.traffic.refused.fetch_add(1, Relaxed);
            fault.iter().for_each(|fault| self.doubt(from, FalseWord::Request, *fault));
        }
        // What has come as a message is none that is too long or has no form.
        postcard::to_allocvec(&answer).unwrap_or_default()
    }

    /// Takes note that what a node has said does not count.
    pub fn doubt(&self, node: NodeId, what: FalseWord, fault: WordFault) {
        let traffic = &self.holders.traffic;
        let counts = match what {
            FalseWord::Request => &traffic.false_requests,
            FalseWord::Answer => &traffic.false_answers,
        };
        if let Some(count) = counts.get(fault as usize) {
            count.fetch_add(1, Relaxed);
        }
        let line = format!("{node} {what:?} {fault:?}");
        if let Some(count) = self.holders.log.lock().count(self.clock.monotonic(), &line) {
            tracing::warn!(%node, ?what, %fault, count, "what a node says about objects does not count");
        }
    }

    fn hear_losses(&self, words: Vec<Signed<LossWord>>) -> HolderAnswer {
        match self.holders.losses.get().map(|losses| losses.hear(words)) {
            Some(Ok(())) => HolderAnswer::Done,
            Some(Err(reason)) => HolderAnswer::unable(reason),
            None => HolderAnswer::unable("this node is starting"),
        }
    }

    /// Counts the objects of a group of which this node is the nearest holder. One count at a time, and for a limited time.
    fn survey(&self, book: &dyn HolderBook, group: &str, roster: &Roster) -> HolderAnswer {
        let Some(_counting) = self.holders.survey.try_lock() else {
            return HolderAnswer::unable(
                "this node counts for somebody else; try again in a moment",
            );
        };
        let (begun, mut survey, mut after) = (self.clock.monotonic(), HomeSurvey::default(), None);
        loop {
            let pages = match book.pages(after.as_ref(), SURVEY_PAGE) {
                Ok(pages) => pages,
                Err(error) => return HolderAnswer::unable(error.to_string()),
            };
            let Some((last, _)) = pages.last() else { return HolderAnswer::Survey(survey) };
            after = Some(last.clone());
            for (id, page) in pages {
                if roster.holders(&id).first() == Some(&self.node) {
                    survey.count(&page, group);
                }
            }
            if self.clock.monotonic().since(begun) > SURVEY_US {
                return HolderAnswer::Survey(HomeSurvey { is_partial: true, ..survey });
            }
        }
    }

    /// Answers as a holder.
    async fn serve(self: &Arc<Self>, request: HolderRequest) -> HolderAnswer {
        let Some(book) = self.holders.book.get().cloned() else {
            return HolderAnswer::unable("this node is starting");
        };
        let (now, implied) = (self.clock.wall(), self.unpublished());
        let (reply, answer) = oneshot::channel();
        let shared = Arc::clone(self);
        // Signatures take long, and so may the disk.
        let begun = tokio::task::spawn_blocking(move || {
            if let Err(fault) = request.check() {
                return Some(HolderAnswer::refused(fault));
            }
            let request = match request {
                HolderRequest::Losses(words) => return Some(shared.hear_losses(words)),
                HolderRequest::Survey { group, among } => {
                    let roster = Roster::new(shared.node, among);
                    return Some(shared.survey(&*book, &group, &roster));
                }
                request => request,
            };
            if let HolderRequest::Look { id, .. } = &request {
                let looked = looked(&*book, now, id, &request, &implied);
                return Some(
                    looked.unwrap_or_else(|error| HolderAnswer::unable(error.to_string())),
                );
            }
            let done = Box::new(move |answer| drop(reply.send(answer)));
            book.submit(StoreJob::Hold(HolderJob { request, implied, done }));
            None
        });
        match begun.await {
            Ok(Some(answer)) => answer,
            Ok(None) => match answer.await {
                Ok(Ok(answer)) => answer,
                Ok(Err(error)) => HolderAnswer::unable(error.to_string()),
                Err(_) => HolderAnswer::unable("this node is stopping"),
            },
            Err(error) => HolderAnswer::unable(error.to_string()),
        }
    }
}

/// Reads a message of another node.
fn read<T: DeserializeOwned>(packet: &[u8]) -> Result<T, WordFault> {
    if packet.len() > PACKET_BYTES_MAX {
        return Err(WordFault::Oversized);
    }
    postcard::from_bytes(packet).map_err(|_| WordFault::Malformed)
}

/// Reads are no work for the store's writer.
fn looked(
    book: &dyn HolderBook,
    now: UnixMs,
    id: &ObjectId,
    request: &HolderRequest,
    implied: &[Entry],
) -> Result<HolderAnswer, StoreError> {
    let page: HolderPage = book.page(id)?.unwrap_or_default();
    Ok(holder::answer(now, &page, request, implied).0)
}
