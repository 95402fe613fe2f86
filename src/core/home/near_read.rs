//! What a fast read finds out from the holders of an object: the newest copy that its home has published, or that only the home itself
//! can tell.
//!
//! Invariants: what no group has signed is not shown to anybody; nor is what a single holder tells of a home that the others do not know,
//! for anybody can found a group, and sign copies with its key. That there is no object is never concluded from silence.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    GroupName,
    message::{Entry, HolderAnswer, HolderRequest, Record, RecordCopy, Signed, WordFault},
    roster::Keepers,
};
use crate::{
    model::{node_id::NodeId, object::ObjectId},
    register::{Tombstone, Value},
};

/// How many holders have to know a home before its copies count, if there are so many.
const VOICES: usize = 2;

/// A fast read of an object that this node's group has nothing of.
#[derive(Debug)]
pub struct NearRead {
    id: ObjectId,
    own: GroupName,
    /// Those of whom the others may not have told yet what they know.
    newcomers: Vec<NodeId>,
    /// How many holders are enough.
    needed: usize,
    answered: usize,
    /// Whether one of these is no newcomer.
    has_settled: bool,
    records: Vec<(NodeId, Signed<Record>)>,
    /// Which groups may be the home, and how many holders say so.
    entries: BTreeMap<Entry, usize>,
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
pub struct NearReadEnd {
    /// What the holders have of the object. `None` = only its home can tell.
    pub copy: Option<PublishedCopy>,
    /// Whether one holder alone has said so, since no other one answers: that counts if the home does not answer either.
    pub is_doubtful: bool,
    /// Who has said what does not count.
    pub faults: Vec<(NodeId, WordFault)>,
}

impl NearRead {
    /// Begins a read for a member of this group. More than half of the holders are enough: one of them has what was published last.
    pub fn new(id: ObjectId, own: GroupName, Keepers { holders, newcomers, .. }: Keepers) -> Self {
        Self {
            id,
            own,
            newcomers,
            needed: holders / 2 + 1,
            answered: 0,
            has_settled: false,
            records: Vec::new(),
            entries: BTreeMap::new(),
        }
    }

    /// Returns what every holder is asked.
    pub fn question(&self) -> HolderRequest {
        HolderRequest::Look { id: self.id.clone(), with_value: true }
    }

    /// Takes in what a holder says, unchecked. Returns whether enough of them have answered.
    pub fn hear(&mut self, holder: NodeId, answer: HolderAnswer) -> bool {
        if let HolderAnswer::Known { entries, record, implied } = answer {
            let published = record.as_ref().map(|record| record.word.entry.clone());
            let entries = entries.into_iter().map(|signed| signed.word.entry);
            let told: BTreeSet<_> = entries.chain(implied).chain(published).collect();
            let is_new = self.newcomers.contains(&holder);
            if !(told.is_empty() && is_new) {
                self.answered += 1;
                self.has_settled |= !is_new;
            }
            for entry in told {
                *self.entries.entry(entry).or_default() += 1;
            }
            self.records.extend(record.map(|record| (holder, *record)));
        }
        self.answered >= self.needed
    }

    /// Says what is known of the object now. Where too few have answered, since a whole group has gone, say, two that agree are enough for
    /// a copy, but not for there being none.
    pub fn end(mut self) -> NearReadEnd {
        let is_enough = self.answered >= self.needed;
        let is_doubtful = self.answered == 1 && !is_enough;
        let mut end = NearReadEnd { is_doubtful, ..NearReadEnd::default() };
        if self.answered > 1 || is_enough || self.has_settled {
            let copy = self.copy(&mut end.faults);
            end.copy = copy.filter(|copy| is_enough || copy.home.is_some());
        }
        end
    }

    fn copy(&mut self, faults: &mut Vec<(NodeId, WordFault)>) -> Option<PublishedCopy> {
        let record = self.newest(faults);
        let top = record.as_ref().map(|record| record.entry.epoch);
        // A group may have it that has not published it, or not since it came there. What this node's own group may be the home of, it knows
        // itself.
        let mut others = self.entries.keys().filter(|entry| entry.group != self.own);
        let is_known = others.all(|entry| Some(entry.epoch) <= top);
        let Some(Record { entry, version, copy, .. }) = record else {
            return is_known.then_some(PublishedCopy { value: Value::Absent, home: None });
        };
        let value = match copy {
            RecordCopy::Whole(object) => Value::Live(object),
            // It may have been born again since.
            RecordCopy::Tombstone if is_known => Value::Tombstone(Tombstone { version }),
            RecordCopy::Tombstone | RecordCopy::Pointer { .. } => return None,
        };
        Some(PublishedCopy { value, home: Some(entry.group) })
    }

    /// Returns the newest copy that its home has really published. The signatures of the others need not be looked at, which takes long. Nor
    /// do those of entries: a false one costs a question to a home.
    fn newest(&mut self, faults: &mut Vec<(NodeId, WordFault)>) -> Option<Record> {
        let Self { id, answered, records, entries, .. } = self;
        let voices = VOICES.min(*answered);
        let is_told = |entry: &Entry| entries.get(entry).is_some_and(|known| *known >= voices);
        records.retain(|(_, record)| is_told(&record.word.entry));
        records.sort_by_key(|(_, record)| (record.word.entry.epoch, record.word.version));
        while let Some((holder, record)) = records.pop() {
            match record.check(id) {
                Ok(()) => return Some(record.word),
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
        group::{
            deed::{GroupDeed, certificate},
            membership::name_of,
        },
        home::{HomeEpoch, message::ObjectEntry},
        model::{
            object::{Object, Version},
            time::{UnixMs, UnixSecs},
        },
    };

    fn deed(secret: u8) -> GroupDeed {
        let founder = Keypair::from(SecretKey::try_from_bytes([secret; 32]).unwrap());
        let id = NodeId::from_key(founder.public().to_bytes());
        let key = Keypair::from(SecretKey::try_from_bytes([secret + 1; 32]).unwrap()).public();
        let signature = founder.sign(&certificate(&name_of(&id, 1), &key.to_bytes()));
        GroupDeed { founder: id, claim: 1, secret: [secret + 1; 32], signature }
    }

    fn id() -> ObjectId {
        ObjectId::parse("a").unwrap()
    }

    fn version(time: u64) -> Version {
        Version { time, node: 1 }
    }

    fn entry(deed: &GroupDeed, epoch: u64) -> Entry {
        Entry { epoch: HomeEpoch(version(epoch)), group: deed.group().into() }
    }

    /// A deletion, as one home has published it.
    fn record(deed: &GroupDeed, epoch: u64, time: u64) -> Signed<Record> {
        let (copy, at) = (RecordCopy::Tombstone, UnixMs(1));
        let record =
            Record { id: id(), entry: entry(deed, epoch), version: version(time), copy, at };
        Signed::new(record, deed).unwrap()
    }

    fn known(record: Option<Signed<Record>>, entries: &[Entry]) -> HolderAnswer {
        let signed =
            |entry: &Entry| Signed::unsigned(ObjectEntry { id: id(), entry: entry.clone() });
        let entries = entries.iter().map(signed).collect();
        HolderAnswer::Known { entries, record: record.map(Box::new), implied: Vec::new() }
    }

    fn holder(number: usize) -> NodeId {
        NodeId::from_key([number as u8; 32])
    }

    /// A read for a member of this group, of an object with five holders.
    fn begin(own: &GroupDeed, newcomers: Vec<NodeId>) -> NearRead {
        let keepers = Keepers { holders: 5, newcomers, ..Keepers::default() };
        NearRead::new(id(), own.group().into(), keepers)
    }

    /// What a read makes of the answers of three holders out of five.
    fn end(own: &GroupDeed, answers: [HolderAnswer; 3]) -> NearReadEnd {
        let mut read = begin(own, Vec::new());
        let answers = answers.into_iter().enumerate();
        let enough: Vec<_> = answers.map(|(n, answer)| read.hear(holder(n), answer)).collect();
        assert_eq!(enough, [false, false, true]);
        read.end()
    }

    fn read(own: &GroupDeed, answers: [HolderAnswer; 3]) -> Option<PublishedCopy> {
        end(own, answers).copy
    }

    #[test]
    fn the_newest_copy_counts_that_its_home_has_signed() {
        let (own, home) = (deed(1), deed(3));
        let mut forged = record(&home, 7, 7);
        forged.word.version = version(90);
        let answers = [record(&home, 7, 7), forged, record(&home, 7, 8)];
        let found = end(&own, answers.map(|record| known(Some(record), &[])));
        let value = Value::Tombstone(Tombstone { version: version(8) });
        assert_eq!(found.copy, Some(PublishedCopy { value, home: Some(home.group().into()) }));
        assert_eq!(found.faults, [(holder(1), WordFault::Unsigned)]);
    }

    /// One holder that lies has founded a group of its own, which says that the object lives there.
    #[test]
    fn a_home_that_one_holder_alone_knows_is_not_believed() {
        let (own, home, invented) = (deed(1), deed(3), deed(5));
        let true_one = || known(Some(record(&home, 7, 8)), &[]);
        let lie = || known(Some(record(&invented, 90, 90)), &[entry(&invented, 90)]);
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
        let mut whole = record(&home, 7, 8).word;
        whole.copy = RecordCopy::Whole(object.sealed());
        let whole = || known(Signed::new(whole.clone(), &home), &[]);
        assert!(read(&own, [whole(), lie(), whole()]).is_some_and(of_home));
        let nothing = || known(None, &[]);
        assert_eq!(read(&own, [nothing(), lie(), nothing()]), None);
    }

    #[test]
    fn where_a_later_home_may_have_it_only_that_one_can_tell() {
        let (own, home, later) = (deed(1), deed(3), deed(5));
        let nothing = || known(None, &[]);
        let absent = PublishedCopy { value: Value::Absent, home: None };
        assert_eq!(read(&own, [nothing(), nothing(), nothing()]), Some(absent.clone()));
        let claimed = |by| known(None, &[entry(by, 9)]);
        assert_eq!(read(&own, [nothing(), claimed(&later), nothing()]), None);
        assert_eq!(read(&own, [nothing(), claimed(&own), nothing()]), Some(absent));
        let deleted = || known(Some(record(&home, 7, 7)), &[entry(&home, 7)]);
        assert!(read(&own, [deleted(), nothing(), deleted()]).is_some());
        assert_eq!(read(&own, [deleted(), claimed(&later), deleted()]), None);
    }

    /// What a read makes of the answers of fewer than half of the holders. `newcomers`: the last ones of these.
    fn end_of_few(answers: &[HolderAnswer], newcomers: usize) -> NearReadEnd {
        let settled = answers.len() - newcomers;
        let newcomers = (settled..answers.len()).map(holder).collect();
        let mut read = begin(&deed(1), newcomers);
        for (n, answer) in answers.iter().enumerate() {
            assert!(!read.hear(holder(n), answer.clone()));
        }
        read.end()
    }

    #[test]
    fn where_most_holders_have_gone_with_the_home_two_that_agree_are_enough() {
        let (home, invented) = (deed(3), deed(5));
        let has = |deed: &GroupDeed, time| known(Some(record(deed, 7, time)), &[entry(deed, 7)]);
        let told = |answers: &[HolderAnswer]| {
            let NearReadEnd { copy, is_doubtful, .. } = end_of_few(answers, 0);
            let version = copy.and_then(|copy| copy.value.version());
            (version.map(|version| version.time), is_doubtful)
        };
        assert_eq!(told(&[has(&home, 7), has(&home, 8)]), (Some(8), false));
        assert_eq!(told(&[has(&home, 8)]), (Some(8), true));
        assert_eq!(told(&[has(&home, 8), has(&invented, 90)]), (None, false));
        assert_eq!(told(&[has(&home, 8), HolderAnswer::Done]), (Some(8), true));
    }

    #[test]
    fn silence_does_not_say_that_there_is_nothing() {
        let nothing = || known(None, &[]);
        for answers in [&[][..], &[nothing()], &[nothing(), nothing()]] {
            assert_eq!(end_of_few(answers, 0).copy, None, "{answers:?}");
        }
        assert_eq!(end_of_few(&[HolderAnswer::Done, HolderAnswer::Done], 0).copy, None);
    }

    /// A whole group has gone, and others hold what its members held: the holders that are left have not told them yet.
    #[test]
    fn a_newcomer_that_knows_nothing_says_nothing() {
        let (nothing, home) = (|| known(None, &[]), deed(3));
        let has = || known(Some(record(&home, 7, 7)), &[entry(&home, 7)]);
        let found = end_of_few(&[has(), has(), nothing(), nothing(), nothing()], 3);
        assert!(found.copy.is_some() && !found.is_doubtful);
        let found = end_of_few(&[has(), nothing(), nothing(), nothing(), nothing()], 4);
        assert!(found.copy.is_some() && found.is_doubtful);
        assert_eq!(end_of_few(&[(); 5].map(|()| nothing()), 5).copy, None);
        // Nobody has told it: it has invented that itself.
        assert_eq!(end_of_few(&[nothing(), nothing(), nothing(), nothing(), has()], 5).copy, None);
    }
}
