//! What a holder of an object remembers of it, and what it answers (home rules 5, 15, 16 and 21). Pure: whoever calls it has checked
//! the signatures before ([`HolderRequest::check`]), and has the new page on disk before the answer leaves.

use serde::{Deserialize, Serialize};

use super::{
    GroupName, HomeEpoch, HomeFaults,
    message::{
        ENTRIES_MAX, Entry, HolderAnswer, HolderRequest, NAMED_MAX, ObjectEntry, Record, Signed,
        WordFault,
    },
};
use crate::model::{hlc, object::Version, time::UnixMs};

/// T_rec: how long a record counts as new. Its home publishes it again three times as often.
pub const RECORD_MS: u64 = 24 * 3_600_000;
/// T_adopt: for how long after a group's end its objects can be taken over.
pub const ADOPTION_MS: u64 = 24 * 3_600_000;
/// How far a number or a time may be ahead of a holder's clock.
const AHEAD_MS: u64 = 10_000;

/// What a holder keeps of one object. An empty one need not be kept.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HolderPage {
    /// Which groups may be its home, highest number first. None is below the record.
    pub entries: Vec<Signed<ObjectEntry>>,
    /// The newest copy. Its entry counts, also if it is not among the others.
    pub record: Option<Box<Signed<Record>>>,
}

/// Answers a request about an object of which `page` is known. Returns the page from now on, if it changes.
///
/// `implied` are the entries of groups that have not published all that they have: they stand for every object, unless the page says
/// more of that group.
pub fn answer(
    now: UnixMs,
    page: &HolderPage,
    request: &HolderRequest,
    implied: &[Entry],
) -> (HolderAnswer, Option<HolderPage>) {
    answer_with(HomeFaults::NONE, now, page, request, implied)
}

/// The same, with mistakes.
pub(crate) fn answer_with(
    faults: HomeFaults,
    now: UnixMs,
    page: &HolderPage,
    request: &HolderRequest,
    implied: &[Entry],
) -> (HolderAnswer, Option<HolderPage>) {
    let mut next = page.clone();
    let answer = match request {
        HolderRequest::Look { with_value, .. } => page.known(implied, *with_value),
        HolderRequest::Claim { entry, base, named } => {
            next.claim(faults, now, entry, (base.as_ref(), named), implied)
        }
        HolderRequest::Strike(refusal) => {
            next.entries.retain(|known| known.word.entry != refusal.word.entry);
            HolderAnswer::Done
        }
        HolderRequest::Publish { entry, record } => next.publish(now, entry, record),
        HolderRequest::HandOver { entries, record } => {
            next.take_over(now, entries, record.as_deref())
        }
        HolderRequest::Losses(_) | HolderRequest::Survey { .. } => {
            HolderAnswer::refused(WordFault::Malformed)
        }
    };
    let next = (next != *page).then_some(next);
    (answer, next)
}

impl HolderPage {
    /// Tells whether nothing is known of the object.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.record.is_none()
    }

    /// Returns which group became the home last, or was about to, as far as is known.
    pub fn last_home(&self) -> Option<&Entry> {
        let published = self.record.as_deref().map(|record| &record.word.entry);
        self.entries.first().map(|entry| &entry.word.entry).max(published)
    }

    /// Returns the page without what is too old to be of use, if that is another one. The record's entry stays: its group may have
    /// gone on, and only that group can tell (home rule 16).
    pub fn aged(&self, now: UnixMs) -> Option<Self> {
        self.aged_with(HomeFaults::NONE, now)
    }

    pub(crate) fn aged_with(&self, faults: HomeFaults, now: UnixMs) -> Option<Self> {
        let record = self.record.as_deref()?;
        let mut left = Self { entries: self.entries.clone(), record: None };
        if faults.entry_goes_with_record {
            left.entries.retain(|known| known.word.entry != record.word.entry);
        }
        (!is_kept(now, &record.word)).then_some(left)
    }

    /// Returns the entries that count, highest number first.
    fn counting<'a>(&'a self, implied: &'a [Entry]) -> Vec<&'a Entry> {
        let record = self.record.as_deref().map(|record| &record.word.entry);
        let entries = self.entries.iter().map(|known| &known.word.entry);
        let mut all: Vec<_> = entries.chain(record).collect();
        all.extend(self.implied(implied));
        all.sort_unstable_by(|a, b| b.cmp(a));
        all.dedup();
        all
    }

    /// Returns those of the implied entries that count for this object: nothing here says more of their group, and no later home has
    /// published it.
    fn implied<'a>(&'a self, implied: &'a [Entry]) -> impl Iterator<Item = &'a Entry> {
        let record = self.record.as_deref().map(|record| &record.word.entry);
        let says_more = move |group: &GroupName| {
            let mut entries = self.entries.iter().map(|known| &known.word.entry).chain(record);
            entries.any(|known| known.group == *group)
        };
        let top = record.map_or(HomeEpoch::NONE, |entry| entry.epoch);
        implied.iter().filter(move |entry| entry.epoch >= top && !says_more(&entry.group))
    }

    fn known(&self, implied: &[Entry], with_value: bool) -> HolderAnswer {
        let has = |entry: &Entry| self.entries.iter().any(|known| known.word.entry == *entry);
        let is_wanted = |record: &Record| with_value || !record.is_whole() || !has(&record.entry);
        let record = self.record.clone().filter(|record| is_wanted(&record.word));
        let implied = self.implied(implied).cloned().collect();
        HolderAnswer::Known { entries: self.entries.clone(), record, implied }
    }

    /// Grants a claim if everything that is known here has been dealt with (home rule 5).
    fn claim(
        &mut self,
        faults: HomeFaults,
        now: UnixMs,
        entry: &Signed<ObjectEntry>,
        (base, named): (Option<&Entry>, &[Entry]),
        implied: &[Entry],
    ) -> HolderAnswer {
        let claimed = &entry.word.entry;
        let known = self.counting(implied);
        if known.contains(&claimed) {
            return HolderAnswer::Granted;
        }
        let highest = named.iter().chain(base).map(|entry| entry.epoch).max().unwrap_or_default();
        let record = self.record.as_deref().map(|record| &record.word.entry);
        let is_dealt_with = |entry: &Entry| {
            // One register decides about all that a group has claimed. But its record may be newer than what is to be born.
            (entry.group == claimed.group && record != Some(entry))
                || base.is_some_and(|base| entry.epoch < base.epoch || entry == base)
                || named.contains(entry)
                || faults.grants_any_higher
                || (faults.compares_numbers && entry.epoch <= highest)
        };
        let is_free = known.iter().all(|entry| entry.epoch < claimed.epoch && is_dealt_with(entry));
        if let Err(fault) = check_time(now, hlc::at(claimed.epoch.0)) {
            return HolderAnswer::refused(fault);
        }
        if !is_free || self.entries.len() >= ENTRIES_MAX {
            return self.known(implied, false);
        }
        if faults.newest_entry_only {
            self.entries.clear();
        }
        self.add(entry);
        HolderAnswer::Granted
    }

    /// Takes a record, if it is newer than what is here (home rule 15).
    fn publish(
        &mut self,
        now: UnixMs,
        entry: &Signed<ObjectEntry>,
        record: &Signed<Record>,
    ) -> HolderAnswer {
        let word = &record.word;
        if let Err(fault) = check_time(now, word.at) {
            return HolderAnswer::refused(fault);
        }
        if !is_near(now, word.version) || !is_near(now, word.entry.epoch.0) {
            return HolderAnswer::refused(WordFault::Early);
        }
        let other = self.record.as_ref().map(|held| &held.word.entry);
        // There is a later home. Its predecessor should know, and so should each of two with the same number (home rule 18).
        let is_other = |held: &Entry| {
            *held > word.entry || (held.epoch == word.entry.epoch && held.group != word.entry.group)
        };
        let before = other.is_some_and(is_other).then(|| self.known(&[], true));
        self.take(entry, record);
        before.unwrap_or(HolderAnswer::Done)
    }

    /// Takes in what another holder had. Entries only ever refuse: more of them are safe. But those from the future would refuse all claims.
    fn take_over(
        &mut self,
        now: UnixMs,
        entries: &[Signed<ObjectEntry>],
        record: Option<&Signed<Record>>,
    ) -> HolderAnswer {
        let top = self.record.as_deref().map_or(HomeEpoch::NONE, |held| held.word.entry.epoch);
        let (mut all, mut fault) = (self.clone(), None);
        for entry in entries.iter().filter(|entry| entry.word.entry.epoch >= top) {
            if is_near(now, entry.word.entry.epoch.0) {
                all.add(entry);
            } else {
                fault = Some(WordFault::Early);
            }
        }
        if let Some(record) = record {
            let Record { entry, version, at, .. } = &record.word;
            if !is_kept(now, &record.word) {
                fault = Some(WordFault::Outdated);
            } else if is_near(now, *version) && is_near(now, entry.epoch.0) && is_in_time(now, *at)
            {
                all.keep(record);
            } else {
                fault = Some(WordFault::Early);
            }
        }
        if all.entries.len() > NAMED_MAX {
            return HolderAnswer::refused(WordFault::Oversized);
        }
        *self = all;
        fault.map_or(HolderAnswer::Done, HolderAnswer::refused)
    }

    fn take(&mut self, entry: &Signed<ObjectEntry>, record: &Signed<Record>) {
        if self.keep(record) {
            self.add(entry);
        }
    }

    /// Keeps a record if it is newer. What is below it has ended.
    fn keep(&mut self, record: &Signed<Record>) -> bool {
        if self.record.as_deref().is_some_and(|held| age(&held.word) >= age(&record.word)) {
            return false;
        }
        self.entries.retain(|known| known.word.entry.epoch >= record.word.entry.epoch);
        self.record = Some(Box::new(record.clone()));
        true
    }

    fn add(&mut self, entry: &Signed<ObjectEntry>) {
        let place = self.entries.partition_point(|known| known.word.entry > entry.word.entry);
        if self.entries.get(place).is_none_or(|known| known.word.entry != entry.word.entry) {
            self.entries.insert(place, entry.clone());
        }
    }
}

/// What makes a record newer than another one: its home first.
fn age(record: &Record) -> (&Entry, Version, UnixMs) {
    (&record.entry, record.version, record.at)
}

/// Tells whether a record may still be of use: to take an object over, or against an older fast write (home rule 16).
fn is_kept(now: UnixMs, record: &Record) -> bool {
    !is_over(now, record.at, RECORD_MS + ADOPTION_MS)
}

fn is_over(now: UnixMs, at: UnixMs, most_ms: u64) -> bool {
    at.0.saturating_add(most_ms) < now.0
}

fn ahead(now: UnixMs) -> u64 {
    now.0.saturating_add(AHEAD_MS)
}

/// Tells whether a time is not in the future, as far as clocks agree.
pub(super) fn is_in_time(now: UnixMs, at: UnixMs) -> bool {
    at.0 <= ahead(now)
}

/// Tells whether a number can have been given by now.
pub(super) fn is_near(now: UnixMs, version: Version) -> bool {
    hlc::at(version).0 <= ahead(now)
}

/// Checks that something was said today.
fn check_time(now: UnixMs, at: UnixMs) -> Result<(), WordFault> {
    match is_in_time(now, at) {
        false => Err(WordFault::Early),
        true if is_over(now, at, RECORD_MS) => Err(WordFault::Outdated),
        true => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        home::message::{EntryRefusal, RecordCopy},
        model::object::ObjectId,
    };

    const HOUR: u64 = 3_600_000;
    const NOW: UnixMs = UnixMs(1_000 * HOUR);

    /// A number that was given `hours` after [`NOW`].
    fn epoch(hours: i64) -> HomeEpoch {
        HomeEpoch(Version { time: (NOW.0 as i64 + hours * HOUR as i64) as u64 * 65_536, node: 7 })
    }

    fn of(epoch: HomeEpoch, group: &str) -> Entry {
        Entry { epoch, group: group.into() }
    }

    fn signed(entry: &Entry) -> Signed<ObjectEntry> {
        Signed::unsigned(ObjectEntry { id: id(), entry: entry.clone() })
    }

    fn id() -> ObjectId {
        ObjectId::parse("a").unwrap()
    }

    /// Says something to a holder. Returns the answer, and keeps the page.
    fn ask(now: UnixMs, page: &mut HolderPage, request: &HolderRequest) -> HolderAnswer {
        let (answer, next) = answer(now, page, request, &[]);
        assert!(next.as_ref() != Some(page));
        *page = next.unwrap_or_else(|| page.clone());
        answer
    }

    fn claims(page: &mut HolderPage, entry: &Entry, base: Option<Entry>, named: &[Entry]) -> bool {
        let request = HolderRequest::Claim { entry: signed(entry), base, named: named.to_vec() };
        ask(NOW, page, &request) == HolderAnswer::Granted
    }

    fn publish(now: UnixMs, page: &mut HolderPage, entry: &Entry, version: u64) -> HolderAnswer {
        let version = Version { time: version, node: 1 };
        let (copy, entry) = (RecordCopy::Tombstone, entry.clone());
        let record = Record { id: id(), entry: entry.clone(), version, copy, at: NOW };
        let record = Box::new(Signed::unsigned(record));
        ask(now, page, &HolderRequest::Publish { entry: signed(&entry), record })
    }

    #[test]
    fn a_claim_is_granted_once_all_that_is_known_has_been_dealt_with() {
        let mut page = HolderPage::default();
        let (first, second, third) = (of(epoch(-3), "x"), of(epoch(-2), "y"), of(epoch(-1), "z"));
        assert!(claims(&mut page, &first, None, &[]));
        // It may come twice.
        assert!(claims(&mut page, &first, None, &[]));
        assert!(!claims(&mut page, &second, None, &[]));
        assert!(claims(&mut page, &second, None, std::slice::from_ref(&first)));
        // What is below the base is over, what is above it is not.
        assert!(!claims(&mut page, &third, Some(first.clone()), &[]));
        assert!(!claims(&mut page, &third, Some(of(second.epoch, "x")), &[]));
        assert!(claims(&mut page, &third, Some(second.clone()), &[]));
        assert!(!claims(&mut page, &of(epoch(-2), "w"), Some(third.clone()), &[]));
        let known: Vec<_> = page.entries.iter().map(|entry| entry.word.entry.clone()).collect();
        assert_eq!(known, [third, second, first]);
    }

    #[test]
    fn a_claim_is_neither_old_nor_from_the_future() {
        let mut page = HolderPage::default();
        for (hours, is_granted) in [(-25, false), (1, false), (0, true)] {
            assert_eq!(claims(&mut page, &of(epoch(hours), "x"), None, &[]), is_granted, "{hours}");
        }
    }

    #[test]
    fn a_group_that_has_not_published_all_counts_for_every_object() {
        let announcing = [of(HomeEpoch::FIRST, "old")];
        let claim = |page: &HolderPage, entry: Entry, named: &[Entry]| {
            let request =
                HolderRequest::Claim { entry: signed(&entry), base: None, named: named.to_vec() };
            answer(NOW, page, &request, &announcing).0 == HolderAnswer::Granted
        };
        let mut page = HolderPage::default();
        assert!(!claim(&page, of(epoch(0), "x"), &[]));
        assert!(claim(&page, of(epoch(0), "x"), &announcing));
        assert!(claim(&page, of(epoch(0), "old"), &[]));
        // What it has published of the object says more.
        assert_eq!(publish(NOW, &mut page, &of(epoch(-1), "x"), 5), HolderAnswer::Done);
        assert!(!claim(&page, of(epoch(0), "y"), &announcing));
        assert!(claim(&page, of(epoch(0), "y"), &[of(epoch(-1), "x")]));
    }

    #[test]
    fn a_record_ends_what_is_below_it_and_leaves_its_entry() {
        let mut page = HolderPage::default();
        let (below, home, above) = (of(epoch(-3), "x"), of(epoch(-2), "y"), of(epoch(-1), "z"));
        assert!(claims(&mut page, &below, None, &[]));
        assert!(claims(&mut page, &above, None, std::slice::from_ref(&below)));
        assert_eq!(publish(NOW, &mut page, &home, 5), HolderAnswer::Done);
        assert_eq!(page.entries, [signed(&above), signed(&home)]);
        assert!(matches!(publish(NOW, &mut page, &below, 9), HolderAnswer::Known { .. }));
        publish(NOW, &mut page, &home, 4);
        assert_eq!(page.record.as_ref().unwrap().word.version.time, 5);

        let later = |hours| UnixMs(NOW.0 + hours * HOUR);
        assert!(matches!(publish(later(25), &mut page, &home, 6), HolderAnswer::Refused { .. }));
        assert_eq!(page.aged(later(48)), None);
        let left = page.aged(later(49)).unwrap();
        assert_eq!((&left.entries, &left.record), (&page.entries, &None));
    }

    #[test]
    fn a_refused_entry_goes_and_a_record_stands_for_its_own() {
        let mut page = HolderPage::default();
        let (home, other) = (of(epoch(-2), "x"), of(epoch(-1), "y"));
        publish(NOW, &mut page, &home, 5);
        assert!(claims(&mut page, &other, Some(home.clone()), &[]));
        for entry in [&other, &home] {
            let refusal = EntryRefusal { id: id(), entry: entry.clone() };
            let request = HolderRequest::Strike(Signed::unsigned(refusal));
            assert_eq!(ask(NOW, &mut page, &request), HolderAnswer::Done);
        }
        assert!(page.entries.is_empty() && !claims(&mut page, &other, None, &[]));
        assert!(page.aged(UnixMs(NOW.0 + 49 * HOUR)).unwrap().is_empty());
    }

    #[test]
    fn what_is_handed_over_only_adds() {
        let (mut from, mut to) = (HolderPage::default(), HolderPage::default());
        let (old, home, new) = (of(epoch(-3), "x"), of(epoch(-2), "y"), of(epoch(-1), "z"));
        publish(NOW, &mut from, &home, 5);
        assert!(claims(&mut from, &new, Some(home), &[]));
        assert!(claims(&mut to, &old, None, &[]));
        let request =
            HolderRequest::HandOver { entries: from.entries.clone(), record: from.record.clone() };
        assert_eq!(ask(NOW, &mut to, &request), HolderAnswer::Done);
        assert_eq!(to, from);
        assert_eq!(answer(NOW, &to, &request, &[]), (HolderAnswer::Done, None));
    }
}
