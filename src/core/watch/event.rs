//! Events, effects and options of the watcher.

use std::{collections::BTreeMap, sync::Arc};

use super::{Selector, WatchError, WatchEvent, WatchSpec};
use crate::{
    feed::{FeedRequest, FeedResponse, ScopeRange},
    home::{GroupName, remote_groups::Contact},
    model::{
        object::{Object, ObjectId, Version},
        position::Spot,
    },
    state_machine::Ticket,
    world::{Area, Extent, World},
};

/// Identifies a client's connection or stream. Never reused.
pub type ConnectionId = u64;

#[derive(Debug, Clone, Copy)]
pub struct WatcherOptions {
    /// `spatial.tick`.
    pub tick_us: u64,
    /// `limits.watches`.
    pub watches_max: usize,
    /// `limits.connectionWatches`.
    pub connection_watches_max: usize,
    /// `limits.watchGroups`.
    pub groups_max: usize,
    /// `limits.watchObjects`.
    pub objects_max: usize,
    /// `limits.watchBytes`.
    pub batch_bytes_max: usize,
    /// `limits.watchStall`.
    pub stall_us: u64,
}

/// Planted bugs that the simulation must catch. Only tests can set them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WatchFaults {
    /// Watch rule 3: a scope is queried before its subscription is confirmed.
    pub queries_first: bool,
    /// Watch rule 4: an object is shown on a feed's report alone, without a read.
    pub trusts_reports: bool,
    /// Watch rule 5: the loss and the return of a member cause no resynchronisation.
    pub ignores_lost_members: bool,
    /// Watch rule 6: an object that leaves its group counts as deleted.
    pub exits_on_transfer: bool,
    /// Watch rule 7: a live position stays although it is never persisted.
    pub never_rewinds: bool,
    /// Watch rule 8: a watch resumes without asking for the changes since its token.
    pub resumes_blindly: bool,
    /// Watch rule 17: a member's isolation causes no resynchronisation.
    pub ignores_isolation: bool,
}

/// The groups, as this node knows them.
#[derive(Debug, Clone, PartialEq)]
pub struct Topology {
    pub world: World,
    /// The live groups, including the node's own, and where they may have objects.
    pub groups: BTreeMap<GroupName, Extent>,
    /// The groups' cells, if objects spill out of them. Only those count towards the limit of groups.
    pub unspilled: Arc<BTreeMap<String, Extent>>,
    /// Whether the node is in a group that is standalone or has joined its network. If not, there
    /// may be more groups.
    pub is_complete: bool,
    /// Whether objects of a lost group may be in no group yet (network rule 13).
    pub is_adopting: bool,
}

/// A client's request.
#[derive(Debug)]
pub enum WatchCommand {
    Start(Box<WatchSpec>),
    /// Replaces the area.
    Update(Selector),
    Cancel,
}

#[derive(Debug)]
pub enum WatcherEvent {
    /// The client has gone.
    Disconnected(ConnectionId),
    Topology(Topology),
    /// Completion of [`WatcherEffect::Ask`].
    Responded {
        ticket: Ticket,
        response: Option<FeedResponse>,
    },
    /// Completion of [`WatcherEffect::Query`]; `None` unless the page is complete.
    Queried {
        ticket: Ticket,
        page: Option<ScopePage>,
    },
    /// Completion of [`WatcherEffect::Read`].
    Read {
        ticket: Ticket,
        found: Option<FoundObject>,
    },
    /// Completion of [`WatcherEffect::LoadGeofence`]: the area, or why the object is no geofence.
    GeofenceLoaded {
        ticket: Ticket,
        loaded: Option<Result<Area, String>>,
    },
    /// The node is stopping.
    Stop,
    Tick,
}

/// A page of the objects that a group has in a scope.
#[derive(Debug, Default)]
pub struct ScopePage {
    /// Each id with the versions of its value and position, if the query reports both.
    pub objects: Vec<(ObjectId, Option<(Version, Version)>)>,
    /// The cursor of the next page; `None` on the last one.
    pub next: Option<ObjectId>,
}

/// The result of a safe read.
#[derive(Debug)]
pub struct FoundObject {
    pub object: Option<Object>,
    /// The live position that a replica has, and its version.
    pub live: Option<(Spot, Version)>,
    /// Its home, if it exists.
    pub home: Option<GroupName>,
}

#[derive(Debug)]
pub enum WatcherEffect {
    /// Send a request to a member's feed, or without `member` to that of any member.
    Ask { ticket: Ticket, group: GroupName, member: Option<Contact>, request: FeedRequest },
    /// Run a safe query in one group for the persisted objects of a prefix or a region.
    Query { ticket: Ticket, group: GroupName, range: ScopeRange, after: Option<ObjectId> },
    /// Run a safe read at the object's home.
    Read { ticket: Ticket, id: ObjectId },
    /// Run a safe read, and parse the value as a shape.
    LoadGeofence { ticket: Ticket, id: ObjectId },
    /// Send events to a client, each with the number of its watch.
    Deliver { connection: ConnectionId, events: Vec<(u32, WatchEvent)> },
    /// End a client's stream.
    Close { connection: ConnectionId, reason: WatchError },
}

/// The clients' connections.
pub trait WatcherEnv {
    /// Returns whether a connection can take another batch of events.
    fn is_writable(&self, connection: ConnectionId) -> bool;
}

/// Gauges, and counters since the watcher started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WatcherStats {
    pub watches: u64,
    pub connections: u64,
    /// The objects that the node follows.
    pub objects: u64,
    /// The watches that are degraded.
    pub degraded: u64,
    /// The feeds that the node subscribes to.
    pub sources: u64,
    pub events: u64,
    pub gaps: u64,
    pub stalls: u64,
    /// Resynchronisations of a group.
    pub resyncs: u64,
}

impl std::iter::Sum for WatcherStats {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self {
            watches: a.watches + b.watches,
            connections: a.connections + b.connections,
            objects: a.objects + b.objects,
            degraded: a.degraded + b.degraded,
            sources: a.sources + b.sources,
            events: a.events + b.events,
            gaps: a.gaps + b.gaps,
            stalls: a.stalls + b.stalls,
            resyncs: a.resyncs + b.resyncs,
        })
    }
}

/// The effects of a step, and the tickets for their completions.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub effects: Vec<WatcherEffect>,
    /// Also a logical clock: tickets order the starts of reads and of synchronisations.
    pub last_ticket: Ticket,
}

impl Output {
    /// Emits an effect with a new ticket, and returns that.
    pub fn start(&mut self, effect: impl FnOnce(Ticket) -> WatcherEffect) -> Ticket {
        let ticket = self.last_ticket.issue();
        self.effects.push(effect(ticket));
        ticket
    }
}
