//! The `losses` actor: broadcasts declarations of lost groups to all nodes, and triggers the
//! adoption of their objects.
//!
//! [`LostGroupStore`] holds the declarations. It is not an actor: a received declaration is
//! persisted before the sender gets its response, with no message in between.

use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{
    StreamExt as _,
    future::{BoxFuture, join_all},
    stream,
};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, watch},
};
use tracing::{debug, info, warn};

use super::{
    homes::HomesMsg,
    rpc::group_client::{GroupClient, LocalGroup},
};
use nomad_core::{
    group::credentials::GroupCredentials,
    home::{
        GroupName, HomeEpoch,
        event::HomeOutcome,
        group_message::{GroupRequest, GroupResponse, ObjectOp},
        holder_message::{HolderRequest, HolderResponse, Signed},
        known_peers::KnownPeers,
        lost_groups::{
            BroadcasterEffect, BroadcasterEvent, BroadcasterStatus, DECLARATIONS_PER_MESSAGE_MAX,
            LossBroadcaster, LossDeclaration, LossEvidence, LostGroups,
        },
    },
    model::{log_limiter::LogLimiter, node_id::NodeId, object::ObjectId},
    state_machine::NoResponse,
};
use nomad_ports::{Clock, Holders, LocationStore, LostGroupSink};
use nomad_runtime::{
    ActorContext, ActorMessage, Address, HandlerResult, Outcome, RequestContext, Traceable, Worker,
    driver::{DrivenMessage, Driver, DriverEvent, DriverMessage},
};

/// Timeout of a notification. The recipient verifies and persists the declaration first.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(3);

/// Location records read per page, concurrent adoptions, and the timeout of one adoption.
const PAGE_SIZE: usize = 256;
const ADOPT_CONCURRENCY: usize = 4;
const ADOPT_TIMEOUT_US: u64 = 10_000_000;

/// Timeout of a verification request, to the group declared lost or to a node asked to confirm the
/// loss.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// Verification limits: nodes asked, declarations verified concurrently per sender, and concurrent
/// senders. Senders beyond the limit retry.
const VERIFY_PEERS_MAX: usize = 16;
const VERIFY_CONCURRENCY: usize = 16;
const VERIFICATIONS_MAX: usize = 8;

/// Durably writes the whole set of lost groups.
pub type LossWriter = Box<dyn Fn(&LostGroups) -> io::Result<()> + Send + Sync>;

/// Gathers evidence for or against a loss declaration; `None` if that is not possible now.
pub type LossVerifier =
    Box<dyn Fn(Signed<LossDeclaration>) -> BoxFuture<'static, Option<LossEvidence>> + Send + Sync>;

/// Returns whether a quorum of the group responds. A group that has only a minority left may be
/// declared lost.
pub async fn is_group_reachable(
    groups: &GroupClient,
    cx: RequestContext,
    group: &GroupName,
) -> bool {
    let Ok(id) = ObjectId::parse("is-anybody-there") else { return false };
    let request = GroupRequest::QueryOwnership { id, refuse: HomeEpoch::NONE };
    let response = groups.ask::<_, GroupResponse>(cx, group, &request).await;
    matches!(response, Ok(GroupResponse::Ownership(_)))
}

/// Returns the node's verifier. It probes the group declared lost or, if that is the node's own
/// group, polls nodes of other groups.
pub fn verifier(
    (own, groups): (LocalGroup, GroupClient),
    holders: Arc<dyn Holders>,
    clock: Arc<dyn Clock>,
) -> LossVerifier {
    Box::new(move |signed| {
        let (view, groups, holders) = (own.view.load_full(), groups.clone(), Arc::clone(&holders));
        let deadline = Some(clock.monotonic().plus_us(VERIFY_TIMEOUT.as_micros() as u64));
        Box::pin(async move {
            let (lost, table) = (Arc::clone(&signed.payload.lost), view.group()?);
            if table.name != *lost {
                let cx = RequestContext { deadline, ..RequestContext::default() };
                return Some(LossEvidence::Outside {
                    responds: is_group_reachable(&groups, cx, &lost).await,
                });
            }
            let (members, known_peers) =
                (table.configuration().participants(), Arc::clone(&holders.known_peers().borrow()));
            let others =
                known_peers.others().filter(|node| !members.contains(node)).take(VERIFY_PEERS_MAX);
            // A node that considers the group lost acknowledges the declaration.
            let asked = others.map(|node| {
                holders.ask(node, HolderRequest::Losses(vec![signed.clone()]), VERIFY_TIMEOUT)
            });
            let (mut agree, mut disagree) = (0, 0);
            for response in join_all(asked).await.into_iter().flatten() {
                let counted =
                    if response == HolderResponse::Done { &mut agree } else { &mut disagree };
                *counted += 1;
            }
            Some(LossEvidence::Inside { has_majority: view.has_majority, agree, disagree })
        })
    })
}

/// The persisted set of lost groups that this node knows of.
pub struct LostGroupStore {
    known: watch::Sender<Arc<LostGroups>>,
    /// Locked for the duration of a write.
    write: Mutex<LossWriter>,
    /// Set once, when the node's network is wired.
    verifier: OnceLock<LossVerifier>,
    verify_permits: Semaphore,
    log_limiter: Mutex<LogLimiter>,
    clock: Arc<dyn Clock>,
}

impl std::fmt::Debug for LostGroupStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LostGroupStore({} groups)", self.known.borrow().len())
    }
}

impl LostGroupStore {
    /// Creates the store from the declarations loaded from disk.
    pub fn new(known: LostGroups, write: LossWriter, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (known, write) = (watch::Sender::new(Arc::new(known)), Mutex::new(write));
        let (verifier, verify_permits) = (OnceLock::new(), Semaphore::new(VERIFICATIONS_MAX));
        let log_limiter = Mutex::default();
        Arc::new(Self { known, write, verifier, verify_permits, log_limiter, clock })
    }

    /// Sets the verifier for received declarations. Later calls are ignored.
    pub fn set_verifier(&self, verifier: LossVerifier) {
        let _ = self.verifier.set(verifier);
    }

    /// Records that this node's group has ended (home rule 19), for broadcast to all nodes. If the
    /// last members are killed before that, an operator can still declare the group lost. May
    /// block.
    pub fn record_group_end(&self, credentials: &GroupCredentials, node: NodeId) {
        let group = GroupName::from(credentials.group());
        let declaration =
            LossDeclaration { lost: Arc::clone(&group), by: group, node, at: self.clock.wall() };
        let signed_result = Signed::new(declaration, credentials)
            .ok_or("cannot sign with the group's key".to_owned());
        if let Err(reason) = signed_result.and_then(|signed| self.persist(vec![signed])) {
            warn!(group = %credentials.group(), reason, "cannot announce that the group has ended");
        }
    }

    /// Subscribes to the set of lost groups.
    pub fn watch(&self) -> watch::Receiver<Arc<LostGroups>> {
        self.known.subscribe()
    }

    /// Returns the declarations that pass verification, and an error if any was rejected. May
    /// block.
    fn verify(
        &self,
        declarations: Vec<Signed<LossDeclaration>>,
    ) -> (Vec<Signed<LossDeclaration>>, Result<(), String>) {
        let (mut verified, unverified): (Vec<_>, Vec<_>) =
            declarations.into_iter().partition(|signed| signed.payload.is_end());
        if unverified.is_empty() {
            return (verified, Ok(()));
        }
        let (Some(verifier), Ok(_permit)) =
            (self.verifier.get(), self.verify_permits.try_acquire())
        else {
            return (verified, Err("cannot verify loss declarations now; try again".to_owned()));
        };
        let checked =
            stream::iter(unverified).map(async |signed| (verifier(signed.clone()).await, signed));
        let checked: Vec<_> =
            Handle::current().block_on(checked.buffer_unordered(VERIFY_CONCURRENCY).collect());
        let mut refused = Ok(());
        for (evidence, signed) in checked {
            if evidence.is_some_and(LossEvidence::is_convincing) {
                verified.push(signed);
                continue;
            }
            let LossDeclaration { lost, node, by, .. } = &signed.payload;
            refused = Err(format!("{lost} is not lost, as far as this node can see"));
            if let Some(count) = self.log_limiter.lock().admit(self.clock.monotonic(), lost) {
                warn!(group = %lost, said_by = %node, of_group = %by, seen = ?evidence, count, "rejected a loss declaration that could not be verified");
            }
        }
        (verified, refused)
    }

    /// Persists verified declarations, then publishes them. May block.
    fn persist(&self, declarations: Vec<Signed<LossDeclaration>>) -> Result<(), String> {
        if declarations.is_empty() {
            return Ok(());
        }
        let write = self.write.lock();
        let mut known = LostGroups::clone(&self.known.borrow());
        let Some(new) = known.merge(declarations) else {
            return Err(format!("the limit of {} lost groups has been reached", known.len()));
        };
        write(&known).map_err(|error| format!("cannot persist the lost groups: {error}"))?;
        for LossDeclaration { lost, by, node, at } in new {
            if lost == by {
                info!(group = %lost, "a group has ended; all its objects were transferred");
                continue;
            }
            warn!(group = %lost, said_by = %node, of_group = %by, said_at = %at, "a group is declared lost; other groups adopt its objects");
        }
        self.known.send_replace(Arc::new(known));
        Ok(())
    }
}

impl LostGroupSink for LostGroupStore {
    fn receive(&self, declarations: Vec<Signed<LossDeclaration>>) -> Result<(), String> {
        let now = self.clock.wall();
        let known = Arc::clone(&self.known.borrow());
        let declarations: Vec<_> = declarations
            .into_iter()
            .filter(|signed| !known.contains(&signed.payload.lost))
            .collect();
        for signed in &declarations {
            signed.check_loss(now)?;
        }
        let (verified, refused) = self.verify(declarations);
        self.persist(verified)?;
        refused
    }
}

/// Handle for declaring a group lost. Cheap to clone.
#[derive(Clone)]
pub struct LostGroupHandle {
    pub store: Arc<LostGroupStore>,
    /// The group that signs the declaration.
    pub own: LocalGroup,
    /// Progress of the broadcast.
    pub status: watch::Receiver<BroadcasterStatus>,
}

impl LostGroupHandle {
    /// Declares a group lost and waits up to `limit` for the broadcast. Returns the number of nodes
    /// not yet notified.
    ///
    /// # Errors
    /// A human-readable reason why the declaration could not be signed or persisted.
    pub async fn declare(&self, lost: &GroupName, limit: Duration) -> Result<usize, String> {
        let credentials = self.own.log.borrow().credentials.clone();
        let credentials =
            credentials.ok_or("this node has no group credentials to sign the declaration with")?;
        let (by, node) = (credentials.group().into(), self.own.view.load().this.node);
        let declaration =
            LossDeclaration { lost: Arc::clone(lost), by, node, at: self.store.clock.wall() };
        let signed =
            Signed::new(declaration, &credentials).ok_or("cannot sign with the group's key")?;
        let store = Arc::clone(&self.store);
        let persisted = tokio::task::spawn_blocking(move || store.persist(vec![signed])).await;
        persisted.map_err(|error| error.to_string())??;
        let (count, mut status) = (self.store.known.borrow().len(), self.status.clone());
        let is_done = |now: &BroadcasterStatus| now.known >= count && now.in_flight == 0;
        // After a timeout the broadcast continues in the background.
        let _ = tokio::time::timeout(limit, status.wait_for(is_done)).await;
        let BroadcasterStatus { in_flight, unreachable, .. } = *status.borrow();
        Ok(in_flight + unreachable)
    }
}

#[derive(Debug)]
pub enum LossesMsg {
    /// Tell: the new number of lost groups.
    LostGroupsChanged(usize),
    /// Tell: the new set of known nodes.
    PeersChanged(Arc<KnownPeers>),
    /// Tell: a completion or tick.
    Driver(DriverMessage<BroadcasterEvent>),
}

impl Traceable for LossesMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::LostGroupsChanged(_) => "LostGroupsChanged",
            Self::PeersChanged(_) => "PeersChanged",
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::LostGroupsChanged(count) => format!("{count} groups"),
            Self::PeersChanged(nodes) => format!("{} nodes", nodes.count()),
            Self::Driver(driver_message) => driver_message.detail(),
        }
    }
}

impl ActorMessage for LossesMsg {}

impl DrivenMessage for LossesMsg {
    type Completion = BroadcasterEvent;

    fn from_driver(driver_message: DriverMessage<BroadcasterEvent>) -> Self {
        Self::Driver(driver_message)
    }
}

#[derive(Clone)]
pub struct LossesArgs {
    pub store: Arc<LostGroupStore>,
    pub holders: Arc<dyn Holders>,
    pub location_store: Arc<dyn LocationStore>,
    /// Adopts the objects of lost groups.
    pub homes: Address<HomesMsg>,
    pub node: NodeId,
    /// Publishes the progress of the broadcast.
    pub status: watch::Sender<BroadcasterStatus>,
}

pub struct LossesActor {
    driver: Driver<LossBroadcaster>,
    args: LossesArgs,
}

type LossesCx<'a> = ActorContext<'a, LossesMsg>;

impl Worker for LossesActor {
    type Msg = LossesMsg;
    type Args = LossesArgs;

    fn start(args: &LossesArgs, cx: &LossesCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, LossBroadcaster::default());
        let (mut nodes, mut known) = (args.holders.known_peers(), args.store.watch());
        let (known_peers, count) =
            (Arc::clone(&nodes.borrow_and_update()), known.borrow_and_update().len());
        driver.watch(cx, nodes, LossesMsg::PeersChanged);
        driver.watch(cx, known, |known| LossesMsg::LostGroupsChanged(known.len()));
        let mut actor = Self { driver, args: args.clone() };
        actor.step(cx, BroadcasterEvent::Nodes(known_peers));
        actor.step(cx, BroadcasterEvent::Known(count));
        Ok(actor)
    }

    fn handle(&mut self, cx: &LossesCx<'_>, message: LossesMsg) -> HandlerResult {
        let event = match message {
            LossesMsg::LostGroupsChanged(count) => BroadcasterEvent::Known(count),
            LossesMsg::PeersChanged(nodes) => BroadcasterEvent::Nodes(nodes),
            LossesMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(event)) => event,
                Ok(DriverEvent::Due | DriverEvent::ViewChanged) => BroadcasterEvent::Tick,
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl LossesActor {
    fn step(&mut self, cx: &LossesCx<'_>, event: BroadcasterEvent) {
        for effect in self.driver.step(cx, event, &()) {
            let node = match effect {
                BroadcasterEffect::Notify(node) => node,
                BroadcasterEffect::Adopt { among } => {
                    let adopted =
                        adopt_orphans(self.args.clone(), among, Arc::clone(&cx.system.clock));
                    let event = |left: Result<usize, NoResponse>| BroadcasterEvent::Scanned {
                        left: left.ok(),
                    };
                    self.driver.spawn(cx, adopted, event);
                    continue;
                }
            };
            let known = Arc::clone(&self.args.store.known.borrow());
            let (sent, count) =
                (notify_peer(Arc::clone(&self.args.holders), node, known.clone()), known.len());
            let event = move |sent: Result<(), NoResponse>| BroadcasterEvent::Notified {
                node,
                count: sent.is_ok().then_some(count),
            };
            self.driver.spawn(cx, sent, event);
        }
        let status = self.driver.machine().status();
        self.args.status.send_if_modified(|old| std::mem::replace(old, status) != status);
    }
}

/// Sends all declarations to one node.
async fn notify_peer(
    holders: Arc<dyn Holders>,
    node: NodeId,
    known: Arc<LostGroups>,
) -> Result<(), NoResponse> {
    let declarations: Vec<_> = known.declarations().cloned().collect();
    for part in declarations.chunks(DECLARATIONS_PER_MESSAGE_MAX) {
        match holders.ask(node, HolderRequest::Losses(part.to_vec()), NOTIFY_TIMEOUT).await {
            Ok(HolderResponse::Done) => {}
            other => {
                debug!(%node, answer = ?other, "cannot notify a node of the lost groups");
                return Err(NoResponse);
            }
        }
    }
    Ok(())
}

/// Triggers the adoption of lost groups' objects for which this node is one of the `among` closest
/// holders. Returns the number that failed.
async fn adopt_orphans(
    args: LossesArgs,
    among: usize,
    clock: Arc<dyn Clock>,
) -> Result<usize, NoResponse> {
    let known = Arc::clone(&args.store.known.borrow());
    if !known.has_losses() {
        return Ok(0);
    }
    let known_peers = Arc::clone(&args.holders.known_peers().borrow());
    let (args, from): (_, Arc<str>) = (&args, "losses".into());
    let (mut after, mut left, mut count) = (None, 0, 0);
    loop {
        let (location_store, last) = (Arc::clone(&args.location_store), after.take());
        let read = tokio::task::spawn_blocking(move || {
            location_store.location_records(last.as_ref(), PAGE_SIZE)
        })
        .await;
        let Ok(Ok(records)) = read else { return Err(NoResponse) };
        let Some((last, _)) = records.last() else { break };
        after = Some(last.clone());
        let orphans = records
            .into_iter()
            .filter(|(id, record)| known.is_orphan((id, record), (args.node, among), &known_peers));
        // A safe read adopts the object.
        let asked = stream::iter(orphans).map(|(id, _)| {
            let deadline = Some(clock.monotonic().plus_us(ADOPT_TIMEOUT_US));
            let cx = RequestContext { deadline, ..RequestContext::default() };
            let operation = ObjectOp::Read;
            let make = |reply| HomesMsg::Begin { id, operation, ownership: None, reply };
            args.homes.ask(&from, cx, make)
        });
        let ended: Vec<_> = asked.buffer_unordered(ADOPT_CONCURRENCY).collect().await;
        count += ended.len();
        left += ended
            .iter()
            .filter(|end| !matches!(end, Ok(HomeOutcome { result: Ok(_), .. })))
            .count();
    }
    if count > 0 {
        info!(count, left, "finished an adoption pass over the objects of lost groups");
    }
    Ok(left)
}

#[cfg(test)]
mod tests {
    use libp2p_identity::ed25519::{Keypair, SecretKey};
    use nomad_core::{
        group::credentials::{GroupCredentials, certificate_payload},
        membership::group_name,
        model::time::UnixMs,
    };

    use super::*;
    use nomad_runtime::testing::test_system;

    fn declaration(lost: &str, at: UnixMs) -> Signed<LossDeclaration> {
        let key = |n: u8| Keypair::from(SecretKey::try_from_bytes([n; 32]).unwrap());
        let node = NodeId::from_key(key(1).public().to_bytes());
        let by = group_name(&node, 1);
        let signature = key(1).sign(&certificate_payload(&by, &key(2).public().to_bytes()));
        let credentials =
            GroupCredentials { founder: node, incarnation: 1, secret: [2; 32], signature };
        Signed::new(LossDeclaration { lost: lost.into(), by: by.into(), node, at }, &credentials)
            .unwrap()
    }

    /// A verifier that returns the same evidence for every group.
    fn evidence(is_reachable: bool) -> LossVerifier {
        let evidence = Some(LossEvidence::Outside { responds: is_reachable });
        Box::new(move |_| Box::pin(std::future::ready(evidence)))
    }

    /// Delivers a declaration as if it came from another node.
    async fn receive(
        store: &Arc<LostGroupStore>,
        declaration: Signed<LossDeclaration>,
    ) -> Result<(), String> {
        let store = Arc::clone(store);
        tokio::task::spawn_blocking(move || store.receive(vec![declaration])).await.unwrap()
    }

    #[tokio::test]
    async fn loss_declaration_is_rejected_for_reachable_group() {
        let clock = test_system().clock;
        let now = clock.wall();
        let open = || {
            LostGroupStore::new(LostGroups::default(), Box::new(|_| Ok(())), test_system().clock)
        };
        let store = open();
        assert!(
            receive(&store, declaration("group-x", now)).await.is_err(),
            "no verifier is set yet"
        );
        store.set_verifier(evidence(true));
        assert!(
            receive(&store, declaration("group-x", now)).await.unwrap_err().contains("is not lost")
        );
        assert!(store.watch().borrow().is_empty());
        let store = open();
        store.set_verifier(evidence(false));
        assert_eq!(receive(&store, declaration("group-x", now)).await, Ok(()));
        assert!(store.watch().borrow().contains("group-x"));
    }

    #[tokio::test]
    async fn loss_is_not_applied_unless_persisted() {
        let (disk, clock) = (Arc::<Mutex<Option<LostGroups>>>::default(), test_system().clock);
        let now = clock.wall();
        let write: LossWriter = Box::new({
            let disk = Arc::clone(&disk);
            move |known| match known.len() {
                1 => {
                    *disk.lock() = Some(known.clone());
                    Ok(())
                }
                _ => Err(io::Error::other("the disk is full")),
            }
        });
        let store = LostGroupStore::new(LostGroups::default(), write, clock);
        store.set_verifier(evidence(false));
        assert_eq!(receive(&store, declaration("group-x", now)).await, Ok(()));
        let full = receive(&store, declaration("group-y", now)).await;
        assert!(full.unwrap_err().contains("the disk is full"));
        let forged = Signed { signature: Vec::new(), ..declaration("group-z", now) };
        assert!(receive(&store, forged).await.is_err());
        let known = store.watch();
        assert!(known.borrow().contains("group-x") && known.borrow().len() == 1);
        assert_eq!(disk.lock().as_ref(), Some(&**known.borrow()));
    }
}
