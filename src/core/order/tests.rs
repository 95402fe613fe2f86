use super::*;
use crate::{
    fixtures::{catalog, id, square},
    model::change::Condition,
    trigger::RuleSpec,
    write::{ExpiryChange, Write},
};

/// A subject that moves along y = 5. The fence spans x = 0 to 10.
struct Subject {
    order: WriteOrder,
    catalog: Catalog,
    time: u64,
}

fn spot(x: f64) -> Spot {
    Spot::of(Position { x, y: 5.0 })
}

impl Subject {
    fn new() -> Self {
        Self { order: WriteOrder::default(), catalog: catalog(RuleSpec::new("s", "f")), time: 0 }
    }

    fn take(&mut self, x: f64) -> Result<bool, Behind> {
        self.time += 1;
        let version = Version { time: self.time, node: 1 };
        self.order.take_live(&id("s1"), &spot(x), version, &self.catalog)
    }

    /// Completes the steps before a write. Returns whether they flush, and the x of each live move.
    fn write(&mut self, writer: Writer) -> (bool, Vec<f64>) {
        let steps = self.order.begin(&id("s1"), writer, &self.catalog);
        let mut track = Vec::new();
        for step in &steps {
            if let OrderStep::Send(moves) = step {
                track.extend(moves.list.iter().filter_map(position_of).map(|at| at.x));
                self.order.on_stored(&id("s1"), moves);
            }
        }
        (steps.first() == Some(&OrderStep::Flush), track)
    }

    fn persist(&mut self, x: f64) -> Vec<f64> {
        self.write(Writer::Live(spot(x), Version { time: self.time, node: 1 })).1
    }
}

#[test]
fn first_and_last_move_of_each_run_precede_another_write() {
    let mut subject = Subject::new();
    let track = [20.0, 19.0, 18.0, 9.0, 8.0, 7.0, 12.0];
    let crossings = track.map(|x| subject.take(x).unwrap());
    assert_eq!(crossings, [true, false, false, true, false, false, true]);
    assert_eq!(subject.write(Writer::Safe), (true, vec![20.0, 18.0, 9.0, 7.0, 12.0]));
    assert_eq!(subject.write(Writer::Safe), (true, Vec::new()));
}

/// Another node may have moved the subject out, so that the move to 6 is an entry.
#[test]
fn send_and_other_write_end_a_run() {
    let mut subject = Subject::new();
    subject.take(5.0).unwrap();
    assert_eq!(subject.persist(5.0), [5.0]);
    assert_eq!([6.0, 7.0, 15.0].map(|x| subject.take(x).unwrap()), [false, false, true]);
    assert_eq!(subject.write(Writer::Safe).1, [6.0, 7.0, 15.0]);
    assert_eq!(subject.take(16.0), Ok(true));
}

#[test]
fn changed_fence_is_not_compared_with_an_earlier_move_of_a_run() {
    let mut subject = Subject::new();
    [15.0, 25.0, 30.0].into_iter().for_each(|x| _ = subject.take(x));
    subject.catalog.fences_mut("f").unwrap().insert(square("f2", 2, 20.0));
    assert_eq!(subject.persist(30.0), [30.0]);
}

#[test]
fn crossing_beyond_the_limit_is_refused_and_the_last_run_continues() {
    let mut subject = Subject::new();
    let mut track = [5.0, 6.0, 15.0, 16.0].into_iter().cycle();
    assert!(track.by_ref().take(LIVE_MOVES_MAX).all(|x| subject.take(x).is_ok()));
    assert_eq!((subject.take(5.0), subject.take(17.0)), (Err(Behind), Ok(false)));
    assert_eq!(subject.persist(17.0).len(), LIVE_MOVES_MAX);
}

#[test]
fn delete_follows_the_outbox_and_an_edit_of_a_move_requires_the_queued_value() {
    let moved = |expiry| Write::move_to(None, None, expiry, false).into_change();
    let delete = Change::Delete { condition: Condition::Any };
    assert_eq!(Dependency::of(&delete, None), Dependency::Preferred);
    assert_eq!(Dependency::of(&moved(ExpiryChange::Keep), None), Dependency::Preferred);
    assert_eq!(Dependency::of(&moved(ExpiryChange::to(None)), None), Dependency::Required);
}
