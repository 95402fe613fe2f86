//! Creates and connects the storage actors (replication, transactions, expiry, ledger and repair) and the read
//! and write paths. Nothing runs until a supervisor starts the children.

use std::{sync::Arc, time::Duration};

use tokio::runtime::Handle;

use super::{HomePath, ReadPath, RemoteGroups, WritePath, idempotency::IdempotencyCache};
use crate::group_requests::{GroupRequests, load::LoadEstimator};
use nomad_actors::{
    conflicts::{ConflictCounts, ConflictResolver},
    expiry::{ExpiryActor, ExpiryArgs},
    feed::{FeedActor, FeedArgs},
    group_view::GroupView,
    handles::{
        boot_registry::SharedBootRegistry,
        catalog::SharedCatalog,
        change_feed::ChangeFeed,
        merges::ActiveMerges,
        publisher::PublisherHandle,
        rescan_progress::RescanProgress,
        shard_router::{ShardRouter, host_count, host_of},
        shared_state::{HardStateCell, RepairStatusCell},
    },
    ledger::{LedgerActor, LedgerArgs, LedgerStatusCell},
    local_store::LocalStore,
    messages::{
        ledger::LedgerMsg, local_store::LocalStoreMsg, membership::MembershipMsg,
        repair_sweeper::RepairSweeperMsg, replica_writer::ReplicaWriterMsg, triggers::TriggersMsg,
    },
    outbox::{OutboxActor, OutboxArgs, OutboxStatusCell},
    register_client::ShardRegisterClient,
    repair_sweeper::{self, RepairSweeper, RepairSweeperArgs},
    replica_reader::{ListingRpcHandler, ReplicaReader},
    replica_writer::{ReplicaRpcHandler, ReplicaWriter, ReplicaWriterArgs, RoundStats},
    rpc::member_filter::MemberFilter,
    settler::CensusCell,
    transactions::{TransactionsActor, TransactionsArgs},
    triggers::load_catalog,
    write_order::{EarlierWrites, SharedOrder},
};
use nomad_core::{
    feed::FeedOptions, outbox::OutboxLimits, register::SHARDS, transaction::TransactionStats,
};
use nomad_ports::{
    ObjectStore, PeerHandler, PeerTransport, RegisterClient, peer_transport::Service,
};
use nomad_runtime::{
    ActorSystem, Address, RequestContext, StatusCell, supervisor::ChildSpec, worker, worker_at,
};

/// The dependencies and settings of the storage actors.
pub struct StorageArgs {
    pub system: ActorSystem,
    /// The name of the actors' supervisor.
    pub supervisor: &'static str,
    /// That of the `triggers` actor. Changes wait for the rules until `trigger_rules` runs.
    pub triggers_supervisor: &'static str,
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
    pub membership: Address<MembershipMsg>,
    pub publisher: PublisherHandle,
    /// The handles to other groups, if the node has the network actors.
    pub remote: Option<Arc<RemoteGroups>>,
}

/// The storage actors, not yet started, and the handles to them.
pub struct Storage {
    /// The specs for their supervisor.
    pub children: Vec<ChildSpec>,
    /// The store's writer.
    pub writer: Address<LocalStoreMsg>,
    pub reads: ReadPath,
    pub writes: WritePath,
    pub group: GroupRequests,
    /// The settler's census of the group's objects.
    pub census: Arc<CensusCell>,
    pub ledger: Address<LedgerMsg>,
    pub sweeper: Address<RepairSweeperMsg>,
    /// Receives all changes, for the publisher and the watchers.
    pub feed: ChangeFeed,
    /// The address at which the `triggers` actor is to run.
    pub triggers: Address<TriggersMsg>,
    pub rescans: Arc<RescanProgress>,
    pub hard_state: Arc<HardStateCell>,
    pub stats: StorageStats,
    /// The RPC handlers for other members' messages.
    pub handlers: [(Service, Arc<dyn PeerHandler>); 5],
    /// The client through which background work runs register operations.
    pub register_client: Arc<dyn RegisterClient>,
    /// Rejects non-members' messages to `handlers`.
    pub member_filter: MemberFilter,
    /// Routes register operations to their shards.
    pub router: ShardRouter,
    pub homes: HomePath,
    pub conflicts: ConflictResolver,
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
        let (rescans, hard_state) =
            (Arc::<RescanProgress>::default(), Arc::<HardStateCell>::default());

        let (writer, writer_spec) =
            worker::<LocalStore>(system, "local_store", supervisor, Arc::clone(store));
        let expiry_args = ExpiryArgs { store: writer.clone(), interval: args.cleanup };
        let (_, expiry_spec) = worker::<ExpiryActor>(system, "expiry", supervisor, expiry_args);
        let triggers = Address::new(system, "triggers", args.triggers_supervisor);
        let catalog = SharedCatalog::new(triggers.clone(), load_catalog(&**store));
        let ledger_args = LedgerArgs {
            store: Arc::clone(store),
            transport: Arc::clone(transport),
            view: Arc::clone(view),
            catalog: catalog.clone(),
            count_interval: args.ledger_cleanup,
            status_cell: Arc::clone(&stats.ledger),
        };
        let (ledger, ledger_spec) =
            worker::<LedgerActor>(system, "ledger", supervisor, ledger_args);

        let outbox = Address::new(system, "outbox", supervisor);
        let feed =
            ChangeFeed::new(Address::new(system, "feed", supervisor), args.publisher.clone());
        let sweeper = Address::new(system, "repair_sweeper", supervisor);
        let hosts = host_count(Handle::try_current().map_or(1, |it| it.metrics().num_workers()));
        // The others are idle. Released commands name all of them.
        let shards = (0..usize::from(SHARDS)).map(|number| {
            let name = format!("replica_writer-{number}");
            let args = ReplicaWriterArgs {
                shards: (0..SHARDS).filter(|shard| host_of(*shard, hosts) == number).collect(),
                store: Arc::clone(store),
                transport: Arc::clone(transport),
                view: Arc::clone(view),
                boot_acks: args.boots.boot_acks(),
                rescans: Arc::clone(&rescans),
                hard_state: Arc::clone(&hard_state),
                outbox: outbox.clone(),
                membership: args.membership.clone(),
                sweeper: sweeper.clone(),
                feed: feed.clone(),
                catalog: catalog.clone(),
                last_version_times: Default::default(),
                stats: Arc::clone(&stats.rounds),
            };
            worker::<ReplicaWriter>(system, &name, supervisor, Arc::new(args))
        });
        let (mut workers, shard_specs): (Vec<_>, Vec<_>) = shards.unzip();
        workers.truncate(hosts);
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
        let transactions = Address::new(system, "transactions", supervisor);
        let homes =
            HomePath::new(router.clone(), Arc::clone(view), args.remote.clone(), transactions);
        let resolver = ConflictResolver::new(
            system.clone(),
            Arc::clone(store),
            Arc::clone(view),
            homes.clone(),
            (outbox.clone(), Arc::clone(&stats.conflicts)),
        );
        let transactions_args = TransactionsArgs {
            homes: homes.clone(),
            conflicts: resolver.clone(),
            store: Arc::clone(store),
            router: router.clone(),
            status_cell: Arc::clone(&stats.transactions),
        };
        let transactions_spec =
            worker_at::<TransactionsActor>(system, &homes.transactions, transactions_args);
        let order = SharedOrder::default();
        let outbox_args = OutboxArgs {
            store: Arc::clone(store),
            merge_sink: Arc::new(resolver.clone()),
            catalog: catalog.clone(),
            hard_state: Arc::clone(&hard_state),
            order: order.clone(),
            limits: args.limits,
            node_tag: view.load().this.node.tag(),
            status_cell: Arc::clone(&stats.outbox),
            active_merges: ActiveMerges::default(),
        };
        let outbox_spec = worker_at::<OutboxActor>(system, &outbox, outbox_args);
        let (reader, reader_spec) =
            worker::<ReplicaReader>(system, "replica_reader", supervisor, Arc::clone(store));
        let register_client: Arc<dyn RegisterClient> = Arc::new(ShardRegisterClient {
            router: router.clone(),
            publisher: feed.publisher.clone(),
            outbox: outbox.clone(),
            homes: args.remote.as_ref().map(|remote| remote.homes.clone()),
            view: Arc::clone(view),
            clock: Arc::clone(&system.clock),
            from: "repair_sweeper".into(),
        });
        let sweeper_args = RepairSweeperArgs {
            catalog: catalog.clone(),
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
        let local = (Arc::clone(store), Arc::clone(&stats.repair));
        let listing = ListingRpcHandler::new(
            system.clone(),
            (reader.clone(), outbox.clone()),
            Arc::clone(view),
            local.clone(),
        );
        let edge = Arc::clone(&listing.edge);
        let handlers = [
            (Service::Replica, member_filter.wrap(Service::Replica, replicas)),
            (Service::Listing, member_filter.wrap(Service::Listing, listing)),
            member_filter.serve(&ledger),
            member_filter.serve(&sweeper),
            member_filter.serve(feed.address()),
        ];
        let mut children = vec![writer_spec, expiry_spec, feed_spec];
        children.extend(shard_specs);
        children.extend([transactions_spec, outbox_spec, reader_spec, ledger_spec, sweeper_spec]);
        let of_group = (Arc::clone(view), Arc::clone(transport), homes.clone());
        let reads = ReadPath::new(system.clone(), reader, local, of_group);
        let census = Arc::<CensusCell>::default();
        let load =
            LoadEstimator::new(reads.clone(), Arc::clone(&census), Arc::clone(&stats.ledger));
        let group = GroupRequests { reads: reads.clone(), load, edge };
        let writes = WritePath {
            publisher: args.publisher.clone(),
            store: Arc::clone(store),
            view: Arc::clone(view),
            homes: homes.clone(),
            earlier: Arc::new(EarlierWrites {
                store: Arc::clone(store),
                clock: Arc::clone(&system.clock),
                outbox,
                homes: homes.clone(),
                catalog: catalog.clone(),
                order,
            }),
            reads: reads.clone(),
            conflicts: resolver.clone(),
            catalog,
            idempotency: IdempotencyCache::default(),
        };
        Self {
            children,
            writer,
            reads,
            writes,
            group,
            census,
            ledger,
            sweeper,
            feed,
            triggers,
            rescans,
            hard_state,
            stats,
            handlers,
            member_filter,
            router,
            register_client,
            homes,
            conflicts: resolver,
        }
    }
}
