//! A scripted peer on an in-memory stream, free to follow or violate the handshake.

use super::*;
use nomad_proto::link::{Frame, Hello, Proof, frame::Kind};

/// A node's links without a listener.
pub(super) fn unbound_links(
    options: LinkOptions,
) -> (Arc<Links>, Arc<Echo>, mpsc::Receiver<LinkEvent>) {
    let (sink, events) = mpsc::channel(4_096);
    let sink: LinkSink = Arc::new(move |event| {
        let sent = sink.try_send(event);
        assert!(
            !matches!(sent, Err(mpsc::error::TrySendError::Full(_))),
            "the event channel is full"
        );
    });
    let clock = GroupClock::new(Arc::new(PausedClock::new()), Skew::default());
    let key = Keypair::generate_ed25519();
    let links = Links::new(key, options, clock, Arc::new(OsEntropy), sink).unwrap();
    let echo = Arc::new(Echo::default());
    links.serve(Service::Log, echo.clone());
    (links, echo, events)
}

/// Reads tokio's clock, which a test may have paused.
struct PausedClock(tokio::time::Instant);

impl PausedClock {
    #[expect(clippy::disallowed_methods, reason = "the test's clock is tokio's, which it drives")]
    fn new() -> Self {
        Self(tokio::time::Instant::now())
    }
}

impl Clock for PausedClock {
    fn wall(&self) -> nomad_core::model::time::UnixMs {
        nomad_core::model::time::UnixMs(1_700_000_000_000 + self.0.elapsed().as_millis() as u64)
    }

    fn monotonic(&self) -> MonotonicUs {
        MonotonicUs(1_000_000 + self.0.elapsed().as_micros() as u64)
    }
}

/// The remote end of a stream to a node's links.
pub(super) struct FakePeer {
    pub(super) own: LinkIdentity,
    pub(super) to: mpsc::Sender<Result<Frames, String>>,
    pub(super) from: BoxStream<'static, Frames>,
    pub(super) is_proven: Arc<std::sync::atomic::AtomicBool>,
}

impl FakePeer {
    pub(super) fn new(links: &Links) -> Self {
        Self::with_key(links, Keypair::generate_ed25519())
    }

    pub(super) fn with_key(links: &Links, key: Keypair) -> Self {
        let (to, messages) = mpsc::channel(64);
        let messages = tokio_stream::wrappers::ReceiverStream::new(messages).boxed();
        let is_proven = Arc::new(std::sync::atomic::AtomicBool::new(false));
        let proven = Arc::clone(&is_proven);
        let from = links.accept(messages, Box::new(move || proven.store(true, SeqCst)));
        let public = key.public().try_into_ed25519().unwrap().to_bytes();
        let network = "test".to_owned();
        let name = "played".to_owned();
        let own = LinkIdentity {
            node: NodeId::from_key(public),
            key,
            network,
            name,
            process_nonce: 1,
            required_version: 0.into(),
        };
        Self { own, to, from, is_proven }
    }

    pub(super) async fn send(&self, message: Frames) {
        let _ = self.to.send(Ok(message)).await;
    }

    /// The next message, skipping heartbeats; `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> Option<Frames> {
        loop {
            let message = with_timeout("a message", self.from.next()).await;
            let is_heartbeat =
                |message: &Frames| message.beat.is_some() && message.frames.is_empty();
            if !message.as_ref().is_some_and(is_heartbeat) {
                return message;
            }
        }
    }

    pub(super) async fn refused(&mut self) -> (Reason, String) {
        let refusal = self.next().await.expect("a refusal").refusal.expect("a refusal");
        assert!(self.next().await.is_none(), "the end");
        (refusal.reason(), refusal.detail)
    }

    /// Exchanges hellos.
    pub(super) async fn greet(&mut self) -> (Hello, Hello) {
        let hello = self.own.hello(&OsEntropy, None, 1);
        self.send(Frames { hello: Some(hello.clone()), ..Frames::default() }).await;
        let response = self.next().await.unwrap();
        (hello, response.hello.expect("a hello"))
    }

    pub(super) async fn prove(&mut self, proof: Proof) {
        self.send(Frames { proof: Some(proof), ..Frames::default() }).await;
    }

    /// The whole handshake.
    pub(super) async fn link(&mut self) {
        let (ours, theirs) = self.greet().await;
        let proof = self.own.prove(handshake::OPENER, &ours, &theirs).unwrap();
        self.prove(proof).await;
        self.next().await.unwrap().welcome.expect("a welcome");
    }

    pub(super) async fn frames(&self, frames: Vec<Frame>) {
        self.send(Frames { frames, ..Frames::default() }).await;
    }

    /// Receives at least `count` frames.
    pub(super) async fn take(&mut self, count: usize) -> Vec<Frame> {
        let mut frames = Vec::new();
        while frames.len() < count {
            frames.extend(self.next().await.expect("frames").frames);
        }
        frames
    }
}

pub(super) fn request(id: u64, body: &'static [u8], limit_ms: u32) -> Frame {
    Frame {
        kind: Kind::Request.into(),
        id,
        service: Service::Log as u32,
        limit_ms,
        body: Bytes::from_static(body),
        ..Frame::default()
    }
}
