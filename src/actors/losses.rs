//! Groups that are lost for good: what this node knows of them, and the actor that tells all other nodes.
//!
//! [`LossBook`] is no actor: whatever another node says is on disk before that node gets its answer, and no message is in between.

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
    driver::{DrivenMessage, Driver, News, Told},
    homes::HomesMsg,
    neighbours::{GroupAsker, OwnGroup},
    recorder::Outcome,
    shell::{ActorMessage, Address, Context, Described, Handled, Handling, Worker},
};
use nomad_core::{
    group::deed::GroupDeed,
    home::{
        GroupName, HomeEpoch,
        event::HomeEnd,
        losses::{
            LossEvidence, LossTeller, LossWord, LostGroups, TOLD_MAX, TellerEffect, TellerEvent,
            TellerStanding,
        },
        message::{HolderAnswer, HolderRequest, Signed},
        request::{GroupAnswer, GroupRequest, HomeOrder},
        roster::Roster,
    },
    machine::NoAnswer,
    model::{node_id::NodeId, object::ObjectId, sparing::Sparing},
};
use nomad_ports::{Clock, HolderBook, Holders, LossKeeper};

/// How long a node has to answer. It looks whether that is so, and writes to its disk, first.
const TELL_LIMIT: Duration = Duration::from_secs(3);

/// How many pages of what this node holds are read at a time, how many objects are taken over at the same time, and how long one may take.
const PAGE: usize = 256;
const ADOPTED_AT_ONCE: usize = 4;
const ADOPT_US: u64 = 10_000_000;

/// How long a group has to answer that is said to be lost, and a node that is asked whether it holds it for lost.
const LOOK_LIMIT: Duration = Duration::from_secs(1);
/// How many nodes are asked that, how many groups are looked at at the same time, and for how many who tell of them. The others tell it again.
const ASKED_MAX: usize = 16;
const LOOKS_MAX: usize = 16;
const DOUBTS_MAX: usize = 8;

/// Writes all that is known, durably.
pub type LossWriter = Box<dyn Fn(&LostGroups) -> io::Result<()> + Send + Sync>;

/// Finds out whether a word that a group is lost can be true. `None` = that cannot be told now.
pub type LossWitness =
    Box<dyn Fn(Signed<LossWord>) -> BoxFuture<'static, Option<LossEvidence>> + Send + Sync>;

/// Tells whether a majority of a group answers. A member alone cannot: then the group may be given up.
pub async fn answers(groups: &GroupAsker, cx: Context, group: &GroupName) -> bool {
    let Ok(id) = ObjectId::parse("is-anybody-there") else { return false };
    let question = GroupRequest::Stand { id, refuse: HomeEpoch::NONE };
    let answer = groups.ask::<_, GroupAnswer>(cx, group, &question).await;
    matches!(answer, Ok(GroupAnswer::Stands(_)))
}

/// Makes the witness of a node: it asks the group, or if that is its own, the nodes of other groups.
pub fn witness(
    (own, groups): (OwnGroup, GroupAsker),
    holders: Arc<dyn Holders>,
    clock: Arc<dyn Clock>,
) -> LossWitness {
    Box::new(move |signed| {
        let (view, groups, holders) = (own.view.load_full(), groups.clone(), Arc::clone(&holders));
        let deadline = Some(clock.monotonic().plus_us(LOOK_LIMIT.as_micros() as u64));
        Box::pin(async move {
            let (lost, table) = (Arc::clone(&signed.word.lost), view.group()?);
            if table.name != *lost {
                let cx = Context { deadline, ..Context::default() };
                return Some(LossEvidence::Outside { answers: answers(&groups, cx, &lost).await });
            }
            let (members, roster) =
                (table.configuration().everybody(), Arc::clone(&holders.roster().borrow()));
            let others = roster.others().filter(|node| !members.contains(node)).take(ASKED_MAX);
            // Whoever holds the group for lost says that it has heard so.
            let asked = others.map(|node| {
                holders.ask(node, HolderRequest::Losses(vec![signed.clone()]), LOOK_LIMIT)
            });
            let (mut agree, mut differ) = (0, 0);
            for answer in join_all(asked).await.into_iter().flatten() {
                let counted = if answer == HolderAnswer::Done { &mut agree } else { &mut differ };
                *counted += 1;
            }
            Some(LossEvidence::Inside { has_majority: view.has_majority, agree, differ })
        })
    })
}

/// The lost groups that this node knows of.
pub struct LossBook {
    known: watch::Sender<Arc<LostGroups>>,
    /// Locked for as long as a write takes.
    write: Mutex<LossWriter>,
    /// Set once, when the node has its network.
    witness: OnceLock<LossWitness>,
    doubts: Semaphore,
    log: Mutex<Sparing>,
    clock: Arc<dyn Clock>,
}

impl std::fmt::Debug for LossBook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LossBook({} groups)", self.known.borrow().len())
    }
}

impl LossBook {
    /// Opens it with what is on disk.
    pub fn new(known: LostGroups, write: LossWriter, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (known, write) = (watch::Sender::new(Arc::new(known)), Mutex::new(write));
        let (witness, doubts) = (OnceLock::new(), Semaphore::new(DOUBTS_MAX));
        let log = Mutex::default();
        Arc::new(Self { known, write, witness, doubts, log, clock })
    }

    /// Says how the node finds out whether what others say is true. The first one counts.
    pub fn look_with(&self, witness: LossWitness) {
        let _ = self.witness.set(witness);
    }

    /// Writes down that a group has ended of which this node was a member (home rule 19). All nodes are told. If the last members are killed
    /// before that, an operator can still declare the group lost. May block.
    pub fn end(&self, deed: &GroupDeed, node: NodeId) {
        let group = GroupName::from(deed.group());
        let word = LossWord { lost: Arc::clone(&group), by: group, node, at: self.clock.wall() };
        let said = Signed::new(word, deed).ok_or("the group's key cannot sign".to_owned());
        if let Err(reason) = said.and_then(|signed| self.keep(vec![signed])) {
            warn!(group = %deed.group(), reason, "nobody hears that the group has ended");
        }
    }

    /// Returns the lost groups, and tells of changes.
    pub fn watch(&self) -> watch::Receiver<Arc<LostGroups>> {
        self.known.subscribe()
    }

    /// Returns which of these words can be true, and why one is not believed. May block.
    fn believed(
        &self,
        words: Vec<Signed<LossWord>>,
    ) -> (Vec<Signed<LossWord>>, Result<(), String>) {
        let (mut believed, said): (Vec<_>, Vec<_>) =
            words.into_iter().partition(|signed| signed.word.is_end());
        if said.is_empty() {
            return (believed, Ok(()));
        }
        let (Some(witness), Ok(_place)) = (self.witness.get(), self.doubts.try_acquire()) else {
            return (believed, Err("it cannot be told now which groups are lost".to_owned()));
        };
        let looked = stream::iter(said).map(async |signed| (witness(signed.clone()).await, signed));
        let looked: Vec<_> =
            Handle::current().block_on(looked.buffer_unordered(LOOKS_MAX).collect());
        let mut refused = Ok(());
        for (seen, signed) in looked {
            if seen.is_some_and(LossEvidence::is_convincing) {
                believed.push(signed);
                continue;
            }
            let LossWord { lost, node, by, .. } = &signed.word;
            refused = Err(format!("{lost} is not lost, as far as this node can see"));
            if let Some(count) = self.log.lock().count(self.clock.monotonic(), lost) {
                warn!(group = %lost, said_by = %node, of_group = %by, ?seen, count, "a group is said to be lost, and is not believed to be");
            }
        }
        (believed, refused)
    }

    /// Writes down what is true. May block.
    fn keep(&self, words: Vec<Signed<LossWord>>) -> Result<(), String> {
        if words.is_empty() {
            return Ok(());
        }
        let write = self.write.lock();
        let mut known = LostGroups::clone(&self.known.borrow());
        let Some(new) = known.hear(words) else {
            return Err(format!("{} lost groups are known, and there may be no more", known.len()));
        };
        write(&known).map_err(|error| format!("it cannot be written down: {error}"))?;
        for LossWord { lost, by, node, at } in new {
            if lost == by {
                info!(group = %lost, "a group has ended: all that it had is elsewhere");
                continue;
            }
            warn!(group = %lost, said_by = %node, of_group = %by, said_at = %at, "a group is declared lost: its objects are taken over by others");
        }
        self.known.send_replace(Arc::new(known));
        Ok(())
    }
}

impl LossKeeper for LossBook {
    fn hear(&self, words: Vec<Signed<LossWord>>) -> Result<(), String> {
        let now = self.clock.wall();
        let known = Arc::clone(&self.known.borrow());
        let words: Vec<_> =
            words.into_iter().filter(|signed| !known.has(&signed.word.lost)).collect();
        for signed in &words {
            signed.check_loss(now)?;
        }
        let (believed, refused) = self.believed(words);
        self.keep(believed)?;
        refused
    }
}

/// The way to declare a group lost. Cheap to clone.
#[derive(Clone)]
pub struct LossDesk {
    /// Where it is written down.
    pub book: Arc<LossBook>,
    /// Who says so.
    pub own: OwnGroup,
    /// How far the other nodes have heard of it.
    pub standing: watch::Receiver<TellerStanding>,
}

impl LossDesk {
    /// Declares a group lost, and waits until each node has heard that which answers in time. Returns how many have not.
    ///
    /// # Errors
    /// Says, for people, why it is not declared.
    pub async fn declare(&self, lost: &GroupName, limit: Duration) -> Result<usize, String> {
        let deed = self.own.log.borrow().deed.clone();
        let deed = deed.ok_or("this node is no member of a group that it can speak for")?;
        let (by, node) = (deed.group().into(), self.own.view.load().this.node);
        let word = LossWord { lost: Arc::clone(lost), by, node, at: self.book.clock.wall() };
        let signed = Signed::new(word, &deed).ok_or("the group's key cannot sign")?;
        let book = Arc::clone(&self.book);
        let heard = tokio::task::spawn_blocking(move || book.keep(vec![signed])).await;
        heard.map_err(|error| error.to_string())??;
        let (count, mut standing) = (self.book.known.borrow().len(), self.standing.clone());
        let is_over = |now: &TellerStanding| now.known >= count && now.under_way == 0;
        // Those that are late are told all the same.
        let _ = tokio::time::timeout(limit, standing.wait_for(is_over)).await;
        let TellerStanding { under_way, silent, .. } = *standing.borrow();
        Ok(under_way + silent)
    }
}

// ---- messages ----

/// What the actor is told.
#[derive(Debug)]
pub enum LossesMsg {
    /// Tell: so many groups are lost.
    Known(usize),
    /// Tell: these nodes are there.
    Nodes(Arc<Roster>),
    /// Tell: what its own work has brought.
    Told(Told<TellerEvent>),
}

impl Described for TellerEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::Looked { .. } => "Looked",
            _ => "NodeTold",
        }
    }

    fn detail(&self) -> String {
        format!("{self:?}")
    }
}

impl Described for LossesMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Known(_) => "Known",
            Self::Nodes(_) => "Nodes",
            Self::Told(told) => told.kind(),
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Known(count) => format!("{count} groups"),
            Self::Nodes(nodes) => format!("{} nodes", nodes.count()),
            Self::Told(told) => told.detail(),
        }
    }
}

impl ActorMessage for LossesMsg {}

impl DrivenMessage for LossesMsg {
    type News = TellerEvent;

    fn told(told: Told<TellerEvent>) -> Self {
        Self::Told(told)
    }
}

// ---- arguments ----

/// What the actor is started with.
#[derive(Clone)]
pub struct LossesArgs {
    /// What it tells of.
    pub book: Arc<LossBook>,
    /// The way to the other nodes.
    pub holders: Arc<dyn Holders>,
    /// What this node keeps as a holder.
    pub held: Arc<dyn HolderBook>,
    /// Who takes objects over.
    pub homes: Address<HomesMsg>,
    /// This node.
    pub node: NodeId,
    /// Where others see how far it is.
    pub standing: watch::Sender<TellerStanding>,
}

// ---- state ----

/// The actor.
pub struct LossesActor {
    driver: Driver<LossTeller>,
    args: LossesArgs,
}

// ---- handler ----

type LossesCx<'a> = Handling<'a, LossesMsg>;

impl Worker for LossesActor {
    type Msg = LossesMsg;
    type Args = LossesArgs;

    fn start(args: &LossesArgs, cx: &LossesCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, LossTeller::default());
        let (mut nodes, mut known) = (args.holders.roster(), args.book.watch());
        let (roster, count) =
            (Arc::clone(&nodes.borrow_and_update()), known.borrow_and_update().len());
        driver.watch(cx, nodes, LossesMsg::Nodes);
        driver.watch(cx, known, |known| LossesMsg::Known(known.len()));
        let mut actor = Self { driver, args: args.clone() };
        actor.step(cx, TellerEvent::Nodes(roster));
        actor.step(cx, TellerEvent::Known(count));
        Ok(actor)
    }

    fn handle(&mut self, cx: &LossesCx<'_>, message: LossesMsg) -> Handled {
        let event = match message {
            LossesMsg::Known(count) => TellerEvent::Known(count),
            LossesMsg::Nodes(nodes) => TellerEvent::Nodes(nodes),
            LossesMsg::Told(told) => match self.driver.take(cx, told) {
                Err(outcome) => return Ok(outcome),
                Ok(News::Happened(event)) => event,
                Ok(News::Due | News::ViewChanged) => TellerEvent::Tick,
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl LossesActor {
    fn step(&mut self, cx: &LossesCx<'_>, event: TellerEvent) {
        for effect in self.driver.step(cx, event, &()) {
            let node = match effect {
                TellerEffect::Tell(node) => node,
                TellerEffect::Adopt { among } => {
                    let adopted = adopt(self.args.clone(), among, Arc::clone(&cx.kit.clock));
                    let event =
                        |left: Result<usize, NoAnswer>| TellerEvent::Looked { left: left.ok() };
                    self.driver.wait_for(cx, adopted, event);
                    continue;
                }
            };
            let known = Arc::clone(&self.args.book.known.borrow());
            let (told, count) =
                (tell(Arc::clone(&self.args.holders), node, known.clone()), known.len());
            let event = move |told: Result<(), NoAnswer>| TellerEvent::Told {
                node,
                count: told.is_ok().then_some(count),
            };
            self.driver.wait_for(cx, told, event);
        }
        let standing = self.driver.core().standing();
        self.args.standing.send_if_modified(|old| std::mem::replace(old, standing) != standing);
    }
}

/// Tells a node of all lost groups.
async fn tell(
    holders: Arc<dyn Holders>,
    node: NodeId,
    known: Arc<LostGroups>,
) -> Result<(), NoAnswer> {
    let words: Vec<_> = known.words().cloned().collect();
    for part in words.chunks(TOLD_MAX) {
        match holders.ask(node, HolderRequest::Losses(part.to_vec()), TELL_LIMIT).await {
            Ok(HolderAnswer::Done) => {}
            other => {
                debug!(%node, answer = ?other, "a node has not heard yet that a group is lost");
                return Err(NoAnswer);
            }
        }
    }
    Ok(())
}

/// Has objects of lost groups taken over that this node holds, as one of the `among` nearest. Returns how many are left.
async fn adopt(args: LossesArgs, among: usize, clock: Arc<dyn Clock>) -> Result<usize, NoAnswer> {
    let known = Arc::clone(&args.book.known.borrow());
    if !known.has_losses() {
        return Ok(0);
    }
    let roster = Arc::clone(&args.holders.roster().borrow());
    let (args, from): (_, Arc<str>) = (&args, "losses".into());
    let (mut after, mut left, mut count) = (None, 0, 0);
    loop {
        let (held, last) = (Arc::clone(&args.held), after.take());
        let read = tokio::task::spawn_blocking(move || held.pages(last.as_ref(), PAGE)).await;
        let Ok(Ok(pages)) = read else { return Err(NoAnswer) };
        let Some((last, _)) = pages.last() else { break };
        after = Some(last.clone());
        let orphans = pages
            .into_iter()
            .filter(|(id, page)| known.is_orphan((id, page), (args.node, among), &roster));
        // Whoever reads it safely takes it over.
        let asked = stream::iter(orphans).map(|(id, _)| {
            let deadline = Some(clock.monotonic().plus_us(ADOPT_US));
            let cx = Context { deadline, ..Context::default() };
            let order = HomeOrder::Read;
            let make = |reply| HomesMsg::Begin { id, order, tenure: None, reply };
            args.homes.ask(&from, cx, make)
        });
        let ended: Vec<_> = asked.buffer_unordered(ADOPTED_AT_ONCE).collect().await;
        count += ended.len();
        left += ended.iter().filter(|end| !matches!(end, Ok(HomeEnd { ended: Ok(_), .. }))).count();
    }
    if count > 0 {
        info!(count, left, "objects of lost groups were looked after, so that some group has them");
    }
    Ok(left)
}

// ---- tests ----

#[cfg(test)]
mod tests {
    use libp2p_identity::ed25519::{Keypair, SecretKey};
    use nomad_core::{
        group::{
            deed::{GroupDeed, certificate},
            membership::name_of,
        },
        model::time::UnixMs,
    };

    use super::*;
    use crate::test_kit::kit;

    fn word(lost: &str, at: UnixMs) -> Signed<LossWord> {
        let key = |n: u8| Keypair::from(SecretKey::try_from_bytes([n; 32]).unwrap());
        let node = NodeId::from_key(key(1).public().to_bytes());
        let by = name_of(&node, 1);
        let signature = key(1).sign(&certificate(&by, &key(2).public().to_bytes()));
        let deed = GroupDeed { founder: node, claim: 1, secret: [2; 32], signature };
        Signed::new(LossWord { lost: lost.into(), by: by.into(), node, at }, &deed).unwrap()
    }

    /// Says the same of every group.
    fn seen(answers: bool) -> LossWitness {
        let seen = Some(LossEvidence::Outside { answers });
        Box::new(move |_| Box::pin(std::future::ready(seen)))
    }

    /// Hears a word as it comes from another node.
    async fn hear(book: &Arc<LossBook>, word: Signed<LossWord>) -> Result<(), String> {
        let book = Arc::clone(book);
        tokio::task::spawn_blocking(move || book.hear(vec![word])).await.unwrap()
    }

    #[tokio::test]
    async fn a_group_that_answers_is_not_lost_whoever_says_so() {
        let clock = kit().clock;
        let now = clock.wall();
        let open = || LossBook::new(LostGroups::default(), Box::new(|_| Ok(())), kit().clock);
        let book = open();
        assert!(hear(&book, word("group-x", now)).await.is_err(), "it cannot be told yet");
        book.look_with(seen(true));
        assert!(hear(&book, word("group-x", now)).await.unwrap_err().contains("is not lost"));
        assert!(book.watch().borrow().is_empty());
        let book = open();
        book.look_with(seen(false));
        assert_eq!(hear(&book, word("group-x", now)).await, Ok(()));
        assert!(book.watch().borrow().has("group-x"));
    }

    #[tokio::test]
    async fn what_is_not_written_down_is_not_known() {
        let (disk, clock) = (Arc::<Mutex<Option<LostGroups>>>::default(), kit().clock);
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
        let book = LossBook::new(LostGroups::default(), write, clock);
        book.look_with(seen(false));
        assert_eq!(hear(&book, word("group-x", now)).await, Ok(()));
        let full = hear(&book, word("group-y", now)).await;
        assert!(full.unwrap_err().contains("the disk is full"));
        let forged = Signed { signature: Vec::new(), ..word("group-z", now) };
        assert!(hear(&book, forged).await.is_err());
        let known = book.watch();
        assert!(known.borrow().has("group-x") && known.borrow().len() == 1);
        assert_eq!(disk.lock().as_ref(), Some(&**known.borrow()));
    }
}
