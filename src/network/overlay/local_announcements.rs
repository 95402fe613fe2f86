//! What this node announces about itself, and the signing of its announcements.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::state::SharedOverlayState;
use nomad_core::{
    group::{
        advert::{GroupAdvert, Seeker, Whereabouts},
        advert_signature::{SignedAdvert, sign_withdrawal},
        announcement::{Announcement, is_repeat_due, lifetime_s},
        credentials::GroupCredentials,
    },
    model::time::MonotonicUs,
};

/// This node's own announcements.
#[derive(Debug, Default)]
pub struct LocalAnnouncements {
    /// Set while it looks for a group.
    pub seeker: Option<Seeker>,
    /// Its address and group.
    pub whereabouts: Option<Whereabouts>,
    /// The advert of the group that it leads, or its withdrawal.
    issued: Option<IssuedAnnouncement>,
    credentials: Option<GroupCredentials>,
    /// Whether `issued` is yet to be gossiped.
    pub is_pending: bool,
}

#[derive(Debug)]
struct IssuedAnnouncement {
    announcement: Announcement,
    at: MonotonicUs,
    /// The number of groups from which its lifetime was derived.
    groups: usize,
}

impl LocalAnnouncements {
    /// Returns the advert of the group that this node leads.
    pub fn advert(&self) -> Option<&SignedAdvert> {
        self.issued.as_ref()?.announcement.signed_advert()
    }

    /// Returns the latest announcement and its remaining lifetime, unless it has expired.
    pub fn latest(&self, now: MonotonicUs) -> Option<(Announcement, u64)> {
        let IssuedAnnouncement { announcement, at, .. } = self.issued.as_ref()?;
        let remaining_us = at.plus_us(announcement.lifetime_us()).since(now);
        (remaining_us > 0).then(|| (announcement.clone(), remaining_us))
    }

    /// Takes the announcement that is yet to be gossiped.
    pub fn take_pending(&mut self) -> Option<Announcement> {
        let issued = self.issued.as_ref().filter(|_| std::mem::take(&mut self.is_pending))?;
        Some(issued.announcement.clone())
    }
}

impl SharedOverlayState {
    /// Sets or withdraws this node's advert. An unchanged advert is not announced again.
    pub fn announce(&self, advert: Option<GroupAdvert>, credentials: Option<&GroupCredentials>) {
        let groups = self.group_count(advert.as_ref());
        let mut own = self.own();
        let is_same = match (own.advert(), &advert) {
            (Some(old), Some(new)) => {
                old.advert == GroupAdvert { seq: old.advert.seq, ..new.clone() }
                    && own.credentials.as_ref() == credentials
            }
            (old, new) => old.is_none() && new.is_none(),
        };
        if !is_same {
            own.credentials = credentials.cloned();
            self.issue(&mut own, advert, groups);
        }
    }

    /// Issues the current advert again if that is due, or if `is_forced`.
    pub fn repeat_advert(&self, is_forced: bool) {
        let mut own = self.own();
        let Some(IssuedAnnouncement { announcement, at, groups: stated }) = &own.issued else {
            return;
        };
        let Some(advert) = announcement.advert().cloned() else { return };
        let (groups, age_us) = (self.group_count(Some(&advert)), self.clock.monotonic().since(*at));
        let random = xxh3_64_with_seed(self.node.key(), advert.seq);
        if is_forced || is_repeat_due(age_us, groups.min(*stated), random) {
            self.issue(&mut own, Some(advert), groups);
        }
    }

    /// Signs an advert, or a withdrawal, with the next sequence number.
    fn issue(&self, own: &mut LocalAnnouncements, advert: Option<GroupAdvert>, groups: usize) {
        let (last_seq, last_groups) =
            own.issued.as_ref().map_or((0, 0), |last| (last.announcement.seq(), last.groups));
        let seq = last_seq.max(self.clock.wall().0) + 1;
        // A withdrawal must outlive the advert that it withdraws.
        let groups = if advert.is_some() { groups } else { groups.max(last_groups) };
        let (boot, lifetime_s) = (self.boot(), lifetime_s(groups));
        let sign = |text: &[u8]| self.key.sign(text).ok();
        let announcement = match advert {
            Some(advert) => {
                let (advert, credentials) =
                    (GroupAdvert { seq, ..advert }, own.credentials.as_ref());
                Announcement::Advert(SignedAdvert::new(advert, boot, lifetime_s, credentials, sign))
            }
            None => {
                let signature = sign_withdrawal(seq, boot, lifetime_s, sign);
                Announcement::Withdrawn { super_peer: self.node, seq, signature }
            }
        };
        own.issued = Some(IssuedAnnouncement { announcement, at: self.clock.monotonic(), groups });
        own.is_pending = true;
        self.on_adverts_changed();
        self.wake.notify_one();
    }
}
