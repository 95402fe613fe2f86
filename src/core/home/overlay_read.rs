//! Overlay read: finds the published copies of an object (home rules 15 and 21).
//!
//! The holders are the closest nodes outside the home, and a reader knows neither the home nor its
//! members. So it asks the closest nodes in waves, until the responders include [`HOLDERS`] nodes
//! outside every group, or two of them have a copy of the same home. An adoption also needs the
//! responses of the nodes that the network table shows to be closest (home rule 13).
//!
//! Invariants: a copy without a valid group signature is never returned, and the lack of a copy
//! never proves that the object is absent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    GroupName,
    holder_message::{
        HOLDERS, HolderResponse, HomeClaim, PublishedObject, PublishedValue, StatementError,
    },
};
use crate::model::{
    node_id::NodeId,
    object::{ObjectId, Version},
    time::UnixMs,
};

/// Nodes asked at once: the holders, and the members of a group of the default size.
pub const WAVE_NODES: usize = HOLDERS + 5;
/// Number of closest members on which an adoption depends: the holders, and two that may have joined
/// since. A publication has reached two holders, so one of these nodes may fail to respond.
pub const REQUIRED_NODES: usize = HOLDERS + 2;
/// Number of holders that corroborate a home.
const VOTES_MIN: usize = 2;

/// A search for the copies of one object.
#[derive(Debug)]
pub struct OverlayRead {
    id: ObjectId,
    /// The nodes not asked yet, closest first.
    waiting: VecDeque<NodeId>,
    asked: usize,
    /// The nodes of which all but one must respond.
    required: Vec<NodeId>,
    /// The nodes that sent a valid response, with their groups.
    responders: BTreeMap<NodeId, Option<GroupName>>,
    /// The nodes that reported a copy, by the group that published it.
    votes: BTreeMap<GroupName, BTreeSet<NodeId>>,
    /// The newest verified copy of each home.
    copies: BTreeMap<HomeClaim, PublishedObject>,
    /// Large copies that have not been downloaded.
    withheld: BTreeSet<(HomeClaim, Version, NodeId)>,
    /// The nodes whose download has begun, but not succeeded.
    undelivered: BTreeSet<NodeId>,
}

/// The copy that a fast read may return.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedCopy {
    pub record: PublishedObject,
    /// Whether only one holder has a copy of this home. Anyone can found a group and sign copies
    /// with its key, so such a copy is a last resort.
    pub is_single_source: bool,
}

impl OverlayRead {
    /// Starts a search among `nodes`, which are sorted by their distance to the id.
    /// All but one of the `required` nodes must respond for [`into_copies`](Self::into_copies).
    pub fn new(id: ObjectId, nodes: Vec<NodeId>, required: Vec<NodeId>) -> Self {
        Self {
            id,
            waiting: nodes.into(),
            asked: 0,
            required,
            responders: BTreeMap::new(),
            votes: BTreeMap::new(),
            copies: BTreeMap::new(),
            withheld: BTreeSet::new(),
            undelivered: BTreeSet::new(),
        }
    }

    /// Returns the nodes to ask once the previous wave is over; none if the search is finished.
    pub fn next_wave(&mut self) -> Vec<NodeId> {
        if self.is_corroborated() || self.covers_holders() {
            self.waiting.retain(|node| self.required.contains(node));
        }
        let count = self.waiting.len().min(WAVE_NODES);
        self.asked += count;
        self.waiting.drain(..count).collect()
    }

    /// Returns a node from which to download a large copy that is newer than those at hand.
    pub fn next_download(&mut self) -> Option<NodeId> {
        let is_needed = |(claim, version, _): &(HomeClaim, Version, NodeId)| {
            let held = self.copies.get(claim);
            held.is_none_or(|held| (held.version, is_complete(held)) < (*version, true))
        };
        let (_, _, node) = std::iter::from_fn(|| self.withheld.pop_last()).find(is_needed)?;
        // Until it has delivered its copy, it counts as a node that has not responded.
        self.undelivered.insert(node);
        Some(node)
    }

    /// Verifies and adds a node's response to a lookup.
    pub fn on_response(
        &mut self,
        now: UnixMs,
        node: NodeId,
        response: HolderResponse,
    ) -> Result<(), StatementError> {
        let (record, withheld, group) = match response {
            HolderResponse::Known { record, withheld, group } => (record, withheld, group),
            HolderResponse::Refused { .. } => return Ok(()),
            _ => return Err(StatementError::Malformed),
        };
        record.iter().try_for_each(|record| record.check(&self.id, now))?;
        // A node's second response is a download, which cannot call for another.
        let is_first = self.responders.insert(node, group).is_none();
        if let Some(record) = record {
            self.add_copy(node, record.payload);
        } else if let Some((claim, version)) = withheld.filter(|_| is_first) {
            self.votes.entry(claim.group.clone()).or_default().insert(node);
            self.withheld.insert((claim, version, node));
        }
        Ok(())
    }

    fn add_copy(&mut self, node: NodeId, record: PublishedObject) {
        self.undelivered.remove(&node);
        self.votes.entry(record.claim.group.clone()).or_default().insert(node);
        let rank =
            |it: &PublishedObject| (it.version, is_complete(it), it.position_version(), it.at);
        if self.copies.get(&record.claim).is_none_or(|held| rank(held) < rank(&record)) {
            self.copies.insert(record.claim.clone(), record);
        }
    }

    /// Returns whether two holders have reported the same home.
    pub fn is_corroborated(&self) -> bool {
        self.votes.values().any(|nodes| nodes.len() >= VOTES_MIN)
    }

    /// Returns whether as many nodes as an object has holders have responded from outside its home,
    /// whichever group that is.
    fn covers_holders(&self) -> bool {
        let mut members = BTreeMap::<_, usize>::new();
        self.responders
            .values()
            .flatten()
            .for_each(|group| *members.entry(group).or_default() += 1);
        self.responders.len() - members.into_values().max().unwrap_or(0) >= HOLDERS
    }

    /// Returns the newest copy of each home, for an adoption. `None` if a newer one may be on required
    /// nodes that did not respond, or if there is none and one may be on any such node.
    pub fn into_copies(self) -> Option<Vec<PublishedObject>> {
        let is_missing =
            |node: &&NodeId| !self.responders.contains_key(node) || self.undelivered.contains(node);
        let missing = self.required.iter().filter(is_missing).count();
        let may_miss_newest = missing > 1;
        let has_failed_download = self.copies.is_empty() && !self.votes.is_empty();
        // The lost group's own nodes stay in the routing table for minutes.
        let have_all_responded = self.asked > 0 && self.responders.len() == self.asked
            || !self.required.is_empty() && missing == 0;
        let is_conclusive = !self.copies.is_empty() || have_all_responded || self.covers_holders();
        (is_conclusive && !has_failed_download && !may_miss_newest)
            .then(|| self.copies.into_values().collect())
    }

    /// Returns the copy of the latest home that two holders report or, if there is none, of the
    /// only home that is reported.
    pub fn into_newest(self) -> Option<PublishedCopy> {
        let is_single_source = !self.is_corroborated();
        let is_trusted = |record: &PublishedObject| match is_single_source {
            true => self.votes.len() == 1,
            false => self.votes.get(&record.claim.group).is_some_and(|by| by.len() >= VOTES_MIN),
        };
        let record = self.copies.into_values().rfind(is_trusted)?;
        Some(PublishedCopy { record, is_single_source })
    }
}

/// Returns whether a copy is more than a pointer, which a full holder stores in its stead.
fn is_complete(record: &PublishedObject) -> bool {
    !matches!(record.copy, PublishedValue::Pointer { .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        group::credentials::GroupCredentials,
        home::{
            HomeEpoch,
            holder_message::{
                Signed,
                tests::{NOW, test_credentials, test_record},
            },
        },
    };

    fn node(n: usize) -> NodeId {
        NodeId::from_key([n as u8; 32])
    }

    fn begin(nodes: usize) -> OverlayRead {
        OverlayRead::new(ObjectId::parse("a").unwrap(), (0..nodes).map(node).collect(), Vec::new())
    }

    fn tombstone(home: &GroupCredentials, epoch: u64, time: u64) -> PublishedObject {
        let mut record = test_record(home, "a", "");
        record.claim.epoch = HomeEpoch(Version { time: epoch, node: 1 });
        let version = Version { time, node: 1 };
        PublishedObject { version, copy: PublishedValue::Tombstone, ..record }
    }

    fn has(home: &GroupCredentials, record: &PublishedObject) -> HolderResponse {
        let record = Signed::new(record.clone(), home).map(Box::new);
        HolderResponse::Known { record, withheld: None, group: None }
    }

    fn nothing(group: &str) -> HolderResponse {
        HolderResponse::Known { record: None, withheld: None, group: Some(group.into()) }
    }

    /// Asks five nodes, of which the first ones respond.
    fn read(responses: impl IntoIterator<Item = HolderResponse>) -> OverlayRead {
        let mut read = begin(5);
        read.next_wave();
        for (n, response) in responses.into_iter().enumerate() {
            read.on_response(NOW, node(n), response).unwrap();
        }
        read
    }

    #[test]
    fn newest_validly_signed_copy_wins() {
        let home = test_credentials(3);
        let mut read = read([7, 8].map(|time| has(&home, &tombstone(&home, 7, time))));
        let mut forged = Signed::new(tombstone(&home, 7, 7), &home).unwrap();
        forged.payload.version.time = 90;
        let (record, withheld, group) = (Some(Box::new(forged)), None, None);
        let response = HolderResponse::Known { record, withheld, group };
        assert_eq!(read.on_response(NOW, node(2), response), Err(StatementError::Unsigned));
        let newest = PublishedCopy { record: tombstone(&home, 7, 8), is_single_source: false };
        assert_eq!(read.into_newest(), Some(newest));
    }

    /// One malicious holder has founded its own group, which claims to be the home.
    #[test]
    fn home_reported_by_one_holder_is_a_last_resort() {
        let (home, invented) = (test_credentials(3), test_credentials(5));
        let record = tombstone(&home, 7, 8);
        let (truth, lie) = (|| has(&home, &record), || has(&invented, &tombstone(&invented, 9, 9)));
        let copy =
            |is_single_source| Some(PublishedCopy { record: record.clone(), is_single_source });
        assert_eq!(read([truth(), lie(), truth()]).into_newest(), copy(false));
        assert_eq!(read([truth(), lie()]).into_newest(), None);
        assert_eq!(read([truth(), nothing("x")]).into_newest(), copy(true));
    }

    #[test]
    fn search_continues_past_the_members_of_a_large_home() {
        let mut read = begin(40);
        let mut asked = 0;
        while let wave @ [_, ..] = &read.next_wave()[..] {
            for node in wave {
                let group = if asked < 15 { "home" } else { "other" };
                read.on_response(NOW, *node, nothing(group)).unwrap();
                asked += 1;
            }
        }
        assert_eq!((asked, read.into_copies()), (3 * WAVE_NODES, Some(Vec::new())));
    }

    #[test]
    fn missing_responses_do_not_prove_that_there_is_no_copy() {
        assert_eq!(begin(0).into_copies(), None);
        assert_eq!(read(["x", "x", "y", "y"].map(nothing)).into_copies(), None);
        assert_eq!(read(["x"; 5].map(nothing)).into_copies(), Some(Vec::new()));
        assert_eq!(read(["x"; 5].map(nothing)).into_newest(), None);
    }

    #[test]
    fn old_copy_is_not_adopted_while_two_required_nodes_are_silent() {
        let home = test_credentials(3);
        let old = || has(&home, &tombstone(&home, 7, 7));
        let withheld = || {
            let new = tombstone(&home, 7, 8);
            HolderResponse::Known {
                record: None,
                withheld: Some((new.claim, new.version)),
                group: None,
            }
        };
        let is_adopted = |responses: Vec<HolderResponse>| {
            let mut read = OverlayRead { required: (0..5).map(node).collect(), ..read(responses) };
            while read.next_download().is_some() {}
            read.into_copies().is_some()
        };
        assert!(is_adopted(vec![old(), old(), nothing("x"), nothing("y")]));
        assert!(!is_adopted(vec![old(), old(), nothing("x")]));
        assert!(!is_adopted(vec![old(), old(), nothing("x"), withheld(), withheld()]));
    }

    #[test]
    fn required_nodes_are_asked_after_two_holders_agree() {
        let (home, mut read) = (test_credentials(3), begin(20));
        read.required = vec![node(0), node(12), node(30)];
        for node in read.next_wave() {
            read.on_response(NOW, node, has(&home, &tombstone(&home, 7, 7))).unwrap();
        }
        assert_eq!([read.next_wave(), read.next_wave()], [vec![node(12)], Vec::new()]);
    }

    #[test]
    fn large_copy_is_downloaded_once_and_outranks_its_pointer() {
        let home = test_credentials(3);
        let whole = test_record(&home, "a", "large");
        let withheld = || {
            let withheld = Some((whole.claim.clone(), whole.version));
            HolderResponse::Known { record: None, withheld, group: None }
        };
        let mut failed = read([withheld(), withheld()]);
        while let Some(node) = failed.next_download() {
            failed.on_response(NOW, node, withheld()).unwrap();
        }
        assert_eq!(failed.into_copies(), None);

        let mut read = read([withheld(), has(&home, &whole.without_value().unwrap()), withheld()]);
        let from = read.next_download().unwrap();
        read.on_response(NOW, from, has(&home, &whole)).unwrap();
        assert_eq!((read.next_download(), read.into_copies()), (None, Some(vec![whole])));
    }
}
