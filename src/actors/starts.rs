//! The starts of this node and of the others (rules 16 to 20): what links, store, registers and log share, and the actor that
//! looks after it.
//!
//! [`StartBook`] is no actor: each batch of frames and each batch of the store look into it, and must not wait.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::{Mutex, MutexGuard};
use strum::IntoStaticStr;
use tokio::sync::{oneshot, watch};
use tracing::{error, warn};

use super::{
    group_view::GroupView,
    recorder::Outcome,
    shell::{ActorMessage, Described, Handled, Handling, Worker},
};
use nomad_core::{
    group::starts::{
        ChangesOf, Introduction, KnownStart, Marks, OwnStarts, StartChanges, StartFlaw,
        StartVerdict, Starts, notes_needed,
    },
    model::{node_id::NodeId, time::MonotonicUs},
};
use nomad_ports::{
    ObjectStore, PeerTransport, StartKeeper,
    object_store::{StartsRider, StoreJob},
    start_keeper::StartNews,
};

/// How often the actor looks who has to be given up, and whether there is something to write down.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// What is told of the starts of members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartFact {
    /// Answers of this node that were counted do not count any more (rule 19).
    Overtaken(NodeId),
    /// These count as having taken note of this node's start.
    Counted(Counted),
}

/// Who counts as having taken note of this node's start; `None` = it is the node's first one, which has nothing that it could
/// have lost, and waits for nobody.
pub type Counted = Option<Arc<BTreeSet<NodeId>>>;

/// Takes each fact at once, in its order.
pub type StartListener = Box<dyn Fn(&StartFact) + Send + Sync>;

/// Writes a node's own record, durably.
pub type RecordWriter = Box<dyn Fn(&OwnStarts) -> io::Result<()> + Send + Sync>;

/// The node's own record on disk.
struct OwnRecord {
    written: OwnStarts,
    write: RecordWriter,
}

/// What a node knows of starts, with what it is needed for.
pub struct StartBook {
    starts: Mutex<Starts>,
    /// Locked before `starts`, for as long as a write takes.
    record: Mutex<OwnRecord>,
    marks: Box<dyn Fn() -> Marks + Send + Sync>,
    store: Weak<dyn ObjectStore>,
    view: GroupView,
    listener: std::sync::OnceLock<StartListener>,
    counted: watch::Sender<Counted>,
    superseded: watch::Sender<Option<Arc<str>>>,
}

impl std::fmt::Debug for StartBook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StartBook({:?})", (self.marks)())
    }
}

impl StartBook {
    /// Opens it with what is on disk. `marks` says how far the node's state has got. The record may block its caller.
    pub fn new(
        starts: Starts,
        write: RecordWriter,
        marks: impl Fn() -> Marks + Send + Sync + 'static,
        store: Weak<dyn ObjectStore>,
        view: GroupView,
    ) -> Arc<Self> {
        let counted = watch::Sender::new(counted(&starts));
        Arc::new(Self {
            record: Mutex::new(OwnRecord { written: starts.own().clone(), write }),
            starts: Mutex::new(starts),
            marks: Box::new(marks),
            store,
            view,
            listener: std::sync::OnceLock::new(),
            counted,
            superseded: watch::Sender::new(None),
        })
    }

    /// Says who is told what becomes of starts. There is one.
    pub fn tell(&self, listener: StartListener) {
        let _ = self.listener.set(listener);
        self.say(&StartFact::Counted(self.counted.borrow().clone()));
    }

    /// Who counts as having taken note of this node's start.
    pub fn counted(&self) -> watch::Receiver<Counted> {
        self.counted.subscribe()
    }

    /// Set, with the reason, once others have gone on from the state that this node has: it takes no part any more.
    pub fn superseded(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.superseded.subscribe()
    }

    /// Says that this node takes no part any more. The first reason stays.
    pub fn supersede(&self, reason: &str) {
        self.superseded.send_if_modified(|old| {
            let is_first = old.is_none();
            old.get_or_insert_with(|| reason.into());
            is_first
        });
    }

    /// Says why this node's state keeps it from taking part, if it does.
    pub fn hindrance(&self) -> Option<String> {
        if let Some(reason) = &*self.superseded.borrow() {
            return Some(reason.to_string());
        }
        let view = self.view.load();
        let table = view.group()?;
        let counted = self.counted.borrow().clone()?;
        let replicas = (table.configuration().replication_factor as usize).min(table.seats.len());
        let missing: Vec<_> = table
            .seats
            .keys()
            .filter(|node| **node != view.this.node && !counted.contains(node))
            .map(NodeId::to_string)
            .collect();
        // The worst that an object can have drawn.
        let others = replicas.saturating_sub(1);
        let noted = others.saturating_sub(missing.len());
        (noted < notes_needed(replicas, others)).then(|| {
            format!(
                "it was started on a state that may not be its newest, and waits until other members have taken note of that: {}",
                missing.join(", ")
            )
        })
    }

    fn starts(&self) -> MutexGuard<'_, Starts> {
        self.starts.lock()
    }

    fn say(&self, fact: &StartFact) {
        if let Some(listener) = self.listener.get() {
            listener(fact);
        }
    }

    /// Publishes who counts, if that has changed.
    fn publish(&self, counted: Counted) {
        let is_new = self.counted.send_if_modified(|old| {
            let is_new = *old != counted;
            *old = counted;
            is_new
        });
        if is_new {
            self.say(&StartFact::Counted(self.counted.borrow().clone()));
        }
    }

    /// Goes on under another claim, whose record is written first. Blocks. Returns false if it is the claim of before.
    ///
    /// # Errors
    /// When it cannot be written. Then all is as before.
    pub fn move_to(&self, claim: u64) -> io::Result<bool> {
        let mut record = self.record.lock();
        let own = self.starts().own().clone();
        if own.claim == claim {
            return Ok(false);
        }
        let own = own.under(claim);
        (record.write)(&own)?;
        record.written = own;
        let counted = {
            let mut starts = self.starts();
            starts.move_to(claim);
            counted(&starts)
        };
        self.publish(counted);
        Ok(true)
    }

    /// Writes the node's own record if it has changed. Blocks.
    fn write_down(&self) {
        let mut record = self.record.lock();
        let own = self.starts().own().clone();
        if own == record.written {
            return;
        }
        match (record.write)(&own) {
            Ok(()) => record.written = own,
            // It is tried again. A restart before that waits for the other members, and loses nothing.
            Err(error) => warn!(%error, "the node's own starts cannot be written down"),
        }
    }

    /// The members, each with its claim.
    fn seats(&self) -> BTreeMap<NodeId, u64> {
        let view = self.view.load();
        let seats = view.group().map(|table| table.seats.iter());
        seats.into_iter().flatten().map(|(node, seat)| (*node, seat.claim)).collect()
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.view.load().group().is_some_and(|table| table.seats.contains_key(&node))
    }
}

fn counted(starts: &Starts) -> Counted {
    starts.noted().cloned().map(Arc::new)
}

impl StartKeeper for StartBook {
    fn introduce(&self) -> Introduction {
        let marks = (self.marks)();
        self.starts().introduce(marks)
    }

    fn on_record(&self, node: NodeId) -> Option<KnownStart> {
        self.starts().on_record(node)
    }

    fn judge(&self, node: NodeId, said: &Introduction, then: Option<KnownStart>) -> StartVerdict {
        self.starts().judge(node, said, then)
    }

    fn note(&self, node: NodeId, said: Introduction) -> BoxFuture<'static, Result<(), String>> {
        let (is_written, replaces) = {
            let mut starts = self.starts();
            match starts.judge(node, &said, None) {
                StartVerdict::Same => (starts.is_kept(node), false),
                StartVerdict::Later(_) => (false, starts.note(node, &said)),
                _ => return async { Err("another start was noted meanwhile".into()) }.boxed(),
            }
        };
        if replaces {
            self.say(&StartFact::Overtaken(node));
        }
        let Some(store) = self.store.upgrade().filter(|_| !is_written) else {
            return async { Ok(()) }.boxed();
        };
        let (done, written) = oneshot::channel();
        store.submit(StoreJob::Flush(Box::new(move |result| drop(done.send(result)))));
        let written = async move {
            match written.await {
                Ok(result) => result.map_err(|error| error.to_string()),
                Err(_) => Err("the store has ended".into()),
            }
        };
        written.boxed()
    }

    fn noted_by(&self, node: NodeId, claim: u64, start: u64) {
        let counted = {
            let mut starts = self.starts();
            starts.noted_by(node, claim, start);
            counted(&starts)
        };
        self.publish(counted);
    }

    fn refused_by(&self, by: NodeId, known: KnownStart, why: StartFlaw) -> bool {
        // Whoever is no member may say what it likes. But the table of a copy may be from before the others came.
        if !self.is_member(by) && self.seats().len() > 1 {
            return false;
        }
        let marks = (self.marks)();
        if self.starts().refused_by(by, known, why, marks) {
            let Marks { kept, logged } = known.marks;
            // Under its own name it is refused by the node that it is a copy of, or that is a copy of it.
            let by = match by == known.node {
                true => "the other node with its key".to_owned(),
                false => by.to_string(),
            };
            self.supersede(&format!(
                "superseded: {by} refuses this node, because {why}. There, its state had reached {kept}/{logged}; here it is at \
                 {}/{}. Start it with --rejoin-as-new to set its data directory aside and come back as a new node",
                marks.kept, marks.logged
            ));
        }
        true
    }

    fn news(&self, since: u64, is_beat: bool) -> StartNews {
        // Before the starts: nothing that leaves depends on more.
        let marks = (self.marks)();
        let of = if is_beat { ChangesOf::All } else { ChangesOf::Starts };
        let starts = self.starts();
        if starts.revision(of) <= since {
            return StartNews { marks, known: Vec::new(), revision: since };
        }
        let StartChanges { known, revision, .. } = starts.changes(since, of);
        StartNews { marks, known, revision }
    }

    fn hear(
        &self,
        from: NodeId,
        (claim, start): (u64, u64),
        marks: Marks,
        known: &[KnownStart],
    ) -> bool {
        let hears_of_others = !known.is_empty() && self.is_member(from);
        let (counts, overtaken) = {
            let mut starts = self.starts();
            let counts = starts.hear(from, claim, start, marks);
            let of_others = if counts && hears_of_others { known } else { &[] };
            (counts, starts.hear_of(from, of_others))
        };
        for node in overtaken {
            self.say(&StartFact::Overtaken(node));
        }
        counts
    }
}

impl StartsRider for StartBook {
    fn changes(&self) -> StartChanges {
        let starts = self.starts();
        starts.changes(starts.written(), ChangesOf::All)
    }

    fn on_written(&self, revision: u64) {
        self.starts().on_written(revision);
    }
}

// ---- messages ----

/// What the actor hears.
#[derive(Debug, IntoStaticStr)]
pub enum StartsMsg {
    /// Timer of the incarnation that has this number: look around.
    Look(u64),
}

impl Described for StartsMsg {
    fn kind(&self) -> &'static str {
        self.into()
    }
}

impl ActorMessage for StartsMsg {}

// ---- arguments ----

/// What the actor is started with.
#[derive(Clone)]
pub struct StartsArgs {
    /// What it looks after.
    pub book: Arc<StartBook>,
    /// The way to the other members.
    pub transport: Arc<dyn PeerTransport>,
    /// `group.quorumLossGrace`: after how long without a link a member counts as having taken note; 0 = never.
    pub grace: Duration,
}

// ---- state ----

/// The actor.
pub struct StartsActor {
    args: StartsArgs,
    /// Tells the timers of this incarnation from those of one that failed.
    incarnation: u64,
    /// Since when members that have not taken note are out of reach.
    missing: BTreeMap<NodeId, MonotonicUs>,
}

impl StartsActor {
    /// Sees who has a seat, and who is away for so long that this node goes on without its note.
    fn look(&mut self, now: MonotonicUs) {
        let StartsArgs { book, transport, grace } = &self.args;
        let (view, seats) = (book.view.load(), book.seats());
        let this = view.this.node;
        if seats.is_empty() {
            return;
        }
        let mut starts = book.starts();
        starts.seat(&seats);
        let silent = starts.end_words(&view.voters, |node| transport.reaches(node));
        let own = starts.own().clone();
        let waits_for =
            |node: &NodeId| *node != this && !own.noted.contains(node) && !transport.reaches(*node);
        self.missing.retain(|node, _| seats.contains_key(node) && waits_for(node));
        for node in seats.into_keys().filter(waits_for) {
            let since = *self.missing.entry(node).or_insert(now);
            let is_late = !grace.is_zero() && now.since(since) >= grace.as_micros() as u64;
            if is_late && starts.noted_by(node, own.claim, own.start) && own.count > 0 {
                error!(member = %node, "a member is away and could not take note of this node's restart: the node goes on without that");
            }
        }
        let counted = counted(&starts);
        drop(starts);
        for node in silent {
            book.say(&StartFact::Overtaken(node));
        }
        book.publish(counted);
    }
}

// ---- handler ----

impl Worker for StartsActor {
    type Msg = StartsMsg;
    type Args = StartsArgs;

    fn start(args: &StartsArgs, cx: &Handling<'_, StartsMsg>) -> Result<Self, String> {
        let incarnation = cx.kit.entropy.next_u64();
        cx.tick_after(LOOK_PAUSE, StartsMsg::Look(incarnation));
        Ok(Self { args: args.clone(), incarnation, missing: BTreeMap::new() })
    }

    fn handle(&mut self, cx: &Handling<'_, StartsMsg>, message: StartsMsg) -> Handled {
        let StartsMsg::Look(of) = message;
        if of != self.incarnation {
            return Ok(Outcome::Dropped("a timer of an earlier incarnation"));
        }
        cx.tick_after(LOOK_PAUSE, StartsMsg::Look(self.incarnation));
        self.look(cx.kit.clock.monotonic());
        let book = Arc::clone(&self.args.book);
        // Nobody waits for it.
        drop(tokio::task::spawn_blocking(move || book.write_down()));
        Ok(Outcome::Done("looked"))
    }
}
