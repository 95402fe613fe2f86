//! Checks that an object is near its anchor (watch rule 11).

use super::{Geometry, Position};
use crate::model::{
    change::WriteRefusal,
    near::{Near, NearCheck},
    object::Object,
    position::Spot,
};

impl NearCheck {
    /// `placed` is the position that a put gives the object.
    pub(crate) fn check(
        &self,
        current: Option<&Object>,
        placed: Option<&Spot>,
    ) -> Result<(), WriteRefusal> {
        let Near { anchor, distance } = &self.near;
        let refusal = |reason| Err(WriteRefusal::NotNear { reason });
        let Some(centre) = self.centre else {
            return refusal(format!(
                "{anchor} has no position, so nothing is within {distance} of it"
            ));
        };
        let geometry = if self.is_on_earth { Geometry::Earth } else { Geometry::Plane };
        let check = |what: &str, at: Option<Position>| match at {
            Some(at) if geometry.distance(centre, at) <= *distance => Ok(()),
            Some(_) => refusal(format!("{what} is more than {distance} from {anchor}")),
            None => refusal(format!(
                "{what} has no position, but must be within {distance} of {anchor}"
            )),
        };
        if current.is_some() || placed.is_none() {
            check("the object", current.and_then(|object| self.newest_position(object)))?;
        }
        placed.map_or(Ok(()), |spot| check("the new position", Some(spot.at)))
    }

    fn newest_position(&self, object: &Object) -> Option<Position> {
        let stored = object.position.as_ref()?;
        let known = self.known.filter(|(_, version)| *version > stored.version);
        stored.spot.as_ref().map(|spot| known.map_or(spot.at, |(at, _)| at))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{
        fixtures::id,
        model::{near::Anchor, object::Version, position::ObjectPosition, time::UnixSecs},
    };

    fn version(time: u64) -> Version {
        Version { time, node: 1 }
    }

    fn at(x: f64) -> Position {
        Position { x, y: 0.0 }
    }

    fn item(x: Option<f64>) -> Object {
        let position = ObjectPosition::new(&id("item"), x.map(|x| Spot::of(at(x))), version(5));
        let plain = Object::plain(id("item"), Bytes::new(), version(1), UnixSecs(0));
        Object { position: Some(Box::new(position)), ..plain }
    }

    fn within_two_of(centre: Option<Position>) -> NearCheck {
        let near = Near { anchor: Anchor::Object(id("ada")), distance: 2.0 };
        NearCheck { near, centre, known: None, is_on_earth: false }
    }

    #[test]
    fn old_and_new_position_must_both_be_near() {
        for (current, placed, refusal) in [
            (Some(item(Some(2.0))), None, None),
            (Some(item(Some(2.1))), None, Some("the object is more than 2 from \"ada\"")),
            (Some(item(None)), None, Some("the object has no position")),
            (Some(item(None)), Some(1.0), Some("the object has no position")),
            (Some(item(Some(9.0))), Some(1.0), Some("the object is more than 2")),
            (Some(item(Some(1.0))), Some(9.0), Some("the new position is more than 2")),
            (None, Some(1.0), None),
            (None, Some(9.0), Some("the new position is more than 2")),
            (None, None, Some("the object has no position")),
        ] {
            let placed = placed.map(|x| Spot::of(at(x)));
            let checked = within_two_of(Some(at(0.0))).check(current.as_ref(), placed.as_ref());
            let text = checked.err().map(|error| error.to_string());
            assert_eq!(text.is_some(), refusal.is_some(), "{current:?} {placed:?}: {text:?}");
            assert!(text.unwrap_or_default().contains(refusal.unwrap_or_default()));
        }
        assert!(within_two_of(None).check(Some(&item(Some(0.0))), None).is_err());
    }

    #[test]
    fn newer_of_the_stored_and_the_live_position_counts() {
        let check = |stored, live, time| {
            let known = Some((at(live), version(time)));
            NearCheck { known, ..within_two_of(Some(at(0.0))) }.check(Some(&item(stored)), None)
        };
        assert!(check(Some(9.0), 1.0, 6).is_ok() && check(Some(1.0), 9.0, 4).is_ok());
        assert!(check(Some(1.0), 9.0, 6).is_err() && check(Some(9.0), 1.0, 4).is_err());
    }

    #[test]
    fn distance_on_earth_is_in_metres() {
        let check = NearCheck { is_on_earth: true, ..within_two_of(Some(at(180.0))) };
        assert!(check.check(Some(&item(Some(-179.999_99))), None).is_ok());
        assert!(check.check(Some(&item(Some(179.999_9))), None).is_err());
    }
}
