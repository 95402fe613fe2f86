//! A subject's logs in a snapshot, and their way into another register (trigger rule 12).

use bytes::Bytes;

use super::{Cause, Observation, Rule, Tracking, TriggerLog, evaluation::enforce_limits};
use crate::model::{
    object::{ObjectId, Version},
    time::UnixMs,
};

impl TriggerLog {
    /// Returns the form in snapshots, which is that in registers.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).unwrap_or_default()
    }

    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let log: Self = postcard::from_bytes(encoded).ok()?;
        Tracking::from(vec![log.clone()]).is_valid().then_some(log)
    }

    /// Returns the fences that the subject is in.
    pub fn visited_fences(&self) -> impl Iterator<Item = &ObjectId> {
        self.visits.iter().map(|visit| &visit.fence)
    }

    /// Makes a saved log one of `rule`. `version_of` returns a fence's version in this network, if it exists.
    #[must_use]
    pub fn mapped_to(
        mut self,
        rule: &Rule,
        subject: &ObjectId,
        now: UnixMs,
        version_of: impl Fn(&ObjectId) -> Option<Version>,
    ) -> Self {
        let Self { name: _, created, sequence: _, visits, exits, state: _, events } = &mut self;
        for visit in visits {
            (visit.version, visit.stored_at) = (version_of(&visit.fence).unwrap_or_default(), now);
        }
        exits.clear();
        events.iter_mut().for_each(|event| event.stored_at = now);
        // The trigger that was saved has gone on since, and may have reported more of this subject.
        if rule.has_identity(std::mem::replace(created, rule.created)) {
            let seen = Observation::at(subject, None, Cause::Adopted, now, now.0);
            self.push_gap(Cause::Adopted, &seen);
        }
        self
    }
}

impl Tracking {
    /// Returns the form in a change.
    pub fn encode(&self) -> Bytes {
        postcard::to_vec(self).unwrap_or_default().into()
    }

    /// Adds the encoded logs of the triggers for which there is none. Returns the number of events that were
    /// dropped at a limit.
    pub(crate) fn restore(&mut self, encoded: &[u8], seen: &Observation<'_>) -> u64 {
        let saved = postcard::from_bytes(encoded).ok().filter(Self::is_valid).unwrap_or_default();
        let mut logs = self.logs().to_vec();
        logs.extend(saved.logs().iter().cloned());
        logs.sort_by_key(|log| log.created);
        logs.dedup_by_key(|log| log.created);
        let dropped = enforce_limits(&mut logs, seen);
        *self = logs.into();
        dropped
    }
}
