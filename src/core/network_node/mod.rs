//! A node's part in the network protocol, while its group is federated.
//!
//! | module | runs on | job |
//! |---|---|---|
//! | `follower` | every node | keeps the newest table, and tracks unreachable groups |
//! | `update` | every node | signed tables, and the deltas between them |
//! | `scan` | every node | what a member reports of its store |
//! | `client` | every node | confirms and changes the table for local callers |
//! | `root` | any member of the root | commits commands to the table's register |
//! | `takeover` | the node that needs one | probes groups declared lost, and starts a new term |
//! | `agent` | the super-peer | does what the table asks of its group |
//! | `joining` | the super-peer | finds or founds a network, and merges it with others |
//! | `scan_job` | the super-peer | reads all members' stores, and sends the result on |
//! | `upgrade` | the root's super-peer | raises the table's wire version |
//!
//! Invariant: all progress is in the table, the group's configuration and the registers. Any part
//! may stop between two steps, and another node takes the work up.

mod agent;
mod client;
pub mod event;
mod follower;
mod joining;
mod liveness;
pub mod message;
mod root;
pub mod scan;
mod scan_job;
mod takeover;
#[cfg(test)]
mod tests;
pub mod update;
mod upgrade;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use self::{
    agent::Agent,
    client::Client,
    event::{GroupFacts, NetworkEffect, NetworkEnv, NetworkEvent},
    follower::Follower,
    message::{NetworkRequest, NetworkResponse, Peer},
    root::Root,
    scan::ScanPage,
    scan_job::ScanStep,
    takeover::Takeover,
    update::SignedTable,
};
use crate::{
    balance::BalanceMode,
    home::{
        GroupName,
        group_message::{GroupRequest, GroupResponse},
    },
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
    network::{NetworkFaults, table::NetworkTable},
    register::{OpId, RegisterOp, RegisterOutcome},
    state_machine::{NoResponse, Now, StateMachine, Ticket},
};

/// Timeout of a request that its receiver answers from memory or with a few rounds.
const RESPONSE_TIMEOUT_US: u64 = 3_000_000;

/// Identity and intervals of a [`NetworkNode`].
#[derive(Debug, Clone)]
pub struct NetworkOptions {
    pub group: GroupName,
    pub node: NodeId,
    /// Interval at which a super-peer compares its table with that of the next group, and probes
    /// unreachable groups. Other members compare with their super-peer half as often.
    pub poll_interval_us: u64,
    /// Interval between raises of the liveness watermark.
    pub liveness_interval_us: u64,
    /// Cap on the delay before failed work is retried.
    pub backoff_max_us: u64,
    /// `network.balance`: the mode of a network that this node founds.
    pub balance: BalanceMode,
    /// Fault flags for the simulation.
    #[cfg(test)]
    pub faults: NetworkFaults,
}

impl NetworkOptions {
    pub fn new(group: GroupName, node: NodeId) -> Self {
        Self {
            group,
            node,
            poll_interval_us: 5_000_000,
            liveness_interval_us: 3_600_000_000,
            backoff_max_us: 1_000_000,
            balance: BalanceMode::Off,
            #[cfg(test)]
            faults: NetworkFaults::default(),
        }
    }

    /// Returns the fault flags, which are all off outside tests.
    fn faults(&self) -> NetworkFaults {
        #[cfg(test)]
        return self.faults;
        #[cfg(not(test))]
        return NetworkFaults::default();
    }
}

/// The state machine of the `network_table` actor.
#[derive(Debug)]
pub struct NetworkNode {
    options: NetworkOptions,
    tickets: Ticket,
    pending: BTreeMap<Ticket, Purpose>,
    follower: Follower,
    client: Client,
    root: Root,
    takeover: Option<Takeover>,
    /// Present while this node leads its group.
    agent: Option<Agent>,
    /// The earliest timer that the last step has set.
    due: Option<MonotonicUs>,
}

/// The part that awaits a completion.
#[derive(Debug)]
enum Purpose {
    Sync {
        peer: Peer,
        pushed: bool,
    },
    Confirm {
        root: GroupName,
    },
    /// A local caller's command.
    Declare {
        op: OpId,
        root: GroupName,
    },
    Root,
    Takeover(GroupName),
    Command,
    Found(Arc<SignedTable>),
    ReadTable,
    Scan(ScanStep),
    /// A page of this node's store, for another member or for this one.
    ServeScan(Caller),
    WireVersion(GroupName),
    Ignore,
}

/// The recipient of a response.
#[derive(Debug, Clone, Copy)]
enum Caller {
    Remote(OpId),
    /// Another part of this node.
    Local(Ticket),
    /// A local caller of [`NetworkEvent::DeclareLost`].
    Operator(OpId),
    Nobody,
}

#[derive(Debug)]
enum Completion {
    Network(Result<NetworkResponse, NoResponse>),
    Homes(Result<GroupResponse, NoResponse>),
    Register(RegisterOutcome),
    Page(Option<ScanPage>),
}

/// A message from this node to itself.
enum Loopback {
    Request(Ticket, NetworkRequest),
    Response(Ticket, NetworkResponse),
}

/// Context of one call to `step`.
struct Step<'a> {
    node: &'a mut NetworkNode,
    now: Now,
    env: &'a dyn NetworkEnv,
    out: Vec<NetworkEffect>,
    loopback: VecDeque<Loopback>,
}

impl NetworkNode {
    /// Starts from the table on this node's disk. The first event should follow at once.
    pub fn new(options: NetworkOptions, table: Option<Arc<SignedTable>>) -> Self {
        Self {
            options,
            tickets: Ticket::default(),
            pending: BTreeMap::new(),
            follower: Follower::new(table),
            client: Client::default(),
            root: Root::default(),
            takeover: None,
            agent: None,
            due: None,
        }
    }
}

impl StateMachine for NetworkNode {
    type Event = NetworkEvent;
    type Effect = NetworkEffect;
    type Env<'a> = dyn NetworkEnv + 'a;

    fn step(&mut self, now: Now, event: NetworkEvent, env: &Self::Env<'_>) -> Vec<NetworkEffect> {
        let mut step = Step { node: self, now, env, out: Vec::new(), loopback: VecDeque::new() };
        step.on_event(event);
        loop {
            step.run();
            if step.loopback.is_empty() {
                return step.out;
            }
            while let Some(message) = step.loopback.pop_front() {
                match message {
                    Loopback::Request(ticket, request) => {
                        let from = Peer::Member(step.node.options.node);
                        step.on_request(Caller::Local(ticket), from, request);
                    }
                    Loopback::Response(ticket, response) => {
                        step.on_completion(ticket, Completion::Network(Ok(response)));
                    }
                }
            }
        }
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        self.due
    }
}

impl<'a> Step<'a> {
    fn on_event(&mut self, event: NetworkEvent) {
        match event {
            NetworkEvent::Confirm { op } => self.on_confirm(op),
            NetworkEvent::DeclareLost { op, groups } => self.on_declare_lost(op, groups),
            NetworkEvent::Commit { op, command } => self.on_local_command(op, *command),
            NetworkEvent::Request { op, from, request } => {
                self.on_request(Caller::Remote(op), from, *request);
            }
            NetworkEvent::Check { group } => self.on_check(group),
            NetworkEvent::Responded { ticket, response } => {
                self.on_completion(ticket, Completion::Network(response.map(|it| *it)));
            }
            NetworkEvent::HomesResponded { ticket, response } => {
                self.on_completion(ticket, Completion::Homes(response));
            }
            NetworkEvent::Executed { ticket, outcome } => {
                self.on_completion(ticket, Completion::Register(outcome));
            }
            NetworkEvent::Scanned { ticket, page } => {
                self.on_completion(ticket, Completion::Page(page));
            }
            NetworkEvent::Tick => {}
        }
    }

    /// Starts all work that is due, and sets the timer for the rest.
    fn run(&mut self) {
        self.node.due = None;
        self.run_agent();
        self.run_takeover();
        self.run_client();
        self.run_root();
        self.run_follower();
    }

    fn on_request(&mut self, caller: Caller, from: Peer, request: NetworkRequest) {
        match request {
            NetworkRequest::Sync(sync) => self.on_sync(caller, &from, sync),
            NetworkRequest::Promise { floor, head } => self.on_promise(caller, &from, floor, head),
            NetworkRequest::Commit { head, command } => {
                let from = match from {
                    Peer::Group(group) => group,
                    Peer::Member(_) => self.own().clone(),
                };
                self.on_commit(caller, from, head, command);
            }
            NetworkRequest::Scan(request) if matches!(from, Peer::Member(_)) => {
                let ticket = self.ticket(Purpose::ServeScan(caller));
                self.out.push(NetworkEffect::Scan { ticket, request });
            }
            NetworkRequest::Scan(_) => self.respond(caller, NetworkResponse::Scanned(None)),
            NetworkRequest::WireVersion => {
                self.respond(caller, NetworkResponse::WireVersion(self.facts().wire_version));
            }
        }
    }

    fn on_completion(&mut self, ticket: Ticket, completion: Completion) {
        let Some(purpose) = self.node.pending.remove(&ticket) else { return };
        match (purpose, completion) {
            (Purpose::Sync { peer, pushed }, Completion::Network(response)) => {
                self.on_synced(&peer, pushed, response);
            }
            (Purpose::Confirm { root }, Completion::Network(response)) => {
                self.on_confirmed(&root, response);
            }
            (Purpose::Declare { op, root }, Completion::Network(response)) => {
                self.on_declared(op, &root, response);
            }
            (Purpose::Root, Completion::Register(outcome)) => self.on_root_executed(outcome),
            (Purpose::Takeover(group), completion) => self.on_takeover_input(&group, completion),
            (Purpose::Command, Completion::Network(response)) => self.on_command_done(response),
            (Purpose::Found(table), Completion::Register(outcome)) => {
                self.on_founded(table, &outcome);
            }
            (Purpose::ReadTable, Completion::Register(outcome)) => self.on_table_read(outcome),
            (Purpose::Scan(step), completion) => self.on_scan_input(step, completion),
            (Purpose::WireVersion(group), Completion::Network(response)) => {
                self.on_wire_version(group, &response);
            }
            (Purpose::ServeScan(caller), Completion::Page(page)) => {
                self.respond(caller, NetworkResponse::Scanned(page));
            }
            _ => {}
        }
    }

    fn own(&self) -> &GroupName {
        &self.node.options.group
    }

    fn facts(&self) -> &'a GroupFacts {
        self.env.group()
    }

    fn is_leader(&self) -> bool {
        self.facts().leader == Some(self.node.options.node)
    }

    /// Returns this node's table, unless its group is in another network.
    fn signed_table(&self) -> Option<Arc<SignedTable>> {
        self.node.follower.table.clone().filter(|signed| self.fits(&signed.table))
    }

    fn table(&self) -> Option<Arc<NetworkTable>> {
        self.signed_table().map(|signed| Arc::clone(&signed.table))
    }

    fn fits(&self, table: &NetworkTable) -> bool {
        self.facts().floor.is_none_or(|floor| table.continues(floor.network))
    }

    /// Returns whether a time has come, and otherwise sets the timer for it.
    fn is_due(&mut self, at: MonotonicUs) -> bool {
        let is_due = at <= self.now.monotonic;
        if !is_due {
            self.node.due = Some(self.node.due.map_or(at, |due| due.min(at)));
        }
        is_due
    }

    /// Returns a time between three and five quarters of `delay_us` from now.
    fn jittered(&self, delay_us: u64) -> MonotonicUs {
        self.now.monotonic.plus_us(delay_us / 4 * 3 + self.now.entropy % (delay_us / 2).max(1))
    }

    fn ticket(&mut self, purpose: Purpose) -> Ticket {
        let ticket = self.node.tickets.issue();
        self.node.pending.insert(ticket, purpose);
        ticket
    }

    fn ask(&mut self, to: Peer, request: NetworkRequest, timeout_us: u64, purpose: Purpose) {
        let ticket = self.ticket(purpose);
        let is_local = match &to {
            Peer::Group(group) => group == self.own(),
            Peer::Member(node) => *node == self.node.options.node,
        };
        if is_local {
            return self.loopback.push_back(Loopback::Request(ticket, request));
        }
        self.out.push(NetworkEffect::Ask { ticket, to, request: Box::new(request), timeout_us });
    }

    fn ask_homes(
        &mut self,
        group: GroupName,
        request: GroupRequest,
        timeout_us: u64,
        purpose: Purpose,
    ) {
        let (ticket, request) = (self.ticket(purpose), Box::new(request));
        self.out.push(NetworkEffect::AskHomes { ticket, group, request, timeout_us });
    }

    fn execute(&mut self, id: ObjectId, operation: RegisterOp, purpose: Purpose) {
        let ticket = self.ticket(purpose);
        self.out.push(NetworkEffect::Execute { ticket, id, operation });
    }

    fn respond(&mut self, caller: Caller, response: NetworkResponse) {
        match caller {
            Caller::Remote(op) => {
                self.out.push(NetworkEffect::Respond { op, response: Box::new(response) });
            }
            Caller::Local(ticket) => self.loopback.push_back(Loopback::Response(ticket, response)),
            Caller::Operator(op) => self.on_declared(op, &self.own().clone(), Ok(response)),
            Caller::Nobody => {}
        }
    }
}
