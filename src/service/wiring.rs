//! How the actors of the storage are made and wired: those that keep the objects of the node's group, those that look after
//! them, and the ways to read and write that requests use. Nothing runs yet: a supervisor starts the children.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};

use super::{
    Beyond, HomePath, ReadPath, WritePath,
    conflicts::{CarryingDrain, ConflictCounts},
    named_writes::NamedWrites,
};
use nomad_actors::{
    Address, Context, Kit,
    expiry::{ExpiryActor, ExpiryArgs},
    gate::MemberGate,
    group_view::GroupView,
    homes::{HomesMsg, KeepForked},
    ledger::{self, LedgerActor, LedgerArgs, LedgerDoor, LedgerGauge, LedgerMsg},
    local_store::{LocalStore, LocalStoreArgs, LocalStoreMsg},
    outbox::{ActiveMerges, OutboxActor, OutboxArgs, OutboxGauge, OutboxMsg},
    repair_sweeper::{
        self, RepairDoor, RepairGauge, RepairSweeper, RepairSweeperArgs, RepairSweeperMsg,
    },
    replica_reader::{ListingDoor, ReplicaReader, ReplicaReaderArgs},
    replica_writer::{
        Endings, ReplicaDoor, ReplicaWriter, ReplicaWriterArgs, ReplicaWriterMsg, Rescans,
        RoundsGauge, Writers,
    },
    shell::worker,
    starts::StartBook,
    supervisor::ChildSpec,
};
use nomad_core::{
    home::{
        GroupName,
        message::Entry,
        request::{GroupAnswer, GroupRequest, HomeOrder},
    },
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    outbox::Limits,
    register::{RegisterOrder, RegisterOutcome, SHARDS},
};
use nomad_ports::{
    Clock, ObjectStore, PeerHandler, PeerTransport, Rounds, peer_transport::Service,
};

/// How long the outbox may take to make its promise durable.
const WATERMARK_LIMIT_US: u64 = 5_000_000;

/// What the storage is made with.
pub struct StorageArgs {
    /// What all actors share.
    pub kit: Kit,
    /// The name of their supervisor.
    pub supervisor: &'static str,
    /// The store.
    pub store: Arc<dyn ObjectStore>,
    /// The way to the other members.
    pub transport: Arc<dyn PeerTransport>,
    /// The node and its group.
    pub view: GroupView,
    /// What the outbox may hold.
    pub limits: Limits,
    /// How often the ledger compares digests and removes what has expired (`schedule.ledgerCleanup`).
    pub ledger_cleanup: Duration,
    /// How often replicas are compared with those of the other members (`schedule.repair`).
    pub repair: Duration,
    /// How often expired objects are looked for (`schedule.dbCleanup`).
    pub cleanup: Duration,
    /// What the node knows of starts.
    pub starts: Arc<StartBook>,
    /// Is told that the node has to come back under a new claim.
    pub left_behind: Arc<dyn Fn() + Send + Sync>,
}

/// The actors of the storage, not running yet, and the ways to them.
pub struct Storage {
    /// How their supervisor starts them.
    pub children: Vec<ChildSpec>,
    /// The store's writer.
    pub writer: Address<LocalStoreMsg>,
    /// The way to read.
    pub reads: ReadPath,
    /// The way to write.
    pub writes: WritePath,
    /// Who knows who holds which object.
    pub ledger: Address<LedgerMsg>,
    /// Who repairs replicas.
    pub sweeper: Address<RepairSweeperMsg>,
    /// Which rescans are done.
    pub rescans: Arc<Rescans>,
    /// What is known of earlier groups.
    pub endings: Arc<Endings>,
    /// What they show of themselves.
    pub figures: StorageFigures,
    /// Where the other members' messages come in.
    pub doors: [(Service, Arc<dyn PeerHandler>); 4],
    /// The same for those who look after objects.
    pub upkeep: Arc<dyn Rounds>,
    /// What lets members alone through to these doors.
    pub gate: MemberGate,
    /// The way to the registers of the group.
    pub rounds: Writers,
    /// The way to the lost-and-found for what had two homes.
    pub keep: KeepForked,
    /// What is beyond the group. To be set once, where there is anything.
    pub beyond: Arc<OnceLock<Beyond>>,
}

/// What the actors of the storage show of themselves.
#[derive(Clone)]
pub struct StorageFigures {
    /// What waits to be replicated.
    pub outbox: Arc<OutboxGauge>,
    /// What has become of the rounds.
    pub rounds: Arc<RoundsGauge>,
    /// How the group's objects stand.
    pub ledger: Arc<LedgerGauge>,
    /// What repair has done.
    pub repair: Arc<RepairGauge>,
    /// What two groups had both changed.
    pub conflicts: Arc<ConflictCounts>,
}

impl Storage {
    /// Makes the actors and the ways to them.
    pub fn new(args: &StorageArgs) -> Self {
        let StorageArgs { kit, supervisor, store, transport, view, .. } = args;
        let figures = StorageFigures {
            outbox: Arc::default(),
            rounds: Arc::default(),
            ledger: Arc::default(),
            repair: Arc::default(),
            conflicts: Arc::default(),
        };
        let (rescans, endings) = (Arc::<Rescans>::default(), Arc::<Endings>::default());

        let writer_args = LocalStoreArgs { store: Arc::clone(store) };
        let (writer, writer_spec) =
            worker::<LocalStore>(kit, "local_store", supervisor, writer_args);
        let expiry_args = ExpiryArgs { store: writer.clone(), interval: args.cleanup };
        let (_, expiry_spec) = worker::<ExpiryActor>(kit, "expiry", supervisor, expiry_args);
        let ledger_args = LedgerArgs {
            store: Arc::clone(store),
            transport: Arc::clone(transport),
            view: Arc::clone(view),
            cleanup: args.ledger_cleanup,
            gauge: Arc::clone(&figures.ledger),
        };
        let (ledger, ledger_spec) = worker::<LedgerActor>(kit, "ledger", supervisor, ledger_args);

        let holds = ledger::holds_listener(ledger.clone());
        let outbox_set_later = Arc::<OnceLock<Address<OutboxMsg>>>::default();
        let shards = (0..SHARDS).map(|shard| {
            let args = ReplicaWriterArgs {
                shard,
                store: Arc::clone(store),
                transport: Arc::clone(transport),
                view: Arc::clone(view),
                counted: args.starts.counted(),
                rescans: Arc::clone(&rescans),
                endings: Arc::clone(&endings),
                outbox: Arc::clone(&outbox_set_later),
                left_behind: Arc::clone(&args.left_behind),
                holds: Arc::clone(&holds),
                given: Arc::default(),
                gauge: Arc::clone(&figures.rounds),
            };
            worker::<ReplicaWriter>(kit, &format!("replica_writer-{shard}"), supervisor, args)
        });
        let (workers, shard_specs): (Vec<_>, Vec<_>) = shards.unzip();
        let (told, from) = (workers.clone(), Arc::<str>::from("link"));
        args.starts.tell(Box::new(move |fact| {
            for worker in &told {
                worker.tell(&from, Context::default(), ReplicaWriterMsg::Starts(fact.clone()));
            }
        }));
        let writers = Writers::new(workers.clone(), Arc::clone(&kit.clock));
        let beyond = Arc::<OnceLock<Beyond>>::default();
        let homes = HomePath::new(writers.clone(), Arc::clone(view), Arc::clone(&beyond));
        let drain = CarryingDrain::new(
            kit.clone(),
            Arc::clone(store),
            Arc::clone(view),
            homes.clone(),
            (Arc::clone(&outbox_set_later), Arc::clone(&figures.conflicts)),
        );
        let keep = drain.keeper();
        let outbox_args = OutboxArgs {
            store: Arc::clone(store),
            drain: Arc::new(drain),
            limits: args.limits,
            node_tag: view.load().this.node.tag(),
            gauge: Arc::clone(&figures.outbox),
            running: ActiveMerges::default(),
        };
        let (outbox, outbox_spec) = worker::<OutboxActor>(kit, "outbox", supervisor, outbox_args);
        // Set once: there is one outbox.
        let _ = outbox_set_later.set(outbox.clone());
        let reader_args = ReplicaReaderArgs { store: Arc::clone(store) };
        let (reader, reader_spec) =
            worker::<ReplicaReader>(kit, "replica_reader", supervisor, reader_args);
        let upkeep: Arc<dyn Rounds> = Arc::new(GroupRounds {
            writers: writers.clone(),
            outbox: outbox.clone(),
            beyond: Arc::clone(&beyond),
            view: Arc::clone(view),
            clock: Arc::clone(&kit.clock),
            from: "repair_sweeper".into(),
        });
        let sweeper_args = RepairSweeperArgs {
            store: Arc::clone(store),
            transport: Arc::clone(transport),
            view: Arc::clone(view),
            rounds: Arc::clone(&upkeep),
            options: repair_sweeper::options(args.repair, args.cleanup),
            gauge: Arc::clone(&figures.repair),
        };
        let (sweeper, sweeper_spec) =
            worker::<RepairSweeper>(kit, "repair_sweeper", supervisor, sweeper_args);

        let gate = MemberGate::new(kit.clone(), Arc::clone(view));
        let replicas = ReplicaDoor::new(kit.clone(), workers, Arc::clone(store));
        let listing = ListingDoor::new(kit.clone(), reader.clone(), Arc::clone(view));
        let repair = RepairDoor::new(kit.clone(), sweeper.clone());
        let doors = [
            (Service::Replica, gate.before(Service::Replica, replicas)),
            (
                Service::Ledger,
                gate.before(Service::Ledger, LedgerDoor::new(kit.clone(), ledger.clone())),
            ),
            (Service::Repair, gate.before(Service::Repair, repair)),
            (Service::Listing, gate.before(Service::Listing, listing)),
        ];
        let mut children = vec![writer_spec, expiry_spec];
        children.extend(shard_specs);
        children.extend([outbox_spec, reader_spec, ledger_spec, sweeper_spec]);
        let of_group = (Arc::clone(view), Arc::clone(transport), homes.clone());
        let reads = ReadPath::new(kit.clone(), reader, Arc::clone(store), of_group);
        let writes = WritePath {
            store: Arc::clone(store),
            view: Arc::clone(view),
            homes,
            outbox,
            reads: reads.clone(),
            repair: Arc::clone(&figures.repair),
            named: NamedWrites::default(),
        };
        Self {
            children,
            writer,
            reads,
            writes,
            ledger,
            sweeper,
            rescans,
            endings,
            figures,
            doors,
            gate,
            rounds: writers,
            upkeep,
            keep,
            beyond,
        }
    }
}

/// The rounds of this node, by its workers.
struct GroupRounds {
    writers: Writers,
    outbox: Address<OutboxMsg>,
    beyond: Arc<OnceLock<Beyond>>,
    view: GroupView,
    clock: Arc<dyn Clock>,
    from: Arc<str>,
}

impl Rounds for GroupRounds {
    fn run(
        &self,
        id: ObjectId,
        order: RegisterOrder,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, RegisterOutcome> {
        let (writers, from) = (self.writers.clone(), Arc::clone(&self.from));
        Box::pin(async move {
            let cx = Context { trace, deadline: Some(deadline) };
            // What other groups have not heard of would come back with an older write of theirs (home rule 9).
            let clears =
                matches!(order, RegisterOrder::Clear(version) if version != Version::default());
            if clears && !writers.publications().confirm(&from, cx, &id).await {
                return RegisterOutcome::Busy;
            }
            writers.outcome(&from, cx, &id, order).await
        })
    }

    fn watermark(&self) -> BoxFuture<'static, Option<Version>> {
        let (outbox, from) = (self.outbox.clone(), Arc::clone(&self.from));
        let deadline = Some(self.clock.monotonic().plus_us(WATERMARK_LIMIT_US));
        Box::pin(async move {
            let cx = Context { deadline, ..Context::default() };
            let asked = outbox.ask(&from, cx, |reply| OutboxMsg::Watermark { reply }).await;
            asked.ok().and_then(Result::ok)
        })
    }

    fn give_away(
        &self,
        id: ObjectId,
        to: GroupName,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, bool> {
        let own = self.view.load().group().map(|table| GroupName::from(table.name.as_str()));
        let Some((beyond, from)) = self.beyond.get().zip(own) else {
            return std::future::ready(false).boxed();
        };
        let (homes, sender) = (beyond.homes.clone(), Arc::clone(&self.from));
        Box::pin(async move {
            let cx = Context { trace, deadline: Some(deadline) };
            let request =
                Box::new(GroupRequest::Run { id, order: HomeOrder::Move { to }, name: None });
            let asked = homes.ask(&sender, cx, |reply| HomesMsg::Asked { from, request, reply });
            let Ok(GroupAnswer::Ran(ended)) = asked.await else { return false };
            // It has gone by itself.
            matches!(*ended, RegisterOutcome::Done | RegisterOutcome::Elsewhere(_))
        })
    }

    fn settle(&self, ids: Vec<ObjectId>) {
        if let Some(beyond) = self.beyond.get() {
            beyond.homes.tell(&self.from, Context::default(), HomesMsg::Unsettled { ids });
        }
    }

    fn compare(&self, id: ObjectId, with: Entry) {
        if let Some(beyond) = self.beyond.get() {
            let rival = HomesMsg::Rival { id, home: with };
            beyond.homes.tell(&self.from, Context::default(), rival);
        }
    }
}
