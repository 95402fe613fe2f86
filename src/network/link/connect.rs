//! Link establishment: dialing, holding and accepting.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use tracing::warn;

use super::{
    LinksInner,
    connection::{self, LinkConnection},
    handshake::HandshakeError,
    handshake_io::{FrameStream, refusal_frames},
    left,
    link::{Link, LinkState},
    send_stream::{SendItem, SendStream},
};
use crate::dialer::{self, PeerStream};
use nomad_core::model::node_id::NodeId;
use nomad_ports::{
    Clock as _,
    peer_transport::{LinkEnd, LinkError},
};
use nomad_proto::link::Frames;
use nomad_security::{CertificateDer, Channel};

/// What a dial does if a link to the node is open by the time of the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DialPurpose {
    /// It gives up.
    Connect,
    Replace,
}

/// An outbound stream before its handshake.
pub(super) struct OpenStream {
    pub messages: FrameStream,
    connection: Option<LinkConnection>,
    /// The other node's certificates, if the connection is secured.
    chain: Option<Vec<CertificateDer<'static>>>,
}

impl LinksInner {
    /// See [`LinkConnector::hold`].
    pub(super) async fn hold(self: &Arc<Self>, node: NodeId) -> LinkEnd {
        let began = self.clock.monotonic();
        let mut reason: Option<String> = None;
        let mut address_changes = self.table.watch_addresses();
        loop {
            if let Some(link) = self.table.link(node) {
                let mut state = link.watch();
                let ended = state.wait_for(|state| *state != LinkState::Open).await;
                if let Ok(LinkState::Ended(why)) = ended.as_deref() {
                    self.table.remove(&link, why);
                    reason = Some(why.to_string());
                }
                continue;
            }
            if let Some(reason) = reason {
                let uptime = Some(left(self.clock.monotonic(), began));
                return LinkEnd {
                    uptime,
                    error: LinkError::Unreachable { to: node.to_string(), reason },
                };
            }
            address_changes.mark_unchanged();
            let Some(address) = self.table.address(node) else {
                return LinkEnd { uptime: None, error: self.unreachable(node) };
            };
            let opened = tokio::select! {
                biased;
                opened = self.open(&address, Some(node)) => opened,
                () = self.address_changed(&mut address_changes, node, &address) => continue,
            };
            if self.table.link(node).is_some() {
                continue;
            }
            let error = match opened {
                Err(error) => error,
                Ok(_) => {
                    let reason = "it broke right after the handshake".to_owned();
                    LinkError::Unreachable { to: node.to_string(), reason }
                }
            };
            self.table.on_connect_failed(node, &error.to_string());
            return LinkEnd { uptime: None, error };
        }
    }

    /// Waits until the node's address differs from `address`.
    async fn address_changed(
        &self,
        address_changes: &mut watch::Receiver<u64>,
        node: NodeId,
        address: &str,
    ) {
        while self.table.address(node).as_deref() == Some(address) {
            if address_changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Opens a link to `address`, unless one to that node is already open, and returns the node's
    /// id.
    pub(super) async fn open(
        self: &Arc<Self>,
        address: &str,
        expected: Option<NodeId>,
    ) -> Result<NodeId, LinkError> {
        let dial_lock = {
            let mut opening = self.opening.lock();
            // Drop locks that no dial uses.
            opening.retain(|_, dial_lock| Arc::strong_count(dial_lock) > 1);
            Arc::clone(opening.entry(address.to_owned()).or_default())
        };
        let _dial_guard = dial_lock.lock().await;
        let existing = expected.and_then(|node| self.table.link(node));
        if let Some(link) = existing.or_else(|| self.table.link_at(address))
            && expected.is_none_or(|expected| expected == link.node)
        {
            return Ok(link.node);
        }
        let opened = self.dial_in_time(address, expected, DialPurpose::Connect).await;
        let to = match expected {
            Some(node) => format!("{node} at {address}"),
            None => address.to_owned(),
        };
        match opened {
            Ok(node) => Ok(node),
            Err(HandshakeError::Crossed(node)) => {
                self.table.record_address(node, address);
                Ok(node)
            }
            Err(HandshakeError::UnknownPeer(reason)) => {
                self.log_unknown_peer(&format!("the node at {address}"), &reason);
                Err(LinkError::ForeignPeer { to, reason })
            }
            Err(HandshakeError::Refused(reason) | HandshakeError::Broken(reason)) => {
                Err(LinkError::Unreachable { to, reason })
            }
            Err(HandshakeError::Superseded { why, .. }) => {
                Err(LinkError::Unreachable { to, reason: format!("it is refused: {why}") })
            }
        }
    }

    /// Dials until the timeouts have passed or this node stops.
    pub(super) async fn dial_in_time(
        self: &Arc<Self>,
        address: &str,
        expected: Option<NodeId>,
        purpose: DialPurpose,
    ) -> Result<NodeId, HandshakeError> {
        let limit = self.options.connect_timeout + self.options.handshake_timeout;
        let late =
            HandshakeError::Broken(format!("it did not finish the handshake within {limit:?}"));
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(HandshakeError::Refused("this node is stopping".into())),
            opened = tokio::time::timeout(limit, self.dial(address, expected, purpose)) => {
                opened.unwrap_or(Err(late))
            }
        }
    }

    async fn dial(
        self: &Arc<Self>,
        address: &str,
        expected: Option<NodeId>,
        purpose: DialPurpose,
    ) -> Result<NodeId, HandshakeError> {
        let (sender, outgoing) = SendStream::new();
        let recorded = expected.and_then(|node| self.recorded_boot(node));
        let hello = self.hello_as_opener(expected);
        let message = Frames { hello: Some(hello.clone()), ..Frames::default() };
        let _ = sender.try_send(SendItem::Message(Box::new(message)));
        let OpenStream { mut messages, connection, chain } =
            self.open_stream(address, outgoing).await?;
        let target = (address, expected);
        let link = self
            .handshake_outbound(target, purpose, (hello, recorded), &mut messages, &sender)
            .await?;
        let (inner, node) = (Arc::clone(self), link.node);
        self.tasks.spawn(async move {
            let _monitor = inner.monitor_certificate(&link, chain);
            inner.run_link(link, messages, connection).await;
        });
        Ok(node)
    }

    /// Opens a stream to a peer listener. Every outbound connection of the links begins here.
    pub(super) async fn open_stream(
        &self,
        address: &str,
        outgoing: SendStream,
    ) -> Result<OpenStream, HandshakeError> {
        if let Some(dialer) = self.dialer.get() {
            let messages =
                dialer.dial(address, Box::pin(outgoing)).await.map_err(HandshakeError::Broken)?;
            return Ok(OpenStream { messages, connection: None, chain: None });
        }
        let origin = connection::origin(address).map_err(HandshakeError::Broken)?;
        let stream = self.connect(address).await?;
        let chain = dialer::peer_chain(&stream);
        let connected = connection::Connected::start(stream, &self.options).await;
        let opened =
            connected.map_err(HandshakeError::Broken)?.open(origin, outgoing, &self.options).await;
        let (connection, messages) = opened.map_err(HandshakeError::Broken)?;
        Ok(OpenStream { messages, connection: Some(connection), chain })
    }

    /// Connects to a peer listener, and logs a refusal by either side.
    async fn connect(&self, address: &str) -> Result<PeerStream, HandshakeError> {
        let security = self.security.get().map(Arc::as_ref);
        let connected = dialer::dial(address, self.options.connect_timeout, security).await;
        connected.map_err(|error| {
            let reason = error.to_string();
            if let Some(security) = security.filter(|_| error.is_refusal()) {
                security.count_refused(Channel::Link);
                if let Some(count) = self.admit_log_line(&reason) {
                    warn!(address, reason, count, "no secure link to a node can be opened");
                }
            }
            HandshakeError::Broken(reason)
        })
    }

    /// Runs the handshake on an inbound stream; `None` if it fails.
    pub(super) async fn accept(
        &self,
        messages: &mut FrameStream,
        sender: &mpsc::Sender<SendItem>,
        proven: Box<dyn FnOnce() + Send>,
    ) -> Option<Arc<Link>> {
        let limit = self.options.handshake_timeout;
        let late = HandshakeError::Broken(format!("the handshake took longer than {limit:?}"));
        let handshake = tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(HandshakeError::Refused("the node is stopping".into())),
            handshake = tokio::time::timeout(limit, self.handshake_inbound(messages, sender, proven)) => {
                handshake.unwrap_or(Err(late))
            }
        };
        let failure = match handshake {
            Ok(link) => return Some(link),
            Err(failure) => failure,
        };
        if let HandshakeError::UnknownPeer(reason) = &failure {
            self.log_unknown_peer("a node that opened a link", reason);
        }
        let _ = sender.try_send(SendItem::Message(Box::new(refusal_frames(&failure))));
        None
    }

    fn log_unknown_peer(&self, who: &str, reason: &str) {
        let line = format!("{who} is not one of ours: {reason}");
        if let Some(count) = self.admit_log_line(&line) {
            warn!(network = %self.own.network, count, "{line}");
        }
    }
}
