//! What an errand has found out about an object since it began, or began anew.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    home::{
        Adopted, GroupName, HomeEpoch,
        holder::{ADOPTION_MS, RECORD_MS},
        message::{
            ANSWERS, Entry, EntryRefusal, GRANTS, HOLDERS, HolderAnswer, Record, RecordCopy, Signed,
        },
        request::Parcel,
    },
    model::{node_id::NodeId, object::Version, time::UnixMs},
    register::{Tombstone, Value},
};

/// What is known.
#[derive(Debug, Default)]
pub(super) struct Knowledge {
    /// The entries whose groups are asked now, highest number first.
    pub entries: Vec<Entry>,
    /// Those that are dealt with: their groups are not the home and have refused it, or are lost. Highest number first.
    pub done: Vec<Entry>,
    /// What holders say of groups that have not published all that they have.
    pub implied: Vec<Entry>,
    /// How many of the holders that were asked last know each entry.
    pub voices: BTreeMap<Entry, usize>,
    /// Whether all holders are to answer, not only enough of them, and whether all five have.
    pub wants_all: bool,
    pub has_all: bool,
    /// Whether a group was asked since the holders were.
    pub has_asked: bool,
    /// Entries of silent groups that can be passed over.
    pub passed: Vec<Entry>,
    /// What holders, and registers on the way to a lost group, have of the object.
    pub copies: Vec<FoundCopy>,
    /// That groups will not be the home: for the holders.
    pub refusals: Vec<Signed<EntryRefusal>>,
    /// The holders that were asked last.
    pub holders: Vec<NodeId>,
    /// When the last group was lost that may have had the object.
    pub lost: Option<UnixMs>,
    /// The likeliest of these groups.
    pub lost_group: Option<GroupName>,
    /// The number under which this group has tried last to become the home.
    pub claimed: HomeEpoch,
    /// Whether a group did not answer to which something led.
    pub was_silent: bool,
    /// If the object is on its way from here to a lost group: its entry, and the number under which it was to live there.
    pub sealed_here: Option<(Entry, HomeEpoch)>,
    /// The highest number that the own register has seen.
    pub own: HomeEpoch,
    /// The number under which the object has gone where it is looked for now.
    pub sent: HomeEpoch,
    /// The highest number of that kind at whose end there was nothing any more.
    pub past: HomeEpoch,
}

/// A copy of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FoundCopy {
    /// Under which number its home was one.
    pub epoch: HomeEpoch,
    /// That home.
    pub group: GroupName,
    pub version: Version,
    pub value: Value,
    /// When it was known to be the newest.
    pub at: UnixMs,
}

impl FoundCopy {
    /// Returns what is in a sealed register.
    pub fn of(parcel: &Parcel, now: UnixMs) -> Self {
        let version = parcel.value.version().unwrap_or_default();
        let Entry { epoch, group } = parcel.from.clone();
        Self { epoch, group, version, value: parcel.value.clone(), at: now }
    }
}

/// The answers of some holders.
#[derive(Debug, Clone, Copy)]
pub(super) struct HolderTally {
    of: usize,
    pub yes: usize,
    pub no: usize,
    pub silent: usize,
}

impl HolderTally {
    pub fn of(of: usize) -> Self {
        Self { of, yes: 0, no: 0, silent: 0 }
    }

    /// Returns how many of them have to grant a claim.
    pub fn grants(self) -> usize {
        if self.of >= HOLDERS { GRANTS } else { self.of / 2 + 1 }
    }

    /// Returns how many of them have to answer a look-up.
    pub fn answers(self) -> usize {
        if self.of >= HOLDERS { ANSWERS } else { self.of / 2 + 1 }
    }

    /// Tells whether some have still to answer.
    pub fn is_waiting(self) -> bool {
        self.yes + self.no + self.silent < self.of
    }

    /// Returns how many may still say yes, or have.
    pub fn most(self) -> usize {
        self.of.saturating_sub(self.no + self.silent)
    }
}

impl Knowledge {
    /// Returns the highest number that is known of a home.
    pub fn highest(&self) -> HomeEpoch {
        let [asked, done] = [&self.entries, &self.done]
            .map(|entries| entries.first().map_or(HomeEpoch::NONE, |entry| entry.epoch));
        asked.max(done).max(self.past)
    }

    /// Returns a number that the next home's has to be above.
    pub fn top(&self) -> Version {
        let versions = self.copies.iter().map(|copy| copy.version).max().unwrap_or_default();
        self.highest().max(self.own).max(self.sent).0.max(versions)
    }

    /// The own register says which number it has seen. That of a group that ends refuses all, and says nothing of the object.
    pub fn note_own(&mut self, top: HomeEpoch) {
        if top < HomeEpoch::LAST {
            self.own = self.own.max(top);
        }
    }

    /// A group is lost that may have had the object.
    pub fn lose(&mut self, group: &GroupName, at: UnixMs) {
        self.lost = self.lost.max(Some(at));
        self.lost_group.get_or_insert_with(|| group.clone());
    }

    /// Tells whether so few holders know an entry that the group cannot have become the home under it: a claim takes the grants of four, of
    /// which two may have been replaced.
    pub fn is_lone(&self, entry: &Entry) -> bool {
        self.has_all && entry.epoch != HomeEpoch::FIRST && self.voices.get(entry) == Some(&1)
    }

    /// Tells whether nothing is known of an entry but that its group has not published all. One holder of all may know more.
    pub fn is_guess(&self, entry: &Entry) -> bool {
        let voices = self.voices.get(entry).copied().unwrap_or_default();
        entry.epoch == HomeEpoch::FIRST && voices <= usize::from(self.has_all)
    }

    /// All that was asked for is dealt with. A claim does not name what only one holder knows: if that is not over, the others deny it.
    pub fn deal(&mut self) {
        let passed = &self.passed;
        self.entries.retain(|entry| entry.epoch == HomeEpoch::FIRST || !passed.contains(entry));
        self.done.append(&mut self.entries);
        self.done.sort_unstable_by(|a, b| b.cmp(a));
        self.done.dedup();
    }

    /// Takes in what a holder knows.
    pub fn hear(&mut self, known: HolderAnswer) {
        let HolderAnswer::Known { entries, record, implied } = known else { return };
        let record = record.map(|record| record.word);
        let of_record = record.as_ref().map(|record| record.entry.clone());
        let entries = entries.into_iter().map(|entry| entry.word.entry);
        let told: BTreeSet<_> = entries.chain(of_record).collect();
        for entry in &told {
            *self.voices.entry(entry.clone()).or_default() += 1;
        }
        self.entries.extend(told);
        self.implied.extend(implied);
        if let Some(record) = record {
            self.take(record);
        }
    }

    /// Takes in a copy that a holder has of the object.
    fn take(&mut self, record: Record) {
        let Record { entry, version, copy, at, .. } = record;
        let value = match copy {
            RecordCopy::Whole(object) => Value::Live(object),
            RecordCopy::Tombstone => Value::Tombstone(Tombstone { version }),
            RecordCopy::Pointer { .. } => Value::Lost(version),
        };
        let Entry { epoch, group } = entry;
        self.copies.push(FoundCopy { epoch, group, version, value, at });
    }

    /// Returns what is taken over from a lost group: the newest copy that may still be the last one (home rules 13 and 16). Without
    /// one, the object counts as deleted.
    pub fn heritage(&self, now: UnixMs, is_any: bool) -> (Value, Adopted) {
        let lost = self.lost.unwrap_or(now).0;
        let is_valid = |copy: &&FoundCopy| {
            let is_late = copy.at.0.saturating_add(RECORD_MS) < lost;
            !is_late && lost.saturating_add(ADOPTION_MS) >= now.0
        };
        let mut valid = self.copies.iter().filter(is_valid);
        let newest = match is_any {
            true => valid.next(),
            false => valid.max_by_key(|copy| (copy.epoch, copy.version)),
        };
        match newest {
            Some(copy) => {
                let FoundCopy { epoch, group, version, .. } = copy.clone();
                let adopted = Adopted { group, epoch, version };
                (copy.value.clone(), adopted)
            }
            None => {
                let version = self.highest().0;
                let group = self.lost_group.clone().unwrap_or_else(|| "".into());
                let nothing =
                    Adopted { group, epoch: HomeEpoch::NONE, version: Version::default() };
                (Value::Tombstone(Tombstone { version }), nothing)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    #[test]
    fn the_newest_copy_is_taken_over_while_it_can_be_the_last_one() {
        let version = |time| Version { time, node: 1 };
        let copy = |time, at| FoundCopy {
            epoch: HomeEpoch(version(1)),
            group: "x".into(),
            version: version(time),
            value: Value::Tombstone(Tombstone { version: version(time) }),
            at: UnixMs(at * HOUR),
        };
        let copies = vec![copy(7, 75), copy(9, 80), copy(8, 90)];
        let known = Knowledge { copies, lost: Some(UnixMs(100 * HOUR)), ..Knowledge::default() };
        let taken = |now| known.heritage(UnixMs(now * HOUR), false).1.version;
        assert_eq!((taken(101), taken(124)), (version(9), version(9)));
        assert_eq!(taken(125), Version::default());
        let late = Knowledge { lost: Some(UnixMs(110 * HOUR)), ..known };
        assert_eq!(late.heritage(UnixMs(111 * HOUR), false).1.version, version(8));
    }
}
