//! The file `network-table` in the data directory: this node's copy of the network table.

use std::{fs, io::ErrorKind, path::Path, sync::Arc};

use tracing::warn;

use crate::{
    data_dir::{DataDirError, replace_atomically},
    state_file::StateFile,
};
use nomad_actors::network_table::TableStore;
use nomad_core::network::update::SignedTable;

/// Loads the table, and the lost groups that release d81b4b0 has stored. A corrupt table is
/// ignored, since other nodes have it too.
pub fn open(dir: &Path) -> Result<Arc<TableStore>, DataDirError> {
    let former = StateFile::new(dir, "lost-groups.json");
    let io = |path: &Path, source| DataDirError::Io { path: path.to_owned(), source };
    let former = former.load().map_err(|source| io(former.path(), source))?.unwrap_or_default();
    let path = dir.join("network-table");
    let table = match fs::read(&path) {
        Ok(bytes) => SignedTable::decode(&bytes).or_else(|| {
            warn!(path = %path.display(), "the network table is corrupt; it will be fetched from other nodes");
            None
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(source) => return Err(io(&path, source)),
    };
    let write = move |table: Option<&SignedTable>| match table {
        Some(table) => replace_atomically(&path, &table.encode()),
        None => fs::remove_file(&path),
    };
    Ok(TableStore::new(table, former, Box::new(write)))
}
