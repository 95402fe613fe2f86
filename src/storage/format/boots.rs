//! Persisted boot records of other nodes (rule 17), one per node.

use crate::table::{RecordChanges, RecordTable};
use nomad_core::{
    boot::{BootChanges, BootRecord},
    model::node_id::NodeId,
};
use nomad_ports::object_store::{BootChangeSource, StoreError};

const TAG_BOOT: u8 = 9;
const RECORD_FORMAT: u8 = 1;

pub fn key(node: NodeId) -> Vec<u8> {
    [&[TAG_BOOT][..], &node.key()[..]].concat()
}

/// Adds the changed records to a batch, and returns the revision that they cover.
pub fn add(batch: &mut RecordChanges, boots: &dyn BootChangeSource) -> u64 {
    let BootChanges { known, forgotten, revision } = boots.changes();
    batch.extend(forgotten.into_iter().map(|node| (key(node).into(), None)));
    for known in known {
        let mut record = Vec::with_capacity(2 * size_of::<BootRecord>());
        // Encoding integers and a 32-byte key cannot fail.
        let _ = postcard::to_extend(&(RECORD_FORMAT, &known), &mut record);
        batch.insert(key(known.node).into(), Some(record.into()));
    }
    revision
}

/// Returns the batch that removes all boot records.
pub fn removals(table: &impl RecordTable) -> Result<RecordChanges, StoreError> {
    Ok(read(table)?.into_iter().map(|known| (key(known.node).into(), None)).collect())
}

/// Reads all boot records. The error names the node whose record is corrupt.
pub fn read(table: &impl RecordTable) -> Result<Vec<BootRecord>, StoreError> {
    let records = table.range(vec![TAG_BOOT], vec![TAG_BOOT + 1]);
    let read = records.map(|found| {
        let (key, record) = found?;
        let known = match record.split_first() {
            Some((&RECORD_FORMAT, known)) => postcard::from_bytes(known).ok(),
            _ => None,
        };
        let reason = || format!("the boot record of node {key:02x?} is corrupt");
        known.ok_or_else(|| StoreError::Engine(reason()))
    });
    read.collect()
}
