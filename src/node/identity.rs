//! The node's identity: an Ed25519 key in its data directory, created at the first start and
//! readable only by its owner.

use std::{fs, io::ErrorKind, path::Path};

use libp2p_identity::{Keypair, ed25519};

use super::{DataDirError, data_dir::replace_atomically};
use nomad_core::{
    group::credentials::{GroupCredentials, certificate_payload},
    membership::group_name,
    model::node_id::NodeId,
};

/// A node's id and the key that authenticates it.
#[derive(Debug, Clone)]
pub struct Identity {
    pub node: NodeId,
    pub key: Keypair,
}

impl Identity {
    /// Loads the key of a data directory, or creates one. A corrupt key is an error, and is never
    /// replaced.
    pub fn load_or_create(dir: &Path) -> Result<Self, DataDirError> {
        let path = dir.join("identity.key");
        let io = |source| DataDirError::Io { path: path.clone(), source };
        let bad = |reason: String| DataDirError::Key { path: path.clone(), reason };
        let key = match fs::read(&path) {
            Ok(bytes) => {
                Keypair::from_protobuf_encoding(&bytes).map_err(|error| bad(error.to_string()))?
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let key = Keypair::generate_ed25519();
                let bytes = key.to_protobuf_encoding().map_err(|error| bad(error.to_string()))?;
                replace_atomically(&path, &bytes).map_err(io)?;
                key
            }
            Err(error) => return Err(io(error)),
        };
        let public = key.public().try_into_ed25519().map_err(|error| bad(error.to_string()))?;
        Ok(Self { node: NodeId::from_key(public.to_bytes()), key })
    }

    /// Creates the credentials of the group that this node founds in `incarnation`.
    pub fn create_group_credentials(&self, incarnation: u64) -> Result<GroupCredentials, String> {
        let group = ed25519::Keypair::generate();
        let mut secret = [0; 32];
        secret.copy_from_slice(group.secret().as_ref());
        let signed =
            certificate_payload(&group_name(&self.node, incarnation), &group.public().to_bytes());
        let signature = self.key.sign(&signed).map_err(|error| error.to_string())?;
        Ok(GroupCredentials { founder: self.node, incarnation, secret, signature })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn key_is_created_once_with_owner_only_mode() {
        let dir = tempfile::tempdir().unwrap();
        let first = Identity::load_or_create(dir.path()).unwrap();
        let again = Identity::load_or_create(dir.path()).unwrap();
        assert_eq!(first.node, again.node);
        assert!(first.node.to_string().starts_with("12D3KooW"), "{}", first.node);
        let mode = fs::metadata(dir.path().join("identity.key")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn corrupt_key_is_reported_and_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("identity.key");
        fs::write(&path, b"broken").unwrap();
        let error = Identity::load_or_create(dir.path()).unwrap_err().to_string();
        assert!(error.contains("identity.key"), "{error}");
        assert_eq!(fs::read(&path).unwrap(), b"broken");
    }
}
