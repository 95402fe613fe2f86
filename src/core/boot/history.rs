//! A node's own starts: the record that it keeps on disk, and whether the state that it finds there is the newest one that it
//! ever had. The record belongs to a claim (rule 13).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{BootIntroduction, DurableSeq};
use crate::model::node_id::NodeId;

/// How many earlier starts are kept. Whoever remembers an older one refuses, and the node comes back under a new claim.
pub const HISTORY_MAX: usize = 1_000;

/// An earlier start, and how far it got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedBoot {
    /// Its name.
    #[serde(rename = "start")]
    pub boot: u64,
    /// Its last marks.
    #[serde(rename = "marks")]
    pub durable_seq: DurableSeq,
}

/// What a node keeps of its own starts: the content of `starts.json`. Each change of it is durable before anything depends on
/// it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootHistory {
    /// The claim that all this belongs to.
    #[serde(rename = "claim")]
    pub incarnation: u64,
    /// The name of the present start: a random number, never 0.
    #[serde(rename = "start")]
    pub boot: u64,
    /// The marks that the present start began with.
    pub began: DurableSeq,
    /// How many starts there were before it under this claim, with those that are not in `history` any more.
    pub count: u64,
    /// The last of them, oldest first.
    #[serde(rename = "past")]
    pub history: Vec<EndedBoot>,
    /// Who has taken note of the present start.
    #[serde(with = "as_text")]
    #[serde(rename = "noted")]
    pub acknowledgers: BTreeSet<NodeId>,
}

/// What the last process left outside of the data directory, where no copy carries it along and no reboot leaves it: the
/// start that it ran under, and its marks after its last write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootMarker {
    /// The name of its start.
    pub boot: u64,
    /// How far it was at least.
    pub durable_seq: DurableSeq,
}

/// What a process that begins is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootKind {
    /// Its start goes on: nothing was lost, and who has taken note of it still has.
    Same,
    /// Nothing proves that nothing was lost: [`BootHistory::next_boot`].
    New,
    /// The directory was put back from an older copy, as the witness knows more. The node must not run on it.
    RolledBack,
}

impl BootHistory {
    /// The first start under a claim that nothing is kept under so far. If something is, and this record is missing, it is followed
    /// by [`next_boot`](Self::anew) at once. `began`: what the store and the log carry already.
    pub fn first(incarnation: u64, boot: u64, began: DurableSeq) -> Self {
        Self {
            incarnation,
            boot,
            began,
            count: 0,
            history: Vec::new(),
            acknowledgers: BTreeSet::new(),
        }
    }

    /// The next start under the same claim. `ended`: the marks that are on disk.
    #[must_use]
    pub fn next_boot(mut self, boot: u64, ended: DurableSeq) -> Self {
        self.history.push(EndedBoot { boot: self.boot, durable_seq: ended });
        self.history.drain(..self.history.len().saturating_sub(HISTORY_MAX));
        let (count, history) = (self.count + 1, self.history);
        Self { count, history, ..Self::first(self.incarnation, boot, ended) }
    }

    /// The same start under a new claim: what others have noted was of another member.
    #[must_use]
    pub fn with_incarnation(&self, incarnation: u64) -> Self {
        Self::first(incarnation, self.boot, self.began)
    }

    /// Decides what a process is that begins on this record. `on_disk`: the marks that store and log carry.
    pub fn classify(&self, on_disk: DurableSeq, marker: Option<BootMarker>) -> BootKind {
        match marker {
            Some(BootMarker { boot, durable_seq }) if boot == self.boot => {
                match on_disk.covers(durable_seq) {
                    true => BootKind::Same,
                    false => BootKind::RolledBack,
                }
            }
            Some(BootMarker { boot, durable_seq }) => {
                match self.final_seq(boot).is_some_and(|end| end.covers(durable_seq)) {
                    true => BootKind::New,
                    false => BootKind::RolledBack,
                }
            }
            None => BootKind::New,
        }
    }

    /// Tells whether a part of the data directory, the store or the log, is of the same moment as this record. It carries the
    /// start under which it was last written, and its own mark; `of` takes that part's mark. A part that this start has not
    /// written yet is just as the last one left it.
    pub fn is_consistent_with(&self, boot: u64, seq: u64, of: impl Fn(DurableSeq) -> u64) -> bool {
        let began = of(self.began);
        if boot == self.boot { seq >= began } else { seq == began }
    }

    /// What the node says of itself in a handshake.
    pub fn introduce(&self, durable_seq: DurableSeq) -> BootIntroduction {
        let Self { incarnation, boot, count, ref history, .. } = *self;
        BootIntroduction { incarnation, boot, count, history: history.clone(), durable_seq }
    }

    /// Where an earlier start ended.
    pub(super) fn final_seq(&self, boot: u64) -> Option<DurableSeq> {
        self.history.iter().rev().find(|ended| ended.boot == boot).map(|ended| ended.durable_seq)
    }
}

/// Nodes as people know them, since the record is a file that may be looked at.
mod as_text {
    use serde::{Deserializer, Serializer, de::Error};

    use super::{BTreeSet, Deserialize, NodeId};

    pub(super) fn serialize<S: Serializer>(
        nodes: &BTreeSet<NodeId>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.collect_seq(nodes.iter().map(NodeId::to_string))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<BTreeSet<NodeId>, D::Error> {
        let texts = Vec::<String>::deserialize(from)?;
        texts.iter().map(|text| text.parse().map_err(D::Error::custom)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(store: u64, log: u64) -> DurableSeq {
        DurableSeq { store, log }
    }

    #[test]
    fn boot_continues_only_if_disk_covers_marker() {
        let own = BootHistory::first(1, 11, at(0, 0)).next_boot(12, at(50, 5));
        let classify = |on_disk, boot, durable_seq| {
            own.classify(on_disk, Some(BootMarker { boot, durable_seq }))
        };
        assert_eq!(classify(at(70, 5), 12, at(70, 5)), BootKind::Same);
        assert_eq!(classify(at(71, 6), 12, at(70, 5)), BootKind::Same);
        assert_eq!(classify(at(69, 9), 12, at(70, 5)), BootKind::RolledBack);
        assert_eq!(classify(at(99, 4), 12, at(70, 5)), BootKind::RolledBack);
        // The process ended between the record and its first write, or ran elsewhere since.
        assert_eq!(classify(at(50, 5), 11, at(50, 5)), BootKind::New);
        assert_eq!(classify(at(50, 5), 11, at(51, 5)), BootKind::RolledBack);
        assert_eq!(classify(at(50, 5), 13, at(50, 5)), BootKind::RolledBack);
        assert_eq!(own.classify(at(50, 5), None), BootKind::New);
    }

    #[test]
    fn store_and_log_from_different_times_are_inconsistent() {
        let own = BootHistory::first(1, 11, at(0, 0)).next_boot(12, at(50, 5));
        assert!(
            own.is_consistent_with(12, 60, |durable_seq| durable_seq.store)
                && own.is_consistent_with(12, 50, |durable_seq| durable_seq.store)
        );
        assert!(
            own.is_consistent_with(11, 5, |durable_seq| durable_seq.log),
            "nothing was logged since"
        );
        assert!(
            !own.is_consistent_with(11, 4, |durable_seq| durable_seq.log)
                && !own.is_consistent_with(12, 49, |durable_seq| durable_seq.store)
        );
        assert!(!own.is_consistent_with(13, 70, |durable_seq| durable_seq.store));
        let switched = own.with_incarnation(2);
        assert!(
            switched.is_consistent_with(11, 5, |durable_seq| durable_seq.log)
                && switched.history.is_empty()
        );
        assert!(
            BootHistory::first(1, 11, at(0, 0))
                .is_consistent_with(0, 0, |durable_seq| durable_seq.store),
            "a new directory"
        );
    }

    #[test]
    fn boot_history_length_is_bounded() {
        let mut own = BootHistory::first(3, 1, at(0, 0));
        for boot in 2..=HISTORY_MAX as u64 + 3 {
            own = own.next_boot(boot, at(boot, 0));
        }
        own.acknowledgers.insert(NodeId::from_key([7; 32]));
        assert_eq!((own.history.len(), own.count), (HISTORY_MAX, HISTORY_MAX as u64 + 2));
        assert_eq!((own.final_seq(2), own.final_seq(3)), (None, Some(at(4, 0))));
        let bytes = postcard::to_allocvec(&own.introduce(at(1, 1)).history).unwrap();
        assert!(bytes.len() < 20_000);
    }
}
