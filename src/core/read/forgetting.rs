//! The stages in which an object is forgotten, and what each node then drops (history rule 17).

use std::{fmt, str::FromStr};

use crate::{
    history::{Hour, Segment, SegmentPrefixes},
    home::holder_message::{PublishedObject, PublishedValue},
    model::object::ObjectId,
};

/// Where the next request continues. Every stage can be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForgetCursor {
    /// Deletes the object, discards its events, and flushes its pending positions.
    Object,
    /// Erases its segments, after this one.
    Segments { after: Option<ObjectId> },
    /// Waits for all nodes, under this ticket.
    Nodes { ticket: u64 },
}

impl fmt::Display for ForgetCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object => write!(f, "object:"),
            Self::Segments { after } => {
                write!(f, "segments:{}", after.as_ref().map_or("", ObjectId::as_str))
            }
            Self::Nodes { ticket } => write!(f, "nodes:{ticket}"),
        }
    }
}

impl FromStr for ForgetCursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text.split_once(':').ok_or(())? {
            ("object", "") => Ok(Self::Object),
            ("segments", "") => Ok(Self::Segments { after: None }),
            ("segments", id) => {
                Ok(Self::Segments { after: Some(ObjectId::parse(id).map_err(drop)?) })
            }
            ("nodes", ticket) => Ok(Self::Nodes { ticket: ticket.parse().map_err(drop)? }),
            _ => Err(()),
        }
    }
}

/// An object with its segments under all rules, deleted ones included.
#[derive(Debug, Clone)]
pub struct Forgotten {
    pub id: ObjectId,
    /// The starts of the segments' ids, in order. Other objects' segments may begin with them too.
    pub segment_prefixes: Vec<String>,
}

impl Forgotten {
    pub fn new(id: ObjectId, prefixes: &SegmentPrefixes) -> Self {
        let mut segment_prefixes =
            Vec::from_iter(prefixes.iter().map(|into| format!("{into}{id}/")));
        segment_prefixes.retain(|prefix| prefix.len() < ObjectId::BYTES_MAX);
        segment_prefixes.sort_unstable();
        Self { id, segment_prefixes }
    }

    /// Returns whether an id is that of the object, or of one of its segments.
    pub fn includes(&self, id: &ObjectId) -> bool {
        let is_own = |(start, _): (&str, Hour)| {
            self.segment_prefixes.iter().any(|it| it.strip_suffix('/') == Some(start))
        };
        *id == self.id || Hour::split(id.as_str()).is_some_and(is_own)
    }

    /// Returns whether a holder must drop a copy. Tombstones and erased segments stay, since they keep the data from returning.
    pub fn is_in(&self, copy: &PublishedObject) -> bool {
        let has_data = match &copy.copy {
            PublishedValue::Whole(object) => {
                Segment::of(object).is_none_or(|segment| !segment.samples().is_empty())
            }
            PublishedValue::Pointer { .. } | PublishedValue::Tombstone => false,
        };
        self.includes(&copy.id) && (has_data || copy.tracking.has_backlog())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> ObjectId {
        ObjectId::parse(text).unwrap()
    }

    #[test]
    fn cursor_round_trips() {
        for cursor in [
            ForgetCursor::Object,
            ForgetCursor::Segments { after: None },
            ForgetCursor::Segments { after: Some(id("history:van:7/2026051709")) },
            ForgetCursor::Nodes { ticket: u64::MAX },
        ] {
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
        assert_eq!("nodes:x".parse::<ForgetCursor>(), Err(()));
    }

    #[test]
    fn segments_of_objects_with_similar_ids_are_not_included() {
        let forgotten = Forgotten::new(id("van:7"), &["history:", "old:"].into_iter().collect());
        for own in ["van:7", "history:van:7/2026051709", "old:van:7/2026051709"] {
            assert!(forgotten.includes(&id(own)), "{own}");
        }
        for other in ["van:70", "history:van:70/2026051709", "history:van:7/trailer/2026051709"] {
            assert!(!forgotten.includes(&id(other)), "{other}");
        }
    }
}
