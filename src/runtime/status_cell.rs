//! An actor's status, readable without sending a message.

use parking_lot::Mutex;

/// A value that one actor sets and any thread reads. It survives the actor's restarts.
#[derive(Debug, Default)]
pub struct StatusCell<T>(Mutex<T>);

impl<T: Clone> StatusCell<T> {
    pub fn read(&self) -> T {
        self.0.lock().clone()
    }

    pub fn set(&self, value: T) {
        *self.0.lock() = value;
    }
}
