//! What a node's composition root needs of its store, beyond the ports that its actors use.

use std::sync::Arc;

use nomad_core::boot::BootRecord;
use nomad_ports::{
    LocationStore,
    object_store::{BootChangeSource, StoreError},
};

pub trait NodeStore: LocationStore {
    /// Returns the persisted boot records of other nodes. Fails if one is corrupt.
    fn boot_records(&self) -> Result<Vec<BootRecord>, StoreError>;

    /// Durably deletes all boot records. Call before
    /// [`attach_boot_registry`](Self::attach_boot_registry).
    fn clear_boot_records(&self) -> Result<(), StoreError>;

    /// Persists the registry's changes with subsequent batches.
    fn attach_boot_registry(&self, boots: Arc<dyn BootChangeSource>);

    /// Calls `listener` with the cause and its remedy once a table is found to be corrupt.
    fn on_corruption(&self, listener: Box<dyn FnOnce(String) + Send>);

    /// Finishes the queued jobs and makes them durable. Later writes get [`StoreError::Closed`].
    fn finish(&self);
}
