//! A secure network for a test: a temporary network key, and the credentials that it issues.
//!
//! ```ignore
//! let network = SecureNetwork::new();
//! let node = Node::builder().secure(&network, "enforced").started().await;
//! node.http().get("/nomad/v1/status").await.ok(); // TLS, as an admin
//! let player = network.credentials("1", &["read:player:{sub}"]);
//! node.http_as(&player).get("/nomad/v1/status").await;
//! grpc::channel_as(&node.storage, &player).await;
//! ```

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use nomad_security::{
    Issued, NetworkKey,
    client::ClientTls,
    token::{self, TokenSpec},
};
use tempfile::TempDir;

use super::unique;

/// Longer than any test.
pub const LIFETIME: Duration = Duration::from_secs(6 * 3600);

/// How a client connects, and what it presents. The default is plain and anonymous.
#[derive(Clone, Default)]
pub struct Credentials {
    /// `None` for a plain connection.
    pub tls: Option<Arc<ClientTls>>,
    /// The file of the authority that `tls` trusts.
    pub ca: Option<PathBuf>,
    pub token: Option<String>,
}

impl Credentials {
    /// TLS that trusts the certificates in `ca`, with a certificate and its key if given.
    pub fn trusting(ca: &Path, identity: Option<(&Path, &Path)>) -> Self {
        let tls = ClientTls::load(Some(ca), identity).unwrap();
        Self { tls: Some(Arc::new(tls)), ca: Some(ca.to_owned()), token: None }
    }

    /// The same connection with this token.
    pub fn with_token(&self, token: &str) -> Self {
        Self { token: Some(token.to_owned()), ..self.clone() }
    }

    /// The same token over a plain connection.
    pub fn without_tls(&self) -> Self {
        Self { token: self.token.clone(), ..Self::default() }
    }

    /// The URL of the listener at `address` (host:port).
    pub fn url(&self, address: &str) -> String {
        format!("{}://{address}", if self.tls.is_some() { "https" } else { "http" })
    }

    /// The value of the `Authorization` header.
    pub fn authorization(&self) -> Option<String> {
        self.token.as_ref().map(|token| format!("Bearer {token}"))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("ca", &self.ca).finish_non_exhaustive()
    }
}

/// A network key, with its files in a temporary directory.
pub struct SecureNetwork {
    key: NetworkKey,
    dir: TempDir,
}

impl Default for SecureNetwork {
    fn default() -> Self {
        Self::new()
    }
}

impl SecureNetwork {
    pub fn new() -> Self {
        let key = NetworkKey::generate(&unique("test")).unwrap();
        let network = Self { key, dir: TempDir::new().unwrap() };
        write_private(&network.key_path(), &network.key.to_pem());
        fs::write(network.ca_path(), network.key.certificates_pem()).unwrap();
        network
    }

    pub fn key(&self) -> &NetworkKey {
        &self.key
    }

    /// The directory of the files, in which a test may create more.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn key_path(&self) -> PathBuf {
        self.dir().join("network.key")
    }

    pub fn ca_path(&self) -> PathBuf {
        self.dir().join("ca.crt")
    }

    /// The environment of a node in `mode`: `open`, `permissive` or `enforced`.
    pub fn env(&self, mode: &str) -> Vec<(String, String)> {
        let mut env = vec![("SECURITY_MODE".to_owned(), mode.to_owned())];
        if mode != "open" {
            env.push(("SECURITY_NETWORKKEY".to_owned(), self.key_path().display().to_string()));
        }
        env
    }

    pub fn token(&self, subject: &str, grants: &[&str]) -> String {
        self.token_for(subject, grants, LIFETIME)
    }

    /// A token that expires after `lifetime`.
    pub fn token_for(&self, subject: &str, grants: &[&str], lifetime: Duration) -> String {
        let (subject, grants) = (subject.to_owned(), owned(grants));
        let spec = TokenSpec { subject, grants, roles: Vec::new(), lifetime };
        token::create(&self.key, &spec).unwrap()
    }

    pub fn admin_token(&self) -> String {
        self.token("admin", &["admin"])
    }

    /// TLS without a token or a certificate.
    pub fn anonymous(&self) -> Credentials {
        Credentials::trusting(&self.ca_path(), None)
    }

    /// TLS with a token.
    pub fn credentials(&self, subject: &str, grants: &[&str]) -> Credentials {
        self.anonymous().with_token(&self.token(subject, grants))
    }

    /// TLS with an admin's token.
    pub fn admin(&self) -> Credentials {
        self.anonymous().with_token(&self.admin_token())
    }

    /// TLS with a client certificate; `units` are role names or grants.
    pub fn client_certificate(&self, subject: &str, units: &[&str]) -> Credentials {
        self.presenting(&self.key.issue_client(subject, &owned(units), LIFETIME).unwrap())
    }

    /// TLS with a node certificate, which the peer listener requires.
    pub fn node_certificate(&self, name: &str) -> Credentials {
        self.presenting(&self.key.issue_node(name, &[], LIFETIME).unwrap())
    }

    /// TLS that trusts this network and presents a certificate of any network.
    pub fn presenting(&self, issued: &Issued) -> Credentials {
        let (certificate, key) = self.write(issued);
        Credentials::trusting(&self.ca_path(), Some((&certificate, &key)))
    }

    /// Writes a certificate and its key to new files, and returns their paths.
    pub fn write(&self, issued: &Issued) -> (PathBuf, PathBuf) {
        let stem = self.dir().join(unique("issued"));
        let (certificate, key) = (stem.with_extension("crt"), stem.with_extension("key"));
        fs::write(&certificate, &issued.certificate_pem).unwrap();
        write_private(&key, &issued.key_pem);
        (certificate, key)
    }
}

fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

fn write_private(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
}
