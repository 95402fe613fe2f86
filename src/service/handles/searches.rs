//! What the searches of all requests share.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::shape_hints::ShapeHints;

/// Maximum number of searches that a node runs at a time. The others wait.
pub(crate) const SEARCHES_MAX: usize = 4;

pub struct Searches {
    /// A permit for each search in the history that runs.
    pub(crate) history_slots: Arc<Semaphore>,
    pub(crate) shape_hints: Mutex<ShapeHints>,
}

impl Default for Searches {
    fn default() -> Self {
        Self {
            history_slots: Arc::new(Semaphore::new(SEARCHES_MAX)),
            shape_hints: Mutex::default(),
        }
    }
}
