//! A group's `revocations` actors, on in-memory links and paused time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use super::*;
use crate::{
    group_view::ViewCell,
    replicated_set::SetActor,
    rpc::handler::RpcHandler,
    test_group::{advance, member_view, node, until},
};
use nomad_core::{
    group::view::Founder, model::time::UnixMs, replicated_set::Receipt, revocation::Revoked,
};
use nomad_doubles::MemoryNetwork;
use nomad_ports::{PeerTransport as _, peer_transport::Service};
use nomad_runtime::{
    Address, RequestContext, supervisor::RootSupervisor, testing::test_system, worker,
};

struct Member {
    actor: Address<RevocationsMsg>,
    store: Arc<RevocationStore>,
    is_current: watch::Receiver<bool>,
    is_disk_broken: Arc<AtomicBool>,
    _root: RootSupervisor,
}

impl Member {
    /// Starts one of three members, with a list from its disk.
    async fn start(network: &MemoryNetwork, key: u8, list: Revocations) -> Self {
        let (system, this) = (test_system(), |key| Founder::example(key).this);
        let (links, _) = network.join(node(key), &this(key).peer);
        let others = (1..=3).filter(|other| *other != key).map(this);
        links.maintain(others.map(|member| (member.node, member.peer)).collect());
        let is_disk_broken = Arc::new(AtomicBool::new(false));
        let is_broken = Arc::clone(&is_disk_broken);
        let write = move |_: &Revocations| match is_broken.load(SeqCst) {
            true => Err(io::Error::other("broken")),
            false => Ok(()),
        };
        let store = RevocationStore::new(RevocationSender::new(Arc::new(list)), Box::new(write));
        let client = PeerClient {
            system: system.clone(),
            view: ViewCell::new(member_view(key, 3, 3)),
            transport: links.clone(),
            remote: None,
        };
        let (sender, is_current) = watch::channel(false);
        let host = RevocationHost {
            client,
            store: Arc::clone(&store),
            is_enabled: true,
            is_current: sender,
        };
        let (actor, spec) =
            worker::<SetActor<RevocationHost>>(&system, "revocations", "node", host);
        let handler = RpcHandler::new(system.clone(), actor.clone());
        links.serve(Service::Revocations, Arc::new(handler));
        let _root = RootSupervisor::start(&system, "node", vec![spec]).await.unwrap();
        Self { actor, store, is_current, is_disk_broken, _root }
    }

    /// Returns the number of members that have stored the revocation.
    async fn revoke(&self, subject: &str) -> u32 {
        let entries = vec![(Revoked::Subject(subject.to_owned()), UnixMs(1))];
        let make = |reply| RevocationsMsg::Synchronize { entries, reply };
        let receipt = self.actor.ask(&"test".into(), RequestContext::default(), make).await;
        let Receipt { nodes, members } = receipt.unwrap();
        assert_eq!(members, 3);
        nodes
    }

    fn refuses(&self, subject: &str) -> bool {
        self.store.current().is_revoked_subject(subject, UnixMs(0))
    }
}

async fn group(network: &MemoryNetwork) -> [Member; 3] {
    let start = |key| Member::start(network, key, Revocations::default());
    let members = [start(1).await, start(2).await, start(3).await];
    advance(Duration::from_millis(100)).await;
    members
}

#[tokio::test(start_paused = true)]
async fn both_sides_of_a_partition_get_all_revocations_when_it_heals() {
    let network = MemoryNetwork::new();
    let members = group(&network).await;
    let [first, _, third] = &members;
    assert_eq!(first.revoke("early").await, 3);
    assert!(members.iter().all(|member| member.refuses("early")));

    network.partition(&[&[node(1), node(2)], &[node(3)]]);
    assert_eq!(first.revoke("a").await, 2);
    assert_eq!(third.revoke("b").await, 1);
    assert!(third.refuses("b") && !third.refuses("a"));

    network.heal_all();
    let has_all = || members.iter().all(|member| member.refuses("a") && member.refuses("b"));
    until("the lists are equal", Duration::from_secs(60), has_all).await;
}

#[tokio::test(start_paused = true)]
async fn member_that_cannot_write_refuses_the_subject_but_does_not_count() {
    let network = MemoryNetwork::new();
    let [first, second, _third] = group(&network).await;
    second.is_disk_broken.store(true, SeqCst);
    assert_eq!(first.revoke("a").await, 2);
    assert!(second.refuses("a"));
}

#[tokio::test(start_paused = true)]
async fn starting_member_has_a_long_list_before_it_is_current() {
    let (network, mut list) = (MemoryNetwork::new(), Revocations::default());
    list.merge((0..5_000).map(|n| (Revoked::Subject(format!("{n:0250}")), UnixMs(n))).collect());
    let _running = (
        Member::start(&network, 1, list.clone()).await,
        Member::start(&network, 2, list.clone()).await,
    );
    let mut late = Member::start(&network, 3, Revocations::default()).await;
    late.is_current.wait_for(|is_current| *is_current).await.unwrap();
    assert!(*late.store.current() == list);
}

#[tokio::test(start_paused = true)]
async fn member_without_a_majority_goes_by_its_own_list_after_a_wait() {
    let alone = Member::start(&MemoryNetwork::new(), 1, Revocations::default()).await;
    advance(Duration::from_secs(1)).await;
    assert!(!*alone.is_current.borrow());
    advance(Duration::from_secs(2)).await;
    assert!(*alone.is_current.borrow());
}
