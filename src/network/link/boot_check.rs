//! Rollback and clone detection on links (rules 16 to 20): exchanges boot information in the
//! handshake and with each batch, and refuses superseded nodes.
//!
//! A side that continues the handshake after receiving the other's boot has durably acknowledged
//! it. Without a boot registry, as in some tests, links neither send nor require boot information.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::StreamExt as _;
use tracing::{error, warn};

use super::{
    LinksInner,
    handshake::{self, HandshakeError, HandshakeSide},
    send_stream::{SendItem, SendStream},
};
use nomad_core::{
    boot::{BootIntroduction, BootRecord, BootRejection, BootVerdict, DurableSeq, EndedBoot},
    model::node_id::NodeId,
};
use nomad_ports::{BootVerifier, peer_transport::Service};
use nomad_proto::link::{Ended, Frame, Frames, Known, Refusal, Start, refusal};

/// Time a node has to show that it is still running.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(1);

/// Incarnation and boot id.
pub(super) type BootId = (u64, u64);

impl LinksInner {
    /// This node's boot, in wire form.
    pub(super) fn own_boot(&self) -> Option<Start> {
        self.boots.get().map(|registry| to_wire(registry.introduce()))
    }

    /// The boot on record for a node.
    pub(super) fn recorded_boot(&self, node: NodeId) -> Option<BootRecord> {
        self.boots.get()?.record(node)
    }

    /// Checks the boot of an authenticated node. On success, the boot has been durably
    /// acknowledged.
    pub(super) async fn check_boot(
        &self,
        node: NodeId,
        announced: Option<Start>,
        recorded: Option<BootRecord>,
    ) -> Result<BootId, HandshakeError> {
        let Some(registry) = self.boots.get() else { return Ok((0, 0)) };
        let silent = || HandshakeError::Broken("it sent no boot information".into());
        let announced = from_wire(announced.ok_or_else(silent)?);
        let boot_id = (announced.incarnation, announced.boot);
        match registry.verify(node, &announced, recorded) {
            BootVerdict::Refused(known, why) => return Err(self.refuse(known, why)),
            BootVerdict::Later(Some(known)) if self.is_still_running(&known).await => {
                return Err(self.refuse(known, BootRejection::OriginalRunning));
            }
            BootVerdict::Overtaken => {
                let reason = "other members know a later boot of it, and must refuse it themselves";
                return Err(HandshakeError::Refused(reason.into()));
            }
            BootVerdict::Later(_) | BootVerdict::Same => {}
        }
        let not_acknowledged =
            |reason| HandshakeError::Refused(format!("its boot cannot be acknowledged: {reason}"));
        registry.acknowledge(node, announced).await.map_err(not_acknowledged)?;
        Ok(boot_id)
    }

    fn refuse(&self, known: BootRecord, why: BootRejection) -> HandshakeError {
        let node = known.node;
        let line = format!(
            "{node} is refused, because {why}. Stop it, and start it with --rejoin-as-new to have it come back as a new node"
        );
        if let Some(count) = self.admit_log_line(&line) {
            error!(kept = known.durable_seq.store, logged = known.durable_seq.log, count, "{line}");
        }
        HandshakeError::Superseded { known, why }
    }

    /// Handles a peer that holds this node's key: one is a clone of the other and must be fenced.
    /// Both sides reach the same verdict from the exchanged boots.
    pub(super) fn on_clone_detected(
        &self,
        ours: Option<Start>,
        theirs: Option<Start>,
    ) -> HandshakeError {
        let node = self.own.node;
        let (Some(registry), Some(ours), Some(theirs)) = (self.boots.get(), ours, theirs) else {
            return HandshakeError::Refused(format!("it says that it is {node}, as this node is"));
        };
        let (ours, theirs) = (from_wire(ours), from_wire(theirs));
        if ours.supersedes(&theirs) {
            let line = format!(
                "another node runs with the key of this one, {node}, and takes no part any more: \
                 one is a copy of the other. Stop it, or start it with --rejoin-as-new to have \
                 it come back as a new node"
            );
            if let Some(count) = self.admit_log_line(&line) {
                error!(
                    kept = theirs.durable_seq.store,
                    logged = theirs.durable_seq.log,
                    count,
                    "{line}"
                );
            }
            return HandshakeError::Superseded {
                known: ours.to_record(node),
                why: BootRejection::OriginalRunning,
            };
        }
        registry.refused_by(node, theirs.to_record(node), BootRejection::OriginalRunning);
        HandshakeError::Refused(format!("this node is a copy of {node}, which runs there"))
    }

    /// Whether the recorded boot responds at the node's last known address. A paused process does
    /// not.
    async fn is_still_running(&self, known: &BootRecord) -> bool {
        let Some(address) = self.table.address(known.node) else { return false };
        // TLS doubles the number of round trips.
        let limit = LIVENESS_TIMEOUT * if self.security.get().is_some() { 2 } else { 1 };
        let asked = tokio::time::timeout(limit, self.query_boot(&address, known.node));
        let found = asked.await.ok().flatten();
        found.is_some_and(|found| (found.claim, found.start) == (known.incarnation, known.boot))
    }

    /// Queries the boot of the node at `address`, using the first half of a handshake.
    async fn query_boot(&self, address: &str, node: NodeId) -> Option<Start> {
        let (sender, outgoing) = SendStream::new();
        let hello = self.hello_as_opener(Some(node));
        let message = Frames { hello: Some(hello.clone()), ..Frames::default() };
        sender.try_send(SendItem::Message(Box::new(message))).ok()?;
        let mut stream = self.open_stream(address, outgoing).await.ok()?;
        let response = stream.messages.next().await?.ok()?;
        let (theirs, proof) = (response.hello?, response.proof?);
        let speaker = (HandshakeSide::Acceptor, response.start.as_ref());
        handshake::verify(node, &proof, speaker, &hello, &theirs).ok()?;
        response.start
    }

    /// Records that `by` has acknowledged the boot that this node announced.
    pub(super) fn on_boot_acknowledged(&self, by: NodeId, announced: Option<BootId>) {
        if let (Some(registry), Some((incarnation, boot))) = (self.boots.get(), announced) {
            registry.acknowledged_by(by, incarnation, boot);
        }
    }

    /// Handles a refusal from an authenticated node.
    pub(super) fn on_refused(&self, by: NodeId, refusal: &Refusal) {
        let known = refusal.known.as_ref().and_then(known_from_wire);
        if refusal.reason() == refusal::Reason::Superseded
            && let (Some(registry), Some(known)) = (self.boots.get(), known)
        {
            let why = rejection_from_wire(refusal.why());
            if registry.refused_by(by, known, why) {
                return;
            }
            let line = format!("{by}, which is no member of the group, refuses this node: {why}");
            if let Some(count) = self.admit_log_line(&line) {
                warn!(count, "{line}");
            }
        }
    }
}

/// Boot information exchanged on one link.
pub(super) struct LinkBoots {
    registry: Option<Arc<dyn BootVerifier>>,
    /// The peer's boot.
    boot: BootId,
    /// Registry revisions sent to the peer: of boot changes, and of all changes.
    sent_revisions: [AtomicU64; 2],
    /// Whether the peer may be in this group. Any other would ignore the records of third nodes,
    /// whose number grows with the network.
    is_reporting: AtomicBool,
}

impl LinkBoots {
    pub(super) fn new(registry: Option<Arc<dyn BootVerifier>>, boot: BootId) -> Self {
        Self { registry, boot, sent_revisions: Default::default(), is_reporting: false.into() }
    }

    /// Makes the next batch begin with all records, unless one has.
    pub(super) fn start_reporting(&self) {
        self.is_reporting.store(true, SeqCst);
    }

    /// Rule 19: the reports precede a group's first message and its response, whatever the group
    /// table of this node says.
    pub(super) fn report_if_within_group(&self, frames: &[Frame]) {
        let mut services = frames.iter().filter_map(|frame| Service::from_repr(frame.service));
        if !self.is_reporting.load(SeqCst) && services.any(|it| !it.is_between_groups()) {
            self.start_reporting();
        }
    }

    /// Piggybacks durable sequence numbers and boot updates on an outgoing batch.
    pub(super) fn annotate(&self, frames: &mut Frames) {
        let Some(registry) = &self.registry else { return };
        self.report_if_within_group(&frames.frames);
        if !self.is_reporting.load(SeqCst) {
            // No record is newer than that.
            let DurableSeq { store, log } = registry.update_since(u64::MAX, false).durable_seq;
            (frames.kept, frames.logged) = (store, log);
            return;
        }
        let (is_heartbeat, [boots, all]) = (frames.beat.is_some(), &self.sent_revisions);
        let update = registry
            .update_since(if is_heartbeat { all } else { boots }.load(SeqCst), is_heartbeat);
        boots.store(update.revision, SeqCst);
        if is_heartbeat {
            all.store(update.revision, SeqCst);
        }
        frames.kept = update.durable_seq.store;
        frames.logged = update.durable_seq.log;
        frames.known = update.known.into_iter().map(known_to_wire).collect();
    }

    /// Applies a batch's boot information, before its frames are dispatched. Returns `false` if the
    /// link must no longer be trusted.
    pub(super) fn on_batch(&self, from: NodeId, durable_seq: DurableSeq, known: &[Known]) -> bool {
        let Some(registry) = &self.registry else { return true };
        let known: Vec<_> = known.iter().filter_map(known_from_wire).collect();
        registry.observe(from, self.boot, durable_seq, &known)
    }
}

/// Builds the refusal for a superseded boot.
pub(super) fn refusal(known: BootRecord, why: BootRejection) -> Frames {
    let refusal = Refusal {
        reason: refusal::Reason::Superseded.into(),
        detail: why.to_string(),
        known: Some(known_to_wire(known)),
        why: rejection_to_wire(why).into(),
    };
    Frames { refusal: Some(refusal), ..Frames::default() }
}

fn to_wire(announced: BootIntroduction) -> Start {
    let BootIntroduction { incarnation, boot, count, history, durable_seq } = announced;
    let ended =
        |EndedBoot { boot, durable_seq: at }| Ended { start: boot, kept: at.store, logged: at.log };
    let (past, kept, logged) =
        (history.into_iter().map(ended).collect(), durable_seq.store, durable_seq.log);
    Start { claim: incarnation, start: boot, count, past, kept, logged }
}

fn from_wire(announced: Start) -> BootIntroduction {
    let Start { claim: incarnation, start: boot, count, past, kept, logged } = announced;
    let ended = |it: Ended| EndedBoot { boot: it.start, durable_seq: seq(it.kept, it.logged) };
    let history = past.into_iter().map(ended).collect();
    BootIntroduction { incarnation, boot, count, history, durable_seq: seq(kept, logged) }
}

fn seq(store: u64, log: u64) -> DurableSeq {
    DurableSeq { store, log }
}

fn known_to_wire(known: BootRecord) -> Known {
    let BootRecord { node, incarnation: claim, boot: start, count, durable_seq: at } = known;
    Known { node: node.key().to_vec(), claim, start, count, kept: at.store, logged: at.log }
}

/// `None` if the node key is malformed.
fn known_from_wire(known: &Known) -> Option<BootRecord> {
    let &Known { ref node, claim: incarnation, start: boot, count, kept, logged } = known;
    let node = NodeId::from_key(node.as_slice().try_into().ok()?);
    Some(BootRecord { node, incarnation, boot, count, durable_seq: seq(kept, logged) })
}

fn rejection_to_wire(why: BootRejection) -> refusal::Why {
    match why {
        BootRejection::Unknown => refusal::Why::Forked,
        BootRejection::RolledBack => refusal::Why::Older,
        BootRejection::OriginalRunning => refusal::Why::Runs,
    }
}

fn rejection_from_wire(why: refusal::Why) -> BootRejection {
    match why {
        refusal::Why::Forked => BootRejection::Unknown,
        refusal::Why::Older => BootRejection::RolledBack,
        refusal::Why::Runs => BootRejection::OriginalRunning,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_doubles::StubBootRegistry;

    #[test]
    fn records_precede_first_message_within_group_only() {
        let mut registry = StubBootRegistry::new(7);
        registry.own.durable_seq.store = 5;
        registry.others.push(registry.own.to_record(NodeId::from_key([3; 32])));
        let registry: Arc<dyn BootVerifier> = Arc::new(registry);
        let link = || LinkBoots::new(Some(Arc::clone(&registry)), (1, 1));
        let frames = |service: Service| vec![Frame { service: service as u32, ..Frame::default() }];
        let records_sent = |link: &LinkBoots, frames| {
            let mut batch = Frames { frames, ..Frames::default() };
            link.annotate(&mut batch);
            assert_eq!(batch.kept, 5, "every batch has the sender's own numbers");
            batch.known.len()
        };
        let sender = link();
        let services = [Service::Home, Service::Replica, Service::Replica];
        assert_eq!(services.map(|service| records_sent(&sender, frames(service))), [0, 1, 0]);
        // A response names no service.
        let responder = link();
        for (request, expected) in [(Service::Spatial, 0), (Service::Log, 1)] {
            responder.report_if_within_group(&frames(request));
            assert_eq!(records_sent(&responder, vec![Frame::default()]), expected);
        }
    }
}
