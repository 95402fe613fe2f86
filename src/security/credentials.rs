//! A node's authorities, certificates and keys, as its configuration names them.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustls::sign::CertifiedKey;

use crate::{
    NetworkKey, PeerCertificate, SecurityError,
    certificate::{expires_at, now, parse_x509},
    hostnames,
    pem::{self, Pem},
    tls::certified_key,
    trust::Trust,
};
use nomad_config::{KeySource, SecurityConfig};
use nomad_core::model::time::UnixMs;

const NETWORK_KEY: &str = "security.networkKey";
const AUTHORITY: &str = "security.authority";
const CERTIFICATE: &str = "security.certificate";
const KEY: &str = "security.key";
const PUBLIC_CERTIFICATE: &str = "security.clients.certificate";
const PUBLIC_KEY: &str = "security.clients.key";

/// The contents of some settings' files at one time. Comparing contents also detects a swapped
/// symbolic link, and a change that keeps the size and the time.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Files(Vec<File>);

#[derive(Clone, PartialEq, Eq)]
struct File {
    setting: &'static str,
    /// Its name in errors.
    what: String,
    bytes: Vec<u8>,
}

impl Files {
    /// Reads the files of [`NodeCredentials`].
    pub fn of_node(config: &SecurityConfig) -> Result<Self, SecurityError> {
        let (inline, path) = match config.network_key.as_ref() {
            Some(source) if source.is_inline() => (Some(source), None),
            source => (None, source.map(|source| PathBuf::from(source.expose()))),
        };
        let mut files = Self::read(&[
            (NETWORK_KEY, &path),
            (AUTHORITY, &config.authority),
            (CERTIFICATE, &config.certificate),
            (KEY, &config.key),
        ])?;
        files.0.extend(inline.map(KeySource::expose).map(|text| File {
            setting: NETWORK_KEY,
            what: NETWORK_KEY.to_owned(),
            bytes: text.into(),
        }));
        Ok(files)
    }

    /// Reads the files of [`PublicCertificate`].
    pub fn of_clients(config: &SecurityConfig) -> Result<Self, SecurityError> {
        let clients = &config.clients;
        Self::read(&[(PUBLIC_CERTIFICATE, &clients.certificate), (PUBLIC_KEY, &clients.key)])
    }

    fn read(settings: &[(&'static str, &Option<PathBuf>)]) -> Result<Self, SecurityError> {
        let read = |setting, path: &Path| {
            let what = pem::describe(setting, path);
            // A pipe could not be read again, and opening one can block for ever.
            if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
                return Err(SecurityError::invalid(what, "not a regular file"));
            }
            Ok(File { setting, what, bytes: pem::read_file(setting, path)? })
        };
        let files = settings.iter().filter_map(|(name, path)| Some(read(*name, path.as_ref()?)));
        files.collect::<Result<_, _>>().map(Self)
    }

    fn pem(&self, setting: &str) -> Result<Option<Pem>, SecurityError> {
        let file = self.0.iter().find(|file| file.setting == setting);
        file.map(|file| Pem::parse(&file.what, &file.bytes)).transpose()
    }
}

/// What a node that has the network key puts in its own certificate.
pub(crate) struct CertificateRequest {
    pub name: String,
    pub hostnames: Vec<String>,
    pub lifetime: Duration,
}

/// The authorities that a node trusts, and its own certificate, which they accepted when it was
/// loaded.
#[derive(Clone)]
pub(crate) struct NodeCredentials {
    pub trust: Arc<Trust>,
    pub identity: Arc<CertifiedKey>,
    pub certificate: PeerCertificate,
    /// Set if the node issues its own certificate.
    pub network_key: Option<Arc<NetworkKey>>,
}

impl NodeCredentials {
    /// Parses `files`. The certificate of `old` stays if the same key would sign a new one.
    pub fn parse(
        files: &Files,
        request: &CertificateRequest,
        old: Option<&Self>,
    ) -> Result<Self, SecurityError> {
        let (key_file, authority) = (files.pem(NETWORK_KEY)?, files.pem(AUTHORITY)?);
        let network_key = key_file.as_ref().map(NetworkKey::from_pem).transpose()?.map(Arc::new);
        let trust = Arc::new(Trust::new(&key_file.iter().chain(&authority).collect::<Vec<_>>())?);
        match (network_key, files.pem(CERTIFICATE)?, files.pem(KEY)?) {
            (Some(network_key), ..) => match old.filter(|old| old.is_signed_by(&network_key)) {
                Some(old) => Ok(Self { trust, network_key: Some(network_key), ..old.clone() }),
                None => Self::issue(trust, network_key, request),
            },
            (None, Some(chain), Some(key)) => Self::new(trust, &chain, &key, None),
            _ => Err(SecurityError::invalid("security", "set networkKey, or certificate and key")),
        }
    }

    /// Returns credentials with a new certificate, if the node issues its own and half of its
    /// lifetime has passed, or the clock was set back to before its validity.
    pub fn renew(&self, request: &CertificateRequest) -> Option<Result<Self, SecurityError>> {
        let network_key = self.network_key.as_ref()?;
        let age = Duration::from_millis(now().0.abs_diff(self.certificate.issued_at.0));
        let is_early = now() < self.certificate.issued_at && age > CLOCK_STEP_MAX;
        (age >= request.lifetime / 2 || is_early)
            .then(|| Self::issue(Arc::clone(&self.trust), Arc::clone(network_key), request))
    }

    fn is_signed_by(&self, key: &NetworkKey) -> bool {
        self.network_key.as_ref().is_some_and(|own| own.signing_key().0 == key.signing_key().0)
    }

    fn issue(
        trust: Arc<Trust>,
        network_key: Arc<NetworkKey>,
        request: &CertificateRequest,
    ) -> Result<Self, SecurityError> {
        let hostnames = [request.hostnames.clone(), hostnames::local()].concat();
        let issued = network_key.issue_node(&request.name, &hostnames, request.lifetime)?;
        let chain = Pem::parse(NETWORK_KEY, issued.certificate_pem.as_bytes())?;
        let key = Pem::parse(NETWORK_KEY, issued.key_pem.as_bytes())?;
        Self::new(trust, &chain, &key, Some(network_key))
    }

    fn new(
        trust: Arc<Trust>,
        chain: &Pem,
        key: &Pem,
        network_key: Option<Arc<NetworkKey>>,
    ) -> Result<Self, SecurityError> {
        let identity = certified_key(chain, key)?;
        let verified = trust.verify(&identity.cert, now()).and_then(PeerCertificate::require_node);
        let certificate = verified.map_err(|error| chain.error(error))?;
        Ok(Self { trust, identity, certificate, network_key })
    }
}

/// How far the clock may be set back before a self-issued certificate is replaced.
const CLOCK_STEP_MAX: Duration = Duration::from_secs(60);

/// `security.clients.certificate` with its key. Any authority may have signed it.
pub(crate) struct PublicCertificate {
    pub identity: Arc<CertifiedKey>,
    pub expires_at: UnixMs,
}

impl PublicCertificate {
    /// Parses `files`. `None` if the settings are empty.
    pub fn parse(files: &Files) -> Result<Option<Self>, SecurityError> {
        let Some((chain, key)) = files.pem(PUBLIC_CERTIFICATE)?.zip(files.pem(PUBLIC_KEY)?) else {
            return Ok(None);
        };
        let identity = certified_key(&chain, &key)?;
        let leaf = identity.cert.first().and_then(|der| parse_x509(der));
        let expires_at = expires_at(&leaf.ok_or_else(|| chain.error("it is damaged"))?);
        Ok(Some(Self { identity, expires_at }))
    }
}
