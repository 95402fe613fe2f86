//! The file `revocations.json` in the data directory.

use std::{path::Path, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{data_dir::DataDirError, state_file::StateFile};
use nomad_actors::revocations::RevocationStore;
use nomad_core::revocation::{Revocation, Revocations};
use nomad_ports::RevocationSender;

const NAME: &str = "revocations.json";

#[derive(Default, Serialize, Deserialize)]
struct Record {
    revocations: Vec<Revocation>,
}

/// Loads the list. A corrupt file is an error, because this node may have the only copy.
pub fn load(dir: &Path) -> Result<RevocationSender, DataDirError> {
    let loaded = StateFile::new(dir, NAME).load::<Record>();
    let record = loaded.map_err(|source| DataDirError::Io { path: dir.join(NAME), source })?;
    let mut list = Revocations::default();
    list.merge(record.unwrap_or_default().revocations);
    Ok(RevocationSender::new(Arc::new(list)))
}

/// Returns the store that writes a loaded list back.
pub fn store(dir: &Path, list: RevocationSender) -> Arc<RevocationStore> {
    let file = StateFile::new(dir, NAME);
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

    #[tokio::test]
    async fn format_is_stable() {
        let dir = tempfile::tempdir().unwrap();
        let entries =
            vec![(Revoked::Subject("a".into()), UnixMs(5)), (Revoked::Node("b".into()), UnixMs(6))];
        store(dir.path(), load(dir.path()).unwrap()).merge(entries).await.1.unwrap();
        assert_eq!(
            std::fs::read_to_string(dir.path().join(NAME)).unwrap(),
            r#"{"format":1,"revocations":[[{"subject":"a"},5],[{"node":"b"},6]]}"#
        );
        assert!(load(dir.path()).unwrap().borrow().is_revoked_node("b", UnixMs(6)));
        std::fs::write(dir.path().join(NAME), "{").unwrap();
        assert!(load(dir.path()).is_err());
    }
}
