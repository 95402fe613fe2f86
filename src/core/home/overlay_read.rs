//! What a fast read finds out from the holders of an object: the newest copy that its home has published, or that only the home itself
//! can tell.
//!
//! Invariants: what no group has signed is not shown to anybody; nor is what a single holder tells of a home that the others do not know,
//! for anybody can found a group, and sign copies with its key. That there is no object is never concluded from silence.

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

/// How many holders have to know a home before its copies count, if there are so many.
const VOTES_MIN: usize = 2;

/// A fast read of an object that this node's group has nothing of.
#[derive(Debug)]
pub struct OverlayRead {
    id: ObjectId,
    own: GroupName,
    /// Those of whom the others may not have told yet what they know.
    newcomers: Vec<NodeId>,
    /// How many holders are enough.
    needed: usize,
    responded: usize,
    /// Whether one of these is no newcomer.
    has_established_holder: bool,
    records: Vec<(NodeId, Signed<PublishedObject>)>,
    /// Which groups may be the home, and how many holders say so.
    claims: BTreeMap<HomeClaim, usize>,
}

/// What the holders have of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedCopy {
    /// The object, which may have expired, or that there is none.
    pub value: Value,
    /// Its home; `None` = it has none.
    pub home: Option<GroupName>,
}

/// What has come of a read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OverlayReadResult {
    /// What the holders have of the object. `None` = only its home can tell.
    pub copy: Option<PublishedCopy>,
    /// Whether one holder alone has said so, since no other one answers: that counts if the home does not answer either.
    pub is_single_source: bool,
    /// Who has said what does not count.
    pub faults: Vec<(NodeId, StatementError)>,
}

impl OverlayRead {
    /// Begins a read for a member of this group. More than half of the holders are enough: one of them has what was published last.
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

    /// Returns what every holder is asked.
    pub fn request(&self) -> HolderRequest {
        HolderRequest::Lookup { id: self.id.clone(), with_value: true }
    }

    /// Takes in what a holder says, unchecked. Returns whether enough of them have answered.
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

    /// Says what is known of the object now. Where too few have answered, since a whole group has gone, say, two that agree are enough for
    /// a copy, but not for there being none.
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
        // A group may have it that has not published it, or not since it came there. What this node's own group may be the home of, it knows
        // itself.
        let mut others = self.claims.keys().filter(|claim| claim.group != self.own);
        let is_known = others.all(|claim| Some(claim.epoch) <= top);
        let Some(PublishedObject { claim, version, copy, .. }) = record else {
            return is_known.then_some(PublishedCopy { value: Value::Absent, home: None });
        };
        let value = match copy {
            PublishedValue::Whole(object) => Value::Live(object),
            // It may have been born again since.
            PublishedValue::Tombstone if is_known => Value::Tombstone(Tombstone { version }),
            PublishedValue::Tombstone | PublishedValue::Pointer { .. } => return None,
        };
        Some(PublishedCopy { value, home: Some(claim.group) })
    }

    /// Returns the newest copy that its home has really published. The signatures of the others need not be looked at, which takes long. Nor
    /// do those of entries: a false one costs a question to a home.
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

    /// A deletion, as one home has published it.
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

    /// A read for a member of this group, of an object with five holders.
    fn begin(own: &GroupCredentials, newcomers: Vec<NodeId>) -> OverlayRead {
        let read_set = HolderReadSet { holders: 5, newcomers, ..HolderReadSet::default() };
        OverlayRead::new(id(), own.group().into(), read_set)
    }

    /// What a read makes of the answers of three holders out of five.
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

    /// One holder that lies has founded a group of its own, which says that the object lives there.
    #[test]
    fn home_reported_by_one_holder_is_ignored() {
        let (own, home, invented) = (test_credentials(1), test_credentials(3), test_credentials(5));
        let true_one = || known(Some(record(&home, 7, 8)), &[]);
        let lie = || known(Some(record(&invented, 90, 90)), &[claim(&invented, 90)]);
        let of_home = |copy: PublishedCopy| copy.home == Some(home.group().into());
        // A deletion says nothing where there may be a later home.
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

    /// What a read makes of the answers of fewer than half of the holders. `newcomers`: the last ones of these.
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

    /// A whole group has gone, and others hold what its members held: the holders that are left have not told them yet.
    #[test]
    fn empty_response_from_new_holder_is_ignored() {
        let (nothing, home) = (|| known(None, &[]), test_credentials(3));
        let has = || known(Some(record(&home, 7, 7)), &[claim(&home, 7)]);
        let found = finish_below_quorum(&[has(), has(), nothing(), nothing(), nothing()], 3);
        assert!(found.copy.is_some() && !found.is_single_source);
        let found = finish_below_quorum(&[has(), nothing(), nothing(), nothing(), nothing()], 4);
        assert!(found.copy.is_some() && found.is_single_source);
        assert_eq!(finish_below_quorum(&[(); 5].map(|()| nothing()), 5).copy, None);
        // Nobody has told it: it has invented that itself.
        assert_eq!(
            finish_below_quorum(&[nothing(), nothing(), nothing(), nothing(), has()], 5).copy,
            None
        );
    }
}
