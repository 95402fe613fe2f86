//! What a client command trusts and presents: its flags, and the files that they name.

use std::{
    convert::Infallible,
    ffi::OsString,
    fmt,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use clap::Args;
use http::HeaderValue;

use nomad_config::redact;
use nomad_core::model::byte_order_mark;
use nomad_security::{
    NetworkKey, SecurityError,
    client::ClientTls,
    token::{self, TOKEN_BYTES_MAX, TokenSpec},
};

/// The variable from which a node takes its network key too.
const NETWORK_KEY_VARIABLE: &str = "SECURITY_NETWORKKEY";
/// The subject of the tokens that a command signs for itself.
const OWN_SUBJECT: &str = "network-key";

/// Credentials that cannot be used. No variant holds a secret.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    #[error("cannot read the token from {from}: {reason}")]
    Token { from: String, reason: String },
    #[error("--cert needs TLS, but the node's address is {url}; write https://")]
    CertificateWithoutTls { url: String },
    #[error("cannot sign a token with the network key: {0}")]
    Signing(String),
    #[error(
        "the system's certificate authorities cannot be used: {0}; name the network's ca.crt with --ca or NOMAD_CA"
    )]
    SystemAuthorities(SecurityError),
    #[error(transparent)]
    Security(#[from] SecurityError),
}

/// The value of a flag that must not be printed.
#[derive(Clone)]
pub(crate) struct Secret(pub String);

impl FromStr for Secret {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}

// The variables are read in `load`: clap would print their values in `--help`, and would count them
// as conflicts with a flag.
/// Flags for a secure network.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Credentials")]
pub(crate) struct CredentialArgs {
    /// Token to send; other users of this machine can see a flag, but not a variable or a file
    /// [env: NOMAD_TOKEN]
    #[arg(long, allow_hyphen_values = true)]
    token: Option<Secret>,
    /// File with the token
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// Certificates to trust instead of the system's, such as the network's ca.crt; makes https the
    /// default [env: NOMAD_CA]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client certificate to present
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// The network's key: stands in for --ca, and without a token or --cert acts as an admin
    /// [env: SECURITY_NETWORKKEY]
    #[arg(long, value_name = "FILE", allow_hyphen_values = true)]
    network_key: Option<Secret>,
}

/// Returns a variable of this process; an empty one counts as unset.
pub(crate) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Loads the network key that a flag names, or else the variable.
pub(crate) fn load_network_key(flag: Option<&Secret>) -> Result<Option<NetworkKey>, SecurityError> {
    let named = flag.map(|flag| flag.0.clone());
    let named = named.or_else(|| Some(variable(NETWORK_KEY_VARIABLE)?.to_string_lossy().into()));
    named.as_deref().map(NetworkKey::load).transpose()
}

impl CredentialArgs {
    /// Reads the files. Flags take precedence over the environment.
    pub(crate) fn load(&self) -> Result<Credentials, CredentialError> {
        let ca = self.ca.clone().or_else(|| variable("NOMAD_CA").map(PathBuf::from));
        let identity = self.cert.as_deref().zip(self.key.as_deref());
        let token = self.token()?;
        let is_anonymous = token.is_none() && identity.is_none();
        let key = match ca.is_none() || is_anonymous {
            true => load_network_key(self.network_key.as_ref())?,
            false => None,
        };
        let tls = match (&ca, &key, identity) {
            (None, None, None) => None,
            (None, Some(key), _) => {
                Some(ClientTls::with_authority(&key.certificates_pem(), identity)?)
            }
            _ => Some(ClientTls::load(ca.as_deref(), identity)?),
        };
        let trusts_only_network = ca.is_none() && key.is_some();
        let signer = key.filter(|_| is_anonymous).map(|key| Bearer::Signer(Arc::new(key)));
        let bearer = token.as_deref().map(header_value).transpose()?.map(Bearer::Token).or(signer);
        let (tls, has_certificate) = (tls.map(Arc::new), identity.is_some());
        Ok(Credentials { tls, trusts_only_network, has_certificate, bearer })
    }

    fn token(&self) -> Result<Option<String>, CredentialError> {
        match (&self.token, &self.token_file, variable("NOMAD_TOKEN")) {
            (Some(token), ..) => read_token("--token", token.0.as_bytes()).map(Some),
            (None, Some(path), _) => read_token_file(path).map(Some),
            (None, None, Some(token)) => {
                read_token("NOMAD_TOKEN", token.as_encoded_bytes()).map(Some)
            }
            (None, None, None) => Ok(None),
        }
    }
}

fn read_token_file(path: &Path) -> Result<String, CredentialError> {
    let from = path.display().to_string();
    let (from, hint) = match redact(&from) == from {
        true => (from, ""),
        false => ("--token-file".to_owned(), "; it takes a file's name, --token the token itself"),
    };
    match File::open(path) {
        Ok(file) => read_token(&from, file),
        Err(error) => Err(CredentialError::Token { from, reason: format!("{error}{hint}") }),
    }
}

/// Reads one token, without a byte order mark or white space around it. `from` names the source.
pub(crate) fn read_token(from: &str, source: impl Read) -> Result<String, CredentialError> {
    let refuse = |reason: String| CredentialError::Token { from: from.to_owned(), reason };
    let mut bytes = Vec::new();
    let read = source.take(2 * TOKEN_BYTES_MAX as u64).read_to_end(&mut bytes);
    read.map_err(|error| refuse(error.to_string()))?;
    let token =
        byte_order_mark::strip(&bytes).map_err(|error| refuse(error.to_string()))?.trim_ascii();
    let problem = match token {
        [] => "it is empty".to_owned(),
        _ if token.len() > TOKEN_BYTES_MAX => format!("it has more than {TOKEN_BYTES_MAX} bytes"),
        _ if !token.iter().all(u8::is_ascii_graphic) => {
            "it must be one word of printable ASCII, as nomad token create prints it".to_owned()
        }
        _ => return Ok(String::from_utf8_lossy(token).into_owned()),
    };
    Err(refuse(problem))
}

fn header_value(token: &str) -> Result<HeaderValue, CredentialError> {
    nomad_client::transport::bearer(token).map_err(|error| CredentialError::Token {
        from: "its text".to_owned(),
        reason: error.to_string(),
    })
}

/// The source of the `Authorization` header.
#[derive(Clone)]
pub(super) enum Bearer {
    Token(HeaderValue),
    /// Signs admin tokens.
    Signer(Arc<NetworkKey>),
}

impl Bearer {
    /// Returns the header's value. A token that is signed for it is valid for `lifetime`.
    pub(crate) fn header(&self, lifetime: Duration) -> Result<HeaderValue, CredentialError> {
        let key = match self {
            Self::Token(value) => return Ok(value.clone()),
            Self::Signer(key) => key,
        };
        let (subject, grants) = (OWN_SUBJECT.to_owned(), vec!["admin".to_owned()]);
        let token = token::create(key, &TokenSpec { subject, grants, roles: Vec::new(), lifetime });
        header_value(&token.map_err(|error| CredentialError::Signing(error.to_string()))?)
    }
}

/// Loaded credentials. The default has none.
#[derive(Clone, Default)]
pub struct Credentials {
    /// `None` unless an authority or a certificate was given.
    pub(crate) tls: Option<Arc<ClientTls>>,
    /// Whether the authority is that of the network key.
    pub(super) trusts_only_network: bool,
    pub(super) has_certificate: bool,
    pub(super) bearer: Option<Bearer>,
}

impl Credentials {
    /// A token, and the certificates to trust, in PEM.
    ///
    /// # Errors
    ///
    /// If either is malformed.
    pub fn new(ca_pem: &str, token: &str) -> Result<Self, CredentialError> {
        let tls = Some(Arc::new(ClientTls::with_authority(ca_pem, None)?));
        Ok(Self { tls, bearer: Some(Bearer::Token(header_value(token)?)), ..Self::default() })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tls.is_none() && self.bearer.is_none()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_read_without_byte_order_mark_or_line_end() {
        for text in ["a.b.c", "a.b.c\n", "\u{feff}a.b.c\r\n", "  a.b.c\n\n"] {
            assert_eq!(read_token("f", text.as_bytes()).unwrap(), "a.b.c", "{text:?}");
        }
    }

    #[test]
    fn malformed_token_is_refused_without_being_shown() {
        let long = "s3cret".repeat(TOKEN_BYTES_MAX);
        let cases: [(&[u8], &str); 5] = [
            (b"\n", "empty"),
            (b"Bearer s3cret", "one word"),
            (b"s3cret\ns3cret", "one word"),
            (b"\xff\xfes\x003\x00", "UTF-16"),
            (long.as_bytes(), "more than 15360 bytes"),
        ];
        for (bytes, part) in cases {
            let error = read_token("f", bytes).unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("s3cret"), "{error}");
        }
        let error = read_token_file(Path::new("eyJa.eyJs3cret.c")).unwrap_err().to_string();
        assert!(error.contains("--token the token itself") && !error.contains("s3cret"), "{error}");
    }
}
