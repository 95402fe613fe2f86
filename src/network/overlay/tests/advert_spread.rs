//! How announcements reach every node: gossip, pulls and repeats.

use futures::StreamExt as _;
use libp2p::{Multiaddr, gossipsub, swarm::SwarmEvent};

use super::*;
use crate::overlay::{
    advert_sync::{SyncRequest, SyncResponse},
    behaviour::{self, BehaviourEvent, ProtocolNames},
};

/// Returns the advert of a new group, signed just now.
fn fresh_advert() -> Announcement {
    let (founder, seq) = (Signer::new(), SystemClock::new().wall().0);
    Announcement::Advert(founder.sign(GroupAdvert { seq, ..founder_advert(founder.id()) }, 1))
}

/// Runs one exchange of at most one page. Returns the number of announcements transferred.
fn pull(this: &SharedOverlayState, other: &SharedOverlayState) -> usize {
    if !this.on_sync_response(other.node, other.serve_sync(this.node, &this.compare_request())) {
        return 0;
    }
    let page = other.serve_sync(this.node, &this.pull_request(None));
    let count = page.announcements.len();
    assert!(!this.on_sync_response(other.node, page));
    count
}

/// The sender serves no pulls, so only gossip can deliver the last announcement.
#[tokio::test]
async fn burst_of_announcements_is_received() {
    let (node, sender) = (Running::start(options("n")).await, Signer::new());
    let (names, options) =
        (ProtocolNames::new("n"), OverlayOptions { keypair: sender.0.clone(), ..options("n") });
    let authenticator = authentication::Authenticator::new(&options.keypair, None).unwrap();
    let mut swarm = behaviour::swarm(&options, &authenticator, &names, None).unwrap();
    swarm.dial(node.address().parse::<Multiaddr>().unwrap()).unwrap();
    let publish = async {
        loop {
            let SwarmEvent::Behaviour(BehaviourEvent::Gossip(gossipsub::Event::Subscribed {
                ..
            })) = swarm.select_next_some().await
            else {
                continue;
            };
            for seq in 1..=25 {
                let signed = sender.sign(GroupAdvert { seq, ..founder_advert(sender.id()) }, 1);
                let bytes = postcard::to_vec(&Announcement::Advert(signed)).unwrap();
                swarm.behaviour_mut().gossip.publish(names.topic.hash(), bytes).unwrap();
            }
        }
    };
    let has_last = |overlay: &SwarmOverlay| overlay.known(HERE).iter().any(|it| it.seq == 25);
    tokio::select! {
        () = publish => {}
        () = node.until("the last one is received", has_last) => {}
    }
}

#[tokio::test]
async fn new_node_pulls_more_groups_than_fit_in_a_response() {
    let (old, groups) = (Running::start(options("n")).await, 2 * ADVERTS_MAX + 10);
    for _ in 0..groups {
        old.overlay.shared.store(fresh_advert(), None);
    }
    let new = Running::start(OverlayOptions { peers: vec![old.socket()], ..options("n") }).await;
    new.until("all are known", |overlay| overlay.known(HERE).len() == groups).await;
    assert_eq!(new.overlay.find(HERE, TIMEOUT, any()).await.adverts.len(), groups);
}

#[test]
fn pull_transfers_only_missed_changes_and_withdrawals() {
    let [leader, relay, behind] = [(); 3].map(|()| Signer::new().shared());
    for _ in 0..10 {
        relay.store(fresh_advert(), None);
    }
    assert_eq!(pull(&behind, &relay), 10);
    for members in [Some(1), Some(2), None] {
        let advert = members.map(|members| GroupAdvert { members, ..founder_advert(leader.node) });
        leader.announce(advert, None);
        assert_eq!((pull(&relay, &leader), pull(&behind, &relay)), (1, 1));
        let known = behind.known(HERE).into_iter().find(|it| it.super_peer == leader.node);
        assert_eq!(known.map(|advert| advert.members), members);
        let idle = relay.serve_sync(behind.node, &behind.compare_request());
        assert_eq!(idle, SyncResponse::default());
        assert_eq!(relay.build_response(behind.node, &behind.build_request(HERE)).adverts, []);
    }
}

#[test]
fn pull_ends_at_announcement_with_altered_sequence_number() {
    let (this, relay) = (Signer::new().shared(), Signer::new().shared());
    relay.store(fresh_advert(), None);
    let request = SyncRequest::Pull { after: None, known: Default::default() };
    let mut page = SyncResponse { has_more: true, ..relay.serve_sync(this.node, &request) };
    let Announcement::Advert(signed) = &mut page.announcements[0].0 else { panic!("{page:?}") };
    signed.advert.seq = u64::MAX;
    assert!(!this.on_sync_response(relay.node, page));
    assert_eq!((this.known(HERE), this.verifier.lock().refused()), (vec![], 1));
}

#[test]
fn advert_is_repeated_less_often_among_many_groups() {
    let (signer, clock) = (Signer::new(), Arc::new(SkippingClock::default()));
    let shared = SharedOverlayState::new(signer.id(), signer.0.clone(), clock.clone());
    let lifetime_s_after = |seconds| {
        clock.skip(seconds);
        shared.repeat_advert(false);
        shared.own().take_pending().map(|announcement| announcement.lifetime_us() / 1_000_000)
    };
    shared.announce(Some(founder_advert(signer.id())), None);
    assert_eq!(lifetime_s_after(15), Some(60));
    for _ in 1..12 {
        shared.store(fresh_advert(), None);
    }
    assert_eq!(lifetime_s_after(15), Some(720), "the last one stated a short lifetime");
    assert_eq!(lifetime_s_after(15), None);
    assert_eq!(lifetime_s_after(45), Some(60), "the other groups have expired");
}
