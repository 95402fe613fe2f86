//! What a node knows about itself and its group. It is published as a whole: one writer, any number of readers.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::{
    group::{
        Member, PeerError, RetrievalMode, Settings, StorageMode,
        advert::GroupAdvert,
        control::ControlError,
        table::{GroupTable, MemberEntry},
    },
    home::remote_groups::MemberPosition,
    membership::{ForeignCell, JoinStatus},
    model::{
        node_id::NodeId,
        time::{MonotonicUs, UnixMs},
    },
    world::{Position, World},
};

/// The state of a node in its group, from its start to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum RoleState {
    /// It looks for a group.
    Discovering,
    /// It has asked a group for a place.
    Joining,
    /// It is a member.
    Peer,
    /// It leads its group, and was started as a peer.
    ProvisionalSuperPeer,
    /// It leads its group, and was started as a super-peer.
    PermanentSuperPeer,
    /// It is a member of a group that has no leader at the moment.
    Electing,
    /// It is on its way out, or out: without a table it has left, and looks for no other group until it is asked into one
    /// or started again.
    Leaving,
    /// Its group was dissolved.
    Dissolved,
}

impl RoleState {
    /// Returns the state's word in the contract.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Tells whether the node leads its group.
    pub fn leads(self) -> bool {
        matches!(self, Self::ProvisionalSuperPeer | Self::PermanentSuperPeer)
    }
}

/// How another member looks from here.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Liveness {
    /// It answers.
    Alive,
    /// This node, or another member, cannot reach it.
    Suspect,
    /// Nobody reaches it.
    Dead,
}

impl Liveness {
    /// Returns the word in the contract.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// How and when a member was seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LivenessObservation {
    /// How it looks.
    pub liveness: Liveness,
    /// When this node last heard of it; `None` = never.
    pub last_seen: Option<UnixMs>,
}

/// Why a node is not ready whose clock is wrong. Both times are told with it, where somebody asks.
pub const WRONG_CLOCK: &str = "its clock is wrong";

/// Why a node is not ready that has heard of no group yet.
pub const DISCOVERING: &str = "looking for a group";

/// The view.
#[derive(Debug, Clone, PartialEq)]
pub struct View {
    /// This node.
    pub this: Member,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
    /// Where it stands.
    pub state: RoleState,
    /// The group that it waits for a place in.
    pub waits_for: Option<JoinStatus>,
    /// The last group that did not take it in, and why, while it has none.
    pub refused: Option<String>,
    /// The cell that it stands in, if it is to go to the group of that.
    pub away: Option<ForeignCell>,
    /// Its group's table as far as this node has it; `None` while it has no group.
    pub table: Option<Arc<GroupTable>>,
    /// Who leads the group now, as far as this node knows; `None` during an election.
    pub super_peer: Option<NodeId>,
    /// The term of that leader.
    pub term: u64,
    /// Who votes. While the voters change, those of before.
    pub voters: BTreeSet<NodeId>,
    /// The other members as they look from here.
    pub observations: BTreeMap<NodeId, LivenessObservation>,
    /// Whether a majority of the voters was heard of lately. A group without one says so.
    pub has_majority: bool,
    /// Whether this node's clock shows another time than those of the group (rule 22).
    pub has_wrong_clock: bool,
    /// Whether as many members voted as can, once or more since this node has its place. Until then the group may not bear
    /// the loss of a member.
    pub has_voters: bool,
    /// Until when the node takes part in what members decide about objects (rule 14); `None` = without an end.
    pub lease: Option<MonotonicUs>,
    /// The world that positions lie in.
    pub world: World,
    /// The settings of this node: its modes, and what a group that it founds starts with.
    pub settings: Settings,
}

/// What a node is when it is started. What it founds a group with.
#[derive(Debug, Clone, PartialEq)]
pub struct Founder {
    /// The node.
    pub this: Member,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
    /// The claim under which it sits in the group that it founds.
    pub incarnation: u64,
    /// The most members that this group may have.
    pub capacity: u32,
    /// The world that positions lie in.
    pub world: World,
    /// The settings of its configuration.
    pub settings: Settings,
}

impl Founder {
    /// A peer at the origin of a world of 10 by 10, for the tests of all rooms.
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
            world: World { width: 10.0, height: 10.0 },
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
    /// Returns the view of a node that looks for a group.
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
            has_majority: false,
            has_wrong_clock: false,
            has_voters: false,
            lease: None,
            world: founder.world,
            settings: founder.settings,
        }
    }

    /// Returns the view of a node that leads the group of one that it has founded under this name.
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

    /// Returns the settings that hold. The group decides about the replication factor; the rest is each node's own.
    pub fn settings(&self) -> Settings {
        let of_group = self.group().map(|table| table.settings.replication_factor);
        let replication_factor = of_group.unwrap_or(self.settings.replication_factor);
        Settings { replication_factor, ..self.settings }
    }

    /// Returns the table of the group that the node is in; `None` while it has no group, only asks for a place in one, or
    /// belongs to one that was dissolved.
    pub fn group(&self) -> Option<&Arc<GroupTable>> {
        let outside = [RoleState::Discovering, RoleState::Joining, RoleState::Dissolved];
        let table = self.table.as_ref().filter(|_| !outside.contains(&self.state))?;
        (table.dissolved.is_none() && table.entries.contains_key(&self.this.node)).then_some(table)
    }

    /// Tells whether this node alone keeps the objects of its group: then it is every quorum that there is.
    pub fn is_single_member(&self) -> bool {
        self.group().is_none_or(|table| table.entries.len() == 1)
    }

    /// Tells whether its group knows of others, where objects may live.
    pub fn is_federated(&self) -> bool {
        self.group().is_some_and(|table| table.configuration().is_federated())
    }

    /// Returns the members of the group, this node included; without a group there are none.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.group().into_iter().flat_map(|table| table.entries.values().map(|entry| &entry.member))
    }

    /// Returns where each member stands, as other groups are told.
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

    /// Returns how a member looks from here. This node is alive; one that was not looked at yet is suspect.
    pub fn observation(&self, node: &NodeId) -> LivenessObservation {
        let unseen = || match *node == self.this.node {
            true => LivenessObservation { liveness: Liveness::Alive, last_seen: None },
            false => LivenessObservation { liveness: Liveness::Suspect, last_seen: None },
        };
        self.observations.get(node).copied().unwrap_or_else(unseen)
    }

    /// Returns the word for the node's role.
    pub fn role(&self) -> &'static str {
        if self.state.leads() { "super-peer" } else { "peer" }
    }

    /// Tells whether a caller names this node: by its id, or by one of its addresses.
    pub fn is_own_name(&self, name: &str) -> bool {
        let Member { node, peer, storage, .. } = &self.this;
        name.parse() == Ok(*node) || name == peer || name == storage
    }

    /// Returns the member that a caller names.
    ///
    /// # Errors
    /// When there is none of that name, which tells who there is, and without a group.
    pub fn member(&self, name: &str) -> Result<&Member, ControlError> {
        let table = self.group().ok_or_else(|| self.no_group())?;
        let named = table.find_member(name).map(|entry| &entry.member);
        // The addresses of this node may be newer than the table.
        let named = named.or_else(|| self.is_own_name(name).then_some(&self.this));
        named.ok_or_else(|| {
            let members: Vec<_> = table.entries.keys().map(ToString::to_string).collect();
            let (peer, group) = (name.to_owned(), table.name.clone());
            PeerError::NotAMember { peer, group, members: members.join(", ") }.into()
        })
    }

    /// Says that there is no group, as an answer.
    pub fn no_group(&self) -> ControlError {
        ControlError::NoGroup { reason: self.unready_reason().unwrap_or(DISCOVERING.into()) }
    }

    /// Returns how many more members the group can lose now, whichever they are, and still have a majority of its voters and
    /// of the replicas of every object.
    pub fn tolerates(&self) -> u32 {
        let Some(table) = self.group().filter(|_| self.has_majority) else { return 0 };
        let now = table.configuration();
        let is_gone = |node: &&NodeId| {
            let is_lost = now.old.as_ref().is_some_and(|old| old.lost.contains(*node));
            is_lost || self.observation(node).liveness != Liveness::Alive
        };
        let spare = |members: &BTreeSet<NodeId>, limit: usize| {
            // All who are gone may be replicas of the same object.
            let gone = members.iter().filter(is_gone).count();
            (members.len().min(limit).saturating_sub(1) / 2).saturating_sub(gone)
        };
        let old = now.old.as_ref();
        let old = old.map(|old| spare(&old.members, old.replication_factor as usize));
        let new = spare(&now.members, now.replication_factor as usize);
        let voters = spare(&self.voters, usize::MAX);
        old.into_iter().fold(new.min(voters), usize::min) as u32
    }

    /// Says why the node is not ready, if it is not. Ready is who is in a group and stays: it takes reads and writes in
    /// fast mode, also while its group elects, or has no majority. A newcomer is ready once as many members vote as can. Nobody is
    /// whose clock is wrong.
    pub fn unready_reason(&self) -> Option<Cow<'static, str>> {
        let reason = match (self.state, self.group()) {
            (RoleState::Leaving, Some(_)) => "leaving its group",
            (RoleState::Leaving, None) => {
                "it has left its group; start it again to look for another one, or ask it in with addPeer"
            }
            (_, Some(_)) if self.has_wrong_clock => WRONG_CLOCK,
            (_, Some(_)) if !self.has_voters => {
                "new in its group: it waits until as many members vote as can"
            }
            (_, Some(_)) => return None,
            (RoleState::Dissolved, None) => "its group was dissolved; looking for another one",
            (_, None) => match &self.waits_for {
                Some(wait) => return Some(wait.to_string().into()),
                None => match &self.refused {
                    Some(refused) => return Some(format!("{DISCOVERING}; {refused}").into()),
                    None => DISCOVERING,
                },
            },
        };
        Some(reason.into())
    }

    /// Says what the group of a node that is ready cannot do, if there is something.
    pub fn degradation(&self) -> Option<String> {
        let table = self.group()?;
        if !self.has_majority {
            let is_alive = |voter: &&NodeId| self.observation(voter).liveness == Liveness::Alive;
            let alive = self.voters.iter().filter(is_alive).count();
            return Some(format!(
                "the group has no majority: {alive} of its {} voters are there; fast reads and \
                 writes go on, its members and settings do not change",
                self.voters.len()
            ));
        }
        let electing = self.super_peer.is_none() || self.state == RoleState::Electing;
        electing.then(|| format!("the group {} elects a super-peer", table.name))
    }
}

/// The group whose site is nearest to a position.
#[derive(Debug, Clone, PartialEq)]
pub struct NearestGroup {
    /// The group.
    pub group: String,
    /// Its super-peer.
    pub super_peer: NodeId,
}

/// Returns the nearest of this node's own group and the groups that it has heard of. Of equally near ones it is the own
/// one, else the first by name. `None` when there is no group.
pub fn nearest(view: &View, known: &[GroupAdvert], to: Position) -> Option<NearestGroup> {
    let square = |site: Position| (site.x - to.x).powi(2) + (site.y - to.y).powi(2);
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
    use super::*;
    use crate::{group::table::TableCommand, membership::JoinWait, model::time::UnixSecs};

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

    /// Of `members`, those below `voters` vote, and those in `gone` do not answer.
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
            view.observations.insert(node(key), LivenessObservation { liveness, last_seen: None });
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
        // A table that is still being filled is no group yet, one that has ended no longer.
        view.table = View::founded("group-x".into(), &founder).table;
        view.state = RoleState::Joining;
        let (group, address) = ("group-x".into(), "a:91".into());
        view.waits_for = Some(JoinStatus { group, address, wait: JoinWait::Election });
        let waits =
            "waiting for a place in group-x, and for its next super-peer (last asked: a:91)";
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
        assert!(view.degradation().unwrap().contains("elects"));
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
            group: group.into(),
            super_peer: NodeId::from_key([key; 32]),
            peer: "b:1".into(),
            site: Position { x, y: 0.0 },
            members: 1,
            capacity: 5,
            permanent: true,
            since: UnixSecs(1),
            is_published: false,
            epoch: 1,
            seq: 1,
            world: crate::world::World { width: 10.0, height: 10.0 },
            extent: None,
        };
        let known =
            [advert("group-z", 1, 5.0), advert("group-a", 2, 5.0), advert("group-b", 3, 1.0)];
        let at = |x: f64| nearest(&view, &known, Position { x, y: 3.0 }).unwrap().group;
        assert_eq!((at(1.0), at(4.0)), ("group-m".into(), "group-a".into()));
        let groupless = View::discovering(&founder(7, 1.0));
        assert_eq!(nearest(&groupless, &known, Position::default()).unwrap().group, "group-b");
        assert_eq!(nearest(&groupless, &[], Position::default()), None);
        // What others say of the own group is older than what it knows itself.
        let stale = [advert("group-m", 9, 9.0)];
        let nearest = nearest(&view, &stale, Position { x: 9.0, y: 0.0 }).unwrap();
        assert_eq!(nearest.super_peer, view.this.node);
    }
}
