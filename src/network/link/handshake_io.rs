//! Runs either side of the handshake over a stream, up to insertion into the link table.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use futures::{StreamExt as _, stream::BoxStream};
use tokio::sync::mpsc;

use super::{
    LinksInner,
    boot_check::{self, BootId, LinkBoots},
    connect::DialPurpose,
    handshake::{self, HandshakeError, HandshakeSide},
    link::{Link, LinkOrigin},
    send_stream::SendItem,
    table::LinkAdmission,
};
use nomad_core::{boot::BootRecord, model::node_id::NodeId};
use nomad_proto::link::{Frames, Hello, Welcome, refusal::Reason};

/// The messages of a stream.
pub(super) type FrameStream = BoxStream<'static, Result<Frames, String>>;

async fn next(messages: &mut FrameStream) -> Result<Frames, HandshakeError> {
    match messages.next().await {
        Some(Ok(frames)) => Ok(frames),
        Some(Err(reason)) => Err(HandshakeError::Broken(reason)),
        None => Err(HandshakeError::Broken("it closed the stream in the handshake".into())),
    }
}

/// Queues a handshake message. The queue is longer than a handshake, so it is never full.
fn send(sender: &mpsc::Sender<SendItem>, message: Frames) -> Result<(), HandshakeError> {
    let closed = |_| HandshakeError::Broken("the stream was closed in the handshake".into());
    sender.try_send(SendItem::Message(Box::new(message))).map_err(closed)
}

fn missing(what: &str) -> HandshakeError {
    HandshakeError::Broken(format!("it did not send the handshake's {what}"))
}

impl LinksInner {
    /// Assigns the next link number and builds the opener's hello.
    pub(super) fn hello_as_opener(&self, expected: Option<NodeId>) -> Hello {
        let opened = self.opened.fetch_add(1, SeqCst) + 1;
        self.own.hello(&*self.entropy, expected, opened)
    }

    /// The opener's side of the handshake, after its hello was sent. The returned link is in the
    /// table, or already replaced.
    pub(super) async fn handshake_outbound(
        &self,
        (address, expected): (&str, Option<NodeId>),
        purpose: DialPurpose,
        (hello, recorded): (Hello, Option<BootRecord>),
        messages: &mut FrameStream,
        sender: &mpsc::Sender<SendItem>,
    ) -> Result<Arc<Link>, HandshakeError> {
        let response = next(messages).await?;
        if let Some(refusal) = &response.refusal {
            return Err(handshake::refusal_error(refusal, expected));
        }
        let (Some(theirs), Some(proof)) = (response.hello, response.proof) else {
            return Err(missing("response"));
        };
        let node = self.own.check(&theirs, expected)?;
        let signer = (HandshakeSide::Acceptor, response.start.as_ref());
        handshake::verify(node, &proof, signer, &hello, &theirs)?;
        if node == self.own.node {
            let boot = self.own_boot();
            let proof = self.own.prove((HandshakeSide::Opener, boot.as_ref()), &hello, &theirs)?;
            send(sender, Frames { proof: Some(proof), start: boot.clone(), ..Frames::default() })?;
            // As below: wait until the peer has read the proof.
            let _ = next(messages).await;
            return Err(self.on_clone_detected(boot, response.start));
        }
        if purpose == DialPurpose::Connect && self.table.link(node).is_some() {
            // The peer has opened a link meanwhile, or is known under another address. No proof is
            // sent, so nothing is replaced.
            return Err(HandshakeError::Crossed(node));
        }
        let checked = self.check_boot(node, response.start, recorded).await;
        let boot = self.own_boot();
        let proof =
            Some(self.own.prove((HandshakeSide::Opener, boot.as_ref()), &hello, &theirs)?);
        // A refusal also needs a proof, because it may fence the peer.
        let refusal = checked.as_ref().err().and_then(|failure| refusal_frames(failure).refusal);
        let boot_id = boot.as_ref().map(|boot| (boot.claim, boot.start));
        send(sender, Frames { proof, start: boot, refusal, ..Frames::default() })?;
        if checked.is_err() {
            // The peer responds once it has read the refusal. Closing the stream earlier could
            // discard it.
            let _ = next(messages).await;
        }
        let their_boot = checked?;
        let response = next(messages).await?;
        if let Some(refusal) = &response.refusal {
            self.on_refused(node, refusal);
            return Err(handshake::refusal_error(refusal, Some(node)));
        }
        response.welcome.ok_or_else(|| missing("welcome"))?;
        self.on_boot_acknowledged(node, boot_id);
        let origin = LinkOrigin {
            opener: self.own.node,
            acceptor: node,
            opened: hello.opened,
            acceptor_opened: theirs.opened,
            process_nonce: theirs.incarnation,
            wire_version: handshake::wire_version(&theirs)?,
        };
        let link = self.new_link((node, their_boot), origin, Some(address.to_owned()));
        match self.table.insert(&link) {
            LinkAdmission::Admitted => {}
            // The peer considers this link open, so serve it until both sides agree on which one
            // stays.
            LinkAdmission::Crossed => link.replace(),
            LinkAdmission::Full => return Err(self.too_many()),
        }
        self.table.set_name(node, &theirs.name);
        let _ = sender.try_send(SendItem::Link(Arc::clone(&link)));
        Ok(link)
    }

    /// The acceptor's side of the handshake. The returned link is in the table.
    pub(super) async fn handshake_inbound(
        &self,
        messages: &mut FrameStream,
        sender: &mpsc::Sender<SendItem>,
        proven: Box<dyn FnOnce() + Send>,
    ) -> Result<Arc<Link>, HandshakeError> {
        let theirs = next(messages).await?.hello.ok_or_else(|| missing("hello"))?;
        let node = self.own.check(&theirs, None)?;
        self.own.check_expected(&theirs)?;
        let recorded = self.recorded_boot(node);
        let ours = self.own.hello(&*self.entropy, Some(node), self.opened.load(SeqCst));
        let boot = self.own_boot();
        let signer = (HandshakeSide::Acceptor, boot.as_ref());
        let proof = Some(self.own.prove(signer, &theirs, &ours)?);
        let boot_id = boot.as_ref().map(|boot| (boot.claim, boot.start));
        let own_boot = boot.clone();
        send(
            sender,
            Frames { hello: Some(ours.clone()), proof, start: boot, ..Frames::default() },
        )?;
        let response = next(messages).await?;
        let proof = response.proof.ok_or_else(|| missing("proof"))?;
        let signer = (HandshakeSide::Opener, response.start.as_ref());
        handshake::verify(node, &proof, signer, &theirs, &ours)?;
        proven();
        if node == self.own.node {
            return Err(self.on_clone_detected(own_boot, response.start));
        }
        if let Some(refusal) = &response.refusal {
            self.on_refused(node, refusal);
            return Err(handshake::refusal_error(refusal, Some(node)));
        }
        self.on_boot_acknowledged(node, boot_id);
        let their_boot = self.check_boot(node, response.start, recorded).await?;
        let origin = LinkOrigin {
            opener: node,
            acceptor: self.own.node,
            opened: theirs.opened,
            acceptor_opened: ours.opened,
            process_nonce: theirs.incarnation,
            wire_version: handshake::wire_version(&theirs)?,
        };
        let link = self.new_link((node, their_boot), origin, None);
        match self.table.insert(&link) {
            LinkAdmission::Admitted => {}
            LinkAdmission::Crossed => return Err(HandshakeError::Crossed(node)),
            LinkAdmission::Full => return Err(self.too_many()),
        }
        self.table.set_name(node, &theirs.name);
        // No await from here on: a link in the table must reach its read loop.
        let welcome = Some(Welcome {});
        let _ = send(sender, Frames { welcome, ..Frames::default() });
        let _ = sender.try_send(SendItem::Link(Arc::clone(&link)));
        Ok(link)
    }

    fn new_link(
        &self,
        (node, boot): (NodeId, BootId),
        origin: LinkOrigin,
        address: Option<String>,
    ) -> Arc<Link> {
        let (counters, options) = (self.table.counters(node), Arc::clone(&self.options));
        let starts = LinkBoots::new(self.boots.get().cloned(), boot);
        Link::new(node, origin, address, counters, options, Arc::clone(&self.clock), starts)
    }

    fn too_many(&self) -> HandshakeError {
        let max = self.options.guests_max;
        HandshakeError::Refused(format!("there are {max} links to nodes outside the group already"))
    }
}

/// The refusal that reports a failed handshake to the peer.
pub(super) fn refusal_frames(failure: &HandshakeError) -> Frames {
    match failure {
        HandshakeError::UnknownPeer(text) => handshake::refusal(Reason::Stranger, text),
        HandshakeError::Crossed(_) => handshake::refusal(Reason::Crossed, "another link is open"),
        HandshakeError::Refused(text) => handshake::refusal(Reason::Full, text),
        HandshakeError::Superseded { known, why } => boot_check::refusal(*known, *why),
        HandshakeError::Broken(text) => handshake::refusal(Reason::Unknown, text),
    }
}
