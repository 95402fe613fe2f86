//! Tests of discovery, failover and authentication between groups in one process.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use futures::{FutureExt as _, future::BoxFuture};
use libp2p_identity::ed25519::{Keypair, SecretKey};
use nomad_core::{
    group::{
        advert::{GroupAdvert, Seeker, Whereabouts},
        advert_cache::ReceivedAdvert,
        credentials::{GroupCredentials, certificate_payload},
        group_name,
        table::{MemberEntry, TableCommand},
        view::{Founder, View},
    },
    home::holder_message::HomeClaim,
    world::Position,
};
use nomad_doubles::{MemoryLinks, MemoryNetwork};
use nomad_ports::overlay::{OverlaySources, OverlayState};

use super::*;
use crate::group_view::ViewCell;
use nomad_runtime::{RequestContext, testing::test_system};

/// Echoes a request with the responding node's number, and counts the requests.
struct Echo(u8, Arc<AtomicU32>);

impl GroupService for Echo {
    type Request = String;
    type Response = (u8, String);

    async fn serve(
        &self,
        from: GroupName,
        _: RequestContext,
        request: String,
    ) -> Result<(u8, String), String> {
        assert_eq!(*from, *group(1));
        self.1.fetch_add(1, Relaxed);
        match request.as_str() {
            "never" => std::future::pending().await,
            _ => Ok((self.0, request)),
        }
    }
}

#[derive(Default)]
struct FakeOverlay {
    whereabouts: Mutex<Vec<Whereabouts>>,
}

impl Overlay for FakeOverlay {
    fn announce(&self, _: Option<GroupAdvert>, _: Option<&GroupCredentials>) {}

    fn seek(&self, _: Option<Seeker>) {}

    fn announce_whereabouts(&self, _: Option<Whereabouts>) {}

    fn find(
        &self,
        _: Position,
        _: Duration,
        _: Box<dyn Fn(&FoundGroups) -> bool + Send>,
    ) -> BoxFuture<'static, FoundGroups> {
        let whereabouts = self.whereabouts.lock().clone();
        let found = FoundGroups { whereabouts, ..FoundGroups::default() };
        futures::future::ready(found).boxed()
    }

    fn adverts(&self) -> Vec<ReceivedAdvert> {
        Vec::new()
    }

    fn known(&self, _: Position) -> Vec<GroupAdvert> {
        Vec::new()
    }

    fn unpublished(&self) -> Vec<HomeClaim> {
        Vec::new()
    }

    fn advert_changes(&self) -> watch::Receiver<u64> {
        watch::channel(0).1
    }

    fn state(&self) -> OverlayState {
        OverlayState::default()
    }

    fn sources(&self) -> OverlaySources {
        OverlaySources::Addresses
    }
}

fn key(secret: u8) -> Keypair {
    Keypair::from(SecretKey::try_from_bytes([secret; 32]).unwrap())
}

fn node(secret: u8) -> NodeId {
    NodeId::from_key(key(secret).public().to_bytes())
}

fn address(secret: u8) -> String {
    format!("n{secret}:1")
}

/// Returns the name of the group that `founder` founded.
fn group(founder: u8) -> GroupName {
    group_name(&node(founder), 1).into()
}

fn founder(secret: u8) -> Founder {
    let mut founder = Founder::example(secret);
    (founder.this.node, founder.this.peer) = (node(secret), address(secret));
    founder
}

fn credentials(by: u8) -> GroupCredentials {
    let public = key(by + 100).public().to_bytes();
    let signature = key(by).sign(&certificate_payload(&group(by), &public));
    GroupCredentials { founder: node(by), incarnation: 1, secret: [by + 100; 32], signature }
}

/// Returns node `secret`'s view of the group founded by `of`, whose members are `of` and `beside`.
fn local_group(secret: u8, of: u8, beside: u8, credentials: GroupCredentials) -> LocalGroup {
    let mut view = View::founded(group(of).to_string(), &founder(of));
    if beside != of {
        let entry = MemberEntry { member: founder(beside).this, incarnation: 1, permanent: false };
        let table = Arc::make_mut(view.table.as_mut().unwrap());
        table.apply(&TableCommand::Change { add: vec![entry], remove: Vec::new() });
    }
    view.this = founder(secret).this;
    let log = LogState { credentials: Some(Arc::new(credentials)), ..LogState::default() };
    LocalGroup { view: ViewCell::new(view), log: watch::channel(log).1 }
}

/// Node 1 has its own group and calls the group of nodes 2 and 3, which is not advertised.
struct Harness {
    network: MemoryNetwork,
    overlay: Arc<FakeOverlay>,
    links: Vec<Arc<MemoryLinks>>,
    request_count: Arc<AtomicU32>,
    client: GroupClient,
}

impl Harness {
    fn new() -> Self {
        let (network, overlay) = (MemoryNetwork::new(), Arc::<FakeOverlay>::default());
        let (links, _) = network.join(node(1), &address(1));
        let client = GroupClient::new(
            test_system(),
            local_group(1, 1, 1, credentials(1)),
            links.clone(),
            overlay.clone(),
        );
        let request_count = Arc::default();
        let mut harness = Self { network, overlay, links: vec![links], request_count, client };
        harness.add(2, local_group(2, 2, 3, credentials(2)));
        harness.add(3, local_group(3, 2, 3, credentials(2)));
        harness
    }

    fn add(&mut self, secret: u8, local_group: LocalGroup) {
        let (links, _) = self.network.join(node(secret), &address(secret));
        let echo = Echo(secret, Arc::clone(&self.request_count));
        links.serve(Service::Home, Arc::new(GroupRpcHandler::new(local_group, echo)));
        self.links.push(links);
    }

    /// Announces a node on the overlay as a member of the called group.
    fn announce(&self, secret: u8) {
        let (node, peer) = (node(secret), address(secret));
        let entry = Whereabouts { node, peer, group: group(2).to_string(), label: None };
        self.overlay.whereabouts.lock().push(entry);
    }

    /// Returns the number of the node that responded.
    async fn ask(&self, request: &str) -> Result<u8, GroupCallError> {
        let request = request.to_owned();
        let response: (u8, String) =
            self.client.ask(RequestContext::default(), &group(2), &request).await?;
        assert_eq!(response.1, request);
        Ok(response.0)
    }

    async fn is_unreachable(&self) -> bool {
        matches!(self.ask("x").await, Err(GroupCallError::Unreachable(_)))
    }
}

#[tokio::test(start_paused = true)]
async fn client_discovers_group_and_fails_over() {
    let harness = Harness::new();
    assert!(harness.is_unreachable().await, "no contact is known yet");
    harness.announce(2);
    assert_eq!(harness.ask("x").await, Ok(2));
    // The first member's proof listed the second.
    harness.overlay.whereabouts.lock().clear();
    harness.network.kill(node(2));
    assert_eq!(harness.ask("x").await, Ok(3));
    harness.network.kill(node(3));
    assert!(harness.is_unreachable().await);
}

#[tokio::test(start_paused = true)]
async fn request_with_unknown_outcome_is_not_retried() {
    let harness = Harness::new();
    harness.announce(2);
    let asked = harness.ask("never").await;
    assert!(matches!(asked, Err(GroupCallError::NoResponse(_))), "{asked:?}");
    assert_eq!(harness.request_count.load(Relaxed), 1);
    assert_eq!(harness.ask("x").await, Ok(3), "the unresponsive member is tried last");
}

#[tokio::test(start_paused = true)]
async fn member_that_has_failed_is_not_preferred_again() {
    let harness = Harness::new();
    harness.announce(2);
    assert!(harness.ask("never").await.is_err());
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    assert_eq!(harness.ask("x").await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn restarted_member_triggers_new_handshake() {
    let mut harness = Harness::new();
    harness.announce(2);
    assert_eq!(harness.ask("x").await, Ok(2));
    harness.add(2, local_group(2, 2, 3, credentials(2)));
    assert_eq!(harness.ask("x").await, Ok(2));
    assert_eq!(harness.request_count.load(Relaxed), 2, "each request was executed once");
}

#[tokio::test(start_paused = true)]
async fn invalid_membership_proof_is_rejected() {
    let mut harness = Harness::new();
    // Node 4 poses as a member, but has another group's key.
    harness.add(4, local_group(4, 2, 4, credentials(4)));
    harness.announce(4);
    assert!(harness.is_unreachable().await);
    harness.announce(3);
    assert_eq!(harness.ask("x").await, Ok(3));
    // A caller that cannot prove its membership is rejected too.
    let mut harness = Harness::new();
    harness.announce(3);
    harness.client.own = local_group(1, 1, 1, credentials(4));
    assert!(harness.is_unreachable().await);
}

/// Echoes a request as node 2, which switches to another group before it responds.
struct Migrating<const IS_READ_ONLY: bool>(GroupView);

impl<const IS_READ_ONLY: bool> GroupService for Migrating<IS_READ_ONLY> {
    type Request = String;
    type Response = (u8, String);

    const IS_READ_ONLY: bool = IS_READ_ONLY;

    async fn serve(
        &self,
        _: GroupName,
        _: RequestContext,
        request: String,
    ) -> Result<(u8, String), String> {
        self.0.publish(View::clone(&local_group(2, 4, 2, credentials(4)).view.load()));
        Ok((2, request))
    }
}

/// Sends a request to node 2 as it migrates, and returns the number of the node that responded.
async fn ask_migrating_member<const IS_READ_ONLY: bool>() -> Result<u8, GroupCallError> {
    let harness = Harness::new();
    let own = local_group(2, 2, 3, credentials(2));
    let service = Migrating::<IS_READ_ONLY>(own.view.clone());
    let (links, _) = harness.network.join(node(2), &address(2));
    links.serve(Service::Home, Arc::new(GroupRpcHandler::new(own, service)));
    harness.announce(2);
    harness.ask("x").await
}

#[tokio::test(start_paused = true)]
async fn only_reads_are_repeated_after_member_migrates() {
    assert_eq!(ask_migrating_member::<true>().await, Ok(3));
    assert_eq!(ask_migrating_member::<false>().await, Ok(2));
}
