//! Limits the values in the response to a batch.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use crate::error::ServiceError;
use nomad_core::model::object::Object;

/// The value bytes that the response may still hold. Negative once a value did not fit.
pub(crate) struct ResponseBudget {
    left: AtomicI64,
    max_bytes: u64,
}

impl ResponseBudget {
    pub fn new(max_bytes: u64) -> Self {
        Self { left: AtomicI64::new(max_bytes as i64), max_bytes }
    }

    pub fn check(&self) -> Result<(), ServiceError> {
        let full = ServiceError::BatchFull { max_bytes: self.max_bytes };
        if self.left.load(Relaxed) < 0 { Err(full) } else { Ok(()) }
    }

    pub fn take(&self, object: Option<&Object>) -> Result<(), ServiceError> {
        let bytes = object.map_or(0, |object| object.value.len() as i64);
        self.left.fetch_sub(bytes, Relaxed);
        self.check()
    }
}
