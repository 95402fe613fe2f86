//! The user's identity provider: its issuer, its audience, and its key files, which are reloaded.

use std::{
    fs::File,
    io::Read as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::{TokenError, keys::VerificationKey};
use nomad_config::{SecurityConfig, redact};

/// Maximum size of a key file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Maximum keys in a file. A token without a key id is tried with each.
const FILE_KEYS_MAX: usize = 32;

/// How the claims of one issuer are read.
pub(super) struct ClaimRules {
    pub audience: String,
    pub subject_claim: String,
    pub role_claim: String,
    /// How long before the issue of a token its `iat` lies.
    pub backdate: Duration,
}

pub(super) struct Provider {
    pub issuer: String,
    pub rules: ClaimRules,
    /// The keys of all files.
    pub keys: ArcSwap<Vec<VerificationKey>>,
    /// The number of times that a file has become unusable.
    pub failures: AtomicU64,
    files: Mutex<Vec<KeyFile>>,
}

struct KeyFile {
    path: String,
    /// The result of the last read, so that each change is parsed and logged once.
    contents: Result<Vec<u8>, String>,
    /// The keys of the last valid contents.
    keys: Vec<VerificationKey>,
}

/// Checks that the files of `security.tokens.keys` can be used.
///
/// # Errors
/// Names the first file that cannot, and why.
pub fn check_provider_keys(config: &SecurityConfig) -> Result<(), TokenError> {
    Provider::load(config).map(drop)
}

impl Provider {
    /// Reads the key files; `None` if there are none.
    pub fn load(config: &SecurityConfig) -> Result<Option<Self>, TokenError> {
        let tokens = &config.tokens;
        let Some(first) = tokens.keys.first() else { return Ok(None) };
        let (Some(issuer), Some(audience)) = (tokens.issuer.clone(), tokens.audience.clone())
        else {
            let reason = "set security.tokens.issuer and security.tokens.audience".into();
            return Err(TokenError::KeyFile { path: redact(first).into(), reason });
        };
        let open = |path: &String| {
            let contents = read(path);
            match parse(&contents) {
                Ok(keys) => Ok(KeyFile { path: path.clone(), contents, keys }),
                Err(reason) => Err(TokenError::KeyFile { path: redact(path).into(), reason }),
            }
        };
        let files = tokens.keys.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let keys = ArcSwap::new(all_keys(&files));
        let rules = ClaimRules {
            audience,
            subject_claim: tokens.subject_claim.clone(),
            role_claim: tokens.role_claim.clone(),
            backdate: tokens.backdate,
        };
        let (failures, files) = (AtomicU64::new(0), Mutex::new(files));
        Ok(Some(Self { issuer, rules, keys, failures, files }))
    }

    /// Reads the files again. If one has become unusable, its previous keys stay in use.
    pub fn reload(&self) {
        let (mut files, mut has_changed) = (self.files.lock(), false);
        for file in files.iter_mut() {
            let contents = read(&file.path);
            if contents == file.contents {
                continue;
            }
            let path = &file.path;
            match parse(&contents) {
                Ok(keys) => {
                    tracing::info!(path, keys = keys.len(), "reloaded the token keys");
                    (file.keys, has_changed) = (keys, true);
                }
                Err(reason) => {
                    tracing::warn!(path, reason, "cannot reload the token keys; the previous stay");
                    self.failures.fetch_add(1, Relaxed);
                }
            }
            file.contents = contents;
        }
        if has_changed {
            self.keys.store(all_keys(&files));
        }
    }
}

fn all_keys(files: &[KeyFile]) -> Arc<Vec<VerificationKey>> {
    Arc::new(files.iter().flat_map(|file| file.keys.iter().cloned()).collect())
}

fn read(path: &str) -> Result<Vec<u8>, String> {
    let mut contents = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut contents))
        .map_err(|error| error.to_string())?;
    if contents.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("it has more than {FILE_BYTES_MAX} bytes"));
    }
    Ok(contents)
}

fn parse(contents: &Result<Vec<u8>, String>) -> Result<Vec<VerificationKey>, String> {
    let keys = VerificationKey::from_file(contents.as_ref()?)?;
    if keys.len() > FILE_KEYS_MAX {
        return Err(format!("it has {} keys, but at most {FILE_KEYS_MAX} are allowed", keys.len()));
    }
    Ok(keys)
}
