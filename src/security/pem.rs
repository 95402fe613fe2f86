//! Reads and writes PEM text. The parsers' own errors quote their input, so none is passed on.

use std::{fs::File, io::Read as _, path::Path};

use ::pem::{EncodeConfig, LineEnding};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

use crate::SecurityError;
use nomad_config::redact;

/// Maximum size of a file with keys or certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";

/// The certificates and private keys of a PEM text, in its order.
pub(crate) struct Pem {
    what: String,
    pub certificates: Vec<CertificateDer<'static>>,
    pub keys: Vec<PrivateKeyDer<'static>>,
}

impl Pem {
    /// Parses `bytes`, which errors call `what`.
    pub fn parse(what: &str, bytes: &[u8]) -> Result<Self, SecurityError> {
        let text = normalize(bytes);
        let invalid = |reason| Err(SecurityError::invalid(what, reason));
        if !text.contains(BEGIN) {
            return invalid("not PEM; it needs blocks from a BEGIN line to an END line, in UTF-8");
        }
        if text.matches(BEGIN).count() != text.matches(END).count() {
            return invalid("a PEM block is incomplete; copy the whole file again");
        }
        if text.contains("BEGIN ENCRYPTED") || text.contains("Proc-Type:") {
            return invalid("the key is encrypted; remove its passphrase with `openssl pkey`");
        }
        match (blocks(&text), blocks(&text)) {
            (Some(certificates), Some(keys)) => {
                Ok(Self { what: what.to_owned(), certificates, keys })
            }
            _ => invalid("a PEM block is damaged; copy the whole file again"),
        }
    }

    /// Reads the file of the setting or flag `name`.
    pub fn read(name: &str, path: &Path) -> Result<Self, SecurityError> {
        Self::parse(&describe(name, path), &read_file(name, path)?)
    }

    /// Returns an error about this text.
    pub fn error(&self, reason: impl std::fmt::Display) -> SecurityError {
        SecurityError::invalid(&self.what, reason)
    }

    /// Returns the certificates, of which there must be one at least.
    pub fn require_certificates(&self) -> Result<&[CertificateDer<'static>], SecurityError> {
        match self.certificates.as_slice() {
            [] => Err(self.error("it holds no certificate")),
            certificates => Ok(certificates),
        }
    }

    /// Returns the first private key.
    pub fn require_key(&self) -> Result<PrivateKeyDer<'static>, SecurityError> {
        let key = self.keys.first().ok_or_else(|| self.error("it holds no private key"))?;
        Ok(key.clone_key())
    }
}

fn blocks<T: PemObject>(text: &str) -> Option<Vec<T>> {
    T::pem_slice_iter(text.as_bytes()).map(Result::ok).collect()
}

/// Puts each BEGIN and END marker on a line of its own. That undoes byte order marks, indentation,
/// and line ends that a shell or an environment file has turned into spaces or a literal `\n`.
pub(crate) fn normalize(bytes: &[u8]) -> String {
    let edits = [
        ("\\r", "\n"),
        ("\\n", "\n"),
        ("\r", "\n"),
        (BEGIN, "\n-----BEGIN "),
        (END, "\n-----END "),
        ("KEY-----", "KEY-----\n"),
        ("CERTIFICATE-----", "CERTIFICATE-----\n"),
    ];
    let text = String::from_utf8_lossy(bytes).into_owned();
    edits.iter().fold(text, |text, (from, to)| text.replace(from, to))
}

/// Names the file of a setting in a message. A secret that was given as the path is hidden.
pub(crate) fn describe(name: &str, path: &Path) -> String {
    format!("{name} {:?}", redact(&path.to_string_lossy()))
}

/// Reads the file of the setting or flag `name`.
pub(crate) fn read_file(name: &str, path: &Path) -> Result<Vec<u8>, SecurityError> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let what = describe(name, path);
    match read {
        Ok(len) if len as u64 <= FILE_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(SecurityError::invalid(what, "larger than 1 MiB; is it the right file?")),
        Err(error) => Err(SecurityError::Unreadable { what, kind: error.kind() }),
    }
}

pub(crate) fn encode_certificate(der: &[u8]) -> String {
    encode("CERTIFICATE", der)
}

pub(crate) fn encode_key(pkcs8_der: &[u8]) -> String {
    encode("PRIVATE KEY", pkcs8_der)
}

fn encode(label: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    ::pem::encode_config(&::pem::Pem::new(label, der), config)
}
