//! What the network protocol reads of this node's group and of the advertised groups.

use std::sync::Arc;

use super::NetworkTableArgs;
use nomad_core::{
    group::{credentials::GroupCredentials, view::View},
    home::{GroupName, holder_message::Signed},
    model::time::MonotonicUs,
    network::table::{CONTACTS_MAX, GroupInfo, ListedProfile, MemberAddresses},
    network_node::{
        event::{GroupFacts, NetworkEnv},
        update::TableDigest,
    },
};

/// How long the advertised groups are cached. Adverts also expire without a notification.
const ADVERTS_TTL_US: u64 = 1_000_000;

pub(super) struct Environment {
    pub group: GroupName,
    /// The view from which `facts` was derived.
    view: Arc<View>,
    facts: GroupFacts,
    credentials: Option<Arc<GroupCredentials>>,
    advertised: Vec<(GroupName, bool)>,
    advertised_at: Option<MonotonicUs>,
    object_count: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl Environment {
    /// Returns `None` unless the node is in a federated group.
    pub fn new(view: &Arc<View>, args: &NetworkTableArgs) -> Option<Self> {
        Some(Self {
            group: view.group()?.name.as_str().into(),
            view: Arc::clone(view),
            facts: facts(view)?,
            credentials: None,
            advertised: Vec::new(),
            advertised_at: None,
            object_count: Arc::clone(&args.object_count),
        })
    }

    pub fn expire_adverts(&mut self) {
        self.advertised_at = None;
    }

    pub fn refresh(&mut self, args: &NetworkTableArgs, now: MonotonicUs) {
        let view = args.own.view.load_full();
        let is_same_group = view.is_member_of(&self.group);
        if !Arc::ptr_eq(&view, &self.view)
            && let Some(facts) = facts(&view).filter(|_| is_same_group)
        {
            (self.view, self.facts) = (view, facts);
        }
        self.credentials.clone_from(&args.own.log.borrow().credentials);
        if self.advertised_at.is_none_or(|at| now.since(at) >= ADVERTS_TTL_US) {
            let adverts = args.overlay.adverts().into_iter().map(|received| received.advert);
            let others = adverts.filter(|advert| {
                *advert.group != *self.group
                    && advert.super_peer != self.view.this.node
                    && advert.world.geometry == self.facts.info.world.geometry
            });
            self.advertised =
                others.map(|it| (it.group.as_str().into(), !it.is_published)).collect();
            self.advertised_at = Some(now);
        }
    }
}

fn facts(view: &View) -> Option<GroupFacts> {
    let table = view.group().filter(|_| view.is_federated())?;
    let configuration = table.configuration();
    let staying = view.members().filter(|member| configuration.members.contains(&member.node));
    let contacts = staying.take(CONTACTS_MAX).map(|member| MemberAddresses {
        node: member.node,
        peer: member.peer.clone(),
        rest: member.rest.clone(),
        storage: member.storage.clone(),
    });
    Some(GroupFacts {
        info: GroupInfo {
            site: table.site,
            world: table.world().unwrap_or(view.world),
            contacts: contacts.collect(),
            members: configuration.participants().into_iter().collect(),
            member_count: table.count(),
            replication_factor: configuration.replication_factor,
            is_permanent: table.is_permanent(),
            is_draining: table.draining_into.is_some(),
            forced: table.forced,
            profile: ListedProfile {
                label: table.label().map(str::to_owned),
                is_pinned: table.is_pinned(),
                zones: configuration.zones.clone(),
            },
        },
        leader: view.super_peer,
        has_majority: view.has_majority,
        epoch: configuration.epoch,
        layout_epoch: table.layout_epoch(),
        is_stable: !configuration.is_joint(),
        floor: configuration.table_floor,
        is_unpublished: !table.is_published,
        forbids_split: table.forbids_split(),
        is_drained: view.is_drained,
        wire_version: table.wire_version(),
    })
}

impl NetworkEnv for Environment {
    fn group(&self) -> &GroupFacts {
        &self.facts
    }

    fn advertised(&self) -> &[(GroupName, bool)] {
        &self.advertised
    }

    fn object_count(&self) -> u64 {
        (self.object_count)()
    }

    fn sign(&self, digest: TableDigest) -> Option<Signed<TableDigest>> {
        Signed::new(digest, self.credentials.as_deref()?)
    }

    fn verify(&self, signature: &Signed<TableDigest>) -> bool {
        signature.verify()
    }
}
