//! The grant `reach`, and the grants that the condition `near` needs (watch rule 11).

use super::{Access, Denied, IdRange};
use crate::model::{
    near::{Anchor, Near},
    object::ObjectId,
};

/// The objects that a subject can change only near its own.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Reach {
    centre: ObjectId,
    distances: Vec<(IdRange, f64)>,
}

impl Reach {
    pub fn around(centre: ObjectId) -> Self {
        Self { centre, distances: Vec::new() }
    }

    /// Returns `false` if the grant has another centre.
    pub fn add(&mut self, centre: &ObjectId, objects: IdRange, distance: f64) -> bool {
        self.distances.push((objects, distance));
        self.centre == *centre
    }
}

impl Access {
    /// Returns the condition that its changes of an object must meet. Of several distances, the largest counts.
    pub fn reach(&self, id: &ObjectId) -> Option<Near> {
        let Reach { centre, distances } = self.reach.as_ref().filter(|it| it.centre != *id)?;
        let covering = distances.iter().filter(|(objects, _)| objects.contains(id.as_str()));
        let distance = covering.map(|(_, distance)| *distance).reduce(f64::max)?;
        Some(Near { anchor: Anchor::Object(centre.clone()), distance })
    }

    /// Checks that its reach does not cover the object of an `action` that takes no condition.
    pub fn check_unreached(&self, id: &ObjectId, action: &str) -> Result<(), Denied> {
        self.reach(id).map_or(Ok(()), |_| {
            Err(self.deny(format!(
                "has the grant reach for {id}, so it cannot {action}; it can put, edit and delete that object"
            )))
        })
    }

    /// Returns whether it may put an object at a position despite a speed limit. A pattern that matches its centre also
    /// matches the other players, and two players could place each other ever further.
    pub fn may_place(&self, id: &ObjectId) -> bool {
        self.reach.as_ref().is_some_and(|Reach { centre, distances }| {
            let covering = || distances.iter().filter(|(objects, _)| objects.contains(id.as_str()));
            covering().next().is_some() && !covering().any(|(it, _)| it.contains(centre.as_str()))
        })
    }

    /// Checks that the result of a condition tells it nothing about positions that it may not see.
    pub fn check_near(&self, id: &ObjectId, near: &Near) -> Result<(), Denied> {
        self.check_position(id)?;
        let is_visible = |bound: &super::ViewBound| match &near.anchor {
            Anchor::Point(_) => bound.centre == *id,
            Anchor::Object(other) => {
                [id, other].contains(&&bound.centre) && near.distance <= bound.radius
            }
        };
        if let Anchor::Object(other) = &near.anchor {
            self.check_position(other)?;
        }
        match self.bound.as_ref().filter(|bound| !is_visible(bound)) {
            Some(bound) => {
                Err(self.outside(bound, ", so near must measure from that, and no further"))
            }
            None => Ok(()),
        }
    }
}
