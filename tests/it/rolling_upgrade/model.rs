//! What the network may hold, given the responses that its clients got.

use crate::support::objects::Mode;

/// The x of a position deep in each group's cell. Their sites are at x = 1 and x = 2.
pub const CELL_X: [f64; super::GROUPS] = [0.5, 3.0];

#[derive(Debug, Clone, PartialEq)]
pub struct State {
    pub value: String,
    /// An index of [`CELL_X`].
    pub cell: usize,
    /// Differs with each move, so that an old position is recognized.
    pub y: f64,
}

/// An object that only one client writes. `None` is absence.
#[derive(Debug)]
pub struct Object {
    pub id: String,
    /// Of all its writes.
    pub mode: Mode,
    pub acknowledged: Option<State>,
    /// The result of a last write whose outcome is unknown.
    pub uncertain: Option<Option<State>>,
    /// The group that a response has named last.
    pub home: Option<String>,
}

impl Object {
    pub fn absent(id: String, mode: Mode) -> Self {
        Self { id, mode, acknowledged: None, uncertain: None, home: None }
    }

    /// An unknown write may take effect at any time, so no other follows it.
    pub fn is_writable(&self) -> bool {
        self.acknowledged.is_some() && self.uncertain.is_none()
    }

    pub fn allowed_states(&self) -> impl Iterator<Item = &Option<State>> {
        [&self.acknowledged].into_iter().chain(&self.uncertain)
    }
}

/// An account in each group. Each payment moves 1 from the first to the second.
pub struct Accounts {
    pub ids: [String; 2],
    pub payments: i64,
}

pub struct Model {
    pub objects: Vec<Object>,
    pub accounts: Vec<Accounts>,
}
