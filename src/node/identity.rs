//! The node's identity: an Ed25519 key in its data directory, created at the first start and
//! readable only by its owner.

use libp2p_identity::{Keypair, ed25519};

use super::DataDirError;
use nomad_core::{
    group::{
        credentials::{GroupCredentials, certificate_payload},
        group_name,
    },
    model::node_id::NodeId,
};
use nomad_ports::{Entropy, Files};

pub(super) const NAME: &str = "identity.key";

/// A node's id and the key that authenticates it.
#[derive(Debug, Clone)]
pub struct Identity {
    pub node: NodeId,
    pub key: Keypair,
}

impl Identity {
    /// Loads the key of a data directory, or creates one. A corrupt key is an error, and is never
    /// replaced.
    pub fn load_or_create(files: &dyn Files, entropy: &dyn Entropy) -> Result<Self, DataDirError> {
        let path = files.path(NAME);
        let io = |source| DataDirError::Io { path: path.clone(), source };
        let bad = |reason: String| DataDirError::Key { path: path.clone(), reason };
        let key = match files.read(NAME).map_err(io)? {
            Some(bytes) => {
                Keypair::from_protobuf_encoding(&bytes).map_err(|error| bad(error.to_string()))?
            }
            None => {
                let key = Keypair::from(generate_key(entropy).map_err(bad)?);
                let bytes = key.to_protobuf_encoding().map_err(|error| bad(error.to_string()))?;
                files.replace(NAME, &bytes).map_err(io)?;
                key
            }
        };
        let public = key.public().try_into_ed25519().map_err(|error| bad(error.to_string()))?;
        Ok(Self { node: NodeId::from_key(public.to_bytes()), key })
    }

    /// Creates the credentials of the group that this node founds in `incarnation`.
    pub fn create_group_credentials(
        &self,
        incarnation: u64,
        entropy: &dyn Entropy,
    ) -> Result<GroupCredentials, String> {
        let group = generate_key(entropy)?;
        let mut secret = [0; 32];
        secret.copy_from_slice(group.secret().as_ref());
        let signed =
            certificate_payload(&group_name(&self.node, incarnation), &group.public().to_bytes());
        let signature = self.key.sign(&signed).map_err(|error| error.to_string())?;
        Ok(GroupCredentials { founder: self.node, incarnation, secret, signature })
    }
}

fn generate_key(entropy: &dyn Entropy) -> Result<ed25519::Keypair, String> {
    let secret = [(); 4].map(|()| entropy.next_u64().to_le_bytes()).concat();
    Ok(ed25519::SecretKey::try_from_bytes(secret).map_err(|error| error.to_string())?.into())
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;
    use nomad_ports::OsEntropy;
    use nomad_storage::DirFiles;

    #[test]
    fn key_is_created_once_with_owner_only_mode() {
        let dir = tempfile::tempdir().unwrap();
        let first = Identity::load_or_create(&*DirFiles::open(dir.path()), &OsEntropy).unwrap();
        let again = Identity::load_or_create(&*DirFiles::open(dir.path()), &OsEntropy).unwrap();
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
        let error = Identity::load_or_create(&*DirFiles::open(dir.path()), &OsEntropy)
            .unwrap_err()
            .to_string();
        assert!(error.contains("identity.key"), "{error}");
        assert_eq!(fs::read(&path).unwrap(), b"broken");
    }
}
