//! The file `network-table` in the data directory: this node's copy of the network table.

use std::sync::Arc;

use tracing::warn;

use crate::{data_dir::DataDirError, state_file::StateFile};
use nomad_actors::handles::network::TableStore;
use nomad_core::network_node::update::SignedTable;
use nomad_ports::Files;

const NAME: &str = "network-table";

/// Loads the table, and the lost groups that release d81b4b0 has stored. A corrupt table is
/// ignored, since other nodes have it too.
pub fn open(files: Arc<dyn Files>) -> Result<Arc<TableStore>, DataDirError> {
    let former = StateFile::new(&files, "lost-groups.json");
    let io = |path, source| DataDirError::Io { path, source };
    let former = former.load().map_err(|source| io(former.path(), source))?.unwrap_or_default();
    let bytes = files.read(NAME).map_err(|source| io(files.path(NAME), source))?;
    let table = bytes.and_then(|bytes| {
        SignedTable::decode(&bytes).or_else(|| {
            warn!(path = %files.path(NAME).display(), "the network table is corrupt; it will be fetched from other nodes");
            None
        })
    });
    let write = move |table: Option<&SignedTable>| match table {
        Some(table) => files.replace(NAME, &table.encode()),
        None => files.remove(NAME),
    };
    Ok(TableStore::new(table, former, Box::new(write)))
}
