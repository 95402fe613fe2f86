//! Runs each member's [`NetworkNode`], and models what it depends on: the group's configuration,
//! the members' stores and the links.

use std::sync::Arc;

use rand::RngExt as _;

use super::{
    HOUR, MEMBERS, MS, S, World, WorldEvent,
    events::{Sender, SimEvent},
};
use crate::{
    home::{
        GroupName, Ownership,
        directory::{DirectoryEntry, entry_prefix},
        holder_message::Signed,
    },
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs, wire::CommonVersion},
    network::{
        FloorChange,
        command::FormerState,
        table::{EntryState, GroupInfo, NetworkTable},
    },
    network_node::{
        NetworkNode, NetworkOptions,
        event::{GroupFacts, NetworkEffect, NetworkEnv, NetworkEvent},
        message::{NetworkRequest, Peer},
        scan::{ScanCursor, ScanItem, ScanKind, ScanPage, ScanRequest},
        update::{SignedTable, TableDigest},
    },
    state_machine::{NoResponse, StateMachine as _, Ticket},
    world::{Position, World as Size},
};

pub const REPLICATION_FACTOR: u32 = 3;

struct Env {
    facts: GroupFacts,
    advertised: Vec<(GroupName, bool)>,
    objects: u64,
}

impl NetworkEnv for Env {
    fn group(&self) -> &GroupFacts {
        &self.facts
    }

    fn advertised(&self) -> &[(GroupName, bool)] {
        &self.advertised
    }

    fn object_count(&self) -> u64 {
        self.objects
    }

    fn sign(&self, digest: TableDigest) -> Option<Signed<TableDigest>> {
        Some(Signed::unsigned(digest))
    }

    fn verify(&self, _: &Signed<TableDigest>) -> bool {
        true
    }
}

fn node_id(group: usize, member: usize) -> NodeId {
    NodeId::from_key([(group * MEMBERS + member) as u8 + 1; 32])
}

impl World {
    /// In one run of four, the groups are upgraded one after another, from the previous or the oldest version.
    pub fn wire_version(&self, n: usize) -> CommonVersion {
        let step = if self.plan.is_long { 6 * HOUR } else { 2 * S };
        let is_old = self.seed % 4 == 3 && !self.is_healed && self.now < (n as u64 + 1) * step;
        let old = if self.seed % 8 == 3 { CommonVersion::OLDEST } else { CommonVersion(11) };
        if is_old { old } else { CommonVersion::NEWEST }
    }

    fn network_env(&self, n: usize) -> Env {
        let group = &self.groups[n];
        let info = GroupInfo {
            site: Position { x: n as f64, y: 0.0 },
            world: Size::plane(10.0, 10.0),
            contacts: Vec::new(),
            members: (0..MEMBERS).map(|member| node_id(n, member)).collect(),
            member_count: group.member_count,
            replication_factor: REPLICATION_FACTOR,
            is_permanent: group.is_permanent,
            is_draining: group.successor.is_some(),
            forced: group.forced,
            profile: Default::default(),
        };
        let facts = GroupFacts {
            info,
            leader: Some(node_id(n, group.leader)),
            has_majority: true,
            epoch: group.epoch,
            layout_epoch: group.layout_epoch,
            is_stable: group.is_stable,
            floor: group.table_floor,
            is_unpublished: !group.is_published,
            forbids_split: false,
            is_drained: group.is_drained,
            wire_version: self.wire_version(n),
        };
        let advertised = self.advertised(n).map(|it| (it.name.clone(), !it.is_published));
        let objects = group.registers.keys().filter(|id| !id.is_hidden()).count() as u64;
        Env { facts, advertised: advertised.collect(), objects }
    }

    /// Starts or restarts a member's state machine, from the table in its memory.
    pub fn start_network_node(&mut self, n: usize, member: usize) {
        let mut options = NetworkOptions::new(self.groups[n].name.clone(), node_id(n, member));
        options.faults = self.bugs.network;
        (options.poll_interval_us, options.backoff_max_us) = match self.plan.is_long {
            _ if self.is_healed => (30 * S, 5 * S),
            true => (4 * HOUR, HOUR),
            false => (5 * S, S),
        };
        options.liveness_interval_us = 4 * HOUR;
        let it = &mut self.groups[n].members[member];
        it.network = Some(NetworkNode::new(options, it.table.clone()));
        (it.network_generation, it.network_alarm) = (it.network_generation + 1, None);
        self.schedule(self.now, self.network_tick(n, member));
    }

    fn network_tick(&self, n: usize, member: usize) -> SimEvent {
        SimEvent::Network { to: self.network_address(n, member), event: NetworkEvent::Tick }
    }

    pub fn network_address(&self, group: usize, member: usize) -> Sender {
        let generation = self.groups[group].members[member].network_generation;
        Sender { group, member, generation, ticket: Ticket(0), is_network: true }
    }

    /// Shows a group's members that its configuration or the adverts have changed.
    pub fn notify_members(&mut self, n: usize) {
        for member in 0..MEMBERS {
            self.schedule(self.now, self.network_tick(n, member));
        }
    }

    pub fn tell_network(&mut self, to: Sender, event: NetworkEvent) {
        let (now, env) = (self.clock_reading(to.group), self.network_env(to.group));
        let is_federated = self.groups[to.group].is_federated;
        let member = &mut self.groups[to.group].members[to.member];
        let is_current = is_federated && member.network_generation == to.generation;
        let Some(node) = member.network.as_mut().filter(|_| is_current) else { return };
        let effects = node.step(now, event, &env);
        member.network_alarm.take_if(|alarm| *alarm <= self.now);
        let due = node.next_due().map(|MonotonicUs(due)| due);
        if let Some(due) = due.filter(|due| member.network_alarm.is_none_or(|alarm| *due < alarm)) {
            member.network_alarm = Some(due);
            self.schedule(due, SimEvent::Network { to, event: NetworkEvent::Tick });
        }
        for effect in effects {
            self.execute_network(to, effect);
        }
    }

    fn execute_network(&mut self, of: Sender, effect: NetworkEffect) {
        match effect {
            NetworkEffect::Ask { ticket, to, request, timeout_us } => {
                self.ask_network(Sender { ticket, ..of }, &to, request, timeout_us);
            }
            NetworkEffect::AskHomes { ticket, group, request, timeout_us } => {
                let deadline = self.now + timeout_us;
                self.send_group_request(Sender { ticket, ..of }, &group, request, deadline);
            }
            NetworkEffect::Execute { ticket, id, operation } => {
                let (by, at) = (Sender { ticket, ..of }, self.now + self.delay() / 4);
                self.schedule(at, SimEvent::Register { by, id, operation, idempotency_key: None });
            }
            NetworkEffect::Scan { ticket, request } => {
                let event = NetworkEvent::Scanned { ticket, page: self.scan(of.group, &request) };
                let at = self.now + self.delay() / 4;
                self.schedule(at, SimEvent::Network { to: of, event });
            }
            NetworkEffect::RaiseFloor(floor) => {
                let member = &mut self.groups[of.group].members[of.member];
                member.disk = member.table.clone();
                let raise = WorldEvent::RaiseFloor { group: of.group, by: of.member, floor };
                let at = self.now + self.delay() / 4;
                self.schedule(at, SimEvent::World(raise));
            }
            NetworkEffect::Release => {
                let at = self.now + self.delay();
                self.schedule(at, SimEvent::World(WorldEvent::Ended(of.group)));
            }
            NetworkEffect::Install(signed) => self.install(of, signed),
            NetworkEffect::Respond { op, response } => {
                let Some(to) = self.group_requests.remove(&op) else { return };
                let event = NetworkEvent::Responded { ticket: to.ticket, response: Ok(response) };
                self.deliver(of.group, to.group, SimEvent::Network { to, event });
            }
            NetworkEffect::AddContacts { .. }
            | NetworkEffect::Reachability { .. }
            | NetworkEffect::Complete { .. } => {}
        }
    }

    fn ask_network(
        &mut self,
        by: Sender,
        to: &Peer,
        request: Box<NetworkRequest>,
        timeout_us: u64,
    ) {
        let (n, member, from) = match to {
            Peer::Group(name) => {
                let n = self.index_of(name);
                let hearing = (0..MEMBERS).filter(|it| !self.is_deaf(n, *it));
                let hearing: Vec<_> = hearing.collect();
                let member = hearing.get(self.rng.random_range(0..hearing.len().max(1)));
                (n, member.copied().unwrap_or(0), Peer::Group(self.groups[by.group].name.clone()))
            }
            Peer::Member(node) => {
                let member = (0..MEMBERS).find(|it| node_id(by.group, *it) == *node).unwrap();
                (by.group, member, Peer::Member(node_id(by.group, by.member)))
            }
        };
        let event = NetworkEvent::Responded { ticket: by.ticket, response: Err(NoResponse) };
        self.schedule(self.now + timeout_us, SimEvent::Network { to: by, event });
        let is_deaf = self.is_deaf(by.group, by.member) || self.is_deaf(n, member);
        if !is_deaf || matches!(*request, NetworkRequest::Scan(_)) {
            let message = || SimEvent::NetworkRequest {
                to: (n, member),
                from: from.clone(),
                request: request.clone(),
                by,
            };
            self.send((by.group, n), message, true);
        }
    }

    /// Returns whether a member currently exchanges no tables, so that its own becomes stale.
    fn is_deaf(&self, n: usize, member: usize) -> bool {
        self.groups[n].members[member].deaf_until > self.now
    }

    pub fn on_network_request(
        &mut self,
        (n, member): (usize, usize),
        from: Peer,
        request: Box<NetworkRequest>,
        by: Sender,
    ) {
        self.next_op += 1;
        let op = self.next_op;
        self.group_requests.insert(op, by);
        self.tell_network(
            self.network_address(n, member),
            NetworkEvent::Request { op, from, request },
        );
    }

    fn install(&mut self, of: Sender, signed: Arc<SignedTable>) {
        let table = Arc::clone(&signed.table);
        let known = self.tables.entry(table.version()).or_insert_with(|| Arc::clone(&table));
        let is_new = Arc::ptr_eq(known, &table);
        // A forced change can roll the root's register back, and then leads to a new term.
        let is_forced = self.groups.iter().any(|group| group.forced > 0);
        assert!(*known == table || is_forced, "two tables have the version {:?}", table.version());
        if is_new {
            self.on_new_table(&table);
        }
        let is_written = self.rng.random_bool(0.7);
        let member = &mut self.groups[of.group].members[of.member];
        member.table = Some(signed);
        if is_written {
            member.disk = member.table.clone();
        }
    }

    /// Checks a table's invariants, and notes what it means for the run.
    fn on_new_table(&mut self, table: &NetworkTable) {
        let mut ranges: Vec<_> =
            table.live_groups().flat_map(|(_, entry)| &entry.slots).map(|it| it.range).collect();
        ranges.sort_unstable();
        let end = ranges.iter().try_fold(0, |end, range| (range.start == end).then_some(range.end));
        assert_eq!(end, Some(crate::network::slot::SLOTS), "the slots are not divided: {ranges:?}");
        assert!(table.is_live(table.root()), "the root is gone");

        let has_other_network = self.tables.keys().any(|it| it.network != table.network());
        let is_dropped = |group: &super::Group| {
            let has_joined =
                group.table_floor.is_some_and(|floor| floor.term < table.version().term);
            has_joined && table.entry(&group.name).is_none()
        };
        // Networks that meet may have the same ids. So may a group that only a lost root knew.
        if has_other_network || self.groups.iter().any(is_dropped) {
            self.oracle.allow_forks();
        }
        for n in 0..self.groups.len() {
            let group = &mut self.groups[n];
            let state = table.entry(&group.name).map(|entry| entry.state);
            group.is_published |= state == Some(EntryState::Active);
            if let Some(EntryState::Lost { at }) = state
                && group.declared_lost.replace(at).is_none()
            {
                self.on_declared_lost(n);
            }
        }
    }

    /// Starts the joint configuration that raises a group's table floor.
    pub fn raise_floor(&mut self, n: usize, by: usize, change: FloorChange) {
        let group = &mut self.groups[n];
        let is_wanted = change.raises(group.table_floor);
        if group.is_up(self.now) && group.is_stable && group.leader == by && is_wanted {
            group.table_floor = Some(change.to);
            self.begin_change(n);
        }
    }

    pub fn begin_change(&mut self, n: usize) {
        let group = &mut self.groups[n];
        (group.epoch, group.is_stable) = (group.epoch + 1, false);
        let (epoch, at) = (group.epoch, self.now + MS + self.delay());
        self.schedule(at, SimEvent::World(WorldEvent::ChangeDone { group: n, epoch }));
        self.notify_members(n);
    }

    /// Reads a page of one item, so that every scan is paged.
    fn scan(&self, n: usize, request: &ScanRequest) -> Option<ScanPage> {
        let group = Some(&self.groups[n]).filter(|group| group.epoch == request.epoch)?;
        let (mut items, mut page) = (Vec::new(), ScanPage::default());
        match &request.kind {
            // Here, objects are adopted only on demand.
            ScanKind::Adoption { .. } => {}
            ScanKind::FormerGroups => {
                let named =
                    self.groups.iter().filter(|_| group.is_upgraded).filter(|it| it.is_upgraded);
                page.former = named.map(|it| (it.name.clone(), FormerState::Named)).collect();
            }
            ScanKind::Homes { lost, .. } => {
                for (id, register) in group.registers.iter().filter(|(id, _)| !id.is_hidden()) {
                    let implicit = Ownership::implicit(&register.value);
                    let state = (&register.value, register.ownership.as_ref().unwrap_or(&implicit));
                    let item =
                        ScanItem::of_register(id, (&group.name, lost), state, self.bugs.network);
                    items.extend(item.map(|item| (0, item)));
                }
                for (section, holder) in (1..).zip(&self.holders) {
                    let copies = holder.values().map(|(copy, _)| ScanItem::of_copy(copy, lost));
                    items.extend(copies.flatten().map(|item| (section, item)));
                }
            }
            ScanKind::Entries { network, .. } | ScanKind::ExpiredEntries { network, .. } => {
                let prefix = entry_prefix(*network);
                items.extend(group.registers.iter().filter_map(|(id, register)| {
                    let id = ObjectId::parse(id.as_str().strip_prefix(&prefix)?).unwrap();
                    let object = register.value.object()?;
                    let entry = DirectoryEntry::decode(&object.value).unwrap();
                    Some((0, ScanItem { id, entry, version: object.version }))
                }));
            }
        }
        if let ScanKind::ExpiredEntries { aging_time, .. } = request.kind {
            items.retain(|(_, item)| item.entry.homes.is_expired(aging_time));
        }
        let cursor = |(section, item): &(u8, ScanItem)| ScanCursor {
            section: *section,
            id: item.id.clone(),
        };
        items.retain(|it| request.kind.covers(&it.1.id) && Some(cursor(it)) > request.after);
        page.next = items.first().filter(|_| items.len() > 1).map(cursor);
        page.items = items.into_iter().take(1).map(|(_, item)| item).collect();
        Some(page)
    }

    /// Checks that all surviving groups are in one network that has no work left.
    pub fn check_network_settled(&self) {
        let live: Vec<_> = self.groups.iter().filter(|group| !group.is_gone).collect();
        let tables = live.iter().flat_map(|group| &group.members).map(|it| it.table.as_ref());
        let tables: Vec<_> = tables.map(|it| &it.expect("a member has no table").table).collect();
        let table = tables[0];
        assert!(tables.iter().all(|it| *it == table), "the tables never converge: {tables:?}");
        let is_settled = table.header.rebuild.is_none()
            && table.live_groups().map(|(name, _)| name).eq(live.iter().map(|group| &group.name))
            && table
                .live_groups()
                .all(|(_, it)| it.state == EntryState::Active && it.handover.is_none());
        assert!(is_settled, "the network never settles: {table:?}");
    }
}
