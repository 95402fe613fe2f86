//! Creates and connects the storage actors (replication, transactions, expiry, ledger and repair) and the read
//! and write paths. Nothing runs until a supervisor starts the children.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};

use super::{
    HomePath, ReadPath, RemoteGroups, WritePath,
    conflicts::{ConflictCounts, ConflictResolver},
    idempotency::IdempotencyCache,
    transactions::HomeAccess,
};
use nomad_actors::{
    expiry::{ExpiryActor, ExpiryArgs},
    feed::{ChangeFeed, FeedActor, FeedArgs, FeedRpcHandler},
    homes::{HomesMsg, SaveAdoption, SaveForkLoser},
    ledger::{LedgerActor, LedgerArgs, LedgerMsg, LedgerRpcHandler, LedgerStatusCell},
    local_store::{LocalStore, LocalStoreArgs, LocalStoreMsg},
    outbox::{ActiveMerges, OutboxActor, OutboxArgs, OutboxMsg, OutboxStatusCell},
    publisher::PublisherHandle,
    repair_sweeper::{
        self, RepairRpcHandler, RepairStatusCell, RepairSweeper, RepairSweeperArgs,
        RepairSweeperMsg,
    },
    replica_reader::{ListingRpcHandler, ReplicaReader, ReplicaReaderArgs},
    replica_writer::{
        FormerGroups, ReplicaRpcHandler, ReplicaWriter, ReplicaWriterArgs, ReplicaWriterMsg,
        RescanProgress, RoundStats, ShardRouter,
    },
    rpc::member_filter::MemberFilter,
    shared::group_view::GroupView,
    starts::SharedBootRegistry,
    transactions::{TransactionsActor, TransactionsArgs},
};
use nomad_core::{
    feed::FeedOptions,
    home::{
        GroupName, HomeEpoch, OwnershipChange,
        group_message::{GroupRequest, GroupResponse, ObjectOp},
        holder_message::HomeClaim,
        resumption::UnfinishedTransfer,
    },
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    outbox::OutboxLimits,
    register::{RegisterOp, RegisterOutcome, SHARDS},
    transaction::TransactionStats,
};
use nomad_ports::{
    Clock, ObjectStore, PeerHandler, PeerTransport, RegisterClient, peer_transport::Service,
};
use nomad_runtime::{
    ActorSystem, Address, RequestContext, StatusCell, supervisor::ChildSpec, worker, worker_at,
};

/// The time allowed for the outbox to persist its watermark.
const WATERMARK_TIMEOUT_US: u64 = 5_000_000;

/// The dependencies and settings of the storage actors.
pub struct StorageArgs {
    pub system: ActorSystem,
    /// The name of the actors' supervisor.
    pub supervisor: &'static str,
    pub store: Arc<dyn ObjectStore>,
    /// The transport to the other members.
    pub transport: Arc<dyn PeerTransport>,
    /// The view of the node and its group.
    pub view: GroupView,
    /// The capacity of the outbox.
    pub limits: OutboxLimits,
    /// The longest pause between the ledger's counts (`schedule.ledgerCleanup`).
    pub ledger_cleanup: Duration,
    /// The interval of anti-entropy (`schedule.repair`).
    pub repair: Duration,
    /// The interval of the scan for expired objects (`schedule.dbCleanup`).
    pub cleanup: Duration,
    pub feed: FeedOptions,
    pub boots: Arc<SharedBootRegistry>,
    /// Called when the node has fallen too far behind and must rejoin with a new incarnation.
    pub on_left_behind: Arc<dyn Fn() + Send + Sync>,
}

/// The storage actors, not yet started, and the handles to them.
pub struct Storage {
    /// The specs for their supervisor.
    pub children: Vec<ChildSpec>,
    /// The store's writer.
    pub writer: Address<LocalStoreMsg>,
    pub reads: ReadPath,
    pub writes: WritePath,
    pub ledger: Address<LedgerMsg>,
    pub sweeper: Address<RepairSweeperMsg>,
    /// Receives all changes, for the publisher and the watchers.
    pub feed: ChangeFeed,
    pub rescans: Arc<RescanProgress>,
    pub former_groups: Arc<FormerGroups>,
    pub stats: StorageStats,
    /// The RPC handlers for other members' messages.
    pub handlers: [(Service, Arc<dyn PeerHandler>); 5],
    /// The client through which background work runs register operations.
    pub register_client: Arc<dyn RegisterClient>,
    /// Rejects non-members' messages to `handlers`.
    pub member_filter: MemberFilter,
    /// Routes register operations to their shards.
    pub router: ShardRouter,
    /// Stores the loser of a fork in the lost-and-found.
    pub save_fork_loser: SaveForkLoser,
    pub save_adoption: SaveAdoption,
    /// The handles to other groups. Set once, if the node has a network.
    pub remote: Arc<OnceLock<RemoteGroups>>,
}

/// The stats of the storage actors.
#[derive(Clone)]
pub struct StorageStats {
    pub outbox: Arc<OutboxStatusCell>,
    pub rounds: Arc<RoundStats>,
    pub ledger: Arc<LedgerStatusCell>,
    pub repair: Arc<RepairStatusCell>,
    pub conflicts: Arc<ConflictCounts>,
    pub transactions: Arc<StatusCell<TransactionStats>>,
}

impl Storage {
    pub fn new(args: &StorageArgs) -> Self {
        let StorageArgs { system, supervisor, store, transport, view, .. } = args;
        let stats = StorageStats {
            outbox: Arc::default(),
            rounds: Arc::default(),
            ledger: Arc::default(),
            repair: Arc::default(),
            conflicts: Arc::default(),
            transactions: Arc::default(),
        };
        let (rescans, former_groups) =
            (Arc::<RescanProgress>::default(), Arc::<FormerGroups>::default());

        let writer_args = LocalStoreArgs { store: Arc::clone(store) };
        let (writer, writer_spec) =
            worker::<LocalStore>(system, "local_store", supervisor, writer_args);
        let expiry_args = ExpiryArgs { store: writer.clone(), interval: args.cleanup };
        let (_, expiry_spec) = worker::<ExpiryActor>(system, "expiry", supervisor, expiry_args);
        let ledger_args = LedgerArgs {
            store: Arc::clone(store),
            transport: Arc::clone(transport),
            view: Arc::clone(view),
            count_interval: args.ledger_cleanup,
            status_cell: Arc::clone(&stats.ledger),
        };
        let (ledger, ledger_spec) =
            worker::<LedgerActor>(system, "ledger", supervisor, ledger_args);

        let outbox_set_later = Arc::<OnceLock<Address<OutboxMsg>>>::default();
        let feed = ChangeFeed::new(Address::new(system, "feed", supervisor));
        let sweeper = Address::new(system, "repair_sweeper", supervisor);
        let shards = (0..SHARDS).map(|shard| {
            let name = format!("replica_writer-{shard}");
            let (sweeper, from) = (sweeper.clone(), Arc::from(name.as_str()));
            let args = ReplicaWriterArgs {
                shard,
                store: Arc::clone(store),
                transport: Arc::clone(transport),
                view: Arc::clone(view),
                boot_acks: args.boots.boot_acks(),
                rescans: Arc::clone(&rescans),
                former_groups: Arc::clone(&former_groups),
                outbox: Arc::clone(&outbox_set_later),
                on_left_behind: Arc::clone(&args.on_left_behind),
                on_missed: Arc::new(move |id, value_bytes| {
                    let missed = RepairSweeperMsg::Missed { id, value_bytes };
                    sweeper.tell(&from, RequestContext::default(), missed);
                }),
                feed: feed.clone(),
                last_version_time: Arc::default(),
                stats: Arc::clone(&stats.rounds),
            };
            worker::<ReplicaWriter>(system, &name, supervisor, args)
        });
        let (workers, shard_specs): (Vec<_>, Vec<_>) = shards.unzip();
        let (recipients, from) = (workers.clone(), Arc::<str>::from("link"));
        args.boots.set_listener(Box::new(move |event| {
            for worker in &recipients {
                worker.tell(
                    &from,
                    RequestContext::default(),
                    ReplicaWriterMsg::Boot(event.clone()),
                );
            }
        }));
        let router = ShardRouter::new(workers.clone(), Arc::clone(&system.clock));
        let feed_args = FeedArgs {
            options: args.feed,
            feed: feed.clone(),
            view: Arc::clone(view),
            router: router.clone(),
        };
        let feed_spec = worker_at::<FeedActor>(system, feed.address(), feed_args);
        let remote = Arc::<OnceLock<RemoteGroups>>::default();
        let transactions = Address::new(system, "transactions", supervisor);
        let homes =
            HomePath::new(router.clone(), Arc::clone(view), Arc::clone(&remote), transactions);
        let resolver = ConflictResolver::new(
            system.clone(),
            Arc::clone(store),
            Arc::clone(view),
            homes.clone(),
            (Arc::clone(&outbox_set_later), Arc::clone(&stats.conflicts)),
        );
        let (save_fork_loser, save_adoption) =
            (resolver.fork_loser_sink(), resolver.adoption_sink());
        let from = Arc::clone(homes.transactions.name());
        let transactions_args = TransactionsArgs {
            objects: Arc::new(HomeAccess {
                homes: homes.clone(),
                conflicts: resolver.clone(),
                from,
            }),
            store: Arc::clone(store),
            router: router.clone(),
            status_cell: Arc::clone(&stats.transactions),
        };
        let transactions_spec =
            worker_at::<TransactionsActor>(system, &homes.transactions, transactions_args);
        let outbox_args = OutboxArgs {
            store: Arc::clone(store),
            merge_sink: Arc::new(resolver.clone()),
            limits: args.limits,
            node_tag: view.load().this.node.tag(),
            status_cell: Arc::clone(&stats.outbox),
            active_merges: ActiveMerges::default(),
        };
        let (outbox, outbox_spec) =
            worker::<OutboxActor>(system, "outbox", supervisor, outbox_args);
        // Set once: there is one outbox.
        let _ = outbox_set_later.set(outbox.clone());
        let reader_args = ReplicaReaderArgs { store: Arc::clone(store) };
        let (reader, reader_spec) =
            worker::<ReplicaReader>(system, "replica_reader", supervisor, reader_args);
        let register_client: Arc<dyn RegisterClient> = Arc::new(ShardRegisterClient {
            router: router.clone(),
            publisher: feed.publisher.clone(),
            outbox: outbox.clone(),
            remote: Arc::clone(&remote),
            view: Arc::clone(view),
            clock: Arc::clone(&system.clock),
            from: "repair_sweeper".into(),
        });
        let sweeper_args = RepairSweeperArgs {
            store: Arc::clone(store),
            transport: Arc::clone(transport),
            view: Arc::clone(view),
            registers: Arc::clone(&register_client),
            options: repair_sweeper::options(args.repair, args.cleanup),
            status_cell: Arc::clone(&stats.repair),
        };
        let sweeper_spec = worker_at::<RepairSweeper>(system, &sweeper, sweeper_args);

        let member_filter = MemberFilter::new(system.clone(), Arc::clone(view));
        let replicas = ReplicaRpcHandler::new(system.clone(), workers, Arc::clone(store));
        let listing = ListingRpcHandler::new(system.clone(), reader.clone(), Arc::clone(view));
        let repair = RepairRpcHandler::new(system.clone(), sweeper.clone());
        let subscribers = FeedRpcHandler::new(system.clone(), feed.address().clone());
        let handlers = [
            (Service::Replica, member_filter.wrap(Service::Replica, replicas)),
            (
                Service::Ledger,
                member_filter
                    .wrap(Service::Ledger, LedgerRpcHandler::new(system.clone(), ledger.clone())),
            ),
            (Service::Repair, member_filter.wrap(Service::Repair, repair)),
            (Service::Listing, member_filter.wrap(Service::Listing, listing)),
            (Service::Feed, member_filter.wrap(Service::Feed, subscribers)),
        ];
        let mut children = vec![writer_spec, expiry_spec, feed_spec];
        children.extend(shard_specs);
        children.extend([transactions_spec, outbox_spec, reader_spec, ledger_spec, sweeper_spec]);
        let of_group = (Arc::clone(view), Arc::clone(transport), homes.clone());
        let replicas = (Arc::clone(store), Arc::clone(&stats.repair));
        let reads = ReadPath::new(system.clone(), reader, replicas, of_group);
        let writes = WritePath {
            store: Arc::clone(store),
            view: Arc::clone(view),
            homes,
            outbox,
            reads: reads.clone(),
            conflicts: resolver,
            idempotency: IdempotencyCache::default(),
        };
        Self {
            children,
            writer,
            reads,
            writes,
            ledger,
            sweeper,
            feed,
            rescans,
            former_groups,
            stats,
            handlers,
            member_filter,
            router,
            register_client,
            save_fork_loser,
            save_adoption,
            remote,
        }
    }
}

/// Runs register operations on this node's shard workers.
struct ShardRegisterClient {
    router: ShardRouter,
    publisher: PublisherHandle,
    outbox: Address<OutboxMsg>,
    remote: Arc<OnceLock<RemoteGroups>>,
    view: GroupView,
    clock: Arc<dyn Clock>,
    from: Arc<str>,
}

/// Purges a federated group's tombstone. The holders and the directory must know of the delete
/// first, or an older copy or fast write could resurrect the object (home rule 9).
async fn purge_in_network(
    (router, publisher): (&ShardRouter, &PublisherHandle),
    (homes, from): (&Address<HomesMsg>, &Arc<str>),
    cx: RequestContext,
    id: ObjectId,
    version: Version,
) -> RegisterOutcome {
    let query = RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
    let RegisterOutcome::Ownership(state) = router.run_to_outcome(from, cx, &id, query).await
    else {
        return RegisterOutcome::Busy;
    };
    // A sealed tombstone stays in any case, and a later write makes the purge a no-op.
    let is_current =
        state.ownership.is_home(&state.value) && state.value.version() == Some(version);
    let epoch = state.ownership.epoch;
    if is_current {
        let record = |reply| HomesMsg::RecordDelete { id: id.clone(), epoch, version, reply };
        let is_recorded = publisher.confirm(from, cx, &id).await
            && homes.ask(from, cx, record).await.is_ok_and(|outcome| outcome.result.is_ok());
        if !is_recorded {
            return RegisterOutcome::Busy;
        }
    } else if state.value.version() == Some(version) {
        return RegisterOutcome::Busy;
    }
    let outcome = router.run_to_outcome(from, cx, &id, RegisterOp::PurgeTombstone(version)).await;
    if is_current && outcome == RegisterOutcome::Done {
        homes.tell(from, RequestContext::default(), HomesMsg::Purged { id, epoch });
    }
    outcome
}

impl RegisterClient for ShardRegisterClient {
    fn run(
        &self,
        id: ObjectId,
        operation: RegisterOp,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, RegisterOutcome> {
        let (router, from) = (self.router.clone(), Arc::clone(&self.from));
        let publisher = self.publisher.clone();
        let is_shared = self.view.load().is_federated() && !id.is_hidden();
        let homes = self.remote.get().filter(|_| is_shared).map(|remote| remote.homes.clone());
        Box::pin(async move {
            let cx = RequestContext { trace, deadline: Some(deadline) };
            match (operation, homes) {
                (RegisterOp::PurgeTombstone(version), Some(homes))
                    if version != Version::default() =>
                {
                    purge_in_network((&router, &publisher), (&homes, &from), cx, id, version).await
                }
                (operation, _) => router.run_to_outcome(&from, cx, &id, operation).await,
            }
        })
    }

    fn watermark(&self) -> BoxFuture<'static, Option<Version>> {
        let (outbox, from) = (self.outbox.clone(), Arc::clone(&self.from));
        let deadline = Some(self.clock.monotonic().plus_us(WATERMARK_TIMEOUT_US));
        Box::pin(async move {
            let cx = RequestContext { deadline, ..RequestContext::default() };
            let asked = outbox.ask(&from, cx, |reply| OutboxMsg::Watermark { reply }).await;
            asked.ok().and_then(Result::ok)
        })
    }

    fn transfer(
        &self,
        id: ObjectId,
        to: GroupName,
        trace: TraceContext,
        deadline: MonotonicUs,
    ) -> BoxFuture<'static, bool> {
        let own = self.view.load().group().map(|table| GroupName::from(table.name.as_str()));
        let Some((remote, from)) = self.remote.get().zip(own) else {
            return std::future::ready(false).boxed();
        };
        let (homes, sender) = (remote.homes.clone(), Arc::clone(&self.from));
        Box::pin(async move {
            let cx = RequestContext { trace, deadline: Some(deadline) };
            let request = Box::new(GroupRequest::Execute {
                id,
                operation: ObjectOp::Transfer { to },
                idempotency_key: None,
            });
            let asked =
                homes.ask(&sender, cx, |reply| HomesMsg::GroupRequest { from, request, reply });
            let Ok(GroupResponse::Executed(ended)) = asked.await else { return false };
            // `NotHome` means that the object has already left.
            matches!(*ended, RegisterOutcome::Done | RegisterOutcome::NotHome(_))
        })
    }

    fn resume_transfers(&self, ids: Vec<ObjectId>) {
        if let Some(remote) = self.remote.get() {
            let transfers = ids.into_iter().map(|id| UnfinishedTransfer { id, target: None });
            remote.homes.tell(
                &self.from,
                RequestContext::default(),
                HomesMsg::ResumeTransfers { transfers: transfers.collect() },
            );
        }
    }

    fn check_fork(&self, id: ObjectId, with: HomeClaim) {
        if let Some(remote) = self.remote.get() {
            let rival = HomesMsg::ForkSuspected { id, home: with };
            remote.homes.tell(&self.from, RequestContext::default(), rival);
        }
    }
}
