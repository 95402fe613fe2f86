//! This node as its group sees it: its entry in the table, and the contents of its health reports.

use super::binding::Binding;
use crate::{group::Member, world::Extent};

#[derive(Debug)]
pub(super) struct LocalMember {
    member: Member,
    /// Whether it was started as a super-peer.
    is_permanent: bool,
    /// Whether the table has yet to show the addresses and position that the node started with.
    is_description_pending: bool,
    /// The group, and the epoch since which this node has published all its objects to their holders.
    published: Option<(String, u64)>,
    /// The group, and the area that this node's replicas for it occupy.
    extent: Option<(String, Extent)>,
}

impl LocalMember {
    pub fn new(member: Member, is_permanent: bool) -> Self {
        Self { member, is_permanent, is_description_pending: true, published: None, extent: None }
    }

    pub fn member(&self) -> &Member {
        &self.member
    }

    pub fn is_permanent(&self) -> bool {
        self.is_permanent
    }

    /// Compares this node with its entry in the table. Returns the description that the table should get, if any.
    pub fn reconcile(&mut self, listed: &Member, has_random_position: bool) -> Option<Member> {
        debug_assert_eq!(listed.node, self.member.node);
        if has_random_position {
            self.member.position = listed.position;
        }
        if *listed == self.member {
            self.is_description_pending = false;
            return None;
        }
        // Others may set a node's position, but only the node itself sets its addresses.
        if !self.is_description_pending
            && (Member { position: self.member.position, ..listed.clone() }) == self.member
        {
            self.member.position = listed.position;
            return None;
        }
        Some(self.member.clone())
    }

    pub fn on_published(&mut self, group: String, epoch: u64) {
        self.published = Some((group, epoch));
    }

    /// Returns the epoch of the bound group since which this node has published all its objects.
    pub fn published_since(&self, binding: &Binding) -> Option<u64> {
        self.published.as_ref().filter(|(group, _)| binding.is_for(group)).map(|(_, epoch)| *epoch)
    }

    /// Returns whether the extent has changed.
    pub fn set_extent(&mut self, group: String, extent: Extent) -> bool {
        let reported = Some((group, extent));
        let is_new = self.extent != reported;
        self.extent = reported;
        is_new
    }

    /// Returns the extent for the bound group, if known.
    pub fn extent(&self, binding: &Binding) -> Option<Extent> {
        self.extent
            .as_ref()
            .filter(|(group, _)| binding.is_for(group))
            .map(|(_, extent)| extent.clone())
    }
}
