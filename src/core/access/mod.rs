//! Permissions: what an authenticated subject may do and see.
//!
//! Invariants: whatever is not granted is denied. A denial depends on the request alone, never on
//! the stored objects, so it reveals nothing about them.

mod grant;
mod id_set;
mod reach;
#[cfg(test)]
mod tests;

use std::{fmt::Display, sync::Arc};

use thiserror::Error;

use self::reach::Reach;
pub use self::{
    grant::{Grant, GrantError, Pattern, Rate, Roles, Verb},
    id_set::{IdRange, IdSet},
};
use crate::model::{object::ObjectId, truncate::truncate};

pub const SUBJECT_BYTES_MAX: usize = 256;
/// Maximum number of a subject's grants, including those of its roles.
pub const GRANTS_MAX: usize = 64;

/// Maximum number of unknown roles that are named, and of the characters of each.
const UNKNOWN_ROLES_MAX: usize = 8;
const ROLE_CHARS_MAX: usize = 64;

/// A request that its caller's grants do not allow.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the subject {subject:?} {reason}")]
pub struct Denied {
    subject: Arc<str>,
    reason: String,
}

/// The circle around an object outside which a subject sees no positions.
#[derive(Debug, Clone, PartialEq)]
pub struct ViewBound {
    pub centre: ObjectId,
    pub radius: f64,
}

#[derive(Debug, Clone, PartialEq)]
struct EventScope {
    triggers: IdRange,
    subjects: IdRange,
}

/// A subject and its grants, with `{sub}` resolved.
#[derive(Debug, Clone, PartialEq)]
pub struct Access {
    subject: Arc<str>,
    /// The ids of each verb.
    ids: [IdSet; 5],
    /// The triggers whose events it may have.
    triggers: IdSet,
    /// Further triggers, of which it may have the events of some subjects.
    event_scopes: Vec<EventScope>,
    /// The objects whose history it may read.
    histories: IdSet,
    /// The objects whose position it may get and watch, even without `read`.
    positions: IdSet,
    /// The objects for which it may send reports of trackers.
    devices: Vec<IdRange>,
    is_admin: bool,
    has_metrics: bool,
    bound: Option<ViewBound>,
    reach: Option<Reach>,
    rate: Option<Rate>,
    speed: Option<f64>,
    unknown_roles: Vec<String>,
}

/// Validates a subject or a node's name.
pub fn check_subject(subject: &str) -> Result<(), GrantError> {
    if subject.is_empty() || subject.len() > SUBJECT_BYTES_MAX || subject.contains(char::is_control)
    {
        let reason = format!("must have 1 to {SUBJECT_BYTES_MAX} bytes, and no control characters");
        return Err(GrantError::new("subject", subject, reason));
    }
    Ok(())
}

impl Access {
    /// Resolves a subject's grants. Of several rates or speeds, and of several bounds around the same object,
    /// the largest counts.
    pub fn new<'a>(
        subject: &str,
        grants: impl IntoIterator<Item = &'a Grant>,
    ) -> Result<Self, GrantError> {
        check_subject(subject)?;
        let mut access = Self {
            subject: subject.into(),
            ids: Default::default(),
            triggers: IdSet::default(),
            event_scopes: Vec::new(),
            histories: IdSet::default(),
            positions: IdSet::default(),
            devices: Vec::new(),
            is_admin: false,
            has_metrics: false,
            bound: None,
            reach: None,
            rate: None,
            speed: None,
            unknown_roles: Vec::new(),
        };
        for (count, grant) in grants.into_iter().enumerate() {
            if count == GRANTS_MAX {
                let reason = format!("has more than {GRANTS_MAX} grants; use prefixes");
                return Err(GrantError::new("subject", subject, reason));
            }
            access.add(grant)?;
        }
        if access.is_admin {
            let everything = IdRange { text: String::new(), is_prefix: true };
            access.ids.iter_mut().for_each(|ids| ids.insert(everything.clone()));
            access.histories.insert(everything.clone());
            access.triggers.insert(everything);
            (access.has_metrics, access.bound) = (true, None);
            (access.speed, access.reach) = (None, None);
        }
        Ok(access)
    }

    /// Records the subject's roles that the node does not know, which each denial then names.
    #[must_use]
    pub fn with_unknown_roles(self, names: &[&str]) -> Self {
        let names = names.iter().take(UNKNOWN_ROLES_MAX);
        let unknown_roles = names.map(|name| truncate(name, ROLE_CHARS_MAX).to_string()).collect();
        Self { unknown_roles, ..self }
    }

    pub fn unknown_roles(&self) -> &[String] {
        &self.unknown_roles
    }

    fn add(&mut self, grant: &Grant) -> Result<(), GrantError> {
        let invalid = |reason: &str| GrantError::new("grant", &grant.to_string(), reason);
        let resolve = |pattern: &Pattern| {
            pattern.resolve(&self.subject).ok_or_else(|| {
                invalid(&format!(
                    "has a separator after {{sub}} that the subject {:?} contains too; use another \
                     separator, or another claim as security.tokens.subjectClaim",
                    self.subject
                ))
            })
        };
        let resolve_id = |pattern| {
            ObjectId::parse(&resolve(pattern)?)
                .map_err(|error| invalid(&format!("is not usable: {error}")))
        };
        match grant {
            Grant::Objects(verbs, pattern) => {
                let range = IdRange { text: resolve(pattern)?, is_prefix: pattern.is_prefix };
                let granted = self.ids.iter_mut().enumerate();
                let granted = granted.filter(|(at, _)| verbs.iter().any(|it| *it as usize == *at));
                granted.for_each(|(_, ids)| ids.insert(range.clone()));
            }
            Grant::Events(pattern) => {
                let range = IdRange { text: resolve(pattern)?, is_prefix: pattern.is_prefix };
                self.triggers.insert(range);
            }
            Grant::SubjectEvents { triggers, subjects } => {
                let scope = EventScope {
                    triggers: IdRange { text: resolve(triggers)?, is_prefix: triggers.is_prefix },
                    subjects: IdRange { text: resolve(subjects)?, is_prefix: subjects.is_prefix },
                };
                self.event_scopes.push(scope);
            }
            Grant::History(pattern) => {
                let range = IdRange { text: resolve(pattern)?, is_prefix: pattern.is_prefix };
                self.histories.insert(range);
            }
            Grant::Position(pattern) => {
                let range = IdRange { text: resolve(pattern)?, is_prefix: pattern.is_prefix };
                self.positions.insert(range);
            }
            Grant::Report(pattern) => {
                let range = IdRange { text: resolve(pattern)?, is_prefix: pattern.is_prefix };
                self.devices.push(range);
            }
            Grant::Admin => self.is_admin = true,
            Grant::Metrics => self.has_metrics = true,
            Grant::Within(radius, centre) => {
                let centre = resolve_id(centre)?;
                let radius = match &self.bound {
                    Some(other) if other.centre != centre => {
                        return Err(invalid("names a second centre; a subject can have one"));
                    }
                    Some(other) => radius.max(other.radius),
                    None => *radius,
                };
                self.bound = Some(ViewBound { centre, radius });
            }
            Grant::Reach { distance, objects, centre } => {
                let objects = IdRange { text: resolve(objects)?, is_prefix: objects.is_prefix };
                let centre = resolve_id(centre)?;
                let reach = self.reach.get_or_insert_with(|| Reach::around(centre.clone()));
                if !reach.add(&centre, objects, *distance) {
                    return Err(invalid("names a second centre; a subject can have one"));
                }
            }
            Grant::Rate(rate) => self.rate = self.rate.max(Some(*rate)),
            Grant::Speed(speed) => self.speed = Some(speed.max(self.speed.unwrap_or_default())),
        }
        Ok(())
    }

    pub fn subject(&self) -> &str {
        &self.subject
    }

    pub fn is_admin(&self) -> bool {
        self.is_admin
    }

    pub fn rate(&self) -> Option<Rate> {
        self.rate
    }

    /// Returns how far it may move an object in a second.
    pub fn speed(&self) -> Option<f64> {
        self.speed
    }

    pub fn bound(&self) -> Option<&ViewBound> {
        self.bound.as_ref()
    }

    /// Returns the ids on which a verb is granted.
    pub fn ids(&self, verb: Verb) -> &IdSet {
        let [read, write, moves, delete, hold] = &self.ids;
        match verb {
            Verb::Read => read,
            Verb::Write => write,
            Verb::Move => moves,
            Verb::Delete => delete,
            Verb::Hold => hold,
        }
    }

    pub fn may_read(&self, id: &ObjectId) -> bool {
        self.ids(Verb::Read).contains(id.as_str())
    }

    /// Returns whether it may read every object and every position.
    pub fn sees_everything(&self) -> bool {
        self.bound.is_none() && self.ids(Verb::Read).contains_prefix("")
    }

    /// Returns whether it may see an object's position wherever that is.
    pub fn may_locate(&self, id: &ObjectId) -> bool {
        self.bound.as_ref().is_none_or(|bound| bound.centre == *id)
    }

    pub fn check(&self, verb: Verb, id: &ObjectId) -> Result<(), Denied> {
        self.require(self.ids(verb).contains(id.as_str()), format_args!("{verb}:{id}"))
    }

    /// Checks that a verb is granted on some id.
    pub fn check_any(&self, verb: Verb) -> Result<(), Denied> {
        self.require(!self.ids(verb).is_empty(), format_args!("{verb} on any object"))
    }

    /// Checks that a verb is granted on some id with this prefix.
    pub fn check_prefix(&self, verb: Verb, prefix: &str) -> Result<(), Denied> {
        let is_granted = !self.ids(verb).with_prefix(prefix).is_empty();
        self.require(is_granted, format_args!("{verb}:{}*", prefix.escape_debug()))
    }

    /// Checks that a verb is granted on all ids, and that there is no bound.
    pub fn check_all(&self, verb: Verb) -> Result<(), Denied> {
        self.require(self.ids(verb).contains_prefix(""), format_args!("{verb}:*"))?;
        self.bound.as_ref().map_or(Ok(()), |bound| Err(self.outside(bound, "")))
    }

    /// Checks that it may see where an object is stored.
    pub fn check_locate(&self, id: &ObjectId) -> Result<(), Denied> {
        self.check(Verb::Read, id)?;
        let bound = self.bound.as_ref().filter(|bound| bound.centre != *id);
        bound.map_or(Ok(()), |bound| Err(self.outside(bound, ", so it can locate only that")))
    }

    /// Checks that it may get or watch an object's position.
    pub fn check_position(&self, id: &ObjectId) -> Result<(), Denied> {
        match self.positions.contains(id.as_str()) && !id.is_hidden() {
            true => Ok(()),
            false => self.check(Verb::Read, id),
        }
    }

    pub fn has_position_grant(&self) -> bool {
        !self.positions.is_empty()
    }

    /// Checks that it may have a trigger's events of all subjects.
    pub fn check_events(&self, name: &str) -> Result<(), Denied> {
        self.require(self.triggers.contains(name), format_args!("events:{name}"))
    }

    /// Returns the subjects whose events of a trigger it may have. Fails if there is none.
    pub fn event_subjects(&self, name: &str) -> Result<IdSet, Denied> {
        if self.triggers.contains(name) {
            return Ok(IdSet::all());
        }
        let mut subjects = IdSet::default();
        let scopes = self.event_scopes.iter().filter(|scope| scope.triggers.contains(name));
        scopes.for_each(|scope| subjects.insert(scope.subjects.clone()));
        self.require(!subjects.is_empty(), format_args!("events:{name}")).map(|()| subjects)
    }

    /// Checks that it may have a trigger's events of each of these subjects.
    pub fn check_events_of<'a>(
        &self,
        name: &str,
        ids: impl IntoIterator<Item = &'a ObjectId>,
    ) -> Result<(), Denied> {
        let subjects = self.event_subjects(name)?;
        ids.into_iter().try_for_each(|id| {
            self.require(subjects.contains(id.as_str()), format_args!("events:{name}:{id}"))
        })
    }

    pub fn check_any_events(&self) -> Result<(), Denied> {
        let is_granted = !self.triggers.is_empty() || !self.event_scopes.is_empty();
        self.require(is_granted, "events on any trigger")
    }

    /// Checks that it may send reports of trackers for some object.
    pub fn check_any_report(&self) -> Result<(), Denied> {
        let is_granted = !self.devices.is_empty() || !self.ids(Verb::Move).is_empty();
        self.require(is_granted, "report or move on any object")
    }

    /// Returns the grants with which a tracker's report for an object runs.
    ///
    /// # Errors
    /// It has neither `report` nor both `move` and `write` on the object, or it has a speed limit.
    pub fn for_report(&self, id: &ObjectId) -> Result<Self, Denied> {
        // A report above the limit would block the device's queue for ever.
        self.check_unlimited("report for a device")?;
        let mut access = self.clone();
        let [_, write, moves, ..] = &mut access.ids;
        for range in &self.devices {
            write.insert(range.clone());
            moves.insert(range.clone());
        }
        let is_granted = write.contains(id.as_str()) && moves.contains(id.as_str());
        self.require(is_granted, format_args!("report:{id}")).map(|()| access)
    }

    pub fn check_history(&self, id: &ObjectId) -> Result<(), Denied> {
        self.require(self.histories.contains(id.as_str()), format_args!("history:{id}"))
    }

    pub fn check_any_history(&self) -> Result<(), Denied> {
        self.require(!self.histories.is_empty(), "history on any object")
    }

    /// Returns the ranges of the ids with this prefix whose history it may read. Fails if there is none.
    pub fn histories_under(&self, prefix: &str) -> Result<Vec<IdRange>, Denied> {
        let ranges = self.histories.with_prefix(prefix);
        self.require(!ranges.is_empty(), format_args!("history:{}*", prefix.escape_debug()))?;
        Ok(ranges)
    }

    /// Returns whether it may read the history of some object with this prefix.
    pub fn has_history_under(&self, prefix: &str) -> bool {
        !self.histories.with_prefix(prefix).is_empty()
    }

    pub fn may_read_segments(&self) -> bool {
        self.histories.contains_prefix("")
    }

    /// Checks what a verb needs in addition if its object is a segment (history rule 7).
    pub fn check_segment(&self, verb: Verb) -> Result<(), Denied> {
        match verb {
            Verb::Read => self
                .require(self.may_read_segments(), "history:*, and the id is reserved for history"),
            _ => self.require(self.is_admin, "admin, and the id is reserved for history"),
        }
    }

    /// Checks that it has no speed limit, which `action` would evade.
    pub fn check_unlimited(&self, action: &str) -> Result<(), Denied> {
        let Some(speed) = self.speed else { return Ok(()) };
        Err(self.deny(format!(
            "has the grant speed:{speed}, so it cannot {action}; use a token without that grant"
        )))
    }

    /// Checks that its move may create the object.
    pub fn check_upsert(&self, id: &ObjectId) -> Result<(), Denied> {
        self.check(Verb::Write, id)?;
        self.check_unlimited("create an object by moving it")
    }

    pub fn check_admin(&self) -> Result<(), Denied> {
        self.require(self.is_admin, "admin")
    }

    pub fn check_metrics(&self) -> Result<(), Denied> {
        self.require(self.has_metrics, "metrics")
    }

    /// Returns whether it may see all that `other` may.
    pub fn covers(&self, other: &Self) -> bool {
        let covers_bound = self.bound.as_ref().is_none_or(|own| {
            other
                .bound
                .as_ref()
                .is_some_and(|it| it.centre == own.centre && it.radius <= own.radius)
        });
        covers_bound
            && (self.may_read_segments() || !other.may_read_segments())
            && self.ids(Verb::Read).covers(other.ids(Verb::Read))
            && (self.positions.covers(&other.positions)
                || self.ids(Verb::Read).covers(&other.positions))
    }

    fn require(&self, is_granted: bool, grant: impl Display) -> Result<(), Denied> {
        if is_granted { Ok(()) } else { Err(self.deny(format!("lacks the grant {grant}"))) }
    }

    pub(crate) fn outside(&self, ViewBound { centre, radius }: &ViewBound, advice: &str) -> Denied {
        self.deny(format!("sees only what is within {radius} of {centre}{advice}"))
    }

    fn deny(&self, mut reason: String) -> Denied {
        if !self.unknown_roles.is_empty() {
            reason += &format!("; its roles {:?} are not in security.roles", self.unknown_roles);
        }
        Denied { subject: Arc::clone(&self.subject), reason }
    }
}
