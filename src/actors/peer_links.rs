//! The `peer_links` supervisor and its `link:ID` actors, one per peer to which a link is
//! maintained.
//!
//! A `link:ID` actor holds its link open and reconnects with exponential backoff. Requests do not
//! pass through it. [`PeerLinks`] starts and stops the children as `membership` directs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::messages::peer_links::LinkMsg;
use nomad_core::model::{backoff, node_id::NodeId};
use nomad_ports::LinkConnector;
use nomad_runtime::{
    ActorContext, ActorSystem, Address, HandlerResult, Outcome, Worker,
    supervisor::{ChildSpec, DynamicChildren, dynamic},
    worker,
};

/// The name of the supervisor.
pub const NAME: &str = "peer_links";

/// Bounds of the reconnect backoff.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Uptime after which a link's backoff is reset.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// Has actors maintain the links to a set of peers.
pub struct PeerLinks {
    system: ActorSystem,
    name: Arc<str>,
    me: NodeId,
    links: Arc<dyn LinkConnector>,
    children: DynamicChildren,
    maintained: Mutex<BTreeMap<NodeId, MaintainedLink>>,
}

struct MaintainedLink {
    peer: String,
    link: Address<LinkMsg>,
}

impl PeerLinks {
    /// Returns the links of node `me` and the spec of the `peer_links` supervisor.
    pub fn new(
        system: &ActorSystem,
        parent: &str,
        me: NodeId,
        links: Arc<dyn LinkConnector>,
    ) -> (Arc<Self>, ChildSpec) {
        let (children, spec) = dynamic(system, NAME, parent);
        let (system, maintained) = (system.clone(), Mutex::default());
        (Arc::new(Self { system, name: NAME.into(), me, links, children, maintained }), spec)
    }

    fn start(
        &self,
        node: NodeId,
        peer: String,
        taken: &BTreeMap<NodeId, MaintainedLink>,
    ) -> MaintainedLink {
        let id = node.to_string();
        let short = format!("link:{}", id.get(id.len().saturating_sub(8)..).unwrap_or(&id));
        let is_taken = taken.values().any(|maintained| **maintained.link.name() == *short);
        let name = if is_taken { format!("link:{id}") } else { short };
        let args = LinkArgs { node, links: Arc::clone(&self.links) };
        let (link, spec) = worker::<LinkActor>(&self.system, &name, NAME, args);
        self.children.start(spec);
        MaintainedLink { peer, link }
    }

    /// Maintains links to exactly these peers, at these addresses.
    pub fn maintain(&self, mut peers: BTreeMap<NodeId, String>) {
        peers.remove(&self.me);
        let mut maintained = self.maintained.lock();
        // Update the links first: a child must find a new address there, and stopping a child must
        // not close a link that is no longer maintained.
        self.links.maintain(peers.clone());
        maintained.retain(|node, old| {
            let stays = peers.contains_key(node);
            if !stays {
                self.children.stop(old.link.name());
            }
            stays
        });
        for (node, peer) in peers {
            match maintained.get_mut(&node) {
                Some(old) if old.peer == peer => {}
                Some(old) => {
                    old.peer = peer;
                    old.link.tell(&self.name, self.system.new_context(), LinkMsg::AddressChanged);
                }
                None => {
                    let new = self.start(node, peer, &maintained);
                    maintained.insert(node, new);
                }
            }
        }
    }
}

#[derive(Clone)]
pub struct LinkArgs {
    pub node: NodeId,
    pub links: Arc<dyn LinkConnector>,
}

/// Maintains the link to one peer.
pub struct LinkActor {
    args: LinkArgs,
    /// The id and task of the current attempt; `None` during the backoff. The task, and the link
    /// with it, ends with this actor.
    attempt: Option<(u64, AbortOnDropHandle<()>)>,
    /// The attempts since the link was last stable, or got another address.
    failures: u32,
}

impl LinkActor {
    fn connect(&mut self, cx: &ActorContext<'_, LinkMsg>) {
        let attempt_id = cx.system.entropy.next_u64();
        let held = self.args.links.hold(self.args.node);
        let ended = held.map(move |end| LinkMsg::Ended { attempt: attempt_id, end });
        let task = cx.pipe_to_self(cx.system.new_context(), ended);
        self.attempt = Some((attempt_id, AbortOnDropHandle::new(task)));
    }
}

impl Worker for LinkActor {
    type Msg = LinkMsg;
    type Args = LinkArgs;

    fn start(args: &LinkArgs, cx: &ActorContext<'_, LinkMsg>) -> Result<Self, String> {
        let mut link = Self { args: args.clone(), attempt: None, failures: 0 };
        link.connect(cx);
        Ok(link)
    }

    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        match message {
            LinkMsg::Connect | LinkMsg::AddressChanged if self.attempt.is_some() => {
                Ok(Outcome::Done("already connecting or connected"))
            }
            LinkMsg::Connect => {
                self.connect(cx);
                Ok(Outcome::Done("connecting"))
            }
            LinkMsg::AddressChanged => {
                self.failures = 0;
                self.connect(cx);
                Ok(Outcome::Done("connecting to the new address"))
            }
            LinkMsg::Ended { attempt, .. }
                if self.attempt.as_ref().is_none_or(|(attempt_id, _)| *attempt_id != attempt) =>
            {
                Ok(Outcome::Dropped("result of an earlier attempt"))
            }
            LinkMsg::Ended { end, .. } => {
                self.attempt = None;
                if end.uptime.is_some_and(|uptime| uptime >= STABLE_AFTER) {
                    self.failures = 0;
                }
                let [first_us, most_us] =
                    [BACKOFF_MIN, BACKOFF_MAX / 2].map(|it| it.as_micros() as u64);
                let delay_us = backoff::exponential(first_us, self.failures, most_us);
                self.failures = self.failures.saturating_add(1);
                // The jitter keeps links from reconnecting all at once.
                let delay_us = delay_us + cx.system.entropy.next_u64() % delay_us;
                cx.tick_after(Duration::from_micros(delay_us), LinkMsg::Connect);
                Ok(Outcome::Done("backing off"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::future::BoxFuture;
    use nomad_ports::{
        PeerTransport,
        peer_transport::{LinkEnd, LinkError, Service},
    };
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use nomad_core::model::trace::TraceContext;
    use nomad_runtime::{
        supervisor::RootSupervisor,
        testing::{start_tree, test_system},
    };

    /// A connection attempt that the test can end, or observe being dropped.
    struct Attempt {
        node: NodeId,
        at: tokio::time::Instant,
        end: oneshot::Sender<LinkEnd>,
    }

    impl Attempt {
        fn end(self, uptime: Option<Duration>) {
            let reason = "ended by the test".to_owned();
            let error = LinkError::Unreachable { to: self.node.to_string(), reason };
            self.end.send(LinkEnd { uptime, error }).expect("the attempt is still running");
        }
    }

    /// Reports connection attempts without making links.
    struct FakeLinks {
        seen: mpsc::Sender<Attempt>,
        maintained: Mutex<BTreeMap<NodeId, String>>,
    }

    impl LinkConnector for FakeLinks {
        #[expect(clippy::disallowed_methods, reason = "tokio's clock, which is paused here")]
        fn hold(&self, node: NodeId) -> BoxFuture<'static, LinkEnd> {
            let (end, ended) = oneshot::channel();
            let at = tokio::time::Instant::now();
            assert!(
                self.seen.try_send(Attempt { node, at, end }).is_ok(),
                "the channel has capacity"
            );
            async move { ended.await.expect("the test ends the attempt") }.boxed()
        }
    }

    impl PeerTransport for FakeLinks {
        fn is_connected(&self, node: NodeId) -> bool {
            self.maintained.lock().contains_key(&node)
        }

        fn maintain(&self, peers: BTreeMap<NodeId, String>) {
            *self.maintained.lock() = peers;
        }

        fn ask(
            &self,
            to: NodeId,
            _: Service,
            _: TraceContext,
            body: Bytes,
            _: Duration,
        ) -> BoxFuture<'static, Result<Bytes, LinkError>> {
            let is_maintained = self.maintained.lock().contains_key(&to);
            let broken = LinkError::Broken { to: to.to_string() };
            async move { if is_maintained { Ok(body) } else { Err(broken) } }.boxed()
        }

        fn tell(&self, _: NodeId, _: Service, _: TraceContext, _: Bytes) -> Result<(), LinkError> {
            Ok(())
        }

        fn ask_address(
            &self,
            _: String,
            _: Service,
            _: TraceContext,
            body: Bytes,
            _: Duration,
        ) -> BoxFuture<'static, Result<(NodeId, Bytes), LinkError>> {
            async move { Ok((node(9), body)) }.boxed()
        }
    }

    fn node(n: u8) -> NodeId {
        NodeId::from_key([n; 32])
    }

    struct Harness {
        system: ActorSystem,
        links: Arc<PeerLinks>,
        seen: mpsc::Receiver<Attempt>,
        root: RootSupervisor,
    }

    impl Harness {
        async fn start() -> Self {
            let (system, (seen, held)) = (test_system(), mpsc::channel(1_000));
            let fake = Arc::new(FakeLinks { seen, maintained: Mutex::default() });
            let (links, spec) = PeerLinks::new(&system, "group", node(0), fake);
            let root = start_tree(&system, "group", vec![spec]).await;
            Self { system, links, seen: held, root }
        }

        fn maintain(&self, peers: &[(u8, &str)]) {
            let peers = peers.iter().map(|(n, address)| (node(*n), (*address).to_owned()));
            self.links.maintain(peers.collect());
        }

        async fn next_attempt(&mut self) -> Attempt {
            let held = tokio::time::timeout(Duration::from_secs(60), self.seen.recv());
            held.await.expect("in time").expect("a connection attempt")
        }

        fn names(&self) -> Vec<String> {
            let actors = self.system.registry.read().into_iter();
            let links = actors.filter(|actor| actor.name.starts_with("link:"));
            links.map(|actor| actor.name.to_string()).collect()
        }
    }

    fn name(n: u8) -> String {
        let id = node(n).to_string();
        format!("link:{}", &id[id.len() - 8..])
    }

    #[tokio::test(start_paused = true)]
    async fn one_child_runs_per_maintained_peer() {
        let mut harness = Harness::start().await;
        harness.maintain(&[(0, "self"), (1, "a"), (2, "b")]);
        let (one, two) = (harness.next_attempt().await, harness.next_attempt().await);
        assert_eq!((one.node, two.node), (node(1), node(2)));
        let mut names = vec![name(1), name(2)];
        names.sort();
        assert_eq!(harness.names(), names);
        harness.maintain(&[(2, "b"), (3, "c")]);
        let mut one = one;
        one.end.closed().await;
        assert_eq!(harness.next_attempt().await.node, node(3));
        assert!(!two.end.is_closed(), "a link that is still maintained stays open");
        let (trace, body) = (TraceContext::default(), Bytes::from_static(b"x"));
        let ask =
            |n| harness.links.links.ask(node(n), Service::Log, trace, body.clone(), STABLE_AFTER);
        assert!(ask(2).await.is_ok() && ask(1).await.is_err());
        harness.root.stop().await;
        assert!(two.end.is_closed(), "it ends with the tree");
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_grows_and_resets_after_stable_link() {
        let mut harness = Harness::start().await;
        harness.maintain(&[(1, "a")]);
        let mut last = harness.next_attempt().await;
        let mut backoff = Vec::new();
        for n in 0..14 {
            let at = last.at;
            // A link that breaks immediately counts as a failed attempt.
            last.end((n % 2 == 0).then_some(Duration::from_millis(1)));
            last = harness.next_attempt().await;
            backoff.push(last.at - at);
        }
        let slack = Duration::from_millis(2);
        assert!(backoff[0] < 2 * BACKOFF_MIN + slack, "{backoff:?}");
        assert!(backoff.iter().all(|delay| *delay <= BACKOFF_MAX + slack), "{backoff:?}");
        assert!(backoff[10..].iter().all(|delay| *delay >= BACKOFF_MAX / 2), "{backoff:?}");
        let at = last.at;
        last.end(Some(STABLE_AFTER));
        assert!(harness.next_attempt().await.at - at < 2 * BACKOFF_MIN + slack);
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn address_change_skips_backoff_and_preserves_live_link() {
        let mut harness = Harness::start().await;
        harness.maintain(&[(1, "a")]);
        let mut last = harness.next_attempt().await;
        for _ in 0..10 {
            last.end(None);
            last = harness.next_attempt().await;
        }
        last.end(None);
        tokio::time::sleep(Duration::from_millis(1)).await;
        harness.maintain(&[(1, "a")]);
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(harness.seen.try_recv().is_err(), "an unchanged address does not skip the backoff");
        harness.maintain(&[(1, "b")]);
        tokio::time::sleep(Duration::from_millis(1)).await;
        let held = harness.seen.try_recv().expect("reconnects immediately");
        harness.maintain(&[(1, "c")]);
        tokio::time::sleep(2 * BACKOFF_MAX).await;
        assert!(harness.seen.try_recv().is_err() && !held.end.is_closed());
        harness.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn killed_child_drops_link_and_reconnects() {
        let mut harness = Harness::start().await;
        harness.maintain(&[(1, "a"), (2, "b")]);
        let (mut one, two) = (harness.next_attempt().await, harness.next_attempt().await);
        assert!(harness.system.registry.kill(&name(1)));
        one.end.closed().await;
        assert_eq!(harness.next_attempt().await.node, node(1));
        assert!(!two.end.is_closed());
        assert!(harness.system.registry.kill(NAME));
        let mut back = [harness.next_attempt().await.node, harness.next_attempt().await.node];
        back.sort();
        assert_eq!(back, [node(1), node(2)]);
        assert!(two.end.is_closed());
        harness.root.stop().await;
    }
}
