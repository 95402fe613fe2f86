//! Overlay read: a fast read from an object's holders. It yields the newest published copy, or
//! defers to the home.
//!
//! Invariants:
//! - A copy without a valid group signature is never returned.
//! - Nor is a copy from a home that one holder reports and the other responders do not, because
//!   anyone can found a group and sign copies with its key.
//! - Missing responses never prove that the object is absent.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    GroupName,
    holder_message::{
        HolderRequest, HolderResponse, HomeClaim, PublishedObject, PublishedValue, Signed,
        StatementError,
    },
    known_peers::HolderReadSet,
};
use crate::{
    model::{node_id::NodeId, object::ObjectId},
    register::{Tombstone, Value},
};

/// Number of holders that must report a home before its copies count, if that many responded.
const VOTES_MIN: usize = 2;

/// A fast read of an object that this node's group does not have.
#[derive(Debug)]
pub struct OverlayRead {
    id: ObjectId,
    own: GroupName,
    /// Nodes that may not have received the handoff yet.
    newcomers: Vec<NodeId>,
    /// Size of the read quorum.
    needed: usize,
    responded: usize,
    /// Whether any responder is not a newcomer.
    has_established_holder: bool,
    records: Vec<(NodeId, Signed<PublishedObject>)>,
    /// The reported claims, each with the number of holders that reported it.
    claims: BTreeMap<HomeClaim, usize>,
}

/// An object's state according to its holders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedCopy {
    /// The object, possibly expired, or its absence.
    pub value: Value,
    /// `None` if the object has no home.
    pub home: Option<GroupName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OverlayReadResult {
    /// `None` if only the home can tell.
    pub copy: Option<PublishedCopy>,
    /// Whether only one holder responded. Its copy is used only if the home is unreachable too.
    pub is_single_source: bool,
    /// Holders that sent invalid records.
    pub faults: Vec<(NodeId, StatementError)>,
}

impl OverlayRead {
    /// Starts a read for a member of the group `own`. A majority of the holders suffices, since it
    /// includes one that has the latest publication.
    pub fn new(
        id: ObjectId,
        own: GroupName,
        HolderReadSet { holders, newcomers, .. }: HolderReadSet,
    ) -> Self {
        Self {
            id,
            own,
            newcomers,
            needed: holders / 2 + 1,
            responded: 0,
            has_established_holder: false,
            records: Vec::new(),
            claims: BTreeMap::new(),
        }
    }

    /// Returns the request to send to every holder.
    pub fn request(&self) -> HolderRequest {
        HolderRequest::Lookup { id: self.id.clone(), with_value: true }
    }

    /// Adds a holder's response, which is not verified yet. Returns whether the quorum is reached.
    pub fn on_response(&mut self, holder: NodeId, response: HolderResponse) -> bool {
        if let HolderResponse::Known { claims, record, implied } = response {
            let published = record.as_ref().map(|record| record.payload.claim.clone());
            let claims = claims.into_iter().map(|signed| signed.payload.claim);
            let reported: BTreeSet<_> = claims.chain(implied).chain(published).collect();
            let is_new = self.newcomers.contains(&holder);
            if !(reported.is_empty() && is_new) {
                self.responded += 1;
                self.has_established_holder |= !is_new;
            }
            for claim in reported {
                *self.claims.entry(claim).or_default() += 1;
            }
            self.records.extend(record.map(|record| (holder, *record)));
        }
        self.responded >= self.needed
    }

    /// Evaluates the responses so far. Below the quorum, as after the loss of a whole group, two
    /// agreeing holders suffice for a copy but not to prove absence.
    pub fn finish(mut self) -> OverlayReadResult {
        let is_enough = self.responded >= self.needed;
        let is_single_source = self.responded == 1 && !is_enough;
        let mut end = OverlayReadResult { is_single_source, ..OverlayReadResult::default() };
        if self.responded > 1 || is_enough || self.has_established_holder {
            let copy = self.copy(&mut end.faults);
            end.copy = copy.filter(|copy| is_enough || copy.home.is_some());
        }
        end
    }

    fn copy(&mut self, faults: &mut Vec<(NodeId, StatementError)>) -> Option<PublishedCopy> {
        let record = self.newest(faults);
        let top = record.as_ref().map(|record| record.claim.epoch);
        // A group with a higher claim may have the object without having published it yet. Claims
        // of this node's own group are ignored, since it knows its own objects.
        let mut others = self.claims.keys().filter(|claim| claim.group != self.own);
        let is_known = others.all(|claim| Some(claim.epoch) <= top);
        let Some(PublishedObject { claim, version, copy, .. }) = record else {
            return is_known.then_some(PublishedCopy { value: Value::Absent, home: None });
        };
        let value = match copy {
            PublishedValue::Whole(object) => Value::Live(object),
            // With a higher claim, the object may have been recreated.
            PublishedValue::Tombstone if is_known => Value::Tombstone(Tombstone { version }),
            PublishedValue::Tombstone | PublishedValue::Pointer { .. } => return None,
        };
        Some(PublishedCopy { value, home: Some(claim.group) })
    }

    /// Returns the newest record with a valid signature. Verification is expensive, so older
    /// records are not verified. Nor are claims: a forged one only costs a request to a home.
    fn newest(&mut self, faults: &mut Vec<(NodeId, StatementError)>) -> Option<PublishedObject> {
        let Self { id, responded, records, claims, .. } = self;
        let votes = VOTES_MIN.min(*responded);
        let is_corroborated =
            |claim: &HomeClaim| claims.get(claim).is_some_and(|known| *known >= votes);
        records.retain(|(_, record)| is_corroborated(&record.payload.claim));
        records.sort_by_key(|(_, record)| (record.payload.claim.epoch, record.payload.version));
        while let Some((holder, record)) = records.pop() {
            match record.check(id) {
                Ok(()) => return Some(record.payload),
                Err(fault) => faults.push((holder, fault)),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use libp2p_identity::ed25519::{Keypair, SecretKey};

    use super::*;
    use crate::{
        group::credentials::{GroupCredentials, certificate_payload},
        home::{HomeEpoch, holder_message::ObjectClaim},
        membership::group_name,
        model::{
            object::{Object, Version},
            time::{UnixMs, UnixSecs},
        },
    };

    fn test_credentials(secret: u8) -> GroupCredentials {
        let founder = Keypair::from(SecretKey::try_from_bytes([secret; 32]).unwrap());
        let id = NodeId::from_key(founder.public().to_bytes());
        let key = Keypair::from(SecretKey::try_from_bytes([secret + 1; 32]).unwrap()).public();
        let signature = founder.sign(&certificate_payload(&group_name(&id, 1), &key.to_bytes()));
        GroupCredentials { founder: id, incarnation: 1, secret: [secret + 1; 32], signature }
    }

    fn id() -> ObjectId {
        ObjectId::parse("a").unwrap()
    }

    fn version(time: u64) -> Version {
        Version { time, node: 1 }
    }

    fn claim(credentials: &GroupCredentials, epoch: u64) -> HomeClaim {
        HomeClaim { epoch: HomeEpoch(version(epoch)), group: credentials.group().into() }
    }

    /// A tombstone published by one home.
    fn record(credentials: &GroupCredentials, epoch: u64, time: u64) -> Signed<PublishedObject> {
        let (copy, at) = (PublishedValue::Tombstone, UnixMs(1));
        let record = PublishedObject {
            id: id(),
            claim: claim(credentials, epoch),
            version: version(time),
            copy,
            at,
        };
        Signed::new(record, credentials).unwrap()
    }

    fn known(record: Option<Signed<PublishedObject>>, claims: &[HomeClaim]) -> HolderResponse {
        let signed =
            |claim: &HomeClaim| Signed::unsigned(ObjectClaim { id: id(), claim: claim.clone() });
        let claims = claims.iter().map(signed).collect();
        HolderResponse::Known { claims, record: record.map(Box::new), implied: Vec::new() }
    }

    fn holder(number: usize) -> NodeId {
        NodeId::from_key([number as u8; 32])
    }

    /// Starts a read of an object with five holders.
    fn begin(own: &GroupCredentials, newcomers: Vec<NodeId>) -> OverlayRead {
        let read_set = HolderReadSet { holders: 5, newcomers, ..HolderReadSet::default() };
        OverlayRead::new(id(), own.group().into(), read_set)
    }

    /// Evaluates responses from three of five holders.
    fn end(own: &GroupCredentials, responses: [HolderResponse; 3]) -> OverlayReadResult {
        let mut read = begin(own, Vec::new());
        let responses = responses.into_iter().enumerate();
        let enough: Vec<_> =
            responses.map(|(n, response)| read.on_response(holder(n), response)).collect();
        assert_eq!(enough, [false, false, true]);
        read.finish()
    }

    fn read(own: &GroupCredentials, responses: [HolderResponse; 3]) -> Option<PublishedCopy> {
        end(own, responses).copy
    }

    #[test]
    fn newest_validly_signed_copy_wins() {
        let (own, home) = (test_credentials(1), test_credentials(3));
        let mut forged = record(&home, 7, 7);
        forged.payload.version = version(90);
        let responses = [record(&home, 7, 7), forged, record(&home, 7, 8)];
        let found = end(&own, responses.map(|record| known(Some(record), &[])));
        let value = Value::Tombstone(Tombstone { version: version(8) });
        assert_eq!(found.copy, Some(PublishedCopy { value, home: Some(home.group().into()) }));
        assert_eq!(found.faults, [(holder(1), StatementError::Unsigned)]);
    }

    /// One malicious holder has founded its own group, which claims to be the home.
    #[test]
    fn home_reported_by_one_holder_is_ignored() {
        let (own, home, invented) = (test_credentials(1), test_credentials(3), test_credentials(5));
        let true_one = || known(Some(record(&home, 7, 8)), &[]);
        let lie = || known(Some(record(&invented, 90, 90)), &[claim(&invented, 90)]);
        let of_home = |copy: PublishedCopy| copy.home == Some(home.group().into());
        // A tombstone is inconclusive if there may be a later home.
        assert_eq!(read(&own, [true_one(), lie(), true_one()]), None);
        let object = Object {
            id: id(),
            value: "true".into(),
            creation_time: UnixSecs(1),
            expires_at: None,
            last_modified: UnixSecs(1),
            version: version(8),
            content_type: None,
            checksum: None,
            position: None,
        };
        let mut whole = record(&home, 7, 8).payload;
        whole.copy = PublishedValue::Whole(object.with_checksum());
        let whole = || known(Signed::new(whole.clone(), &home), &[]);
        assert!(read(&own, [whole(), lie(), whole()]).is_some_and(of_home));
        let nothing = || known(None, &[]);
        assert_eq!(read(&own, [nothing(), lie(), nothing()]), None);
    }

    #[test]
    fn newer_claim_defers_read_to_home() {
        let (own, home, later) = (test_credentials(1), test_credentials(3), test_credentials(5));
        let nothing = || known(None, &[]);
        let absent = PublishedCopy { value: Value::Absent, home: None };
        assert_eq!(read(&own, [nothing(), nothing(), nothing()]), Some(absent.clone()));
        let claimed = |by| known(None, &[claim(by, 9)]);
        assert_eq!(read(&own, [nothing(), claimed(&later), nothing()]), None);
        assert_eq!(read(&own, [nothing(), claimed(&own), nothing()]), Some(absent));
        let deleted = || known(Some(record(&home, 7, 7)), &[claim(&home, 7)]);
        assert!(read(&own, [deleted(), nothing(), deleted()]).is_some());
        assert_eq!(read(&own, [deleted(), claimed(&later), deleted()]), None);
    }

    /// Evaluates responses from less than a majority. The last `newcomers` of them come from new
    /// holders.
    fn finish_below_quorum(responses: &[HolderResponse], newcomers: usize) -> OverlayReadResult {
        let established = responses.len() - newcomers;
        let newcomers = (established..responses.len()).map(holder).collect();
        let mut read = begin(&test_credentials(1), newcomers);
        for (n, response) in responses.iter().enumerate() {
            assert!(!read.on_response(holder(n), response.clone()));
        }
        read.finish()
    }

    #[test]
    fn two_agreeing_holders_suffice_below_quorum() {
        let (home, invented) = (test_credentials(3), test_credentials(5));
        let has = |credentials: &GroupCredentials, time| {
            known(Some(record(credentials, 7, time)), &[claim(credentials, 7)])
        };
        let reported = |responses: &[HolderResponse]| {
            let OverlayReadResult { copy, is_single_source, .. } =
                finish_below_quorum(responses, 0);
            let version = copy.and_then(|copy| copy.value.version());
            (version.map(|version| version.time), is_single_source)
        };
        assert_eq!(reported(&[has(&home, 7), has(&home, 8)]), (Some(8), false));
        assert_eq!(reported(&[has(&home, 8)]), (Some(8), true));
        assert_eq!(reported(&[has(&home, 8), has(&invented, 90)]), (None, false));
        assert_eq!(reported(&[has(&home, 8), HolderResponse::Done]), (Some(8), true));
    }

    #[test]
    fn missing_responses_do_not_prove_absence() {
        let nothing = || known(None, &[]);
        for responses in [&[][..], &[nothing()], &[nothing(), nothing()]] {
            assert_eq!(finish_below_quorum(responses, 0).copy, None, "{responses:?}");
        }
        assert_eq!(
            finish_below_quorum(&[HolderResponse::Done, HolderResponse::Done], 0).copy,
            None
        );
    }

    /// A whole group has left, and the replacement holders have not received the handoff yet.
    #[test]
    fn empty_response_from_new_holder_is_ignored() {
        let (nothing, home) = (|| known(None, &[]), test_credentials(3));
        let has = || known(Some(record(&home, 7, 7)), &[claim(&home, 7)]);
        let found = finish_below_quorum(&[has(), has(), nothing(), nothing(), nothing()], 3);
        assert!(found.copy.is_some() && !found.is_single_source);
        let found = finish_below_quorum(&[has(), nothing(), nothing(), nothing(), nothing()], 4);
        assert!(found.copy.is_some() && found.is_single_source);
        assert_eq!(finish_below_quorum(&[(); 5].map(|()| nothing()), 5).copy, None);
        // A newcomer's lone record may be invented: it has received no handoff.
        assert_eq!(
            finish_below_quorum(&[nothing(), nothing(), nothing(), nothing(), has()], 5).copy,
            None
        );
    }
}
