//! What groups ask the holders of an object, and each other. All of it is as untrusted as what clients say.
//!
//! The *holders* of an object are the nodes of the network that are nearest to its id. They remember which groups may be its home, and
//! keep one record of it. A group speaks by its own key, which every member has and which its name vouches for ([`GroupTitle`]): so
//! whoever hears an [`Entry`] or a [`Record`], from whomever, can tell that it is the group's.

use std::slice;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use thiserror::Error;

use super::{
    GroupName, HomeEpoch,
    holder::is_near,
    losses::{LossWord, TOLD_MAX},
    survey::HomeSurvey,
};
use crate::{
    group::{
        deed::{GroupDeed, GroupTitle, is_signed},
        offer::is_group_name,
    },
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::{Expiry, UnixMs},
    },
};

/// How many nodes hold an object (home rule 5).
pub const HOLDERS: usize = 5;
/// How many of them have to grant a claim.
pub const GRANTS: usize = 4;
/// How many of them have to answer a look-up.
pub const ANSWERS: usize = 4;
/// From so many entries of an object on, a holder denies claims.
pub const ENTRIES_MAX: usize = 32;
/// The most entries that a holder keeps of an object: what others hand over comes on top. A claim can name as many.
pub const NAMED_MAX: usize = 2 * ENTRIES_MAX;

/// The most nodes that count together what they have of a group.
pub const SURVEYED_MAX: usize = 1_024;

/// Says that a group is, or may become, the home of an object under a number.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The number.
    pub epoch: HomeEpoch,
    /// The group.
    pub group: GroupName,
}

/// A group's word, with what shows that it is the group's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed<T> {
    /// What it says.
    pub word: T,
    /// Whose key the group's is.
    pub title: GroupTitle,
    /// What that key has signed: [`Statement::text`].
    pub signature: Vec<u8>,
}

/// What a group can sign.
pub trait Statement {
    /// Returns the group in whose name it is said.
    fn group(&self) -> &GroupName;

    /// Returns what is signed. No text of one kind is one of another kind.
    fn text(&self) -> Vec<u8>;
}

impl<T: Statement> Signed<T> {
    /// Signs a word with the key of the group that says it. `None` = the deed is of another group.
    pub fn new(word: T, deed: &GroupDeed) -> Option<Self> {
        let (title, signature) =
            deed.sign(&word.text()).filter(|_| deed.group() == **word.group())?;
        Some(Self { word, title, signature })
    }

    /// A word that nobody has signed, for tests of what comes after the signatures were checked.
    #[cfg(test)]
    pub(crate) fn unsigned(word: T) -> Self {
        let founder = crate::model::node_id::NodeId::from_key([0; 32]);
        let title = GroupTitle { founder, claim: 0, key: [0; 32], signature: Vec::new() };
        Self { word, title, signature: Vec::new() }
    }

    /// Tells whether the group has said it.
    pub fn is_true(&self) -> bool {
        self.title.is_of(self.word.group())
            && is_signed(&self.title.key, &self.word.text(), &self.signature)
    }
}

/// An entry as a group asks for it, and as holders hand it on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectEntry {
    /// The object.
    pub id: ObjectId,
    /// The entry.
    pub entry: Entry,
}

/// A group will never be the home of an object under this number: the entry may be struck out (home rule 6).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryRefusal {
    /// The object.
    pub id: ObjectId,
    /// The entry.
    pub entry: Entry,
}

/// A copy of an object as its home has published it (home rule 15).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The object.
    pub id: ObjectId,
    /// Its home, and under which number.
    pub entry: Entry,
    /// The version of its last change.
    pub version: Version,
    /// What it is.
    pub copy: RecordCopy,
    /// When it was published, by its home's wall clock.
    pub at: UnixMs,
}

/// What a record has of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordCopy {
    /// All of it.
    Whole(Object),
    /// That it is there. The home has the value, of so many bytes.
    Pointer {
        /// The length of the value.
        len_bytes: u64,
    },
    /// It was deleted.
    Tombstone,
}

/// What a node asks a holder of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderRequest {
    /// What do you know of it? Answered with [`HolderAnswer::Known`].
    Look {
        /// The object.
        id: ObjectId,
        /// Whether the value is wanted too.
        with_value: bool,
    },
    /// May this group become the home? (home rule 5) Answered with [`HolderAnswer::Granted`] or [`HolderAnswer::Known`].
    Claim {
        /// What is asked for.
        entry: Signed<ObjectEntry>,
        /// Under which entry the object was last at home; all that is below it is over.
        base: Option<Entry>,
        /// What the claimant has dealt with: those groups have refused it, or are dead.
        named: Vec<Entry>,
    },
    /// Strike an entry out. Answered with [`HolderAnswer::Done`].
    Strike(Signed<EntryRefusal>),
    /// Keep this record. Answered with [`HolderAnswer::Done`], or with [`HolderAnswer::Known`] if there is one of a later home.
    Publish {
        /// The record's entry: it stays when the record goes.
        entry: Signed<ObjectEntry>,
        /// The record.
        record: Box<Signed<Record>>,
    },
    /// From a holder to a node that has become one (home rule 15). Answered with [`HolderAnswer::Done`].
    HandOver {
        /// All entries of one object.
        entries: Vec<Signed<ObjectEntry>>,
        /// Its record.
        record: Option<Box<Signed<Record>>>,
    },
    /// These groups are lost for good (home rule 11). Said to every node. Answered with [`HolderAnswer::Done`].
    Losses(Vec<Signed<LossWord>>),
    /// What do you have of the objects of this group? Answered with [`HolderAnswer::Survey`].
    Survey {
        /// The group.
        group: GroupName,
        /// Who is asked, at most [`SURVEYED_MAX`]: each counts the objects of which it is the nearest holder among these.
        among: Vec<NodeId>,
    },
}

/// What a holder answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolderAnswer {
    /// What it knows of an object: a claim that gets this is denied.
    Known {
        /// Which groups may be its home, highest number first.
        entries: Vec<Signed<ObjectEntry>>,
        /// The newest copy. Its entry counts as the others do. One with a value is left out if nobody has asked for that, and its
        /// entry is among the others.
        record: Option<Box<Signed<Record>>>,
        /// The entries of groups that have not published all that they have. They stand for every object, and nobody has signed them.
        implied: Vec<Entry>,
    },
    /// The claim is granted, and on disk.
    Granted,
    /// What was said is on disk, or was known.
    Done,
    /// It was not taken, or not all of it.
    Refused {
        /// What is wrong with it; `None` = this holder can take nothing now.
        fault: Option<WordFault>,
        /// Why, for people.
        reason: String,
    },
    /// So many objects of a group are known.
    Survey(HomeSurvey),
}

/// Why something that another node has said of objects does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, Error)]
#[strum(serialize_all = "kebab-case")]
pub enum WordFault {
    /// It cannot be read, or contradicts itself.
    #[error("it does not read, or its parts do not fit together")]
    Malformed,
    /// It is more than anybody has to say.
    #[error("it is too long, or names too much")]
    Oversized,
    /// It was changed, or invented.
    #[error("the group in whose name it is said has not said it")]
    Unsigned,
    /// Its time is ahead of this node's clock.
    #[error("it is from the future")]
    Early,
    /// It was said so long ago that it may be over.
    #[error("it is too old")]
    Outdated,
}

impl WordFault {
    /// All of them, in their order.
    pub const ALL: [Self; 5] =
        [Self::Malformed, Self::Oversized, Self::Unsigned, Self::Early, Self::Outdated];
}

impl HolderRequest {
    /// Returns the object that it is about. `None` = it is about a group, or malformed.
    pub fn id(&self) -> Option<&ObjectId> {
        match self {
            Self::Look { id, .. } => Some(id),
            Self::Claim { entry, .. } | Self::Publish { entry, .. } => Some(&entry.word.id),
            Self::Strike(refusal) => Some(&refusal.word.id),
            Self::HandOver { entries, record } => {
                let record = record.as_deref().map(|record| &record.word.id);
                entries.first().map(|entry| &entry.word.id).or(record)
            }
            Self::Losses(_) | Self::Survey { .. } => None,
        }
    }

    /// Checks forms, limits and signatures. It takes long: up to two signatures for each thing in it.
    ///
    /// # Errors
    /// Says what is wrong.
    pub fn check(&self) -> Result<(), WordFault> {
        match self {
            // Each word is checked where it is kept.
            Self::Losses(words) if words.len() <= TOLD_MAX => return Ok(()),
            Self::Survey { group, among } if among.len() <= SURVEYED_MAX => {
                return if is_group_name(group) { Ok(()) } else { Err(WordFault::Malformed) };
            }
            Self::Losses(_) | Self::Survey { .. } => return Err(WordFault::Oversized),
            _ => {}
        }
        // What is hidden belongs to one group alone.
        let id = self.id().filter(|id| !id.is_hidden()).ok_or(WordFault::Malformed)?;
        match self {
            Self::Look { .. } => Ok(()),
            Self::Claim { named, .. } if named.len() > NAMED_MAX => Err(WordFault::Oversized),
            Self::Claim { entry, .. } => check_all(id, slice::from_ref(entry), None),
            Self::Strike(refusal) if refusal.is_true() => Ok(()),
            Self::Strike(_) => Err(WordFault::Unsigned),
            Self::Publish { entry, record } if entry.word.entry != record.word.entry => {
                Err(WordFault::Malformed)
            }
            Self::Publish { entry, record } => check_all(id, slice::from_ref(entry), Some(record)),
            Self::HandOver { entries, record } => check_all(id, entries, record.as_deref()),
            Self::Losses(_) | Self::Survey { .. } => Ok(()),
        }
    }
}

impl HolderAnswer {
    /// Says that something does not count.
    pub fn refused(fault: WordFault) -> Self {
        Self::Refused { fault: Some(fault), reason: fault.to_string() }
    }

    /// Says that this holder can take nothing now.
    pub fn unable(reason: impl Into<String>) -> Self {
        Self::Refused { fault: None, reason: reason.into() }
    }

    /// Checks what a holder says of an object: forms, limits, times and signatures.
    ///
    /// # Errors
    /// Says what is wrong.
    pub fn check(&self, id: &ObjectId, now: UnixMs) -> Result<(), WordFault> {
        match self {
            Self::Known { implied, .. } if implied.len() > NAMED_MAX => Err(WordFault::Oversized),
            Self::Known { entries, record, .. } => {
                check_all(id, entries, record.as_deref())?;
                let published = record.iter().map(|record| &record.word.entry);
                let mut all = entries.iter().map(|entry| &entry.word.entry).chain(published);
                // Nobody could go on from a number that is still to come.
                let is_given = all.all(|entry| is_near(now, entry.epoch.0));
                if is_given { Ok(()) } else { Err(WordFault::Early) }
            }
            Self::Granted | Self::Done | Self::Refused { .. } | Self::Survey(_) => Ok(()),
        }
    }
}

/// Checks that all of this is about one object, and said by the groups in whose names it is.
fn check_all(
    id: &ObjectId,
    entries: &[Signed<ObjectEntry>],
    record: Option<&Signed<Record>>,
) -> Result<(), WordFault> {
    if entries.len() > NAMED_MAX {
        return Err(WordFault::Oversized);
    }
    if entries.iter().any(|entry| entry.word.id != *id) {
        return Err(WordFault::Malformed);
    }
    record.map_or(Ok(()), |record| record.check(id))?;
    if entries.iter().all(Signed::is_true) { Ok(()) } else { Err(WordFault::Unsigned) }
}

impl Signed<Record> {
    /// Checks that it is a record of this object, and that its home has said it.
    pub(super) fn check(&self, id: &ObjectId) -> Result<(), WordFault> {
        if !self.word.is_sound(id) {
            return Err(WordFault::Malformed);
        }
        if self.is_true() { Ok(()) } else { Err(WordFault::Unsigned) }
    }
}

impl Record {
    /// Tells whether it has the value.
    pub fn is_whole(&self) -> bool {
        matches!(self.copy, RecordCopy::Whole(_))
    }

    /// Returns it without the value. `None` = it has none.
    pub fn without_value(&self) -> Option<Self> {
        let RecordCopy::Whole(object) = &self.copy else { return None };
        let copy = RecordCopy::Pointer { len_bytes: object.value.len() as u64 };
        Some(Self { id: self.id.clone(), entry: self.entry.clone(), copy, ..*self })
    }

    /// Tells whether it is a record of this object in which everything fits together.
    fn is_sound(&self, id: &ObjectId) -> bool {
        let is_copy = match &self.copy {
            RecordCopy::Whole(object) => {
                object.id == *id && object.version == self.version && object.is_intact()
            }
            RecordCopy::Pointer { .. } | RecordCopy::Tombstone => true,
        };
        self.id == *id && is_copy
    }
}

impl Statement for ObjectEntry {
    fn group(&self) -> &GroupName {
        &self.entry.group
    }

    fn text(&self) -> Vec<u8> {
        statement(b"nomad entry, version 1\0", &self.id, &self.entry, &[])
    }
}

impl Statement for EntryRefusal {
    fn group(&self) -> &GroupName {
        &self.entry.group
    }

    fn text(&self) -> Vec<u8> {
        statement(b"nomad refusal, version 1\0", &self.id, &self.entry, &[])
    }
}

impl Statement for Record {
    fn group(&self) -> &GroupName {
        &self.entry.group
    }

    fn text(&self) -> Vec<u8> {
        let Version { time, node } = self.version;
        let mut more = [time, node, self.at.0].map(u64::to_be_bytes).concat();
        match &self.copy {
            RecordCopy::Tombstone => more.push(0),
            RecordCopy::Pointer { len_bytes } => {
                more.push(1);
                more.extend(len_bytes.to_be_bytes());
            }
            RecordCopy::Whole(object) => {
                let Expiry { secs, ms } = object.expires_at.unwrap_or_default();
                let numbers = [object.creation_time.0, secs, ms.into(), object.last_modified.0];
                let content_type = object.content_type.as_deref().unwrap_or_default();
                more.push(if object.position.is_some() { 3 } else { 2 });
                more.extend(numbers.map(u64::to_be_bytes).concat());
                let mut put = |part: &[u8]| {
                    more.extend((part.len() as u64).to_be_bytes());
                    more.extend(part);
                };
                put(content_type.as_bytes());
                if let Some(position) = &object.position {
                    put(&position.to_bytes());
                }
                // The value itself, not its checksum: that one is there against accidents alone.
                more.extend(&object.value);
            }
        }
        statement(b"nomad record, version 1\0", &self.id, &self.entry, &more)
    }
}

/// Makes a text to be signed. Texts in it stand with their lengths.
fn statement(domain: &[u8], id: &ObjectId, entry: &Entry, more: &[u8]) -> Vec<u8> {
    let Entry { epoch: HomeEpoch(Version { time, node }), group } = entry;
    let mut text = domain.to_vec();
    for part in [id.as_str().as_bytes(), group.as_bytes()] {
        text.extend((part.len() as u64).to_be_bytes());
        text.extend(part);
    }
    text.extend([*time, *node].map(u64::to_be_bytes).concat());
    text.extend(more);
    text
}

#[cfg(test)]
pub(super) mod tests {
    use libp2p_identity::ed25519::{Keypair, SecretKey};

    use super::*;
    use crate::{
        group::{deed::certificate, membership::name_of},
        model::{
            node_id::NodeId,
            position::{ObjectPosition, Spot},
            time::UnixSecs,
        },
        world::Position,
    };

    /// The deed of a group that a test node has founded.
    pub fn deed(secret: u8) -> GroupDeed {
        let founder = Keypair::from(SecretKey::try_from_bytes([secret; 32]).unwrap());
        let id = NodeId::from_key(founder.public().to_bytes());
        let key = Keypair::from(SecretKey::try_from_bytes([secret + 1; 32]).unwrap()).public();
        let signature = founder.sign(&certificate(&name_of(&id, 1), &key.to_bytes()));
        GroupDeed { founder: id, claim: 1, secret: [secret + 1; 32], signature }
    }

    fn entry(deed: &GroupDeed, id: &str) -> Signed<ObjectEntry> {
        let entry = Entry { epoch: HomeEpoch::FIRST, group: deed.group().into() };
        Signed::new(ObjectEntry { id: ObjectId::parse(id).unwrap(), entry }, deed).unwrap()
    }

    #[test]
    fn nobody_speaks_for_another_group() {
        let (ours, theirs) = (deed(1), deed(3));
        let claim = |entry| HolderRequest::Claim { entry, base: None, named: Vec::new() };
        let good = entry(&ours, "a");
        assert_eq!(claim(good.clone()).check(), Ok(()));
        assert_eq!(Signed::new(good.word.clone(), &theirs), None);

        let mut forged = entry(&theirs, "a");
        forged.word.entry.group = ours.group().into();
        assert!(claim(forged).check().is_err());
        let mut changed = good.clone();
        changed.word.entry.epoch = HomeEpoch(Version { time: 9, node: 9 });
        assert!(claim(changed).check().is_err());
        // A title that was found true vouches for no other key, however often it is tried.
        let (other, signature) = theirs.sign(&good.word.text()).unwrap();
        let title = GroupTitle { key: other.key, ..good.title.clone() };
        let borrowed = Signed { word: good.word.clone(), title, signature };
        assert!((0..2).all(|_| !borrowed.is_true()));
        let moved = Signed { title: entry(&theirs, "a").title, ..good };
        assert!(claim(moved).check().is_err());
    }

    #[test]
    fn a_record_and_its_entry_are_of_one_home_and_one_object() {
        let (ours, theirs) = (deed(1), deed(3));
        let version = Version { time: 5, node: 5 };
        let record = |id: &str| {
            let word = entry(&ours, id).word;
            let copy = RecordCopy::Tombstone;
            let record = Record { id: word.id, entry: word.entry, version, copy, at: UnixMs(1) };
            Box::new(Signed::new(record, &ours).unwrap())
        };
        let publish = |entry, record| HolderRequest::Publish { entry, record }.check().is_ok();
        assert!(publish(entry(&ours, "a"), record("a")));
        assert!(!publish(entry(&ours, "a"), record("b")));
        assert!(!publish(entry(&theirs, "a"), record("a")));
        let mut older = record("a");
        older.word.version.time += 1;
        assert!(!publish(entry(&ours, "a"), older));
    }

    #[test]
    fn a_holder_cannot_say_that_an_object_stands_elsewhere() {
        let (ours, id) = (deed(1), ObjectId::parse("a").unwrap());
        let at = |x| {
            let spot = Spot::of(Position { x, y: 0.0 });
            Some(Box::new(ObjectPosition::new(&id, Some(spot), Version { time: 7, node: 7 })))
        };
        let version = Version { time: 5, node: 5 };
        let object = Object {
            id: id.clone(),
            value: "a".into(),
            creation_time: UnixSecs(1),
            expires_at: None,
            last_modified: UnixSecs(1),
            version,
            content_type: None,
            checksum: None,
            position: at(1.0),
        };
        let copy = RecordCopy::Whole(object.sealed());
        let entry = entry(&ours, "a").word.entry;
        let record = Record { id: id.clone(), entry, version, copy, at: UnixMs(1) };
        let record = Signed::new(record, &ours).unwrap();
        assert!(record.is_true());
        for elsewhere in [at(2.0), None] {
            let mut moved = record.clone();
            let RecordCopy::Whole(object) = &mut moved.word.copy else { unreachable!() };
            object.position = elsewhere;
            assert!(!moved.is_true());
        }
    }
}
