//! Publishes objects that have just arrived, whose source waits for that (home rule 4). They do not
//! pass through the queue, and concurrent ones share a batch.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use parking_lot::Mutex;

use super::{
    PublisherArgs,
    requests::{Publication, Sender},
};
use crate::messages::publisher::ArrivalKey;
use nomad_core::{
    home::{
        OwnershipPhase, OwnershipState,
        holder_message::PublishedObject,
        publisher::{OverlayMode, PublishResult, build_record},
    },
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
    },
};
use nomad_ports::Clock;
use nomad_runtime::Reply;

/// Batches in flight, and the size at which one is full.
const BATCHES_MAX: usize = 4;
const BATCH_RECORDS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// For how long a sent copy makes a regular publication redundant.
const REPLACES_PUBLICATION_US: u64 = 10_000_000;
/// How many sent copies are remembered.
const REMEMBERED_MAX: usize = 16_384;

/// The arrivals that wait or are being sent. Each has a caller, whose number `homes` limits.
#[derive(Default)]
pub(super) struct Arrivals {
    replies: BTreeMap<ArrivalKey, Vec<Reply<bool>>>,
    waiting: VecDeque<PublishedObject>,
    batches: usize,
}

/// The copies that were just sent. The source may repeat its request, and the round that installed
/// the object asks for a publication too.
#[derive(Debug, Default)]
pub struct SentArrivals(Mutex<BTreeMap<ArrivalKey, SentCopy>>);

#[derive(Debug)]
struct SentCopy {
    at: MonotonicUs,
    versions: [Version; 2],
    /// Whether the next regular publication is redundant.
    replaces_publication: bool,
}

impl SentCopy {
    fn is_of(&self, record: &PublishedObject) -> bool {
        self.versions == [record.version, record.position_version()]
    }
}

fn key_of(record: &PublishedObject) -> ArrivalKey {
    (record.id.clone(), record.claim.epoch)
}

impl SentArrivals {
    fn insert(&self, at: MonotonicUs, record: &PublishedObject, replaces_publication: bool) {
        let mut sent = self.0.lock();
        if sent.len() >= REMEMBERED_MAX {
            sent.clear();
        }
        let versions = [record.version, record.position_version()];
        sent.insert(key_of(record), SentCopy { at, versions, replaces_publication });
    }

    /// Returns whether a copy of this arrival was sent. On overloaded nodes that may take longer than the
    /// source waits, so its next request must not start again.
    fn contains(&self, record: &PublishedObject) -> bool {
        self.0.lock().contains_key(&key_of(record))
    }

    /// Returns whether the holders have just got this copy, but only once: a later publication may be
    /// for new holders.
    pub(super) fn take(&self, now: MonotonicUs, record: &PublishedObject) -> bool {
        self.0.lock().get_mut(&key_of(record)).is_some_and(|copy| {
            copy.is_of(record)
                && now.since(copy.at) < REPLACES_PUBLICATION_US
                && std::mem::take(&mut copy.replaces_publication)
        })
    }
}

impl Arrivals {
    pub fn push(&mut self, record: PublishedObject, reply: Reply<bool>) {
        let replies = self.replies.entry(key_of(&record)).or_default();
        if replies.is_empty() {
            self.waiting.push_back(record);
        }
        replies.retain(|reply| !reply.is_closed());
        replies.push(reply);
    }

    /// Takes the next batch, if one may start. Objects for which nobody waits are dropped.
    pub fn take_batch(&mut self) -> Option<Vec<PublishedObject>> {
        let (mut batch, mut bytes) = (Vec::<PublishedObject>::new(), 0);
        while self.batches < BATCHES_MAX
            && batch.len() < BATCH_RECORDS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some(record) =
                self.waiting.pop_front_if(|next| batch.iter().all(|it| it.id != next.id))
        {
            let key = key_of(&record);
            if self.replies.get(&key).is_some_and(|it| it.iter().all(Reply::is_closed)) {
                self.replies.remove(&key);
                continue;
            }
            bytes += record.size_bytes();
            batch.push(record);
        }
        self.batches += usize::from(!batch.is_empty());
        (!batch.is_empty()).then_some(batch)
    }

    pub fn finish(&mut self, results: Vec<(ArrivalKey, bool)>) {
        self.batches = self.batches.saturating_sub(1);
        for (key, is_sent) in results {
            self.replies.remove(&key).into_iter().flatten().for_each(|reply| reply.send(is_sent));
        }
    }
}

impl PublisherArgs {
    /// Builds the copy of an arrived object, also if it is sealed again; `None` if there is nothing to
    /// send.
    pub(super) fn arrival_record(
        &self,
        clock: &dyn Clock,
        id: &ObjectId,
        mut state: OwnershipState,
    ) -> Option<PublishedObject> {
        let group = self.own.view.load().group()?.name.as_str().into();
        state.ownership.phase = OwnershipPhase::Open;
        let record = build_record(id, group, state, clock.wall(), self.mode)?;
        let is_sent = self.status.sent_arrivals.contains(&record);
        (self.mode != OverlayMode::Off && !is_sent).then_some(record)
    }

    /// Sends a batch. Returns whether the holders have each copy, and the bytes sent.
    pub(super) async fn send_arrivals(
        &self,
        clock: &dyn Clock,
        records: Vec<PublishedObject>,
    ) -> (Vec<(ArrivalKey, bool)>, u64) {
        let credentials = self.own.log.borrow().credentials.as_ref().map(Arc::clone);
        let publications = records.iter().cloned().map(Publication::new).collect();
        let Some(credentials) = credentials.as_deref() else {
            return (records.iter().map(|record| (key_of(record), false)).collect(), 0);
        };
        let sender = Sender { clock, credentials, is_urgent: true };
        // The regular publication must still reach the holders for which others stand in.
        let is_final = self.status.silent.avoided_by(sender).is_empty();
        let ((results, bytes), _) =
            futures::join!(self.send(sender, publications), self.supersede(sender, &records));
        let results = BTreeMap::from_iter(results);
        let finish = |record: &PublishedObject| {
            let result = results.get(&record.id).copied();
            let is_sent = result.is_some_and(PublishResult::is_settled);
            if is_sent {
                // Only the regular publication counts an object without a copy.
                let is_final = is_final && result == Some(PublishResult::Done);
                self.status.sent_arrivals.insert(clock.monotonic(), record, is_final);
            }
            (key_of(record), is_sent)
        };
        (records.iter().map(finish).collect(), bytes)
    }
}
