//! Moves as a round applies them: positions, each with an optional edit of the value (trigger rule 8).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    change::{Applied, Change, Condition, Content, WriteRefusal, Written},
    edit::{Edit, ValueEdit},
    hlc,
    object::{Object, ObjectId, Version},
    position::{ObjectPosition, Spot},
    speed::SpeedCheck,
    time::UnixMs,
};

/// Maximum number of moves in one round.
pub const ROUND_MOVES_MAX: usize = 256;

/// How far a report's time may be ahead of the clock at most.
pub const AHEAD_MS_MAX: u64 = 300_000;

/// A position that a client reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub spot: Spot,
    /// When a device has recorded the position; `None` = now.
    pub recorded_at: Option<UnixMs>,
}

/// A report without a position. It shows that its device is alive (trigger rule 16).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// When the device has made the report; `None` = now.
    pub recorded_at: Option<UnixMs>,
}

/// One move of an object. Its position and its edit take effect together, or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedMove", into = "EncodedMove")]
pub struct Move {
    /// `None` removes the position, unless the move is a heartbeat.
    pub report: Option<Report>,
    /// Set in place of a report. A heartbeat is always a safe write.
    pub heartbeat: Option<Heartbeat>,
    /// A patch of the value, a new expiry, or both.
    pub edit: Option<Box<Edit>>,
    /// Whether an absent object is created, with an empty value.
    pub creates: bool,
    /// The version under which a node has acknowledged the move, from its memory or its outbox.
    pub accepted: Option<Version>,
}

#[derive(Serialize, Deserialize)]
struct EncodedMove {
    report: EncodedReport,
    edit: Option<Box<Edit>>,
    creates: bool,
    accepted: Option<Version>,
}

// The first two variants have the bytes of an `Option`.
#[derive(Serialize, Deserialize)]
enum EncodedReport {
    Removal,
    Position(Report),
    Heartbeat(Heartbeat),
}

impl From<Move> for EncodedMove {
    fn from(Move { report, heartbeat, edit, creates, accepted }: Move) -> Self {
        let report = match heartbeat {
            Some(heartbeat) => EncodedReport::Heartbeat(heartbeat),
            None => report.map_or(EncodedReport::Removal, EncodedReport::Position),
        };
        Self { report, edit, creates, accepted }
    }
}

impl From<EncodedMove> for Move {
    fn from(EncodedMove { report, edit, creates, accepted }: EncodedMove) -> Self {
        let removal = Self { report: None, heartbeat: None, edit, creates, accepted };
        match report {
            EncodedReport::Removal => removal,
            EncodedReport::Position(report) => Self { report: Some(report), ..removal },
            EncodedReport::Heartbeat(heartbeat) => Self { heartbeat: Some(heartbeat), ..removal },
        }
    }
}

/// The moves of one object that one round applies, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moves {
    /// 1 to [`ROUND_MOVES_MAX`].
    pub list: Vec<Move>,
    /// The lock of a transaction that had not committed when the moves began (trigger rule 9).
    pub passed_lock: Option<Version>,
    /// Set if the caller has a speed limit (watch rule 10).
    pub speed: Option<Box<SpeedCheck>>,
    /// The object's last delete in the directory. The group that creates the object sets it for its own round.
    #[serde(skip)]
    pub last_delete: Option<Version>,
}

/// How a move that has a time compares with its object's position. Each variant has the version of
/// the move's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    Newer(Version),
    /// Another report at the position's time. It follows that position.
    Tie(Version),
    /// The move has been applied before.
    Repeat(Version),
    Late(Version),
}

impl Report {
    pub fn now(spot: Spot) -> Self {
        Self { spot, recorded_at: None }
    }

    /// Returns whether the report has nothing but its position, as a live move must.
    pub fn is_plain(&self) -> bool {
        let Self { spot: _, recorded_at } = self;
        recorded_at.is_none()
    }

    /// Returns the version of a report with a time, unless it ties with another.
    pub fn recorded_version(&self) -> Option<Version> {
        self.recorded_at.map(|at| self.spot.recorded_version(at))
    }
}

impl Move {
    /// Returns a move that a node has acknowledged under `version`.
    pub fn accepted(spot: Option<Spot>, version: Version) -> Self {
        Self { report: spot.map(Report::now), accepted: Some(version), ..Self::default() }
    }

    pub fn spot(&self) -> Option<&Spot> {
        self.report.as_ref().map(|report| &report.spot)
    }

    pub fn recorded_at(&self) -> Option<UnixMs> {
        match self.heartbeat {
            Some(heartbeat) => heartbeat.recorded_at,
            None => self.report.as_ref()?.recorded_at,
        }
    }

    /// Returns the position's version, unless the round is to issue one.
    pub fn given_version(&self) -> Option<Version> {
        self.report.as_ref().and_then(Report::recorded_version).or(self.accepted)
    }

    pub fn patch(&self) -> Option<&[u8]> {
        match &self.edit.as_ref()?.value {
            ValueEdit::Patch(patch) | ValueEdit::DevicePatch { patch, .. } => Some(patch),
            ValueEdit::Keep | ValueEdit::Increment(_) => None,
        }
    }

    /// Returns the field with the attributes, if the move is a device's report.
    pub fn attributes_field(&self) -> Option<&str> {
        let ValueEdit::DevicePatch { attributes, .. } = &self.edit.as_ref()?.value else {
            return None;
        };
        Some(attributes)
    }

    /// Returns the size of the patch; `None` if there is none.
    pub fn patch_bytes(&self) -> Option<usize> {
        self.patch().map(<[u8]>::len)
    }

    /// Compares the move with a position of version `held`. `is_known` tells whether a report with the
    /// time of that position has been applied. Returns `None` if the move has no time.
    pub fn place(
        &self,
        held: Option<Version>,
        is_known: impl FnOnce(Version) -> bool,
    ) -> Option<Placement> {
        let given = self.given_version()?;
        let Some(held) = held else { return Some(Placement::Newer(given)) };
        let is_same_time = self.recorded_at() == Some(hlc::to_wall(held));
        Some(match is_same_time {
            _ if held == given => Placement::Repeat(held),
            true if held.node == given.node => Placement::Repeat(held),
            true if is_known(given) => Placement::Repeat(given),
            true => Placement::Tie(Version { time: held.time.saturating_add(1) | 1, ..given }),
            false if held < given => Placement::Newer(given),
            false => Placement::Late(held),
        })
    }
}

impl Change {
    /// Returns whether a transaction can have the change. Of moves, it can have one with a position and without a time.
    #[doc(hidden)]
    pub fn fits_transaction(&self) -> bool {
        let Self::Moves(moves) = self else { return true };
        let is_plain = |moved: &Move| moved.spot().is_some() && moved.given_version().is_none();
        moves.is_valid() && matches!(&moves.list[..], [moved] if is_plain(moved))
    }
}

impl From<Vec<Move>> for Moves {
    fn from(list: Vec<Move>) -> Self {
        Self { list, passed_lock: None, speed: None, last_delete: None }
    }
}

impl Moves {
    pub fn creates(&self) -> bool {
        self.list.iter().any(|moved| moved.creates)
    }

    pub fn has_edit(&self) -> bool {
        self.list.iter().any(|moved| moved.edit.is_some())
    }

    /// Returns the last move that is no heartbeat.
    pub fn last_with_position(&self) -> Option<&Move> {
        self.list.iter().rfind(|moved| moved.heartbeat.is_none())
    }

    /// Returns whether applying the moves twice is harmless, so that they need no idempotency key.
    pub fn is_repeatable(&self) -> bool {
        self.list.iter().all(|it| it.given_version().is_some() && it.patch_bytes().is_none())
    }

    /// Returns whether a node has acknowledged the moves already.
    pub fn are_accepted(&self) -> bool {
        self.list.iter().all(|moved| moved.accepted.is_some())
    }

    /// Returns the object that the [`accepted_creation`](Self::accepted_creation) gives.
    #[doc(hidden)]
    pub fn created_object(&self, id: &ObjectId) -> Option<Object> {
        let moved = self.accepted_creation()?;
        let version = moved.accepted?;
        let object = Object::plain(id.clone(), Bytes::new(), version, hlc::to_wall(version).secs());
        let position = Some(Box::new(ObjectPosition::new(id, moved.spot().cloned(), version)));
        Some(Object { position, ..object })
    }

    /// Returns the last acknowledged move that creates an absent object.
    pub fn accepted_creation(&self) -> Option<&Move> {
        self.list.iter().rfind(|moved| moved.creates && moved.accepted.is_some())
    }

    /// Returns the results of a request whose idempotency record has the result `last`. Earlier reports of a
    /// track are late, as in a resend without a key.
    pub fn replayed(&self, last: Written) -> Applied {
        let version = last.version().unwrap_or_default();
        let result = |moved: &Move| match moved.recorded_at() {
            Some(at) if at < hlc::to_wall(version) => Written::Late(version),
            _ => last,
        };
        Applied { results: self.list.iter().map(result).collect(), value: None }
    }

    /// Returns the put that the move of a transaction amounts to. An intent has a whole value with a new version
    /// (transaction rule 1), so such a move gives the object a new version too.
    pub(crate) fn as_put(&self, current: Option<&Object>) -> Result<Change, WriteRefusal> {
        let moved = self.list.last().ok_or(WriteRefusal::Missing)?;
        let unchanged = Edit::new(ValueEdit::Keep, None, Condition::Any);
        let (content, _) = moved.edit.as_deref().unwrap_or(&unchanged).evaluate(current)?;
        let content = Content { spot: moved.spot().cloned(), ..content };
        Ok(Change::Write { content, condition: Condition::Any })
    }

    /// Checks moves from another node.
    pub fn is_valid(&self) -> bool {
        (1..=ROUND_MOVES_MAX).contains(&self.list.len())
            && self.list.iter().filter_map(Move::spot).all(Spot::is_valid)
            && self.list.iter().all(|moved| moved.heartbeat.is_none() || moved.accepted.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::position::Position;

    fn timed(x: f64, at: u64) -> Move {
        let spot = Spot::of(Position { x, y: 0.0 });
        Move { report: Some(Report { spot, recorded_at: Some(UnixMs(at)) }), ..Move::default() }
    }

    #[test]
    fn only_a_strictly_older_report_is_late() {
        for x in (1..50).map(f64::from) {
            let held = timed(0.0, 5).given_version().unwrap();
            let place = |moved: Move| moved.place(Some(held), |_| false).unwrap();
            assert_eq!(place(timed(x, 4)), Placement::Late(held));
            assert_eq!(place(timed(0.0, 5)), Placement::Repeat(held));
            assert!(matches!(place(timed(x, 6)), Placement::Newer(_)));
            let Placement::Tie(tie) = place(timed(x, 5)) else { panic!("{x} is no tie") };
            assert!(tie > held && hlc::to_wall(tie) == UnixMs(5));
            assert_eq!(timed(x, 5).place(Some(tie), |_| false), Some(Placement::Repeat(tie)));
            assert_eq!(timed(0.0, 5).place(Some(tie), |_| true), Some(Placement::Repeat(held)));
        }
    }

    #[test]
    fn move_retains_its_bytes_and_a_heartbeat_is_no_removal() {
        for moved in [timed(1.0, 5), Move::default()] {
            let former = (&moved.report, &moved.edit, moved.creates, moved.accepted);
            assert_eq!(postcard::to_vec(&moved), postcard::to_vec(&former));
        }
        let heartbeat = Move { heartbeat: Some(Heartbeat::default()), ..Move::default() };
        assert_eq!(postcard::from_bytes(&postcard::to_vec(&heartbeat).unwrap()), Ok(heartbeat));
    }

    #[test]
    fn acknowledged_move_without_a_time_is_ordered_by_its_version() {
        let [old, new] = [1, 3].map(|time| Version { time, node: 1 });
        let place = |given, held| Move::accepted(None, given).place(Some(held), |_| false);
        assert_eq!(place(old, new), Some(Placement::Late(new)));
        assert_eq!(place(new, old), Some(Placement::Newer(new)));
        assert_eq!(Move::default().place(Some(new), |_| false), None);
    }
}
