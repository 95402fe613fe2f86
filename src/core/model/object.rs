//! Objects, ids and versions, with the rules for valid ids and for expiry.

use std::{borrow::Borrow, fmt, str::FromStr, sync::Arc};

use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, Visitor},
};
use thiserror::Error;

use super::position::Spot;
use crate::model::{
    checksum::Checksum,
    hex, hlc,
    position::ObjectPosition,
    time::{Expiry, UnixMs, UnixSecs},
    truncate::truncate,
};

/// An object's key: 1 to 1024 bytes of UTF-8 without control characters. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct ObjectId(Arc<str>);

/// Reason why a string is not a valid object id.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ObjectIdError {
    /// The id is empty.
    #[error("the object id is empty; give 1 to {} bytes of UTF-8", ObjectId::BYTES_MAX)]
    Empty,
    /// The id exceeds [`ObjectId::BYTES_MAX`].
    #[error("the object id has {len_bytes} bytes; at most {} are allowed", ObjectId::BYTES_MAX)]
    TooLong {
        /// The length of the rejected id.
        len_bytes: usize,
    },
    /// The id contains a control character.
    #[error("the object id {id:?} has the control character U+{code:04X} at byte {at}; remove it")]
    ControlCharacter {
        /// The rejected id.
        id: String,
        /// The character's code point.
        code: u32,
        /// The character's byte offset.
        at: usize,
    },
    /// The bytes are not UTF-8.
    #[error("the object id {shown:?} is not UTF-8 from byte {at} on")]
    NotUtf8 {
        /// The rejected id, with invalid bytes replaced.
        shown: String,
        /// The offset of the first invalid byte.
        at: usize,
    },
    /// The id is `.` or `..`.
    #[error(
        "no object can be created under the id {:?}: clients remove it from a URL path, and could \
         not address the object",
        .0.as_str()
    )]
    Dots(ObjectId),
}

impl ObjectId {
    /// Maximum length of an id.
    pub const BYTES_MAX: usize = 1024;
    /// Prefix of hidden ids, which sort before all others.
    pub const HIDDEN: &str = "\u{1}";
    /// Prefix of the outbox key of a move.
    const MOVE: &str = "\u{1}@";
    /// Prefix of the outbox key of a former member's copy.
    const COPY: &str = "\u{1}?";
    /// Prefix of the outbox key of an unconfirmed commit.
    const COMMIT: &str = "\u{1}=";
    /// Prefix of the outbox key of events and positions whose value stays behind.
    const LOGS: &str = "\u{1}!";
    /// Prefix of the network table and of directory entries. A network's id follows it.
    const NETWORK: &str = "\u{1}#";

    /// Parses and validates an id.
    ///
    /// # Errors
    /// Fails if `text` is empty, too long or contains a control character.
    pub fn parse(text: &str) -> Result<Self, ObjectIdError> {
        if text.is_empty() {
            return Err(ObjectIdError::Empty);
        }
        if text.len() > Self::BYTES_MAX {
            return Err(ObjectIdError::TooLong { len_bytes: text.len() });
        }
        // No early exit: a branch-free pass over all bytes is faster.
        let is_plain = text.bytes().fold(true, |acc, byte| acc & matches!(byte, b' '..=b'~'));
        let control = || text.char_indices().find(|(_, c)| c.is_control());
        if !is_plain && let Some((at, found)) = control() {
            return Err(ObjectIdError::ControlCharacter {
                id: text.to_owned(),
                code: u32::from(found),
                at,
            });
        }
        Ok(Self(text.into()))
    }

    /// Parses an id from bytes, such as a percent-decoded URL path.
    ///
    /// # Errors
    /// As [`parse`](Self::parse), and [`ObjectIdError::NotUtf8`].
    pub fn parse_bytes(bytes: &[u8]) -> Result<Self, ObjectIdError> {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::parse(text),
            Err(_) if bytes.len() > Self::BYTES_MAX => {
                Err(ObjectIdError::TooLong { len_bytes: bytes.len() })
            }
            Err(error) => Err(ObjectIdError::NotUtf8 {
                shown: String::from_utf8_lossy(bytes).into_owned(),
                at: error.valid_up_to(),
            }),
        }
    }

    /// Builds a hidden id, for a group's internal object. Clients cannot address it and listings
    /// omit it. `kind` and `name` must be short and free of control characters.
    pub(crate) fn hidden(kind: &str, name: &str) -> Self {
        Self([Self::HIDDEN, kind, name].concat().into())
    }

    /// Returns whether the id belongs to a group's internal object.
    pub fn is_hidden(&self) -> bool {
        self.0.starts_with(Self::HIDDEN)
    }

    /// Builds the hidden id of a part of a network's state. `rest` is empty, or `/` and an id.
    pub(crate) fn network_state(network: impl fmt::Display, rest: &str) -> Self {
        Self(format!("{}{network}{rest}", Self::NETWORK).into())
    }

    /// Returns whether the id belongs to the network table or to a directory entry.
    #[doc(hidden)]
    pub fn is_network_state(&self) -> bool {
        self.0.starts_with(Self::NETWORK)
    }

    /// Returns a hidden id that sorts after the network's state, and before the other hidden ids.
    #[doc(hidden)]
    pub fn network_state_end() -> Self {
        Self::hidden("$", "")
    }

    /// Returns an id for a request whose only purpose is to see whether a quorum responds.
    pub(crate) fn probe() -> Self {
        Self("is-anybody-there".into())
    }

    /// Returns the outbox key of the moves of this object that release 0.5.0 has queued.
    #[must_use]
    pub fn of_move(&self) -> Self {
        Self([Self::MOVE, &self.0].concat().into())
    }

    /// Returns the id of the moved object, if this is the outbox key of a move.
    pub fn moved(&self) -> Option<Self> {
        self.0.strip_prefix(Self::MOVE).map(|id| Self(id.into()))
    }

    /// Returns the outbox key of this node's copy from a former group, while its fate is undecided
    /// (rule 28).
    #[doc(hidden)]
    #[must_use]
    pub fn of_copy(&self) -> Self {
        Self([Self::COPY, &self.0].concat().into())
    }

    /// Returns the id of the object, if this is the outbox key of such a copy.
    #[doc(hidden)]
    pub fn copied(&self) -> Option<Self> {
        self.0.strip_prefix(Self::COPY).map(|id| Self(id.into()))
    }

    /// Returns the outbox key of a transaction's value for this object, whose commit a quorum may not
    /// have accepted (transaction rule 14).
    #[doc(hidden)]
    #[must_use]
    pub fn of_commit(&self) -> Self {
        Self([Self::COMMIT, &self.0].concat().into())
    }

    /// Returns the id of the object, if this is the outbox key of such a value.
    #[doc(hidden)]
    pub fn committed(&self) -> Option<Self> {
        self.0.strip_prefix(Self::COMMIT).map(|id| Self(id.into()))
    }

    /// Returns the outbox key of this object's events and pending positions, if they travel without a value (trigger
    /// rule 15).
    #[doc(hidden)]
    #[must_use]
    pub fn of_logs(&self) -> Self {
        Self([Self::LOGS, &self.0].concat().into())
    }

    /// Returns the id of the object, if this is the outbox key of such logs.
    #[doc(hidden)]
    pub fn logged(&self) -> Option<Self> {
        self.0.strip_prefix(Self::LOGS).map(|id| Self(id.into()))
    }

    /// Parses an id read from disk or received from another node. Hidden ids are accepted.
    ///
    /// # Errors
    /// As [`parse_bytes`](Self::parse_bytes).
    pub fn read(bytes: &[u8]) -> Result<Self, ObjectIdError> {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::read_text(text),
            Err(_) => Self::parse_bytes(bytes),
        }
    }

    fn read_text(text: &str) -> Result<Self, ObjectIdError> {
        let Some(rest) = text.strip_prefix(Self::HIDDEN) else { return Self::parse(text) };
        if let Some(moved) = text.strip_prefix(Self::MOVE) {
            return Self::parse(moved).map(|id| id.of_move());
        }
        if let Some(copied) = text.strip_prefix(Self::COPY) {
            return Self::parse(copied).map(|id| id.of_copy());
        }
        if let Some(committed) = text.strip_prefix(Self::COMMIT) {
            return Self::parse(committed).map(|id| id.of_commit());
        }
        if let Some(logged) = text.strip_prefix(Self::LOGS) {
            return Self::parse(logged).map(|id| id.of_logs());
        }
        // A directory entry's id is longer than its object's.
        let entry = text.strip_prefix(Self::NETWORK).and_then(|rest| rest.split_once('/'));
        if let Some((network, id)) = entry {
            return Self::parse(network).and(Self::parse(id)).map(|_| Self(text.into()));
        }
        Self::parse(rest).map(|id| Self::hidden("", &id.0))
    }

    /// Checks that browsers can address this id in a URL. Nodes accept the others too.
    ///
    /// # Errors
    /// [`ObjectIdError::Dots`] for the dot segments that RFC 3986, section 5.2.4, removes from a
    /// path.
    pub fn check_new(&self) -> Result<(), ObjectIdError> {
        if matches!(&*self.0, "." | "..") { Err(ObjectIdError::Dots(self.clone())) } else { Ok(()) }
    }

    /// Returns the id as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Borrow<str> for ObjectId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl<'de> Deserialize<'de> for ObjectId {
    /// Parses from the borrowed input without an extra copy: every message about an object contains
    /// its id once or twice.
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct IdVisitor;

        impl Visitor<'_> for IdVisitor {
            type Value = ObjectId;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the id of an object")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<ObjectId, E> {
                ObjectId::read_text(text).map_err(E::custom)
            }
        }

        from.deserialize_str(IdVisitor)
    }
}

impl FromStr for ObjectId {
    type Err = ObjectIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text)
    }
}

/// Maximum length of a content type.
const CONTENT_TYPE_BYTES_MAX: usize = 255;

/// Reason why a string is not a valid content type.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ContentTypeError {
    /// The content type is too long.
    #[error(
        "the content type starting with {shown:?} has {len_bytes} bytes; at most {} are allowed",
        CONTENT_TYPE_BYTES_MAX
    )]
    TooLong {
        /// The start of the rejected string.
        shown: String,
        /// The length of the rejected string.
        len_bytes: usize,
    },
    /// The content type could not be returned in an HTTP header.
    #[error("the content type {0:?} is not valid in a header; use printable ASCII characters")]
    NotPrintable(String),
}

/// Parses the media type of a value, trimming surrounding spaces. An empty string yields `None`.
///
/// # Errors
/// Fails if it is too long or contains anything but printable ASCII characters.
pub fn parse_content_type(text: &str) -> Result<Option<Arc<str>>, ContentTypeError> {
    let text = text.trim_matches(' ');
    if text.len() > CONTENT_TYPE_BYTES_MAX {
        let shown = text.chars().take(80).collect();
        return Err(ContentTypeError::TooLong { shown, len_bytes: text.len() });
    }
    if !text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Err(ContentTypeError::NotPrintable(text.to_owned()));
    }
    Ok((!text.is_empty()).then(|| text.into()))
}

/// Orders the writes of one object by hybrid logical time, then by the issuing node. The newer
/// write has the greater version.
///
/// The text form, as in an `ETag`, is 16 hex digits of time, a hyphen and 16 hex digits of node.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Version {
    /// Milliseconds since 1970 in the upper 48 bits, a counter in the lower 16.
    pub time: u64,
    /// The tag of the node that made the write.
    pub node: u64,
}

impl Version {
    /// The default, which is below every version that is issued.
    pub(crate) const NONE: Self = Self { time: 0, node: 0 };

    /// Returns the text form.
    #[doc(hidden)]
    #[inline]
    pub fn ascii(self) -> [u8; 33] {
        let number = u128::from(self.time) << 64 | u128::from(self.node);
        let mut digits = const_hex::Buffer::<16>::new();
        let (time, node) = digits.format(&number.to_be_bytes()).as_bytes().split_at(16);
        let mut text = [b'-'; 33];
        text[..16].copy_from_slice(time);
        text[17..].copy_from_slice(node);
        text
    }

    /// Like `to_string`, in a third of the time.
    #[doc(hidden)]
    pub fn text(self) -> String {
        String::from_utf8(self.ascii().to_vec()).unwrap_or_default()
    }
}

/// A string that is not a valid [`Version`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "the version {0:?} is not one that this store gives; copy it from an ETag or a `version` field"
)]
pub struct VersionError(pub String);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.ascii()).map_err(|_| fmt::Error)?)
    }
}

impl FromStr for Version {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<Self, VersionError> {
        let refused = || VersionError(truncate(text, 80).into_owned());
        let part = |text| hex::parse(text, 16).map(|number| number as u64);
        let (time, node) = text.split_once('-').ok_or_else(refused)?;
        match (part(time), part(node)) {
            (Some(time), Some(node)) => Ok(Self { time, node }),
            _ => Err(refused()),
        }
    }
}

/// A stored object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ObjectRepr", into = "ObjectRepr")]
pub struct Object {
    /// The object's id.
    pub id: ObjectId,
    /// The object's value.
    pub value: Bytes,
    /// The creation time, as supplied by the client or else by the node. Updates preserve it.
    pub creation_time: UnixSecs,
    /// The time from which the object counts as absent; `None` means never (`ttl` 0 on the wire).
    pub expires_at: Option<Expiry>,
    /// The node's time at the last change.
    pub last_modified: UnixSecs,
    /// The version of the last change.
    pub version: Version,
    /// The media type of the value, if the client supplied one.
    pub content_type: Option<Arc<str>>,
    /// Checksum of the fields above, computed once by the node that accepted the write; `None` for
    /// objects from releases without checksums.
    pub checksum: Option<Checksum>,
    /// The position, with its own version and checksum; `None` if the object never had one.
    pub position: Option<Box<ObjectPosition>>,
}

/// Encoding of an object in messages and location records. An object without a position encodes as
/// in releases without positions.
#[derive(Serialize, Deserialize)]
struct ObjectRepr {
    id: ObjectId,
    #[serde(with = "plain_bytes")]
    value: Bytes,
    creation_time: UnixSecs,
    expires_at: Option<Expiry>,
    last_modified: UnixSecs,
    version: Version,
    content_type: Option<Arc<str>>,
    rest: ObjectReprTail,
}

/// The optional trailing fields. The variant order is part of the encoding: the first two match
/// `Option<Checksum>`.
#[derive(Serialize, Deserialize)]
enum ObjectReprTail {
    Nothing,
    Checksum(Checksum),
    Position(Option<Checksum>, Box<ObjectPosition>),
}

impl From<ObjectRepr> for Object {
    fn from(form: ObjectRepr) -> Self {
        let (checksum, position) = match form.rest {
            ObjectReprTail::Nothing => (None, None),
            ObjectReprTail::Checksum(checksum) => (Some(checksum), None),
            ObjectReprTail::Position(checksum, position) => (checksum, Some(position)),
        };
        let ObjectRepr { id, value, creation_time, expires_at, last_modified, version, .. } = form;
        let content_type = form.content_type;
        Self {
            id,
            value,
            creation_time,
            expires_at,
            last_modified,
            version,
            content_type,
            checksum,
            position,
        }
    }
}

impl From<Object> for ObjectRepr {
    fn from(object: Object) -> Self {
        let rest = match (object.checksum, object.position) {
            (None, None) => ObjectReprTail::Nothing,
            (Some(checksum), None) => ObjectReprTail::Checksum(checksum),
            (checksum, Some(position)) => ObjectReprTail::Position(checksum, position),
        };
        Self {
            id: object.id,
            value: object.value,
            creation_time: object.creation_time,
            expires_at: object.expires_at,
            last_modified: object.last_modified,
            version: object.version,
            content_type: object.content_type,
            rest,
        }
    }
}
pub(crate) mod plain_bytes {
    use std::fmt;

    use bytes::Bytes;
    use serde::{Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        struct Visitor;

        impl de::Visitor<'_> for Visitor {
            type Value = Bytes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
                Ok(crate::model::compact_bytes::copy(bytes))
            }
        }

        from.deserialize_bytes(Visitor)
    }
}

pub(crate) mod optional_bytes {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Plain(#[serde(with = "super::plain_bytes")] Bytes);

    pub fn serialize<S: Serializer>(bytes: &Option<Bytes>, to: S) -> Result<S::Ok, S::Error> {
        bytes.clone().map(Plain).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Bytes>, D::Error> {
        Ok(Option::<Plain>::deserialize(from)?.map(|plain| plain.0))
    }
}

impl Object {
    /// Takes the position of a replica's copy, if that is a newer live one. A replica that lags may
    /// have an earlier object with this id.
    #[doc(hidden)]
    pub fn take_live_position(&mut self, copy: Self) {
        let is_same = copy.creation_time == self.creation_time
            && (copy.version == self.version || self.position.is_some());
        let live = copy.position.filter(|position| is_same && position.is_live());
        self.position = ObjectPosition::newer(self.position.take(), live);
    }

    /// Returns an object that was created at `now`, without any optional field.
    #[doc(hidden)]
    pub fn plain(id: ObjectId, value: Bytes, version: Version, now: UnixSecs) -> Self {
        Self {
            id,
            value,
            creation_time: now,
            expires_at: None,
            last_modified: now,
            version,
            content_type: None,
            checksum: None,
            position: None,
        }
    }

    /// Returns whether the object has expired at `now`, and so counts as absent.
    pub fn is_expired(&self, now: UnixMs) -> bool {
        self.expires_at.is_some_and(|at| at.is_over(now))
    }

    /// Returns the object's position, if it has one.
    pub fn spot(&self) -> Option<&Spot> {
        self.position.as_ref()?.spot.as_ref()
    }

    /// Returns when the object's position was recorded, or else when a node took it; `None` without a position.
    pub fn position_time(&self) -> Option<UnixMs> {
        self.spot().and(self.position.as_ref()).map(|position| hlc::to_wall(position.version))
    }

    /// Returns the object with its checksum set.
    #[must_use]
    pub fn with_checksum(self) -> Self {
        Self { checksum: Some(Checksum::of(&self)), ..self }
    }

    /// Returns whether the object and its position match their checksums.
    pub fn is_intact(&self) -> bool {
        self.checksum.is_none_or(|checksum| checksum == Checksum::of(self))
            && self.position.as_ref().is_none_or(|position| position.is_intact(&self.id))
    }

    /// Returns the object under another id, without a checksum.
    #[must_use]
    pub fn renamed(self, id: ObjectId) -> Self {
        let again = |held: Box<ObjectPosition>| ObjectPosition::new(&id, held.spot, held.version);
        let position = self.position.map(|held| Box::new(again(held)));
        Self { id, checksum: None, position, ..self }
    }

    /// Prepares the object to replace a deleted or expired one, so that it does not inherit that
    /// one's position.
    #[must_use]
    pub fn begun_anew(mut self) -> Self {
        let Self { id, version, position, .. } = &mut self;
        position.get_or_insert_with(|| Box::new(ObjectPosition::new(id, None, *version)));
        self
    }

    /// Returns the object's metadata.
    pub fn meta(&self) -> ObjectMeta {
        ObjectMeta {
            id: self.id.clone(),
            size_bytes: self.value.len() as u64,
            creation_time: self.creation_time,
            expires_at: self.expires_at,
            last_modified: self.last_modified,
            version: self.version,
            content_type: self.content_type.clone(),
        }
    }
}

/// An object's metadata without its value, as returned in listings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectMeta {
    /// The object's id.
    pub id: ObjectId,
    /// The size of the value.
    pub size_bytes: u64,
    /// The creation time.
    pub creation_time: UnixSecs,
    /// The time from which the object counts as absent; `None` means never.
    pub expires_at: Option<Expiry>,
    /// The node's time at the last change.
    pub last_modified: UnixSecs,
    /// The version of the last change.
    pub version: Version,
    /// The media type of the value, if the client supplied one.
    pub content_type: Option<Arc<str>>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::model::position::{Position, Spot};

    #[test]
    fn id_enforces_length_and_rejects_control_characters() {
        assert_eq!(ObjectId::parse(""), Err(ObjectIdError::Empty));
        assert!(ObjectId::parse(&"x".repeat(1024)).is_ok());
        assert_eq!(
            ObjectId::parse(&"ü".repeat(513)),
            Err(ObjectIdError::TooLong { len_bytes: 1026 })
        );
        let error = ObjectId::parse("a\u{7}b").unwrap_err();
        assert_eq!(
            error.to_string(),
            r#"the object id "a\u{7}b" has the control character U+0007 at byte 1; remove it"#
        );
        assert!(ObjectId::parse("städte/Zürich:1 2").is_ok());
        assert!(matches!(
            ObjectId::parse_bytes(b"ab\xff"),
            Err(ObjectIdError::NotUtf8 { at: 2, .. })
        ));
    }

    /// Records that holders have already stored must stay decodable.
    #[test]
    fn object_without_position_matches_golden_bytes() {
        let id = ObjectId::parse("a").unwrap();
        let mut object = Object {
            last_modified: UnixSecs(2),
            ..Object::plain(
                id.clone(),
                Bytes::from_static(b"v"),
                Version { time: 3, node: 4 },
                UnixSecs(1),
            )
        };
        assert_eq!(postcard::to_vec(&object).unwrap(), [1, b'a', 1, b'v', 1, 0, 2, 3, 4, 0, 0]);
        object.checksum = Checksum::from_number(9);
        let written = postcard::to_vec(&object).unwrap();
        assert_eq!(written, [1, b'a', 1, b'v', 1, 0, 2, 3, 4, 0, 1, 9]);
        object.position = Some(Box::new(ObjectPosition::new(&id, None, object.version)));
        let written = postcard::to_vec(&object).unwrap();
        assert_eq!(postcard::from_bytes::<Object>(&written).unwrap(), object);
    }

    #[test]
    fn renamed_object_stays_intact() {
        let [id, other] = ["a", "b"].map(|id| ObjectId::parse(id).unwrap());
        let version = Version { time: 3, node: 4 };
        let spot = Some(Spot::of(Position { x: 1.0, y: 2.0 }));
        let object = Object {
            last_modified: UnixSecs(2),
            position: Some(Box::new(ObjectPosition::new(&id, spot, version))),
            ..Object::plain(id.clone(), Bytes::from_static(b"v"), version, UnixSecs(1))
        };
        let renamed = object.clone().with_checksum().renamed(other).with_checksum();
        assert!(renamed.is_intact() && !Object { id, ..renamed.clone() }.is_intact());
        assert_eq!(renamed.position.unwrap().spot, object.position.unwrap().spot);
    }

    #[test]
    fn move_key_round_trips_to_object_id() {
        let id = ObjectId::parse(&"x".repeat(1024)).unwrap();
        let name = id.of_move();
        assert!(name.is_hidden() && id.moved().is_none());
        assert_eq!(ObjectId::read(name.as_str().as_bytes()), Ok(name.clone()));
        assert_eq!(name.moved(), Some(id));
    }

    #[test]
    fn content_type_is_bounded_printable_ascii() {
        for (text, expected) in [
            ("", None),
            ("  ", None),
            (" text/plain; charset=utf-8 ", Some("text/plain; charset=utf-8")),
            ("~", Some("~")),
        ] {
            assert_eq!(parse_content_type(text).unwrap().as_deref(), expected, "{text:?}");
        }
        assert!(parse_content_type(&"x".repeat(255)).is_ok());
        let error = parse_content_type(&"x".repeat(256)).unwrap_err().to_string();
        assert!(error.contains("256") && error.contains("xxx"), "{error}");
        for text in ["a\nb", "a\n", "a\tb", "\u{7f}", "ü"] {
            let error = parse_content_type(text).unwrap_err().to_string();
            assert!(error.contains(&format!("{text:?}")), "{error}");
        }
    }

    #[test]
    fn object_expires_at_exact_millisecond() {
        let object = Object {
            expires_at: Some(Expiry::at(UnixMs(10_500))),
            ..Object::plain(
                ObjectId::parse("a").unwrap(),
                Bytes::new(),
                Version::default(),
                UnixSecs(1),
            )
        };
        assert!(!object.is_expired(UnixMs(10_499)));
        assert!(object.is_expired(UnixMs(10_500)));
        assert!(!Object { expires_at: None, ..object }.is_expired(UnixMs(u64::MAX)));
    }

    proptest! {
        #[test]
        fn version_text_round_trips_and_preserves_order(a: (u64, u64), b: (u64, u64)) {
            let (a, b) = (Version { time: a.0, node: a.1 }, Version { time: b.0, node: b.1 });
            prop_assert_eq!(a.to_string().parse::<Version>(), Ok(a));
            prop_assert_eq!(a.cmp(&b), a.to_string().cmp(&b.to_string()));
        }

        #[test]
        fn version_parses_only_canonical_text(text in ".{0,40}") {
            if let Ok(version) = text.parse::<Version>() {
                prop_assert_eq!(version.to_string(), text);
            }
        }
    }
}
