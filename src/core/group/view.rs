//! A node's view of itself and its group: an immutable snapshot with one writer and many readers.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::founding::FoundingWait;
pub use super::member_status::{ForeignCell, JoinStatus, JoinWait, MemberPosition};
use crate::{
    group::{
        Member, PeerError, RetrievalMode, Settings, StorageMode,
        advert::GroupAdvert,
        control::ControlError,
        layout::Layout,
        profile::Zone,
        table::{Configuration, GroupTable, MemberEntry},
    },
    model::{
        node_id::NodeId,
        time::{MonotonicUs, UnixMs},
    },
    world::{Position, World},
};

/// A node's role and lifecycle state in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum RoleState {
    /// Searching for a group.
    Discovering,
    /// Has asked to join a group.
    Joining,
    /// A member that does not lead.
    Peer,
    /// Leads its group, and was started as a peer.
    ProvisionalSuperPeer,
    /// Leads its group, and was started as a super-peer.
    PermanentSuperPeer,
    /// A member of a group that currently has no leader.
    Electing,
    /// Leaving its group or, without a table, has left. It searches for no other group until it is
    /// invited or restarted.
    Leaving,
    /// Its group was dissolved.
    Dissolved,
}

impl RoleState {
    /// Returns the state's name in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub fn leads(self) -> bool {
        matches!(self, Self::ProvisionalSuperPeer | Self::PermanentSuperPeer)
    }
}

/// Another member's liveness, as seen by this node.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Liveness {
    /// The member responds.
    Alive,
    /// This node or another member cannot reach it.
    Suspect,
    /// No member reaches it.
    Dead,
}

impl Liveness {
    /// Returns the name used in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A member's liveness and time of last contact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LivenessObservation {
    pub liveness: Liveness,
    /// Time of the last contact; `None` if there was none.
    pub last_seen: Option<UnixMs>,
    /// Whether the link to it is up. `last_seen` is then `None`, so that time alone changes no view.
    pub is_linked: bool,
}

/// Unready reason for a skewed clock. Callers add both clock readings when they report it.
pub const WRONG_CLOCK: &str = "its clock is wrong";

/// Unready reason for a node that has found no group yet.
pub const DISCOVERING: &str = "looking for a group";

/// A node's published snapshot of itself and its group. Times are instants, never durations, which
/// would go stale.
#[derive(Debug, Clone, PartialEq)]
pub struct View {
    pub this: Member,
    /// Whether the node was started as a super-peer.
    pub permanent: bool,
    pub state: RoleState,
    /// The group that the node is waiting to join.
    pub waits_for: Option<JoinStatus>,
    /// The last failed join and its reason, while the node has no group.
    pub refused: Option<String>,
    /// The other group's cell that the node is in, if it should migrate there.
    pub away: Option<ForeignCell>,
    /// The locally applied group table; `None` without a group.
    pub table: Option<Arc<GroupTable>>,
    /// The current leader, if known; `None` during an election.
    pub super_peer: Option<NodeId>,
    /// The leader's Raft term.
    pub term: u64,
    /// The voters; during a Raft membership change, the old ones.
    pub voters: BTreeSet<NodeId>,
    /// Liveness of the other members.
    pub observations: BTreeMap<NodeId, LivenessObservation>,
    /// The number of links to members that this node has ever had.
    pub links_opened: u64,
    /// Whether a majority of the voters was recently reachable. If not, the group reports itself
    /// degraded.
    pub has_majority: bool,
    /// Whether this node's clock disagrees with the group's (rule 22).
    pub has_wrong_clock: bool,
    /// Whether the voter set has reached its full size at least once since this node joined. Until
    /// then the group may not survive the loss of a member.
    pub has_voters: bool,
    /// End of this node's lease to take part in decisions about objects (rule 14); `None` if
    /// unlimited.
    pub lease: Option<MonotonicUs>,
    /// Whether this node or its group forbids a split (rule 31).
    pub forbids_split: bool,
    /// Why this node founds no group unless it reaches another.
    pub founding_wait: Option<FoundingWait>,
    /// Whether this node leads a draining group that has transferred all its objects.
    pub is_drained: bool,
    pub world: World,
    /// This node's settings: its default modes, and the initial settings of a group that it founds.
    pub settings: Settings,
}

/// A node's startup parameters, also used to found a group.
#[derive(Debug, Clone, PartialEq)]
pub struct Founder {
    pub this: Member,
    /// Whether the node was started as a super-peer.
    pub permanent: bool,
    /// The node's incarnation in the group that it founds.
    pub incarnation: u64,
    /// Maximum number of members of that group.
    pub capacity: u32,
    pub world: World,
    /// The configured settings.
    pub settings: Settings,
}

impl Founder {
    /// A peer at the origin of a 10 by 10 world, for tests in any crate.
    #[doc(hidden)]
    pub fn example(key: u8) -> Self {
        Self {
            this: Member {
                node: NodeId::from_key([key; 32]),
                rest: format!("a:{key}0"),
                peer: format!("a:{key}1"),
                storage: format!("a:{key}2"),
                position: Position::default(),
            },
            permanent: false,
            incarnation: 1,
            capacity: 5,
            world: World::plane(10.0, 10.0),
            settings: Settings {
                storage_mode: StorageMode::Fast,
                retrieval_mode: RetrievalMode::Fast,
                migration: false,
                replication_factor: 3,
            },
        }
    }
}

impl View {
    /// Returns the view of a node that is searching for a group.
    pub fn discovering(founder: &Founder) -> Self {
        Self {
            this: founder.this.clone(),
            permanent: founder.permanent,
            state: RoleState::Discovering,
            waits_for: None,
            refused: None,
            away: None,
            table: None,
            super_peer: None,
            term: 0,
            voters: BTreeSet::new(),
            observations: BTreeMap::new(),
            links_opened: 0,
            has_majority: false,
            has_wrong_clock: false,
            has_voters: false,
            lease: None,
            forbids_split: false,
            founding_wait: None,
            is_drained: false,
            world: founder.world,
            settings: founder.settings,
        }
    }

    /// Returns the view of a node that leads its newly founded single-member group.
    pub fn founded(name: String, founder: &Founder) -> Self {
        let Founder { this, permanent, incarnation, capacity, settings, .. } = founder.clone();
        let node = this.node;
        let entry = MemberEntry { member: this, incarnation, permanent };
        let state =
            if permanent { RoleState::PermanentSuperPeer } else { RoleState::ProvisionalSuperPeer };
        Self {
            state,
            table: Some(Arc::new(
                GroupTable::found(name, entry, settings, capacity).with_world(founder.world),
            )),
            super_peer: Some(node),
            term: 1,
            voters: BTreeSet::from([node]),
            has_majority: true,
            has_voters: true,
            ..Self::discovering(founder)
        }
    }

    /// Returns the effective settings: the group's replication factor, and the node's own values
    /// otherwise.
    pub fn settings(&self) -> Settings {
        let of_group = self.group().map(|table| table.settings.replication_factor);
        let replication_factor = of_group.unwrap_or(self.settings.replication_factor);
        Settings { replication_factor, ..self.settings }
    }

    /// Returns the group table; `None` while the node is searching or joining, or if its group is
    /// dissolved.
    pub fn group(&self) -> Option<&Arc<GroupTable>> {
        let outside = [RoleState::Discovering, RoleState::Joining, RoleState::Dissolved];
        let table = self.table.as_ref().filter(|_| !outside.contains(&self.state))?;
        (table.dissolved.is_none() && table.entries.contains_key(&self.this.node)).then_some(table)
    }

    /// Returns whether [`Self::group`] has this name.
    pub fn is_member_of(&self, group: &str) -> bool {
        self.group().is_some_and(|table| table.name == group)
    }

    /// Returns whether this node is the only replica of its objects, and so a quorum by itself.
    pub fn is_single_member(&self) -> bool {
        self.group().is_none_or(|table| table.entries.len() == 1)
    }

    /// Returns whether the group knows of other groups, where objects may have their home.
    pub fn is_federated(&self) -> bool {
        self.group().is_some_and(|table| table.configuration().is_federated())
    }

    /// Returns the members, including this node; empty without a group.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.group().into_iter().flat_map(|table| table.entries.values().map(|entry| &entry.member))
    }

    /// Returns the members' positions, as reported to other groups.
    pub fn member_positions(&self) -> Vec<MemberPosition> {
        let Some(table) = self.group() else { return Vec::new() };
        let stay = &table.configuration().members;
        let member_position = |(node, entry): (&NodeId, &MemberEntry)| MemberPosition {
            node: *node,
            position: match *node == self.this.node {
                true => self.this.position,
                false => entry.member.position,
            },
            leads: self.super_peer == Some(*node),
            liveness: self.observation(node).liveness,
            is_leaving: !stay.contains(node),
        };
        table.entries.iter().map(member_position).collect()
    }

    /// Returns the epoch; 0 without a group.
    pub fn epoch(&self) -> u64 {
        self.group().map_or(0, |table| table.epoch())
    }

    /// Returns a member's liveness. This node is alive; a member not yet observed is suspect.
    pub fn observation(&self, node: &NodeId) -> LivenessObservation {
        let unseen = || match *node == self.this.node {
            true => {
                LivenessObservation { liveness: Liveness::Alive, last_seen: None, is_linked: false }
            }
            false => LivenessObservation {
                liveness: Liveness::Suspect,
                last_seen: None,
                is_linked: false,
            },
        };
        self.observations.get(node).copied().unwrap_or_else(unseen)
    }

    /// Returns the role's name in the API.
    pub fn role(&self) -> &'static str {
        if self.state.leads() { "super-peer" } else { "peer" }
    }

    /// Returns whether `name` is this node's id, peer address or storage address.
    pub fn is_own_name(&self, name: &str) -> bool {
        let Member { node, peer, storage, .. } = &self.this;
        name.parse() == Ok(*node) || name == peer || name == storage
    }

    /// Finds a member by id or address.
    ///
    /// # Errors
    /// There is no group, or no such member; the latter error lists the members.
    pub fn member(&self, name: &str) -> Result<&Member, ControlError> {
        let table = self.group().ok_or_else(|| self.no_group())?;
        let named = table.find_member(name).map(|entry| &entry.member);
        // This node's addresses may be newer than the table's.
        let named = named.or_else(|| self.is_own_name(name).then_some(&self.this));
        named.ok_or_else(|| {
            let members: Vec<_> = table.entries.keys().map(ToString::to_string).collect();
            let (peer, group) = (name.to_owned(), table.name.clone());
            PeerError::NotAMember { peer, group, members: members.join(", ") }.into()
        })
    }

    /// Builds the error for a request that needs a group.
    pub fn no_group(&self) -> ControlError {
        ControlError::NoGroup { reason: self.unready_reason().unwrap_or(DISCOVERING.into()) }
    }

    /// Returns how many more arbitrary members may fail while a majority of the voters and of every
    /// object's replicas remains.
    pub fn tolerates(&self) -> u32 {
        let Some(table) = self.group().filter(|_| self.has_majority) else { return 0 };
        let (now, is_gone) = (table.configuration(), |node: &NodeId| self.is_gone(node));
        let spare = |layout: Layout<'_>| {
            let minority = layout.replica_count().saturating_sub(1) / 2;
            minority.saturating_sub(layout.most_replicas_among(is_gone))
        };
        now.layouts().chain([self.voter_layout()]).map(spare).min().unwrap_or(0) as u32
    }

    /// Returns whether dead members leave objects without a majority, and the group will not force them out.
    pub fn needs_recovery(&self) -> bool {
        let is_dead = |node: &NodeId| self.observation(node).liveness == Liveness::Dead;
        self.group().filter(|table| table.forbids_split()).is_some_and(|table| {
            let dead = table.entries.keys().copied().filter(is_dead).collect();
            let now = table.configuration();
            now.needs_force(&dead) || now.layout().loses_majority(is_dead)
        })
    }

    /// Returns the zones whose loss would cost the group a majority of its voters, or of some object's
    /// replicas; `None` if no member has a zone. A member without one may be in any.
    pub fn critical_zones(&self) -> Option<Vec<Zone>> {
        self.critical_zones_without(|_| false)
    }

    /// Returns whether the members that are up now would survive the loss of any one zone.
    pub fn survives_zone_loss(&self) -> Option<bool> {
        self.critical_zones_without(|node| self.is_gone(node)).map(|zones| zones.is_empty())
    }

    pub(super) fn is_gone(&self, node: &NodeId) -> bool {
        let old = self.group().and_then(|table| table.configuration().old.as_ref());
        old.is_some_and(|old| old.lost.contains(node))
            || self.observation(node).liveness != Liveness::Alive
    }

    fn critical_zones_without(&self, is_gone: impl Fn(&NodeId) -> bool) -> Option<Vec<Zone>> {
        let now = self.group()?.configuration();
        let zones = Some(now.layout().members_by_zone()).filter(|zones| !zones.is_empty())?;
        let is_critical = |members: &BTreeSet<NodeId>| {
            let mut layouts = now.layouts().chain([self.voter_layout()]);
            layouts.any(|layout| {
                layout.loses_majority(|node| {
                    members.contains(node) || !now.zones.contains_key(node) || is_gone(node)
                })
            })
        };
        let critical = zones.into_iter().filter(|(_, members)| is_critical(members));
        Some(critical.map(|(zone, _)| zone.clone()).collect())
    }

    /// Returns the voters, each of which is a replica of the group table.
    pub(super) fn voter_layout(&self) -> Layout<'_> {
        let zones = &Configuration::empty().zones;
        Layout { members: &self.voters, replication_factor: u32::MAX, zones }
    }

    /// Returns the reason the node is not ready, if any.
    ///
    /// A member that is not leaving is ready even during an election or without a majority, since
    /// it still serves fast reads and writes. A new member is ready once the voter set is complete.
    /// A node with a wrong clock is never ready.
    pub fn unready_reason(&self) -> Option<Cow<'static, str>> {
        let reason = match (self.state, self.group()) {
            (RoleState::Leaving, Some(_)) => "leaving its group",
            (RoleState::Leaving, None) => {
                "it has left its group; restart it to search for another one, or invite it with addPeer"
            }
            (_, Some(_)) if self.has_wrong_clock => WRONG_CLOCK,
            (_, Some(_)) if !self.has_voters => {
                "new in its group: waiting for the voter set to be complete"
            }
            // A group that was standalone goes on serving its objects meanwhile.
            (_, Some(table))
                if table.is_published && table.configuration().table_floor.is_none() =>
            {
                "its group is joining the network, which needs the root group"
            }
            (_, Some(_)) => return None,
            (RoleState::Dissolved, None) => "its group was dissolved; looking for another one",
            (_, None) => match &self.waits_for {
                Some(wait) => return Some(wait.to_string().into()),
                None => match (&self.refused, &self.founding_wait) {
                    (Some(refused), None) => {
                        return Some(format!("{DISCOVERING}; {refused}").into());
                    }
                    (refused, Some(wait)) => {
                        let refused =
                            refused.as_ref().map(|it| format!("{it}; ")).unwrap_or_default();
                        return Some(format!("looking for a group; {refused}{wait}").into());
                    }
                    (None, None) => DISCOVERING,
                },
            },
        };
        Some(reason.into())
    }

    /// Describes how the group of a ready node is degraded, if it is.
    pub fn degradation(&self) -> Option<String> {
        let table = self.group()?;
        if !self.has_majority {
            let is_alive = |voter: &&NodeId| self.observation(voter).liveness == Liveness::Alive;
            let alive = self.voters.iter().filter(is_alive).count();
            let state = if 2 * alive > self.voters.len() {
                "connected, but too few respond"
            } else {
                "alive"
            };
            let remedy = match table.forbids_split() {
                true => {
                    "; bring the others back or, if they are lost for good, run `nomad recover`"
                }
                false => "",
            };
            return Some(format!(
                "the group has no majority: {alive} of its {} voters are {state}; its members and \
                 settings cannot change, nor can objects without a quorum{remedy}",
                self.voters.len()
            ));
        }
        let electing = self.super_peer.is_none() || self.state == RoleState::Electing;
        electing.then(|| format!("the group {} is electing a super-peer", table.name))
    }
}

/// The group whose site is nearest to a position.
#[derive(Debug, Clone, PartialEq)]
pub struct NearestGroup {
    pub group: String,
    pub super_peer: NodeId,
}

/// Returns the nearest of this node's group and the known groups, or `None` if there are none. Ties
/// go to this node's group, then by name.
pub fn nearest(view: &View, known: &[GroupAdvert], to: Position) -> Option<NearestGroup> {
    let square = |site: Position| view.world.geometry.distance_squared(to, site);
    let own = view.group().map(|table| {
        let super_peer = view.super_peer.unwrap_or(table.super_peer);
        (square(table.site), None, NearestGroup { group: table.name.clone(), super_peer })
    });
    let own_name = own.as_ref().map(|(_, _, own)| own.group.clone());
    let others = known.iter().filter(|advert| Some(&advert.group) != own_name.as_ref());
    let others = others.map(|advert| {
        let GroupAdvert { group, super_peer, site, .. } = advert;
        let nearest = NearestGroup { group: group.clone(), super_peer: *super_peer };
        (square(*site), Some(group.clone()), nearest)
    });
    let order = |a: &(f64, Option<String>, NearestGroup),
                 b: &(f64, Option<String>, NearestGroup)| {
        a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1))
    };
    own.into_iter().chain(others).min_by(order).map(|(_, _, nearest)| nearest)
}

#[cfg(test)]
mod tests {
    use super::JoinWait;
    use super::*;
    use crate::group::table::TableCommand;

    fn founder(key: u8, x: f64) -> Founder {
        let mut founder = Founder::example(key);
        founder.this.position.x = x;
        founder
    }

    #[test]
    fn single_member_view_resolves_only_itself() {
        let mut view = View::founded("group-x".into(), &founder(7, 1.0));
        let me = view.this.node.to_string();
        for name in [me.as_str(), "a:71", "a:72"] {
            assert_eq!(view.member(name), Ok(&view.this));
        }
        let error = view.member("you").unwrap_err().to_string();
        assert_eq!(
            error,
            format!(r#"the peer "you" is not a member of group-x, whose members are: {me}"#)
        );
        assert_eq!((view.unready_reason(), view.degradation(), view.epoch()), (None, None, 1));
        assert!(view.state.leads());
        view.has_wrong_clock = true;
        assert_eq!(view.unready_reason().as_deref(), Some(WRONG_CLOCK));
    }

    #[test]
    fn newcomer_is_unready_until_voters_are_set() {
        let mut view = View::founded("group-x".into(), &founder(7, 1.0));
        view.has_voters = false;
        assert!(view.unready_reason().unwrap().contains("vote"), "{:?}", view.unready_reason());
    }

    /// Returns the failures tolerated by `members` nodes, of which the first `voters` vote and
    /// those in `gone` are dead.
    fn tolerated(members: u8, voters: u8, gone: &[u8]) -> u32 {
        let node = |key| Founder::example(key).this.node;
        let mut view = View::founded("group-x".into(), &founder(0, 1.0));
        let table = Arc::make_mut(view.table.as_mut().unwrap());
        let entry = |key| MemberEntry {
            member: Founder::example(key).this,
            incarnation: 1,
            permanent: false,
        };
        table.apply(&TableCommand::Change {
            add: (1..members).map(entry).collect(),
            remove: Vec::new(),
        });
        assert!(members == 1 || view.tolerates() == 0, "the founder has the only copies");
        let table = Arc::make_mut(view.table.as_mut().unwrap());
        table.apply(&TableCommand::Acknowledge { node: node(0), epoch: 2 });
        view.voters = (0..voters).map(node).collect();
        for key in 0..members {
            let liveness = if gone.contains(&key) { Liveness::Dead } else { Liveness::Alive };
            view.observations.insert(
                node(key),
                LivenessObservation { liveness, last_seen: None, is_linked: false },
            );
        }
        view.tolerates()
    }

    #[test]
    fn tolerated_failures_preserve_voter_and_replica_majorities() {
        // With a replication factor of 3.
        assert_eq!([1, 2, 3, 4, 5].map(|n| tolerated(n, n - 1 + n % 2, &[])), [0, 0, 1, 1, 1]);
        assert_eq!(tolerated(5, 1, &[]), 0, "the others do not vote yet");
        assert_eq!((tolerated(5, 5, &[4]), tolerated(3, 3, &[2])), (0, 0));
    }

    #[test]
    fn node_without_group_reports_unready_reason() {
        let founder = founder(7, 1.0);
        let mut view = View::discovering(&founder);
        assert_eq!((view.epoch(), view.members().count()), (0, 0));
        assert_eq!(view.unready_reason().as_deref(), Some(DISCOVERING));
        assert!(matches!(view.member("a:71"), Err(ControlError::NoGroup { .. })));
        // A table does not count as a group while the node is still joining, or after it has left.
        view.table = View::founded("group-x".into(), &founder).table;
        view.state = RoleState::Joining;
        let (group, address) = ("group-x".into(), "a:91".into());
        view.waits_for = Some(JoinStatus { group, address, wait: JoinWait::Election });
        let waits = "waiting to join group-x, pending its next super-peer (last asked: a:91)";
        assert_eq!(view.unready_reason().as_deref(), Some(waits));
        (view.state, view.waits_for) = (RoleState::Leaving, None);
        assert_eq!(
            (view.unready_reason().as_deref(), view.epoch()),
            (Some("leaving its group"), 1)
        );
        view.table = None;
        assert!(view.unready_reason().unwrap().contains("has left"));
        assert_eq!(view.settings().replication_factor, 3);
    }

    #[test]
    fn group_without_majority_is_ready_but_degraded() {
        let mut view = View::founded("group-x".into(), &founder(7, 1.0));
        view.voters.extend([NodeId::from_key([8; 32]), NodeId::from_key([9; 32])]);
        view.super_peer = None;
        assert!(view.degradation().unwrap().contains("electing"));
        view.has_majority = false;
        assert_eq!(view.unready_reason(), None);
        assert!(
            view.degradation().unwrap().contains("1 of its 3 voters"),
            "{:?}",
            view.degradation()
        );
    }

    #[test]
    fn nearest_site_wins_and_ties_favor_own_group() {
        let view = View::founded("group-m".into(), &founder(7, 1.0));
        let advert = |group: &str, key: u8, x: f64| GroupAdvert {
            site: Position { x, y: 0.0 },
            permanent: true,
            ..GroupAdvert::example(group.into(), NodeId::from_key([key; 32]), "b:1".into())
        };
        let known =
            [advert("group-z", 1, 5.0), advert("group-a", 2, 5.0), advert("group-b", 3, 1.0)];
        let at = |x: f64| nearest(&view, &known, Position { x, y: 3.0 }).unwrap().group;
        assert_eq!((at(1.0), at(4.0)), ("group-m".into(), "group-a".into()));
        let groupless = View::discovering(&founder(7, 1.0));
        assert_eq!(nearest(&groupless, &known, Position::default()).unwrap().group, "group-b");
        assert_eq!(nearest(&groupless, &[], Position::default()), None);
        // Adverts of the node's own group are ignored: its table is newer.
        let stale = [advert("group-m", 9, 9.0)];
        let nearest = nearest(&view, &stale, Position { x: 9.0, y: 0.0 }).unwrap();
        assert_eq!(nearest.super_peer, view.this.node);
    }
}
