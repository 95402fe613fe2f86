//! The file `revocations.json` in the data directory.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{data_dir::DataDirError, state_file::StateFile};
use nomad_actors::revocations::RevocationStore;
use nomad_core::revocation::{Revocation, Revocations};
use nomad_ports::{Files, RevocationSender};

const NAME: &str = "revocations.json";

#[derive(Default, Serialize, Deserialize)]
struct Record {
    revocations: Vec<Revocation>,
}

/// Loads the list. A corrupt file is an error, because this node may have the only copy.
pub fn load(files: &Arc<dyn Files>) -> Result<RevocationSender, DataDirError> {
    let loaded = StateFile::new(files, NAME).load::<Record>();
    let record = loaded.map_err(|source| DataDirError::Io { path: files.path(NAME), source })?;
    let mut list = Revocations::default();
    list.merge(record.unwrap_or_default().revocations);
    Ok(RevocationSender::new(Arc::new(list)))
}

/// Returns the store that writes a loaded list back.
pub fn store(files: &Arc<dyn Files>, list: RevocationSender) -> Arc<RevocationStore> {
    let file = StateFile::new(files, NAME);
    let write = move |list: &Revocations| {
        let revocations = list.iter().map(|(revoked, at)| (revoked.clone(), at)).collect();
        file.save(&Record { revocations })
    };
    RevocationStore::new(list, Box::new(write))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::{model::time::UnixMs, revocation::Revoked};

    #[test]
    fn format_is_stable() {
        let dir = tempfile::tempdir().unwrap();
        let files = nomad_storage::DirFiles::open(dir.path());
        let entries =
            vec![(Revoked::Subject("a".into()), UnixMs(5)), (Revoked::Node("b".into()), UnixMs(6))];
        let store = store(&files, load(&files).unwrap());
        store.list.send_modify(|list| drop(Arc::make_mut(list).merge(entries)));
        store.flush().unwrap();
        assert_eq!(
            std::fs::read_to_string(dir.path().join(NAME)).unwrap(),
            r#"{"format":1,"revocations":[[{"subject":"a"},5],[{"node":"b"},6]]}"#
        );
        assert!(load(&files).unwrap().borrow().is_revoked_node("b", UnixMs(6)));
        std::fs::write(dir.path().join(NAME), "{").unwrap();
        assert!(load(&files).is_err());
    }
}
