//! This node's boot history, and the startup check that its on-disk state is the newest it ever
//! had. A history belongs to one incarnation (rule 13).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{BootIntroduction, DurableSeq};
use crate::model::node_id::NodeId;

/// Number of earlier boots retained. A peer that remembers an older one refuses the node, which
/// then rejoins with a new incarnation.
pub const HISTORY_MAX: usize = 1_000;

/// An earlier boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedBoot {
    /// The boot id.
    #[serde(rename = "start")]
    pub boot: u64,
    /// Its final durable sequence numbers.
    #[serde(rename = "marks")]
    pub durable_seq: DurableSeq,
}

/// Contents of `starts.json`. Every change is made durable before anything depends on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootHistory {
    #[serde(rename = "claim")]
    pub incarnation: u64,
    /// Id of the current boot: random, never 0.
    #[serde(rename = "start")]
    pub boot: u64,
    /// Durable sequence numbers at the beginning of the current boot.
    pub began: DurableSeq,
    /// Number of earlier boots in this incarnation, including those dropped from `history`.
    pub count: u64,
    /// The most recent earlier boots, oldest first.
    #[serde(rename = "past")]
    pub history: Vec<EndedBoot>,
    /// Nodes that have acknowledged the current boot.
    #[serde(with = "as_text")]
    #[serde(rename = "noted")]
    pub acknowledgers: BTreeSet<NodeId>,
}

/// The last process's boot id and its sequence numbers after its last write.
///
/// Stored outside the data directory, so that it is neither copied with it nor survives a reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootMarker {
    pub boot: u64,
    /// Lower bound on the state that was durable.
    pub durable_seq: DurableSeq,
}

/// Classification of a starting process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootKind {
    /// Nothing was lost: the boot continues and its acknowledgements remain valid.
    Same,
    /// There is no proof that nothing was lost; call [`BootHistory::next_boot`].
    New,
    /// The boot marker is ahead of the data directory, so an older copy was restored. The node must
    /// not run on it.
    RolledBack,
}

impl BootHistory {
    /// Creates the first boot of an incarnation. `began` holds the current sequence numbers of the
    /// store and the log.
    ///
    /// If the incarnation already has data but no history, call [`next_boot`](Self::next_boot)
    /// right after.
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

    /// Begins the next boot of this incarnation. `ended` holds the sequence numbers on disk.
    #[must_use]
    pub fn next_boot(mut self, boot: u64, ended: DurableSeq) -> Self {
        self.history.push(EndedBoot { boot: self.boot, durable_seq: ended });
        self.history.drain(..self.history.len().saturating_sub(HISTORY_MAX));
        let (count, history) = (self.count + 1, self.history);
        Self { count, history, ..Self::first(self.incarnation, boot, ended) }
    }

    /// Continues the boot under a new incarnation, dropping the history and acknowledgements of the
    /// old one.
    #[must_use]
    pub fn with_incarnation(&self, incarnation: u64) -> Self {
        Self::first(incarnation, self.boot, self.began)
    }

    /// Classifies a starting process from the boot marker and the sequence numbers of the store and
    /// the log.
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

    /// Returns whether the store or the log dates from the same time as this history.
    ///
    /// `boot` is the boot that last wrote the component, `seq` its sequence number, and `of`
    /// selects its field. A component that the current boot has not written must be exactly as the
    /// previous boot left it.
    pub fn is_consistent_with(&self, boot: u64, seq: u64, of: impl Fn(DurableSeq) -> u64) -> bool {
        let began = of(self.began);
        if boot == self.boot { seq >= began } else { seq == began }
    }

    /// Builds this node's introduction for a link handshake.
    pub fn introduce(&self, durable_seq: DurableSeq) -> BootIntroduction {
        let Self { incarnation, boot, count, ref history, .. } = *self;
        BootIntroduction { incarnation, boot, count, history: history.clone(), durable_seq }
    }

    /// Returns the final sequence numbers of an earlier boot.
    pub(super) fn final_seq(&self, boot: u64) -> Option<DurableSeq> {
        self.history.iter().rev().find(|ended| ended.boot == boot).map(|ended| ended.durable_seq)
    }
}

/// Serializes node ids as text, so that operators can read the file.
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
        // The process died between recording the boot and its first write, or ran elsewhere since.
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
        let bytes = postcard::to_vec(&own.introduce(at(1, 1)).history).unwrap();
        assert!(bytes.len() < 20_000);
    }
}
